//! What each node does for itself in a round, as the tasks of `quorate_management` do.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId};
use quorate_controller::{addresses, hosts, levels};
use quorate_roster::users::Credential;
use quorate_roster::{Change, Edit, Member, TableEdit, node_name};

use super::host::{Host, Trust};
use super::site::{Site, Then};
use crate::Failure;

const RETRY: Duration = Duration::from_secs(1);

pub(super) fn credential(id: String, trust: Trust, expires_unix_s: u64) -> Credential {
    let text = String::new;
    Credential {
        id,
        issuer: trust.issuer(),
        expires_unix_s,
        token_sha256: text(),
        certificate_sha256: text(),
        access_key: text(),
        secret_key: text(),
        other_certificates: Vec::new(),
        is_unconfirmed: false,
        lifetime_days: None,
    }
}

impl Site {
    pub(super) fn run_local_tasks(&mut self, node: NodeId) -> Result<(), Failure> {
        self.renew(node);
        self.announce(node);
        self.register(node)?;
        self.learn_level(node);
        if self.is_worker(node) {
            return self.follow_voters(node);
        }
        self.listen(node);
        self.find_moved_members(node);
        self.pass_on_hold(node);
        self.keep_host_folder(node);
        self.give_up_leadership(node)?;
        self.lead(node)?;
        self.ask_for_release(node)
    }

    /// Whether a chore may be attempted again.
    fn may_retry(&mut self, node: NodeId, chore: &'static str) -> bool {
        let now = self.now();
        let Some(process) = &mut self.host(node).process else { return false };
        let is_due = process.retries.get(chore).is_none_or(|at| *at <= now);
        if is_due {
            process.retries.insert(chore, now + RETRY);
        }
        is_due
    }

    /// The members whose admin ports a node can use. It needs no certificate of its own there.
    fn admin_ports(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let host = &self.hosts[&node];
        let is_open = move |(id, other): &(&NodeId, &Host)| {
            let is_cut = self.cluster.is_cut(node, **id) && !host.blocked.contains(id);
            self.is_awake(**id)
                && !other.is_worker
                && !is_cut
                && host.address_of(**id).is_none_or(|it| *it == other.applicant.address)
                && host.certificate.accepts(&other.certificate, self.unix_s())
        };
        self.hosts.iter().filter(is_open).map(|(id, _)| *id)
    }

    /// A member signs for itself, and a worker asks one.
    fn renew(&mut self, node: NodeId) {
        let host = &self.hosts[&node];
        let unix_s = self.unix_s();
        let known = Trust::read(&host.records).unwrap_or(host.certificate.trust);
        if host.certificate.is_fresh(known, unix_s)
            && host.certificate.address == host.applicant.address
        {
            return;
        }
        let least = known.generation.max(host.certificate.trust.generation);
        let own = (!host.is_worker).then_some(node);
        let signers = own.into_iter().chain(self.admin_ports(node));
        let signers = signers.map(|signer| &self.hosts[&signer].records);
        let trust = signers
            .filter(|records| !records.is_revoked(&node_name(node)))
            .find_map(|records| Trust::read(records).filter(|trust| trust.generation >= least));
        if let Some(trust) = trust {
            let host = self.host(node);
            host.certificate = trust.issue(&host.applicant.address, unix_s);
        }
    }

    fn announce(&mut self, node: NodeId) {
        if self.hosts[&node].is_announced || !self.may_retry(node, "announce") {
            return;
        }
        let voters: Vec<_> =
            self.admin_ports(node).filter(|it| self.cluster.has_converged(*it)).collect();
        let Some(&voter) = voters.get(self.random.below(voters.len().max(1) as u64) as usize)
        else {
            return;
        };
        let moved =
            |member: &Member, address: &str| Member { address: address.into(), ..member.clone() };
        let claim = &self.hosts[&node].applicant;
        let Some(process) = &self.hosts[&node].process else { return };
        let known = self.survey_all(voter);
        match addresses::next_change(known.survey(), node, process.run, claim, moved) {
            Ok(Some(change)) => self.propose(voter, "a node has moved", change, Then::Nothing),
            Ok(None) => self.host(node).is_announced = true,
            Err(_) => {}
        }
    }

    /// A member that is heard but not reached has moved, if a newer roster says so.
    fn find_moved_members(&mut self, node: NodeId) {
        let host = &self.hosts[&node];
        let own = &host.placement.roster;
        let mut rosters = self.reached(node).map(|other| &self.hosts[&other].placement.roster);
        let Some(newer) = rosters.find(|it| it.version > own.version) else { return };
        let moved = |other: &NodeId| {
            let from = own.members.get(other)?.address.clone();
            Some((*other, (from, newer.members.get(other)?.address.clone())))
        };
        let unreached = host.blocked.iter().filter(|other| self.hears(node, **other));
        let moves: Vec<_> = unreached.filter_map(moved).collect();
        drop(rosters);
        self.host(node).moves.extend(moves);
    }

    /// Proposes a node's row, if the table lacks it. A worker does that through a member.
    fn register(&mut self, node: NodeId) -> Result<(), Failure> {
        let host = &self.hosts[&node];
        let registration = host.registration(node);
        let mut members = self.reached(node).filter(|it| self.cluster.has_converged(*it));
        let Some(member) = (if host.is_worker { members.next() } else { Some(node) }) else {
            return Ok(());
        };
        drop(members);
        let proposer = &self.hosts[&member];
        let row = proposer.placement.table.nodes.get(&node);
        if row.is_some_and(|row| row.registration == registration)
            || proposer.records.is_revoked(&node_name(node))
            || !self.may_retry(node, "register")
        {
            return Ok(());
        }
        let edit = match Box::new(registration) {
            new if self.is_worker(node) => TableEdit::RegisterWorkers([(node, *new)].into()),
            registration => TableEdit::RegisterMember { node, registration, groups: [].into() },
        };
        self.submit(member, Change { from: None, edit: Edit::Table(edit) })
    }

    fn learn_level(&mut self, node: NodeId) {
        let members = self.reached(node).filter(|it| !self.is_worker(*it));
        let seen = members.map(|member| self.hosts[&member].level).max().unwrap_or(0);
        let host = self.host(node);
        host.level = host.level.max(seen.min(host.build()));
    }

    fn listen(&mut self, node: NodeId) {
        let mut heard = self.heard(node);
        heard.insert(node);
        self.checks.note_heard(self.cluster.now(), node, &heard);
        let now = self.cluster.clock(node);
        let host = self.host(node);
        if let Some(process) = &mut host.process {
            process.silences.record(now, &host.placement.roster, &heard);
        }
    }

    fn pass_on_hold(&mut self, node: NodeId) {
        let holds = self.hosts[&node].process.as_ref().is_some_and(|it| it.holds_level);
        if holds && self.cluster.has_converged(node) && self.may_retry(node, "hold") {
            let known = self.knowledge(node);
            let change = levels::hold(known.view()).store(known.view());
            self.propose(node, "passes on its hold", change, Then::DeleteHoldFile);
        }
    }

    fn keep_host_folder(&mut self, node: NodeId) {
        let Some(trust) = Trust::read(&self.hosts[&node].records) else { return };
        let known = self.knowledge(node);
        let view = known.view();
        let held = self.hosts[&node].credential.clone();
        if !hosts::needs_credential(view, held.as_deref(), &trust.issuer())
            || self.is_writing_folder(node)
            || !self.may_retry(node, "credential")
        {
            return;
        }
        let id = format!("{:x}", self.random.next_u64());
        let new = credential(id.clone(), trust, view.unix_s + hosts::LIFETIME_S);
        let change = hosts::add_credential(view, held.as_deref(), new, node.0 as u32);
        self.propose(node, "a credential for its host", change, Then::WriteFolder(id));
    }

    /// A worker copies what the members know. If it finds itself in the roster, it restarts as a member.
    fn follow_voters(&mut self, node: NodeId) -> Result<(), Failure> {
        for member in Vec::from_iter(self.reached(node).filter(|it| !self.is_worker(*it))) {
            let theirs = self.knowledge(member);
            let host = self.host(node);
            if theirs.placement.roster.version >= host.placement.roster.version {
                host.placement.roster = theirs.placement.roster;
            }
            if theirs.placement.table.version > host.placement.table.version {
                host.placement.table = theirs.placement.table;
            }
            if theirs.records.version() > host.records.version() {
                host.records = Arc::new(theirs.records.shared());
            }
        }
        let roster = self.hosts[&node].placement.roster.clone();
        if roster.members.contains_key(&node) {
            self.cluster.annotate(Some(node), || "restarts as a member".into());
            self.crash(node);
            self.host(node).is_worker = false;
            self.cluster.upgrade(node);
            self.start(node);
            self.cluster.take_roster(node, roster)?;
        }
        Ok(())
    }

    /// A member that another one releases discards its log and restarts as a worker.
    fn ask_for_release(&mut self, node: NodeId) -> Result<(), Failure> {
        let own = self.cluster.roster(node);
        let released = self.reached(node).find_map(|other| {
            let placement = self.cluster.placement(other)?;
            let has_converged = self.cluster.has_converged(other);
            let releases = placement.releases(node, Incarnation(node.0), has_converged);
            (releases && own.accepts_release(&placement.roster)).then_some(placement.roster)
        });
        let Some(roster) = released else { return Ok(()) };
        if let Some(group) = self.cluster.group_that_counts(node) {
            let what = format!("{node} becomes a worker, but is a voter of group {group}");
            return Err(Failure::safety("no voter discards its log", what));
        }
        self.cluster.annotate(Some(node), || "restarts as a worker".into());
        self.crash(node);
        self.cluster.replace(node);
        let host = self.host(node);
        host.is_worker = true;
        host.credential = None;
        host.placement.roster = roster;
        host.records = Arc::new(host.records.shared());
        self.start(node);
        Ok(())
    }
}
