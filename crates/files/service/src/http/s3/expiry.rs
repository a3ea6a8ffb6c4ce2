//! Deletes expired objects, old versions and abandoned uploads, and advances the clocks of object lock.
//! Only the masters' leader does, although it would be harmless if several nodes did.

use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_namespace::{Answer, Done, Edit, Query};
use quorate_runtime::os::{file_expiry_ms, unix_ms};
use quorate_s3::{Code, Error, ObjectStore, Result};

use super::exchange::NamespaceClient;
use crate::http::Api;

/// A leader's first search begins within this time, so that restarts cannot keep postponing it.
const FIRST_PAUSE_MAX: Duration = Duration::from_secs(300);
/// The steady clocks must advance well within a day, however rare or long the search for expired
/// objects is.
const CLOCK_PAUSE: Duration = Duration::from_secs(3_600);

pub(crate) async fn expire_regularly(api: Rc<Api>, node: NodeId, pause: Duration) {
    let expire = async |names: Expiring<'_>| {
        let result = quorate_s3::expire(&names).await;
        api.data_path.shared.activity().expiry_fails =
            result.as_ref().is_err_and(|it| !it.is_outage());
        result
    };
    let advance = async |names: Expiring<'_>| quorate_s3::advance_clocks(&names).await;
    tokio::join!(
        repeat(&api, node, pause, expire, "some expired objects remain until the next search"),
        repeat(&api, node, pause.min(CLOCK_PAUSE), advance, "a clock of object lock is late"),
    );
}

async fn repeat(
    api: &Rc<Api>,
    node: NodeId,
    pause: Duration,
    search: impl AsyncFn(Expiring<'_>) -> Result<()>,
    warning: &str,
) {
    let mut next_pause = pause.min(FIRST_PAUSE_MAX);
    loop {
        tokio::time::sleep(next_pause).await;
        let is_leader = api.data_path.shared.activity().leader == Some(node);
        api.data_path.shared.activity().expiry_fails &= is_leader;
        if !is_leader || file_expiry_ms().is_none() {
            continue;
        }
        next_pause = pause;
        // Apply `Protect` here too, because a cluster that only receives uploads must also record gaps. After
        // a failure, the next search tries again.
        _ = api.protect(unix_ms().cast_signed()).await;
        if let Err(error) = search(Expiring(NamespaceClient::new(api))).await {
            tracing::warn!(error = error.message, "{warning}");
        }
    }
}

/// The namespace, with the time by which files expire. If the expiry is paused during a search, the
/// search deletes nothing more.
struct Expiring<'a>(NamespaceClient<'a>);

impl ObjectStore for Expiring<'_> {
    fn unix_ms(&self) -> i64 {
        file_expiry_ms().unwrap_or(0)
    }

    fn is_time_agreed(&self) -> bool {
        self.0.is_time_agreed()
    }

    async fn query(&self, query: Query) -> Result<Answer> {
        self.0.query(query).await
    }

    async fn edit(&self, edit: Edit) -> Result<Done> {
        let Some(unix_ms) = file_expiry_ms() else {
            let message = "the cluster's time has jumped".into();
            return Err(Error { code: Code::ServiceUnavailable, message });
        };
        self.0.edit(Edit { unix_ms, ..edit }).await
    }
}
