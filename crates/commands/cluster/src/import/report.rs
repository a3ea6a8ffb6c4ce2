//! The report that an import prints.

use std::path::PathBuf;

use quorate_cli::failure::{json_paths, print_result};
use quorate_zookeeper::command::Zxid;
use quorate_zookeeper::import::{Difference, Summary};
use serde_json::json;

use super::complete::MissingWrites;

/// The maximum number of differences to print. Any others are only counted.
const DIFFERENCES_SHOWN: usize = 20;

/// The results of an import.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// One line for each file read.
    pub(super) lines: Vec<String>,
    /// Signs that acknowledged writes are missing.
    pub(super) lacks: MissingWrites,
    pub(super) summary: Summary,
    /// A summary of the etcd snapshot, if there was one.
    pub(super) keys: Option<String>,
    /// The differences between the imported tree and a running ensemble, if `--check` was given.
    pub(super) differences: Option<Vec<Difference>>,
    pub(super) founded: Option<NewCluster>,
}

/// A new cluster.
#[derive(Debug)]
pub(crate) struct NewCluster {
    pub(crate) cluster: u64,
    pub(crate) zxid: Zxid,
    pub(crate) directories: Vec<PathBuf>,
    /// The number of znodes that the cluster starts with.
    pub(crate) znodes: usize,
    /// The number of keys that the cluster starts with.
    pub(crate) keys: u64,
}

impl Report {
    pub(super) fn print(&self, as_json: bool) {
        print_result(&if as_json { self.json().to_string() } else { self.text() });
    }

    fn text(&self) -> String {
        let s = &self.summary;
        let mut lines: Vec<String> = self.lines.iter().cloned().chain(self.lacks.lines()).collect();
        lines.push(format!(
            "found     {} znodes with {} bytes, {} sessions, last zxid 0x{:x}",
            s.znodes, s.data_bytes, s.sessions, s.last_zxid.0
        ));
        lines.push(format!(
            "          {} containers, {} with a time to live, {} with their own ACLs, {} quotas",
            s.containers, s.ttl, s.restricted, s.quotas
        ));
        lines.push(format!(
            "dropped   {} ephemerals, with their sessions, and what /zookeeper/config says of the ensemble",
            s.ephemerals
        ));
        lines.extend(self.keys.as_ref().map(|keys| format!("etcd      {keys}")));
        if let Some(differences) = &self.differences {
            lines.push(format!("checked   {} differences", differences.len()));
            let shown = differences.iter().take(DIFFERENCES_SHOWN);
            lines.extend(shown.map(|difference| format!("          {difference}")));
        }
        lines.extend(self.founded.as_ref().map(NewCluster::text));
        lines.join("\n")
    }

    fn json(&self) -> serde_json::Value {
        let s = &self.summary;
        let to_strings = |differences: &Vec<Difference>| -> Vec<String> {
            differences.iter().map(Difference::to_string).collect()
        };
        json!({
            "read": self.lines, "lacking": self.lacks.causes().collect::<Vec<_>>(), "znodes": s.znodes, "data_bytes": s.data_bytes, "sessions": s.sessions,
            "last_zxid": format!("0x{:x}", s.last_zxid.0), "containers": s.containers, "ttl": s.ttl,
            "etcd": self.keys, "restricted": s.restricted, "quotas": s.quotas, "ephemerals_dropped": s.ephemerals,
            "differences": self.differences.as_ref().map(to_strings),
            "founded": self.founded.as_ref().map(NewCluster::json),
        })
    }
}

/// Formats the last line of the report for an import that contains no znodes.
pub(super) fn founded_line(cluster: &str, directories: &[PathBuf]) -> String {
    let paths: Vec<_> = directories.iter().map(|path| path.display().to_string()).collect();
    format!("founded   cluster {cluster} in {}", paths.join(", "))
}

impl NewCluster {
    /// The last lines of a report.
    pub(crate) fn text(&self) -> String {
        let directories: Vec<String> =
            self.directories.iter().map(|path| path.display().to_string()).collect();
        format!(
            "founded   cluster {:x} at zxid 0x{:x} with {} znodes and {} keys in {}",
            self.cluster,
            self.zxid.0,
            self.znodes,
            self.keys,
            directories.join(", ")
        )
    }

    /// The report as JSON.
    pub(crate) fn json(&self) -> serde_json::Value {
        json!({
            "cluster": format!("{:x}", self.cluster), "zxid": format!("0x{:x}", self.zxid.0),
            "znodes": self.znodes, "keys": self.keys, "directories": json_paths(&self.directories),
        })
    }
}
