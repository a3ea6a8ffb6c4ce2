//! Restores znodes or etcd keys into a running cluster, so that watchers see each change. An administrator
//! uses a bulk load. Other users send ordinary client writes, which lose versions and counters.

use std::fmt::Display;

use futures_util::future::try_join_all;
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::servers::{Endpoints, credentials};
use quorate_cli::target::Api;
use quorate_cli::terminal::printable;
use quorate_client::kv::{self, mvccpb::KeyValue, pb, prefix_end};
use quorate_client::{Acl, Client, CreateMode, ErrorCode, Options};
use quorate_contracts::load::Merged;
use quorate_etcd::store::Store;
use quorate_zookeeper::tree::{Tree, Znode};

use super::options::not_in_backup;
use super::restore::{Report, Restoring};
use super::saved::state_of;
use crate::import::{ETCD, ZOOKEEPER};

const IN_FLIGHT: usize = 32;

/// The outcome of restoring one znode or key.
#[derive(PartialEq)]
enum Outcome {
    Written,
    Equal,
    Differs(String),
}

fn merged(outcomes: Vec<Outcome>) -> Merged {
    let written = outcomes.iter().filter(|it| **it == Outcome::Written).count() as u64;
    let differing = outcomes.into_iter().filter_map(|outcome| match outcome {
        Outcome::Differs(name) => Some(name),
        _ => None,
    });
    Merged { written, differing: differing.collect() }
}

fn report(noun: &'static str, Merged { written, differing }: Merged) -> Report {
    let reason = |name| format!("{name}: it has another value; --overwrite resets it");
    let left_out = differing.iter().map(reason).collect();
    Report { restored: vec![(noun, written)], left_out, ..Report::default() }
}

fn failed(name: impl Display, cause: impl Display) -> Failure {
    let help = "a part may be restored; remove the cause, and repeat the command";
    Failure::new(Kind::Unknown, format!("restore {name}"), cause, help)
}

fn block_on(task: impl Future<Output = Result<Report, Failure>>) -> Result<Report, Failure> {
    quorate_cli::process::runtime().map_err(|error| failed("anything", error))?.block_on(task)
}

impl Restoring {
    pub(super) fn restore_keys(&self, from: &str, to: &str) -> Result<Report, Failure> {
        let store: Store = state_of(&self.repository, &self.manifest, "etcd")?;
        // etcd's API represents the empty key as a single zero byte.
        let key = if from.is_empty() { "\0" } else { from };
        let key = key.to_owned().into();
        let range_end = prefix_end(from.as_bytes()).into();
        let found = store.range(&pb::RangeRequest { key, range_end, ..Default::default() });
        let found = found.map_err(|error| failed(from, error))?.kvs;
        if found.is_empty() {
            return Err(not_in_backup(from));
        }
        let (keys, leased): (Vec<_>, Vec<_>) = found.into_iter().partition(|it| it.lease == 0);
        if !leased.is_empty() {
            print_message(&format!(
                "{} keys are left out, because they belong to leases",
                leased.len()
            ));
        }
        let (items, _) =
            store.items(from.as_bytes(), to.as_bytes()).map_err(|it| failed(from, it))?;
        if let Some(merged) = ETCD.merge(&self.cluster, &items, self.overwrite)? {
            return Ok(report("key", merged));
        }
        let changed = keys.iter().find(|it| it.version > 1);
        self.check_versions(changed.map(|it| String::from_utf8_lossy(&it.key)).as_deref())?;
        let Endpoints { addresses, tls } = self.cluster.survey.endpoints(Api::Etcd)?;
        let user = credentials(None, "QUORATE_KV_USER")?;
        let user = user.or_else(|| quorate_cli::servers::session_login(&[]));
        let options = kv::Options { tls, user, ..Default::default() };
        block_on(async {
            let client = kv::Kv::new(&addresses, options).map_err(|error| failed(to, error))?;
            let mut outcomes = Vec::new();
            for batch in keys.chunks(IN_FLIGHT) {
                let key = |saved: &KeyValue| [to.as_bytes(), &saved.key[from.len()..]].concat();
                outcomes.extend(
                    try_join_all(batch.iter().map(|it| self.put(&client, key(it), it))).await?,
                );
            }
            Ok(report("key", merged(outcomes)))
        })
    }

    /// Refuses to lose versions unless that was allowed. `changed` is a znode or key whose version or counter
    /// ordinary client writes cannot restore.
    fn check_versions(&self, changed: Option<&str>) -> Result<(), Failure> {
        match changed {
            Some(name) if !self.discard_versions => {
                let cause =
                    "its version or counter would start again, and so repeat earlier numbers";
                let help =
                    "nothing was changed; run this as an administrator, or add --discard-versions";
                Err(Failure::new(
                    Kind::Refused,
                    format!("restore {}", printable(name)),
                    cause,
                    help,
                ))
            }
            _ => Ok(()),
        }
    }

    async fn put(
        &self,
        client: &kv::Kv,
        key: Vec<u8>,
        saved: &KeyValue,
    ) -> Result<Outcome, Failure> {
        let name = String::from_utf8_lossy(&key).into_owned();
        let put =
            pb::PutRequest { key: key.into(), value: saved.value.clone(), ..Default::default() };
        let found =
            client.range(pb::RangeRequest { key: put.key.clone(), ..Default::default() }).await;
        if found.map_err(|error| failed(&name, error))?.kvs.iter().any(|it| it.value == saved.value)
        {
            return Ok(Outcome::Equal);
        }
        let target_union = Some(pb::compare::TargetUnion::Version(0));
        let is_missing = pb::Compare { key: put.key.clone(), target_union, ..Default::default() };
        let txn = pb::TxnRequest {
            compare: Vec::from_iter((!self.overwrite).then_some(is_missing)),
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };
        let done = client.txn(txn).await.map_err(|error| failed(&name, error))?;
        Ok(if done.succeeded { Outcome::Written } else { Outcome::Differs(name) })
    }

    pub(super) fn restore_znodes(&self, from: &str, to: &str) -> Result<Report, Failure> {
        let tree: Tree = state_of(&self.repository, &self.manifest, "zookeeper")?;
        tree.znode(root_if_empty(from)).ok_or_else(|| not_in_backup(from))?;
        let mut subtree = tree.subtree(root_if_empty(from)).map_err(|it| failed(from, it))?;
        subtree.keep_subtree(from);
        let items = subtree.items(from, to);
        if let Some(merged) = ZOOKEEPER.merge(&self.cluster, &items, self.overwrite)? {
            return Ok(report("znode", merged));
        }
        let mut znodes = Vec::new();
        let mut pending = vec![from.to_owned()];
        while let Some(path) = pending.pop() {
            let znode = tree.znode(root_if_empty(&path)).expect("a child exists");
            if znode.mode() != CreateMode::Ephemeral && path != "/zookeeper" {
                pending.extend(znode.children().map(|name| format!("{path}/{name}")));
                let target = format!("{to}{}", &path[from.len()..]);
                znodes.push((root_if_empty(&target).to_owned(), znode));
            }
        }
        let changed = znodes.iter().find(|(_, znode)| has_advanced_counters(*znode));
        self.check_versions(changed.map(|(path, _)| path.as_str()))?;
        block_on(async {
            let client = self.connect().await?;
            let mut outcomes = Vec::new();
            let mut widened = Vec::new();
            let restored = async {
                for batch in znodes.chunks(IN_FLIGHT) {
                    // A session's writes are applied in order, so a parent exists before its children.
                    let sent = Vec::from_iter(batch.iter().map(|(path, znode)| {
                        client.create(
                            path,
                            znode.data().unwrap_or_default(),
                            znode.mode(),
                            first_acl(*znode),
                        )
                    }));
                    for ((path, znode), created) in batch.iter().zip(sent) {
                        let outcome = match created.await {
                            Ok(_) => {
                                widened.extend(
                                    (first_acl(*znode).0 != znode.acl()).then_some((path, znode)),
                                );
                                Ok(Outcome::Written)
                            }
                            Err(error) if error.is(ErrorCode::NodeExists) => {
                                self.reset(&client, path, *znode).await
                            }
                            // The parent's ACL is checked first.
                            Err(error) if error.is(ErrorCode::NoAuth) => {
                                self.reset(&client, path, *znode).await.or(Err(error))
                            }
                            Err(error) => Err(error),
                        };
                        outcomes.push(outcome.map_err(|error| failed(path, error))?);
                    }
                }
                Ok(())
            };
            let restored = restored.await;
            for (path, znode) in widened {
                client
                    .set_acl(path, Acl(znode.acl().into()), -1)
                    .await
                    .map_err(|error| failed(path, error))?;
            }
            _ = client.close().await; // otherwise the session expires
            restored.map(|()| report("znode", merged(outcomes)))
        })
    }

    /// The session also gets a random identity, which [`first_acl`] needs.
    async fn connect(&self) -> Result<Client, Failure> {
        let Endpoints { addresses, tls } = self.cluster.survey.endpoints(Api::ZooKeeper)?;
        let client = Client::connect(&addresses, Options { tls, ..Options::default() }).await;
        let client = client.map_err(|error| failed("znodes", error))?;
        let random =
            format!("digest:restore:{:x}{:x}", random_id("restore")?, random_id("restore")?);
        for identity in std::env::var("QUORATE_ZK_AUTH").into_iter().chain([random]) {
            let (scheme, secret) = identity.split_once(':').unwrap_or_default();
            client
                .authenticate(scheme, secret.as_bytes())
                .await
                .map_err(|error| failed("znodes", error))?;
        }
        Ok(client)
    }

    async fn reset(
        &self,
        client: &Client,
        path: &str,
        saved: Znode<'_>,
    ) -> Result<Outcome, quorate_client::Failure> {
        let data = saved.data().unwrap_or_default();
        Ok(match client.get_data(path).await?.0 {
            found if found == data => Outcome::Equal,
            _ if self.overwrite => {
                client.set_data(path, data, -1).await.map(|_| Outcome::Written)?
            }
            _ => Outcome::Differs(path.into()),
        })
    }
}

/// Paths are kept without their final slash, so the root is the empty path.
fn root_if_empty(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// The ACL with which a znode is created. It must give this session access until the znode's children exist.
fn first_acl(znode: Znode<'_>) -> Acl {
    let is_guarded = znode.stat().num_children > 0 && znode.acl() != Acl::open().0;
    Acl([znode.acl(), &if is_guarded { Acl::creator().0 } else { Vec::new() }].concat())
}

/// Whether the znode's version or counter is higher than that of a new one with the same children.
fn has_advanced_counters(znode: Znode<'_>) -> bool {
    let stat = znode.stat();
    stat.version != 0 || stat.cversion != stat.num_children
}
