//! Gives other threads access to the file system. They can make WebHDFS requests within the
//! process, or obtain a grant that gives a child process access.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hyper::Request;
use quorate_files::Removal;
use quorate_files::webhdfs::{FileAccess, Grant};
use quorate_namespace::{Command, Extent};
use quorate_runtime::cluster::users::User;
use tokio::sync::{mpsc, oneshot};

use crate::data_path::Shared;
use crate::http::s3::DashboardUser;

/// The capacity of the request queue. Callers wait while it is full.
const COMMANDS_MAX: usize = 256;

/// A handle to this node's file service. It can be used from any thread.
#[derive(Clone)]
pub(crate) struct FileSystem {
    commands: mpsc::Sender<FileCommand>,
    shared: Arc<Shared>,
}

/// A WebHDFS reply. A 2xx status means success, 4xx means that the request was refused, and 5xx
/// means that the outcome is unknown.
pub(crate) struct FileReply {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// A request to the file service. An empty `user` means the superuser.
pub(crate) enum FileCommand {
    Call { user: String, request: Box<Request<Bytes>>, answer: Answer<FileReply> },
    ReadAs { user: Arc<User>, request: Box<Request<Bytes>>, answer: Answer<FileReply> },
    S3 { call: Box<(DashboardUser, Request<Body>)>, answer: Answer<Response> },
    Grant { user: String, answer: Answer<Grant> },
    WouldLoseData { removal: Removal, answer: Answer<bool> },
    Backup { call: BackupCall, answer: Answer<Response> },
}

/// What a backup or a restore asks for.
pub(crate) enum BackupCall {
    Change(Command),
    Read(Vec<Extent>),
    Write(Body),
}

type Answer<T> = oneshot::Sender<io::Result<T>>;

impl FileSystem {
    pub(super) fn new(shared: Arc<Shared>) -> (Self, mpsc::Receiver<FileCommand>) {
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        (Self { commands, shared }, receiver)
    }

    /// Makes a request as `user`, or as the superuser if `user` is empty. `target` is the encoded
    /// path and query. The reply is never a redirect. If this method returns an error, the request
    /// may or may not have taken effect.
    pub(crate) async fn call(
        &self,
        user: &str,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> io::Result<FileReply> {
        let request = Request::builder().method(method).uri(target).body(body);
        let request = Box::new(request.map_err(io::Error::other)?);
        self.send(|answer| FileCommand::Call { user: user.into(), request, answer }).await
    }

    /// Makes a GET request for a user of the dashboard, whose grants and permissions apply.
    pub(crate) async fn read_as(&self, user: Arc<User>, target: &str) -> io::Result<FileReply> {
        let request = Box::new(Request::get(target).body(Bytes::new()).map_err(io::Error::other)?);
        self.send(|answer| FileCommand::ReadAs { user, request, answer }).await
    }

    /// Makes an S3 request for a user of the dashboard.
    pub(crate) async fn call_s3(
        &self,
        user: DashboardUser,
        request: Request<Body>,
    ) -> io::Result<Response> {
        self.send(|answer| FileCommand::S3 { call: Box::new((user, request)), answer }).await
    }

    pub(crate) fn s3_region(&self) -> String {
        self.shared.config.borrow().s3.region.clone()
    }

    /// Makes a directory that only `user` can enter, unless the path exists.
    pub(crate) async fn make_directory_for(&self, user: &str, path: &str) -> io::Result<()> {
        let escape = |byte: u8| if byte == b'/' { "/".into() } else { format!("%{byte:02X}") };
        let send = async |method, path: &str, query: &str| {
            let target =
                format!("/webhdfs/v1{}?op={query}", path.bytes().map(escape).collect::<String>());
            self.call("", method, &target, Bytes::new()).await
        };
        if send("GET", path, "GETFILESTATUS").await?.status == 200 {
            return Ok(());
        }
        let parent = &path[..path.rfind('/').unwrap_or(0).max(1)];
        let steps = [
            (parent, "MKDIRS"),
            (path, "MKDIRS&permission=750"),
            (path, &format!("SETOWNER&owner={user}&group={user}")),
        ];
        for (path, query) in steps {
            let reply = send("PUT", path, query).await?;
            if reply.status != 200 {
                let cause = String::from_utf8_lossy(&reply.body);
                return Err(io::Error::other(format!("cannot make the directory {path}: {cause}")));
            }
        }
        Ok(())
    }

    /// Whether the leaving nodes hold the only readable replica of any chunk.
    pub(crate) async fn would_lose_data(&self, removal: Removal) -> io::Result<bool> {
        self.send(|answer| FileCommand::WouldLoseData { removal, answer }).await
    }

    pub(crate) async fn back_up(&self, call: BackupCall) -> io::Result<Response> {
        self.send(|answer| FileCommand::Backup { call, answer }).await
    }

    async fn send<T>(&self, command: impl FnOnce(Answer<T>) -> FileCommand) -> io::Result<T> {
        let (answer, answered) = oneshot::channel();
        // If the service has stopped, the request is dropped, which closes its reply channel.
        _ = self.commands.send(command(answer)).await;
        answered.await.map_err(|_| io::Error::other("the file service has stopped on this node"))?
    }
}

impl FileAccess for FileSystem {
    fn grant(&self, user: &str) -> Pin<Box<dyn Future<Output = io::Result<Grant>> + '_>> {
        let user = user.into();
        Box::pin(self.send(|answer| FileCommand::Grant { user, answer }))
    }

    fn is_serving(&self) -> Pin<Box<dyn Future<Output = bool> + '_>> {
        let root = self.call("", "GET", "/webhdfs/v1/?op=GETFILESTATUS", Bytes::new());
        Box::pin(async { root.await.is_ok_and(|reply| reply.status < 500) })
    }

    fn outage_count(&self) -> u64 {
        self.shared.outage_count()
    }
}
