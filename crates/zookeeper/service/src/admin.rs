//! Serves the routes of ZooKeeper's AdminServer on the admin port. `/commands` lists the commands,
//! `/commands/NAME` runs one, and `POST /commands/snapshot` writes a snapshot to disk.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use quorate_admin::{AdminHandle, Need, Rule, Unavailable, json_response, refuse_backup};
use quorate_contracts::GroupId;
use quorate_runtime::catalog::query::Query;
use quorate_runtime::cluster::users::BACKUP;
use serde_json::json;

use super::commands;
use crate::Status;

/// The commands that reset statistics.
pub(super) const RESETS: [&str; 4] =
    ["/commands/stat_reset", "/commands/srst", "/commands/connection_stat_reset", "/commands/crst"];

macro_rules! rules {
    ($($status:ident)*) => {
        &[
            Rule::any("/commands/snapshot", Need::Grant(BACKUP)),
            Rule::status("/commands"),
            $(Rule::status(concat!("/commands/", stringify!($status))),)*
        ]
    };
}

/// These commands are part of the status. The others name znodes, or reset statistics.
pub(super) const RULES: &[Rule] = rules! {
    configuration conf config connections cons dirs environment env envi hash initial_configuration
    icfg is_read_only isro leader lead monitor mntr observers obsr ruok server_stats srvr stats stat
    system_properties sysp voting_view watch_summary wchs zabstate last_snapshot lsnp
};

/// Builds the AdminServer routes. Taking a snapshot requires the same permission as taking a
/// backup, because a snapshot contains all the data.
pub(super) fn routes(may_back_up: bool) -> Router<AdminHandle> {
    let snapshot = if may_back_up { post(take_snapshot) } else { post(refuse_backup) };
    Router::new()
        .route("/commands", get(async || commands::index()))
        .route("/commands/snapshot", snapshot)
        .route("/commands/{name}", get(give_command))
}

/// The name of an AdminServer command.
pub(super) struct Command(pub(super) String);

impl Query for Command {
    type Answer = String;
}

async fn give_command(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
) -> Result<Response, Unavailable> {
    let text = if commands::LAST_SNAPSHOT.contains(&&*name) {
        commands::last_snapshot(&admin.status().await?, admin.log()).to_string()
    } else {
        admin.query(GroupId::COORDINATION, Command(name)).await?.ok_or(Unavailable)?
    };
    Ok(json_response(StatusCode::OK, text))
}

/// Implements the AdminServer's `snapshot` command, without the option to stream the snapshot.
async fn take_snapshot(State(admin): State<AdminHandle>) -> Result<Response, Unavailable> {
    if let Err(behind) = admin.catch_up(crate::DESCRIPTOR.name).await? {
        return Ok(behind.into_response());
    }
    let path = admin.take_snapshot(GroupId::COORDINATION).await?;
    let bytes = path.metadata().map_or(0, |file| file.len());
    let zxid = admin.status().await?.services.get::<Status>().snapshot_zxid.clone();
    let text =
        json!({ "command": "snapshot", "error": null, "last_zxid": zxid, "snapshot_size": bytes });
    Ok(json_response(StatusCode::OK, text))
}
