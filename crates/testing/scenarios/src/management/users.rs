//! Users who are created and removed, and who log in at every node.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_controller::stored::{put, users};
use quorate_manager::Node;
use quorate_roster::users::User;
use quorate_roster::users::lease::{LEASE, Verdict};
use quorate_roster::{RecordEdit, Records, Section};
use quorate_sim::Cluster;

use super::authority::Authority;
use super::plan::Request;
use super::site::Site;
use crate::report::ensure;
use crate::simulation::Checked;

/// No name is used twice, so a request that takes effect late cannot bring a user back.
#[derive(Default)]
pub(super) struct Users {
    named: u64,
    /// The acknowledged creations and removals.
    added: Vec<String>,
    removed: BTreeSet<String>,
}

impl Users {
    /// Whether a login could find a user that is gone, or soon will be.
    pub(super) fn are_in_use(&self) -> bool {
        self.named > 0
    }
}

pub(super) fn application_user(name: &str, authority: Authority, from: &Records) -> RecordEdit {
    let user = User {
        name: name.into(),
        number: 0,
        grants: [].into(),
        credentials: vec![authority.credential(format!("{name} {}", authority.issuer()), u64::MAX)],
        ..User::default()
    };
    put(from, Section::USERS, name, &user)
}

impl Site {
    pub(super) fn add_user(&mut self, cluster: &mut Cluster, at: NodeId) {
        let Some(authority) = Authority::read(cluster.records(at)) else { return };
        self.operator.users.named += 1;
        let name = format!("user{}", self.operator.users.named);
        let edit = application_user(&name, authority, cluster.records(at));
        let add = async |node: &Node| node.commit(vec![edit]).await;
        self.request(cluster, at, add, |site, cluster, result| {
            if result.is_ok() {
                cluster.count(Request::AddUser.name());
                site.operator.users.added.push(name);
            }
            Ok(())
        });
    }

    pub(super) fn remove_user(&mut self, cluster: &mut Cluster, at: NodeId) {
        let is_known = |name: &mut String| cluster.records(at).get(Section::USERS, name).is_some();
        let Some(name) = self.operator.users.added.pop_if(is_known) else { return };
        let edit = cluster.records(at).delete(Section::USERS, &name);
        let remove = async |node: &Node| node.commit(vec![edit]).await;
        self.request(cluster, at, remove, move |site, cluster, result| {
            if result.is_err() {
                return Ok(());
            }
            cluster.count(Request::RemoveUser.name());
            cluster.annotate(Some(at), || format!("has removed {name}"));
            site.operator.users.removed.insert(name);
            site.ids().into_iter().try_for_each(|node| site.log_in(cluster, node))
        });
    }

    /// Gives the users credentials from the CA that signs.
    pub(super) fn renew_users(&mut self, cluster: &mut Cluster, at: NodeId) {
        self.update(cluster, at, Request::RenewUsers, |records| {
            let Some(authority) = Authority::read(records) else { return Ok(Vec::new()) };
            let is_due =
                |it: &User| it.host().is_none() && it.credentials[0].issuer != authority.issuer();
            let due = users(records).filter(is_due);
            Ok(due.map(|user| application_user(&user.name, authority, records)).collect())
        });
    }

    /// Makes all removed users try to log in at a node. The node decides at once while it holds a lease, and
    /// otherwise after a check.
    pub(super) fn log_in(&mut self, cluster: &mut Cluster, at: NodeId) -> Checked {
        if !cluster.is_awake(at) || !cluster.are_records_usable(at) {
            return Ok(());
        }
        let removed = self.operator.users.removed.clone();
        let judge = move |cluster: &mut Cluster| {
            cluster.count("login");
            let known =
                removed.iter().find(|it| cluster.records(at).get(Section::USERS, it).is_some());
            ensure(known.is_none(), "no removed user gets in", || format!("{at} admits {known:?}"))
        };
        let began = cluster.clock(at);
        if self.process(at).is_some_and(|it| began < it.lease_until) {
            return judge(cluster);
        }
        self.request(
            cluster,
            at,
            async |node| node.check_users().await,
            move |site, cluster, verdict| {
                if verdict == Verdict::Current
                    && let Some(process) = site.process(at)
                {
                    process.lease_until = began + LEASE;
                    judge(cluster)?;
                }
                Ok(())
            },
        );
        Ok(())
    }
}
