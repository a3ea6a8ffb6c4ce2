//! Handles file system requests from the node's other services (see `file_system`).

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;

use axum::response::IntoResponse;
use bytes::Bytes;
use http_body::Body;
use quorate_admin::ApiError;
use quorate_files::webhdfs::{Context, Grant, Request};
use quorate_runtime::cluster::users::User;
use quorate_runtime::net::Port;
use quorate_runtime::os::{random_u64, unix_ms};
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};

use super::api::Api;
use super::connections::{Protocol, accept};
use super::content::buffered;
use super::request_body::RequestBody;
use super::routing::execute;
use super::s3::Gateway;
use crate::file_system::{FileCommand, FileReply};

const REPLY_BYTES_MAX: usize = 64 << 20;

pub(crate) async fn serve_services(
    api: Rc<Api>,
    gateway: Option<Rc<Gateway>>,
    mut first: Option<FileCommand>,
    mut commands: OwnedMutexGuard<mpsc::Receiver<FileCommand>>,
) {
    let mut private_port = None;
    while let Some(command) = if first.is_some() { first.take() } else { commands.recv().await } {
        let api = api.clone();
        match command {
            FileCommand::Call { user, request, answer } => {
                spawn_local(
                    async move { _ = answer.send(call(&api, &user, None, *request).await) },
                );
            }
            FileCommand::ReadAs { user, request, answer } => {
                spawn_local(async move {
                    _ = answer.send(call(&api, &user.name, Some(&user), *request).await);
                });
            }
            FileCommand::S3 { call, answer } => {
                let (user, request) = *call;
                let gateway = gateway.clone();
                spawn_local(async move {
                    _ = answer.send(match gateway {
                        Some(gateway) => gateway.pass_on(&api, user, request).await,
                        None => Ok(ApiError::conflict("S3 is off on this node").into_response()),
                    });
                });
            }
            FileCommand::WouldLoseData { removal, answer } => {
                spawn_local(async move {
                    _ = answer.send(
                        api.data_path.would_lose_data(removal).await.map_err(io::Error::other),
                    );
                });
            }
            FileCommand::Backup { call, answer } => {
                spawn_local(
                    async move { _ = answer.send(Ok(super::backup::answer(&api, call).await)) },
                );
            }
            FileCommand::Grant { user, answer } => {
                _ = answer.send(grant(api, user, &mut private_port).await)
            }
        }
    }
}

/// With `confined`, the request must stay within that user's grants.
async fn call(
    api: &Rc<Api>,
    user: &str,
    confined: Option<&User>,
    request: hyper::Request<Bytes>,
) -> io::Result<FileReply> {
    let target = format!("{}&data=true", request.uri());
    let mut operation = Request::parse(request.method().as_str(), &target).operation(Context {
        caller: api.access.trusted(user),
        unix_ms: unix_ms().cast_signed(),
        tls: false,
        host: "localhost",
        settings: &api.settings(),
    });
    if let Some((user, users)) = confined.zip(api.access.users.as_ref()) {
        operation = super::scope::confine(operation, user, users.refusals());
    }
    let mut source = RequestBody::whole(request.into_body());
    let reply = execute(api, operation, &mut source, b"").await;
    let (head, mut content) = reply.unwrap_or_else(|refusal| buffered(refusal, b"")).into_parts();
    let mut body = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut content).poll_frame(context)).await {
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if body.len() > REPLY_BYTES_MAX {
            return Err(io::Error::other("the reply exceeds 64 MiB; read the file in parts"));
        }
    }
    Ok(FileReply { status: head.status.as_u16(), body: body.into() })
}

/// Creates a grant. The private port is opened when the first grant is created.
async fn grant(api: Rc<Api>, user: String, port: &mut Option<SocketAddr>) -> io::Result<Grant> {
    let address = match *port {
        Some(address) => address,
        None => {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let address = listener.local_addr()?;
            spawn_essential(
                "port for tasks",
                accept(api.clone(), Port::new(listener, "the tasks of jobs")?, Protocol::Granted),
            );
            *port.insert(address)
        }
    };
    let token = format!("{:016x}{:016x}", random_u64()?, random_u64()?);
    let (revoke, revoked) = oneshot::channel::<()>();
    let grant = Grant { address, token: token.clone(), guard: Box::new(revoke) };
    api.access.grants.borrow_mut().insert(token.clone(), user);
    spawn_local(async move {
        _ = revoked.await;
        api.access.grants.borrow_mut().remove(&token);
    });
    Ok(grant)
}
