//! The functions of WASI 0.2 that a guest may import.

use super::Returns::{File, I32, I64, Nothing, Socket, Stream};
use super::handles::release;
use super::sockets::{
    BACKLOG, COUNT, HOP_LIMIT, IDLE_TIME, INTERVAL, KEEP_ALIVE, RECEIVE_BUFFER, SEND_BUFFER,
    option, set_option,
};
use super::{Function, filesystem, io, process, sockets};
use crate::abi::Errno;
use crate::calls::poll::{READ, WRITE};
use crate::calls::process::exit;
use crate::calls::{descriptor, path, unsupported};
use crate::descriptors::{RIGHT_TO_READ, RIGHT_TO_WRITE};

/// What a handler returns: a value, or nothing.
trait Returned {
    fn into_value(self) -> u64;
}

impl Returned for u64 {
    fn into_value(self) -> u64 {
        self
    }
}

impl Returned for () {
    fn into_value(self) -> u64 {
        0
    }
}

/// A handler takes as many of the first arguments as it needs.
macro_rules! functions {
    ($($interface:literal $prefix:literal { $($name:literal $parameters:literal $returns:expr => $handler:path,)* })*) => {
        &[$($(Function {
            interface: $interface,
            name: concat!($prefix, $name),
            parameters: $parameters,
            returns: $returns,
            handler: |kernel, memory, arguments| {
                $handler(kernel, memory, *arguments.first_chunk().ok_or(Errno::Fault)?).map(Returned::into_value)
            },
        },)*)*]
    };
}

/// All of the world `wasi:cli/command`, except UDP and the streams' `skip`, `splice` and `write-zeroes`.
pub static FUNCTIONS: &[Function] = functions! {
    "cli/environment" "" {
        "get-arguments" "i" Nothing => process::arguments,
        "get-environment" "i" Nothing => process::environment,
        "initial-cwd" "i" Nothing => process::initial_directory,
    }
    "cli/exit" "" {
        "exit" "i" Nothing => exit,
        "exit-with-code" "i" Nothing => exit,
    }
    "cli/stdin" "" { "get-stdin" "" I32 => process::console, }
    "cli/stdout" "" { "get-stdout" "" I32 => process::console, }
    "cli/stderr" "" { "get-stderr" "" I32 => process::console, }
    "cli/terminal-stdin" "" { "get-terminal-stdin" "i" Nothing => process::terminal, }
    "cli/terminal-stdout" "" { "get-terminal-stdout" "i" Nothing => process::terminal, }
    "cli/terminal-stderr" "" { "get-terminal-stderr" "i" Nothing => process::terminal, }
    "cli/terminal-input" "[resource-drop]" { "terminal-input" "i" Nothing => release, }
    "cli/terminal-output" "[resource-drop]" { "terminal-output" "i" Nothing => release, }
    "clocks/monotonic-clock" "" {
        "now" "" I64 => process::monotonic_time,
        "resolution" "" I64 => process::monotonic_resolution,
        "subscribe-duration" "I" I32 => process::timer_after,
        "subscribe-instant" "I" I32 => process::timer_at,
    }
    "clocks/wall-clock" "" {
        "now" "i" Nothing => process::wall_time,
        "resolution" "i" Nothing => process::wall_resolution,
    }
    "random/random" "" {
        "get-random-bytes" "Ii" Nothing => process::random_bytes,
        "get-random-u64" "" I64 => process::random_number,
    }
    "random/insecure" "" {
        "get-insecure-random-bytes" "Ii" Nothing => process::random_bytes,
        "get-insecure-random-u64" "" I64 => process::random_number,
    }
    "random/insecure-seed" "" { "insecure-seed" "i" Nothing => process::random_seed, }
    "io/error" "" {
        "[method]error.to-debug-string" "ii" Nothing => io::describe_error,
        "[resource-drop]error" "i" Nothing => release,
    }
    "io/poll" "" {
        "poll" "iii" Nothing => io::poll,
        "[method]pollable.block" "i" Nothing => io::block,
        "[method]pollable.ready" "i" I32 => io::is_ready,
        "[resource-drop]pollable" "i" Nothing => release,
    }
    "io/streams" "[method]input-stream." {
        "blocking-read" "iIi" Stream(4) => io::read::<true>,
        "read" "iIi" Stream(4) => io::read::<false>,
        "subscribe" "i" I32 => io::subscribe::<READ>,
    }
    "io/streams" "[method]output-stream." {
        "blocking-flush" "ii" Stream(4) => io::flush,
        "blocking-write-and-flush" "iiii" Stream(4) => io::write_blocking,
        "check-write" "ii" Stream(8) => io::check_write,
        "flush" "ii" Stream(4) => io::flush,
        "subscribe" "i" I32 => io::subscribe::<WRITE>,
        "write" "iiii" Stream(4) => io::write,
    }
    "io/streams" "[resource-drop]" {
        "input-stream" "i" Nothing => release,
        "output-stream" "i" Nothing => release,
    }
    "filesystem/preopens" "" { "get-directories" "i" Nothing => filesystem::preopened, }
    "filesystem/types" "" {
        "filesystem-error-code" "ii" Nothing => filesystem::code_of_error,
        "[method]directory-entry-stream.read-directory-entry" "ii" File(4) => filesystem::read_entry,
        "[resource-drop]descriptor" "i" Nothing => descriptor::close,
        "[resource-drop]directory-entry-stream" "i" Nothing => release,
    }
    "filesystem/types" "[method]descriptor." {
        "advise" "iIIii" File(1) => descriptor::check::<1>,
        "append-via-stream" "ii" File(4) => filesystem::append_stream,
        "create-directory-at" "iiii" File(1) => path::create_directory,
        "get-flags" "ii" File(1) => filesystem::flags,
        "get-type" "ii" File(1) => filesystem::file_type,
        "is-same-object" "ii" I32 => filesystem::is_same,
        "link-at" "iiiiiiii" File(1) => path::link,
        "metadata-hash" "ii" File(8) => filesystem::identity,
        "metadata-hash-at" "iiiii" File(8) => filesystem::identity_at,
        "open-at" "iiiiiii" File(4) => filesystem::open,
        "read" "iIIi" File(4) => filesystem::read,
        "read-directory" "ii" File(4) => filesystem::read_directory,
        "read-via-stream" "iIi" File(4) => filesystem::stream::<RIGHT_TO_READ, 0>,
        "readlink-at" "iiii" File(4) => filesystem::read_link,
        "remove-directory-at" "iiii" File(1) => path::remove_directory,
        "rename-at" "iiiiiii" File(1) => path::rename,
        "set-size" "iIi" File(1) => descriptor::set_size,
        "set-times" "iiIiiIii" File(1) => filesystem::set_times,
        "set-times-at" "iiiiiIiiIii" File(1) => filesystem::set_times_at,
        "stat" "ii" File(8) => filesystem::stat,
        "stat-at" "iiiii" File(8) => filesystem::stat_at,
        "symlink-at" "iiiiii" File(1) => filesystem::symlink,
        "sync" "ii" File(1) => descriptor::check::<1>,
        "sync-data" "ii" File(1) => descriptor::check::<1>,
        "unlink-file-at" "iiii" File(1) => path::unlink,
        "write" "iiiIi" File(8) => filesystem::write,
        "write-via-stream" "iIi" File(4) => filesystem::stream::<RIGHT_TO_WRITE, 0>,
    }
    "sockets/instance-network" "" { "instance-network" "" I32 => process::capability, }
    "sockets/network" "[resource-drop]" { "network" "i" Nothing => release, }
    "sockets/ip-name-lookup" "" {
        "resolve-addresses" "iiii" Socket(4) => sockets::resolve,
        "[method]resolve-address-stream.resolve-next-address" "ii" Socket(2) => sockets::next_address,
        "[method]resolve-address-stream.subscribe" "i" I32 => sockets::subscribe,
        "[resource-drop]resolve-address-stream" "i" Nothing => release,
    }
    "sockets/udp-create-socket" "" { "create-udp-socket" "ii" Socket(4) => unsupported::<0>, }
    "sockets/tcp-create-socket" "" { "create-tcp-socket" "ii" Socket(4) => sockets::create, }
    "sockets/tcp" "[resource-drop]" { "tcp-socket" "i" Nothing => release, }
    "sockets/tcp" "[method]tcp-socket." {
        "accept" "ii" Socket(4) => sockets::accept,
        "address-family" "i" I32 => sockets::family,
        "finish-bind" "ii" Socket(1) => sockets::finish_bind,
        "finish-connect" "ii" Socket(4) => sockets::finish_connect,
        "finish-listen" "ii" Socket(1) => sockets::finish_listen,
        "hop-limit" "ii" Socket(1) => option::<HOP_LIMIT>,
        "is-listening" "i" I32 => sockets::is_listening,
        "keep-alive-count" "ii" Socket(4) => option::<COUNT>,
        "keep-alive-enabled" "ii" Socket(1) => option::<KEEP_ALIVE>,
        "keep-alive-idle-time" "ii" Socket(8) => option::<IDLE_TIME>,
        "keep-alive-interval" "ii" Socket(8) => option::<INTERVAL>,
        "local-address" "ii" Socket(4) => sockets::local_address,
        "receive-buffer-size" "ii" Socket(8) => option::<RECEIVE_BUFFER>,
        "remote-address" "ii" Socket(4) => sockets::remote_address,
        "send-buffer-size" "ii" Socket(8) => option::<SEND_BUFFER>,
        "set-hop-limit" "iii" Socket(1) => set_option::<HOP_LIMIT>,
        "set-keep-alive-count" "iii" Socket(1) => set_option::<COUNT>,
        "set-keep-alive-enabled" "iii" Socket(1) => set_option::<KEEP_ALIVE>,
        "set-keep-alive-idle-time" "iIi" Socket(1) => set_option::<IDLE_TIME>,
        "set-keep-alive-interval" "iIi" Socket(1) => set_option::<INTERVAL>,
        "set-listen-backlog-size" "iIi" Socket(1) => set_option::<BACKLOG>,
        "set-receive-buffer-size" "iIi" Socket(1) => set_option::<RECEIVE_BUFFER>,
        "set-send-buffer-size" "iIi" Socket(1) => set_option::<SEND_BUFFER>,
        "shutdown" "iii" Socket(1) => sockets::shutdown,
        "start-bind" "iiiiiiiiiiiiiii" Socket(1) => sockets::start_bind,
        "start-connect" "iiiiiiiiiiiiiii" Socket(1) => sockets::start_connect,
        "start-listen" "ii" Socket(1) => sockets::start_listen,
        "subscribe" "i" I32 => sockets::subscribe,
    }
};
