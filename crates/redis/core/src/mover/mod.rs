//! Moves an instance's keys from its old shards, the *sources*, to new ones, the *targets*, while clients use them.
//! One node runs a mover for each attempt.
//!
//! ```text
//!  sources ──feeds──▶ Mover ──pieces──▶ targets' logs
//! ```
//!
//! 1. **Copy.** It pulls each source's feed: the keys, and then the changes since.
//! 2. **Compare.** Each source marks a point of its feed, and each target hashes its keys once it has all feeds up
//!    to those points. The feeds go on while both sides hash.
//! 3. **Freeze.** Once the feeds are nearly drained, each source stops reads and writes, and sends the rest.
//! 4. **Open.** Each target syncs its log, and lets keys expire from then on.
//!
//! The caller then switches the instance's record to the targets, or cancels the attempt after a failure. Only that
//! record lets a target serve, or a source thaw. So a mover can be dropped at any time.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the steps |
//! | `peer` | the connection to one shard |
//! | `protocol` | the orders and their answers |

mod peer;
mod protocol;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireReader};
use quorate_keyspace::{MoveFailure, Piece};

use crate::store::{Fill, FillPosition};
use crate::{GatewayAction, Guards, Request};
use peer::ShardConnection;
pub(crate) use protocol::{Answer, MoverOrder, Pulled, Purpose};

/// No feed is pulled while more than this many bytes to a target are unacknowledged.
const UNANSWERED_BYTES_MAX: usize = 1 << 20;
/// A drained feed is pulled this often, and a target is asked this often whether it has opened.
const FOLLOW_EVERY: Duration = Duration::from_millis(5);
const ASK_EVERY: Duration = Duration::from_millis(1);
/// The attempt fails if its sources would be frozen for longer.
const FROZEN_MAX: Duration = Duration::from_secs(2);

/// The settings of a mover.
#[derive(Clone, Copy, Debug)]
pub struct MoverConfig {
    /// The attempt's number in the instance's record.
    pub attempt: u32,
    /// A random number that distinguishes this mover from an earlier one of the same attempt.
    pub id: u64,
    /// This node's security requirements for clients.
    pub guards: Guards,
    /// The number of old shards. Their links are numbered from 0, by
    /// [`ConnectionId::shard`](crate::ConnectionId::shard).
    pub sources: usize,
    /// The number of new shards. Their links have the numbers after those.
    pub targets: usize,
    /// The earliest time at which a source may be frozen.
    pub freeze_from: Time,
}

/// The step that a mover has reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MoveStep {
    /// The feeds have not all been drained yet.
    Copying,
    /// The sources mark their feeds.
    Marking,
    /// Both sides hash their keys.
    Comparing,
    /// The sources send their last records.
    Freezing,
    /// The targets sync their logs.
    Opening,
    /// The instance's record may be switched to the targets.
    Ready,
}

struct Source {
    connection: ShardConnection,
    pull_at: Time,
    /// The purpose of the pull in flight, or else of the last one.
    purpose: Purpose,
    /// Whether the last pull has drained the feed, and whether it has ended the present step.
    is_drained: bool,
    is_done: bool,
    digest: Option<Vec<u64>>,
}

struct Target {
    connection: ShardConnection,
    filled: FillPosition,
    digest: Option<u64>,
    /// When to repeat the order of the present step.
    ask_at: Option<Time>,
}

/// One attempt to move an instance's keys.
pub struct Mover {
    config: MoverConfig,
    now: Time,
    step: MoveStep,
    sources: Vec<Source>,
    targets: Vec<Target>,
    gives_up_at: Option<Time>,
}

impl Mover {
    /// Creates a mover. It begins once it knows the replicas.
    pub fn new(config: MoverConfig) -> Self {
        let MoverConfig { guards, sources, targets, .. } = config;
        let source = |number: usize| {
            let mut connection = ShardConnection::new(guards, number);
            let [source, sources, targets] = [number, sources, targets].map(|it| it as u32);
            connection.send(&MoverOrder::BeginFeed { source, sources, targets });
            let (pull_at, is_drained, is_done, digest) = Default::default();
            Source { connection, pull_at, purpose: Purpose::Follow, is_drained, is_done, digest }
        };
        let target = |number: usize| Target {
            connection: ShardConnection::new(guards, sources + number),
            filled: FillPosition { mover: config.id, batches: 0 },
            digest: None,
            ask_at: None,
        };
        Self {
            config,
            now: Time::ZERO,
            step: MoveStep::Copying,
            sources: (0..sources).map(source).collect(),
            targets: (0..targets).map(target).collect(),
            gives_up_at: None,
        }
    }

    fn connection(&mut self, number: usize) -> &mut ShardConnection {
        match number.checked_sub(self.sources.len()) {
            Some(target) => &mut self.targets[target].connection,
            None => &mut self.sources[number].connection,
        }
    }

    /// Names the replicas of a source or a target, by the number of its links. `head` matters because only a
    /// feed at the head can apply backpressure to writers.
    pub fn set_replicas(&mut self, number: usize, head: NodeId, all: &[NodeId]) {
        self.connection(number).set_replicas(head, all);
    }

    /// When [`Self::step`] must be called, if nothing arrives earlier.
    pub fn deadline(&self) -> Option<Time> {
        let sources = self.sources.iter().flat_map(|source| {
            [source.connection.deadline(), self.may_pull(source).then_some(source.pull_at)]
        });
        let targets = self.targets.iter().flat_map(|it| [it.connection.deadline(), it.ask_at]);
        sources.chain(targets).chain([self.gives_up_at]).flatten().min()
    }

    /// Handles the events of the links, as a gateway does. The mover must be dropped after a failure, and once it is
    /// [`MoveStep::Ready`].
    pub fn step(
        &mut self,
        now: Time,
        requests: Vec<Request>,
        out: &mut Vec<GatewayAction>,
    ) -> Result<MoveStep, MoveFailure> {
        self.now = now;
        for request in requests {
            if let Request::Received(id, _) | Request::Ended(id) | Request::Closed(id) = request
                && let Some(number) = id.shard()
            {
                self.connection(number).push(request);
            }
        }
        // The second pass sends the orders that follow from the answers in the first.
        for _ in 0..2 {
            self.take_answers(out)?;
            self.advance()?;
            self.send_orders();
        }
        if self.step < MoveStep::Ready && self.gives_up_at.is_some_and(|at| at <= now) {
            return Err(MoveFailure::transient("the last writes took more than 2 s to move"));
        }
        Ok(self.step)
    }

    fn take_answers(&mut self, out: &mut Vec<GatewayAction>) -> Result<(), MoveFailure> {
        for number in 0..self.sources.len() {
            for answer in self.sources[number].connection.step(self.now, out)? {
                if let Answer::Pulled(pulled) = answer {
                    self.forward(number, pulled)?;
                }
            }
        }
        let delay = if self.step == MoveStep::Opening { ASK_EVERY } else { Duration::ZERO };
        for target in &mut self.targets {
            for answer in target.connection.step(self.now, out)? {
                match answer {
                    Answer::Unfinished => target.ask_at = Some(self.now + delay),
                    Answer::Digest(sums) => target.digest = sums.first().copied(),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Sends each piece to its target.
    fn forward(&mut self, number: usize, pulled: Pulled) -> Result<(), MoveFailure> {
        let Pulled { pieces, is_drained, is_frozen, digest } = pulled;
        let mut by_target = BTreeMap::<u8, Vec<u8>>::new();
        let input = &mut WireReader::from_slice(&pieces);
        while !input.is_empty() {
            let piece = Piece::decode(input)?;
            piece.encode(by_target.entry(piece.target).or_default());
        }
        for (target, pieces) in by_target {
            let Target { connection, filled, .. } = &mut self.targets[usize::from(target)];
            let fill = Fill { at: *filled, source: number as u32, pieces: Bytes::from(pieces) };
            connection.send(&MoverOrder::Fill(fill));
            filled.batches += 1;
        }
        let source = &mut self.sources[number];
        source.is_drained = is_drained;
        source.is_done = is_drained && (source.purpose == Purpose::Mark || is_frozen);
        source.digest = source.digest.take().or(digest);
        let is_hashing = self.step == MoveStep::Comparing && source.digest.is_none();
        let may_rest = is_drained && source.purpose == Purpose::Follow && !is_hashing;
        source.pull_at = if may_rest { self.now + FOLLOW_EVERY } else { self.now };
        Ok(())
    }

    fn advance(&mut self) -> Result<(), MoveFailure> {
        let all_sources = |holds: fn(&Source) -> bool| self.sources.iter().all(holds);
        let all_targets = |holds: fn(&Target) -> bool| self.targets.iter().all(holds);
        self.step = match self.step {
            MoveStep::Copying if all_sources(|it| it.is_drained) => MoveStep::Marking,
            MoveStep::Marking if all_sources(|it| it.is_done) => {
                self.targets.iter_mut().for_each(|it| it.connection.send(&MoverOrder::BeginDigest));
                MoveStep::Comparing
            }
            MoveStep::Comparing
                if all_sources(|it| it.digest.is_some() && it.is_drained)
                    && all_targets(|it| it.digest.is_some())
                    && self.config.freeze_from <= self.now =>
            {
                self.compare()?;
                self.gives_up_at = Some(self.now + FROZEN_MAX);
                MoveStep::Freezing
            }
            MoveStep::Freezing if all_sources(|it| it.is_done) => {
                self.targets.iter_mut().for_each(|it| it.ask_at = Some(self.now));
                MoveStep::Opening
            }
            MoveStep::Opening
                if all_targets(|it| it.connection.is_idle() && it.ask_at.is_none()) =>
            {
                MoveStep::Ready
            }
            _ => return Ok(()),
        };
        for source in &mut self.sources {
            source.is_done = false;
            source.pull_at = self.now;
        }
        Ok(())
    }

    fn compare(&self) -> Result<(), MoveFailure> {
        for (number, target) in self.targets.iter().enumerate() {
            let sums =
                self.sources.iter().filter_map(|it| it.digest.as_ref()?.get(number).copied());
            if target.digest != Some(sums.fold(0, u64::wrapping_add)) {
                return Err(MoveFailure::transient("a new shard's keys differ from the old ones"));
            }
        }
        Ok(())
    }

    fn may_pull(&self, source: &Source) -> bool {
        let has_room = |it: &Target| it.connection.unanswered_bytes() <= UNANSWERED_BYTES_MAX;
        self.step < MoveStep::Opening
            && source.connection.is_idle()
            && !source.is_done
            && self.targets.iter().all(has_room)
    }

    fn send_orders(&mut self) {
        let purpose = match self.step {
            MoveStep::Marking => Purpose::Mark,
            MoveStep::Freezing => Purpose::Freeze(self.config.attempt),
            _ => Purpose::Follow,
        };
        for number in 0..self.sources.len() {
            if self.may_pull(&self.sources[number]) && self.sources[number].pull_at <= self.now {
                self.sources[number].purpose = purpose;
                self.sources[number].connection.send(&MoverOrder::Pull(purpose));
            }
        }
        for Target { connection, filled, ask_at, .. } in &mut self.targets {
            if ask_at.take_if(|at| *at <= self.now).is_some() {
                let is_opening = self.step == MoveStep::Opening;
                connection.send(&if is_opening {
                    MoverOrder::Open(*filled)
                } else {
                    MoverOrder::Digest
                });
            }
        }
    }
}
