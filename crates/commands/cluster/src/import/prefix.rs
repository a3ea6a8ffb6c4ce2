//! `quorate import etcd --prefix`: moves one prefix into a running cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::servers::{credentials, listed_address};
use quorate_cli::terminal::{counted, printable};
use quorate_client::kv::{self, Kv, KvError, pb, prefix_end};
use quorate_contracts::load::Import;
use quorate_etcd::store::{Store, encode_item};
use quorate_management::api;
use serde_json::json;

use super::complete::MissingWrites;
use super::loading::ETCD;
use crate::backup::{Cluster, explain};

/// The keys in one reply. A reply with large values is asked for again with fewer.
const PAGE_KEYS: i64 = 10_000;

#[derive(Args)]
pub(super) struct Prefix {
    /// Import only the keys with this prefix and their leases, into the running cluster
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["to", "redis"])]
    pub(super) prefix: Option<String>,

    /// Import the keys under another prefix
    #[arg(long = "as", value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "prefix", conflicts_with = "to")]
    destination: Option<String>,

    /// Read the prefix from a running etcd without TLS. QUORATE_KV_USER can hold NAME:PASSWORD
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = listed_address)]
    #[arg(requires = "prefix", conflicts_with_all = ["from", "to"])]
    live: Vec<String>,

    /// Remove what an unfinished import of the prefix has left
    #[arg(long, requires = "prefix", conflicts_with = "to")]
    pub(super) abort: bool,

    /// Go on although the earlier values of all other keys are deleted. An import and its abort end with a compaction
    #[arg(long, requires = "prefix", conflicts_with = "to")]
    discard_history: bool,
}

/// The keys of a prefix at the source.
pub(super) struct Keys {
    items: Vec<Bytes>,
    leased: usize,
    revision: i64,
}

impl Prefix {
    pub(super) fn top<'a>(&'a self, from: &'a str) -> &'a str {
        self.destination.as_deref().unwrap_or(from)
    }

    pub(super) fn select(&self, store: &Store, from: &str) -> Result<Keys, Failure> {
        let found = store.items(from.as_bytes(), self.top(from).as_bytes());
        let (items, leased) = found.map_err(|cause| {
            Failure::new(Kind::BadInput, format!("read {from}"), cause, "take a new snapshot")
        })?;
        Ok(Keys { items, leased, revision: store.revision().0 })
    }

    pub(super) fn copy(&self, from: &str, lacks: &mut MissingWrites) -> Result<Keys, Failure> {
        let failed = |error: &dyn std::fmt::Display| {
            let what = format!("read {from} from {}", self.live.join(","));
            let help = "with TLS, import a file from `etcdctl snapshot save`; nothing was changed";
            Failure::new(Kind::Unreachable, what, error, help)
        };
        let options =
            kv::Options { user: credentials(None, "QUORATE_KV_USER")?, ..Default::default() };
        quorate_cli::process::runtime().map_err(|it| failed(&it))?.block_on(async {
            let source = Kv::new(&self.live, options).map_err(|it| failed(&it))?;
            self.read(&source, from, lacks).await.map_err(|it| failed(&it))
        })
    }

    async fn read(
        &self,
        source: &Kv,
        from: &str,
        lacks: &mut MissingWrites,
    ) -> Result<Keys, KvError> {
        let range_end = prefix_end(from.as_bytes()).into();
        let all = pb::RangeRequest { key: from.to_owned().into(), range_end, ..Default::default() };
        let mut page = pb::RangeRequest { limit: 1, ..all.clone() };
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
            let Some(last) = found.last().filter(|_| reply.more) else { break };
            page.key = [&last.key[..], &[0]].concat().into();
        }
        let mut ttls = BTreeMap::from_iter(found.iter().map(|it| (it.lease, None)));
        for (id, ttl) in ttls.iter_mut().filter(|(id, _)| **id != 0) {
            let request = pb::LeaseTimeToLiveRequest { id: *id, keys: false };
            *ttl = Some(source.lease_time_to_live(request).await?.granted_ttl).filter(|it| *it > 0);
        }
        let min_mod_revision = page.revision + 1;
        let newer = pb::RangeRequest { min_mod_revision, limit: 1, keys_only: true, ..all };
        let newer = source.range(newer).await?;
        // Keys with leases may expire. Their leases then end here too.
        let is_lasting = |it: &&kv::mvccpb::KeyValue| it.lease == 0;
        if !newer.kvs.is_empty() || (newer.count as usize) < found.iter().filter(is_lasting).count()
        {
            lacks.add("keys changed meanwhile", "stop the application, and try again");
        }
        found.retain(|it| it.lease == 0 || ttls[&it.lease].is_some());
        found.sort_by_key(|it| it.create_revision);
        let moved = |key: &[u8]| [self.top(from).as_bytes(), &key[from.len()..]].concat();
        Ok(Keys {
            items: found
                .iter()
                .map(|it| encode_item(&moved(&it.key), it, ttls[&it.lease]))
                .collect(),
            leased: found.len() - found.iter().filter(is_lasting).count(),
            revision: newer.header.unwrap_or_default().revision,
        })
    }

    /// Fails if the compaction that ends an import or an abort would delete values of other keys.
    pub(super) fn check_history(&self, cluster: &Cluster, top: &str) -> Result<(), Failure> {
        if self.discard_history {
            return Ok(());
        }
        let store = cluster.snapshot::<Store>(api::SNAPSHOT.at("etcd"));
        let store = store.map_err(|fault| explain("read etcd's history", fault))?;
        let compacts =
            if self.abort { store.fence() == Some(top) } else { store.takes_import(top) };
        let mut keys = store.history_outside(top);
        let (true, Some(first)) = (compacts, keys.next()) else { return Ok(()) };
        let cause = format!(
            "it compacts all of etcd's history, which deletes {} of other keys, such as {}",
            counted(1 + keys.count() as u64, "earlier value"),
            printable(first)
        );
        let help =
            "nothing was changed; if no application reads earlier revisions, add --discard-history";
        let action = if self.abort { "abort the import" } else { "import" };
        Err(Failure::new(Kind::Refused, format!("{action} into {top}"), cause, help))
    }

    pub(super) fn load(
        &self,
        cluster: &Cluster,
        Keys { items, leased, revision }: Keys,
        from: &str,
        as_json: bool,
    ) -> Result<Done, Failure> {
        let top = self.top(from);
        let count = items.len() as u64;
        if items.is_empty() {
            let cause = "the source has no key with this prefix";
            return Err(Failure::new(
                Kind::BadInput,
                format!("import {from}"),
                cause,
                "check --prefix",
            ));
        }
        ETCD.check_room(cluster, top, &items)?;
        self.check_history(cluster, top)?;
        ETCD.import(cluster, top, Import::new(top, revision as u64, items, None))?;
        let text = format!("imported {} into {top}, {leased} with leases", counted(count, "key"));
        print(as_json, &json!({ "prefix": top, "keys": count, "leased": leased }), &text);
        Ok(Done::Yes)
    }
}
