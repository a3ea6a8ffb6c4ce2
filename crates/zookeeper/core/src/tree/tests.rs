//! Tests that a snapshot captures the state from the moment it started, despite concurrent writes
//! (RAFT-19). Also tests that sequence counters do not overflow.

use quorate_contracts::{
    LogIndex, NodeId, Progress, Random, RequestId, Snapshottable, StateMachine, WireWriter,
};

use super::{Tree, anyone, perms};
use crate::command::{
    AclEntry, Attachment, Body, Command, CreateMode, Identity, Op, OpReply, Outcome, SessionId,
};

/// A test fixture that applies one session's writes to a tree.
struct TreeFixture {
    tree: Tree,
    index: u64,
    session: SessionId,
    sequence: u64,
}

impl TreeFixture {
    fn new() -> Self {
        let mut driver = Self { tree: Tree::new(), index: 0, session: SessionId(0), sequence: 0 };
        let body = Body::CreateSession {
            server: NodeId(1),
            nonce: RequestId(1),
            password: [1; 16],
            timeout_ms: 4_000,
        };
        match driver.apply(body) {
            Outcome::SessionCreated { session } => driver.session = session,
            other => panic!("{other:?}"),
        }
        driver
    }

    fn apply(&mut self, body: Body<'_>) -> Outcome {
        self.index += 1;
        let mut out = WireWriter::default();
        Command { unix_ms: 1_000 + self.index as i64, body }.encode(&mut out);
        self.tree.apply(LogIndex(self.index), &out.finish(), &mut Vec::new())
    }

    fn write(&mut self, op: Op<'_>) -> Outcome {
        self.sequence += 1;
        let session = self.session;
        let attachment = Attachment(1);
        let sequence = self.sequence;
        let identities = Vec::new();
        self.apply(Body::Write { session, attachment, sequence, identities, op })
    }

    fn create(&mut self, path: &str, mode: CreateMode) -> Outcome {
        let acl = vec![AclEntry { perms: perms::ALL, identity: anyone() }];
        self.write(Op::Create { path, data: Some(&[7; 100]), acl, mode })
    }

    /// Creates the given number of znodes under one parent.
    fn fill(&mut self, znodes: u64) {
        for number in 0..znodes {
            self.create(&format!("/n{number}"), CreateMode::Persistent);
        }
    }

    fn originals(&self) -> (usize, usize) {
        let originals = self.tree.snapshotting.as_ref().map(|taking| &taking.originals);
        originals
            .map_or((0, 0), |originals| (originals.len(), originals.values().map(Vec::len).sum()))
    }

    /// Creates a session for another client.
    fn another_session(&mut self, nonce: u64) -> SessionId {
        let server = NodeId(2);
        let nonce = RequestId(nonce);
        let body = Body::CreateSession { server, nonce, password: [2; 16], timeout_ms: 4_000 };
        match self.apply(body) {
            Outcome::SessionCreated { session } => session,
            other => panic!("{other:?}"),
        }
    }

    /// The number of sessions that have been copied for the snapshot in progress.
    fn original_sessions(&self) -> usize {
        self.tree.snapshotting.as_ref().map_or(0, |taking| taking.sessions.originals.len())
    }

    /// The maximum number of znodes and bytes that a single write copies during a snapshot.
    fn most_work(&mut self) -> (usize, usize) {
        self.tree.begin_snapshot();
        assert_eq!(self.originals(), (0, 0), "to begin one costs nothing");
        let mut most = (0, 0);
        for number in 0..90 {
            let before = self.originals();
            let path = format!("/n{number}");
            match number % 3 {
                0 => self.write(Op::SetData { path: &path, data: Some(b"new"), version: -1 }),
                1 => self.write(Op::Delete { path: &path, version: -1 }),
                _ => self.create(&format!("/new{number}"), CreateMode::Persistent),
            };
            let after = self.originals();
            most = (most.0.max(after.0 - before.0), most.1.max(after.1 - before.1));
        }
        most
    }

    /// Applies a random operation, which may fail.
    fn change(&mut self, random: &mut Random) {
        let parent = random.below(30);
        let path = match random.below(3) {
            0 => format!("/n{parent}"),
            1 => format!("/n{parent}/c{}", random.below(5)),
            _ => format!("/n{parent}/c{}/d", random.below(5)),
        };
        let perms = if random.chance_ppm(500_000) { perms::ALL } else { perms::ALL - perms::ADMIN };
        let acl = vec![AclEntry { perms, identity: anyone() }];
        let data = path.clone().into_bytes();
        self.write(match random.below(5) {
            0 | 1 => {
                let mode = match random.below(6) {
                    0 | 1 => CreateMode::Ephemeral,
                    2 => CreateMode::Container,
                    3 => CreateMode::Ttl(50),
                    _ => CreateMode::Persistent,
                };
                Op::Create { path: &path, data: Some(&data), acl, mode }
            }
            2 => Op::Delete { path: &path, version: -1 },
            3 => Op::SetData { path: &path, data: Some(&data), version: -1 },
            _ => Op::Multi(vec![
                Op::SetAcl { path: &path, acl, version: -1 },
                Op::Check { path: "/n0", version: -1 },
            ]),
        });
    }
}

#[test]
fn a_snapshot_ignores_writes_made_after_it_began() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut driver = TreeFixture::new();
        (0..random.below(400)).for_each(|_| driver.change(&mut random));
        let digest = driver.tree.digest();
        let znodes = driver.tree.znodes();
        driver.tree.begin_snapshot();
        let mut bytes = Vec::new();
        loop {
            let mut slice = Vec::new();
            let progress = driver.tree.snapshot_slice(200, &mut slice);
            assert!(slice.len() < 200 + 4_000, "a slice is a bounded piece of work");
            bytes.append(&mut slice);
            if progress == Progress::Done {
                break;
            }
            (0..random.below(6)).for_each(|_| driver.change(&mut random));
        }
        let restored =
            Tree::restore(&mut &bytes[..]).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        assert_eq!((restored.digest(), restored.znodes()), (digest, znodes), "seed {seed}");
    }
}

/// RAFT-19: a snapshot contains the sessions and ACLs as they were when it started, even if they
/// change later. A slice exceeds its budget by at most one item, and a command copies only its own
/// session.
#[test]
fn sessions_and_acls_are_snapshotted_in_bounded_slices() {
    const SLICE: usize = 1_000;
    let mut driver = TreeFixture::new();
    let mut sessions: Vec<_> = (0..2_000).map(|n| driver.another_session(n)).collect();
    let owned = |n: u64| {
        let identity = Identity { scheme: "digest".into(), id: format!("u{n}:hash") };
        [identity, anyone()].map(|identity| AclEntry { perms: perms::ALL, identity }).to_vec()
    };
    for n in 0..500 {
        let path = format!("/n{n}");
        let mode = CreateMode::Persistent;
        driver.write(Op::Create { path: &path, data: None, acl: owned(n), mode });
    }
    let digest = driver.tree.digest();
    driver.tree.begin_snapshot();
    assert_eq!((driver.originals(), driver.original_sessions()), ((0, 0), 0));
    let mut bytes = Vec::new();
    let mut random = Random::new(5);
    let mut most_originals = 0;
    for nonce in 10_000.. {
        let mut slice = Vec::new();
        let progress = driver.tree.snapshot_slice(SLICE, &mut slice);
        assert!(slice.len() < SLICE + 200, "{} bytes", slice.len());
        bytes.append(&mut slice);
        if progress == Progress::Done {
            break;
        }
        let before = driver.original_sessions();
        let picked = random.below(sessions.len() as u64) as usize;
        match random.below(4) {
            0 => sessions.push(driver.another_session(nonce)),
            1 => {
                let session = sessions.swap_remove(picked);
                let attachment = Attachment(1);
                driver.apply(Body::Expire { session, attachment });
            }
            2 => {
                let session = sessions[picked];
                let server = NodeId(3);
                let nonce = RequestId(nonce);
                let password = [2; 16];
                let timeout_ms = 9_000;
                driver.apply(Body::Attach { session, server, nonce, password, timeout_ms });
            }
            _ => {
                let path = format!("/n{}", random.below(500));
                driver.write(Op::SetAcl { path: &path, acl: owned(nonce), version: -1 });
            }
        }
        most_originals = most_originals.max(driver.original_sessions() - before);
    }
    assert!(
        bytes.len() > 100 * SLICE && most_originals == 1,
        "{} bytes, {most_originals}",
        bytes.len()
    );
    let restored = Tree::restore(&mut &bytes[..]).expect("it is whole");
    assert_eq!(restored.digest(), digest);
    assert_ne!(driver.tree.digest(), digest);
}

/// A restored tree and the original still have equal digests after the same operations are applied
/// to both.
#[test]
fn a_restored_tree_behaves_like_the_original() {
    for seed in 0..50 {
        let mut random = Random::new(seed);
        let mut driver = TreeFixture::new();
        (0..300).for_each(|_| driver.change(&mut random));
        driver.tree.begin_snapshot();
        let mut bytes = Vec::new();
        while driver.tree.snapshot_slice(1_000, &mut bytes) == Progress::More {}
        let tree = Tree::restore(&mut &bytes[..]).expect("it is whole");
        let mut other = TreeFixture {
            tree,
            index: driver.index,
            session: driver.session,
            sequence: driver.sequence,
        };
        let mut same = random.clone();
        (0..300).for_each(|_| driver.change(&mut random));
        (0..300).for_each(|_| other.change(&mut same));
        assert_eq!(driver.tree.digest(), other.tree.digest(), "seed {seed}");
    }
}

/// RAFT-20: regardless of the size of the tree, each step of a restore reads no more than its byte
/// budget plus the read-ahead.
#[test]
fn a_tree_is_restored_in_bounded_slices() {
    const SLICE: usize = 1_000;
    let mut driver = TreeFixture::new();
    driver.fill(5_000);
    driver.tree.begin_snapshot();
    let mut bytes = Vec::new();
    while driver.tree.snapshot_slice(SLICE, &mut bytes) == Progress::More {}
    let mut tree = Tree::default();
    let mut left = &bytes[..];
    let mut slices = 1;
    while tree.restore_slice(&mut left, SLICE).expect("it is whole") == Progress::More {
        let read = bytes.len() - left.len();
        assert!(read < slices * (SLICE + 200) + (64 << 10), "{read} bytes in {slices} slices");
        slices += 1;
    }
    assert!(slices > bytes.len() / (SLICE + 200), "{slices} slices of {} bytes", bytes.len());
    assert_eq!(tree.digest(), driver.tree.digest());
}

/// A truncated snapshot, or one with an unknown version, is rejected.
#[test]
fn a_damaged_snapshot_is_refused() {
    let mut random = Random::new(1);
    let mut driver = TreeFixture::new();
    (0..40).for_each(|_| driver.change(&mut random));
    driver.tree.begin_snapshot();
    let mut bytes = Vec::new();
    while driver.tree.snapshot_slice(1_000, &mut bytes) == Progress::More {}
    for end in 0..bytes.len() {
        assert!(Tree::restore(&mut &bytes[..end]).is_err(), "cut at {end}");
    }
    bytes[3] = 9;
    let error = Tree::restore(&mut &bytes[..]).expect_err("of another version");
    assert_eq!(error.to_string(), "the snapshot has format 9; this build reads up to 2");
}

/// RAFT-19: during a snapshot, a write copies only the znodes it touches, including the parent. The cost is the same
/// with 100 znodes as with 50,000.
#[test]
fn write_cost_is_independent_of_tree_size() {
    let work = |znodes| {
        let mut driver = TreeFixture::new();
        driver.fill(znodes);
        driver.most_work()
    };
    let small = work(100);
    let large = work(50_000);
    assert_eq!(small.0, 2, "the znode and its parent");
    assert_eq!(large, small);
}

/// ZK-2: sequence numbers keep increasing past the point at which ZooKeeper's 32-bit counter
/// overflows.
#[test]
fn sequence_numbers_do_not_overflow() {
    let mut driver = TreeFixture::new();
    driver.create("/p", CreateMode::Persistent);
    driver.tree.change("/p", |node| node.set_past(node.czxid, i32::MAX as u64));
    for number in ["2147483647", "2147483648"] {
        let made = driver.create("/p/n-", CreateMode::PersistentSequential);
        let Outcome::Done(Ok(OpReply::Created { path, .. })) = made else { panic!("{made:?}") };
        assert_eq!(path, format!("/p/n-{number}"));
    }
}

#[test]
fn a_session_with_many_ephemeral_znodes_ends_in_slices() {
    let [mut whole, mut sliced] = [(); 2].map(|()| {
        let mut driver = TreeFixture::new();
        (0..5_000).for_each(|n| _ = driver.create(&format!("/e{n}"), CreateMode::Ephemeral));
        driver
    });
    let at = LogIndex(whole.index + 1);
    let mut out = WireWriter::default();
    let body = Body::Expire { session: whole.session, attachment: Attachment(1) };
    Command { unix_ms: 9_000, body }.encode(&mut out);
    let command = out.finish();
    let before = sliced.tree.digest();
    let mut expected = Vec::new();
    let mut events = Vec::new();
    let outcome = whole.tree.apply(at, &command, &mut expected);
    for _ in 0..2 {
        assert_eq!(sliced.tree.apply_slice(at, &command, &mut events), None);
        assert_eq!(sliced.tree.digest(), before);
    }
    assert_eq!(sliced.tree.apply_slice(at, &command, &mut events), Some(outcome));
    assert_eq!((events, sliced.tree.digest()), (expected, whole.tree.digest()));
}

#[test]
fn free_slots_count_as_data_until_they_are_released_or_used_again() {
    const ZNODES: u64 = 30_000;
    let mut driver = TreeFixture::new();
    driver.fill(ZNODES);
    let idle_bytes = |tree: &Tree| tree.occupied_bytes() - tree.memory_bytes();
    let full_bytes = driver.tree.occupied_bytes();
    let delete = |driver: &mut TreeFixture, number: u64| {
        driver.write(Op::Delete { path: &format!("/n{number}"), version: -1 });
    };
    (0..ZNODES).filter(|it| it % 10 > 0).for_each(|it| delete(&mut driver, it));
    assert!(idle_bytes(&driver.tree) > 1 << 20, "each chunk still has a znode");
    driver.fill(ZNODES);
    assert_eq!(driver.tree.occupied_bytes(), full_bytes);

    let mut driver = TreeFixture::new();
    driver.fill(ZNODES);
    (0..ZNODES).for_each(|it| delete(&mut driver, it));
    assert_eq!(idle_bytes(&driver.tree), 0);
    driver.fill(ZNODES);
    assert_eq!(driver.tree.occupied_bytes(), full_bytes);
    let mut snapshot = Vec::new();
    driver.tree.begin_snapshot();
    while driver.tree.snapshot_slice(1 << 20, &mut snapshot) == Progress::More {}
    assert_eq!(Tree::restore(&mut &snapshot[..]).unwrap().digest(), driver.tree.digest());
}

#[test]
fn the_entry_of_a_recovery_moves_zxids_to_its_time_and_keeps_sessions() {
    let mut driver = TreeFixture::new();
    driver.index += 1;
    let entry = [1, 0, 0, 0, 0, 0, 0, 0, 9, 8];
    driver.tree.apply(LogIndex(driver.index), &entry, &mut Vec::new());
    assert_eq!(driver.tree.last_zxid().0, 9_000);
    driver.create("/after", CreateMode::Ephemeral);
    assert_eq!(driver.tree.znode("/after").unwrap().stat().czxid.0, 9_001);
}
