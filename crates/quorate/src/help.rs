//! Customizes the help output: it provides the overview, and hides internal commands and flags that would
//! be refused.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, CommandFactory};
use quorate_cli::admin;
use quorate_cli::failure::{self, Done, Failure};

use crate::Arguments;

/// `quorate --help`. A test checks that it names every command, and fits a terminal of 80 by 24.
pub(crate) const OVERVIEW: &str = "\
One replicated cluster for ZooKeeper, etcd, Redis, S3, WebHDFS and MapReduce
Usage: quorate COMMAND [--cluster HOST[:PORT]|DIR], or quorate --version

Cluster      up                            try one on this machine
             init, invite, join            create one for production; add hosts
             status, top, dashboard, view  see how it is doing
             node, address, member         change or remove nodes
             config, upgrade, migrate      change its settings or its version
             user, apply, authority        grant access, also by file; new CA
             issuer, login, audit          single sign-on; see who did what
             serve, format, certs, token   set one up by hand

Data         zk, kv, redis                 znodes, etcd keys, Redis instances
             fs, hadoop                    files and S3 buckets
             mr, crawl, guest              jobs, crawls, WebAssembly servers
             import, export                move data from or to other systems

Recovery     backup, restore, recover      survive lost data or a lost majority
             doctor, log, clock            check a host, its files or the time

Development  bench, verify, check          measure speed; test consistency
             lesson, sim, trace            learn; simulate faults; replay a run
             completions, man              set up a shell; write manual pages
Examples and options: quorate help COMMAND. Also: help credentials, exit-codes";

const EXAMPLES: &str = "Examples:
  quorate up                 start three nodes on this machine
  quorate status             show their state
  quorate sim raft --seed 7  simulate a cluster; the same seed gives the same run";

/// The commands that always refuse `--cluster`. A test compares them with `Verb::is_local`.
const LOCAL: &[&str] = &[
    "address",
    "bench groups",
    "bench sessions",
    "certs",
    "check",
    "completions",
    "doctor",
    "import compare",
    "init",
    "join",
    "lesson",
    "log entries",
    "log inspect",
    "log verify",
    "man",
    "migrate",
    "node start",
    "recover",
    "serve",
    "sim",
    "token",
    "trace",
    "up",
];

/// The end of the page `man quorate`.
pub(crate) fn manual_sections() -> String {
    [EXAMPLES, admin::HELP, failure::EXIT_CODES].join("\n\n")
}

pub(crate) fn print_topic(text: &str) -> Result<Done, Failure> {
    failure::print_result(text);
    Ok(Done::Yes)
}

/// Hides `--cluster` where it is refused. It is still parsed, so that the refusal can say why.
pub(crate) fn hide_cluster_flag(command: Command, prefix: &str) -> Command {
    let path = format!("{prefix}{}", command.get_name());
    if LOCAL.contains(&path.as_str()) {
        return command.arg(Arg::new("cluster").long("cluster").global(true).hide(true));
    }
    let prefix = path + " ";
    command.mut_subcommands(|subcommand| hide_cluster_flag(subcommand, &prefix))
}

/// Removes hidden commands and flags from the names that clap suggests for a typo.
pub(crate) fn without_hidden_suggestions(
    mut error: clap::Error,
    words: &[OsString],
) -> clap::Error {
    if error
        .get(ContextKind::SuggestedSubcommand)
        .or(error.get(ContextKind::SuggestedArg))
        .is_none()
    {
        return error;
    }
    let mut root = Arguments::command();
    root.build();
    let command = words
        .iter()
        .skip(1)
        .fold(&root, |parent, word| parent.find_subcommand(word).unwrap_or(parent));
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| command.find_subcommand(name).is_some_and(|it| !it.is_hide_set()));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    if error
        .get(ContextKind::SuggestedArg)
        .is_some_and(|flag| !shows_flag(command, &flag.to_string()))
    {
        error.remove(ContextKind::SuggestedArg);
    }
    error
}

/// Whether the help of a built command shows a flag, such as `--json`.
pub(crate) fn shows_flag(command: &Command, flag: &str) -> bool {
    let visible = command.get_arguments().filter(|it| !it.is_hide_set());
    let mut names = visible.filter_map(Arg::get_long_and_visible_aliases).flatten();
    names.any(|name| flag.strip_prefix("--") == Some(name))
}
