//! Hosts that join with a token. Like `quorate join`, each repeats its request until a node admits or refuses it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_controller::joining::{Enrolled, JoinRole, Replaces, Shape, Terms};
use quorate_manager::Node;
use quorate_manager::enrolment::{Admission, EnrolError, JoinRequest, join_statement};
use quorate_roster::{Change, Edit, Records, Roster, Section};
use quorate_sim::Cluster;

use super::authority::{Authority, Certificate, DAY_S, sign, token_key};
use super::host::{Host, applicant};
use super::operator::pick;
use super::plan::Request;
use super::site::{CLUSTER, Site};
use super::users::application_user;
use crate::report::ensure;
use crate::roster::FOUNDERS;
use crate::simulation::Checked;

/// A host that gets no answer asks another node after this time.
const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(12);

/// A token whose creation has been acknowledged.
struct Token {
    uses: u32,
    expires_unix_s: u64,
    /// The number of hosts that have tried it, and the number that it has admitted.
    tried: u32,
    admitted: u32,
}

/// A host that has no id yet.
struct Joiner {
    token: usize,
    replaces: Option<NodeId>,
    /// Whether its token had expired before its first request.
    is_late: bool,
    /// The time of its latest request, while that has no answer.
    asked_at: Option<Time>,
}

#[derive(Default)]
pub(super) struct Joins {
    tokens: Vec<(String, Token)>,
    joiners: BTreeMap<u64, Joiner>,
    keys: u64,
}

impl Joins {
    pub(super) fn is_idle(&self) -> bool {
        self.joiners.is_empty()
    }

    pub(super) fn give_up(&mut self) {
        self.joiners.clear();
    }
}

impl Site {
    /// The records with which `init` and some joins would have left the cluster.
    pub(super) fn first_records(&self, cluster: &Cluster) -> Change {
        let none = Records::default();
        let shape = Shape { voters: FOUNDERS as usize, services: None, began_empty: false };
        let node = |(id, host): (&NodeId, &Host)| {
            let enrolled = Enrolled {
                applicant: host.applicant.clone(),
                pending: (id.0 > FOUNDERS).then_some(JoinRole::Worker),
                joined_unix_s: self.unix_s(cluster),
                cluster: CLUSTER,
            };
            enrolled.add(&none, *id)
        };
        let mut edits = Vec::from_iter(self.hosts.iter().flat_map(node));
        edits.extend(Authority::FIRST.edits(&none));
        edits.extend([shape.store(&none), application_user("app", Authority::FIRST, &none)]);
        Change { from: None, edit: Edit::Records(edits) }
    }

    pub(super) fn invite(&mut self, cluster: &mut Cluster, at: NodeId, random: &mut Random) {
        let secret = format!("{:x}", random.next_u64());
        let role = pick(random, &[JoinRole::Auto, JoinRole::Voter, JoinRole::Worker])
            .expect("there are roles");
        let uses = random.between(1, 3) as u32;
        let valid_s = if random.chance_ppm(300_000) { 3 } else { DAY_S };
        let expires_unix_s = self.unix_s(cluster) + valid_s;
        // Skip a node with a wrong clock. If it is partitioned, it would use that clock for the token's
        // expiry.
        if self.hosts[&at].clock_error_s > 0 {
            return;
        }
        let key = token_key(&secret);
        let terms = Terms { role, uses: Some(uses), valid_s: Some(valid_s) };
        let invite = async move |node: &Node| node.invite(&key, terms, None).await;
        let joins_at_once = random.chance_ppm(500_000);
        self.request(cluster, at, invite, move |site, cluster, result| {
            if result.is_ok() {
                cluster.count(Request::Invite.name());
                let token = Token { uses, expires_unix_s, tried: 0, admitted: 0 };
                site.operator.joins.tokens.push((secret, token));
                if joins_at_once {
                    site.add_joiner(cluster, None);
                }
            }
            Ok(())
        });
    }

    /// Lets a further host try the last token, while the cluster has servers left for it.
    pub(super) fn add_joiner(&mut self, cluster: &mut Cluster, replaces: Option<NodeId>) {
        let unix_s = self.unix_s(cluster);
        let reserved = usize::from(self.operator.replaces && replaces.is_none());
        let joins = &mut self.operator.joins;
        let Some((_, token)) = joins.tokens.last_mut() else { return };
        let taken = self.hosts.len() + joins.joiners.len() + reserved;
        if taken >= cluster.ids().len() || self.calm.is_some() {
            return;
        }
        token.tried += 1;
        let is_late = unix_s > token.expires_unix_s + 1;
        joins.keys += 1;
        let key = 100 + joins.keys;
        joins.joiners.insert(
            key,
            Joiner { token: joins.tokens.len() - 1, replaces, is_late, asked_at: None },
        );
        self.keep_joining(cluster, key);
    }

    fn keep_joining(&mut self, cluster: &mut Cluster, key: u64) {
        let mut random = self.random.derive(&format!("joiner {key} at {}", cluster.now()));
        let at = self.any_node(cluster, &mut random);
        let Some(joiner) = self.operator.joins.joiners.get_mut(&key) else { return };
        if let Some(at) = at
            && joiner.asked_at.is_none_or(|it| it + TIMEOUT <= cluster.now())
        {
            let since = cluster.now();
            joiner.asked_at = Some(since);
            let secret = self.operator.joins.tokens[joiner.token].0.clone();
            let applicant = applicant(key, format!("h{key}"));
            let signature = sign(&applicant.public_key, &join_statement(&applicant));
            let replaces = joiner.replaces.map_or(Replaces::Nothing, Replaces::Node);
            let join = async move |node: &Node| {
                // The host sends its secret only to a node that proves that it already knows the secret.
                if node.records_for_token(&secret).await?.get(Section::TOKENS, &secret).is_none() {
                    return Err(EnrolError::Denied("the node does not know the token".into()));
                }
                node.join(JoinRequest { secret, applicant, replaces, signature }).await
            };
            self.request(cluster, at, join, move |site, cluster, answer| {
                site.take_answer(cluster, key, (at, since), answer)
            });
        }
        self.after(cluster, RETRY, move |site, cluster| {
            site.keep_joining(cluster, key);
            Ok(())
        });
    }

    fn take_answer(
        &mut self,
        cluster: &mut Cluster,
        key: u64,
        (at, since): (NodeId, Time),
        answer: Result<Admission, EnrolError>,
    ) -> Checked {
        let unix_s = self.unix_s(cluster);
        let joins = &mut self.operator.joins;
        let Some(mut joiner) = joins.joiners.remove(&key) else { return Ok(()) };
        let (_, token) = &mut joins.tokens[joiner.token];
        let Admission { node, placement, certificates, .. } = match answer {
            Ok(admission) => admission,
            Err(EnrolError::Unavailable(_)) => {
                joiner.asked_at = None;
                joins.joiners.insert(key, joiner);
                return Ok(());
            }
            Err(error) => {
                cluster.annotate(Some(at), || format!("refuses a host: {error}"));
                let are_clocks_right = self.skipped_s == 0 && self.hosts[&at].clock_error_s == 0;
                let is_valid = token.tried <= token.uses && unix_s < token.expires_unix_s;
                let must_pass = is_valid && are_clocks_right && joiner.replaces.is_none();
                return ensure(!must_pass, "a valid token is never refused", || {
                    format!("{at} says: {error}")
                });
            }
        };
        token.admitted += 1;
        ensure(
            token.admitted <= token.uses,
            "a token admits only as many hosts as it says",
            || format!("{node} is one too many"),
        )?;
        ensure(!joiner.is_late, "an expired token admits nobody", || format!("{node} has joined"))?;
        ensure(!self.hosts.contains_key(&node), "no id is given out twice", || {
            format!("two hosts have the id {node}")
        })?;
        cluster
            .count(if joiner.replaces.is_some() { Request::Replace } else { Request::Join }.name());
        if let Some(dead) = joiner.replaces.filter(|it| !self.hosts[it].is_lost) {
            self.check_replaced(since, at, dead)?;
        }
        if cluster.ids().contains(&node) {
            cluster.annotate(Some(node), || "has joined".into());
            let mut configured = Roster { members: placement.roster.members, ..Roster::default() };
            configured.members.retain(|_, member| member.votes);
            cluster.store_roster(node, configured.clone());
            let applicant = applicant(key, format!("h{key}"));
            let host = Host::new(
                applicant,
                Certificate::of(&certificates),
                configured,
                self.operator.build(),
            );
            self.hosts.insert(node, host);
            if self.random.chance_ppm(700_000) {
                cluster.switch_on(node);
            }
        }
        Ok(())
    }
}
