//! A small gRPC client for etcd's key/value API, used by the workloads that test consistency.
//!
//! The client makes one call at a time. Its errors indicate whether the call may have taken effect.

use std::fmt;
use std::time::Duration;

use prost::Message;
use quorate_cli::servers::Endpoints;
use quorate_client::kv::{CallError, Channel, Metadata};
use quorate_etcd::Code;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_etcd::messages::etcdserverpb::{request_op, response_op};
use tokio::time::timeout;

use super::keys::{Answered, Client, TIMEOUT};

/// The reason why a call did not return a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unanswered {
    /// The call had no effect.
    Refused(String),
    /// The call may have taken effect.
    Unknown(String),
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Unknown(why) => write!(f, "unknown: {why}"),
        }
    }
}

/// A result and its revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer<T> {
    /// The result.
    pub result: T,
    /// The store's revision when it answered.
    pub revision: u64,
}

impl<T> Answer<T> {
    fn new(header: Option<pb::ResponseHeader>, result: T) -> Self {
        let revision = header.map_or(0, |header| header.revision);
        Self { result, revision: u64::try_from(revision).unwrap_or_default() }
    }
}

/// A client that keeps using one server until that server stops responding.
pub struct KvClient {
    servers: Vec<Channel>,
    at: usize,
    time_limit: Duration,
}

impl KvClient {
    /// Creates a client that first connects to the server at index `first`.
    pub fn new(servers: &[String], first: usize) -> Self {
        let servers: Vec<Channel> = servers.iter().map(|server| Channel::new(server)).collect();
        Self { at: first % servers.len().max(1), servers, time_limit: TIMEOUT }
    }

    /// Sets the call timeout.
    pub fn within(self, time_limit: Duration) -> Self {
        Self { time_limit, ..self }
    }

    /// Deletes all keys with this prefix.
    pub async fn delete_all(&mut self, prefix: &str) -> Answered<()> {
        self.delete(prefix, quorate_etcd::prefix_end(prefix.as_bytes())).await
    }

    /// Deletes the keys in `from..to`.
    pub async fn delete_range(&mut self, from: &str, to: &str) -> Answered<()> {
        self.delete(from, to.as_bytes().to_vec()).await
    }

    async fn delete(&mut self, key: &str, end: Vec<u8>) -> Answered<()> {
        let key = key.to_owned().into();
        let range_end = end.into();
        let request = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        let answer: pb::DeleteRangeResponse = self.call("DeleteRange", &request).await?;
        Ok(Answer::new(answer.header, ()))
    }

    /// Discards the history before a revision.
    pub async fn compact(&mut self, revision: u64) -> Answered<()> {
        let revision = i64::try_from(revision).unwrap_or(i64::MAX);
        let request = pb::CompactionRequest { revision, ..Default::default() };
        let answer: pb::CompactionResponse = self.call("Compact", &request).await?;
        Ok(Answer::new(answer.header, ()))
    }

    /// Makes a call. The call is retried on another server only if it was never sent.
    async fn call<A: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Unanswered> {
        let method = format!("/etcdserverpb.KV/{method}");
        let message = request.encode_to_vec();
        let metadata = Metadata::new();
        let mut why = "there is no server".to_owned();
        for _ in 0..self.servers.len() {
            let call = self.servers[self.at].unary(&method, &metadata, &message);
            let Ok(answer) = timeout(self.time_limit, call).await else {
                self.move_on();
                let why = format!("no answer within {:?}", self.time_limit);
                return Err(Unanswered::Unknown(why));
            };
            match answer {
                Ok(reply) => return understood(&reply.message),
                Err(CallError::NotSent(cause)) => why = cause,
                Err(error) => {
                    self.move_on();
                    return Err(failed(&error));
                }
            }
            self.move_on();
        }
        Err(Unanswered::Refused(why))
    }

    fn move_on(&mut self) {
        self.at = (self.at + 1) % self.servers.len().max(1);
    }
}

impl Client for KvClient {
    const HAS_REVISIONS: bool = true;

    fn start_at(servers: &Endpoints, first: usize) -> Self {
        let client = Self::new(&servers.addresses, first);
        let through = |server: Channel| server.through(servers.tls.clone());
        Self { servers: client.servers.into_iter().map(through).collect(), ..client }
    }

    fn server(&self) -> &str {
        self.servers[self.at].address()
    }

    async fn put(&mut self, key: &str, value: i64) -> Answered<()> {
        let answer: pb::PutResponse = self.call("Put", &put(key, value)).await?;
        Ok(Answer::new(answer.header, ()))
    }

    async fn get(&mut self, key: &str, serializable: bool) -> Answered<Option<i64>> {
        let request = pb::RangeRequest { serializable, ..range(key) };
        let answer: pb::RangeResponse = self.call("Range", &request).await?;
        Ok(Answer::new(answer.header, value_in(&answer)))
    }

    async fn swap(&mut self, key: &str, from: Option<i64>, to: i64) -> Answered<bool> {
        let (target, expected) = match from {
            Some(from) => (CompareTarget::Value, TargetUnion::Value(from.to_string().into())),
            None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        };
        let compare = pb::Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: key.to_owned().into(),
            target_union: Some(expected),
            ..Default::default()
        };
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: vec![operation(request_op::Request::RequestPut(put(key, to)))],
            failure: Vec::new(),
        };
        let answer: pb::TxnResponse = self.call("Txn", &request).await?;
        Ok(Answer::new(answer.header, answer.succeeded))
    }

    async fn transact(
        &mut self,
        reads: &[String],
        writes: &[(String, i64)],
    ) -> Answered<Vec<Option<i64>>> {
        let reading = reads.iter().map(|key| request_op::Request::RequestRange(range(key)));
        let writing =
            writes.iter().map(|(key, value)| request_op::Request::RequestPut(put(key, *value)));
        let success = reading.chain(writing).map(operation).collect();
        let request = pb::TxnRequest { success, ..Default::default() };
        let answer: pb::TxnResponse = self.call("Txn", &request).await?;
        let seen = answer.responses.iter().filter_map(|one| match &one.response {
            Some(response_op::Response::ResponseRange(range)) => Some(value_in(range)),
            _ => None,
        });
        Ok(Answer::new(answer.header, seen.collect()))
    }

    async fn clear(&mut self, place: &str, _keys: &[String]) -> Result<(), Unanswered> {
        self.delete_all(place).await.map(drop)
    }
}

fn understood<A: Message + Default>(message: &[u8]) -> Result<A, Unanswered> {
    A::decode(message).map_err(|error| Unanswered::Unknown(error.to_string()))
}

/// The gRPC codes which mean that a request was invalid or forbidden and therefore had no effect.
/// After any other code, the request may already have been proposed to Raft.
const REFUSALS: [Code; 7] = [
    Code::InvalidArgument,
    Code::NotFound,
    Code::PermissionDenied,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::OutOfRange,
    Code::Unauthenticated,
];

/// Classifies an error as either a definite refusal or an unknown outcome.
fn failed(error: &CallError) -> Unanswered {
    match error {
        CallError::Refused(status) if REFUSALS.contains(&status.code) => {
            Unanswered::Refused(error.to_string())
        }
        CallError::NotSent(cause) => Unanswered::Refused(cause.clone()),
        CallError::Refused(_) | CallError::Lost(_) => Unanswered::Unknown(error.to_string()),
    }
}

fn operation(request: request_op::Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: &str, value: i64) -> pb::PutRequest {
    let key = key.to_owned().into();
    let value = value.to_string().into();
    pb::PutRequest { key, value, ..Default::default() }
}

fn range(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// Returns the numeric value from the response to a single-key read, or `None` if the key does not
/// exist.
fn value_in(range: &pb::RangeResponse) -> Option<i64> {
    std::str::from_utf8(&range.kvs.first()?.value).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use quorate_etcd::grpc::Status;
    use quorate_etcd::messages::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn a_range_response_yields_its_revision_and_value() {
        let kv = KeyValue { key: "x".into(), value: "12".into(), ..Default::default() };
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        let sent = pb::RangeResponse { header, kvs: vec![kv], ..Default::default() };
        let got: pb::RangeResponse = understood(&sent.encode_to_vec()).expect("it is good");
        assert_eq!((Answer::new(got.header, ()).revision, value_in(&got)), (7, Some(12)));
        assert_eq!(value_in(&pb::RangeResponse::default()), None, "no key, no value");
    }

    /// If a request may have been proposed to Raft, its outcome is unknown. A request that was
    /// invalid or never sent counts as refused.
    #[test]
    fn refusals_and_unknown_outcomes_are_told_apart() {
        let classify = |code| failed(&CallError::Refused(Status::new(code, "why".to_owned())));
        assert!(matches!(classify(Code::InvalidArgument), Unanswered::Refused(_)));
        assert!(matches!(classify(Code::Unavailable), Unanswered::Unknown(_)));
        assert!(matches!(failed(&CallError::Lost(String::new())), Unanswered::Unknown(_)));
        assert!(matches!(failed(&CallError::NotSent(String::new())), Unanswered::Refused(_)));
    }
}
