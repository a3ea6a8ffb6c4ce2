//! Sends an import or a partial restore to a running cluster (`quorate_contracts::load`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use quorate_backup::Fault;
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::terminal::{bytes, printable};
use quorate_contracts::load::{
    Action, Import, Merged, Next, Reply, Step, Verdict, batch, memory_bytes,
};
use quorate_contracts::{Feature, WireFormat, WireReader};
use quorate_management::api;
use quorate_server::NodeStatus;
use serde_json::json;

use crate::backup::{Cluster, explain};

/// How long a service may take to borrow memory for the next items.
const ROOM_WAIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
const MORE_ROOM: &str = "delete data, or raise the limit that `quorate status --budgets` shows";
/// A larger value does not fit into a step with the items before it.
const VALUE_BYTES_MAX: usize = 31 << 20;
const ABORTED: &str = "it is aborted";

/// A service that takes loads.
pub(crate) struct Service {
    name: &'static str,
    item_overhead_bytes: u64,
    /// The setting that limits a request.
    request_key: &'static str,
    /// Its default, here and in the original.
    pub(crate) request_bytes: usize,
    importing: fn(&NodeStatus) -> Option<&str>,
}

pub(crate) const ZOOKEEPER: Service = Service {
    name: "zookeeper",
    item_overhead_bytes: quorate_zk::tree::ITEM_OVERHEAD_BYTES,
    request_key: "zookeeper.packet_bytes_max",
    request_bytes: quorate_zk::wire::framing::PACKET_BYTES_MAX,
    importing: |node| node.services.zookeeper.importing.as_deref(),
};

pub(crate) const ETCD: Service = Service {
    name: "etcd",
    item_overhead_bytes: quorate_etcd::store::ITEM_OVERHEAD_BYTES,
    request_key: "etcd.request_bytes_max",
    request_bytes: 3 << 19,
    importing: |node| node.services.etcd.importing.as_deref(),
};

#[derive(Args, Clone, Copy)]
pub(super) struct Sizes {
    /// Import values above the limit of a request, although no client can write them again
    #[arg(long)]
    keep_large_values: bool,
}

impl Sizes {
    /// Fails if the largest value exceeds a request of the running cluster, or else of a new one.
    pub(super) fn check(
        self,
        service: &Service,
        cluster: Option<&Cluster>,
        largest: Option<(&[u8], usize)>,
    ) -> Result<(), Failure> {
        let key = service.request_key;
        let settings = cluster.iter().flat_map(|it| it.survey.nodes()).map(|node| &node.settings);
        let set =
            settings.filter_map(|it| it.from_cluster.get(key).or(it.from_file.get(key))?.as_u64());
        let (limit, help) = match (self.keep_large_values, cluster) {
            (true, None) => return Ok(()),
            (true, Some(_)) => (VALUE_BYTES_MAX, "delete it, or import into a new cluster".into()),
            (false, _) => (
                set.min().map_or(service.request_bytes, |it| it as usize),
                format!(
                    "raise {key}, or add --keep-large-values, which a new cluster always needs"
                ),
            ),
        };
        let Some((name, size)) = largest.filter(|it| it.1 > limit) else { return Ok(()) };
        let cause = format!("it has {size} bytes, and a request can have {limit}");
        Err(Failure::new(Kind::BadInput, format!("import {}", printable(name)), cause, help))
    }
}

/// Sends steps, and waits while their items do not fit.
struct Sender<'a> {
    cluster: &'a Cluster,
    service: &'a Service,
    full_since: Option<Instant>,
}

impl Sender<'_> {
    fn send(&mut self, step: &Step) -> Result<Reply, Fault> {
        let call = api::LOAD.at(self.service.name).body(step.encoded());
        let reply = self.cluster.members.call(call)?.unwrap_or_default();
        let reply: Reply =
            WireReader::from_slice(&reply).get().map_err(|it| Fault::Unknown(it.to_string()))?;
        if reply.verdict != Verdict::NoRoom {
            self.full_since = None;
        } else if self.full_since.get_or_insert_with(Instant::now).elapsed() < ROOM_WAIT {
            std::thread::sleep(PAUSE);
        } else {
            let cause = format!("it does not fit into {}; {MORE_ROOM}", self.service.name);
            return Ok(Reply { verdict: Verdict::Refused(cause), ..reply });
        }
        Ok(reply)
    }
}

impl Service {
    /// Fails unless the items leave a tenth of the room. An import that has begun has passed this.
    pub(super) fn check_room(
        &self,
        cluster: &Cluster,
        top: &str,
        items: &[Bytes],
    ) -> Result<(), Failure> {
        let nodes = &cluster.survey.cluster.nodes;
        if nodes.iter().any(|node| (self.importing)(node) == Some(top)) {
            return Ok(());
        }
        let capacities = nodes.iter().flat_map(|node| &node.capacities);
        let room = capacities
            .filter(|it| it.service == self.name)
            .map(|it| ((it.used_bytes + it.free_bytes) / 10 * 9).saturating_sub(it.used_bytes))
            .min();
        let needed = memory_bytes(items, self.item_overhead_bytes);
        let Some(room) = room.filter(|room| *room < needed) else { return Ok(()) };
        let cause = format!("it needs {}, and there is room for {}", bytes(needed), bytes(room));
        let help = format!("{MORE_ROOM}; nothing was changed");
        Err(Failure::new(Kind::Refused, format!("import into {top}"), cause, help))
    }

    /// Returns why the import has failed, if nothing of it is left.
    fn run(&self, cluster: &Cluster, mut import: Import) -> Result<Option<String>, Fault> {
        let mut sender = Sender { cluster, service: self, full_since: None };
        let mut step = import.first();
        loop {
            match import.next(&sender.send(&step)?) {
                Next::Send(next) => step = next,
                Next::Complete => return Ok(None),
                Next::Failed(cause) => return Ok(Some(cause)),
            }
        }
    }

    pub(super) fn import(
        &self,
        cluster: &Cluster,
        top: &str,
        import: Import,
    ) -> Result<(), Failure> {
        let what = format!("import into {top}");
        let failed = self.run(cluster, import).map_err(|fault| explain(&what, fault))?;
        let Some(cause) = failed else { return Ok(()) };
        let help = match cause.starts_with("the lease") {
            true => "if it is the same lease, add --leases share, and else --leases renumber",
            false => "`quorate status` shows unfinished imports",
        };
        let help = format!("this command has left no data behind; {help}");
        Err(Failure::new(Kind::Refused, what, cause, help))
    }

    pub(super) fn abort(&self, top: &str, as_json: bool) -> Result<Done, Failure> {
        let what = format!("abort the import into {top}");
        let cluster = Cluster::find(None)?;
        let ended = self.run(&cluster, Import::aborted(top, ABORTED));
        if let Some(cause) = ended.map_err(|it| explain(&what, it))?.filter(|it| it != ABORTED) {
            return Err(Failure::new(Kind::Refused, what, cause, "name that one"));
        }
        print(as_json, &json!({ "aborted": top }), &format!("no import into {top} is unfinished"));
        Ok(Done::Yes)
    }

    /// Adds the items that are missing. Returns `None` if the cluster or the user cannot do that.
    pub(crate) fn merge(
        &self,
        cluster: &Cluster,
        mut items: &[Bytes],
        overwrite: bool,
    ) -> Result<Option<Merged>, Failure> {
        let nodes = &cluster.survey.cluster.nodes;
        if !nodes.iter().all(|node| Feature::FifthRelease.is_on(node.cluster_level)) {
            return Ok(None);
        }
        let what = format!("restore into {}", self.name);
        let mut sender = Sender { cluster, service: self, full_since: None };
        let mut all = Merged::default();
        let mut after = 0;
        while !items.is_empty() {
            let some = batch(items);
            let action = Action::Merge { items: some.to_vec(), overwrite };
            let reply = match sender.send(&Step { after, action }) {
                Err(Fault::Refused(401 | 403, _)) if after == 0 => return Ok(None),
                reply => reply.map_err(|fault| explain(&what, fault))?,
            };
            after = reply.state.steps;
            match reply.verdict {
                Verdict::Merged(merged) => {
                    all.written += merged.written;
                    all.differing.extend(merged.differing);
                    items = &items[some.len()..];
                }
                Verdict::Refused(cause) => {
                    let help = "a part may be restored; remove the cause, and repeat the command";
                    return Err(Failure::new(Kind::Unknown, what, cause, help));
                }
                _ => {}
            }
        }
        Ok(Some(all))
    }
}
