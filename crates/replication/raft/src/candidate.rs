//! Elections: requesting and granting votes (sections 5.2 and 5.4.1; pre-vote is from the thesis, 9.6).

use std::collections::BTreeMap;

use quorate_contracts::{
    EntryId, HardState, Incarnation, NodeId, Output, Record, Term, Time, When, WriteMark,
};

use crate::node::{Outputs, Raft, Role};
use crate::{Body, Message};

/// A candidate's state.
#[derive(Debug)]
pub(crate) struct Candidate {
    /// Whether this is a pre-vote, which leaves the term unchanged.
    pub(crate) pre_vote: bool,
    /// The votes received so far.
    votes: BTreeMap<NodeId, bool>,
    /// The write that records the candidate's own vote. The vote counts once it is durable.
    own_vote: WriteMark,
}

impl Raft {
    /// Starts a pre-vote when the leader has been silent for too long or an election has failed.
    pub(crate) fn handle_election_timeout(&mut self, now: Time, out: &mut Outputs) {
        self.leader = None;
        self.pre_campaign(now, out);
    }

    /// If leases are enabled, postpones the time `at` until the last leader's lease has expired.
    /// Until then a voter must not help elect any server, including itself. This holds even if the
    /// leader appears to be gone, because failure detection can be wrong.
    pub(crate) fn not_before_lease(&self, at: Time) -> Time {
        match self.config.lease {
            Some(lease) => {
                at.max(self.leader_heard_at + lease.promise(self.config.timing.election_min))
            }
            None => at,
        }
    }

    /// Starts a pre-vote, which asks the voters whether they would elect this server. No server
    /// changes its term.
    fn pre_campaign(&mut self, now: Time, out: &mut Outputs) {
        self.campaign_again_later(now);
        let votes = BTreeMap::from([(self.config.node, true)]);
        self.role = Role::Candidate(Candidate { pre_vote: true, votes, own_vote: WriteMark(0) });
        let body = Body::RequestVote { pre_vote: true, transfer: false, last: self.log.last() };
        let message =
            Message { term: self.term().next(), incarnation: self.config.incarnation, body };
        self.ask_voters(When::Now, &message, out);
        self.count_votes(now, out);
    }

    /// Starts an election at the leader's request. The pre-vote is skipped, because it would fail
    /// as long as the leader is sending heartbeats.
    pub(crate) fn campaign_for_transfer(&mut self, now: Time, out: &mut Outputs) {
        if self.is_electable() && !self.is_leader() {
            self.campaign(now, true, out);
        }
    }

    /// Starts a new term and votes for this server (section 5.2).
    fn campaign(&mut self, now: Time, transfer: bool, out: &mut Outputs) {
        self.campaign_again_later(now);
        self.leader = None;
        self.sleeping = false;
        self.hard_state = HardState { term: self.term().next(), voted_for: Some(self.config.node) };
        self.vote_since_start = None;
        self.durability.mark_hard_state_dirty();
        self.persist(Record::default(), out);
        let own_vote = self.durability.mark();
        self.role =
            Role::Candidate(Candidate { pre_vote: false, votes: BTreeMap::new(), own_vote });
        let body = Body::RequestVote { pre_vote: false, transfer, last: self.log.last() };
        let message = Message { term: self.term(), incarnation: self.config.incarnation, body };
        self.ask_voters(When::Durable(own_vote), &message, out);
    }

    pub(crate) fn ask_voters(&self, when: When, message: &Message, out: &mut Outputs) {
        for to in self.membership().everyone() {
            if to != self.config.node && self.membership().is_voter(to) {
                out.push(Output::Send { when, to, message: message.clone() });
            }
        }
    }

    /// Schedules the next campaign with exponential backoff. The first retries come quickly,
    /// because the outcome of a split vote is known after one round trip. Repeated failures suggest
    /// that the voters are down, so the delay grows until it reaches the election timeout.
    pub(crate) fn campaign_again_later(&mut self, now: Time) {
        let timing = self.config.timing;
        let low = timing.campaign * 2_u32.saturating_pow(self.campaigns.min(6));
        let low = low.min(timing.election_min);
        self.campaigns += 1;
        let wait = self.draw(low, (low * 2).min(timing.election_max));
        self.election_at = Some(now + wait);
    }

    /// Whether this server refuses to vote for `from` because it recently heard from a leader
    /// (thesis, 6.4.1). A request from that same leader is not refused, because the request shows
    /// that the leader has stepped down.
    pub(crate) fn refuses_vote_for(&self, now: Time, from: NodeId) -> bool {
        let lately = now < self.leader_heard_at + self.config.timing.election_min;
        match self.leader {
            Some(leader) if leader == from => false,
            Some(leader) if leader == self.config.node => true,
            Some(_) => lately || self.sleeping,
            // The lease still applies after this server has lost track of the leader.
            None => now < self.not_before_lease(now) && self.last_leader != Some(from),
        }
    }

    /// Whether a log that ends with `last` is at least as up to date as this one (section 5.4.1).
    fn is_up_to_date(&self, last: EntryId) -> bool {
        last >= self.log.last()
    }

    pub(crate) fn handle_pre_vote_request(
        &mut self,
        now: Time,
        from: NodeId,
        campaign_term: Term,
        last: EntryId,
        out: &mut Outputs,
    ) {
        let granted = campaign_term > self.term()
            && self.log_repair.may_vote()
            && !self.refuses_vote_for(now, from)
            && self.is_up_to_date(last);
        // If two pre-votes cross, both would succeed and then split the vote, so one server yields. Its timer
        // keeps running, in case the other one fails.
        let is_preferred = last > self.log.last() || from < self.config.node;
        if granted && is_preferred && matches!(&self.role, Role::Candidate(own) if own.pre_vote) {
            self.role = Role::Follower;
        }
        // A granted pre-vote echoes the requested term. A refusal carries this server's term.
        let term = if granted { campaign_term } else { self.term() };
        let when = self.gate_on_term(out);
        let body = Body::Vote { pre_vote: true, granted };
        let message = Message { term, incarnation: self.config.incarnation, body };
        out.push(Output::Send { when, to: from, message });
    }

    /// Grants at most one vote per term, to the first eligible candidate that asks. The response is
    /// sent only after the vote is durable (RAFT-4).
    pub(crate) fn handle_vote_request(
        &mut self,
        now: Time,
        from: NodeId,
        incarnation: Incarnation,
        last: EntryId,
        transfer: bool,
        out: &mut Outputs,
    ) {
        let candidate = Some((from, incarnation));
        let free = (self.hard_state.voted_for.is_none() || self.vote_since_start == candidate)
            && self.leader.is_none()
            && (transfer || !self.refuses_vote_for(now, from));
        let granted = free && self.log_repair.may_vote() && self.is_up_to_date(last);
        if granted && self.hard_state.voted_for.is_none() {
            self.hard_state.voted_for = Some(from);
            self.vote_since_start = candidate;
            self.durability.mark_hard_state_dirty();
        }
        if granted {
            self.reset_election(now);
        }
        let when = self.gate_on_term(out);
        self.send(out, when, from, Body::Vote { pre_vote: false, granted });
    }

    pub(crate) fn handle_vote(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        pre_vote: bool,
        granted: bool,
        out: &mut Outputs,
    ) {
        // A response that grants a pre-vote carries the term in which the candidate would campaign.
        let expected = if pre_vote && granted { self.term().next() } else { self.term() };
        let Role::Candidate(candidate) = &mut self.role else { return };
        if candidate.pre_vote == pre_vote && term == expected {
            candidate.votes.insert(from, granted);
            self.count_votes(now, out);
        }
    }

    /// Counts the candidate's own vote if it has become durable.
    pub(crate) fn count_own_vote(&mut self, now: Time, out: &mut Outputs) {
        let node = self.config.node;
        let Role::Candidate(candidate) = &mut self.role else { return };
        if !candidate.pre_vote
            && self.durability.is_durable(candidate.own_vote)
            && candidate.votes.insert(node, true).is_none()
        {
            self.count_votes(now, out);
        }
    }

    fn count_votes(&mut self, now: Time, out: &mut Outputs) {
        let Role::Candidate(candidate) = &self.role else { return };
        let won = self.membership().is_quorum(|node| candidate.votes.get(&node) == Some(&true));
        match (won, candidate.pre_vote) {
            (true, true) => self.campaign(now, false, out),
            (true, false) => self.become_leader(now),
            (false, _) => {}
        }
    }
}
