//! MinIO's health checks, which Compose files, load balancers and `mc ready` wait for. They need no
//! key, and a signed request for the same path still reaches the bucket `minio`.

use quorate_namespace::objects::ObjectQuery;

use crate::error::{Code, Result, ensure};
use crate::host::{ObjectStore, ask};
use crate::request::Request;
use crate::response::{Response, empty};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// The node runs.
    Live,
    /// The node reaches a majority of the voters.
    Ready,
}

impl Check {
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let check = match request.path.strip_prefix("/minio/health/")? {
            "live" => Self::Live,
            "ready" | "cluster" | "cluster/read" => Self::Ready,
            _ => return None,
        };
        let is_signed = request.header("authorization").is_some()
            || request.parameter("X-Amz-Algorithm").is_some()
            || request.parameter("AWSAccessKeyId").is_some();
        let is_read = matches!(request.method.as_str(), "GET" | "HEAD");
        (is_read && !is_signed && !request.is_virtual).then_some(check)
    }

    pub(crate) async fn answer(
        self,
        store: &impl ObjectStore,
        request: &Request,
    ) -> Result<Response> {
        ensure!(
            matches!(request.parameter("maintenance"), None | Some("false")),
            NotImplemented,
            "The check whether a node may be stopped is not supported; use quorate restart"
        );
        if self == Self::Ready
            && let Err(error) = ask(store, "", ObjectQuery::Bucket).await
            && error.code != Code::NoSuchBucket
        {
            return Err(error);
        }
        Ok(empty(200))
    }
}
