//! A real namespace, with chunks in memory. A chunk is freed as early as the namespace allows.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::MutexGuard;

use quorate_backup::{FILES, Fault, Instance, LiveCluster};
use quorate_contracts::{Progress, Random, Snapshottable};
use quorate_namespace::{
    Caller, Change, ChunkId, Command, CreateOptions, Done, Edit, Extent, Namespace,
};

use crate::process::Process;
use crate::world::State;

pub(crate) const SERVICES: [&str; 2] = ["etcd", "zookeeper"];
const LEASE_MS: u64 = 300_000;

/// The bytes of files by path, or of services by name.
pub(crate) type Contents = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Default)]
pub(crate) struct Disks {
    pub(crate) names: Namespace,
    chunks: BTreeMap<ChunkId, Vec<u8>>,
    files: Contents,
}

#[derive(Default)]
pub(crate) struct Cluster {
    disks: Disks,
    /// An earlier state, to which the disks may be rolled back.
    image: Option<Disks>,
    /// The number of running backups. A rollback takes the cluster down for longer than they would survive.
    pub(crate) readers: u32,
    leases: BTreeMap<u64, u64>,
    /// The backups whose lease has expired at some time.
    pub(crate) lapsed: BTreeSet<u64>,
    /// The contents that each backup received from the cluster.
    pub(crate) given: BTreeMap<u64, Contents>,
}

impl Disks {
    pub(crate) fn without_chunks(names: Namespace) -> Self {
        Self { names, ..Self::default() }
    }

    fn execute(&mut self, command: Command) -> Done {
        self.names.execute(&command).expect("the command is valid")
    }

    fn edit(&mut self, path: &str, change: Change) {
        let caller = Caller::superuser("root");
        self.execute(Edit { id: None, unix_ms: 1, caller, path: path.into(), change }.into());
    }

    /// Puts bytes into a new chunk, lets `commit` refer to them, and seals the chunk.
    pub(crate) fn upload(&mut self, bytes: Vec<u8>, commit: impl FnOnce(&mut Self, Extent)) {
        let Done::Chunk(chunk) = self.execute(Command::Allocate { replication: 3 }) else {
            panic!("no chunk was allocated")
        };
        commit(self, Extent { chunk, offset: 0, length: bytes.len() as u32 });
        self.chunks.insert(chunk, bytes);
        self.execute(Command::Seal { chunks: vec![chunk] });
    }

    fn write(&mut self, path: String, bytes: Vec<u8>) {
        let options = CreateOptions { overwrite: true, ..CreateOptions::default() };
        self.upload(bytes.clone(), |disks, extent| {
            disks.edit(&path, Change::Create { options, extents: vec![extent] })
        });
        self.files.insert(path, bytes);
    }

    fn compact(&mut self) {
        let live = |(id, _)| self.names.live_extents(id, 0).next();
        let Some(from) = self.names.chunks_from(ChunkId(0)).find_map(live) else { return };
        let bytes = self.read(from).expect("a live chunk is on disk").into();
        self.upload(bytes, |disks, to| _ = disks.execute(Command::Relocate { from, to }));
    }

    pub(crate) fn read(&self, range: Extent) -> Option<&[u8]> {
        self.chunks.get(&range.chunk)?.get(range.offset as usize..range.end() as usize)
    }

    fn snapshot(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.names.begin_snapshot();
        while self.names.snapshot_slice(1 << 20, &mut bytes) == Progress::More {}
        bytes
    }
}

impl Cluster {
    pub(crate) fn add_files(&mut self, count: u8) {
        (0..count).for_each(|number| self.disks.write(format!("/more{number}"), vec![number; 20]));
    }

    /// Makes one change, and returns its kind.
    pub(crate) fn change(&mut self, random: &mut Random, now_ms: u64) -> &'static str {
        let path = format!("/{}", random.below(6));
        match random.below(10) {
            0..3 => {
                self.disks.write(path, vec![random.below(200) as u8; 20]);
                "writes"
            }
            3 if self.disks.files.remove(&path).is_some() => {
                self.disks.edit(&path, Change::Delete { recursive: false, keep_ms: 0 });
                "deletions"
            }
            4 | 5 => {
                self.disks.compact();
                "compactions"
            }
            6 if self.readers == 0 => self.roll_back(),
            _ => self.collect(now_ms),
        }
    }

    /// Rolls the disks back to the saved image. The cluster then reuses old chunk ids for new data.
    fn roll_back(&mut self) -> &'static str {
        let Some(image) = self.image.take() else {
            self.image = Some(self.disks.clone());
            return "images";
        };
        self.disks = image;
        "rollbacks"
    }

    fn collect(&mut self, now_ms: u64) -> &'static str {
        self.lapsed.extend(self.leases.iter().filter(|it| *it.1 <= now_ms).map(|it| *it.0));
        self.disks.execute(Command::Collect { unix_ms: now_ms.cast_signed() });
        let Disks { names, chunks, .. } = &mut self.disks;
        chunks.retain(|id, _| names.chunk(*id).is_some() || names.is_leased(*id));
        "collections"
    }
}

/// The cluster, as one backup sees it.
pub(crate) struct Reader<'a> {
    pub(crate) process: &'a Process,
    pub(crate) backup: u64,
}

impl Reader<'_> {
    fn request(&self) -> Result<MutexGuard<'_, State>, Fault> {
        self.process.request().map_err(Fault::of_reply)
    }

    /// Returns a service's snapshot. There are only three different states, so that later backups need the
    /// same pieces as pruned ones.
    fn snapshot(&self, service: &str) -> Result<Vec<u8>, Fault> {
        let mut state = self.request()?;
        let bytes = format!("{service} {}", state.random.below(3)).into_bytes();
        let Cluster { disks, given, .. } = &mut state.cluster;
        let given = given.entry(self.backup).or_default();
        if service == FILES {
            given.extend(disks.files.clone());
            return Ok(disks.snapshot());
        }
        given.insert(service.into(), bytes.clone());
        Ok(bytes)
    }
}

impl LiveCluster for Reader<'_> {
    fn download(
        &self,
        part: &str,
        receive: &mut dyn FnMut(&mut dyn Read) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        receive(&mut &self.snapshot(part)?[..])
    }

    fn item_names(&self, _: &str) -> Result<Vec<String>, Fault> {
        Ok(Vec::new())
    }

    fn redis_instances(&self) -> Result<Vec<Instance>, Fault> {
        Ok(Vec::new())
    }

    fn lease(&self, backup: u64, below: ChunkId) -> Result<bool, Fault> {
        let mut state = self.request()?;
        let until_ms = state.now_ms + LEASE_MS;
        state.cluster.leases.insert(backup, until_ms);
        state.cluster.disks.execute(Command::Lease {
            backup,
            until_ms: until_ms.cast_signed(),
            below,
        });
        Ok(true)
    }

    fn mark(&self, backup: u64) -> Result<(), Fault> {
        self.request()?.cluster.disks.execute(Command::Mark { backup });
        Ok(())
    }

    fn read(&self, ranges: &[Extent]) -> Result<Vec<u8>, Fault> {
        let state = self.request()?;
        let parts: Option<Vec<_>> = ranges.iter().map(|it| state.cluster.disks.read(*it)).collect();
        Ok(parts.ok_or(Fault::Refused(410, "the chunk is gone".into()))?.concat())
    }
}
