//! The administrative subcommands: `health`, `fsck` and `drain`.

use std::io;
use std::sync::mpsc::channel;
use std::time::Duration;

use quorate_cli::failure::{Done, say};
use quorate_cli::terminal::{Tone, bytes, colours, duration};
use quorate_client::files::{Files, Health, Problem, Result, Status};
use serde_json::json;

use super::chunkservers;
use super::progress::{Progress, redraw};
use super::session::{Session, invalid};
use super::streams::{open, pump};
use super::text::{counted, printable};
use super::transfer::THREADS;

const POLL: Duration = Duration::from_millis(500);
/// After this many polls without progress, `drain` prints a hint about the likely cause.
const STALLED_POLLS: u32 = 30;

pub(super) fn health(session: &Session, all: bool) -> Result<Done> {
    let health = session.files.health()?;
    let mut lines = vec![chunkservers::describe(&health.servers, all), String::new()];
    let (files, chunks) = (counted(health.files, "file"), counted(health.chunks, "chunk"));
    lines
        .push(format!("{files} in {chunks}: {}", verdict(health.under_replicated, health.missing)));
    if health.repair_bytes_left > 0 {
        lines.push(format!("repair: {}", repair(&health)));
    }
    session.print(&json!(health), &lines.join("\n"));
    Ok(if health.under_replicated + health.missing == 0 { Done::Yes } else { Done::No })
}

fn verdict(under_replicated: u64, missing: u64) -> String {
    let lacking = format!("{under_replicated} under-replicated");
    match (under_replicated, missing) {
        (0, 0) => Tone::Good.paint("fully replicated", colours()),
        (_, 0) => Tone::Odd.paint(&lacking, colours()),
        _ => {
            Tone::Bad.paint(&format!("{missing} without a reachable replica, {lacking}"), colours())
        }
    }
}

fn repair(health: &Health) -> String {
    let [left, rate] = [health.repair_bytes_left, health.repair_bytes_per_second].map(bytes);
    match health.repair_seconds_left {
        Some(s) => {
            format!("{left} to copy at {rate}/s, about {} left", duration(s.saturating_mul(1_000)))
        }
        None => format!("{left} to copy"),
    }
}

pub(super) fn fsck(session: &Session, path: &str, read: bool) -> Result<Done> {
    let path = session.path(path)?;
    let unreadable = if read { unreadable(&session.files, &path)? } else { Vec::new() };
    let found = session.files.fsck(&path)?;
    let mut lines = Vec::new();
    for Problem { path, chunk, replicas, wanted, .. } in &found.problems {
        lines
            .push(printable(format!("{path}: chunk {chunk} has {replicas} of {wanted} replicas")));
    }
    lines.extend(
        unreadable
            .iter()
            .map(|(path, cause)| printable(format!("{path}: cannot be read: {cause}"))),
    );
    let (files, chunks) = (counted(found.files, "file"), counted(found.chunks, "chunk"));
    let verdict = verdict(found.under_replicated, found.missing);
    lines.push(format!("{files}, {} in {chunks}: {verdict}", bytes(found.bytes)));
    let mut json = json!(found);
    json["unreadable"] = unreadable.iter().map(|(path, _)| path.as_str()).collect();
    session.print(&json, &lines.join("\n"));
    let is_sound = found.under_replicated + found.missing == 0 && unreadable.is_empty();
    Ok(if is_sound { Done::Yes } else { Done::No })
}

/// Reads every file in a directory tree, and returns the path and error of each file that could not
/// be read.
fn unreadable(files: &Files, path: &str) -> Result<Vec<(String, String)>> {
    let entries: Vec<Status> = files.walk(files.status(path)?).collect::<Result<_>>()?;
    let entries: Vec<&Status> = entries.iter().filter(|entry| entry.length > 0).collect();
    let (sender, failures) = channel();
    Progress::run(&entries, THREADS, &|index, progress| {
        let read = |mut reader| Ok(pump(&mut reader, &mut io::sink(), progress)?);
        if let Err(error) = open(files, entries[index], 0).and_then(read)
            && !error.is_not_found()
        {
            let _ = sender.send((entries[index].path.clone(), error.to_string()));
        }
        Ok(())
    })?;
    let mut failures: Vec<_> = failures.try_iter().collect();
    failures.sort();
    Ok(failures)
}

pub(super) fn drain(session: &Session, node: u64, cancel: bool, wait: bool) -> Result<()> {
    if !cancel && session.files.health()?.servers.iter().all(|server| server.node != node) {
        return Err(invalid(&format!("n{node}"), "Is not a chunkserver in `quorate fs health`"));
    }
    session.files.set_draining(node, !cancel)?;
    let (state, text) = match (cancel, wait) {
        (true, _) => ("cancelled", "accepts replicas again"),
        (_, false) => ("draining", "is draining; `quorate fs health` shows the progress"),
        (_, true) => {
            wait_until_drained(&session.files, node)?;
            ("drained", "is drained and can be removed")
        }
    };
    session.print(&json!({"node": node, "state": state}), &format!("n{node} {text}"));
    Ok(())
}

fn wait_until_drained(files: &Files, node: u64) -> Result<()> {
    let (mut shown, mut unchanged) = (String::new(), 0);
    loop {
        let health = files.health()?;
        redraw("");
        // The chunkserver may be missing from the list, because a new leader learns about it only
        // from its next heartbeat.
        if let Some(server) = health.servers.iter().find(|server| server.node == node) {
            if server.state == "drained" {
                return Ok(());
            }
            let chunks = counted(server.chunks, "chunk");
            let line = format!("n{node} is {} with {chunks}; {}", server.state, repair(&health));
            unchanged = if line == shown { unchanged + 1 } else { 0 };
            shown = line;
        }
        if unchanged == STALLED_POLLS {
            say(
                "no progress: draining needs enough other live nodes, with free space, to hold every replica",
            );
        }
        redraw(&shown);
        std::thread::sleep(POLL);
    }
}
