//! The interface between a node and its services.

mod context;
mod traits;

use std::io;
use std::rc::Rc;

use quorate_contracts::NodeId;

use crate::catalog::edits::{Author, EditError, EditResult, read_edit};
use crate::error::ServeError;
use crate::status::{Metrics, NodeStatus};

pub use crate::threads::tasks::LocalFuture;
pub use context::{OpenContext, Start, StartContext};
pub use quorate_roster::Departure;
pub use traits::{ChartMetric, Holding, Intent, NodeService, Running};

/// The services that have started.
#[derive(Clone)]
pub struct Services {
    running: Rc<[Box<dyn Running>]>,
    names: Rc<[&'static str]>,
    /// The handles that the services offer, by type.
    pub exports: hyper::http::Extensions,
}

impl Services {
    /// Starts the services whose ports are open.
    pub fn start(
        opened: Vec<(&'static str, Start)>,
        node: &mut StartContext<'_>,
    ) -> Result<Self, ServeError> {
        let start = |(service, start): (_, Start)| {
            node.groups.service = service;
            start(node)
        };
        let names = opened.iter().map(|(name, _)| *name).collect();
        let running = opened.into_iter().map(start).collect::<Result<_, _>>()?;
        Ok(Self { running, names, exports: node.exports.clone() })
    }

    /// The service with this name, unless it is off.
    pub fn get(&self, name: &str) -> Option<&dyn Running> {
        self.names.iter().position(|it| *it == name).map(|at| &*self.running[at])
    }

    /// Stops accepting clients, and waits until all requests accepted by other threads have reached
    /// the groups' threads.
    pub async fn close(&self) {
        self.running.iter().for_each(|service| service.close());
        for service in &*self.running {
            service.quiesce().await;
        }
    }

    /// Waits briefly for the last replies to be sent.
    pub async fn flush(&self) {
        for service in &*self.running {
            service.flush().await;
        }
    }

    /// Returns the data and work that the services must still move off a draining node.
    pub async fn holdings(&self, node: NodeId) -> Vec<Holding> {
        let mut holdings = Vec::new();
        for service in &*self.running {
            holdings.extend(service.holdings(node).await);
        }
        holdings
    }

    /// Returns the services' answers to [`Running::check_removal`].
    pub async fn losses_by(&self, departure: &Departure) -> Vec<String> {
        let mut losses = Vec::new();
        for service in &*self.running {
            losses.extend(service.check_removal(departure).await);
        }
        losses
    }

    /// Returns the first answer to [`Running::objection`].
    pub async fn objection(&self, intent: Intent<'_>) -> Option<String> {
        for service in &*self.running {
            if let Some(cause) = service.objection(intent).await {
                return Some(cause);
            }
        }
        None
    }

    /// Creates the resources that a user needs in the services that the user is granted.
    pub async fn prepare_for(&self, user: &crate::cluster::users::User) -> io::Result<()> {
        for service in &*self.running {
            service.prepare_for(user).await?;
        }
        Ok(())
    }

    /// Collects the metrics of the services and of the node.
    pub async fn metrics(&self, status: &NodeStatus) -> Metrics {
        let mut metrics = Metrics::default();
        for service in &*self.running {
            service.add_metrics(status, &mut metrics).await;
        }
        metrics.add_node(status);
        metrics
    }

    /// The dashboard's chart metrics of all services.
    pub fn chart_metrics(&self, status: &NodeStatus) -> Vec<ChartMetric> {
        self.running.iter().flat_map(|service| service.chart_metrics(status)).collect()
    }

    /// Applies an edit from the dashboard.
    pub async fn edit(&self, edit: &serde_json::Value, author: &Author) -> EditResult {
        #[derive(serde::Deserialize)]
        struct AnyEdit {
            #[serde(default)]
            act: String,
        }

        let AnyEdit { act } = read_edit(edit)?;
        match self.running.iter().find_map(|service| service.edit(&act, edit, author)) {
            Some(made) => made.await,
            None => Err(EditError::Malformed(format!("no service knows the act `{act}`"))),
        }
    }
}
