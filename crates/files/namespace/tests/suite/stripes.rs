//! Stripes, and the notes of dead bytes.

use quorate_contracts::{StateMachine, hex};
use quorate_namespace::StripeState::{Current, Open, Replaced};
use quorate_namespace::{ChunkId, Command, Done, Extent, FragmentHash, Layout, StripeState};

use crate::support::{DONE, Files, PURGE, check_mutations, restored, saved};

const CHUNK: ChunkId = ChunkId(1);
const LAYOUT: Layout = Layout { data: 2, parity: 1 };

impl Files {
    /// Two files share a sealed chunk.
    fn with_shared_chunk() -> Self {
        let mut files = Self::default();
        files.run(Command::Protect { unix_ms: 1 }).unwrap();
        files.put("/a", "first").unwrap();
        files.put("/b", "second").unwrap();
        files.seal();
        files
    }

    fn begin_stripe(&mut self) -> ChunkId {
        match self.run(Command::BeginStripe { chunk: CHUNK, layout: LAYOUT }) {
            Ok(Done::Chunk(first)) => first,
            other => panic!("{other:?}"),
        }
    }

    fn stripe_states(&self) -> Vec<StripeState> {
        self.namespace.stripes_of(CHUNK).map(|it| it.state).collect()
    }
}

fn commit(first: ChunkId) -> Command {
    Command::CommitStripe { first, hashes: vec![FragmentHash([7; 32]); 3] }
}

#[test]
fn a_repeated_or_late_command_never_returns_a_stripe_to_an_earlier_state() {
    let mut files = Files::with_shared_chunk();
    let [old, new, abandoned] = [(); 3].map(|()| files.begin_stripe());
    for (command, is_accepted, states) in [
        (commit(old), true, &[Current, Open, Open][..]),
        (Command::Seal { chunks: vec![old, abandoned] }, true, &[Current, Open]),
        (commit(abandoned), false, &[Current, Open]),
        (Command::DropStripe { first: old }, true, &[Current, Open]),
        (commit(new), true, &[Replaced, Current]),
        (commit(old), true, &[Replaced, Current]),
        (Command::DropStripe { first: old }, true, &[Current]),
        (Command::RetireStripe { first: new }, true, &[Replaced]),
        (commit(new), true, &[Replaced]),
    ] {
        assert_eq!(files.run(command.clone()).is_ok(), is_accepted, "{command:?}");
        assert_eq!(files.stripe_states(), states, "after {command:?}");
    }
    check_mutations(&files.log, 300);
}

#[test]
fn a_stripe_outlives_its_chunk_but_is_not_committed_without_it() {
    let mut files = Files::with_shared_chunk();
    let [current, open] = [(); 2].map(|()| files.begin_stripe());
    assert_eq!(files.run(commit(current)), DONE);
    ["/a", "/b"].into_iter().for_each(|path| assert_eq!(files.change(path, PURGE), DONE));
    files.collect(10);
    assert_eq!(files.namespace.chunk(CHUNK), None);
    assert!(files.run(commit(open)).is_err());
    assert_eq!(files.stripe_states(), [Current, Open]);
}

#[test]
fn only_a_namespace_without_older_data_codes_by_default() {
    assert!(Files::with_shared_chunk().namespace.codes_by_default());
    let mut upgraded = Files::default();
    upgraded.put("/a", "old").unwrap();
    upgraded.run(Command::Protect { unix_ms: 1 }).unwrap();
    assert!(!upgraded.namespace.codes_by_default());
}

#[test]
fn a_chunk_has_dead_bytes_from_the_deletion_until_its_other_extents_have_moved() {
    let mut files = Files::with_shared_chunk();
    let noted = |files: &Files| Vec::from_iter(files.namespace.chunks_with_dead_bytes());
    assert_eq!(files.change("/a", PURGE), DONE);
    files.collect(10);
    files.run(Command::RecheckDeadBytes { chunk: CHUNK }).unwrap();
    files.collect(20);
    assert_eq!(noted(&files), [(CHUNK, 10)]);
    let ranges = files.extents("/b", 0, u64::MAX);
    let extents = vec![files.upload("second")];
    assert_eq!(files.run(Command::Move { ranges, extents }), DONE);
    assert_eq!((noted(&files), files.read("/b")), (Vec::new(), "second".into()));
    check_mutations(&files.log, 300);
}

#[test]
fn stripes_and_dead_bytes_keep_their_encoding() {
    let first = ChunkId(2);
    let extent = Extent { chunk: CHUNK, offset: 5, length: 6 };
    let commands = [
        Command::BeginStripe { chunk: CHUNK, layout: LAYOUT },
        Command::CommitStripe { first, hashes: vec![FragmentHash([7; 32])] },
        Command::RetireStripe { first },
        Command::DropStripe { first },
        Command::Move { ranges: vec![extent], extents: vec![Extent { chunk: first, ..extent }] },
        Command::NoteDeadBytes { chunk: CHUNK },
        Command::RecheckDeadBytes { chunk: CHUNK },
    ];
    let mut files = Files::with_shared_chunk();
    let first = files.begin_stripe();
    files.run(commit(first)).unwrap();
    files.change("/a", PURGE).unwrap();
    files.collect(10);
    assert_eq!(restored(&mut files.namespace).digest(), files.namespace.digest());
    let entries = commands.iter().map(|it| hex(&it.to_versioned()));
    let found = Vec::from_iter(entries.chain([hex(&saved(&mut files.namespace))])).join("\n");
    assert_eq!(found, include_str!("../formats/stripes-1.hex").trim_end());
}
