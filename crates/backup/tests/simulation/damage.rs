//! Damages objects between commands that run one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_backup::{
    Access, Manifest, PartWriter, Repository, Retention, Verified, VerifyOptions, prune, verify,
};

use crate::process::Process;
use crate::world::{DAY_MS, World};

struct Bucket(Arc<World>);

impl Bucket {
    fn new() -> Self {
        Self(World::new(0))
    }

    fn open(&self, access: Access) -> Repository {
        Process::observer(&self.0).open(access).unwrap()
    }

    /// Takes the backup of a day, which is also its id. Each part is one byte, and is named by it.
    fn back_up(&self, day: u64, parts: &[u8]) -> Manifest {
        self.0.state().now_ms = day * DAY_MS;
        let repository = self.open(Access::Add);
        let backup = repository.begin(day, None).unwrap();
        let write = |it: &u8| backup.write_part(&it.to_string(), &mut &[*it][..]).unwrap();
        let parts = parts.iter().map(write).collect();
        let mut manifest =
            Manifest { id: day, begun_ms: day * DAY_MS, parts, ..Manifest::default() };
        backup.commit(&mut manifest).unwrap();
        backup.end();
        manifest
    }

    fn verify(&self, since: Option<u64>) -> Verified {
        verify(&self.open(Access::Read), VerifyOptions { since, repair: true }).unwrap()
    }

    fn keys(&self, containing: &str) -> Vec<String> {
        self.0.state().objects.keys().filter(|key| key.contains(containing)).cloned().collect()
    }

    fn pieces_written_on(&self, day: u64) -> Vec<String> {
        self.keys(&format!(".{day:016x}"))
    }

    fn flip(&self, key: &str) {
        self.0.state().objects.get_mut(key).unwrap().0[0] ^= 1;
    }
}

fn bad_files(found: Verified) -> Vec<String> {
    [found.bad_copies, found.bad_pieces].concat()
}

#[test]
fn each_damaged_object_is_named_and_healed() {
    for at in 0..7 {
        let bucket = Bucket::new();
        bucket.back_up(1, &[1, 2, 3]);
        let key = &[bucket.keys("copy-"), bucket.keys("pieces/")].concat()[at];
        bucket.flip(key);
        assert_eq!(bad_files(bucket.verify(None)), [format!("s3://bucket/{key}: it is damaged")]);
        bucket.back_up(2, &[1, 2, 3]);
        assert_eq!(bucket.back_up(3, &[1, 2, 3]).added, 0);
        assert!(bad_files(bucket.verify(None)).is_empty(), "Damage is healed: {key}");
    }
}

#[test]
fn a_mark_deletes_nothing_and_ends_when_its_piece_can_be_read() {
    const MARK: &str =
        "pieces/2d/2d3adedff11b61f14c886e35afa036736dcd87a74d27b5c1510225d0f592e213.damaged";
    let bucket = Bucket::new();
    bucket.back_up(1, &[0]);
    let piece = &bucket.pieces_written_on(1)[0];
    bucket.flip(piece);
    assert_eq!(bucket.verify(None).newly_bad_pieces.len(), 1);
    assert_eq!(bucket.keys("pieces/"), [piece, MARK]);
    let again = bucket.verify(Some(1));
    assert_eq!((again.bad_pieces.len(), again.newly_bad_pieces.len()), (1, 0));
    bucket.flip(piece);
    assert!(bucket.verify(Some(1)).bad_pieces.is_empty());
    assert_eq!(bucket.back_up(2, &[0]).added, 0);
}

#[test]
fn a_backup_that_the_rules_do_not_cover_stays_whole_and_displaces_none() {
    let bucket = Bucket::new();
    for id in 1..=4 {
        bucket.back_up(id, &[id as _]);
    }
    let rules = Retention { last: 1, ..Retention::default() };
    let is_covered = |it: &Manifest| [2, 3].contains(&it.id);
    let pruned = prune(&bucket.open(Access::Prune), rules, &is_covered, false).unwrap();
    assert_eq!((pruned.kept, pruned.removed), (vec![1, 3, 4], vec![2]));
    assert!(bad_files(bucket.verify(None)).is_empty());
}

#[test]
fn a_damaged_backup_displaces_no_whole_one() {
    let bucket = Bucket::new();
    let rules = Retention { last: 1, ..Retention::default() };
    let kept = || prune(&bucket.open(Access::Prune), rules, &|_| true, false).unwrap().kept;
    bucket.back_up(1, &[1]);
    bucket.back_up(2, &[2]);
    bucket.flip(&bucket.pieces_written_on(2)[0]);
    bucket.verify(None);
    assert_eq!(kept(), [1, 2], "Whole backups stay: only a damaged one is left");
    bucket.back_up(3, &[3]);
    assert_eq!(kept(), [3]);
    assert!(bad_files(bucket.verify(None)).is_empty() && bucket.keys("pieces/").len() == 1);
}

#[test]
fn partial_verifications_read_each_old_piece_once_in_30_days() {
    let bucket = Bucket::new();
    bucket.back_up(20, &Vec::from_iter(0..100));
    bucket.keys("pieces/").iter().for_each(|key| bucket.flip(key));
    let mut named = BTreeSet::new();
    for days in [20, 21, 22, 29, 36, 43, 50].windows(2) {
        bucket.back_up(days[1], &[]);
        let found = bucket.verify(Some(days[0])).newly_bad_pieces;
        assert!(found.len() < 40, "{} pieces in {days:?}", found.len());
        named.extend(found);
    }
    assert_eq!(named.len(), 100, "Every piece has its turn: some were not read");
}

#[test]
fn a_partial_verification_notices_new_and_missing_pieces() {
    let bucket = Bucket::new();
    bucket.back_up(2, &[1, 2]);
    assert_eq!(bucket.verify(Some(2)).bytes, 0);
    assert_eq!(bucket.verify(Some(9)).bytes, bucket.verify(None).bytes, "9 is unknown");
    let missing = &bucket.pieces_written_on(2)[0];
    bucket.0.state().objects.remove(missing);
    assert_eq!(bucket.verify(Some(2)).bad_pieces.len(), 1);
    bucket.back_up(3, &[1, 2, 3]);
    bucket.pieces_written_on(3).iter().for_each(|key| bucket.flip(key));
    assert_eq!(bucket.verify(Some(2)).newly_bad_pieces.len(), 2);
}
