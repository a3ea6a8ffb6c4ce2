//! Each test breaks the state as a bug might, and shows that an assertion fires before data is lost.

use crate::schema::{self, Garbage};
use crate::{
    Caller, Change, Chunk, ChunkId, Command, CreateOptions, Edit, Extent, File, Inode, Namespace,
};

const CHUNK: ChunkId = ChunkId(1);

impl Namespace {
    /// The files `/d/a` and `/d/b` have 10 bytes each in one sealed chunk. `/d` has a snapshot.
    fn example() -> Self {
        let mut names = Self::default();
        names.allocate(3);
        for (path, offset) in [("/d/a", 0), ("/d/b", 10)] {
            let extents = vec![Extent { chunk: CHUNK, offset, length: 10 }];
            names.change(path, Change::Create { options: CreateOptions::default(), extents });
        }
        names.seal(CHUNK);
        names.change("/d", Change::AllowSnapshots { allowed: true });
        names.change("/d", Change::CreateSnapshot { name: "s".into() });
        names
    }

    fn change(&mut self, path: &str, change: Change) {
        let caller = Caller::superuser("hdfs");
        self.execute(&Edit { id: None, unix_ms: 0, caller, path: path.into(), change }.into())
            .unwrap();
    }

    fn inode(&self, path: &str) -> Inode {
        self.trail(&Caller::superuser("hdfs"), path).unwrap().existing().unwrap().clone()
    }

    fn file(&self, path: &str) -> File {
        self.inode(path).file().unwrap()
    }

    /// Frees the extents of `/d/a` after miscounting its chunk's live bytes.
    fn free_with(mut self, live_bytes: u64) {
        let chunk = Chunk { live_bytes, ..self.chunk(CHUNK).unwrap() };
        self.store.put(&schema::chunks().number(CHUNK.0), &chunk);
        self.release_content(self.file("/d/a"));
        self.collect(10, None);
    }
}

#[test]
fn sealing_an_unknown_chunk_has_no_effect() {
    let mut names = Namespace::example();
    names.execute(&Command::Seal { chunks: vec![ChunkId(0), ChunkId(9)] }).unwrap();
    assert_eq!(Vec::from_iter(names.chunks_from(ChunkId(0)).map(|(id, _)| id)), [CHUNK]);
}

#[test]
#[should_panic(expected = "Fresh chunk ids: the new id c1")]
fn reusing_a_chunk_id_panics() {
    let mut names = Namespace::example();
    names.counters.chunk = 0;
    names.allocate(3);
}

#[test]
#[should_panic(expected = "Live chunks: c9 must exist")]
fn an_extent_in_a_missing_chunk_panics() {
    let mut names = Namespace::example();
    names.extend_content(names.file("/d/a"), &[Extent { chunk: ChunkId(9), offset: 0, length: 1 }]);
}

#[test]
#[should_panic(expected = "Live chunks: the index must list")]
fn releasing_an_extent_twice_panics() {
    let mut names = Namespace::example();
    let place = crate::chunks::Place { content: names.file("/d/a").content, end: 10 };
    (0..2).for_each(|_| names.remove_use(place, Extent { chunk: CHUNK, offset: 0, length: 10 }));
}

#[test]
#[should_panic(expected = "Live chunks: the 9 live bytes must include")]
fn releasing_more_bytes_than_are_live_panics() {
    Namespace::example().free_with(9);
}

#[test]
#[should_panic(expected = "Live chunks: c1 must be unused to be freed")]
fn freeing_a_chunk_that_a_file_uses_panics() {
    Namespace::example().free_with(10);
}

#[test]
#[should_panic(expected = "must end at 4, and has an extent up to Some(10)")]
fn appending_in_the_middle_of_an_extent_list_panics() {
    let mut names = Namespace::example();
    let shorter = File { length: 4, ..names.file("/d/a") };
    names.extend_content(shorter, &[Extent { chunk: CHUNK, offset: 10, length: 6 }]);
}

#[test]
#[should_panic(expected = "Shared content")]
fn freeing_content_that_a_snapshot_shares_panics() {
    let mut names = Namespace::example();
    names.change("/d/a", Change::SetPermission { permission: 0o600 });
    names.discard(&Garbage::Extents(names.file("/d/a").content));
    names.collect(10, None);
}

#[test]
#[should_panic(expected = "is saved only once")]
fn overwriting_the_entry_of_a_snapshot_panics() {
    let mut names = Namespace::example();
    let directory = names.inode("/d").id;
    let inode = names.inode("/d/a");
    (0..2).for_each(|_| names.preserve(directory, "a", &inode));
}

#[test]
#[should_panic(expected = "must outlive its snapshot Some(\"s\")")]
fn freeing_a_directory_with_a_snapshot_panics() {
    let mut names = Namespace::example();
    names.destroy(&names.inode("/d"));
}
