//! Chooses where a voter redirects the transfer of a file's bytes. They go to a worker if the client
//! can use one, so that they do not pass through the voter. A read goes to a worker that has its
//! first bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use quorate_contracts::NodeId;
use quorate_files::webhdfs::Operation;
use quorate_namespace::{Answer, Query, QueryKind};
use quorate_roster::Placement;

use super::api::Api;
use crate::DESCRIPTOR;

/// The workers that a voter can redirect to. They are chosen in round-robin order.
#[derive(Default)]
pub(crate) struct Redirects {
    /// The workers whose link is up.
    pub(crate) linked: BTreeSet<NodeId>,
    /// The URL of each worker's WebHDFS port, unless the worker is draining.
    urls: BTreeMap<NodeId, String>,
    last: NodeId,
    /// The number of the latest read that went to each worker.
    reads: BTreeMap<NodeId, u64>,
    read_count: u64,
}

/// What a client can reach.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    pub(super) has_tls: bool,
    pub(super) loopback: bool,
    /// Whether the nodes accept clients from other hosts.
    pub(super) other_hosts: bool,
}

/// What a node publishes about its WebHDFS port.
pub(crate) fn url(address: &str, has_tls: bool) -> String {
    format!("{}{address}", scheme(has_tls))
}

fn scheme(has_tls: bool) -> &'static str {
    if has_tls { "https://" } else { "http://" }
}

impl Redirects {
    pub(crate) fn follow(&mut self, placement: &Placement) {
        let staying = placement.workers().filter(|(_, row)| !row.is_draining);
        let urls = staying.filter_map(|(id, row)| {
            Some((id, row.registration.published.get(DESCRIPTOR.name)?.clone()))
        });
        self.urls = urls.collect();
        self.reads.retain(|worker, _| self.urls.contains_key(worker));
    }

    pub(super) fn has_workers(&self) -> bool {
        !self.urls.is_empty()
    }

    fn address(&self, worker: NodeId, reach: Reach) -> Option<(NodeId, &str)> {
        let address = self.urls.get(&worker)?.strip_prefix(scheme(reach.has_tls))?;
        let is_local = address.starts_with("localhost:")
            || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
        let is_usable = if is_local { reach.loopback } else { reach.other_hosts };
        (is_usable && self.linked.contains(&worker)).then_some((worker, address))
    }

    /// The address of the next worker that the client can use.
    pub(super) fn next(&mut self, reach: Reach) -> Option<String> {
        let later = self.linked.range((Bound::Excluded(self.last), Bound::Unbounded));
        let (worker, address) =
            later.chain(self.linked.range(..=self.last)).find_map(|it| self.address(*it, reach))?;
        let address = address.to_owned();
        self.last = worker;
        Some(address)
    }

    /// The address of the holder that has waited longest for a read.
    pub(super) fn among(&mut self, holders: &[NodeId], reach: Reach) -> Option<String> {
        let usable = holders.iter().filter_map(|holder| self.address(*holder, reach));
        let (worker, address) = usable.min_by_key(|(worker, _)| self.reads.get(worker))?;
        let address = address.to_owned();
        self.read_count += 1;
        self.reads.insert(worker, self.read_count);
        Some(address)
    }
}

/// The nodes that store the first byte of a read. Errors are ignored here, because the request itself reports
/// them.
pub(super) async fn holders(api: &Api, operation: &Operation) -> Option<Vec<NodeId>> {
    let Operation::Query(query, _) = operation else { return None };
    let QueryKind::Read { offset, file_id, .. } = query.ask else { return None };
    let first_byte = Query { ask: QueryKind::Read { offset, length: 1, file_id }, ..query.clone() };
    let Answer::Slice(slice) = api.data_path.query(first_byte).await.ok()?.ok()? else {
        return None;
    };
    Some(api.data_path.locate(vec![slice.extents.first()?.chunk]).await.ok()?.pop()?.intact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_workers_that_the_client_can_use_take_turns() {
        let urls =
            ["http://127.0.0.1:1", "http://b:1", "http://c:1", "https://d:1", "http://down:1"];
        for (has_tls, loopback, other_hosts, expected) in [
            (false, true, false, ["127.0.0.1:1"; 3]),
            (false, false, true, ["b:1", "c:1", "b:1"]),
            (true, true, true, ["d:1"; 3]),
            (true, true, false, [""; 3]),
        ] {
            let urls = (1..).map(NodeId).zip(urls.map(String::from)).collect();
            let mut redirects =
                Redirects { linked: (1..=4).map(NodeId).collect(), urls, ..Redirects::default() };
            let reach = Reach { has_tls, loopback, other_hosts };
            assert_eq!([(); 3].map(|()| redirects.next(reach).unwrap_or_default()), expected);
        }
    }

    #[test]
    fn reads_alternate_between_the_holders_that_are_linked() {
        let urls = (1..=4).map(|id| (NodeId(id), format!("http://n{id}:1"))).collect();
        let mut redirects =
            Redirects { linked: (1..=3).map(NodeId).collect(), urls, ..Redirects::default() };
        let holders = [2, 3, 4].map(NodeId);
        let reach = Reach { has_tls: false, loopback: false, other_hosts: true };
        assert_eq!(
            [(); 3].map(|()| redirects.among(&holders, reach).unwrap()),
            ["n2:1", "n3:1", "n2:1"]
        );
    }
}
