//! Copies one prefix of a running etcd. Its reads are linearizable, so a member that lags waits.

use std::collections::BTreeSet;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::servers::credentials;
use quorate_cli::terminal::counted;
use quorate_client::kv::mvccpb::KeyValue;
use quorate_client::kv::{Kv, KvError, Options, Refusal, pb};

use super::prefix::{Keys, range_of};

/// The maximum number of keys in one reply. If large values make a reply too big, the request is retried with
/// a lower limit.
const PAGE_KEYS: i64 = 10_000;

/// Reads from the first server that is a voter with a leader.
pub(super) fn read(servers: &[String], prefix: &str) -> Result<Keys, Failure> {
    let options = Options { user: credentials(None, "QUORATE_KV_USER")?, ..Default::default() };
    let unreachable = |error: std::io::Error| KvError::Unreachable(error.to_string());
    let copied = quorate_cli::process::runtime().map_err(unreachable).and_then(|runtime| {
        runtime.block_on(async {
            let mut failure = KvError::Unknown;
            for server in servers {
                let source = Kv::new(&[server], options.clone()).map_err(unreachable)?;
                match identify(&source).await {
                    Ok(text) => print_message(&format!("source    {server}: {text}")),
                    Err(error) => {
                        failure = error;
                        continue;
                    }
                }
                return copy(&source, prefix).await;
            }
            Err(failure)
        })
    });
    copied.map_err(|error| {
        use Refusal::{AuthFailed, PermissionDenied, UserEmpty};
        let (kind, help) = match error {
            KvError::Refused(UserEmpty | AuthFailed | PermissionDenied) => {
                (Kind::Refused, "set QUORATE_KV_USER to NAME:PASSWORD of a user who may read the prefix")
            }
            _ => (Kind::Unreachable, "name the client port of a healthy etcd; with TLS, import a file from `etcdctl snapshot save`"),
        };
        let what = format!("read {prefix} from {}", servers.join(","));
        Failure::new(kind, what, error, format!("{help}; nothing was changed"))
    })
}

async fn identify(source: &Kv) -> Result<String, KvError> {
    let status = source.once("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
    let pb::StatusResponse { version, leader, is_learner, header, .. } = match status {
        Err(KvError::Refused(Refusal::PermissionDenied)) => {
            return Ok("etcd, which shows its version and role only to root".into());
        }
        status => status?,
    };
    if leader == 0 || is_learner {
        let state = if is_learner { "is a learner" } else { "has no leader" };
        return Err(KvError::Unreachable(format!("this member of etcd {version} {state}")));
    }
    let role = if header.is_some_and(|it| it.member_id == leader) { "leader" } else { "follower" };
    let all = pb::MemberListRequest::default();
    let list: pb::MemberListResponse =
        source.once("/etcdserverpb.Cluster/MemberList", &all).await?;
    Ok(format!(
        "etcd {version}, {role} in a cluster of {}",
        counted(list.members.len() as u64, "member")
    ))
}

/// Reads the prefix, and then its keys again to detect changes.
async fn copy(source: &Kv, prefix: &str) -> Result<Keys, KvError> {
    let (found, first) = pages(source, range_of(prefix)).await?;
    let mut keys = Keys { found, ..Keys::default() };
    for id in BTreeSet::from_iter(keys.found.iter().map(|it| it.lease).filter(|id| *id != 0)) {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let ttl = source.lease_time_to_live(request).await?.granted_ttl;
        keys.ttls.extend((ttl > 0).then_some((id, ttl)));
    }
    let later;
    (later, keys.revision) =
        pages(source, pb::RangeRequest { keys_only: true, ..range_of(prefix) }).await?;
    // A key with a lease may expire during the copy. That is not a change, because its lease will expire in
    // this cluster too.
    let is_kept =
        |it: &KeyValue| it.lease != 0 || later.binary_search_by_key(&&it.key, |it| &it.key).is_ok();
    if later.iter().any(|it| it.mod_revision > first) || !keys.found.iter().all(is_kept) {
        keys.lacks.add("keys changed meanwhile", "stop the application, and try again");
    }
    keys.found.retain(|it| it.lease == 0 || keys.ttls.contains_key(&it.lease));
    Ok(keys)
}

/// Reads a range at a single revision. Returns the keys and that revision.
async fn pages(source: &Kv, range: pb::RangeRequest) -> Result<(Vec<KeyValue>, i64), KvError> {
    let mut page = pb::RangeRequest { limit: 1, ..range };
    let mut found = Vec::new();
    loop {
        let reply = match source.range(page.clone()).await {
            Err(KvError::Failed(_)) if page.limit > 1 => {
                page.limit = (page.limit / 8).max(1);
                continue;
            }
            reply => reply?,
        };
        if page.revision == 0 {
            page.revision = reply.header.unwrap_or_default().revision;
            page.limit = PAGE_KEYS;
        }
        found.extend(reply.kvs);
        if reply.more
            && let Some(last) = found.last()
        {
            page.key = [&last.key[..], &[0]].concat().into();
        } else {
            return Ok((found, page.revision));
        }
    }
}
