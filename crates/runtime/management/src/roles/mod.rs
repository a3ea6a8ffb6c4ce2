//! Lets nodes come and go: drains, removes and demotes them for operators, and carries out what
//! `roster::Replacer` decides. A node's own restart in another role is in `workers::switch`.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the calls between nodes, and each member's round once a second |
//! | `operations` | what operators ask for; a worker forwards it to a voter |
//! | `joining` | promotes a node that has joined, and removes the one that it replaces |
//! | `draining` | a drain's progress; keeps leadership off a draining voter |
//! | `replacing` | the system group's leader replaces dead voters and finishes promotions |

mod draining;
mod joining;
mod operations;
mod replacing;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireFormat, wire_format};
use quorate_roster::{Placement, Replacer, Silences};
use quorate_rpc::Outcome;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::level::{ClusterLevel, WORKERS};
use quorate_runtime::members::Links;
use quorate_runtime::membership::MembershipHandle;
use quorate_runtime::service::Services;
use quorate_runtime::tasks::spawn_local;
use serde::Serialize;

use crate::calls::{Handler, MemberClient, MemberRequest};

pub use draining::DrainProgress;
pub use operations::{Operation, OperationError, RoleList};
pub use quorate_roster::REMOVED;

const ROUND: Duration = Duration::from_secs(1);

/// A request about roles from another node.
enum Request {
    /// Returns the member's `roster::Report`.
    Report,
    /// Returns the free bytes on the disk of the data directory.
    FreeDisk,
    /// Returns what a voter knows about a node's holdings, as JSON.
    Holdings(NodeId),
    /// Performs an operation for a worker, and returns the result as JSON.
    Operate(Operation),
}

wire_format!(enum Request {
    1 => Report,
    2 => FreeDisk,
    3 => Holdings(node),
    4 => Operate(operation),
});

/// A node's part in the coming and going of nodes.
pub struct Roles {
    client: MemberClient,
    membership: MembershipHandle,
    services: Services,
    links: Links,
    pub(crate) level: ClusterLevel,
    is_worker: bool,
    /// The configured time after which a dead voter is replaced.
    delay: Option<Duration>,
    data_dir: PathBuf,
    disk_reserve_bytes: u64,
    start: Instant,
    silences: RefCell<Silences>,
}

impl Roles {
    pub(crate) fn start(
        config: &NodeConfig,
        client: MemberClient,
        membership: MembershipHandle,
        services: Services,
        links: Links,
        level: ClusterLevel,
    ) -> Rc<Self> {
        let roles = Rc::new(Self {
            client,
            membership,
            services,
            links,
            level,
            is_worker: config.is_worker(),
            delay: config.replace_dead_voters.delay(),
            data_dir: config.data_dir.clone(),
            disk_reserve_bytes: config.disk_reserve_bytes(),
            start: Instant::now(),
            silences: RefCell::default(),
        });
        if !roles.is_worker {
            spawn_local(roles.clone().run());
        }
        roles
    }

    async fn run(self: Rc<Self>) {
        self.level.reached(WORKERS).await;
        let mut replacer = Replacer::default();
        loop {
            tokio::time::sleep(ROUND).await;
            self.record_silences();
            self.give_up_leadership().await;
            self.replace(&mut replacer).await;
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed()
    }

    fn placement(&self) -> Placement {
        self.client.members.placement()
    }

    /// Returns the function that answers other nodes.
    pub(crate) fn handler(self: Rc<Self>) -> Handler {
        Rc::new(move |body| {
            let roles = self.clone();
            Box::pin(async move {
                let Ok(request) = Request::from_bytes(&body) else {
                    return Outcome::Failed("this build does not know the request".into());
                };
                let stopping = || Outcome::Failed("the node cannot answer at the moment".into());
                roles.answer(request).await.map_or_else(stopping, Outcome::Done)
            })
        })
    }

    async fn answer(&self, request: Request) -> Option<Bytes> {
        match request {
            Request::Report => Some(self.report().await?.to_bytes()),
            Request::FreeDisk => Some(<u64 as WireFormat>::to_bytes(&self.free_disk_bytes()?)),
            Request::Holdings(node) => json(&self.holdings(node).await),
            Request::Operate(_) if self.is_worker => None,
            Request::Operate(operation) => json(&self.perform(operation).await),
        }
    }

    /// Sends a request to other nodes in parallel, and returns the answers that arrive in time.
    async fn ask(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        request: &Request,
        timeout: Duration,
    ) -> BTreeMap<NodeId, Bytes> {
        let ask = |to| (to, self.client.ask(to, MemberRequest::Roles(request.to_bytes()), timeout));
        let asked: Vec<_> =
            nodes.into_iter().filter(|it| *it != self.client.own).map(ask).collect();
        let mut answers = BTreeMap::new();
        for (node, answer) in asked {
            answers.extend(answer.await.ok().and_then(Result::ok).map(|body| (node, body)));
        }
        answers
    }
}

fn json(answer: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(answer).ok().map(Bytes::from)
}
