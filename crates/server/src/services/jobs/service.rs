//! Plugs the job service into the node. The service has no port of its own.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use axum::Router;
use quorate_jobs::{Jobs, Server};

use super::front::{GROUP, JobsFront};
use super::routes;
use super::worker::{Command, LANE, WorkerThread};
use crate::admin::{AdminHandle, Metrics, NodeStatus};
use crate::config::{ConfigError, ServeConfig};
use crate::dashboard::Page;
use crate::data_dir::random_u64;
use crate::inbox::RequestQueue;
use crate::node::ServeError;
use crate::services::{
    LocalFuture, OpenContext, Running, Service, ServicesConfig, Start, StartContext,
};

pub(crate) struct JobService;

impl Service for JobService {
    fn name(&self) -> &'static str {
        "jobs"
    }

    /// The group runs even on nodes where the service is disabled, because every member must host
    /// it. The group hibernates while it is not in use.
    fn open(&self, _: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        Ok(Some(Box::new(start)))
    }

    fn check(&self, config: &ServeConfig) -> Result<(), ConfigError> {
        config.services.jobs.check()
    }

    fn resolve(&self, config: &mut ServicesConfig, directory: &Path) {
        config.jobs.resolve(directory);
    }

    fn admin_routes(&self, may_back_up: bool) -> Router<AdminHandle> {
        routes::router(may_back_up)
    }

    fn page(&self) -> Option<&'static Page> {
        Some(&Page {
            name: "jobs",
            title: "Jobs",
            html: include_str!("dashboard/jobs.html"),
            script: include_str!("dashboard/jobs.js"),
        })
    }
}

fn start(node: &mut StartContext<'_>) -> Result<Box<dyn Running>, ServeError> {
    let (queue, session) = (RequestQueue::new(GROUP, node.inbox.clone()), random_u64()?);
    let worker = Rc::new(WorkerThread::new(node, session, queue.clone())?);
    let for_lane = worker.clone();
    node.lanes.open(LANE, move |_, channel| for_lane.order(Command::Serve(Box::new(channel))));
    let config = &node.config.services.jobs;
    let (slots, worker_timeout) =
        (config.slots.unwrap_or(0), Duration::from_millis(config.worker_timeout_ms));
    let server =
        Server::new(quorate_jobs::Config { node: node.node(), session, slots, worker_timeout });
    node.groups.host(
        (GROUP, None),
        (Jobs::default(), server),
        JobsFront::new(queue, worker, config.slots),
    )?;
    Ok(Box::new(Open))
}

struct Open;

impl Running for Open {
    fn add_metrics<'a>(
        &'a self,
        node: &'a NodeStatus,
        out: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async { node.services.jobs.add_metrics(out) })
    }
}
