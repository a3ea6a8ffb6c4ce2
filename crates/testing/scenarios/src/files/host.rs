//! One simulated machine's data path and disks.

use std::collections::BTreeMap;

use quorate_contracts::{Incarnation, NodeId, Random, Time};
use quorate_files::{
    Config, Counters, DataDriver, DataNode, DiskJob, HEADER_BYTES, Input, Output, ScrubProgress,
    Transfer, file_name,
};
use quorate_namespace::{ChunkId, Extent};

use super::io::SimIo;
use super::stock::Stock;
use super::volume::SimVolume;

#[derive(Default)]
pub(super) struct Host {
    pub(super) config: Config,
    pub(super) driver: Option<DataDriver<SimIo>>,
    /// The generation of the process that `driver` belongs to.
    pub(super) generation: u64,
    pub(super) io: SimIo,
    /// The host's clock at the start of that process.
    pub(super) started: Time,
    pub(super) is_worker: bool,
    /// The incarnation of the host that has last used the volumes.
    incarnation: Option<Incarnation>,
    pub(super) volumes: Vec<SimVolume>,
    /// If set, this replaces the host's only volume.
    pub(super) stock: Option<Stock>,
    /// The running disk jobs. A job takes effect when it completes, but it may be partly applied
    /// if the machine crashes first.
    pub(super) jobs: BTreeMap<u64, DiskJob>,
    /// The scrub's progress when the last process ended.
    pub(super) scrub: ScrubProgress,
    pub(super) round_at: Option<Time>,
    pub(super) facts_at: Time,
    /// The counter values that have already been added to the run's coverage.
    pub(super) counted: Counters,
    pub(super) disks_stalled_until: Time,
    /// Whether the data node is cut off from all other nodes. The master on this machine stays
    /// connected.
    pub(super) is_isolated: bool,
}

impl Host {
    pub(super) fn new(config: Config, disks: u64) -> Self {
        Self {
            config,
            volumes: (0..disks).map(|_| SimVolume::default()).collect(),
            ..Self::default()
        }
    }

    pub(super) fn worker(config: Config, disks: u64) -> Self {
        Self { is_worker: true, ..Self::new(config, disks) }
    }

    /// Empties the disks if the host has been replaced since its last start.
    pub(super) fn mount(&mut self, incarnation: Incarnation) {
        if self.incarnation.replace(incarnation).is_some_and(|last| last != incarnation) {
            self.volumes.fill_with(SimVolume::default);
            self.scrub = ScrubProgress::default();
        }
    }

    /// Stops each running job at a random point. Most crashes also lose the page cache.
    pub(super) fn crash(&mut self, random: &mut Random) {
        self.scrub = self.driver.as_ref().map_or(self.scrub, |it| it.node().scrub_progress());
        self.driver = None;
        self.io.effects.clear();
        self.round_at = None;
        for job in std::mem::take(&mut self.jobs).into_values() {
            let volume = &mut self.volumes[job.disk()];
            let writes_until_failure = volume.writes_until_failure;
            volume.writes_until_failure = writes_until_failure.or(Some(random.below(7)));
            job.run(volume);
            volume.writes_until_failure = writes_until_failure;
        }
        if random.chance_ppm(800_000) {
            self.volumes.iter_mut().for_each(|volume| volume.lose_power(random));
        }
    }

    /// Whether a running job's disk hangs.
    pub(super) fn is_job_hanging(&self, job: u64) -> bool {
        let job = &self.jobs[&job];
        self.volumes[job.disk()].is_job_hanging(job)
    }

    pub(super) fn has_durably(&self, chunk: ChunkId, length: u32) -> bool {
        let name = file_name(chunk);
        let size = HEADER_BYTES + u64::from(length);
        self.volumes.iter().any(|volume| volume.durable_size(&name) >= size)
    }

    /// Returns the ranges that a freshly started chunkserver could not read from any of this
    /// machine's disks.
    pub(super) fn unreadable(&mut self, mut ranges: Vec<Extent>) -> Vec<Extent> {
        for volume in &mut self.volumes {
            let writes_until_failure = volume.writes_until_failure.replace(0);
            let descriptors = volume.descriptors.take();
            let is_unmounted = std::mem::take(&mut volume.is_unmounted);
            let mut node = DataNode::new(NodeId(1), Config::default(), 1, 0);
            step_alone(&mut node, volume, Input::Wake);
            ranges.retain(|range| {
                let read = Input::Read(Transfer(range.chunk.0), vec![*range], u32::MAX);
                !step_alone(&mut node, volume, read)
            });
            volume.writes_until_failure = writes_until_failure;
            volume.descriptors = descriptors;
            volume.is_unmounted = is_unmounted;
        }
        ranges
    }
}

/// Passes one input to a node in isolation from the network. Returns whether the node delivered
/// data.
fn step_alone(node: &mut DataNode, volume: &mut SimVolume, input: Input) -> bool {
    let mut out = Vec::new();
    node.step(Time::ZERO, input, &mut out);
    out.into_iter().any(|output| match output {
        Output::Disk(job) => {
            let done = job.run(volume);
            step_alone(node, volume, Input::Disk(done))
        }
        other => matches!(other, Output::Data(_, Ok(_))),
    })
}
