//! Checks that new shards get exactly the keys of an old one, whichever commands run while they move.

use quorate_contracts::{Random, WireReader};
use quorate_keyspace::{KeyDigest, Keyspace, MoveFailure, Piece, Slots};

use super::below;
use super::whole_table::{call, for_workloads};
use crate::support::{Session, Words, join};

/// The new shards, each with the start of its current record.
struct Targets(Vec<(Session, Vec<u8>)>);

impl Targets {
    fn follow(source: &Keyspace, count: usize) -> Self {
        source.begin_feed(Slots::of_shard(0, 1), count);
        Self((0..count).map(|_| (Session::new(), Vec::new())).collect())
    }

    /// Returns whether the feed is drained.
    fn pull(&mut self, source: &Keyspace, bytes: usize) -> Result<bool, MoveFailure> {
        let pulled = source.pull_feed(bytes)?;
        let input = &mut WireReader::from_slice(&pulled.pieces);
        while !input.is_empty() {
            let piece = Piece::decode(input)?;
            let (target, record) = &mut self.0[usize::from(piece.target)];
            record.extend_from_slice(piece.bytes);
            if piece.is_last {
                target.keyspace.apply_fed(&std::mem::take(record), false)?;
            }
        }
        Ok(pulled.is_drained)
    }

    fn digests(&self) -> Vec<u64> {
        self.0.iter().map(|(target, _)| digests(&target.keyspace, 1)[0]).collect()
    }
}

fn digests(keyspace: &Keyspace, targets: usize) -> Vec<u64> {
    KeyDigest::new(keyspace, targets).step(usize::MAX).unwrap()
}

/// Runs the commands while the keys move, and returns whether the feed has allowed them.
fn move_beside(source: &mut Session, commands: &[Words], random: &mut Random) -> bool {
    let count = 1 + below(random, 3);
    let mut targets = Targets::follow(&source.keyspace, count);
    for words in commands {
        call(source, words, random);
        if random.below(3) == 0 {
            source.keyspace.expire(source.caller.now_ms, 3, &mut Vec::new());
        }
        _ = targets.pull(&source.keyspace, below(random, 200));
    }
    if targets.pull(&source.keyspace, usize::MAX) != Ok(true) {
        return false;
    }
    let commands = Vec::from_iter(commands.iter().map(|words| join(words)));
    assert_eq!(targets.digests(), digests(&source.keyspace, count), "{commands:#?}");
    true
}

#[test]
fn the_targets_end_with_the_keys_of_the_source() {
    let mut moves = 0;
    let mut refusals = 0;
    for_workloads(4, |mut source, workload, random| {
        for commands in workload.chunks(8) {
            if move_beside(&mut source, commands, random) {
                moves += 1;
            } else {
                refusals += 1;
            }
        }
    });
    assert!(moves > refusals, "{moves} moves, and {refusals} refusals");
}

#[test]
fn a_large_value_moves_in_short_steps_while_it_changes() {
    let mut source = Session::new();
    for number in 0..300 {
        source.run_all(&format!("RPUSH list {number}{0}; SADD set {number}{0}", "x".repeat(1_000)));
    }
    let mut targets = Targets::follow(&source.keyspace, 2);
    let mut steps = 0;
    while !targets.pull(&source.keyspace, 20_000).unwrap() {
        source.run_all("LPOP list; RPUSH list new; SPOP set 2");
        steps += 1;
    }
    assert!(steps >= 8, "{steps}");
    assert_eq!(targets.digests(), digests(&source.keyspace, 2));
}

#[test]
fn a_write_that_the_targets_cannot_repeat_ends_the_feed() {
    for (commands, cause, is_final) in [
        ("MSET a 1 b 2", "common {tag}", true),
        ("EVAL \"redis.call('set', 'a', 1) redis.call('set', 'b', 1)\" 0", "common {tag}", true),
        ("SELECT 1; SET a 1", "another database", true),
        ("FLUSHALL", "FLUSHALL", false),
        ("CONFIG SET maxmemory-policy allkeys-lru", "settings", false),
    ] {
        let mut source = Session::new();
        let mut targets = Targets::follow(&source.keyspace, 2);
        source.run_all(commands);
        let failure = targets.pull(&source.keyspace, usize::MAX).unwrap_err();
        assert!(
            failure.cause.contains(cause) && failure.is_final == is_final,
            "{commands}: {failure:?}"
        );
    }
}

/// Logs store these records.
#[test]
fn the_first_format_of_a_feed_opens() {
    let pieces = include_bytes!("../feed-1.bin");
    let mut target = Session::new();
    let input = &mut WireReader::from_slice(pieces);
    while !input.is_empty() {
        target.keyspace.apply_fed(Piece::decode(input).unwrap().bytes, false).unwrap();
    }
    let found =
        ["GET text", "LRANGE list 0 -1", "HKEYS hash", "EXISTS brief"].map(|it| target.run(it));
    assert_eq!(found, [r#""old""#, r#"["a", "b"]"#, r#"["kept"]"#, "0"]);
}
