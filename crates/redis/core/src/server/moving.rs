//! A replica's part in a change of the instance's shards: it carries out a [`Mover`](crate::Mover)'s orders, and
//! follows the instance's record into its next [`Phase`].

use std::time::Duration;

use quorate_contracts::{Time, WireFormat};
use quorate_keyspace::{Args, KeyDigest, MoveFailure, Slots, lookup};

use super::connection::Connection;
use super::executor::{Stop, Turn};
use super::pipeline::Pending;
use super::{ConnectionId, Outputs, Server};
use crate::entry::{Entry, Operation};
use crate::mover::{Answer, MoverOrder, Pulled, Purpose};
use crate::store::Transition;
use crate::{Phase, Store};

/// One order encodes or hashes about this many bytes, so that it delays clients only briefly.
const STEP_BYTES: usize = 128 << 10;
/// A transition that has not been applied is proposed again after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// Writers wait for a feed only while the mover keeps pulling it. If no pull arrives for this long, the feed
/// is dropped.
const SILENCE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Moving {
    /// The connection that the feed and the digest belong to.
    owner: Option<ConnectionId>,
    pulled_at: Time,
    targets: usize,
    digest: Option<KeyDigest>,
    /// The last transition that was proposed for a mover, and when.
    proposed: Option<(Transition, Time)>,
}

impl Server {
    /// Whether the head must delay the next batch, so that the feed can catch up.
    pub(super) fn must_wait_for_feed(&self, store: &Store) -> bool {
        if store.keyspace().is_feed_behind() && self.now.since(self.moving.pulled_at) > SILENCE_MAX
        {
            store.keyspace().drop_feed();
        }
        store.keyspace().is_feed_behind()
    }

    /// The transition that the instance's record requires and the store has not applied yet. A node's copy of
    /// the record may be stale, but the outcome of an attempt never changes once it is recorded.
    pub(super) fn missing_transition(&self, store: &Store) -> Option<Transition> {
        let instance = &self.config.instance;
        if instance.is_retired {
            return (store.phase() != Phase::Retired).then_some(Transition::Retire);
        }
        store.fenced_by().filter(|it| *it <= instance.cancelled_attempts).map(Transition::Thaw)
    }

    pub(super) fn finish_transition(&mut self, transition: Transition) {
        match transition {
            Transition::Open(_) => self.gateways.backlog.begin(),
            Transition::Retire => self.retry_all_waiters(),
            // Only a router understands a request that is handed back.
            Transition::Freeze(_) => self.close_where(Connection::is_direct_client),
            Transition::Thaw(_) => {}
        }
        // The head has dropped the batches that it got while the shard was frozen.
        self.pipeline.repeat_now();
    }

    fn propose_for_mover(&mut self, transition: Transition, out: &mut Outputs) {
        let is_recent = |(last, at)| last == transition && self.now.since(at) < REPEAT_AFTER;
        if !self.moving.proposed.is_some_and(is_recent) {
            self.moving.proposed = Some((transition, self.now));
            self.pipeline.propose_entry(&Entry::Transition(transition), out);
        }
    }
}

impl Turn<'_> {
    pub(super) fn run_order(&mut self, args: Args<'_>) -> Result<(), Stop> {
        let order = args.first().and_then(|order| MoverOrder::from_slice(order).ok());
        let order = order.ok_or("ERR this replica does not understand the order")?;
        if let MoverOrder::Fill(fill) = order {
            self.require_writable()?;
            let replay = lookup(&[&b"replay"[..]; 5])?;
            let batch = self.server.pipeline.add(self.connection, Pending::Reply(replay));
            batch.touch_all();
            batch.push(Operation::Fill, &[&fill.to_bytes()]);
            return Ok(());
        }
        self.require_answered()?;
        if self.server.head.is_paused() {
            return Err(self.wait_for_script());
        }
        // At the head, this also holds the answer until all changes that it reflects have committed.
        self.require_fresh(|| None)?;
        let answer = self.answer_order(order).unwrap_or_else(Answer::Failed);
        self.connection.reply.bulk(&answer.to_bytes());
        Ok(())
    }

    fn answer_order(&mut self, order: MoverOrder) -> Result<Answer, MoveFailure> {
        let keyspace = self.store.keyspace();
        let owner = Some(self.connection.id);
        let moving = &mut self.server.moving;
        Ok(match order {
            MoverOrder::BeginFeed { source, sources, targets } => {
                let targets = targets as usize;
                keyspace.begin_feed(Slots::of_shard(source as usize, sources as usize), targets);
                *moving =
                    Moving { owner, targets, pulled_at: self.server.now, ..Moving::default() };
                Answer::Done
            }
            MoverOrder::BeginDigest => {
                *moving = Moving {
                    owner,
                    digest: Some(KeyDigest::new(keyspace, 1)),
                    ..Moving::default()
                };
                Answer::Unfinished
            }
            MoverOrder::Open(at) if self.store.has_opened(at) => Answer::Done,
            MoverOrder::Open(at) => {
                self.server.propose_for_mover(Transition::Open(at), self.out);
                Answer::Unfinished
            }
            MoverOrder::Pull(purpose) if moving.owner == owner => {
                Answer::Pulled(self.pull(purpose)?)
            }
            MoverOrder::Digest if moving.owner == owner => {
                moving.continue_digest().map_or(Answer::Unfinished, Answer::Digest)
            }
            _ => return Err(MoveFailure::transient("a replica has failed or moved")),
        })
    }

    fn pull(&mut self, purpose: Purpose) -> Result<Pulled, MoveFailure> {
        let keyspace = self.store.keyspace();
        let mut is_frozen = false;
        if let Purpose::Freeze(attempt) = purpose {
            is_frozen = self.store.fenced_by() == Some(attempt);
            match is_frozen {
                true => keyspace.end_feed(|| self.store.encoded_tags()),
                false => self.server.propose_for_mover(Transition::Freeze(attempt), self.out),
            }
        }
        let quorate_keyspace::Pulled { pieces, is_drained } = keyspace.pull_feed(STEP_BYTES)?;
        let moving = &mut self.server.moving;
        moving.pulled_at = self.server.now;
        let digest = moving.continue_digest();
        if purpose == Purpose::Mark && is_drained {
            moving.digest = Some(KeyDigest::new(keyspace, moving.targets));
        }
        Ok(Pulled { pieces: pieces.into(), is_drained, is_frozen, digest })
    }

    /// Drops the feed and the digest of a connection that ends.
    pub(super) fn end_orders(&mut self) {
        if self.server.moving.owner == Some(self.connection.id) {
            self.server.moving = Moving::default();
            self.store.keyspace().drop_feed();
        }
    }

    /// Answers `QUORATE HANDOVER` through the log. A router thus learns that it has all messages of a retired shard.
    pub(super) fn confirm_handover(&mut self) -> Result<(), Stop> {
        self.require_writable()?;
        let args = [&b"TOUCH"[..], b""];
        let batch = self.server.pipeline.add(self.connection, Pending::Reply(lookup(&args)?));
        batch.touch_key(b"");
        batch.push(Operation::Touch, &args);
        Ok(())
    }
}

impl Moving {
    fn continue_digest(&mut self) -> Option<Vec<u64>> {
        let sums = self.digest.as_mut()?.step(STEP_BYTES)?;
        self.digest = None;
        Some(sums)
    }
}
