//! The state shared by all request handlers, and the methods that they use to call the master.

use std::rc::Rc;

use quorate_files::{Error, Health};
use quorate_namespace::{Answer, Edit, Outcome, Query};
use quorate_runtime::net::Limit;
use quorate_webhdfs::{Response, Settings};
use tokio::sync::Semaphore;

use super::access::Access;
use super::connections::TOO_MANY;
use crate::config::Config;
use crate::data_path::DataPath;

/// The memory budget for request bodies that are still being received.
const RECEIVING_BYTES_MAX: usize = 512 << 20;

/// A handler's result. The error value is the HTTP response to send.
pub(super) type HandlerResult<T> = Result<T, Response>;

pub(crate) struct Api {
    pub(super) data_path: Rc<DataPath>,
    pub(super) access: Access,
    pub(super) settings: Settings,
    /// The connection limit, which the ports share.
    pub(super) limit: Limit,
    /// The memory budget for request bodies, with one permit per byte.
    pub(super) receiving: Semaphore,
}

impl Api {
    pub(crate) fn new(data_path: Rc<DataPath>, access: Access, config: &Config) -> Rc<Self> {
        let (settings, limit) =
            (config.settings(), Limit::refusing(config.connections_max, TOO_MANY));
        let receiving = Semaphore::new(RECEIVING_BYTES_MAX);
        Rc::new(Self { data_path, access, settings, limit, receiving })
    }

    pub(super) async fn query(
        &self,
        query: Query,
    ) -> HandlerResult<Result<Answer, quorate_namespace::Error>> {
        self.data_path.query(query).await.map_err(error_response)
    }

    /// Runs the query in `next`, if there is one, and replaces it with the query for the following
    /// page.
    pub(super) async fn next_page(
        &self,
        next: &mut Option<Query>,
    ) -> HandlerResult<Option<Answer>> {
        let Some(query) = next.take() else { return Ok(None) };
        let answer = self.query(query.clone()).await??;
        *next = query.next_page(&answer);
        Ok(Some(answer))
    }

    pub(super) async fn edit(&self, edit: Edit) -> HandlerResult<Outcome> {
        self.data_path.change(edit).await.map_err(error_response)
    }

    pub(super) async fn health(&self) -> HandlerResult<Health> {
        self.data_path.health().await.map_err(error_response)
    }
}

/// Converts an error into a response. Status 503 makes clients retry, possibly on another node,
/// whereas status 403 makes them give up.
pub(super) fn error_response(error: Error) -> Response {
    match error {
        Error::Unknown | Error::NoLeader | Error::Busy | Error::Interrupted => {
            Response::unavailable(&error.to_string())
        }
        Error::TooLarge | Error::TooFewServers { .. } | Error::NoSpace | Error::Unreadable(_) => {
            Response::refused(&error.to_string())
        }
    }
}
