//! The handles that the parts of a starting node share, and the parts that are made from them.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::{BUILD_LEVEL, Feature, LOWEST_LEVEL};
use quorate_controller::RunId;
use quorate_manager::inputs::Config;
use quorate_manager::roles::StoredSkips;
use quorate_node::MembershipTracker;
use quorate_roster::{Registration, Roster};
use quorate_runtime::budget::Budgets;
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::cluster::records::{ClusterRecords, Requests};
use quorate_runtime::cluster::views::ViewService;
use quorate_runtime::config::{MemberAddress, NodeConfig};
use quorate_runtime::disk::{DataDir, StoredLevel};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{GroupBuilder, Inbox, Incoming, Peers};
use quorate_runtime::members::{Certified, Connector, Lane, Lanes, Links, Members, Traffic};
use quorate_runtime::os::random_u64;
use quorate_runtime::service::{Services, StartContext};
use quorate_runtime::threads::tasks::spawn_essential;
use tokio::sync::{Notify, watch};

use super::{Exits, Opened, Setup, silence};
use crate::addresses::AddressFiles;
use crate::backups::Site;
use crate::calls::{CALLS, Calls, Handlers, MemberClient, Reporter};
use crate::driver::{ManagerDriver, NodeLookups, Parts};
use crate::enrolment::TlsFolder;
use crate::lending::Lending;
use crate::level::HOLD_FILE;
use crate::parts;

pub(super) struct Handles<'a> {
    setup: &'a Setup<'a>,
    data_dir: &'a Rc<DataDir>,
    roster: Roster,
    budgets: Budgets,
    own: &'a MemberAddress,
    lending: Lending,
    exits: Exits,
    level: watch::Sender<u32>,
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
        opened: &Opened<'a>,
        roster: Roster,
        waker: &Arc<Notify>,
    ) -> Result<Self, ServeError> {
        let &Setup { config, catalog, .. } = setup;
        let known = &opened.known;
        known.list(&roster);
        let inbox = Inbox::new(waker.clone());
        let client = MemberClient {
            own: config.node,
            catalog,
            members: known.clone(),
            inbox: inbox.clone(),
            certificates: opened.certificates.clone(),
            users: opened.users.clone(),
            fetches: Rc::default(),
            malformed: Rc::default(),
            calls: inbox.requests(CALLS),
            relay: Rc::default(),
        };
        let run = RunId(random_u64()? | 1);
        let level = StoredLevel::read(data_dir.path())?.level;
        inbox.push(Incoming::Level(level));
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
            own: opened.own,
            lending: opened.lending.clone(),
            exits: opened.exits.clone(),
            level: watch::Sender::new(level),
            run,
            reporter: Reporter::new(client.clone(), run.0),
            membership: MembershipHandle::new(inbox, catalog, opened.own, ask_address),
            client,
            connector,
            links: Links::default(),
            records: opened.records.0.clone(),
        })
    }

    /// Builds the context that the services start with. The caller sets the disk's gauge.
    pub(super) fn start_context<'b>(&'b self, groups: GroupBuilder<'b>) -> StartContext<'b> {
        let &Setup { config, catalog, ref settings, .. } = self.setup;
        let MemberClient { members, inbox, users, .. } = &self.client;
        let level = ClusterLevel::new(self.level.subscribe());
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
            level: level.clone(),
            disk: Default::default(),
            views: ViewService::new(config.node, inbox, users.clone(), level),
            exports: Default::default(),
            published: Default::default(),
            lanes: Lanes::default(),
            links: self.links.clone(),
            connector: self.connector.clone(),
            certified: config.managed.then(|| Certified::start(members)),
        }
    }

    /// Starts the node's manager. Also returns the endpoint of the calls between nodes.
    pub(super) fn start_manager(
        &self,
        groups: &GroupBuilder<'_>,
        services: &Services,
        published: watch::Receiver<BTreeMap<String, String>>,
        skips: StoredSkips,
        requests: Requests,
    ) -> (Rc<ManagerDriver>, Calls) {
        let &Setup { config, catalog, ref cluster_settings, .. } = self.setup;
        let tls = config.member_tls.as_ref().and_then(|tls| tls.certificate.parent());
        let enrolment = tls.map(|it| TlsFolder(it.to_owned())).zip(AddressFiles::of(config));
        let manager = Config {
            node: config.node,
            cluster: self.data_dir.identity().cluster,
            run: self.run,
            is_worker: config.is_worker(),
            is_enrolled: enrolment.is_some(),
            has_joined: self.data_dir.has_joined(),
            configured: catalog.roster(&config.members),
            groups: groups.rows.clone(),
            build_level: BUILD_LEVEL,
            // Earlier releases refuse the connections of a migrated node.
            worker_level_min: match self.data_dir.is_migrated() {
                true => Feature::SixthRelease.level(),
                false => LOWEST_LEVEL,
            },
            level: *self.level.borrow(),
            holds_level: config.data_dir.join(HOLD_FILE).exists(),
            skips,
            unannounced: enrolment.as_ref().and_then(|(_, files)| files.unannounced()),
        };
        let parts = Parts {
            client: self.client.clone(),
            membership: self.membership.clone(),
            services: services.clone(),
            budgets: self.budgets.clone(),
            lending: self.lending.clone(),
            links: self.links.clone(),
            connector: self.connector.on_lane(Lane::LINK),
            data_dir: self.data_dir.clone(),
            disk_reserve_bytes: config.disk_reserve_bytes(),
            enrolment,
            backups: Site::of(config, self.own),
            check_restart: self.setup.check_restart.clone(),
            registration: self.registration(),
            published,
            level: self.level.clone(),
            refusals: Rc::default(),
            restart: self.exits.restart.clone(),
            new_role: self.exits.new_role.clone(),
        };
        let refusals = parts.refusals.clone();
        let moves = self.connector.moves().clone();
        let lookups = NodeLookups::new(config.node, catalog, moves, cluster_settings);
        let driver = ManagerDriver::start(manager, lookups, parts, requests);
        let callee = driver.clone();
        let handlers = Handlers {
            manager: Rc::new(move |call| {
                Box::pin(callee.run(async |node| node.answer(call).await))
            }),
            prepare: crate::calls::users::preparer(services.clone()),
        };
        let queue = self.client.calls.clone();
        let reporter = self.reporter.clone();
        (driver, Calls::new(queue, reporter, handlers, &self.links, refusals, self.run.0))
    }

    /// Describes this node for the placement table.
    fn registration(&self) -> Registration {
        let &Setup { config, catalog, .. } = self.setup;
        let plan = self.budgets.plan();
        Registration {
            incarnation: self.data_dir.identity().incarnation,
            address: self.own.member.clone(),
            rack: config.rack.clone().unwrap_or_default(),
            services: plan.shares().map(|(service, _)| service.to_owned()).collect(),
            published: catalog.member(self.own).published,
            is_eligible: config.may_become_voter,
            memory_bytes: plan.resources.memory_bytes,
            disk_bytes: plan.resources.disk_bytes.unwrap_or(0),
            build: format!("{}, level {BUILD_LEVEL}", env!("CARGO_PKG_VERSION")),
        }
    }

    /// Starts connecting to the members. Also returns the trackers that apply later changes of the roster.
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
