//! `quorate log`: inspects a data directory and checks it for damage. Only `skip` takes the lock and
//! writes, so the other verbs work on a running node. On a running node, a write that is still in
//! progress may be reported as torn.

mod entries;
mod skip;

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use quorate_cli::data_dir::{explain_data_dir, is_managed};
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::terminal::counted;
use quorate_server::{ChainDirectory, DataDir, DataDirError, NewNode, REDIS_CHAIN, RealDisk};
use quorate_storage::{GroupReport, Identity, Inspection, Problem, SegmentReport, Start, inspect};
use serde_json::{Value, json};

/// Inspect and verify a node's log files, or skip an entry that cannot be applied
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
#[command(after_help = "Example:\n  quorate log verify /var/lib/quorate")]
pub enum Log {
    /// Show the segments, groups and snapshots in a data directory, and any corruption
    #[command(after_help = "Example:\n  quorate log inspect quorate-data/n1")]
    Inspect(Target),
    /// Run an offline integrity check of a node's files. Exits with 74 if data is corrupt or
    /// missing
    #[command(after_help = "Example:\n  quorate log verify /var/lib/quorate && echo ok")]
    Verify(Target),
    /// Show the last entries of a node's Redis log, with their commands
    #[command(after_help = "Example:\n  quorate log entries /var/lib/quorate --last 100")]
    Entries(entries::Entries),
    /// Skip the entry at which a Raft group is parked, or Redis commands that crash or hang a node at
    /// every start. Their writes are lost
    #[command(after_help = "Examples:
  quorate log skip --group kv --index 17                        in a running cluster
  quorate log skip /var/lib/quorate --group system --index 17
  quorate log skip /var/lib/quorate 4711@3 --operation 2        Redis; the original files are kept

With a directory, stop all nodes first, and run the same command on each.")]
    Skip(skip::Skip),
}

#[derive(Args)]
pub(crate) struct Target {
    /// Node data directory
    #[arg(value_name = "DIR", value_parser = data_directory())]
    dir: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Parses the path of a data directory. For a node from `init` or `join`, the node's directory, which is the
/// parent of the data directory, is accepted too.
pub(crate) fn data_directory() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path| {
        let below = path.join(NewNode::DATA);
        if !DataDir::is_formatted(&path) && is_managed(&below) { below } else { path }
    })
}

impl Log {
    /// Whether the command works on this machine's files, and not on a running cluster.
    pub fn is_local(&self) -> bool {
        !matches!(self, Self::Skip(skip) if !skip.is_local())
    }

    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let (target, verifies) = match self {
            Self::Inspect(target) => (target, false),
            Self::Verify(target) => (target, true),
            Self::Entries(entries) => return entries.run(),
            Self::Skip(skip) => return skip.run(),
        };
        let logs = read(&target.dir)?;
        if target.json {
            print_result(&all_as_json(&logs).to_string());
        }
        if verifies {
            return verdict(&target, &logs);
        }
        if !target.json {
            print_result(&logs.iter().map(as_text).collect::<Vec<_>>().join("\n\n"));
        }
        Ok(Done::Yes)
    }
}

/// The result of inspecting either a node's Raft log or a chain replica's log.
struct Inspected {
    dir: PathBuf,
    /// The name of a chain's directory.
    chain: Option<String>,
    identity: Identity,
    found: Inspection,
}

impl Inspected {
    fn advice(&self) -> String {
        match self.found.start {
            Start::Repairs | Start::Refuses(_) if self.chain.is_some() => {
                "start the node while the others serve: it sets these files aside and copies the data from the chain; \
                 with `min_replicas = 1` the service stops instead".into()
            }
            _ => describe_start(&self.found.start),
        }
    }
}

/// Reads all logs in a directory, starting with the Raft log.
fn read(dir: &Path) -> Result<Vec<Inspected>, Failure> {
    let what = format!("inspect {}", dir.display());
    let node = DataDir::identity_of(dir).map_err(|error| explain(dir, &what, error))?;
    let failed = |error: &dyn std::fmt::Display| {
        Failure::new(Kind::Data, &what, error, "can you read the directory?")
    };
    let read_log = |log: PathBuf, identity, chain: Option<String>| {
        let disk = RealDisk::new(&log, |_| {}).map_err(|error| failed(&error))?;
        let found = inspect(&disk, &identity).map_err(|error| failed(&error))?;
        let dir = chain.as_ref().map_or(dir.into(), |name| dir.join(name));
        Ok::<_, Failure>(Inspected { dir, chain, identity, found })
    };
    let mut logs = vec![read_log(DataDir::log_of(dir), node, None)?];
    for chain in ChainDirectory::all_of_service(dir, REDIS_CHAIN.name) {
        if let Some(identity) = chain.identity(node).map_err(|error| failed(&error))? {
            logs.push(read_log(chain.log(), identity, Some(chain.name()))?);
        }
    }
    Ok(logs)
}

/// Explains why a path is not a data directory, and guesses what the user meant.
fn explain(dir: &Path, what: &str, error: DataDirError) -> Failure {
    let parent = dir.parent().filter(|parent| DataDir::is_formatted(parent));
    let help = if !dir.exists() {
        "is the path right? it is the `data_dir` of a node's configuration, or DIR/n1 of `quorate up --dir DIR`".into()
    } else if dir.join("cluster.json").exists() {
        let node = dir.join("n1");
        format!(
            "it is the directory of a whole cluster; name that of one node, such as {}",
            node.display()
        )
    } else if let Some(parent) = parent {
        format!("it is inside a data directory: try {}", parent.display())
    } else if dir.join("version-2").exists() {
        "it looks like the `dataDir` of Apache ZooKeeper: `quorate import` reads those".into()
    } else if dir.join("member").join("wal").exists() {
        "it looks like a data directory of etcd: `quorate import etcd` reads its snapshots".into()
    } else {
        return explain_data_dir(what, error);
    };
    match error {
        DataDirError::NotFormatted { .. } => Failure::new(Kind::Config, what, error, help),
        error => explain_data_dir(what, error),
    }
}

fn verdict(target: &Target, logs: &[Inspected]) -> Result<Done, Failure> {
    if let Some(log) = logs.iter().find(|log| !log.found.problems.is_empty()) {
        let causes: Vec<String> = log.found.problems.iter().map(describe_problem).collect();
        let help = format!("{}; nothing was changed here", log.advice());
        let what = format!("verify {}", log.dir.display());
        return Err(Failure::new(Kind::Data, what, causes.join("\n         "), help));
    }
    if target.json {
        return Ok(Done::Yes);
    }
    for Inspected { dir, found, .. } in logs {
        let dir = dir.display();
        let (batches, entries) = totals(&found.segments);
        let segments = counted(found.segments.len() as u64, "segment");
        let snapshots = counted(found.snapshots.len() as u64, "snapshot");
        print_result(&format!(
            "{dir} is whole: {entries} entries in {batches} batches in {segments}, {snapshots}"
        ));
    }
    Ok(Done::Yes)
}

fn totals(segments: &[SegmentReport]) -> (u64, u64) {
    segments.iter().fold((0, 0), |(batches, entries), segment| {
        (batches + segment.batches, entries + segment.entries)
    })
}

fn as_text(log: &Inspected) -> String {
    let Inspected { dir, identity, found, .. } = log;
    let mut lines = vec![format!(
        "{}: node {} of cluster {:x}, incarnation {:x}",
        dir.display(),
        identity.node.0,
        identity.cluster.0,
        identity.incarnation.0
    )];
    lines.push(format!("\n{} segments", found.segments.len()));
    lines.extend(found.segments.iter().map(describe_segment));
    lines.push(format!("\n{} groups", found.groups.len()));
    lines.extend(found.groups.iter().map(describe_group));
    for snapshot in &found.snapshots {
        lines.push(format!(
            "  {}: group {} up to entry {}, {} bytes",
            snapshot.file, snapshot.group, snapshot.last, snapshot.bytes
        ));
    }
    if !found.leftovers.is_empty() {
        lines
            .push(format!("\nremoved or reused at the next start: {}", found.leftovers.join(", ")));
    }
    lines.push(match found.problems.len() {
        0 => "\nno damage".to_string(),
        1 => "\n1 problem".to_string(),
        problems => format!("\n{problems} problems"),
    });
    lines.extend(found.problems.iter().map(|problem| format!("  {}", describe_problem(problem))));
    if !found.problems.is_empty() {
        lines.push(log.advice());
    }
    lines.join("\n")
}

/// Describes what would happen the next time the node starts, and what the operator should do.
fn describe_start(start: &Start) -> String {
    match start {
        Start::Whole => "nothing is lost: the damaged data has been replaced since, or exists elsewhere in the log; the node can start".to_string(),
        Start::Repairs => "start the node while the others serve: it gets the lost data from them, and does not lead until then; \
                         a single node refuses to start"
            .to_string(),
        Start::Refuses(_) => "the node would refuse to start; the other members still hold what is lost here, and the remedy \
                              is in docs/running/disks.md, \"A damaged segment\""
            .to_string(),
    }
}

fn describe_segment(segment: &SegmentReport) -> String {
    let SegmentReport { file, first_batch, batches, entries, used_bytes, .. } = segment;
    let mut line = format!("  {file}: {batches} batches from {first_batch} on, {entries} entries");
    line += &format!(", {used_bytes} bytes");
    if let Some(batch) = segment.durable_batch {
        line += &format!("; durable up to batch {batch}, by its own mark");
    }
    if let Some(torn) = &segment.torn {
        line +=
            &format!("; torn by a crash at byte {} ({}), never acknowledged", torn.byte, torn.what);
    }
    line
}

fn describe_group(group: &GroupReport) -> String {
    let GroupReport { hard_state, mark, base, last, .. } = group;
    let vote =
        hard_state.voted_for.map_or("no vote".to_string(), |node| format!("vote for {node}"));
    let mut line = format!("  group {}: term {}, {vote}; ", group.group, hard_state.term);
    line += &match last.index.0 - base.index.0 {
        0 => format!("empty log after {base}"),
        entries => format!("{entries} entries after {base}, the last one {last}"),
    };
    line += &format!("; write mark {mark}");
    if !group.memberships.is_empty() {
        let at: Vec<String> = group.memberships.iter().map(ToString::to_string).collect();
        line += &format!("; members change at {}", at.join(", "));
    }
    for id in &group.damaged {
        line += &format!("; the data of {id} is damaged");
    }
    if let Some(lost) = group.lost {
        line += &format!("; entries up to {lost} may be lost");
    }
    line
}

fn describe_problem(problem: &Problem) -> String {
    let file = problem.file.as_ref().map(|file| match problem.byte {
        Some(byte) => format!("{file}, byte {byte}: "),
        None => format!("{file}: "),
    });
    format!("{}{}", file.unwrap_or_default(), problem.what)
}

/// Converts all reports to one JSON object. Each chain's report is nested inside the node's report,
/// with the chain's name as the key.
fn all_as_json(logs: &[Inspected]) -> Value {
    let mut all = Value::Null;
    for Inspected { chain, identity, found, .. } in logs {
        match chain {
            None => all = as_json(*identity, found),
            Some(name) => all[name] = as_json(*identity, found),
        }
    }
    all["whole"] = logs.iter().all(|log| log.found.problems.is_empty()).into();
    all
}

fn as_json(identity: Identity, found: &Inspection) -> Value {
    let segment = |segment: &SegmentReport| {
        json!({
            "file": segment.file,
            "first_batch": segment.first_batch,
            "oldest_needed": segment.oldest_needed,
            "batches": segment.batches,
            "entries": segment.entries,
            "used_bytes": segment.used_bytes,
            "durable_batch": segment.durable_batch,
            "torn": segment.torn.as_ref().map(|torn| json!({"byte": torn.byte, "what": torn.what})),
        })
    };
    let group = |group: &GroupReport| {
        json!({
            "group": group.group,
            "term": group.hard_state.term.0,
            "voted_for": group.hard_state.voted_for,
            "mark": group.mark.0,
            "base": group.base.to_string(),
            "last": group.last.to_string(),
            "memberships": group.memberships.iter().map(|index| index.0).collect::<Vec<_>>(),
            "lost": group.lost.map(|index| index.0),
            "damaged": group.damaged.iter().map(ToString::to_string).collect::<Vec<_>>(),
        })
    };
    let snapshot = |snapshot: &quorate_storage::SnapshotReport| {
        json!({
            "file": snapshot.file,
            "group": snapshot.group,
            "last": snapshot.last.to_string(),
            "bytes": snapshot.bytes,
        })
    };
    let problem = |problem: &Problem| json!({"file": problem.file, "byte": problem.byte, "what": problem.what});
    json!({
        "cluster": format!("{:x}", identity.cluster.0),
        "node": identity.node,
        "incarnation": format!("{:x}", identity.incarnation.0),
        "segments": found.segments.iter().map(segment).collect::<Vec<_>>(),
        "groups": found.groups.iter().map(group).collect::<Vec<_>>(),
        "snapshots": found.snapshots.iter().map(snapshot).collect::<Vec<_>>(),
        "leftovers": found.leftovers,
        "problems": found.problems.iter().map(problem).collect::<Vec<_>>(),
        "whole": found.problems.is_empty(),
        "start": match &found.start {
            Start::Whole => "whole",
            Start::Repairs => "mends",
            Start::Refuses(_) => "refuses",
        },
        "refusal": match &found.start {
            Start::Refuses(why) => Some(why),
            Start::Whole | Start::Repairs => None,
        },
    })
}
