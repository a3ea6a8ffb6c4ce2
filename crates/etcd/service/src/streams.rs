//! Streaming calls: ranges, watches, keep-alives, snapshots, election observers and health watches.
//!
//! Each stream is served by one task. If the client stops reading responses, the task stops reading
//! the client's requests. Once the stream's buffer is full, the service also stops sending events.

use std::rc::Rc;

use prost::Message;
use quorate_etcd::grpc::{Status, decode};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::health::health_check_response::ServingStatus;
use quorate_etcd::messages::health::{HealthCheckRequest, HealthCheckResponse};
use quorate_etcd::server::Context;

use super::api::Api;
use super::body::Sender;
use super::group_handle::Stream;
use super::message::StreamResponse;
use super::methods::Kind;
use super::outgoing::Outgoing;
use super::upload::Requests;
use super::{locks, ranges, snapshots};

/// The limit on unanswered keep-alives per stream.
const KEEP_ALIVES_MAX: usize = 64;

/// A watch stream passes this many requests to the group before it yields to other tasks. Further requests
/// stay encoded in the meantime, so they are small and count against the memory budget.
const WATCH_REQUESTS_PER_TURN: u32 = 32;

async fn yield_periodically(requests: &mut u32) {
    *requests = (*requests + 1) % WATCH_REQUESTS_PER_TURN;
    if *requests == 0 {
        tokio::task::yield_now().await;
    }
}

/// Serves a stream until either side closes it.
pub(super) async fn serve(
    api: Rc<Api>,
    kind: Kind,
    context: Context,
    mut requests: Requests,
    out: Sender,
) {
    let served = match kind {
        Kind::Watch => {
            return match out {
                Sender::Grpc(out) => watch_direct(&api, &context, requests, out).await,
                lines => watch(api.group_handle.open_watch(&context), requests, lines).await,
            };
        }
        Kind::KeepAlive => {
            out.begin();
            return keep_alive(api.group_handle.open_keep_alive(), &context, requests, out).await;
        }
        Kind::Range => ranges::stream(&api, &context, &mut requests, &out).await,
        Kind::Snapshot => snapshots::send(&api, &context, &mut requests, &out).await,
        Kind::Observe => locks::observe(&api, &context, &mut requests, &out).await,
        Kind::Health => health(&api, &mut requests, &out).await,
    };
    if let Err(status) = served {
        end(&out, status).await;
    }
}

/// Builds the `Health/Watch` response. Unlike `Health/Check`, this method reports an unknown
/// service in a normal response instead of failing.
async fn health(api: &Api, requests: &mut Requests, out: &Sender) -> Result<(), Status> {
    let HealthCheckRequest { service } = decode(requests.only().await?)?;
    let unknown = |_| HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
    let health = api.health(&service).unwrap_or_else(unknown).encode_to_vec();
    let _ = out.send(Ok(health.into())).await; // the client may have gone
    // There is nothing more to send, because the status never changes while the node is running.
    out.closed().await;
    Ok(())
}

/// Forwards gRPC watch requests. The group's front end writes the responses directly to the
/// connection.
async fn watch_direct(api: &Api, context: &Context, mut requests: Requests, out: Outgoing) {
    let (handle, watcher) = api.group_handle.open_direct_watch(context, out);
    let mut passed = 0;
    loop {
        yield_periodically(&mut passed).await;
        let request = tokio::select! {
            biased;
            request = requests.next() => request,
            () = watcher.track_reads(&api.shared.memory.events) => return,
        };
        match request.map(|request| request.and_then(decode::<pb::WatchRequest>)) {
            Some(Ok(request)) => handle.watch(request),
            Some(Err(status)) => return watcher.fail(&status),
            // Watches continue after the client half-closes.
            None => return watcher.track_reads(&api.shared.memory.events).await,
        }
    }
}

/// Relays watch requests and responses for the gateway. Watches continue after the request body ends.
async fn watch(mut stream: Stream, mut requests: Requests, out: Sender) {
    let mut is_sending = true;
    let mut passed = 0;
    loop {
        let next = tokio::select! {
            biased;
            next = stream.receive() => next,
            request = requests.next(), if is_sending => {
                match request.map(|request| request.and_then(decode::<pb::WatchRequest>)) {
                    Some(Ok(request)) => stream.watch(request),
                    Some(Err(status)) => return end(&out, status).await,
                    None => is_sending = false,
                }
                yield_periodically(&mut passed).await;
                continue;
            }
            () = out.closed() => return,
        };
        match next {
            Some(StreamResponse::Watch(response, bytes, held)) => {
                let message = held.attach(response.encode_to_vec().into());
                drop(response);
                if out.send(Ok(message)).await.is_err() {
                    return;
                }
                stream.report_sent(bytes);
            }
            Some(StreamResponse::End(refusal)) => return end(&out, refusal.into()).await,
            _ => return,
        }
    }
}

/// Answers each keep-alive request. Once the client has finished sending, delivers the outstanding
/// responses and ends the stream.
async fn keep_alive(mut stream: Stream, context: &Context, mut requests: Requests, out: Sender) {
    let mut is_sending = true;
    let mut outstanding = 0;
    let mut failed = None;
    while is_sending || outstanding > 0 {
        let next = tokio::select! {
                    biased;
                    next = stream.receive(), if outstanding > 0 => next,
                    request = requests.next(), if is_sending && outstanding < KEEP_ALIVES_MAX => {
                        match request.map(|request| request.and_then(decode::<pb::LeaseKeepAliveRequest>)) {
                            Some(Ok(request)) => {
                                stream.keep_alive(context, request);
                                outstanding += 1;
                            }
                            ended => {
        is_sending = false;
                            failed = ended.and_then(Result::err);
        }
                        }
                        continue;
                    }
                    () = out.closed() => return,
                };
        outstanding -= 1;
        match next {
            Some(StreamResponse::KeepAlive(response)) => {
                if out.send(Ok(response.encode_to_vec().into())).await.is_err() {
                    return;
                }
            }
            Some(StreamResponse::End(refusal)) => return end(&out, refusal.into()).await,
            _ => return,
        }
    }
    if let Some(status) = failed {
        end(&out, status).await;
    }
}

async fn end(out: &Sender, status: Status) {
    let _ = out.send(Err(status)).await; // the client may have gone
}
