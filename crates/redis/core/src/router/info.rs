//! `INFO`. Its figures about keys and memory are sums over the shards that the client's `DBSIZE` covers.
//! The other fields are those of one shard.

use std::time::Duration;

use bytes::Bytes;
use quorate_keyspace::Args;

use super::client::Client;
use super::dispatch::{NotSent, Sent, Stop, is};
use super::replies::Merge;
use super::shards::{ShardSet, Shards, Unlinked};
use super::targets::Target;
use crate::server::human_size;

/// Clients send a bare `INFO` when they connect, so it waits only this long for a shard.
const LINKED_WITHIN: Duration = Duration::from_millis(500);
const SUMMED_SECTIONS: [&str; 3] = ["memory", "stats", "keyspace"];
const SUMMED_FIELDS: [&str; 11] = [
    "used_memory",
    "used_memory_peak",
    "used_memory_dataset",
    "used_memory_rss",
    "used_memory_lua",
    "maxmemory",
    "expired_keys",
    "expired_subkeys",
    "evicted_keys",
    "keyspace_hits",
    "keyspace_misses",
];
const DATABASE_FIELDS: [&str; 4] = ["keys", "expires", "avg_ttl", "subexpiry"];

fn names_any(args: Args<'_>, sections: &[&str]) -> bool {
    args[1..].iter().any(|arg| sections.iter().any(|section| is(arg, section)))
}

/// Whether the reply to this `INFO` has fields that are summed over shards.
pub(super) fn has_sums(args: Args<'_>) -> bool {
    args.len() == 1
        || names_any(args, &["all", "everything", "default"])
        || names_any(args, &SUMMED_SECTIONS)
}

impl Client {
    pub(super) fn route_info(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        let base = self.resolve(Target::Any, shards)?;
        let covered = if names_any(args, &SUMMED_SECTIONS) {
            self.resolve(Target::Own, shards)?
        } else {
            match self.own_shards(shards).map(|own| shards.require_within(own, LINKED_WITHIN)) {
                Ok(Ok(own)) => own,
                Ok(Err(Unlinked::Connecting)) => return Err(NotSent::Wait(Stop::Link)),
                Ok(Err(Unlinked::Down)) | Err(_) => ShardSet::default(),
            }
        };
        self.send(base | covered, args, Merge::Info { base, covered }, shards);
        Ok(())
    }
}

/// Returns the text of `base` with the sums of `covered`. If that is empty, those figures are left out.
pub(super) fn merge(parts: &[Bytes], base: ShardSet, covered: ShardSet) -> String {
    let texts_of = |set: ShardSet| {
        let parts = (base | covered).iter().zip(parts).filter(|(shard, _)| set.contains(*shard));
        Vec::from_iter(parts.filter_map(|(_, part)| text_of(part)))
    };
    let summed = texts_of(covered);
    let values = |name: &str| {
        let lines = summed.iter().flat_map(|text| text.lines());
        Vec::from_iter(lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(':')))
    };
    let sum = |name: &str| total(values(name).into_iter());
    let mut lines = Vec::new();
    for line in texts_of(base).into_iter().flat_map(str::lines) {
        let name = line.split_once(':').map_or(line, |(name, _)| name);
        let figure = name.trim_end_matches("_human");
        let is_summed = SUMMED_FIELDS.contains(&figure);
        match name {
            "db0" => {}
            _ if covered.is_empty() && (is_summed || name == "# Keyspace") => {}
            "# Memory" => {
                let numbers = Vec::from_iter(covered.iter().map(|shard| shard.to_string()));
                let shards = if covered.is_empty() { "none".into() } else { numbers.join(",") };
                lines.extend([line.into(), format!("quorate_summed_shards:{shards}")]);
            }
            "# Keyspace" => {
                lines.push(line.into());
                lines.extend(database_line(&values("db0")));
            }
            _ if !is_summed => lines.push(line.into()),
            _ if name == figure => lines.push(format!("{name}:{}", sum(figure))),
            _ => lines.push(format!("{name}:{}", human_size(sum(figure)))),
        }
    }
    String::from_iter(lines.into_iter().map(|line| line + "\r\n"))
}

/// The text of a bulk string or a verbatim one.
fn text_of(reply: &[u8]) -> Option<&str> {
    let text = str::from_utf8(reply).ok()?.split_once("\r\n")?.1.strip_suffix("\r\n")?;
    Some(text.strip_prefix("txt:").unwrap_or(text))
}

fn total<'a>(numbers: impl Iterator<Item = &'a str>) -> u64 {
    numbers.filter_map(|it| it.parse().ok()).fold(0, u64::saturating_add)
}

/// Adds up values such as `keys=2,expires=0`. An empty shard has none.
fn database_line(values: &[&str]) -> Option<String> {
    let fields = DATABASE_FIELDS.map(|name| {
        let fields = values.iter().flat_map(|value| value.split(','));
        format!(
            "{name}={}",
            total(fields.filter_map(|it| it.strip_prefix(name)?.strip_prefix('=')))
        )
    });
    (!values.is_empty()).then(|| format!("db0:{}", fields.join(",")))
}
