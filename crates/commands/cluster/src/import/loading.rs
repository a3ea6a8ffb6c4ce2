//! Sends an import or a partial restore to a running cluster (`quorate_contracts::load`).

use std::io;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use quorate_backup::Fault;
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::terminal::{bytes, printable};
use quorate_contracts::load::{
    Action, Import, Merged, Next, Page, Read, Reply, Rest, Step, Subject, Verdict, batch,
    memory_bytes,
};
use quorate_contracts::{Items, WireFormat, WireReader};
use quorate_management::api;
use quorate_server::NodeStatus;
use serde_json::json;

use crate::backup::{Cluster, explain};

/// How long a service may take to borrow memory for the next items.
const ROOM_WAIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
const MORE_ROOM: &str = "delete data, or raise the limit that `quorate status --budgets` shows";
/// The largest value that fits into a step together with the items before it.
const VALUE_BYTES_MAX: usize = 31 << 20;
/// How many times a part is read before the command gives up, if the part keeps changing.
const READS_MAX: usize = 3;
const ABORTED: &str = "it is aborted";

/// A check that can abort an import. It runs before the first step of each kind.
type Guard<'a> = &'a dyn Fn(&Action) -> Result<(), Failure>;

/// A service that accepts bulk loads.
pub(crate) struct Service {
    name: &'static str,
    item_overhead_bytes: u64,
    /// The name of the setting that limits the size of a request.
    request_key: &'static str,
    /// That setting's default, in both Quorate and the original server.
    pub(crate) request_bytes: usize,
    importing: fn(&NodeStatus) -> Option<&str>,
}

pub(crate) const ZOOKEEPER: Service = Service {
    name: "zookeeper",
    item_overhead_bytes: quorate_zookeeper::tree::ITEM_OVERHEAD_BYTES,
    request_key: "zookeeper.packet_bytes_max",
    request_bytes: quorate_zookeeper::wire::framing::PACKET_BYTES_MAX,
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
    /// Fails if the largest value exceeds the request size limit of the running cluster, or of a new cluster
    /// if none is running.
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

/// Sends the steps of a load, and waits while the service has no memory for their items.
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

fn join_pages(response: &mut dyn io::Read) -> io::Result<Page> {
    let (mut pages, mut items) = (Items::default(), Vec::new());
    loop {
        let mut page: Page = pages.next(response, |it| it.get()).map_err(io::Error::other)?;
        items.append(&mut page.items);
        if !matches!(page.rest, Rest::More(_)) {
            return Ok(Page { items, ..page });
        }
    }
}

impl Service {
    /// Fails unless a tenth of the free capacity would remain after the import. The check is skipped if the
    /// import has already begun.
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

    /// Reads all pages of a part from one node, and joins them.
    pub(crate) fn read(
        &self,
        cluster: &Cluster,
        what: &str,
        top: &str,
        subject: Subject,
    ) -> Result<Page, Failure> {
        let refused = |cause: &str, help| Err(Failure::new(Kind::Refused, what, cause, help));
        let read = Read { root: top.into(), subject, cursor: Bytes::new() };
        let mut cause = String::new();
        for _ in 0..READS_MAX {
            let call = api::PART.at(self.name).body(read.encoded());
            let all = match cluster.members.download(call, |mut it| join_pages(&mut it)) {
                // A node checks for the `admin` grant before it reports an unknown route.
                Err(Fault::Refused(status, why))
                    if status == 404 || why.contains("the grant `admin`") =>
                {
                    let help = "upgrade the cluster first, or use the command of its build";
                    return refused("a node runs an older build", help);
                }
                all => all.map_err(|fault| explain(what, fault))?,
            };
            match all.rest {
                Rest::Changed(why) => cause = why,
                Rest::Fenced(top) => {
                    return refused(
                        &format!("the import into {top} is unfinished"),
                        "finish it first",
                    );
                }
                _ => return Ok(all),
            }
        }
        refused(&cause, "stop the application, and repeat the command")
    }

    /// Runs an import. If it failed and was rolled back completely, returns the reason.
    fn run(
        &self,
        cluster: &Cluster,
        what: &str,
        mut import: Import,
        guard: Guard<'_>,
    ) -> Result<Option<String>, Failure> {
        let mut sender = Sender { cluster, service: self, full_since: None };
        let mut step = import.first();
        guard(&step.action)?;
        loop {
            match import.next(&sender.send(&step).map_err(|fault| explain(what, fault))?) {
                Next::Send(next) if discriminant(&next.action) == discriminant(&step.action) => {
                    step = next
                }
                Next::Send(next) => step = guard(&next.action).map(|()| next)?,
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
        guard: Guard<'_>,
    ) -> Result<(), Failure> {
        let what = format!("import into {top}");
        let failed = self.run(cluster, &what, import, guard)?;
        let Some(cause) = failed else { return Ok(()) };
        let help = match cause.starts_with("the lease") {
            true => "if it is the same lease, add --leases share, and else --leases renumber",
            false => "`quorate status` shows unfinished imports",
        };
        let help = format!("this command has left no data behind; {help}");
        Err(Failure::new(Kind::Refused, what, cause, help))
    }

    pub(super) fn abort(
        &self,
        cluster: &Cluster,
        top: &str,
        as_json: bool,
        guard: Guard<'_>,
    ) -> Result<Done, Failure> {
        let what = format!("abort the import into {top}");
        let ended = self.run(cluster, &what, Import::aborted(top, ABORTED), guard)?;
        if let Some(cause) = ended.filter(|it| it != ABORTED) {
            return Err(Failure::new(Kind::Refused, what, cause, "name that one"));
        }
        print(as_json, &json!({ "aborted": top }), &format!("no import into {top} is unfinished"));
        Ok(Done::Yes)
    }

    /// Adds the items that are missing. Returns `None` if the user may not do that.
    pub(crate) fn merge(
        &self,
        cluster: &Cluster,
        mut items: &[Bytes],
        overwrite: bool,
    ) -> Result<Option<Merged>, Failure> {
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
