//! The `files` section of `/status`, and the file system's metrics.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Counters, DiskHealth, Health, Liveness, ScrubProgress};
use quorate_namespace::Usage;
use quorate_runtime::status::{Metrics, ServiceStatus};
use serde::{Deserialize, Serialize};

use crate::space::{Space, whole_seconds};

/// The state of the file service on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The node serves no clients and stores no chunks.
    #[default]
    Off,
    /// No client has used the file system yet.
    Unused,
    /// The service is running normally.
    Serving,
    /// The data thread has failed, and is waiting for its restart. The node's status has the cause.
    Failed,
}

/// The file system's status, as seen by this node's master.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The state of the file service on this node.
    pub state: State,
    /// The address that WebHDFS clients connect to, if there is one.
    pub address: String,
    /// The number of files, excluding those in snapshots and in the trash.
    pub files: u64,
    /// The number of directories, including the root. It is 0 while the file system is unused.
    pub directories: u64,
    /// The sum of the files' lengths.
    pub bytes: u64,
    /// The number of chunks that contain data.
    pub chunks: u64,
    /// The number of chunks that have too few replicas.
    pub under_replicated: u64,
    /// The number of chunks that have no intact replica.
    pub missing: u64,
    /// While chunks are missing: the backup that the cluster was restored from, which may hold them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// The number of bytes that must still be copied to repair chunks.
    pub repair_bytes: u64,
    /// The estimated time until the repair finishes.
    pub repair_seconds_left: Option<u64>,
    /// The disk usage of all files, and the background work that changes it.
    pub space: Space,
    /// The first of the buckets that have used 80 % of a quota.
    pub full_buckets: Vec<String>,
    /// The number of known chunkservers.
    pub chunkservers: u64,
    /// The number of chunkservers that are sending heartbeats.
    pub live_chunkservers: u64,
    /// The number of chunk replicas on this node.
    pub replicas: u64,
    /// The space that those replicas use on this node's working disks.
    pub used_bytes: u64,
    /// The space that is available for chunks on this node's working disks.
    pub free_bytes: u64,
    /// The number of disks on this node that have no space for new chunks.
    pub full_disks: u64,
    /// The number of disks on this node that are out of service.
    pub failed_disks: u64,
    /// The number of disks on this node that are avoided, because they take seconds to answer.
    pub hanging_disks: u64,
    /// The directory of each disk that has failed or hangs, and what is wrong with it.
    pub disk_problems: Vec<String>,
    /// The verification of this node's replicas.
    pub scrub: ScrubStatus,
    /// Whether the namespace has used up its memory.
    pub namespace_full: bool,
    /// Whether this node leads, and its latest search could not apply some lifecycle rule.
    pub expiry_fails: bool,
    /// The latest refusal on this node that a malformed value in the namespace has caused.
    pub malformed_value: Option<String>,
    /// Whether too few chunkservers can take a write. Only the leader reports this.
    pub lacks_chunkservers: bool,
    /// How many chunkservers may fail while writes continue and a file with the default number of
    /// replicas keeps one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spare_chunkservers: Option<u8>,
    /// Whether the node counts only its own replicas and disks, because it is a worker or a learner,
    /// or its master has an outage.
    pub is_local: bool,
}

/// The progress of a node's scrub. Its times do not count while the node is down.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubStatus {
    /// The time within which a pass should end.
    pub period_seconds: u64,
    /// The number of whole passes.
    pub passes: u64,
    /// The time since the last whole pass ended, or since the first one began.
    pub age_seconds: u64,
    /// The age of the running pass, or 0. This and the next two are 0 between passes.
    pub pass_seconds: u64,
    /// The bytes that the running pass has verified.
    pub done_bytes: u64,
    /// The bytes that it has yet to verify.
    pub left_bytes: u64,
}

/// Status information that the data thread and the master's adapter exchange.
#[derive(Default)]
pub struct Activity {
    pub(super) leader: Option<NodeId>,
    pub(super) connections: usize,
    pub(super) requests: u64,
    pub(super) counters: Counters,
    pub(super) replicas: u64,
    pub(super) disks: Vec<DiskHealth>,
    pub(super) disk_problems: Vec<String>,
    pub(super) scrub: ScrubProgress,
    pub(super) scrub_period: Duration,
    pub(super) data_connections: usize,
    pub(super) expiry_fails: bool,
    pub(super) malformed_value: Option<String>,
    pub(super) full_buckets: Vec<String>,
    pub(super) s3: crate::http::s3::metrics::Requests,
}

impl Status {
    pub(super) fn count(&mut self, node: NodeId, usage: Usage, health: &Health) {
        self.files = usage.files;
        self.directories = usage.directories;
        self.bytes = usage.length;
        let census = health.census;
        self.chunks = census.chunks;
        self.repair_bytes = census.repair_bytes;
        self.repair_seconds_left = health.repair_estimate.map(whole_seconds);
        self.space = Space::of(health);
        self.under_replicated = census.under_replicated;
        self.missing = census.missing;
        self.chunkservers = health.servers.len() as u64;
        let live = health.servers.iter().filter(|server| server.liveness == Liveness::Live);
        self.live_chunkservers = live.count() as u64;
        let Some(own) = health.servers.iter().find(|server| server.node == node) else { return };
        self.count_disks(own.chunks, &own.disks);
    }

    pub(super) fn count_own(&mut self, activity: &Activity) {
        self.is_local = true;
        self.count_disks(activity.replicas, &activity.disks);
    }

    /// Adds what only the node's own data thread knows.
    pub(super) fn add_activity(&mut self, activity: &Activity) {
        let hanging = activity.disks.iter().filter(|disk| disk.hangs && !disk.failed);
        self.hanging_disks = hanging.count() as u64;
        self.disk_problems.clone_from(&activity.disk_problems);
        self.malformed_value.clone_from(&activity.malformed_value);
        self.expiry_fails = activity.expiry_fails;
        let pass = activity.scrub.pass.unwrap_or_default();
        self.scrub = ScrubStatus {
            period_seconds: activity.scrub_period.as_secs(),
            passes: activity.scrub.passes,
            age_seconds: activity.scrub.age.as_secs(),
            pass_seconds: pass.elapsed.as_secs(),
            done_bytes: pass.done_bytes,
            left_bytes: pass.left_bytes,
        };
    }

    fn count_disks(&mut self, replicas: u64, disks: &[DiskHealth]) {
        self.replicas = replicas;
        for disk in disks {
            self.free_bytes += if disk.failed { 0 } else { disk.free };
            self.used_bytes += if disk.failed { 0 } else { disk.used };
            self.full_disks += u64::from(disk.full && !disk.failed);
            self.failed_disks += u64::from(disk.failed);
        }
    }

    /// Writes the service's metrics, unless it is off.
    pub fn add_metrics(&self, activity: &Activity, metrics: &mut Metrics) {
        if self.state == State::Off {
            return;
        }
        let of_cluster = [
            ("files", "files in the namespace", self.files),
            ("directories", "directories in the namespace", self.directories),
            ("content_bytes", "sum of the files' lengths", self.bytes),
            ("chunks", "chunks that hold data", self.chunks),
            ("under_replicated_chunks", "chunks that lack replicas", self.under_replicated),
            ("missing_chunks", "chunks without an intact replica", self.missing),
            ("repair_bytes", "bytes that repair has yet to copy", self.repair_bytes),
            (
                "repair_left_seconds",
                "estimated time until repair ends",
                self.repair_seconds_left.unwrap_or(0),
            ),
            ("chunkservers", "known chunkservers", self.chunkservers),
            ("live_chunkservers", "chunkservers that send heartbeats", self.live_chunkservers),
        ];
        let scrub = self.scrub;
        let of_node = [
            ("up", "0 if the data thread has failed", u64::from(self.state != State::Failed)),
            ("replicas", "replicas on this node", self.replicas),
            ("used_bytes", "what chunks take on this node's disks", self.used_bytes),
            ("free_bytes", "what chunks may still take on this node's disks", self.free_bytes),
            ("full_disks", "this node's full disks", self.full_disks),
            ("failed_disks", "this node's disks that are out of service", self.failed_disks),
            ("hanging_disks", "this node's disks that take seconds to answer", self.hanging_disks),
            ("scrub_period_seconds", "time within which a pass should end", scrub.period_seconds),
            ("scrub_age_seconds", "time since the last whole pass ended", scrub.age_seconds),
            ("scrub_pass_seconds", "age of the running pass, or 0", scrub.pass_seconds),
            ("scrub_done_bytes", "bytes that the running pass has verified", scrub.done_bytes),
            ("scrub_left_bytes", "bytes that the running pass has yet to verify", scrub.left_bytes),
            ("connections", "WebHDFS and S3 connections", activity.connections as u64),
            (
                "data_connections",
                "connections to and from other nodes",
                activity.data_connections as u64,
            ),
        ];
        let of_cluster: &[_] = if self.is_local { &[] } else { &of_cluster };
        for &(name, help, value) in of_node.iter().chain(of_cluster) {
            metrics.gauge(&format!("quorate_fs_{name}"), help, value);
        }
        if !self.is_local {
            self.space.add_metrics(metrics);
        }
        activity.s3.add_metrics(metrics);
        let counters = activity.counters;
        for (name, help, value) in [
            ("requests", "WebHDFS requests", activity.requests),
            ("written_bytes", "bytes synced to local replicas", counters.written_bytes),
            ("read_bytes", "bytes served from local replicas", counters.read_bytes),
            ("copied_bytes", "bytes fetched for repair and rebalancing", counters.copied_bytes),
            ("encoded_bytes", "bytes of chunks turned into stripes", counters.encoded_bytes),
            ("decoded_bytes", "bytes computed from other fragments", counters.decoded_bytes),
            ("scrubbed_bytes", "bytes verified in the background", counters.scrubbed_bytes),
            ("scrub_passes", "whole passes over this node's replicas", scrub.passes),
            (
                "compacted_bytes",
                "bytes moved out of sparse chunks, or to merge appended files",
                counters.compacted_bytes,
            ),
            ("damaged_replicas", "local replicas found damaged", counters.damaged_replicas),
            ("replaced_chains", "chunks closed after a replica failed", counters.replaced_chains),
        ] {
            metrics.counter(&format!("quorate_fs_{name}_total"), help, value);
        }
    }
}

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "files": self })
    }

    fn shortfall(&self) -> Option<String> {
        if self.state == State::Failed {
            return Some("a node has stopped serving files".into());
        }
        quorate_files::describe_shortfall(self.missing, self.under_replicated)
    }

    fn writes_refused(&self) -> Option<&str> {
        if self.state == State::Failed {
            return Some("the service has stopped on this node; its log says why");
        }
        if self.lacks_chunkservers {
            return Some(
                "too few chunkservers are up and have room (see `min_replicas`); start them, add a disk, or delete files and run `quorate fs trash --empty`",
            );
        }
        self.namespace_full.then_some(
            "the namespace is full; delete files and empty the trash, free space on the voters' disks, or raise `namespace_bytes_max` in `[files]`",
        )
    }
}
