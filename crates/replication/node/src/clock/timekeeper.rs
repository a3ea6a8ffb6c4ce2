//! One node's part in the protocol. The numbered rules are in `mod.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use crate::clock::majority::{self, Bounds};
use crate::clock::{Answer, JUMP_MAX, Message, Reading, Source, TOLERANCE, Timeline};

const ASK_EVERY: Duration = Duration::from_secs(1);
/// Without agreement, the pause between two requests grows from this to [`ASK_EVERY`].
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// An answer is used for this long after its request was sent.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(5);
/// A node uses its own wall clock while that lies within the agreed bounds, and is this close to the carried
/// time.
const OWN_DISTANCE_MAX: Duration = Duration::from_millis(50);
/// A smaller correction is noise from reading two clocks one after the other.
const CORRECTION_MIN: Duration = Duration::from_micros(50);
const STORE_EVERY: Duration = Duration::from_secs(600);
/// A larger correction is stored at once.
const UNSTORED_MAX: Duration = Duration::from_secs(1);

/// A machine's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// The time since the machine booted, including any time that it was suspended.
    pub now: Time,
    /// The wall clock.
    pub wall: Timeline,
}

/// Identifies one boot of a machine. The monotonic clock starts again with each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BootId(pub u128);

/// The last agreed time, which a node keeps on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The boot during which the time was stored, if the machine has boot ids.
    pub boot: Option<BootId>,
    /// The monotonic clock at that moment.
    pub at: Time,
    /// See [`Reading::time`].
    pub time: Timeline,
    /// See [`Reading::trusted`].
    pub trusted: Timeline,
}

/// Why a confirmation is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotConfirmed {
    /// Only voters are asked for the time, so no other node would learn of it.
    NotAVoter,
    /// The voters do not agree on a time.
    NotAgreed,
    /// The operator's time is more than [`JUMP_MAX`] from cluster time.
    OtherTime,
}

/// A voter's answer, on this machine's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Sample {
    asked: Time,
    wall: Bounds,
    time: Option<Timeline>,
    trusted: Option<Timeline>,
}

/// Learns cluster time from the voters, and answers other nodes' requests.
#[derive(Debug)]
pub struct Timekeeper {
    node: NodeId,
    boot: Option<BootId>,
    run: u64,
    voters: BTreeSet<NodeId>,
    reading: Reading,
    samples: BTreeMap<NodeId, Sample>,
    asked_at: Time,
    ask_at: Time,
    pause: Duration,
    stored: Option<Stored>,
}

impl Timekeeper {
    /// Starts a node's timekeeper. `run` must differ each time. Call [`Self::wake`] next.
    pub fn new(
        node: NodeId,
        boot: Option<BootId>,
        run: u64,
        stored: Option<Stored>,
        clocks: Clocks,
    ) -> Self {
        Self {
            node,
            boot,
            run,
            voters: BTreeSet::new(),
            reading: recover(stored, boot, clocks),
            samples: BTreeMap::new(),
            asked_at: clocks.now,
            ask_at: clocks.now,
            pause: PAUSE_MIN,
            stored: None,
        }
    }

    /// The node's cluster time.
    pub fn reading(&self) -> Reading {
        self.reading
    }

    /// When to call [`Self::wake`].
    pub fn deadline(&self) -> Time {
        self.ask_at
    }

    /// Sets the current voters, and returns the requests to send to them.
    pub fn wake(&mut self, clocks: Clocks, voters: BTreeSet<NodeId>) -> Vec<(NodeId, Message)> {
        self.voters = voters;
        self.update(clocks);
        let is_agreed = self.reading.source == Source::Agreed;
        self.pause = if is_agreed { ASK_EVERY } else { (self.pause * 5 / 4).min(ASK_EVERY) };
        self.asked_at = clocks.now;
        self.ask_at = clocks.now + self.pause;
        let ask = Message::Ask { run: self.run, asked_ns: clocks.now.as_nanos() };
        self.voters.iter().filter(|voter| **voter != self.node).map(|voter| (*voter, ask)).collect()
    }

    /// Handles a message, and returns the reply to it.
    pub fn receive(&mut self, clocks: Clocks, from: NodeId, message: Message) -> Option<Message> {
        match message {
            Message::Ask { run, asked_ns } => {
                self.notice(from);
                Some(Message::Answer(self.answer(clocks, run, asked_ns)))
            }
            Message::Answer(answer) => {
                self.record(clocks.now, from, answer);
                self.update(clocks);
                None
            }
        }
    }

    /// Accepts a jump, because an operator says that the time is about `unix_ms` (rule 4).
    pub fn confirm(&mut self, now: Time, unix_ms: i64) -> Result<(), NotConfirmed> {
        let claimed = Timeline::through(now, unix_ms.saturating_mul(1_000));
        if !self.voters.contains(&self.node) {
            return Err(NotConfirmed::NotAVoter);
        }
        if self.reading.source != Source::Agreed {
            return Err(NotConfirmed::NotAgreed);
        }
        if !claimed.is_within(JUMP_MAX, self.reading.time) {
            return Err(NotConfirmed::OtherTime);
        }
        self.reading.trusted = Some(self.reading.time);
        self.stored = None;
        Ok(())
    }

    /// Returns what must be written to the disk, if anything.
    pub fn take_unstored(&mut self, now: Time) -> Option<Stored> {
        let Reading { source: Source::Agreed, time, trusted: Some(trusted) } = self.reading else {
            return None;
        };
        let is_current = |stored: Stored| {
            now < stored.at + STORE_EVERY
                && stored.time.is_within(UNSTORED_MAX, time)
                && stored.trusted.is_within(UNSTORED_MAX, trusted)
        };
        if self.stored.is_some_and(is_current) {
            return None;
        }
        self.stored = Some(Stored { boot: self.boot, at: now, time, trusted });
        self.stored
    }

    /// A request shows that its sender has become reachable, so a node with only a provisional time asks it
    /// soon.
    fn notice(&mut self, from: NodeId) {
        let is_unheard = self.voters.contains(&from) && !self.samples.contains_key(&from);
        if is_unheard && self.reading.is_provisional() {
            self.ask_at = self.ask_at.min(self.asked_at + PAUSE_MIN);
        }
    }

    fn answer(&self, Clocks { now, wall }: Clocks, run: u64, asked_ns: u64) -> Answer {
        let Reading { time, trusted, .. } = self.reading;
        Answer {
            run,
            asked_ns,
            wall_us: wall.unix_us(now),
            time_us: (!self.reading.is_provisional()).then(|| time.unix_us(now)),
            trusted_us: trusted.map(|trusted| trusted.unix_us(now)),
        }
    }

    fn record(&mut self, now: Time, from: NodeId, answer: Answer) {
        let asked = Time::from_nanos(answer.asked_ns);
        let is_overtaken = self.samples.get(&from).is_some_and(|known| asked <= known.asked);
        if answer.run != self.run || asked > now || is_overtaken {
            return;
        }
        let wall = Bounds {
            earliest: Timeline::through(now, answer.wall_us),
            latest: Timeline::through(asked, answer.wall_us),
        };
        let midway = |unix_us| Timeline::through(asked + now.since(asked) / 2, unix_us);
        let time = answer.time_us.map(midway);
        let trusted = answer.trusted_us.map(midway);
        self.samples.insert(from, Sample { asked, wall, time, trusted });
    }

    fn update(&mut self, Clocks { now, wall }: Clocks) {
        self.samples.retain(|from, sample| {
            self.voters.contains(from) && now.since(sample.asked) <= SAMPLE_LIFETIME
        });
        let own = Bounds { earliest: wall, latest: wall };
        let own = self.voters.contains(&self.node).then_some(own);
        let heard: Vec<Bounds> = self.samples.values().map(|it| it.wall).chain(own).collect();
        if self.reading.is_provisional() {
            self.take_over();
        }
        match majority::agreed(&heard, self.voters.len()) {
            Some(agreed) => self.agree(agreed, wall),
            None if self.reading.is_provisional() => return self.guess(&heard, wall),
            None => self.reading.source = Source::Carried,
        }
        self.judge_jump();
    }

    /// Adopts a voter's cluster time (rule 2). If no voter has one, adopts the latest time that a voter has
    /// stored.
    fn take_over(&mut self) {
        let mut samples = self.samples.values();
        if let Some(&Sample { time: Some(time), trusted, .. }) =
            samples.find(|sample| sample.time.is_some())
        {
            self.reading = Reading { source: Source::Carried, time, trusted };
        } else if self.reading.trusted.is_none() {
            self.reading.trusted = self.samples.values().filter_map(|it| it.trusted).max();
        }
    }

    /// Moves the time as little as the majority demands. With good clocks, it equals the wall clock.
    fn agree(&mut self, agreed: Bounds, wall: Timeline) {
        let carried = self.reading.time.clamp(agreed.earliest, agreed.latest);
        let is_wall_agreed = (agreed.earliest..=agreed.latest).contains(&wall);
        let follows_wall = is_wall_agreed && wall.is_within(OWN_DISTANCE_MAX, carried);
        let time = if follows_wall { wall } else { carried };
        if !time.is_within(CORRECTION_MIN, self.reading.time) {
            self.reading.time = time;
        }
        self.reading.source = Source::Agreed;
    }

    /// Chooses a provisional time (rule 3). A clock that is behind the stored time must be wrong. Of the
    /// others, the earliest is chosen, because it expires the fewest keys.
    fn guess(&mut self, heard: &[Bounds], wall: Timeline) {
        let is_alone = heard.len() <= self.voters.len() / 2;
        self.reading.source = if is_alone { Source::Alone } else { Source::Disputed };
        self.reading.time = self.reading.trusted.map_or(wall, |stored| {
            let own = Bounds { earliest: wall, latest: wall };
            let possible = heard.iter().chain([&own]).filter(|it| it.latest + TOLERANCE >= stored);
            possible.map(|it| it.earliest.max(stored)).min().unwrap_or(stored)
        });
    }

    /// Trusts the time, unless it has jumped and no voter has accepted that (rules 4 and 5).
    fn judge_jump(&mut self) {
        let time = self.reading.time;
        let vouches = |sample: &Sample| {
            sample.time.is_some() && sample.trusted.is_some_and(|it| it.is_within(JUMP_MAX, time))
        };
        if self.reading.before_jump().is_none() || self.samples.values().any(vouches) {
            self.reading.trusted = Some(time);
        }
    }
}

/// Until the machine reboots, its monotonic clock carries the stored time. After a reboot, the stored
/// time is only a lower bound.
fn recover(stored: Option<Stored>, boot: Option<BootId>, clocks: Clocks) -> Reading {
    let is_same_boot = |it: &Stored| boot.is_some() && it.boot == boot && it.at <= clocks.now;
    if let Some(Stored { time, trusted, .. }) = stored.filter(is_same_boot) {
        return Reading { source: Source::Carried, time, trusted: Some(trusted) };
    }
    let trusted = stored.map(|it| Timeline::through(clocks.now, it.trusted.unix_us(it.at)));
    let time = trusted.map_or(clocks.wall, |trusted| trusted.max(clocks.wall));
    Reading { source: Source::Alone, time, trusted }
}
