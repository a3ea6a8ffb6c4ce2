//! `quorate kv lock` and `quorate kv elect`. The server maintains the queue of waiters, and this
//! process keeps its lease alive.

use std::pin::pin;
use std::time::Duration;

use prost::Message;
use quorate_cli::child::{Holding, Interrupts, Moment, Term};
use quorate_cli::failure::{Done, Failure, print};
use quorate_client::kv::{Code, Kv as Client, KvError, Refusal, pb, v3electionpb, v3lockpb};
use serde_json::json;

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

/// Acquires the lock and holds it until the command has ended, or a signal arrives.
pub(super) async fn hold(
    client: &Client,
    wanted: &Wanted,
    ttl: i64,
    command: &[String],
    json: bool,
) -> Result<Done, Failure> {
    let lease = client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await.map_err(explain)?;
    // The lease starts when the grant is applied, just before its reply.
    let term = Term::new(Duration::from_secs(lease.ttl.unsigned_abs()), Moment::now());
    let held = take_and_hold(client, wanted, lease.id, &term, command, json).await;
    // Revoking the lease releases the lock. If this client is still waiting, it is removed from the
    // queue instead.
    let given_back = client.lease_revoke(lease.id).await;
    match held {
        // Ignore a failure to revoke the lease here, because the lease may already have expired.
        Err(_) | Ok(Done::Undecided) => held,
        held => given_back.map_err(explain).and(held),
    }
}

/// Acquires the lock and runs the command while renewing the lease.
async fn take_and_hold(
    client: &Client,
    wanted: &Wanted,
    lease: i64,
    term: &Term,
    command: &[String],
    json: bool,
) -> Result<Done, Failure> {
    let mut interrupts = Interrupts::catch()?;
    let mut lost = pin!(keep_alive(client, lease, term));
    let (key, revision) = tokio::select! {
        taken = take(client, wanted, lease) => taken.map_err(explain)?,
        cause = &mut lost => return Err(explain(KvError::Ended(cause))),
        () = term.ended() => return Err(explain(KvError::Ended("its lease cannot be kept alive".into()))),
        _ = interrupts.next() => return Ok(if command.is_empty() { Done::Yes } else { Done::No }),
    };
    if command.is_empty() {
        print(json, &json!({ "key": key, "revision": revision }), &format!("{key} {revision}"));
    }
    let revision = revision.to_string();
    let variables = [("QUORATE_LOCK_KEY", &*key), ("QUORATE_LOCK_REVISION", &revision)];
    Holding { term, interrupts: &mut interrupts }.run(command, &variables, lost).await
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

/// Keeps renewing the lease. Returns only when a server reports that the lease has ended.
async fn keep_alive(client: &Client, lease: i64, term: &Term) -> String {
    loop {
        let asked = Moment::now();
        match renewed(client, lease).await {
            Some(true) => term.renew(asked),
            Some(false) => return "its lease has ended".into(),
            None => {}
        }
        tokio::time::sleep(term.pause()).await;
    }
}

/// Renews a lease once. Returns whether the lease still exists, or `None` if no server answers.
async fn renewed(client: &Client, lease: i64) -> Option<bool> {
    let mut stream = client.keep_alive(lease).await.ok()?;
    let reply = stream.next().await?.ok()?;
    Some(reply.ttl > 0)
}
