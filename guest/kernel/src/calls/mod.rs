//! The 46 functions of WASI preview 1. Each handler takes its arguments as an array, in the order of the interface.

pub(crate) mod descriptor;
pub(crate) mod path;
pub(crate) mod poll;
pub(crate) mod process;
pub(crate) mod transfer;

use crate::abi::{Errno, Memory, Outcome};
use crate::kernel::{Kernel, Step};

/// A function of the module `wasi_snapshot_preview1`.
pub struct Call {
    /// The function's name.
    pub name: &'static str,
    /// The parameter types: `i` for 32 bits, `I` for 64.
    pub parameters: &'static str,
    handler: fn(&mut Kernel, &mut Memory<'_>, &[u64]) -> Outcome,
}

impl Call {
    /// Finds a function by its name.
    pub fn named(name: &str) -> Option<&'static Self> {
        CALLS.iter().find(|call| call.name == name)
    }

    /// Attempts the call, with one zero-extended argument for each parameter.
    pub fn attempt(&self, kernel: &mut Kernel, memory: &mut [u8], arguments: &[u64]) -> Step {
        kernel.step(|kernel| (self.handler)(kernel, &mut Memory(memory), arguments))
    }
}

macro_rules! calls {
    ($($name:ident $parameters:literal $handler:path,)*) => {
        [$(Call {
            name: stringify!($name),
            parameters: $parameters,
            handler: |kernel, memory, arguments| {
                let arguments: [u64; $parameters.len()] = arguments.try_into().map_err(|_| Errno::Invalid)?;
                $handler(kernel, memory, arguments)
            },
        },)*]
    };
}

/// Every function that a guest may import.
pub static CALLS: [Call; 46] = calls! {
    args_get "ii" process::args,
    args_sizes_get "ii" process::args_sizes,
    clock_res_get "ii" process::clock_resolution,
    clock_time_get "iIi" process::clock_time,
    environ_get "ii" process::environment,
    environ_sizes_get "ii" process::environment_sizes,
    fd_advise "iIIi" descriptor::check,
    fd_allocate "iII" descriptor::allocate,
    fd_close "i" descriptor::close,
    fd_datasync "i" descriptor::check,
    fd_fdstat_get "ii" descriptor::status,
    fd_fdstat_set_flags "ii" descriptor::set_flags,
    fd_fdstat_set_rights "iII" unsupported,
    fd_filestat_get "ii" descriptor::stat,
    fd_filestat_set_size "iI" descriptor::set_size,
    fd_filestat_set_times "iIIi" descriptor::set_times,
    fd_pread "iiiIi" transfer::read_at,
    fd_prestat_dir_name "iii" descriptor::preopened_name,
    fd_prestat_get "ii" descriptor::preopened,
    fd_pwrite "iiiIi" transfer::write_at,
    fd_read "iiii" transfer::read,
    fd_readdir "iiiIi" descriptor::read_directory,
    fd_renumber "ii" descriptor::renumber,
    fd_seek "iIii" descriptor::seek,
    fd_sync "i" descriptor::check,
    fd_tell "ii" descriptor::tell,
    fd_write "iiii" transfer::write,
    path_create_directory "iii" path::create_directory,
    path_filestat_get "iiiii" path::stat,
    path_filestat_set_times "iiiiIIi" path::set_times,
    path_link "iiiiiii" path::link,
    path_open "iiiiiIIii" path::open,
    path_readlink "iiiiii" path::read_link,
    path_remove_directory "iii" path::remove_directory,
    path_rename "iiiiii" path::rename,
    path_symlink "iiiii" path::symlink,
    path_unlink_file "iii" path::unlink,
    poll_oneoff "iiii" poll::poll,
    proc_exit "i" process::exit,
    proc_raise "i" unsupported,
    random_get "ii" process::random,
    sched_yield "" process::yield_turn,
    sock_accept "iii" transfer::accept,
    sock_recv "iiiiii" transfer::receive,
    sock_send "iiiii" transfer::send,
    sock_shutdown "ii" transfer::shutdown,
};

pub(crate) fn unsupported<const N: usize>(_: &mut Kernel, _: &mut Memory, _: [u64; N]) -> Outcome {
    Err(Errno::NotSupported.into())
}
