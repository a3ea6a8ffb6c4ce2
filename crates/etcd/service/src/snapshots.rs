//! `Maintenance/Snapshot`: streams the current state as an etcd database file.
//!
//! ```text
//! the database, whole pages of 4096 bytes | SHA-256 of all that
//! ```
//!
//! The node takes a regular snapshot, and a thread converts it into a temporary database file. The file is unlinked at
//! once, so a crash leaves nothing behind. Only a few chunks are in memory at a time.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek};
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use quorate_contracts::{EntryId, GroupId};
use quorate_etcd::db::{self, Origin};
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::Context;
use quorate_etcd::{Code, Refusal};
use quorate_runtime::disk::open_pinned;
use quorate_runtime::threads::tasks::spawn_blocking;
use quorate_storage::{SnapshotContent, finished_name};
use ring::digest;
use serde::Serialize;

use super::ETCD_VERSION;
use super::api::Api;
use super::body::Sender;
use super::upload::Requests;

const PIECE_BYTES: u64 = 64 << 10;
const BUFFER_BYTES: usize = 256 << 10;

/// Takes a snapshot and sends it.
pub(super) async fn send(
    api: &Api,
    context: &Context,
    requests: &mut Requests,
    out: &Sender,
) -> Result<(), Status> {
    requests.only().await?;
    api.check_grant(context, |user| user.may_back_up, "snapshot").await?;
    let _permit = tokio::select! {
        biased;
        () = out.closed() => return Ok(()),
        permit = api.shared.snapshots.acquire() => permit,
    };
    let (taken, last) = take(api).await?;
    let origin = Origin { applied: last, members: members(&api.members().await?) };
    let log = api.info.log.clone();
    let made = spawn_blocking(move || make(taken, &origin, &log));
    let made = made.await.map_err(io::Error::other).and_then(|made| made);
    let (mut file, bytes) = made.map_err(|error| failed(&error))?;
    let mut left = bytes + digest::SHA256_OUTPUT_LEN as u64;
    let mut sum = digest::Context::new(&digest::SHA256);
    for at in (0..bytes).step_by(PIECE_BYTES as usize) {
        let wanted = PIECE_BYTES.min(bytes - at) as usize;
        let piece;
        (file, piece) = read(file, wanted).await.map_err(|error| failed(&error))?;
        sum.update(&piece);
        left -= piece.len() as u64;
        if !give(out, piece.into(), left).await {
            return Ok(());
        }
    }
    give(out, Bytes::copy_from_slice(sum.finish().as_ref()), 0).await;
    Ok(())
}

/// Takes a snapshot and opens it. The open file stays readable even if a newer snapshot replaces
/// it.
async fn take(api: &Api) -> Result<(File, EntryId), Status> {
    let last =
        api.ask_control(|it| async move { it.inbox.take_snapshot(GroupId::KEY_VALUE).await });
    let last = last.await?.ok_or(Refusal::Stopped)?;
    let path = api.info.log.join(finished_name(GroupId::KEY_VALUE, last));
    Ok((open_pinned(&path).map_err(|error| failed(&error))?, last))
}

/// Converts a snapshot into an etcd database. Returns the file, positioned at its start, and the
/// file's size.
fn make(taken: File, origin: &Origin, log: &Path) -> io::Result<(File, u64)> {
    let (_, _, content) = SnapshotContent::open(BufReader::with_capacity(BUFFER_BYTES, taken))?;
    let mut file = tempfile::tempfile_in(log)?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, &mut file);
    let made =
        db::export(content, origin, tempfile::tempfile_in(log)?, out).map_err(io::Error::other)?;
    file.rewind()?;
    Ok((file, made.bytes))
}

/// Encodes the members in etcd's database format.
fn members(members: &[pb::Member]) -> Vec<(u64, Vec<u8>)> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct StoredMember<'a> {
        id: u64,
        #[serde(rename = "peerURLs")]
        peer_urls: &'a [String],
        name: &'a str,
        #[serde(rename = "clientURLs")]
        client_urls: &'a [String],
    }
    let kept = |member: &pb::Member| {
        let peer_urls = &member.peer_ur_ls;
        let client_urls = &member.client_ur_ls;
        let kept = StoredMember { id: member.id, peer_urls, name: &member.name, client_urls };
        (member.id, serde_json::to_vec(&kept).unwrap_or_default())
    };
    members.iter().map(kept).collect()
}

/// Reads the next chunk on a blocking thread.
async fn read(mut file: File, wanted: usize) -> io::Result<(File, Vec<u8>)> {
    let read = move || {
        let mut piece = vec![0; wanted];
        file.read_exact(&mut piece)?;
        Ok((file, piece))
    };
    spawn_blocking(read).await.map_err(io::Error::other)?
}

async fn give(out: &Sender, blob: Bytes, remaining_bytes: u64) -> bool {
    let version = ETCD_VERSION.to_string();
    let response = pb::SnapshotResponse { blob, remaining_bytes, version, ..Default::default() };
    out.send(Ok(response.encode_to_vec().into())).await.is_ok()
}

fn failed(error: &io::Error) -> Status {
    Status::new(Code::Internal, format!("cannot create the snapshot: {error}"))
}
