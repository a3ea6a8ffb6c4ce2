//! Runs the calls of the Lock and Election services. `quorate_etcd::locks` decides their steps.

use bytes::Bytes;
use prost::Message;
use quorate_etcd::grpc::{Status, decode};
use quorate_etcd::locks::{Action, Input, LockCall, LockReply, LockRequest, Step};
use quorate_etcd::server::Context;
use quorate_etcd::{Held, Refusal};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::oneshot;

use super::api::Api;
use super::body::Sender;
use super::direct_reply::Answer;
use super::group_handle::{GroupHandle, Stream};
use super::message::StreamResponse;
use super::methods::unknown;
use super::upload::Requests;

/// Whether a method belongs to the Lock or Election service.
pub(super) fn is_lock_or_election(method: &str) -> bool {
    method.starts_with("/v3lockpb.") || method.starts_with("/v3electionpb.")
}

/// Answers a unary call, which may take any time. Dropping the future cancels the call.
pub(super) async fn answer(
    api: &Api,
    method: &str,
    context: &Context,
    message: Bytes,
) -> Result<Vec<u8>, Status> {
    let request = match method {
        "/v3lockpb.Lock/Lock" => LockRequest::Lock(decode(message)?),
        "/v3lockpb.Lock/Unlock" => LockRequest::Unlock(decode(message)?),
        "/v3electionpb.Election/Campaign" => LockRequest::Campaign(decode(message)?),
        "/v3electionpb.Election/Proclaim" => LockRequest::Proclaim(decode(message)?),
        "/v3electionpb.Election/Leader" => LockRequest::Leader(decode(message)?),
        "/v3electionpb.Election/Resign" => LockRequest::Resign(decode(message)?),
        _ => return Err(unknown(method)),
    };
    let driver = LockDriver::start(&api.group_handle, context, request)?;
    let (client, reply) = oneshot::channel();
    // Run the call in its own task, because after a cancellation it must still delete its key from the
    // lock's queue.
    spawn_local(driver.run(client));
    Ok(match reply.await.map_err(|_| Refusal::Stopped)?? {
        LockReply::Lock(reply) => reply.encode_to_vec(),
        LockReply::Unlock(reply) => reply.encode_to_vec(),
        LockReply::Campaign(reply) => reply.encode_to_vec(),
        LockReply::Proclaim(reply) => reply.encode_to_vec(),
        LockReply::Leader(reply) => reply.encode_to_vec(),
        LockReply::Resign(reply) => reply.encode_to_vec(),
    })
}

/// Streams the leaders of an election until the client disconnects.
pub(super) async fn observe(
    api: &Api,
    context: &Context,
    requests: &mut Requests,
    out: &Sender,
) -> Result<(), Status> {
    let request = LockRequest::Observe(decode(requests.only().await?)?);
    let driver = LockDriver::start(&api.group_handle, context, request)?;
    tokio::select! {
        ended = driver.stream(out) => ended,
        () = out.closed() => Ok(()),
    }
}

struct LockDriver {
    call: LockCall,
    group_handle: GroupHandle,
    awaited: Awaited,
}

/// The result that a call is waiting for after its last action.
enum Awaited {
    Answer(oneshot::Receiver<(Answer, Held)>),
    Watch(Stream),
    /// This message must be sent to the client.
    Send(Bytes),
    Nothing,
}

impl LockDriver {
    fn start(
        group_handle: &GroupHandle,
        context: &Context,
        request: LockRequest,
    ) -> Result<Self, Status> {
        let (call, action) = LockCall::start(context, request)?;
        let mut driver =
            Self { call, group_handle: group_handle.clone(), awaited: Awaited::Nothing };
        driver.perform(action);
        Ok(driver)
    }

    async fn run(mut self, mut client: oneshot::Sender<Result<LockReply, Status>>) {
        while !matches!(self.awaited, Awaited::Nothing) {
            let input = tokio::select! {
                biased;
                () = client.closed() => Input::Cancelled,
                input = self.receive() => input,
            };
            let is_cancelled = matches!(input, Input::Cancelled);
            if let Some(reply) = self.step(input) {
                _ = client.send(reply);
                break;
            }
            if is_cancelled {
                break;
            }
        }
        while !matches!(self.awaited, Awaited::Nothing) {
            let input = self.receive().await;
            self.step(input);
        }
    }

    async fn stream(mut self, out: &Sender) -> Result<(), Status> {
        loop {
            let input = match &self.awaited {
                Awaited::Nothing => return Ok(()),
                Awaited::Send(message) => {
                    out.send(Ok(message.clone())).await.map_or(Input::Cancelled, |()| Input::Sent)
                }
                _ => self.receive().await,
            };
            self.step(input).transpose()?;
        }
    }

    /// Waits for the group's next message. This method is cancel safe.
    async fn receive(&mut self) -> Input {
        match &mut self.awaited {
            Awaited::Answer(answer) => {
                Input::Answer(answer.await.map_or(Err(Refusal::Stopped), |(answer, _)| answer))
            }
            Awaited::Watch(stream) => Input::Watched(match stream.receive().await {
                Some(StreamResponse::Watch(response, bytes, _)) => {
                    stream.report_sent(bytes);
                    Ok(response)
                }
                Some(StreamResponse::End(refusal)) => Err(refusal),
                _ => Err(Refusal::Stopped),
            }),
            Awaited::Send(_) | Awaited::Nothing => Input::Cancelled,
        }
    }

    fn step(&mut self, input: Input) -> Option<Result<LockReply, Status>> {
        let Step { action, reply } = self.call.step(input);
        self.perform(action);
        reply
    }

    fn perform(&mut self, action: Action) {
        self.awaited = match action {
            Action::Call(context, request) => {
                Awaited::Answer(self.group_handle.send(&context, *request))
            }
            Action::Watch(context, request) => {
                let stream = self.group_handle.open_watch(&context);
                stream.watch(request);
                Awaited::Watch(stream)
            }
            Action::Send(message) => Awaited::Send(message.encode_to_vec().into()),
            Action::Wait => return,
            Action::End => Awaited::Nothing,
        };
    }
}
