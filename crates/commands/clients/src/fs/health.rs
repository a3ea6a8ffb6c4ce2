//! The subcommands about chunkservers: `health` and `drain`.

use std::time::Duration;

use quorate_cli::failure::{Done, print_message};
use quorate_cli::terminal::{Tone, bytes, colours, counted, duration, printable, status_line};
use quorate_client::files::{Files, Health, Result};
use serde_json::json;

use super::chunkservers;
use super::session::{Session, invalid};

const POLL: Duration = Duration::from_millis(500);
/// How often `health` asks again while chunkservers are still reporting their chunks.
const LOADING_POLLS: u32 = 6;
/// After this many polls without progress, `drain` prints a hint about the likely cause.
const STALLED_POLLS: u32 = 30;

pub(super) fn health(session: &Session, all: bool) -> Result<Done> {
    let mut health = session.files.health()?;
    for _ in 0..LOADING_POLLS {
        if health.loading {
            std::thread::sleep(POLL);
            health = session.files.health()?;
        }
    }
    let mut lines = vec![chunkservers::describe(&health.servers, all), String::new()];
    let files = counted(health.files, "file");
    let chunks = counted(health.chunks, "chunk");
    let verdict = match health.loading {
        true => Tone::Warning.paint("unknown until every chunkserver has reported", colours()),
        false => verdict(health.under_replicated, health.missing),
    };
    lines.push(format!("{files} in {chunks}: {verdict}"));
    if health.repair_bytes_left > 0 {
        lines.push(format!("Repair: {}", repair(&health)));
    }
    lines.extend(health.space_notes.iter().map(printable));
    session.print(&json!(health), &lines.join("\n"));
    Ok(if health.under_replicated + health.missing == 0 && !health.loading {
        Done::Yes
    } else {
        Done::No
    })
}

pub(super) fn verdict(under_replicated: u64, missing: u64) -> String {
    let lacking = format!("{under_replicated} under-replicated");
    match (under_replicated, missing) {
        (0, 0) => Tone::Good.paint("fully replicated", colours()),
        (_, 0) => Tone::Warning.paint(&lacking, colours()),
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

pub(super) fn drain(session: &Session, node: u64, cancel: bool, wait: bool) -> Result<()> {
    if !cancel && session.files.health()?.servers.iter().all(|server| server.node != node) {
        return Err(invalid(&format!("n{node}"), "Is not a chunkserver in `quorate fs health`"));
    }
    session.files.set_draining(node, !cancel)?;
    let (state, text) = match (cancel, wait) {
        (true, _) => ("cancelled", "accepts replicas again"),
        (_, false) => ("draining", "is draining; `quorate fs health` shows the progress"),
        (_, true) => {
            print_message(&format!("waiting for the chunks of n{node} to move to other nodes"));
            wait_until_drained(&session.files, node)?;
            ("drained", "is drained and can be removed")
        }
    };
    session.print(&json!({"node": node, "state": state}), &format!("n{node} {text}"));
    Ok(())
}

fn wait_until_drained(files: &Files, node: u64) -> Result<()> {
    let progress = status_line();
    let mut shown = String::new();
    let mut unchanged = 0;
    loop {
        let health = files.health()?;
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
            let hint = "no progress: draining needs enough other live nodes, with free space, to hold every replica";
            progress.suspend(|| print_message(hint));
        }
        progress.set_message(printable(&shown));
        std::thread::sleep(POLL);
    }
}
