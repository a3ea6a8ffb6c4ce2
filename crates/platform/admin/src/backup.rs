//! Online backups (ZK-19, KV-8). The node takes a snapshot of one service and sends the file, checksums included.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_contracts::{Export, GroupId};
use quorate_management::api;
use quorate_management::backups::Schedule;
use quorate_management::records::for_backup;
use quorate_management::serve::NodeHandle;
use quorate_runtime::catalog::Backup;
use quorate_runtime::cluster::records::{Records, Section};
use quorate_runtime::cluster::users::{BACKUP, Credential, listed_user};
use quorate_runtime::cluster::views;
use quorate_runtime::config::Caller;
use quorate_runtime::disk::open_pinned;
use quorate_runtime::os::unix_ms;
use quorate_runtime::status::Metrics;
use quorate_runtime::threads::supervision::spawn_temporary_thread;
use quorate_storage::finished_name;
use tokio::sync::mpsc;

use super::bodies::StreamedBody;
use super::catch_up::check_groups;
use super::{AdminHandle, ApiError, Serve, Web};

/// How long to wait for a snapshot. The timeout is long because snapshot writes are throttled to
/// leave disk bandwidth for the log.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The keys of the records with the times of the last backups.
const BEGUN: &str = "begun";
const FINISHED: &str = quorate_management::calls::BACKUP_FINISHED;
pub(super) const OPEN_PORT: &str = "a backup bypasses all access control lists, so it is sent only on loopback, or to an admin of `admin_access`";
const PIECE_BYTES: usize = 256 << 10;
/// How many chunks to read ahead when the client is slower than the disk.
const PIECES_AHEAD: usize = 4;

/// The node's and the services' routes for backups. They refuse all requests unless `may_back_up`.
pub(super) fn routes(web: &[&Web], may_back_up: bool) -> Router<AdminHandle> {
    let own = Router::new()
        .serve(api::SNAPSHOT, give_service)
        .serve(api::PART, crate::part::give)
        .serve(api::RECORDS, read_records)
        .serve(api::BEGIN_BACKUP, give_records)
        .serve(api::FINISH_BACKUP, finish)
        .serve(api::LOAD, crate::load::take_step);
    let routes = web.iter().map(|web| (web.backup_routes)()).fold(own, Router::merge);
    if may_back_up { routes } else { routes.route_layer(from_fn(|_: Request, _: Next| refuse())) }
}

/// The caller of a request with the token of the scheduled backup that is under way. It has only the
/// grant `backup`, and a name that no user can have.
pub(super) fn scheduled_caller(records: &Records, token: &str) -> Option<Caller> {
    let claim = Schedule::read(records).filter(|it| it.accepts(token))?.running?;
    let name = format!("schedule@{}", claim.node);
    Some(Caller::of(&Arc::new(listed_user(&name, vec![BACKUP.into()], Credential::default()))))
}

/// Stores the current time under `key`. The write also serves as a barrier: afterwards, this node has all
/// earlier changes of the records.
async fn record_time(admin: &AdminHandle, key: &str) -> Result<(), ApiError> {
    let time = (unix_ms() / 1_000).to_string();
    let stored =
        admin.records().update(|it| Ok((vec![it.put(Section::BACKUPS, key, time.clone())], ())));
    stored.await.map_err(ApiError::unavailable)
}

/// Sends a file, or status 204 if there is nothing to save.
pub fn send(file: io::Result<Option<File>>) -> Result<Response, ApiError> {
    match file.map_err(ApiError::unavailable)? {
        Some(file) => {
            let length = file.metadata().map_err(ApiError::unavailable)?.len();
            stream(Box::new(file), Some(length)).map_err(ApiError::unavailable)
        }
        None => Ok(StatusCode::NO_CONTENT.into_response()),
    }
}

/// Begins a backup into a repository, and sends the users and settings.
async fn give_records(State(admin): State<AdminHandle>) -> Result<Response, ApiError> {
    record_time(&admin, BEGUN).await?;
    send(for_backup(&admin.records().current()))
}

/// Sends the users and settings for a single file, which the metrics do not count as a backup.
async fn read_records(State(admin): State<AdminHandle>) -> Result<Response, ApiError> {
    send(for_backup(&admin.records().current()))
}

async fn finish(State(admin): State<AdminHandle>) -> Result<(), ApiError> {
    record_time(&admin, FINISHED).await
}

/// Adds the times of the last backups into a repository, or 0.
pub(super) fn add_metrics(records: &Records, metrics: &mut Metrics) {
    let time = |key| str::from_utf8(&records.get(Section::BACKUPS, key)?.value).ok();
    for (name, help, key) in [
        ("quorate_backup_last_attempt_timestamp_seconds", "When a backup last began.", BEGUN),
        (
            "quorate_backup_last_success_timestamp_seconds",
            "When a backup was last completed.",
            FINISHED,
        ),
    ] {
        metrics.gauge(name, help, time(key).unwrap_or("0"));
    }
}

/// Sends a snapshot of one service.
async fn give_service(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
) -> Result<Response, ApiError> {
    let service = admin.catalog.services().find(|service| service.name == name);
    let status = admin.status().await?;
    match service.map(|service| (service.name, service.backup)) {
        Some((name, Backup::Group(group, _))) => {
            admin.catch_up(name).await?;
            admin.send_snapshot(group).await
        }
        Some((name, Backup::Chain(..))) => {
            // Check the views group first. During its outage the chain would look unused, and be left out of
            // the backup.
            check_groups(&status, |it| it.id == views::GROUP)?;
            let take = async move |node: Rc<NodeHandle>| match node.services.get(name) {
                Some(service) => service.back_up(&status).await,
                None if status.views.iter().all(|view| view.name != name) => Ok(None),
                None => Err(io::Error::other(format!("{name} is off on this node"))),
            };
            send(admin.ask(TIMEOUT, take).await?)
        }
        _ => Err(ApiError::not_found("no service of that name has a snapshot")),
    }
}

impl AdminHandle {
    /// Sends a snapshot of a group. A state that lives on disk is exported instead, because its snapshot file
    /// is useless on another node.
    async fn send_snapshot(self, group: GroupId) -> Result<Response, ApiError> {
        let export =
            async move |node: Rc<NodeHandle>| node.reporter.client().inbox.export(group).await;
        let Some(export) = self.ask(TIMEOUT, export).await?.map_err(|_| ApiError::unanswered())?
        else {
            return send(Ok(Some(self.snapshot(group).await?)));
        };
        stream(export, None).map_err(|_| ApiError::unanswered())
    }

    /// Takes a new snapshot of a group and opens the file.
    async fn snapshot(self, group: GroupId) -> Result<File, ApiError> {
        open_pinned(&self.take_snapshot(group).await?).map_err(|_| ApiError::unanswered())
    }

    /// Takes a snapshot of a group and returns its path. The snapshot file stays on disk.
    pub async fn take_snapshot(&self, group: GroupId) -> Result<PathBuf, ApiError> {
        let taken = self
            .ask(TIMEOUT, async move |node| node.reporter.client().inbox.take_snapshot(group).await)
            .await?;
        Ok(self.log.join(finished_name(group, taken.ok_or_else(ApiError::unanswered)?)))
    }
}

/// Refuses a backup request. This handler is used when the admin port listens on a non-loopback
/// address without authentication.
async fn refuse() -> ApiError {
    ApiError::forbidden(OPEN_PORT)
}

/// Streams a file, which is read on a separate thread. `left` is its length, if that is known.
fn stream(file: Export, left: Option<u64>) -> io::Result<Response> {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
    spawn_temporary_thread("backup", move || read(file, &sender))?;
    Ok(Body::new(StreamedBody { pieces, left }).into_response())
}

/// Sends a whole file, unless reading fails or the receiver is gone.
fn read(mut file: Export, sender: &mpsc::Sender<io::Result<Bytes>>) {
    loop {
        let mut piece = Vec::new();
        let read = file.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece);
        let ended = matches!(read, Ok(0));
        let failed = read.is_err();
        if ended || sender.blocking_send(read.map(|_| Bytes::from(piece))).is_err() || failed {
            return;
        }
    }
}
