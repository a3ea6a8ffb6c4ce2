//! `quorate import etcd --prefix`: moves one prefix into a running cluster.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::servers::listed_address;
use quorate_cli::terminal::{counted, printable};
use quorate_client::kv::mvccpb::KeyValue;
use quorate_client::kv::{pb, prefix_end};
use quorate_contracts::Feature;
use quorate_contracts::load::{Action, Import, Subject};
use quorate_etcd::store::{encode_item, sharing_lease};
use serde_json::json;

use super::complete::MissingWrites;
use super::etcd_files::Found;
use super::loading::ETCD;
use crate::backup::Cluster;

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
    pub(super) live: Vec<String>,

    /// What to do about lease ids that the cluster has already [default: share, but refuse with --as]
    #[arg(long, value_name = "HOW", requires = "prefix", conflicts_with = "to")]
    leases: Option<Leases>,

    /// Remove what an unfinished import of the prefix has left
    #[arg(long, requires = "prefix", conflicts_with = "to")]
    pub(super) abort: bool,

    /// Go on although the earlier values of all other keys are deleted. An import and its abort end with a compaction
    #[arg(long, requires = "prefix", conflicts_with = "to")]
    discard_history: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Leases {
    /// Attach keys to a lease with the same id and TTL, which another prefix of the source has brought
    Share,
    /// Give all leases new ids, which the application does not know
    Renumber,
}

/// The keys of a prefix at the source.
#[derive(Default)]
pub(super) struct Keys {
    pub(super) found: Vec<KeyValue>,
    /// The TTL of each lease.
    pub(super) ttls: BTreeMap<i64, i64>,
    pub(super) revision: i64,
    pub(super) lacks: MissingWrites,
}

impl Keys {
    pub(super) fn of(Found { store, lacks, .. }: Found, prefix: &str) -> Self {
        let found = store.range(&range_of(prefix)).expect("the newest revision can be read").kvs;
        let ttls = store.leases().map(|(id, ttl)| (id.0, ttl)).collect();
        Self { found, ttls, revision: store.revision().0, lacks }
    }
}

pub(super) fn range_of(prefix: &str) -> pb::RangeRequest {
    let range_end = prefix_end(prefix.as_bytes()).into();
    pb::RangeRequest { key: prefix.to_owned().into(), range_end, ..Default::default() }
}

/// Returns the id that a lease gets in the copy at `top`. The id is deterministic, so running the command
/// again gives the same id.
fn renumbered(lease: i64, top: &str) -> i64 {
    let hash = blake3::hash(&[&lease.to_be_bytes(), top.as_bytes()].concat());
    hash.as_bytes()[..7].iter().fold(1, |id, byte| id << 8 | i64::from(*byte))
}

impl Prefix {
    pub(super) fn top<'a>(&'a self, from: &'a str) -> &'a str {
        self.destination.as_deref().unwrap_or(from)
    }

    /// Fails if the compaction that ends an import or an abort would delete values of other keys.
    pub(super) fn check_history(
        &self,
        cluster: &Cluster,
        top: &str,
        next: &Action,
    ) -> Result<(), Failure> {
        let (subject, state) = match next {
            _ if self.discard_history => return Ok(()),
            Action::Begin { .. } => (Subject::LostByImport, "nothing was changed"),
            Action::End { .. } | Action::Clear => {
                (Subject::LostByEnd, "the import stays unfinished")
            }
            _ => return Ok(()),
        };
        let found = ETCD.read(cluster, "read etcd's history", top, subject)?;
        let Some(key) = found.items.first() else { return Ok(()) };
        let cause = format!(
            "it compacts all of etcd's history, which deletes earlier values of other keys, such as {}",
            printable(key),
        );
        let help =
            format!("{state}; if no application reads earlier revisions, add --discard-history");
        let action = if self.abort { "abort the import" } else { "import" };
        Err(Failure::new(Kind::Refused, format!("{action} into {top}"), cause, help))
    }

    pub(super) fn load(
        &self,
        cluster: &Cluster,
        Keys { mut found, ttls, revision, .. }: Keys,
        from: &str,
        as_json: bool,
    ) -> Result<Done, Failure> {
        let top = self.top(from);
        let count = found.len() as u64;
        let leased = found.iter().filter(|it| ttls.contains_key(&it.lease)).count();
        if found.is_empty() {
            let cause = "the source has no key with this prefix";
            return Err(Failure::new(
                Kind::BadInput,
                format!("import {from}"),
                cause,
                "check --prefix",
            ));
        }
        let shares = self.leases.map_or(top == from, |it| it == Leases::Share)
            && cluster.survey.nodes().all(|node| Feature::SixthRelease.is_on(node.cluster_level));
        found.sort_by_key(|it| it.create_revision);
        let items = Vec::from_iter(found.into_iter().map(|mut it| {
            let ttl = ttls.get(&it.lease).copied();
            if self.leases == Some(Leases::Renumber) {
                it.lease = renumbered(it.lease, top);
            }
            let item = encode_item(&[top.as_bytes(), &it.key[from.len()..]].concat(), &it, ttl);
            if shares && ttl.is_some() { sharing_lease(&item) } else { item }
        }));
        ETCD.check_room(cluster, top, &items)?;
        let import = Import::new(top, revision as u64, items, None);
        ETCD.import(cluster, top, import, &|next| self.check_history(cluster, top, next))?;
        let text = format!("imported {} into {top}, {leased} with leases", counted(count, "key"));
        print(as_json, &json!({ "prefix": top, "keys": count, "leased": leased }), &text);
        Ok(Done::Yes)
    }
}
