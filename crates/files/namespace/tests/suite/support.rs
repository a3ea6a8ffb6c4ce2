//! A namespace with chunks in memory.

use std::collections::BTreeMap;

use quorate_contracts::{LogIndex, Progress, Random, Snapshottable, StateMachine, WireReader};
use quorate_namespace::objects::{ObjectAnswer, ObjectQuery};
use quorate_namespace::{
    Answer, Caller, Change, ChunkId, Command, CreateOptions, Done, Edit, Extent, Inode, Namespace,
    Outcome, Query, QueryKind,
};

pub(crate) const DONE: Outcome = Ok(Done::Bool(true));
pub(crate) const PURGE: Change = Change::Delete { recursive: true, keep_ms: 0 };
pub(crate) const TRASH: Change = Change::Delete { recursive: true, keep_ms: 1_000 };

#[derive(Default)]
pub(crate) struct Files {
    pub(crate) namespace: Namespace,
    /// A freed chunk is deleted at once, so reading it fails the test.
    pub(crate) chunks: BTreeMap<ChunkId, String>,
    pub(crate) log: Vec<Command>,
    open: Option<ChunkId>,
}

pub(crate) fn edit(path: &str, change: Change) -> Edit {
    Edit { id: None, unix_ms: 5_000, caller: Caller::superuser("hdfs"), path: path.into(), change }
}

pub(crate) fn create(extent: Extent) -> Change {
    let options = CreateOptions { overwrite: true, ..CreateOptions::default() };
    Change::Create { options, extents: vec![extent] }
}

pub(crate) fn saved(namespace: &mut Namespace) -> Vec<u8> {
    let mut bytes = Vec::new();
    namespace.begin_snapshot();
    while namespace.snapshot_slice(100, &mut bytes) == Progress::More {}
    bytes
}

/// Copies a namespace through a snapshot.
pub(crate) fn restored(namespace: &mut Namespace) -> Namespace {
    Namespace::restore(&mut &saved(namespace)[..]).unwrap()
}

/// Replays a log with random bytes changed. A refused command must not change the usage, and the
/// final state must survive a snapshot.
pub(crate) fn check_mutations(log: &[Command], rounds: usize) {
    let mut random = Random::new(1);
    for _ in 0..rounds {
        let mut namespace = Namespace::default();
        for command in log {
            let mut bytes = command.to_versioned().to_vec();
            let before = namespace.usage();
            let at = random.below(4 * bytes.len() as u64) as usize;
            if let Some(byte) = bytes.get_mut(at) {
                *byte = random.next_u64() as u8 >> random.below(8);
            }
            let outcome = namespace.apply(LogIndex(1), &bytes, &mut Vec::new());
            assert!(outcome.is_ok() || namespace.usage() == before);
        }
        assert_eq!(restored(&mut namespace).digest(), namespace.digest());
    }
}

impl Files {
    /// Checks that a stored log and snapshot match this namespace, and continues from the snapshot.
    pub(crate) fn check_and_load(&mut self, log: &[u8], mut snapshot: &[u8]) {
        let mut log = WireReader::from_slice(log);
        let commands = std::iter::from_fn(|| Command::read_versioned(&mut log).ok());
        assert_eq!(Vec::from_iter(commands), self.log);
        let loaded = Namespace::restore(&mut snapshot).unwrap();
        assert_eq!(loaded.digest(), self.namespace.digest());
        self.namespace = loaded;
    }

    /// Applies an edit under a limit on memory.
    pub(crate) fn within(&mut self, edit: Edit, limit: u64) -> Outcome {
        self.namespace.apply_within(&Command::from(edit).to_versioned(), limit)
    }

    pub(crate) fn run(&mut self, command: Command) -> Outcome {
        let outcome = self.namespace.apply(LogIndex(1), &command.to_versioned(), &mut Vec::new());
        self.chunks.retain(|&chunk, _| self.namespace.chunk(chunk).is_some());
        self.log.push(command);
        outcome
    }

    pub(crate) fn change(&mut self, path: &str, change: Change) -> Outcome {
        self.run(edit(path, change).into())
    }

    /// Adds bytes to the open chunk, without committing them.
    pub(crate) fn upload(&mut self, text: &str) -> Extent {
        let chunk = self.open.unwrap_or(self.namespace.next_chunk_id());
        if self.open.replace(chunk).is_none() {
            assert_eq!(self.run(Command::Allocate { replication: 1 }), Ok(Done::Chunk(chunk)));
        }
        let bytes = self.chunks.entry(chunk).or_default();
        bytes.push_str(text);
        Extent { chunk, offset: (bytes.len() - text.len()) as u32, length: text.len() as u32 }
    }

    pub(crate) fn seal(&mut self) {
        let chunks = Vec::from_iter(self.open.take());
        assert_eq!(self.run(Command::Seal { chunks }), DONE);
    }

    pub(crate) fn put(&mut self, path: &str, text: &str) -> Outcome {
        let extent = self.upload(text);
        self.change(path, create(extent))
    }

    pub(crate) fn append(&mut self, path: &str, text: &str) -> Outcome {
        let extents = vec![self.upload(text)];
        self.change(path, Change::Append { record: None, extents })
    }

    pub(crate) fn snapshot(&mut self, path: &str, name: &str) -> Outcome {
        self.change(path, Change::AllowSnapshots { allowed: true })?;
        self.change(path, Change::CreateSnapshot { name: name.into() })
    }

    /// Moves the live bytes of the oldest chunk to a new one.
    pub(crate) fn compact(&mut self) {
        self.seal();
        let Some((chunk, _)) = self.namespace.chunks_from(ChunkId(0)).next() else { return };
        let live = self.namespace.live_extents(chunk, 0).map(|from| (from, self.bytes(from)));
        for (from, text) in Vec::from_iter(live) {
            let to = self.upload(&text);
            self.run(Command::Relocate { from, to }).unwrap();
        }
        assert_eq!(self.namespace.chunk(chunk), None);
    }

    /// Moves a file's extents next to each other, and joins all that are adjacent.
    pub(crate) fn merge(&mut self, path: &str) {
        self.seal();
        for from in self.extents(path, 0, u64::MAX) {
            // An earlier move may have taken this extent along, and freed its chunk.
            if self.namespace.chunk(from.chunk).is_some() {
                let to = self.upload(&self.bytes(from));
                self.run(Command::Relocate { from, to }).unwrap();
            }
        }
        self.run(Command::Coalesce { first: Default::default(), count: u16::MAX }).unwrap();
    }

    /// Collects all garbage that is due at `unix_ms`, and returns the number of commands needed.
    pub(crate) fn collect(&mut self, unix_ms: i64) -> usize {
        let before = self.log.len();
        while self.namespace.collect_due_ms().is_some_and(|due| due <= unix_ms) {
            self.run(Command::Collect { unix_ms }).unwrap();
        }
        self.log.len() - before
    }

    /// All pages of an answer, or none if the query is refused.
    pub(crate) fn pages(&self, path: &str, ask: QueryKind) -> impl Iterator<Item = Answer> {
        let mut next = Some(Query { caller: Caller::superuser("hdfs"), path: path.into(), ask });
        std::iter::from_fn(move || {
            let query = next.take()?;
            self.namespace.query(&query).ok().inspect(|answer| next = query.next_page(answer))
        })
    }

    pub(crate) fn ask(&self, bucket: &str, ask: ObjectQuery) -> Option<ObjectAnswer> {
        match self.pages(bucket, QueryKind::Object(ask.into())).next()? {
            Answer::Object(answer) => Some(answer),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn list(&self, path: &str) -> Vec<(String, Inode)> {
        let pages = self.pages(path, QueryKind::List { after: String::new() });
        let entries = pages.flat_map(|page| match page {
            Answer::Listing { entries, .. } => entries,
            other => panic!("{other:?}"),
        });
        entries.collect()
    }

    pub(crate) fn extents(&self, path: &str, offset: u64, length: u64) -> Vec<Extent> {
        let pages = self.pages(path, QueryKind::Read { offset, length, file_id: None });
        let extents = pages.flat_map(|page| match page {
            Answer::Slice(slice) => slice.extents,
            other => panic!("{other:?}"),
        });
        extents.collect()
    }

    /// Reads a file in two parts, to exercise range reads.
    pub(crate) fn read(&self, path: &str) -> String {
        let extents = [self.extents(path, 0, 5), self.extents(path, 5, u64::MAX)].concat();
        extents.into_iter().map(|extent| self.bytes(extent)).collect()
    }

    pub(crate) fn bytes(&self, extent: Extent) -> String {
        self.chunks[&extent.chunk][extent.offset as usize..extent.end() as usize].to_owned()
    }
}
