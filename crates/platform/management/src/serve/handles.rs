//! The handles that the parts of a starting node share, and the parts that are made from them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::NodeId;
use quorate_controller::RunId;
use quorate_node::MembershipTracker;
use quorate_roster::{Registration, Roster};
use quorate_runtime::budget::Budgets;
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::cluster::records::{ClusterRecords, Requests};
use quorate_runtime::cluster::views::ViewService;
use quorate_runtime::config::{MemberAddress, NodeConfig};
use quorate_runtime::disk::DataDir;
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{GroupBuilder, Inbox, Incoming, Peers};
use quorate_runtime::members::{Certified, Connector, Lane, Lanes, Links, Members, Traffic};
use quorate_runtime::os::random_u64;
use quorate_runtime::service::{Services, StartContext};
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use tokio::sync::{Notify, watch};

use super::{Opened, Setup, silence};
use crate::calls::{CALLS, Calls, Handlers, MemberClient, Reporter};
use crate::parts;
use crate::records::{self, RecordsDriver};
use crate::roles::{self, OwnSkips, Restarter, Roles};
use crate::workers::{Admission, Uplinks, keep_registered};

pub(super) struct Handles<'a> {
    setup: &'a Setup<'a>,
    data_dir: &'a Rc<DataDir>,
    roster: Roster,
    budgets: Budgets,
    level: ClusterLevel,
    run: RunId,
    pub(super) client: MemberClient,
    pub(super) reporter: Reporter,
    pub(super) membership: MembershipHandle,
    pub(super) connector: Connector,
    pub(super) links: Links,
    pub(super) records: ClusterRecords,
}

impl<'a> Handles<'a> {
    /// Also starts the tasks that keep the data directory's small files up to date.
    pub(super) fn new(
        setup: &'a Setup<'a>,
        data_dir: &'a Rc<DataDir>,
        opened: &Opened<'_>,
        roster: Roster,
        waker: &Arc<Notify>,
    ) -> Result<Self, ServeError> {
        let &Setup { config, catalog, .. } = setup;
        let known = &opened.known;
        known.list(&roster);
        spawn_local(records::fall_back(known.clone()));
        let inbox = Inbox::new(waker.clone());
        let client = MemberClient {
            own: config.node,
            catalog,
            members: known.clone(),
            inbox: inbox.clone(),
            certificates: opened.certificates.clone(),
            users: opened.users.clone(),
            malformed: Rc::default(),
            calls: inbox.requests(CALLS),
            relay: Rc::default(),
        };
        let run = RunId(random_u64()? | 1);
        let level = crate::level::start(data_dir, client.clone())?;
        if let Some(interval) = config.digest_interval() {
            inbox.push(Incoming::CompareDigests(interval));
        }
        let recording = parts::keep_recorded(data_dir.clone(), !config.is_worker());
        spawn_essential("data directory record", recording);
        let connector = Connector::new(data_dir, opened.auth.clone());
        crate::addresses::follow_moves(data_dir.path(), connector.moves().clone(), known.watch())?;
        let ask_address = client.clone().into_ask_address();
        Ok(Self {
            setup,
            data_dir,
            roster,
            budgets: opened.budgets.clone(),
            level,
            run,
            reporter: Reporter::new(client.clone(), run.0),
            membership: MembershipHandle::new(inbox, catalog, opened.own, ask_address),
            client,
            connector,
            links: Links::default(),
            records: opened.records.0.clone(),
        })
    }

    /// What the services start with. The caller sets the disk's gauge.
    pub(super) fn start_context<'b>(&'b self, groups: GroupBuilder<'b>) -> StartContext<'b> {
        let &Setup { config, catalog, ref settings, .. } = self.setup;
        let MemberClient { members, inbox, users, .. } = &self.client;
        StartContext {
            config,
            settings,
            catalog,
            data_dir: self.data_dir,
            roster: &self.roster,
            groups,
            placement: members.watch(),
            budgets: &self.budgets,
            inbox,
            membership: &self.membership,
            records: self.records.clone(),
            users: users.clone(),
            level: self.level.clone(),
            disk: Default::default(),
            views: ViewService::new(config.node, inbox, users.clone()),
            exports: Default::default(),
            published: Default::default(),
            lanes: Lanes::default(),
            links: self.links.clone(),
            connector: self.connector.clone(),
            certified: config.managed.then(|| Certified::start(members)),
        }
    }

    pub(super) fn start_roles(
        &self,
        services: &Services,
        restarter: Rc<Restarter>,
        skips: OwnSkips,
    ) -> Rc<Roles> {
        let parts = roles::Parts {
            client: self.client.clone(),
            membership: self.membership.clone(),
            services: services.clone(),
            links: self.links.clone(),
            level: self.level.clone(),
            moves: self.connector.moves().clone(),
            cluster: self.data_dir.identity().cluster,
            run: self.run,
            restarter,
            skips,
        };
        Roles::start(self.setup.config, &self.setup.cluster_settings, parts)
    }

    /// The calls between nodes, with their handlers.
    pub(super) fn start_calls(
        &self,
        services: &Services,
        roles: &Rc<Roles>,
        requests: Requests,
    ) -> Calls {
        let records = RecordsDriver {
            client: self.client.clone(),
            membership: self.membership.clone(),
            links: self.links.clone(),
            is_worker: self.setup.config.is_worker(),
        };
        let handlers = Handlers {
            roles: roles.clone().handler(),
            records: records.start(requests),
            prepare: crate::calls::users::preparer(services.clone()),
        };
        Calls::new(
            self.client.calls.clone(),
            self.reporter.clone(),
            handlers,
            &self.links,
            self.run.0,
        )
    }

    /// A worker's links to the voters.
    pub(super) fn uplinks(
        &self,
        registration: watch::Receiver<Registration>,
        refusals: Rc<RefCell<BTreeMap<NodeId, String>>>,
    ) -> Uplinks {
        Uplinks {
            registration,
            connector: self.connector.on_lane(Lane::LINK),
            known: self.client.members.clone(),
            links: self.links.clone(),
            data_dir: self.data_dir.clone(),
            refusals,
        }
    }

    /// Lets a voter accept the links of workers.
    pub(super) fn admit_workers(&self, lanes: &mut Lanes) {
        let admission = Admission::start(
            self.client.members.clone(),
            self.links.clone(),
            self.data_dir.is_migrated(),
            self.membership.clone(),
        );
        lanes.open(Lane::LINK, move |worker, channel| {
            if let Ok(channel) = channel.attach() {
                spawn_local(admission.clone().serve(worker, channel));
            }
        });
    }

    /// Keeps a voter's row in the placement table up to date.
    pub(super) fn stay_registered(
        &self,
        registration: watch::Receiver<Registration>,
        groups: &GroupBuilder<'_>,
    ) {
        let registering = keep_registered(
            self.client.own,
            registration,
            groups.rows.clone(),
            self.client.members.watch(),
            self.data_dir.has_joined(),
            self.membership.clone(),
        );
        spawn_essential("registration", registering);
    }

    /// Begins to connect to the members. Also returns what follows the roster's changes.
    pub(super) fn dial_members(
        &self,
        own: &MemberAddress,
        traffic: Traffic,
    ) -> io::Result<(Members, Peers, MembershipTracker)> {
        let &Setup { config, catalog, .. } = self.setup;
        let connector = self.connector.clone();
        let members =
            Members::new(connector, silence(config), is_adaptive(config), random_u64()?, traffic)
                .within(self.budgets.buffers());
        let peers = Peers::new(
            own.clone(),
            catalog,
            self.membership.queue.clone(),
            self.data_dir.clone(),
            self.client.members.clone(),
        );
        // A worker has no groups to adjust to the roster, and no connections to members but its links.
        let roster = if config.is_worker() { Roster::default() } else { self.roster.clone() };
        peers.begin(&roster, &members);
        Ok((members, peers, MembershipTracker::new(config.node, roster)))
    }
}

/// Whether adaptive failure detection is on. Setting a custom election timeout turns it off, unless
/// the operator enables it explicitly.
fn is_adaptive(config: &NodeConfig) -> bool {
    let is_default = silence(config) == quorate_raft::Timing::default().election_min;
    config.adaptive_failure_detection.unwrap_or(is_default)
}
