//! `hadoop fs`: the table of commands, and their arguments.

use std::collections::BTreeSet;

use quorate_cli::failure::{Failure, print_message, print_result};
use quorate_cli::servers::host_and_port;
use quorate_client::files::{Result, is_alias};

use super::call::{Call, Words};
use super::{changing, listing, transfer};
use crate::fs;
use crate::fs::session::Session;

/// Hadoop's exit code for an invalid command line.
const BAD_USAGE: u8 = 255;

type Command = (&'static str, &'static str, fn(&Call) -> Result<()>);

const PUT: &str = "[-f] [-p] [-d] [-t=threads] <localsrc>... [<dst>]";
const GET: &str = "[-f] [-p] [-ignoreCrc] [-t=threads] <src>... [<localdst>]";

/// The supported commands. The parser derives each command's flags and number of operands from its
/// usage string.
const COMMANDS: &[Command] = &[
    ("appendToFile", "<localsrc>... <dst>", transfer::append),
    ("cat", "[-ignoreCrc] <src>...", transfer::cat),
    ("checksum", "<src>...", listing::checksum),
    ("chgrp", "[-R] <group> <path>...", changing::chown),
    ("chmod", "[-R] <mode> <path>...", changing::chmod),
    ("chown", "[-R] <owner:group> <path>...", changing::chown),
    ("concat", "<target> <src>...", changing::concat),
    ("copyFromLocal", PUT, transfer::put),
    ("copyToLocal", GET, transfer::get),
    ("count", "[-q] [-h] [-v] <path>...", listing::count),
    ("cp", "[-f] [-p] [-d] <src>... <dst>", transfer::cp),
    ("createSnapshot", "<snapshotDir> [<snapshotName>]", changing::create_snapshot),
    ("deleteSnapshot", "<snapshotDir> <snapshotName>", changing::delete_snapshot),
    ("df", "[-h] [<path>...]", listing::df),
    ("du", "[-s] [-h] [<path>...]", listing::du),
    ("dus", "[-h] [<path>...]", listing::du),
    ("expunge", "[-immediate]", changing::expunge),
    ("get", GET, transfer::get),
    ("getmerge", "[-nl] [-skip-empty-file] <src>... <localdst>", transfer::merge),
    ("head", "<file>", transfer::head),
    ("ls", "[-C] [-d] [-h] [-R] [-t] [-S] [-r] [<path>...]", listing::ls),
    ("lsr", "[<path>...]", listing::ls),
    ("mkdir", "[-p] <path>...", changing::mkdir),
    ("moveFromLocal", PUT, transfer::move_from_local),
    ("mv", "<src>... <dst>", changing::mv),
    ("put", PUT, transfer::put),
    ("renameSnapshot", "<snapshotDir> <oldName> <newName>", changing::rename_snapshot),
    ("rm", "[-f] [-r] [-R] [-skipTrash] <src>...", changing::rm),
    ("rmdir", "[--ignore-fail-on-non-empty] <dir>...", changing::rmdir),
    ("rmr", "[-f] [-skipTrash] <src>...", changing::rm),
    ("setrep", "[-R] [-w] <rep> <path>...", changing::setrep),
    ("stat", "[<format>] <path>...", listing::stat),
    ("tail", "[-f] <file>", transfer::tail),
    ("test", "[-d] [-e] [-f] [-s] [-z] <path>", listing::test),
    ("text", "[-ignoreCrc] <src>...", transfer::cat),
    ("touch", "<path>...", changing::touch),
    ("touchz", "<path>...", changing::touch),
    ("truncate", "[-w] <length> <path>...", changing::truncate),
];

pub(super) fn run(arguments: &[String]) -> u8 {
    let mut words = Words::default();
    let Some((first, rest)) = words.take_generic(arguments).split_first() else {
        print_message(&usage(&[]));
        return BAD_USAGE;
    };
    if ["-help", "--help", "-usage"].contains(&first.as_str()) {
        print_result(&usage(rest));
        return 0;
    }
    let command = COMMANDS.iter().find(|(name, ..)| first.strip_prefix('-') == Some(name));
    let Some(&(name, form, run)) = command else {
        print_message(&format!("{first}: Unknown command\n{}", usage(&[])));
        return BAD_USAGE;
    };
    let parsed = words.parse(form, rest).and_then(|()| check_umask(&words));
    let servers = match parsed.and_then(|()| named_servers(&words)) {
        Ok(servers) => servers,
        Err(cause) => {
            print_message(&format!("{first}: {cause}\n{}", usage(&[name.to_owned()])));
            return BAD_USAGE;
        }
    };
    match connect(&servers, &words) {
        Ok(session) => Call::new(name, words, session).run(run),
        Err(failure) => {
            print_message(&format!("{name}: {failure}"));
            1
        }
    }
}

/// Rejects any umask other than 022. New files always get the modes of that umask, so another value would be
/// silently ignored.
fn check_umask(words: &Words) -> std::result::Result<(), String> {
    for name in ["fs.permissions.umask-mode", "dfs.umaskmode"] {
        if words.value(name).is_some_and(|mask| mask.trim_start_matches('0') != "22") {
            return Err(format!("{name} can only be 022; use -p or -chmod for other modes"));
        }
    }
    Ok(())
}

/// Connects to the named node, or else to the default cluster.
fn connect(servers: &[String], words: &Words) -> std::result::Result<Session, Failure> {
    let files = fs::client(servers, false, None)?;
    let default = words.default_file_system();
    if let Some(uri) = default {
        files.resolve(uri).map_err(|error| fs::failure("use the default file system", &error))?;
    }
    let is_default_cluster = |server: &String| {
        let uri = format!("webhdfs://{}", host_and_port(server));
        fs::client(&[], false, None).is_ok_and(|default| default.resolve(&uri).is_ok())
    };
    let has_other_path = words.operands.iter().any(|operand| node_in(operand).is_none());
    let needs_hosts = has_other_path
        && default.and_then(node_in).is_none()
        && !servers.iter().all(is_default_cluster);
    Ok(Session { needs_hosts, ..Session::new(files, false) })
}

/// The address in a `webhdfs://HOST:PORT` URI, unless it is an alias of the default cluster.
fn node_in(uri: &str) -> Option<String> {
    let (scheme, rest) = uri.split_once("://")?;
    let address = rest.split('/').next().filter(|it| it.contains(':') && !is_alias(it))?;
    match scheme {
        "webhdfs" => Some(address.to_owned()),
        "swebhdfs" => Some(format!("https://{address}")),
        _ => None,
    }
}

/// Returns the node that the URIs in the arguments name, if there is one.
fn named_servers(words: &Words) -> std::result::Result<Vec<String>, String> {
    let default = words.default_file_system();
    if let Some(other) = default.filter(|uri| !uri.contains("hdfs:")) {
        return Err(format!("No FileSystem for {other}"));
    }
    let uris = words.operands.iter().map(String::as_str).chain(default);
    let servers: BTreeSet<String> = uris.filter_map(node_in).collect();
    if servers.len() > 1 {
        return Err("All URIs must name the same node".to_owned());
    }
    Ok(servers.into_iter().collect())
}

fn usage(names: &[String]) -> String {
    let mut text = "Usage: hadoop fs [-D key=value] [-fs URI] COMMAND".to_owned();
    for (name, form, _) in COMMANDS {
        if names.is_empty() || names.iter().any(|wanted| wanted.trim_start_matches('-') == *name) {
            text += &format!("\n\t-{name} {}", form.replace('=', " "));
        }
    }
    text
}
