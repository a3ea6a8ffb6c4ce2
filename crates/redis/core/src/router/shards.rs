//! The gateways of an instance's shards, and which of them have a link.
//!
//! A request waits in the router until its shard has a link. If the shard stays down, the request can
//! therefore be refused with the certainty that it has not run, and the connection goes on with the other
//! shards.

use std::ops::{BitAnd, BitOr, Sub};
use std::time::Duration;

use quorate_contracts::Time;
use rustc_hash::FxHashMap;

use super::kinds::NewPrograms;
use super::{Actions, SlotMap};
use crate::{ConnectionId, Gateway, GatewayAction, GatewayConfig, Peer, Request, Response};

/// A shard counts as down once it has been needed for this long without a link.
const DOWN_AFTER: Duration = Duration::from_secs(5);
/// A command that any shard can answer waits this long for the first choice.
const TRY_OTHERS_AFTER: Duration = Duration::from_millis(250);
/// A link is kept, or tried, for this long after it was last needed.
const WANTED_FOR: Duration = Duration::from_secs(30);
/// No client is redirected to a primary until the other nodes have had this long to learn of it.
const SETTLED_AFTER: Duration = Duration::from_millis(500);

/// A set of shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ShardSet(u64);

impl ShardSet {
    pub(super) fn of(shard: usize) -> Self {
        Self(1 << shard)
    }

    pub(super) fn contains(self, shard: usize) -> bool {
        self.0 & 1 << shard != 0
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn first(self) -> Option<usize> {
        self.iter().next()
    }

    pub(super) fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let shard = (self.0 != 0).then(|| self.0.trailing_zeros() as usize)?;
            self.0 &= self.0 - 1;
            Some(shard)
        })
    }
}

impl FromIterator<usize> for ShardSet {
    fn from_iter<I: IntoIterator<Item = usize>>(shards: I) -> Self {
        shards.into_iter().map(Self::of).fold(Self::default(), Self::bitor)
    }
}

impl BitOr for ShardSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for ShardSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for ShardSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// Why a request cannot be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unlinked {
    /// A link may come soon.
    Connecting,
    Down,
}

/// The owner of a session.
#[derive(Clone, Copy)]
pub(super) struct SessionOf {
    pub(super) client: ConnectionId,
    pub(super) shard: usize,
}

pub(super) struct Shards {
    pub(super) now: Time,
    pub(super) map: SlotMap,
    pub(super) new_programs: NewPrograms,
    shards: Vec<Shard>,
    linked: ShardSet,
    /// The shards that this node answers for in a cluster client's commands on all keys.
    own: ShardSet,
    /// When a primary has last changed.
    changed_at: Option<Time>,
    /// The clients of the sessions, by the ids that the gateways know.
    sessions: FxHashMap<ConnectionId, ConnectionId>,
    last_session: u64,
    /// The last room for output that the driver has reported.
    room: Option<usize>,
}

struct Shard {
    gateway: Gateway,
    inbox: Vec<Request>,
    wanted_until: Time,
    /// When the wait for a link began.
    unlinked_since: Option<Time>,
    /// From when clients may be redirected to its primary.
    settled_at: Time,
}

impl Shards {
    pub(super) fn new(config: GatewayConfig, map: SlotMap) -> Self {
        let shard = |number| Shard {
            gateway: Gateway::of_shard(config, map.node.0 + number as u64, map.link_number(number)),
            inbox: Vec::new(),
            wanted_until: Time::ZERO,
            unlinked_since: None,
            settled_at: Time::ZERO,
        };
        Self {
            now: Time::ZERO,
            shards: (0..map.shards.len()).map(shard).collect(),
            linked: ShardSet::default(),
            own: map.own_shards(),
            changed_at: None,
            map,
            new_programs: NewPrograms::default(),
            sessions: FxHashMap::default(),
            last_session: 0,
            room: None,
        }
    }

    /// Returns the shards that replace these.
    pub(super) fn successor(&mut self, now: Time, config: GatewayConfig, map: SlotMap) -> Self {
        let mut new = Self::new(config, map);
        new.shards.iter_mut().for_each(|shard| shard.settled_at = now + SETTLED_AFTER);
        self.shards.iter_mut().for_each(|shard| shard.wanted_until = Time::ZERO);
        (self.now, new.now, new.changed_at) = (now, now, Some(now));
        new.new_programs = std::mem::take(&mut self.new_programs);
        self.room.into_iter().for_each(|bytes| new.share_room(bytes));
        new
    }

    /// The shard that a link with this number leads to, if it is one of these.
    pub(super) fn shard_of_link(&self, number: usize) -> Option<usize> {
        number.checked_sub(self.map.link_number(0)).filter(|shard| *shard < self.count())
    }

    pub(super) fn set_map(&mut self, now: Time, map: SlotMap) {
        for (number, shard) in self.shards.iter_mut().enumerate() {
            if map.shards[number].primary != self.map.shards[number].primary {
                shard.settled_at = now + SETTLED_AFTER;
                self.changed_at = Some(now);
            }
        }
        self.new_programs.follow(now, &map);
        self.own = map.own_shards();
        self.map = map;
    }

    pub(super) fn count(&self) -> usize {
        self.shards.len()
    }

    pub(super) fn all(&self) -> ShardSet {
        (0..self.count()).collect()
    }

    pub(super) fn own(&self) -> ShardSet {
        self.own
    }

    pub(super) fn linked(&self) -> ShardSet {
        self.linked
    }

    pub(super) fn is_settled(&self, shard: usize) -> bool {
        self.shards[shard].settled_at <= self.now
    }

    /// The time by which clients know of the latest change of a primary, if they need `delay` to learn of
    /// one.
    pub(super) fn known_at(&self, delay: Duration) -> Time {
        self.changed_at.map_or(Time::ZERO, |at| at + delay)
    }

    pub(super) fn gateway(&mut self, shard: usize) -> &mut Gateway {
        &mut self.shards[shard].gateway
    }

    pub(super) fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.shards.iter().map(|shard| &shard.gateway)
    }

    /// Asks for links to some shards. Returns how long the newest request has waited.
    fn want(&mut self, set: ShardSet) -> Option<Duration> {
        let now = self.now;
        let mut shortest = None;
        for number in set.iter() {
            let shard = &mut self.shards[number];
            shard.wanted_until = now + WANTED_FOR;
            if !self.linked.contains(number) {
                let waited = now.since(*shard.unlinked_since.get_or_insert(now));
                shortest = Some(waited.min(shortest.unwrap_or(waited)));
            }
        }
        shortest
    }

    /// Succeeds once all these shards have a link.
    pub(super) fn require_all(&mut self, set: ShardSet) -> Result<ShardSet, Unlinked> {
        self.require_within(set, DOWN_AFTER)
    }

    /// Like [`Self::require_all`], but a shard counts as down after this time.
    pub(super) fn require_within(
        &mut self,
        set: ShardSet,
        limit: Duration,
    ) -> Result<ShardSet, Unlinked> {
        match self.want(set) {
            None => Ok(set),
            Some(waited) if waited < limit => Err(Unlinked::Connecting),
            Some(_) => Err(Unlinked::Down),
        }
    }

    /// Waits until each of these shards has a link or is down, and returns those with a link.
    pub(super) fn require_running(&mut self, set: ShardSet) -> Result<ShardSet, Unlinked> {
        match self.want(set) {
            Some(waited) if waited < DOWN_AFTER => Err(Unlinked::Connecting),
            _ => Some(set & self.linked).filter(|up| !up.is_empty()).ok_or(Unlinked::Down),
        }
    }

    /// Returns a shard with a link, from `preferred` if possible, and otherwise from this node's own.
    pub(super) fn require_any(
        &mut self,
        preferred: ShardSet,
        allowed: ShardSet,
    ) -> Result<ShardSet, Unlinked> {
        let linked = |shards: &Self, set: ShardSet| (set & allowed & shards.linked).first();
        if let Some(shard) = linked(self, preferred).or(linked(self, self.own)) {
            return self.require_all(ShardSet::of(shard));
        }
        let first = (self.own & allowed).first().or(allowed.first()).unwrap_or_default();
        if self.want(ShardSet::of(first)).is_some_and(|waited| waited < TRY_OTHERS_AFTER) {
            return Err(Unlinked::Connecting);
        }
        linked(self, allowed).map(ShardSet::of).map_or_else(|| self.require_running(allowed), Ok)
    }

    pub(super) fn push(&mut self, shard: usize, request: Request) {
        self.shards[shard].inbox.push(request);
    }

    /// Offers each link all the room for output, because one large reply may need that much.
    pub(super) fn share_room(&mut self, bytes: usize) {
        self.room = Some(bytes);
        (0..self.count()).for_each(|shard| self.push(shard, Request::OutputWindow(bytes)));
    }

    pub(super) fn open_session(&mut self, of: SessionOf, peer: Peer) -> ConnectionId {
        self.last_session += 1;
        let id = ConnectionId(self.last_session);
        self.sessions.insert(id, of.client);
        self.push(of.shard, Request::Connected(id, Box::new(peer)));
        id
    }

    pub(super) fn close_session(&mut self, shard: usize, id: ConnectionId) {
        self.sessions.remove(&id);
        self.push(shard, Request::Closed(id));
    }

    /// Runs the gateways that have input or are due. Returns their responses for the sessions.
    pub(super) fn step(&mut self, out: &mut Actions) -> Vec<(SessionOf, Response)> {
        let now = self.now;
        let mut for_sessions = Vec::new();
        let mut actions = Vec::new();
        for (number, shard) in self.shards.iter_mut().enumerate() {
            let is_wanted = now < shard.wanted_until;
            shard.gateway.set_wanted(is_wanted);
            if !shard.inbox.is_empty() || shard.gateway.deadline().is_some_and(|at| at <= now) {
                shard.gateway.step(now, std::mem::take(&mut shard.inbox), &mut actions);
            }
            let is_linked = shard.gateway.replica().is_some();
            if is_linked || !is_wanted {
                shard.unlinked_since = None;
            }
            self.linked = match is_linked {
                true => self.linked | ShardSet::of(number),
                false => self.linked - ShardSet::of(number),
            };
            for action in actions.drain(..) {
                match (session_in(&action), action) {
                    (Some(id), GatewayAction::Respond(response)) => {
                        let of = |client: &_| SessionOf { client: *client, shard: number };
                        for_sessions.extend(self.sessions.get(&id).map(|it| (of(it), response)));
                    }
                    (_, action) => out.push(action),
                }
            }
        }
        for_sessions
    }
}

/// The session that an action is for, unless it is for a link.
fn session_in(action: &GatewayAction) -> Option<ConnectionId> {
    let GatewayAction::Respond(
        Response::Send(id, _)
        | Response::Close(id)
        | Response::Throttle(id, _)
        | Response::AwaitWritable(id),
    ) = action
    else {
        return None;
    };
    id.shard().is_none().then_some(*id)
}
