//! Deletes expired objects and abandoned uploads. Only the masters' leader does, although it would
//! be harmless if several nodes did.

use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_runtime::level::USERS_AND_OBJECTS;

use super::exchange::Names;
use crate::http::Api;

pub(crate) async fn expire_regularly(api: Rc<Api>, node: NodeId, pause: Duration) {
    loop {
        tokio::time::sleep(pause).await;
        let is_leader = api.data_path.shared.activity().leader == Some(node);
        if is_leader
            && api.reaches(USERS_AND_OBJECTS).await
            && let Err(error) = quorate_s3::expire(&Names::new(&api)).await
        {
            tracing::warn!(
                error = error.message,
                "some expired objects remain until the next search"
            );
        }
    }
}
