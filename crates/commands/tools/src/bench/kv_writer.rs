//! The client that `bench failover` uses to write keys. It makes one call at a time, and switches
//! servers after a timeout.
//!
//! Every key is written only once. If a write's outcome is unknown, the writer moves on to the next
//! key.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_cli::servers::Endpoints;
use quorate_client::kv::Connection;
use quorate_etcd::messages::etcdserverpb as pb;
use tokio::time::timeout;

use super::channel::{call, connect};

/// The call timeout. It is shorter than the time an election takes, so the writer quickly switches
/// away from a server that has no leader.
const CALL_MAX: Duration = Duration::from_millis(250);
const CONNECT_MAX: Duration = Duration::from_millis(250);
/// The longer timeout for reading all keys back.
const READ_MAX: Duration = Duration::from_secs(60);

/// A client that writes numbered keys.
pub(super) struct KvWriter {
    servers: Endpoints,
    /// How many times the writer has switched servers. The current server is derived from this
    /// count.
    at: usize,
    channel: Option<Connection>,
    prefix: String,
}

impl KvWriter {
    pub(super) fn new(servers: Endpoints) -> Self {
        let prefix = format!("quorate-failover-{}/", std::process::id());
        Self { servers, at: 0, channel: None, prefix }
    }

    /// Writes the key with the given number. If this returns an error, the write may or may not
    /// have taken effect.
    pub(super) async fn put(&mut self, number: u64) -> io::Result<()> {
        let key = format!("{}{number}", self.prefix).into();
        let put = pb::PutRequest { key, value: "x".into(), ..Default::default() };
        self.call("/etcdserverpb.KV/Put", &put, CALL_MAX).await.map(drop)
    }

    /// Reads back all keys and returns their numbers.
    pub(super) async fn written(&mut self) -> io::Result<BTreeSet<u64>> {
        let request = pb::RangeRequest {
            key: self.prefix.clone().into(),
            range_end: quorate_etcd::prefix_end(self.prefix.as_bytes()).into(),
            keys_only: true,
            ..Default::default()
        };
        let answer = self.send_with_retries("/etcdserverpb.KV/Range", &request).await?;
        let answer = pb::RangeResponse::decode(answer).map_err(io::Error::other)?;
        let number =
            |key: &[u8]| std::str::from_utf8(key.get(self.prefix.len()..)?).ok()?.parse().ok();
        Ok(answer.kvs.iter().filter_map(|kv| number(&kv.key)).collect())
    }

    /// Deletes the benchmark's keys.
    pub(super) async fn remove(&mut self) -> io::Result<()> {
        let request = pb::DeleteRangeRequest {
            key: self.prefix.clone().into(),
            range_end: quorate_etcd::prefix_end(self.prefix.as_bytes()).into(),
            ..Default::default()
        };
        self.send_with_retries("/etcdserverpb.KV/DeleteRange", &request).await.map(drop)
    }

    /// Sends a request to each server in turn until it succeeds. Each server is tried at most
    /// twice.
    async fn send_with_retries(
        &mut self,
        method: &'static str,
        request: &impl Message,
    ) -> io::Result<Bytes> {
        let mut answer = self.call(method, request, READ_MAX).await;
        for _ in 1..2 * self.servers.addresses.len() {
            if answer.is_ok() {
                break;
            }
            answer = self.call(method, request, READ_MAX).await;
        }
        answer
    }

    async fn call(
        &mut self,
        method: &'static str,
        request: &impl Message,
        time_limit: Duration,
    ) -> io::Result<Bytes> {
        let attempt = async {
            let mut channel = match self.channel.take() {
                Some(channel) => channel,
                None => timeout(CONNECT_MAX, connect(&self.servers, self.at)).await??,
            };
            let answer = call(&mut channel, method, request);
            let answer = timeout(time_limit, answer).await??;
            self.channel = Some(channel);
            Ok(answer)
        };
        attempt.await.inspect_err(|_| self.at += 1)
    }
}
