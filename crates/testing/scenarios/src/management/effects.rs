//! Executes a manager's effects on the simulated cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId};
use quorate_controller::backups::Outcome;
use quorate_controller::{Impairment, ReplicaReport, hosts};
use quorate_manager::calls::{Call, RoleRequest};
use quorate_manager::effects::{
    DialError, Effect, File, HostCredential, LinkAction, Query, Signature, StoredCertificates,
    Update,
};
use quorate_manager::enrolment::{EnrolError, RenewRequest, Renewed};
use quorate_manager::inputs::{GroupState, Status};
use quorate_manager::{ConnectionId, Done, Node};
use quorate_roster::{Change, Convergence, Edit, NotChanged, Placement, Records, Roster};
use quorate_sim::Cluster;

use super::authority::{Authority, Certificate, sign};
use super::site::Site;
use crate::simulation::{Checked, Workload};

const AT_ONCE: Duration = Duration::ZERO;
const MESSAGE_DELAY_MAX: Duration = Duration::from_millis(5);
/// How long it takes to find out that a host does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RENEW_TIMEOUT: Duration = Duration::from_secs(20);

impl Site {
    pub(super) fn perform(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        effect: Effect,
    ) -> Checked {
        match effect {
            Effect::Call(to, call, timeout, done) => {
                if let Call::Roles(RoleRequest::Restart(_)) = call {
                    self.check_restart(cluster, node, to)?;
                }
                if let (Call::Roles(RoleRequest::FullReport), Some(process)) =
                    (&call, self.process(node))
                {
                    process.surveyed_at = Some(cluster.now());
                }
                self.finish(cluster, node, timeout, done.clone(), None);
                let answer = async move |callee: &Node| callee.answer(call).await;
                self.call(cluster, [node, to], Self::reaches, answer, done);
            }
            Effect::Renew(voter, request, done) => self.renew(cluster, node, voter, request, done),
            Effect::Propose(change, done) => {
                self.check_proposal(cluster, node, &change)?;
                let lag = self.delay(self.lag_max);
                self.later(cluster, node, lag, move |site, it| {
                    site.propose(it, node, change, done)
                });
            }
            Effect::CatchUp(done) => {
                let finish = self.on_answer(node, move |site, cluster, outcome: Result<_, _>| {
                    site.finish(cluster, node, AT_ONCE, done, outcome.map(drop));
                    Ok(())
                });
                cluster.catch_up(node, finish)?;
            }
            Effect::TransferLeadership(group, to, done) => {
                cluster.transfer_in(group, node, Some(to))?;
                let duration = self.delay(Duration::from_millis(100));
                self.finish(cluster, node, duration, done, ());
            }
            Effect::Query(query) => self.answer(cluster, node, query)?,
            Effect::Publish(update) => self.publish(cluster, node, update)?,
            Effect::Write(file, done) => {
                let lag = self.delay(self.lag_max);
                self.later(cluster, node, lag, move |site, cluster| {
                    site.write(cluster, node, file);
                    site.finish(cluster, node, AT_ONCE, done, Ok(()));
                    Ok(())
                });
            }
            Effect::Sign(signature) => self.sign(cluster, node, signature),
            Effect::Link(id, action) => self.act_on_link(cluster, node, id, action),
            Effect::RunBackup(_, token, done) => {
                cluster.count("scheduled backup");
                let duration = self.delay(Duration::from_secs(8));
                self.finish(
                    cluster,
                    node,
                    duration,
                    done,
                    Outcome { backup: Some(token), error: None },
                );
            }
            Effect::ResetBackup(done) => {
                let token = format!("{:x}", self.random.next_u64());
                self.finish(cluster, node, AT_ONCE, done, token);
            }
            Effect::Restart => self.restart(cluster, node),
            Effect::SwitchRole(roster) => {
                let lag = self.delay(self.lag_max);
                self.later(cluster, node, lag, move |site, it| site.switch_role(it, node, roster));
            }
        }
        Ok(())
    }

    fn delay(&mut self, most: Duration) -> Duration {
        Duration::from_micros(self.random.below(most.as_micros() as u64))
    }

    /// Whether a call or its answer gets through. A voter and a worker use their link.
    fn reaches(&self, cluster: &Cluster, from: NodeId, to: NodeId) -> bool {
        let voters = cluster.placement(from).roster.voters();
        let needs_link = |one, other| cluster.is_worker(one) && voters.contains(&other);
        let lacks_link = (needs_link(from, to) || needs_link(to, from))
            && !cluster.link_peers(from).contains(&to);
        self.hosts.contains_key(&to) && !cluster.is_cut(from, to) && !lacks_link
    }

    /// Sends a request, and sends its answer back. Either is lost if its link is down at that moment.
    fn call<T: 'static>(
        &mut self,
        cluster: &mut Cluster,
        [caller, callee]: [NodeId; 2],
        is_open: fn(&Self, &Cluster, NodeId, NodeId) -> bool,
        answer: impl AsyncFnOnce(&Node) -> T + 'static,
        done: Done<T>,
    ) {
        if !is_open(self, cluster, caller, callee) {
            return;
        }
        let since = self.since;
        let reply = move |site: &mut Self, cluster: &mut Cluster, answer| {
            if is_open(site, cluster, callee, caller) {
                site.since = since;
                let delay = site.delay(MESSAGE_DELAY_MAX);
                site.finish(cluster, caller, delay, done, answer);
            }
            Ok(())
        };
        let delay = self.delay(MESSAGE_DELAY_MAX);
        self.later(cluster, callee, delay, move |site, cluster| {
            site.request(cluster, callee, answer, reply);
            Ok(())
        });
    }

    /// Renews a node's certificate. A node needs no certificate to reach an admin port, so only the plan's
    /// faults can block the request.
    fn renew(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        voter: NodeId,
        request: RenewRequest,
        done: Done<Result<Renewed, EnrolError>>,
    ) {
        let is_open = |site: &Self, cluster: &Cluster, from, to| {
            !cluster.is_cut(from, to) || site.hosts[&from].blocked.contains(&to)
        };
        let [own, other] = [node, voter].map(|it| &self.hosts[&it]);
        let is_found = own.finds(&cluster.placement(node).roster, voter, other)
            && own.certificate.accepts(&other.certificate, self.unix_s(cluster))
            && cluster.is_up(voter)
            && is_open(self, cluster, node, voter)
            && is_open(self, cluster, voter, node);
        let failure = Err(EnrolError::Unavailable("the voter does not answer".into()));
        let timeout = if is_found { RENEW_TIMEOUT } else { CONNECT_TIMEOUT };
        self.finish(cluster, node, timeout, done.clone(), failure);
        if is_found {
            let renew = async move |voter: &Node| voter.renew(&request).await;
            self.call(cluster, [node, voter], is_open, renew, done);
        }
    }

    fn propose(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        mut change: Change,
        done: Done<Result<Roster, NotChanged>>,
    ) -> Checked {
        if !matches!(change.edit, Edit::Records(_) | Edit::Table(_)) {
            let roster = cluster.roster(node);
            let convergence = cluster.convergence(node).unwrap_or(Convergence::Unsettled);
            let mut heard = Self::heard(cluster, node);
            heard.insert(node);
            if let Err(reason) = change.may_begin(&roster, convergence, &heard) {
                self.finish(cluster, node, AT_ONCE, done, Err(reason));
                return Ok(());
            }
            change.from = Some(roster.version);
            cluster.annotate(Some(node), || format!("proposes {:?}", change.edit));
        }
        let finish = self.on_answer(node, move |site, cluster, outcome: Result<Roster, _>| {
            let acknowledged = &mut site.checks.acknowledged_records;
            *acknowledged = cluster.records(node).version().max(*acknowledged);
            site.finish(cluster, node, AT_ONCE, done, outcome);
            Ok(())
        });
        Ok(cluster.propose(node, change, finish)?)
    }

    fn answer(&mut self, cluster: &mut Cluster, node: NodeId, query: Query) -> Checked {
        let host = &self.hosts[&node];
        match query {
            Query::Status(done) => {
                let status = self.status(cluster, node);
                self.checks.note_status(cluster.now(), node, &self.hosts[&node], &status);
                self.finish(cluster, node, AT_ONCE, done, Some(status));
            }
            Query::GroupProgress(done) => {
                let progress = Some(cluster.group_progress(node));
                self.finish(cluster, node, AT_ONCE, done, progress);
            }
            Query::Moved(done) => {
                let moved = &Self::heard(cluster, node) & &host.blocked;
                self.finish(cluster, node, AT_ONCE, done, moved);
            }
            Query::Holdings(of, done) => {
                self.note_holdings(cluster, of);
                let held = self.services.holdings(cluster, node, of).into_iter();
                let counts = held.map(|(what, count)| (what.to_owned(), count)).collect();
                self.finish(cluster, node, AT_ONCE, done, counts);
            }
            Query::Losses(departure, done) => {
                let losses = Vec::from_iter(self.services.check_removal(cluster, node, &departure));
                self.finish(cluster, node, AT_ONCE, done, losses);
            }
            Query::LackOfRoom(_, done) => self.finish(cluster, node, AT_ONCE, done, None),
            Query::FreeDisk(done) => self.finish(cluster, node, AT_ONCE, done, Some(u64::MAX)),
            Query::MemoryDemands(_, done) => {
                let leads = cluster.raft(GroupId::SYSTEM, node).is_some_and(|it| it.is_leader());
                let demands = self.is_enrolled.then(|| self.operator.memory_demands(leads));
                self.finish(cluster, node, AT_ONCE, done, demands);
            }
            Query::MayRestart(_, done) => {
                let answer =
                    if host.has_broken_file { Err("a file is broken".into()) } else { Ok(()) };
                if cluster.raft(GroupId::SYSTEM, node).is_some_and(|it| it.is_leader()) {
                    self.check_restart(cluster, node, node)?;
                }
                self.finish(cluster, node, AT_ONCE, done, answer);
            }
            Query::Certificates(_, done) => {
                let stored = StoredCertificates {
                    generation: host.certificate.authority.generation,
                    fresh_for_s: host.certificate.fresh_for_s(self.unix_s(cluster)),
                    names: host.certificate.names.clone(),
                };
                self.finish(cluster, node, AT_ONCE, done, stored);
            }
            Query::HostCredential(done) => {
                self.finish(cluster, node, AT_ONCE, done, host.credential.clone());
            }
        }
        Ok(())
    }

    fn status(&self, cluster: &Cluster, node: NodeId) -> Status {
        let group = |id: GroupId| {
            let raft = cluster.raft(id, node)?;
            let followers = raft.followers().into_iter().map(|it| (it.node, it.matched));
            Some(GroupState {
                id,
                name: id.to_string(),
                service: String::new(),
                leader: raft.leader(),
                commit: raft.commit(),
                durable: raft.commit(),
                followers: followers.filter(|(it, _)| raft.membership().is_voter(*it)).collect(),
                is_rebuilding: false,
                replica: ReplicaReport { applied: raft.commit(), ..ReplicaReport::default() },
            })
        };
        let host = &self.hosts[&node];
        Status {
            groups: cluster.group_ids().into_iter().filter_map(group).collect(),
            impairment: (cluster.now() < host.disk_hangs_until).then_some(Impairment::DiskHangs),
            shortfall: self.services.shortfall(cluster, node),
            issuer: host.certificate.authority.issuer(),
            ..Status::default()
        }
    }

    fn publish(&mut self, cluster: &mut Cluster, node: NodeId, update: Update) -> Checked {
        let known = cluster.placement(node).clone();
        match update {
            Update::Roster(roster) => cluster.set_placement(node, Placement { roster, ..known }),
            Update::Table(table) => cluster.set_placement(node, Placement { table, ..known }),
            Update::Records(records) => cluster.set_records(node, records),
            Update::RecordsAreUsable => {
                // A member that has timed out waiting for newer records may use its stored copy.
                if let Some(process) = self.process(node) {
                    process.awaited_records = None;
                }
                cluster.use_records(node);
            }
            Update::Skips(group, skips) => cluster.store_skips(group, node, skips)?,
            Update::Move(member, from, to) => _ = self.host(node).moves.insert(member, (from, to)),
            Update::Level(_) | Update::Refusals(_) => {}
        }
        Ok(())
    }

    fn write(&mut self, cluster: &mut Cluster, node: NodeId, file: File) {
        let host = self.host(node);
        match file {
            File::Records(records) => host.records = records,
            File::Roster(roster) => cluster.store_roster(node, roster),
            File::Level(level) => host.level = level,
            File::NoHold => host.has_hold_file = false,
            File::Skips(skips) => host.skips = skips,
            File::Certificates(issued) => host.certificate = Certificate::of(&issued),
            File::Announced(claim) => host.is_announced = claim.is_some(),
            File::HostFolder(files) => host.credential = files.map(|files| files[0].1.clone()),
        }
    }

    fn sign(&mut self, cluster: &mut Cluster, node: NodeId, signature: Signature) {
        let authority =
            |records: &Arc<Records>| Authority::read(records).expect("the manager has checked");
        match signature {
            Signature::Statement(text, done) => {
                let signed = sign(&self.hosts[&node].applicant.public_key, &text);
                self.finish(cluster, node, AT_ONCE, done, Ok(signed));
            }
            Signature::Node(records, subject, done) => {
                let issued = authority(&records).issue(&subject.hosts, self.unix_s(cluster));
                self.finish(cluster, node, AT_ONCE, done, Ok(issued));
            }
            Signature::User(.., done) => {
                let unused = io::Error::other("simulated users have no certificates");
                self.finish(cluster, node, AT_ONCE, done, Err(unused));
            }
            Signature::Host(records, done) => {
                let id = format!("{:x}", self.random.next_u64());
                let unix_s = self.observe(cluster, node, Arc::default()).unix_s;
                let credential =
                    authority(&records).credential(id.clone(), unix_s + hosts::LIFETIME_S);
                let new =
                    HostCredential { credential, number: node.0 as u32, files: vec![("id", id)] };
                self.finish(cluster, node, AT_ONCE, done, Ok(new));
            }
            Signature::Authority(records, step, done) => {
                self.finish(
                    cluster,
                    node,
                    AT_ONCE,
                    done,
                    authority(&records).next(&step, &records),
                );
            }
        }
    }

    fn act_on_link(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        id: ConnectionId,
        action: LinkAction,
    ) {
        let Some(process) = self.process(node) else { return };
        let link = process.connections.iter().find(|(_, it)| **it == id).map(|(link, _)| *link);
        match (action, link) {
            (LinkAction::Dial(member, _, done), _) => match cluster.dial(node, member) {
                Some(link) => {
                    process.connections.insert(link, id);
                    self.finish(cluster, node, AT_ONCE, done, Ok(()));
                }
                None => {
                    let delay = self.delay(CONNECT_TIMEOUT);
                    self.finish(cluster, node, delay, done, Err(DialError::Unreachable));
                }
            },
            (LinkAction::Send(body), Some(link)) => cluster.send_control(node, link, body),
            (LinkAction::Admit, Some(link)) => cluster.admit_connection(node, link),
            (LinkAction::Close, Some(link)) => cluster.close_connection(node, link),
            (_, None) => {}
        }
    }

    /// A graceful shutdown takes a moment, and so does the start.
    fn restart(&mut self, cluster: &mut Cluster, node: NodeId) {
        cluster.count("turn in a rolling restart");
        cluster.annotate(Some(node), || "agrees to restart".into());
        self.host(node).is_restarting = true;
        let shutdown = self.delay(Duration::from_millis(1_300));
        self.later(cluster, node, shutdown, move |site, cluster| {
            cluster.switch_off(node);
            let pause = site.delay(Duration::from_secs(2));
            site.after(cluster, pause, move |site, cluster| {
                site.switch_on(cluster, node);
                Ok(())
            });
            Ok(())
        });
    }

    pub(super) fn switch_on(&self, cluster: &mut Cluster, node: NodeId) {
        if !self.hosts[&node].is_lost {
            cluster.switch_on(node);
        }
    }

    /// A member that becomes a worker discards its log.
    fn switch_role(&mut self, cluster: &mut Cluster, node: NodeId, roster: Roster) -> Checked {
        let is_worker = !cluster.is_worker(node);
        if is_worker {
            super::checks::check_release(cluster, node)?;
        }
        let role = if is_worker { "restart as a worker" } else { "restart as a member" };
        cluster.count(role);
        cluster.annotate(Some(node), || role.into());
        cluster.crash(node, true);
        if is_worker {
            cluster.discard_log(node);
        }
        cluster.set_worker(node, is_worker);
        cluster.store_roster(node, roster);
        cluster.restart(node);
        Ok(())
    }
}
