//! Nodes that a test starts individually with `quorate serve`. They are killed on drop.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};

use serde_json::Value;

use super::cluster::{Directory, free_offset};
use crate::{Ran, binary, exits_with, quorate};

/// Nodes of one cluster, in one directory.
pub(crate) struct Served {
    pub(crate) directory: Directory,
    pub(crate) offset: u16,
    running: BTreeMap<u16, Child>,
}

impl Served {
    /// Finds ports for up to `most` nodes, without starting any.
    pub(crate) fn new(most: u64) -> Self {
        Self { directory: Directory::new(), offset: free_offset(most), running: BTreeMap::new() }
    }

    /// Returns a node's port. `first` is the default port of node 1, before the offset is added.
    pub(crate) fn port(&self, first: u16, node: u16) -> u16 {
        first + node - 1 + self.offset
    }

    /// Initializes a node's data directory.
    pub(crate) fn format(&self, node: u16) {
        let data = self.data_dir(node);
        let id = node.to_string();
        exits_with(0, &["format", "--dir", &data, "--node", &id, "--cluster-id", "7"]);
    }

    pub(crate) fn data_dir(&self, node: u16) -> String {
        self.directory.path.join(format!("n{node}")).display().to_string()
    }

    /// Starts or restarts a node with this configuration.
    pub(crate) fn start(&mut self, node: u16, config: &str) {
        self.stop(node);
        let file = self.directory.path.join(format!("n{node}.toml"));
        std::fs::write(&file, config).unwrap();
        let mut serve = binary();
        serve.args(["serve", "--config"]).arg(file).stdout(Stdio::null()).stderr(Stdio::null());
        self.running.insert(node, serve.spawn().unwrap());
    }

    /// Kills a node if it is running.
    pub(crate) fn stop(&mut self, node: u16) {
        if let Some(mut process) = self.running.remove(&node) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Runs `quorate member` against a node.
    pub(crate) fn member(&self, by: u16, words: &[&str]) -> Ran {
        let server = format!("127.0.0.1:{}", self.port(2379, by));
        quorate(&[&["member", "--servers", &server, "--json"], words].concat())
    }

    /// A node's status, or null if it does not answer.
    pub(crate) fn status(&self, node: u16) -> Value {
        let admin = format!("127.0.0.1:{}", self.port(8080, node));
        let ran = quorate(&["status", "--cluster", &admin, "--json"]);
        let all: Value = serde_json::from_str(&ran.stdout).unwrap_or_default();
        let mut nodes = all["nodes"].as_array().into_iter().flatten();
        nodes.find(|it| it["id"] == node).cloned().unwrap_or_default()
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        (1..=64).for_each(|node| self.stop(node));
    }
}
