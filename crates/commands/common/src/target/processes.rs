//! The nodes that run in this network namespace, according to `/proc`. Any user can start a process with any
//! command line, so the results are not trustworthy on their own.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::host::DEFAULT_DIRECTORY;
use super::trust::Caller;
use crate::cluster::NODE_CONFIG;

/// A process whose command line is that of a node.
pub(super) struct Process {
    /// Its real user id.
    pub(super) user: u32,
    /// Its configuration file. The path is relative if its working directory is hidden.
    pub(super) config: PathBuf,
}

pub(super) fn list() -> Vec<Process> {
    // Identify the network namespace by `net/dev`, which differs between namespaces. Unlike `ns/net`, it is
    // visible to every user.
    let network = |process: &Path| process.join("net/dev").metadata().map(|it| it.ino()).ok();
    let own = network(Path::new("/proc/self"));
    let read = |process: PathBuf| {
        process.file_name()?.to_str()?.parse::<u32>().ok()?;
        let line = fs::read_to_string(process.join("cmdline")).ok()?;
        let config = config_in(&Vec::from_iter(line.split('\0')))?;
        (network(&process) == own).then_some(())?;
        let status = fs::read_to_string(process.join("status")).ok()?;
        let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
        let user = ids.split_whitespace().next()?.parse().ok()?;
        Some(Process {
            user,
            config: process.join("cwd").read_link().unwrap_or_default().join(config),
        })
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|it| read(it.path())).collect()
}

/// The configuration files of the running nodes that the caller can trust.
pub fn running_configurations() -> Vec<PathBuf> {
    let caller = Caller::current();
    let trusted = list().into_iter().filter(|process| caller.trusts_process(process));
    let mut files: Vec<_> =
        trusted.map(|it| it.config).filter(|it| it.is_absolute() && it.exists()).collect();
    files.sort();
    files.dedup();
    files
}

/// The configuration file of `quorate serve`, `init` or `join`.
fn config_in(words: &[&str]) -> Option<PathBuf> {
    let value = |flag: &str| {
        let apart = words.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
        apart.or_else(|| words.iter().find_map(|word| word.strip_prefix(flag)?.strip_prefix('=')))
    };
    let (program, arguments) = words.split_first()?;
    Path::new(program).file_name()?.to_str()?.contains("quorate").then_some(())?;
    let is_verb = |word: &&&str| !word.starts_with('-') && Some(**word) != value("--log-format");
    match *arguments.iter().find(is_verb)? {
        "serve" => value("--config").map(PathBuf::from),
        "init" | "join" => {
            Some(Path::new(value("--dir").unwrap_or(DEFAULT_DIRECTORY)).join(NODE_CONFIG))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_tells_where_a_node_is() {
        for (line, expected) in [
            ("/usr/bin/quorate serve --config /etc/q.toml --log-format json", Some("/etc/q.toml")),
            ("quorate --log-format json serve --config=q.toml", Some("q.toml")),
            ("./quorate-1.2 join --dir /data --token-file t", Some("/data/quorate.toml")),
            ("quorate init", Some("quorate-node/quorate.toml")),
            ("quorate doctor --config /etc/q.toml", None),
            ("quorate kv put serve --config", None),
            ("sudo quorate init", None),
            ("git init", None),
        ] {
            let found = config_in(&Vec::from_iter(line.split(' ')));
            assert_eq!(found.as_deref(), expected.map(Path::new), "{line}");
        }
    }
}
