//! The leader's decision to admit or refuse a command, just before it is appended.
//!
//! A refused write stays in the log as [`Op::Refused`]. It uses up its sequence number, so the
//! session's later writes follow in order, and every replica gives it the same result whatever its
//! own limits are.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{Proposal, Term, load};

use super::Server;
use crate::command::{Body, Command, Op, SessionId};
use crate::limits::{Limit, LimitUse};
use crate::tree::{Cost, ITEM_OVERHEAD_BYTES, Tree};
use crate::wire::framing::PACKET_BYTES_MAX;

/// Work of up to this many nanoseconds per byte of a command is not charged, because the log's flow control
/// already bounds it.
const ORDINARY_NS_PER_BYTE: u64 = 100;
/// ACLs of up to this many entries are cheap to check, so they are not tracked in `InFlight::long_acls`.
const ORDINARY_ACL_ENTRIES: usize = 16;

/// The resources that an admitted command will use once it is applied.
#[derive(Clone, Copy, Debug, Default)]
struct Charge {
    session: SessionId,
    new_sessions: u64,
    cost: Cost,
}

/// The commands that this leader has appended and not yet applied, and their totals.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    term: Term,
    charges: VecDeque<Charge>,
    bytes: u64,
    ns: u64,
    sessions: u64,
    ephemerals: BTreeMap<SessionId, u64>,
    /// For each length of a long ACL, the number of in-flight commands that set such an ACL.
    long_acls: BTreeMap<usize, u64>,
}

fn subtract<K: Ord>(counts: &mut BTreeMap<K, u64>, key: &K, amount: u64) {
    if let Some(count) = counts.get_mut(key) {
        *count -= amount;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl InFlight {
    pub(super) fn new(term: Term) -> Self {
        Self { term, ..Self::default() }
    }

    fn push(&mut self, charge: Charge) {
        let Charge { session, new_sessions, cost } = charge;
        self.bytes += cost.bytes;
        self.ns += cost.ns;
        self.sessions += new_sessions;
        if cost.ephemerals > 0 {
            *self.ephemerals.entry(session).or_default() += cost.ephemerals;
        }
        if cost.acl_entries > ORDINARY_ACL_ENTRIES {
            *self.long_acls.entry(cost.acl_entries).or_default() += 1;
        }
        self.charges.push_back(charge);
    }

    /// Records that a command of this term was applied. Commands are applied in the order in which
    /// they were appended.
    pub(super) fn applied(&mut self, term: Term) {
        let Some(charge) = self.charges.pop_front_if(|_| term == self.term) else { return };
        let Charge { session, new_sessions, cost } = charge;
        self.bytes -= cost.bytes;
        self.ns -= cost.ns;
        self.sessions -= new_sessions;
        subtract(&mut self.ephemerals, &session, cost.ephemerals);
        subtract(&mut self.long_acls, &cost.acl_entries, 1);
    }

    fn ephemerals_of(&self, session: SessionId) -> u64 {
        self.ephemerals.get(&session).copied().unwrap_or(0)
    }
}

impl Server {
    /// Returns the proposal unchanged if it fits the limits. Otherwise, returns a proposal that records the
    /// refusal.
    pub(super) fn admit(&self, proposal: Proposal, is_all_applied: bool, tree: &Tree) -> Proposal {
        let mut in_flight = self.in_flight.borrow_mut();
        if is_all_applied && !in_flight.charges.is_empty() {
            *in_flight = InFlight::new(in_flight.term);
        }
        let Ok(command) = Command::decode(proposal.command()) else { return proposal };
        let decision = self.charge(&command.body, proposal.len(), &in_flight, tree);
        in_flight.push(decision.unwrap_or_default());
        let Err(limit) = decision else { return proposal };
        self.count_refusal(limit);
        let refusal = Command { body: refusal(command.body, limit), ..command };
        Proposal::encode(proposal.origin(), proposal.id(), |out| refusal.encode(out))
    }

    fn charge(
        &self,
        body: &Body<'_>,
        size: usize,
        in_flight: &InFlight,
        tree: &Tree,
    ) -> Result<Charge, Limit> {
        let limits = &self.config.limits;
        let ending = |session: SessionId| {
            let ns = tree.end_of_session_ns(session, in_flight.ephemerals_of(session));
            Charge { cost: Cost { ns, ..Cost::default() }, ..Charge::default() }
        };
        let is_busy = |ns: u64| in_flight.ns > 0 && in_flight.ns + ns > limits.work_ns();
        match *body {
            Body::CreateSession { .. } => {
                let fits = tree.sessions().len() as u64 + in_flight.sessions < limits.sessions;
                let charge = Charge { new_sessions: 1, ..Charge::default() };
                if fits { Ok(charge) } else { Err(Limit::Sessions) }
            }
            // If a request to close a session is refused, the connection is closed and the session expires
            // later.
            Body::Write { session, op: Op::CloseSession, .. } => {
                let charge = ending(session);
                let must_wait = tree.ephemeral_weight_of(session) > 0 && is_busy(charge.cost.ns);
                if must_wait { Err(Limit::Work) } else { Ok(charge) }
            }
            Body::Expire { session, .. } => Ok(ending(session)),
            Body::Write { session, ref identities, ref op, .. } => {
                let acl_entries = in_flight.long_acls.keys().next_back().copied().unwrap_or(0);
                let mut cost = tree.cost(op, identities, acl_entries);
                cost.ns = cost.ns.saturating_sub(ORDINARY_NS_PER_BYTE * size as u64);
                if cost.ns > limits.work_ns() || cost.ns > 0 && is_busy(cost.ns) {
                    return Err(Limit::Work);
                }
                let owned = || tree.ephemeral_weight_of(session) + in_flight.ephemerals_of(session);
                if cost.ephemerals > 0 && owned() + cost.ephemerals > limits.ephemerals_per_session
                {
                    return Err(Limit::Ephemerals);
                }
                let after = tree.occupied_bytes() + in_flight.bytes + cost.bytes;
                if after > limits.data_bytes && tree.would_grow(op) {
                    return Err(Limit::Data);
                }
                Ok(Charge { session, new_sessions: 0, cost })
            }
            Body::Load(ref step) => {
                let bytes = load::memory_bytes(step.action.items(), ITEM_OVERHEAD_BYTES);
                let used = tree.occupied_bytes() + in_flight.bytes;
                let charge =
                    Charge { cost: Cost { bytes, ..Cost::default() }, ..Charge::default() };
                let fits = step.action.has_room(bytes, used, limits.data_bytes);
                if fits { Ok(charge) } else { Err(Limit::Data) }
            }
            Body::Attach { .. } | Body::Reap { .. } | Body::Publish { .. } | Body::JumpZxid => {
                Ok(Charge::default())
            }
        }
    }

    /// The work budget, in nanoseconds, that the in-flight commands leave for ending sessions.
    pub(super) fn spare_ns(&self) -> u64 {
        self.config.limits.work_ns().saturating_sub(self.in_flight.borrow().ns)
    }

    pub(super) fn count_refusal(&self, limit: Limit) {
        self.refusals[limit as usize].update(|count| count + 1);
    }

    /// The use of each limit, in the order of [`Limit::ALL`].
    pub fn limit_use(&self, tree: &Tree) -> [LimitUse; Limit::ALL.len()] {
        Limit::ALL.map(|limit| {
            let used = match limit {
                Limit::Data => tree.occupied_bytes(),
                Limit::Sessions => tree.sessions().len() as u64,
                Limit::Watches => self.watches.bytes() as u64,
                Limit::Replies => self.replies.unread_bytes as u64,
                Limit::Ephemerals | Limit::Work => 0,
            };
            let refusals = self.refusals[limit as usize].get();
            LimitUse { limit, used, max: self.config.limits.of(limit), refusals }
        })
    }

    /// Whether this server, as the leader, would refuse to create a large znode.
    pub fn is_full(&self, tree: &Tree) -> bool {
        let most = self.config.limits.data_bytes;
        tree.occupied_bytes() + (PACKET_BYTES_MAX as u64).min(most / 8) > most
    }
}

/// The command that takes the place of a refused one.
fn refusal(body: Body<'_>, limit: Limit) -> Body<'_> {
    match body {
        Body::Write { session, attachment, sequence, .. } => {
            let identities = Vec::new();
            let op = Op::Refused(limit);
            Body::Write { session, attachment, sequence, identities, op }
        }
        // Turn the creation into an attach to session 0. That session never exists, so the attach fails.
        Body::CreateSession { server, nonce, password, timeout_ms } => {
            Body::Attach { session: SessionId(0), server, nonce, password, timeout_ms }
        }
        Body::Load(step) => Body::Load(load::Step { action: load::Action::NoRoom, ..step }),
        body => body,
    }
}
