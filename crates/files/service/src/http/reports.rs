//! Operations that report the master's view of chunkservers and replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::webhdfs::{Location, LocationsReply, Response, opened};
use quorate_files::{
    DiskHealth, Error, Liveness, PIECE_BYTES_MAX, Replicas, ServerHealth, describe_lack_of_room,
};
use quorate_namespace::{Answer, ChunkId, Extent, Query, QueryKind};
use serde_json::{Value, json};

use super::api::{Api, HandlerResult, error_response};
use crate::space::Space;

const PROBLEMS_MAX: usize = 1_000;
/// The maximum number of chunks to locate per request. The limit keeps the master's thread from
/// being blocked for long.
const LOCATED_MAX: usize = 4_096;
/// A chunkserver reports a new chunk within 20 ms, unless it is very busy.
const REPORT_PAUSES_MS: [u64; 2] = [30, 120];

pub(super) async fn health(api: &Api) -> HandlerResult<Response> {
    let root = Query { caller: api.access.trusted(""), path: "/".into(), ask: QueryKind::Status };
    let Answer::Status(root) = api.query(root).await?? else {
        unreachable!("the query asks for a status")
    };
    let usage = root.usage();
    let health = api.health().await?;
    let census = health.census;
    let estimate = health.repair_estimate;
    let seconds_left = estimate.map(|estimate| estimate.as_secs_f64().max(0.001));
    let leader = api.data_path.shared.activity().leader.or(api.data_path.driver.borrow().leader());
    let space = Space::of(&health);
    Ok(as_json(&json!({"Health": {
        "leader": leader, "loading": health.loading,
        "files": usage.files, "directories": usage.directories, "bytes": usage.length,
        "chunks": census.chunks, "underReplicated": census.under_replicated, "missing": census.missing,
        "misplaced": census.misplaced, "damaged": census.damaged, "surplus": census.surplus,
        "repairBytesDone": health.repaired_bytes, "repairBytesLeft": census.repair_bytes,
        "repairBytesPerSecond": seconds_left.map_or(0, |left| (census.repair_bytes as f64 / left) as u64),
        "repairSecondsLeft": seconds_left.map(|left| left.ceil() as u64),
        "space": space, "spaceNotes": space.describe(),
        "servers": health.servers.iter().map(describe).collect::<Value>(),
    }})))
}

fn describe(server: &ServerHealth) -> Value {
    let state = match server.liveness {
        Liveness::Stale => "stale",
        Liveness::Dead => "dead",
        Liveness::Live if server.draining && server.chunks == 0 => "drained",
        Liveness::Live if server.draining => "draining",
        Liveness::Live => "live",
    };
    let disks = server.disks.iter().map(|DiskHealth { capacity, free, used, full, failed, .. }| {
        json!({"capacity": capacity, "free": free, "used": used, "full": full, "failed": failed})
    });
    json!({
        "node": server.node, "rack": server.rack, "state": state, "chunks": server.chunks,
        "used": server.used(), "free": server.free(),
        "failedDisks": server.disks.iter().filter(|disk| disk.failed).count(), "disks": disks.collect::<Value>(),
    })
}

pub(super) async fn capacity(api: &Api) -> HandlerResult<Response> {
    let Space { used_bytes, free_bytes, .. } = Space::of(&api.health().await?);
    Ok(Response::capacity(used_bytes, free_bytes))
}

pub(super) async fn drain(api: &Api, node: NodeId, cancel: bool) -> HandlerResult<Response> {
    if !cancel && let Some(cause) = describe_lack_of_room(&api.health().await?, node) {
        return Err(Response::refused(&cause));
    }
    let is_known = api.data_path.drain(node, !cancel).await.map_err(error_response)?;
    let unknown = || format!("{node} is not a chunkserver; `quorate fs health` lists them");
    if is_known { Ok(Response::empty()) } else { Err(Response::bad_request(&unknown())) }
}

pub(super) async fn fsck(api: &Api, query: Query) -> HandlerResult<Response> {
    let mut next = Some(query);
    let mut seen = BTreeSet::new();
    let mut problems = Vec::new();
    let [mut count, mut bytes, mut under_replicated, mut missing] = [0_u64; 4];
    while let Some((Answer::Walked { files, .. }, _reserved)) = api.next_page(&mut next).await? {
        let located =
            locate(api, files.iter().flat_map(|file| &file.chunks).copied().collect()).await?;
        for (_, found) in located.iter().filter(|(chunk, _)| seen.insert(**chunk)) {
            under_replicated += u64::from(found.intact.len() < found.wanted);
            missing += u64::from(found.is_missing() && found.wanted > 0);
        }
        for file in &files {
            count += 1;
            bytes = bytes.saturating_add(file.length);
            for chunk in &file.chunks {
                let Replicas { intact, wanted, stripe, .. } = &located[chunk];
                if intact.len() < *wanted && problems.len() < PROBLEMS_MAX {
                    problems.push(json!({
                        "path": file.path, "chunk": chunk.0, "replicas": intact.len(), "wanted": wanted,
                        "layout": stripe.as_ref().map(|it| it.stripe.layout.to_string()),
                    }));
                }
            }
        }
    }
    Ok(as_json(&json!({"Fsck": {
        "files": count, "bytes": bytes, "chunks": seen.len(),
        "underReplicated": under_replicated, "missing": missing, "problems": problems,
    }})))
}

/// Reads one replica or fragment of a chunk in full. A server that finds damage reports it, which starts the repair.
pub(super) async fn check_replica(
    api: &Api,
    query: Query,
    node: NodeId,
) -> HandlerResult<Response> {
    let slice = opened(&query, api.query(query.clone()).await?)?;
    let chunk = slice.extents.first().ok_or_else(|| Response::refused("the file is empty"))?.chunk;
    let replicas = async || {
        Ok::<_, Response>(locate(api, [chunk].into()).await?.remove(&chunk).unwrap_or_default())
    };
    let _memory = api.reserve(PIECE_BYTES_MAX as usize).await?;
    let Replicas { length, stripe, .. } = replicas().await?;
    let fragment = stripe.and_then(|it| it.fragment_on(node));
    let range = fragment.unwrap_or(Extent { chunk, offset: 0, length });
    let state = match api.data_path.check(range, node).await {
        Ok(()) => "intact",
        Err(Error::Unreadable(_)) => {
            let Replicas { intact, damaged, .. } = replicas().await?;
            if intact.contains(&node) || damaged.contains(&node) { "damaged" } else { "absent" }
        }
        Err(Error::Busy) => return Err(error_response(Error::Busy)),
        Err(_) => "unreachable",
    };
    Ok(as_json(&json!({"Replica": {"chunk": chunk.0, "node": node, "state": state}})))
}

pub(super) async fn locations(
    api: &Api,
    query: Query,
    form: LocationsReply,
) -> HandlerResult<Response> {
    let mut next = Some(query);
    let Some((Answer::Slice(mut slice), reserved)) = api.next_page(&mut next).await? else {
        unreachable!("the query asks for a slice")
    };
    let mut memory = vec![reserved];
    while let Some((Answer::Slice(more), reserved)) = api.next_page(&mut next).await? {
        memory.push(reserved);
        slice.extents.extend(more.extents);
    }
    let located = locate(api, slice.extents.iter().map(|extent| extent.chunk).collect()).await?;
    let servers = api.health().await?.servers;
    let driver = api.data_path.driver.borrow();
    let location = |node: &NodeId| {
        let (host, port) = driver.topology().nodes.get(node)?.address.rsplit_once(':')?;
        let rack = servers.iter().find(|server| server.node == *node)?.rack.clone();
        Some(Location { node: *node, host: host.into(), port: port.parse().ok()?, rack })
    };
    let hosts = |chunk| hosts(&located[&chunk], form);
    Ok(form.reply(&slice, &|chunk| hosts(chunk).iter().filter_map(location).collect()))
}

/// Schedulers are told where a stripe's data lies. `fsck` and the dashboard also need its parity.
fn hosts(replicas: &Replicas, form: LocationsReply) -> Vec<NodeId> {
    if replicas.is_missing() {
        return Vec::new();
    }
    let is_for_scheduler = form != LocationsReply::BlocksWithIds;
    let data_hosts = match &replicas.stripe {
        Some(stripe) if is_for_scheduler => Vec::from_iter(stripe.data_hosts()),
        _ => Vec::new(),
    };
    if data_hosts.is_empty() { replicas.intact.clone() } else { data_hosts }
}

/// A write can be acknowledged before any chunkserver has reported its chunk's final length. So a
/// chunk without a complete replica is looked up again before it is called missing.
async fn locate(
    api: &Api,
    chunks: BTreeSet<ChunkId>,
) -> HandlerResult<BTreeMap<ChunkId, Replicas>> {
    let mut located = BTreeMap::new();
    let mut unreported = Vec::from_iter(chunks);
    let mut pauses = REPORT_PAUSES_MS.into_iter();
    loop {
        for batch in unreported.chunks(LOCATED_MAX) {
            let replicas = api.data_path.locate(batch.to_vec()).await.map_err(error_response)?;
            located.extend(batch.iter().copied().zip(replicas));
        }
        unreported.retain(|chunk| {
            let Replicas { intact, unreachable, .. } = &located[chunk];
            intact.is_empty() && unreachable.is_empty()
        });
        match pauses.next() {
            Some(ms) if !unreported.is_empty() => {
                tokio::time::sleep(Duration::from_millis(ms)).await
            }
            _ => return Ok(located),
        }
    }
}

fn as_json(value: &Value) -> Response {
    Response::json(value.to_string().into())
}
