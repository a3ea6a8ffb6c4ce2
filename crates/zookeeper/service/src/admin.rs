//! Serves the routes of ZooKeeper's AdminServer on the admin port.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use quorate_admin::{AdminHandle, ApiError, Serve, json_response};
use quorate_contracts::GroupId;
use quorate_contracts::admin::{Effect, Need, Route};
use quorate_runtime::catalog::query::Query;
use quorate_runtime::cluster::users::{ADMIN, BACKUP, STATUS};
use serde_json::json;

use super::commands;
use crate::Status;

/// Defines routes for individual commands of [`COMMAND`], each with its own grant and effect.
macro_rules! commands {
    ($grant:ident, $effect:ident: $($name:ident)*) => {
        &[$(&Route {
            method: "GET",
            path: concat!("/commands/", stringify!($name)),
            need: Need::Grant($grant),
            effect: Effect::$effect,
            summary: "",
        }),*]
    };
}

/// The commands that reset statistics.
pub(super) const RESETS: &[&Route] =
    commands!(ADMIN, Change: stat_reset srst connection_stat_reset crst);

/// The commands for which the grant `status` is enough. The others reveal znode paths, or reset statistics.
pub(super) const STATUS_COMMANDS: &[&Route] = commands! {
    STATUS, Status:
    configuration conf config connections cons dirs environment env envi hash initial_configuration
    icfg is_read_only isro leader lead monitor mntr observers obsr ruok server_stats srvr stats stat
    system_properties sysp voting_view watch_summary wchs zabstate last_snapshot lsnp
};

quorate_contracts::admin_routes! {
    pub(super) const ROUTES;
    /// A page of links to the commands of ZooKeeper 3.9's AdminServer.
    INDEX = GET "/commands", Grant(STATUS), Status;
    /// Runs a command. The grant `status` is enough unless it names znodes or resets statistics.
    COMMAND = GET "/commands/{name}", Grant(ADMIN), Read;
    /// Writes a snapshot of the znodes to disk.
    SNAPSHOT = POST "/commands/snapshot", Grant(BACKUP), Change;
}

pub(super) fn routes() -> Router<AdminHandle> {
    Router::new().serve(INDEX, async || commands::index()).serve(COMMAND, give_command)
}

/// Taking a snapshot requires the same permission as taking a backup, because a snapshot contains all
/// the data.
pub(super) fn backup_routes() -> Router<AdminHandle> {
    Router::new().serve(SNAPSHOT, take_snapshot)
}

/// The name of an AdminServer command.
pub(super) struct Command(pub(super) String);

impl Query for Command {
    type Answer = String;
}

async fn give_command(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let text = if commands::LAST_SNAPSHOT.contains(&&*name) {
        commands::last_snapshot(&admin.status().await?, admin.log()).to_string()
    } else {
        admin.query(GroupId::COORDINATION, Command(name)).await?.ok_or_else(ApiError::unanswered)?
    };
    Ok(json_response(StatusCode::OK, text))
}

/// Implements the AdminServer's `snapshot` command, without the option to stream the snapshot.
async fn take_snapshot(State(admin): State<AdminHandle>) -> Result<Response, ApiError> {
    admin.catch_up(crate::DESCRIPTOR.name).await?;
    let path = admin.take_snapshot(GroupId::COORDINATION).await?;
    let bytes = path.metadata().map_or(0, |file| file.len());
    let zxid = admin.status().await?.services.get::<Status>().snapshot_zxid.clone();
    let text =
        json!({ "command": "snapshot", "error": null, "last_zxid": zxid, "snapshot_size": bytes });
    Ok(json_response(StatusCode::OK, text))
}
