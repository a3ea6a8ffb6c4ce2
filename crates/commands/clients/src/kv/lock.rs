//! `quorate kv lock` and `quorate kv elect`. The server maintains the queue of waiters, and this
//! process keeps its lease alive.

use std::pin::pin;
use std::time::Duration;

use prost::Message;
use quorate_cli::child::Running;
use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_client::kv::{Code, Kv as Client, KvError, Refusal, pb, v3electionpb, v3lockpb};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::explain;
use super::text::{key_value, shown};

/// The pause before trying the next server.
const PAUSE: Duration = Duration::from_millis(200);

/// What to acquire.
pub(super) enum Wanted {
    /// A lock.
    Lock(String),
    /// Leadership of an election, with the value to publish.
    Lead { election: String, value: String },
}

/// Acquires the lock and holds it until the command exits or the user presses Ctrl-C.
pub(super) async fn hold(
    client: &Client,
    wanted: &Wanted,
    ttl: i64,
    command: &[String],
    json: bool,
) -> Result<Done, Failure> {
    let lease = client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await.map_err(explain)?;
    let held = tokio::select! {
        held = take_and_hold(client, wanted, &lease, command, json) => held,
        _ = tokio::signal::ctrl_c() => Ok(Done::Yes),
    };
    // Revoking the lease releases the lock. If this client is still waiting, it is removed from the
    // queue instead.
    let given_back = client.lease_revoke(lease.id).await;
    match held {
        // Ignore a failure to revoke the lease here, because the lease may already have expired.
        Err(_) | Ok(Done::Undecided) => held,
        held => given_back.map_err(explain).and(held),
    }
}

/// Acquires the lock and runs the command while renewing the lease. If the lease is lost, the
/// command is interrupted and its outcome is reported as unknown.
async fn take_and_hold(
    client: &Client,
    wanted: &Wanted,
    lease: &pb::LeaseGrantResponse,
    command: &[String],
    json: bool,
) -> Result<Done, Failure> {
    let mut kept = pin!(keep_alive(client, lease.id, lease.ttl));
    let (key, revision) = tokio::select! {
        taken = take(client, wanted, lease.id) => taken.map_err(explain)?,
        lost = &mut kept => return Err(explain(lost)),
    };
    tokio::select! {
        done = run(command, &key, revision, json) => done,
        lost = kept => {
            print_message(&format!("the lock is lost: {lost}"));
            Ok(Done::Undecided)
        }
    }
}

/// Acquires the lock. Returns its key and the key's create revision.
async fn take(client: &Client, wanted: &Wanted, lease: i64) -> Result<(String, i64), KvError> {
    match wanted {
        Wanted::Lock(name) => {
            let request = v3lockpb::LockRequest { name: name.clone().into(), lease };
            let locked: v3lockpb::LockResponse =
                with_retries(client, "/v3lockpb.Lock/Lock", &request).await?;
            let own = pb::RangeRequest { key: locked.key.clone(), ..Default::default() };
            let own = client.range(own).await?;
            let revision = own.kvs.first().map_or(0, |kv| kv.create_revision);
            Ok((shown(&locked.key), revision))
        }
        Wanted::Lead { election, value } => {
            let name = election.clone().into();
            let value = value.clone().into();
            let request = v3electionpb::CampaignRequest { name, lease, value };
            let elected: v3electionpb::CampaignResponse =
                with_retries(client, "/v3electionpb.Election/Campaign", &request).await?;
            let own = elected.leader.unwrap_or_default();
            Ok((shown(&own.key), own.rev))
        }
    }
}

/// Makes a call, and retries it if the server becomes unavailable. The client keeps its position in
/// the queue, because the position is tied to the lease.
async fn with_retries<M: Message + Default>(
    client: &Client,
    method: &str,
    request: &impl Message,
) -> Result<M, KvError> {
    loop {
        match client.once(method, request).await {
            Err(error) if may_pass(&error) => tokio::time::sleep(PAUSE).await,
            done => return done,
        }
    }
}

fn may_pass(error: &KvError) -> bool {
    match error {
        KvError::Unreachable(_) => true,
        // The auth token expired while this client was waiting. The retry will fetch a new token.
        KvError::Refused(Refusal::InvalidAuthToken) => true,
        KvError::Refused(refusal) => refusal.code() == Code::Unavailable,
        _ => false,
    }
}

/// Prints the current leader, and optionally keeps printing leadership changes.
pub(super) async fn observe(
    client: &Client,
    election: &str,
    follow: bool,
    json: bool,
) -> Result<(), KvError> {
    let request = v3electionpb::LeaderRequest { name: election.to_string().into() };
    if !follow {
        let response = client.once("/v3electionpb.Election/Leader", &request).await?;
        print_leader(&response, json);
        return Ok(());
    }
    loop {
        let method = "/v3electionpb.Election/Observe";
        let mut leaders = client.begin::<v3electionpb::LeaderResponse>(method, &request).await?;
        while let Some(Ok(response)) = leaders.next().await {
            print_leader(&response, json);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn print_leader(response: &v3electionpb::LeaderResponse, json: bool) {
    let kv = response.kv.clone().unwrap_or_default();
    print(json, &key_value(&kv), &format!("{} {}", shown(&kv.key), shown(&kv.value)));
}

async fn run(command: &[String], key: &str, revision: i64, json: bool) -> Result<Done, Failure> {
    if command.is_empty() {
        print(json, &json!({ "key": key, "revision": revision }), &format!("{key} {revision}"));
        return std::future::pending().await;
    }
    let revision = revision.to_string();
    let variables = [("QUORATE_LOCK_KEY", key), ("QUORATE_LOCK_REVISION", &revision)];
    Ok(Running::start(command, &variables)?.done().await)
}

/// Renews the lease repeatedly, and returns only when it can no longer be kept alive. This is
/// detected at most one TTL after the last successful renewal.
async fn keep_alive(client: &Client, lease: i64, ttl: i64) -> KvError {
    let ttl = Duration::from_secs(ttl.unsigned_abs());
    let mut until = Instant::now() + ttl;
    loop {
        let asked = Instant::now();
        match timeout_at(until, renewed(client, lease)).await {
            Ok(Some(true)) => until = asked + ttl,
            Ok(Some(false)) => return KvError::Ended("its lease has ended".to_string()),
            Ok(None) if Instant::now() < until => {}
            Ok(None) | Err(_) => {
                return KvError::Ended("its lease cannot be kept alive".to_string());
            }
        }
        sleep_until(until.min(asked + (ttl / 3).min(Duration::from_secs(1)))).await;
    }
}

/// Renews a lease once. Returns whether the lease still exists, or `None` if no server answers.
async fn renewed(client: &Client, lease: i64) -> Option<bool> {
    let mut stream = client.keep_alive(lease).await.ok()?;
    let reply = stream.next().await?.ok()?;
    Some(reply.ttl > 0)
}
