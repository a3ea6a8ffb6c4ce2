//! An operator who makes random requests at random members, whatever else is going on.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{ClusterId, NodeId, Time};
use quorate_controller::draining::{DrainProgress, Holdings};
use quorate_controller::joining::{
    self, Admitted, Application, Enrolled, Invitation, JoinRole, Replaces, Shape, Terms, TokenKey,
};
use quorate_controller::restarts::{self, RestartRequest};
use quorate_controller::stored::{SETTINGS, put, usable};
use quorate_controller::{levels, operation, rotation};
use quorate_roster::users::User;
use quorate_roster::{Change, Edit, RecordEdit, Records, Role, Section, TableEdit};

use super::chores::credential;
use super::host::{DAY_S, Host, Trust, applicant};
use super::site::{Knowledge, Site, Then};
use crate::Failure;
use crate::report::ensure;
use crate::roster::FOUNDERS;

type Checked = Result<(), Failure>;

/// The number of hosts that may join. Each gets a server of its own.
pub(super) const JOINS_MAX: u64 = 5;
pub(super) const APPLICATION: &str = "app";

/// A host that has tried to join, and has no id yet.
pub(super) struct Joiner {
    token: TokenKey,
    replaces: Replaces,
}

pub(super) struct Operator {
    /// The level of the build that is being installed.
    pub(super) build: u32,
    pub(super) joiners: BTreeMap<u64, Joiner>,
    /// The last token, and its terms.
    token: Option<TokenKey>,
    /// The uses that each token has left, and when it expires.
    terms: BTreeMap<String, (u32, u64)>,
    keys: u64,
    moves: u64,
    /// Whether the level has been asked to rise.
    pub(super) has_finished: bool,
}

fn records(edits: impl IntoIterator<Item = RecordEdit>) -> Change {
    Change { from: None, edit: Edit::Records(edits.into_iter().collect()) }
}

fn application_user(trust: Trust, from: &Records) -> RecordEdit {
    let credentials = vec![credential(trust.issuer(), trust, u64::MAX)];
    let user = User {
        name: APPLICATION.into(),
        number: 0,
        grants: [].into(),
        credentials,
        access_keys: Vec::new(),
    };
    put(from, Section::USERS, APPLICATION, &user)
}

/// The records with which `init` and two joins would have left the cluster.
pub(super) fn first_records(unix_s: u64) -> Change {
    let none = Records::default();
    let shape = Shape { voters: FOUNDERS as usize, services: None, began_empty: false };
    let founder = |id| {
        let enrolled = Enrolled {
            applicant: applicant(id),
            pending: None,
            joined_unix_s: unix_s,
            cluster: ClusterId(1),
        };
        enrolled.add(&none, NodeId(id))
    };
    let others =
        [Trust::FIRST.store(&none), shape.store(&none), application_user(Trust::FIRST, &none)];
    records((1..=FOUNDERS).flat_map(founder).chain(others))
}

impl Operator {
    pub(super) fn new(build: u32) -> Self {
        Self {
            build,
            joiners: BTreeMap::new(),
            token: None,
            terms: BTreeMap::new(),
            keys: 0,
            moves: 0,
            has_finished: false,
        }
    }

    /// Takes the answers to earlier requests.
    pub(super) fn listen(&mut self, site: &mut Site) -> Checked {
        for answer in std::mem::take(&mut site.answers) {
            match answer {
                Then::ReportHeld(level) if !self.has_finished => site.checks.held = Some(level),
                Then::Welcome { key, node, certificate } => {
                    let Some(joiner) = self.joiners.remove(&key) else { continue };
                    ensure(!site.hosts.contains_key(&node), "no id is given out twice", || {
                        format!("two hosts have the id {node}")
                    })?;
                    let (uses, _) = self.terms.entry(joiner.token.id).or_default();
                    ensure(*uses > 0, "a token admits only as many hosts as it says", || {
                        format!("{node} is one too many")
                    })?;
                    *uses -= 1;
                    site.hosts.insert(node, Host::new(applicant(key), certificate, self.build));
                    if site.random.chance_ppm(600_000) {
                        site.start(node);
                    }
                }
                _ => {}
            }
        }
        // The operator turns off what has been removed, or has missed its day.
        let newest = site.newest();
        for node in site.ids() {
            let is_revoked = newest.records.is_revoked(&quorate_roster::node_name(node));
            if newest.placement.table.has_removed(node) || is_revoked {
                site.lose(node);
            }
        }
        Ok(())
    }

    pub(super) fn invite(&mut self, site: &mut Site, at: NodeId) {
        let known = site.knowledge(at);
        let id = format!("{:x}", site.random.next_u64());
        let token = TokenKey { digest: id.clone(), id };
        let role = site.pick(&[JoinRole::Auto, JoinRole::Voter, JoinRole::Worker]);
        let uses = site.random.between(1, 3) as u32;
        let valid_s = site.pick(&[3, DAY_S]);
        let terms = Terms { role, uses: Some(uses), valid_s: Some(valid_s) };
        let unix_s = known.view().unix_s;
        let edits = Invitation::create(&known.records, &token, terms, None, unix_s);
        self.terms.insert(token.id.clone(), (uses, unix_s + valid_s));
        self.token = Some(token);
        site.propose(at, "a token", records(edits), Then::Nothing);
    }

    /// Lets a further host try the last token. One that has been refused for good makes room.
    pub(super) fn add_joiner(&mut self, replaces: Replaces) {
        let Some(token) = self.token.clone() else { return };
        if self.keys < JOINS_MAX {
            self.keys += 1;
            self.joiners.insert(100 + self.keys, Joiner { token, replaces });
        }
    }

    /// Repeats the request of each host that has no id yet.
    pub(super) fn join(&mut self, site: &mut Site, at: NodeId) -> Checked {
        for (key, joiner) in &mut self.joiners {
            let known = site.survey_all(at);
            let view = known.view();
            let application = Application {
                token: joiner.token.clone(),
                applicant: applicant(*key),
                replaces: joiner.replaces,
            };
            let (Ok(admitted), Some(trust)) =
                (joining::admit(view, &application), Trust::read(view.records))
            else {
                continue;
            };
            let Admitted { node, edits, replaced } = admitted;
            let is_valid = view.unix_s < self.terms[&joiner.token.id].1;
            let is_repeated = Enrolled::read(view.records, node).is_some();
            ensure(is_valid || is_repeated, "an expired token admits nobody", || {
                format!("{node}")
            })?;
            if let Some(dead) = replaced {
                let Ok(change) = joining::removal(known.survey(), dead) else { continue };
                ensure(
                    dead != at && !site.hears(at, dead),
                    "only a dead node is replaced",
                    || format!("{at} hears {dead}"),
                )?;
                site.check_majority_without(&known, dead)?;
                site.propose(at, "removes a dead node", change, Then::Nothing);
            }
            let certificate = trust.issue(&application.applicant.address, site.unix_s());
            let welcome = Then::Welcome { key: *key, node, certificate };
            site.propose(at, "admits a node", records(edits), welcome);
        }
        Ok(())
    }

    pub(super) fn hold(&mut self, site: &mut Site, at: NodeId) {
        let known = site.knowledge(at);
        let level = levels::hold(known.view());
        site.propose(
            at,
            "holds the level",
            level.store(known.view()),
            Then::ReportHeld(level.level),
        );
    }

    pub(super) fn finish_upgrade(&mut self, site: &mut Site, at: NodeId) {
        self.has_finished = true;
        site.checks.held = None;
        let known = site.survey_all(at);
        if let Ok(level) = levels::finish(known.survey()) {
            site.propose(at, "finishes the upgrade", level.store(known.view()), Then::Nothing);
        }
    }

    /// Gives a node a new address, while it is off.
    pub(super) fn move_host(&mut self, site: &mut Site, node: NodeId) {
        self.moves += 1;
        site.cluster.annotate(Some(node), || "moves".into());
        site.crash(node);
        let host = site.host(node);
        host.applicant.address = format!("moved{}:7400", self.moves);
        host.applicant.hosts = vec![host.applicant.address.clone()];
        host.is_announced = false;
        site.start(node);
    }

    /// Gives all nodes new addresses, and tells each where the members are.
    pub(super) fn renumber(&mut self, site: &mut Site) {
        site.ids().into_iter().for_each(|node| self.move_host(site, node));
        let new = site.hosts.iter().map(|(id, host)| (*id, host.applicant.address.clone()));
        let new: BTreeMap<NodeId, String> = new.collect();
        for host in site.hosts.values_mut() {
            let members = host.placement.roster.members.iter();
            host.moves =
                members.map(|(id, it)| (*id, (it.address.clone(), new[id].clone()))).collect();
        }
    }
}

/// The requests that need no memory.
impl Site {
    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize]
    }

    /// A running member, if there is one.
    pub(super) fn any_member(&mut self) -> Option<NodeId> {
        let mut members = self.ids();
        members.retain(|it| self.is_awake(*it) && !self.is_worker(*it));
        (!members.is_empty()).then(|| self.pick(&members))
    }

    pub(super) fn lose(&mut self, node: NodeId) {
        self.cluster.annotate(Some(node), || "is gone for good".into());
        self.crash(node);
        self.host(node).is_lost = true;
        self.host(node).starts_at = None;
    }

    pub(super) fn hang_disk(&mut self, node: NodeId) {
        let until = self.now() + Duration::from_millis(self.random.between(1_000, 8_000));
        self.host(node).disk_hangs_until = until;
    }

    pub(super) fn begin_restart(&mut self, at: NodeId, timeout_s: u64) {
        let known = self.knowledge(at);
        let request = RestartRequest { timeout_s, ..RestartRequest::default() };
        if let Ok((_, Some(change))) = restarts::begin(known.survey(), request) {
            self.propose(at, "begins a rolling restart", change, Then::Nothing);
        }
    }

    pub(super) fn cancel_restart(&mut self, at: NodeId) {
        if let Some(change) = restarts::stop(self.knowledge(at).view(), "it was cancelled") {
            self.propose(at, "cancels the restart", change, Then::Nothing);
        }
    }

    pub(super) fn demote(&mut self, at: NodeId, node: NodeId) -> Checked {
        let known = self.survey_all(at);
        let Ok(demotion) = operation::demote(known.survey(), node) else { return Ok(()) };
        self.check_majority_without(&known, node)?;
        self.propose(
            at,
            &format!("wishes to demote {node}"),
            demotion.wish,
            Then::Propose(demotion.change),
        );
        Ok(())
    }

    pub(super) fn set_voters(&mut self, at: NodeId, voters: usize) {
        let edit = self.hosts[&at].records.put(
            Section::SETTINGS,
            SETTINGS,
            format!("{{\"voters\":{voters}}}"),
        );
        self.propose(at, "sets the number of voters", records([edit]), Then::Nothing);
    }

    pub(super) fn drain(&mut self, at: NodeId, node: NodeId) {
        let change = Change { from: None, edit: Edit::Table(TableEdit::Drain(node, true)) };
        self.propose(at, &format!("drains {node}"), change, Then::Nothing);
    }

    /// Services put data on the nodes that are not draining, and move it off the others.
    pub(super) fn move_chunks(&mut self, newest: &Knowledge, node: NodeId) {
        let is_awake = self.is_awake(node);
        let host = self.host(node);
        match newest.placement.is_draining(node) {
            _ if !is_awake => {}
            true => host.chunks = host.chunks.saturating_sub(1),
            false => host.chunks = 5,
        }
    }

    pub(super) fn drain_progress(&self, at: NodeId, node: NodeId) -> Option<DrainProgress> {
        let placement = &self.hosts[&at].placement;
        let role = placement.role(node)?;
        let held = [
            ("chunks", self.hosts[&node].chunks),
            ("leaderships", self.groups_led(node).len() as u64),
        ];
        let voters = self.reached(at).chain([at]);
        let answers =
            voters.filter(|it| placement.role(*it) == Some(Role::Voter)).map(|voter| Holdings {
                is_up: voter == node || self.hears(voter, node),
                is_draining: self.hosts[&voter].placement.is_draining(node),
                counts: held.map(|(what, count)| (what.to_owned(), Some(count))).into(),
            });
        Some(DrainProgress::new(placement, node, role, answers.collect()))
    }

    pub(super) fn remove_worker(&mut self, at: NodeId, node: NodeId) -> Checked {
        let is_voter = self.hosts[&at].placement.role(at) == Some(Role::Voter);
        let progress =
            self.drain_progress(at, node).filter(|it| is_voter && it.role == Role::Worker);
        let Some(change) = progress.and_then(|progress| progress.removal(false).ok()) else {
            return Ok(());
        };
        let chunks = self.hosts[&node].chunks;
        ensure(
            chunks == 0 || !self.hears(at, node),
            "a running worker leaves only when empty",
            || format!("{node} holds {chunks} chunks"),
        )?;
        self.propose(at, &format!("removes {node}"), change, Then::Nothing);
        Ok(())
    }

    /// Begins a rotation, or else abandons it or tries to finish it.
    pub(super) fn rotate(&mut self, at: NodeId, abandons: bool) {
        let known = self.survey_all(at);
        let Some(trust) = Trust::read(&known.records) else { return };
        let generation = trust.generation + 1;
        let (summary, new, fence) = match trust.former {
            None => (
                "rotates",
                Trust { generation, signer: generation, former: Some(trust.signer) },
                None,
            ),
            Some(signer) if abandons => {
                ("abandons", Trust { generation, signer, former: None }, None)
            }
            Some(_) => match rotation::may_retire(known.survey(), &trust.issuers()) {
                Ok(fence) => ("retires", Trust { generation, former: None, ..trust }, Some(fence)),
                Err(_) => return,
            },
        };
        let edits = fence.into_iter().chain([new.store(&known.records)]);
        self.propose(at, &format!("{summary} the authority"), records(edits), Then::Nothing);
    }

    pub(super) fn renew_user(&mut self, at: NodeId) {
        let known = self.knowledge(at);
        let user: Option<User> = usable(&known.records, Section::USERS, APPLICATION);
        let is_due =
            |trust: &Trust| user.is_some_and(|it| it.credentials[0].issuer != trust.issuer());
        if let Some(trust) = Trust::read(&known.records).filter(is_due) {
            let change = records([application_user(trust, &known.records)]);
            self.propose(at, "renews a user", change, Then::Nothing);
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.cluster.stop_faults();
        for host in self.hosts.values_mut() {
            host.clock_error_s = 0;
            host.has_broken_file = false;
            host.disk_hangs_until = Time::ZERO;
        }
    }
}
