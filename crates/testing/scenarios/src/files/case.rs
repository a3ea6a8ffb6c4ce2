//! A healthy file system and a client, for scripted runs.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_files::State;
use quorate_namespace::{CallId, Change, Done};
use quorate_sim::{Cluster, TraceEvent, WorldOptions};

use super::deployment::{Deployment, quick_config};
use super::host::Host;
use super::model::noise;
use super::operation::{Ending, Operation, create};

pub(super) const DONE: Ending = Ending::Written(Ok(Done::Bool(true)));
pub(super) const N1: NodeId = NodeId(1);

/// The cluster and its client.
pub struct Case {
    pub(super) cluster: Cluster,
    pub(super) site: Deployment,
    last_id: u64,
}

impl Case {
    /// Creates a cluster of nodes with one disk each, and records its trace.
    pub fn traced(nodes: usize) -> Self {
        let hosts = (0..nodes).map(|_| Host::new(quick_config(), 1)).collect();
        Self::start(hosts, WorldOptions { trace: true, ..WorldOptions::production() })
    }

    /// Creates a cluster whose data nodes start at its first step.
    pub(super) fn create(seed: u64, hosts: Vec<Host>, options: WorldOptions) -> Self {
        let (cluster, site) = Deployment::alone(seed, options, hosts, |_, _| State::default());
        Self { cluster, site, last_id: 0 }
    }

    pub(super) fn start(hosts: Vec<Host>, options: WorldOptions) -> Self {
        let mut case = Self::create(1, hosts, options);
        case.wait(3_000);
        case
    }

    /// Advances operations until all have ended or the time is up.
    pub(super) fn drive(&mut self, operations: &mut [Operation], ms: u64) -> Vec<Ending> {
        let end = self.cluster.now() + Duration::from_millis(ms);
        let mut endings = Vec::new();
        while self.cluster.now() < end && endings.len() < operations.len().max(1) {
            self.site.run_until(&mut self.cluster, end).unwrap();
            for (id, response) in std::mem::take(&mut self.site.responses) {
                let operation = operations.iter_mut().find(|operation| operation.id == id);
                endings.extend(
                    operation.and_then(|operation| operation.receive(&mut self.site, response)),
                );
            }
        }
        endings
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.drive(&mut [], ms);
    }

    pub(super) fn begin(
        &mut self,
        node: u64,
        path: &str,
        change: Change,
        body: Bytes,
    ) -> Operation {
        self.last_id += 1;
        let mut operation = Operation::new(self.last_id, NodeId(node));
        operation.write(&mut self.site, path, change, body);
        operation
    }

    pub(super) fn write(&mut self, node: u64, path: &str, change: Change, length: usize) -> Ending {
        let operation = self.begin(node, path, change, noise(length));
        self.drive(&mut [operation], 60_000).remove(0)
    }

    /// Creates a file of this length.
    pub fn put(&mut self, path: &str, length: usize) {
        assert_eq!(self.write(1, path, create(true), length), DONE);
    }

    pub(super) fn get(&mut self, path: &str) -> Ending {
        self.last_id += 1;
        let operation = Operation::new(self.last_id, N1);
        operation.read(&mut self.site, path);
        self.drive(&mut [operation], 60_000).remove(0)
    }

    /// Reads a whole file.
    pub fn content(&mut self, path: &str) -> Vec<u8> {
        match self.get(path) {
            Ending::Read(content) => content,
            other => panic!("a healthy cluster reads: {other:?}"),
        }
    }

    /// Appends a record. Returns its offset, and whether the file had its id already.
    pub fn append_record(
        &mut self,
        node: NodeId,
        path: &str,
        id: Option<u64>,
        body: Bytes,
    ) -> Option<(u64, bool)> {
        let record = id.map(|sequence| CallId { client: 1, sequence });
        let append = self.begin(node.0, path, Change::Append { record, extents: Vec::new() }, body);
        match self.drive(&mut [append], 60_000).pop()? {
            Ending::Written(Ok(Done::Appended { offset, duplicate })) => Some((offset, duplicate)),
            _ => None,
        }
    }

    /// The messages and roles so far.
    pub fn trace(&self) -> &[TraceEvent] {
        self.cluster.trace()
    }
}
