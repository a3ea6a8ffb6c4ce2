//! `quorate fs fsck`: checks that each chunk has its target number of replicas, according to the masters.
//! With `--read`, it also reads and verifies each replica.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;

use quorate_cli::failure::Done;
use quorate_cli::terminal::{Progress, Tone, bytes, colours, counted, printable};
use quorate_client::files::{Problem, ReplicaState, Result, Status, join, parent};
use serde_json::json;

use super::health::verdict;
use super::problems::is_fatal;
use super::session::Session;
use super::streams::{open, pump};

/// How many replicas are read at once. Each must be read within the client's timeout.
const THREADS: u8 = 4;
/// The directory of a bucket's old versions. Listings leave it out, and only superusers find it.
const OLD_VERSIONS: &str = ".s3:versions";

/// The results of reading the replicas.
#[derive(Default)]
struct Findings {
    /// The state of each replica that was read, by chunk and node.
    replicas: BTreeMap<(u64, u64), Option<ReplicaState>>,
    /// The files that use each chunk.
    users: BTreeMap<u64, BTreeSet<String>>,
    /// The cause for each file that cannot be read.
    unreadable: BTreeMap<String, String>,
}

pub(super) fn fsck(session: &Session, path: &str, read: bool) -> Result<Done> {
    let path = session.path(path)?;
    let findings = if read { read_replicas(session, &path)? } else { Findings::default() };
    let found = session.files.fsck(&path)?;
    let faults = findings.faults();
    let mut lines = Vec::new();
    for Problem { path, chunk, replicas, wanted, layout, .. } in &found.problems {
        let parts = layout.as_ref().map_or("replicas".into(), |it| format!("fragments ({it})"));
        lines.push(format!("{path}: chunk {chunk} has {replicas} of {wanted} {parts}"));
    }
    for (path, chunk, node, state) in &faults {
        lines.push(format!("{path}: the replica of chunk {chunk} on n{node} is {state}"));
    }
    lines.extend(
        findings.unreadable.iter().map(|(path, cause)| format!("{path}: cannot be read: {cause}")),
    );
    let mut lines: Vec<String> = lines.iter().map(printable).collect();
    let files = counted(found.files, "file");
    let chunks = counted(found.chunks, "chunk");
    let verdict = findings.verdict().unwrap_or(verdict(found.under_replicated, found.missing));
    lines.push(format!("{files}, {} in {chunks}: {verdict}", bytes(found.bytes)));
    let mut json = json!(found);
    json["unreadable"] = findings.unreadable.keys().cloned().collect();
    let fault = |(path, chunk, node, state): &(_, _, _, _)| json!({"path": path, "chunk": chunk, "node": node, "state": state});
    json["bad_replicas"] = faults.iter().map(fault).collect();
    session.print(&json, &lines.join("\n"));
    let is_sound = found.under_replicated + found.missing == 0 && findings.verdict().is_none();
    Ok(if is_sound { Done::Yes } else { Done::No })
}

impl Findings {
    /// The path, chunk, node and state of each replica that is not known to be intact.
    fn faults(&self) -> Vec<(&str, u64, u64, &'static str)> {
        let mut faults = Vec::new();
        for (&(chunk, node), state) in &self.replicas {
            let state = match state {
                Some(ReplicaState::Damaged) => "damaged",
                Some(ReplicaState::Unreachable) => "unreachable",
                _ => continue,
            };
            faults
                .extend(self.users[&chunk].iter().map(|path| (path.as_str(), chunk, node, state)));
        }
        faults.sort_unstable();
        faults
    }

    fn verdict(&self) -> Option<String> {
        let count = |state| self.replicas.values().filter(|it| **it == Some(state)).count();
        let parts = [
            (self.unreadable.len(), "file", "cannot be read"),
            (count(ReplicaState::Damaged), "replica", "damaged and reported for repair"),
            (count(ReplicaState::Unreachable), "replica", "unreachable"),
        ];
        let parts = parts.iter().filter(|part| part.0 > 0);
        let parts: Vec<String> = parts
            .map(|(count, noun, what)| format!("{} {what}", counted(*count as u64, noun)))
            .collect();
        (!parts.is_empty()).then(|| Tone::Bad.paint(&parts.join(", "), colours()))
    }

    /// Claims a replica for reading. Returns false if it has already been claimed.
    fn claim(&mut self, replica: (u64, u64)) -> bool {
        !self.replicas.contains_key(&replica) && self.replicas.insert(replica, None).is_none()
    }

    /// Whether the chunk has replicas or fragments, and all of them are intact.
    fn is_intact(&self, chunk: u64) -> bool {
        let mut all = self.replicas.range((chunk, 0)..=(chunk, u64::MAX)).peekable();
        all.peek().is_some() && all.all(|(_, state)| *state == Some(ReplicaState::Intact))
    }
}

fn read_replicas(session: &Session, path: &str) -> Result<Findings> {
    let top = session.files.status(path)?;
    let mut entries = session.contents(top.clone(), true)?;
    let buckets = std::iter::once(&top)
        .chain(&entries)
        .filter(|it| it.is_directory && parent(&it.path) == "/");
    for history in Vec::from_iter(buckets.map(|bucket| join(&bucket.path, OLD_VERSIONS))) {
        if let Some(history) = session.problems.value(session.files.find(&history))?.flatten() {
            entries.extend(session.contents(history, true)?);
        }
    }
    let files: Vec<&Status> = entries.iter().filter(|entry| entry.length > 0).collect();
    let findings = Mutex::new(Findings::default());
    for_each(&files, &findings, &|file, progress| check_file(session, file, &findings, progress))?;
    // Any other chunk is still readable if each block is intact in enough places.
    let doubtful: BTreeSet<String> = {
        let findings = findings.lock().expect("no thread has panicked");
        let lacking = findings.users.iter().filter(|(chunk, _)| !findings.is_intact(**chunk));
        lacking.flat_map(|(_, paths)| paths.iter().cloned()).collect()
    };
    let files: Vec<&Status> =
        files.into_iter().filter(|file| doubtful.contains(&file.path)).collect();
    for_each(&files, &findings, &|file, progress| {
        Ok(pump(&mut open(&session.files, file, 0)?, &mut io::sink(), progress).map(drop)?)
    })?;
    Ok(findings.into_inner().expect("no thread has panicked"))
}

/// Processes each file. If that fails, the file is recorded as unreadable, unless it was deleted in the
/// meantime.
fn for_each(
    files: &[&Status],
    findings: &Mutex<Findings>,
    work: &(dyn Fn(&Status, &Progress) -> Result<()> + Sync),
) -> Result<()> {
    let done = Progress::run(
        "files",
        files.iter().map(|file| file.length),
        THREADS,
        &|index, progress| {
            match work(files[index], progress) {
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) if !error.is_not_found() => {
                    let mut findings = findings.lock().expect("no thread has panicked");
                    findings.unreadable.insert(files[index].path.clone(), error.to_string());
                }
                _ => {}
            }
            progress.count_file();
            Ok(())
        },
    );
    done.map(drop)
}

/// Reads the replicas of a file's chunks, except those already read for another file that shares the chunk.
fn check_file(
    session: &Session,
    file: &Status,
    findings: &Mutex<Findings>,
    progress: &Progress,
) -> Result<()> {
    let findings = || findings.lock().expect("no thread has panicked");
    for block in session.files.blocks(&file.path)? {
        findings().users.entry(block.chunk).or_default().insert(file.path.clone());
        for key in block.nodes.iter().map(|node| (block.chunk, *node)) {
            if findings().claim(key) {
                let state = session.files.check_replica(file, block.offset, key.1);
                let state = state.inspect_err(|_| _ = findings().replicas.remove(&key))?;
                findings().replicas.insert(key, Some(state));
            }
        }
        progress.advance(block.length as usize);
    }
    Ok(())
}
