//! `quorate log entries` and `quorate log skip`: find and skip a Redis command that crashes or hangs every
//! replica that replays it.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, explain_data_dir};
use quorate_cli::failure::{Done, Failure, Kind, print, print_result};
use quorate_contracts::{Entry, EntryId, LogIndex, Proposal, Term};
use quorate_redis::{EntryText, NotSkipped, describe_entry, skip_operations};
use quorate_server::{ChainLog, DataDir, OfflineError, REDIS_CHAIN, unix_ms};
use serde_json::json;

#[derive(Args)]
pub(crate) struct Entries {
    /// Node data directory
    #[arg(value_name = "DIR", value_parser = super::data_directory())]
    dir: PathBuf,

    /// Number of entries to show
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    last: u64,

    /// Print one JSON object for each entry
    #[arg(long)]
    json: bool,
}

/// The Redis entry to skip on a stopped node, or one of its operations.
pub(super) struct RedisSkip {
    pub(super) dir: PathBuf,
    pub(super) entry: EntryId,
    pub(super) operation: Option<usize>,
}

pub(super) fn parse_id(text: &str) -> Result<EntryId, &'static str> {
    let id = |(index, epoch): (&str, &str)| {
        Some(EntryId::new(LogIndex(index.parse().ok()?), Term(epoch.parse().ok()?)))
    };
    text.split_once('@').and_then(id).ok_or("expected an index and an epoch, such as 4711@3")
}

fn open(dir: &Path, what: &str) -> Result<ChainLog, Failure> {
    let node = DataDir::identity_of(dir).map_err(|error| super::explain(dir, what, error))?;
    let log = ChainLog::open(dir, node, REDIS_CHAIN).map_err(|error| unreadable(what, &error))?;
    log.ok_or_else(|| {
        Failure::new(Kind::Refused, what, "this node has no Redis log", "try another node")
    })
}

fn unreadable(what: &str, error: &OfflineError) -> Failure {
    Failure::new(Kind::Data, what, error, "stop the node, and run `quorate log verify` on it")
}

fn decode(entry: &Entry, what: &str) -> Result<(Proposal, EntryText), Failure> {
    let decoded = Proposal::from_data(entry.data.clone())
        .and_then(|it| describe_entry(it.command()).ok().map(|text| (it, text)));
    decoded.ok_or_else(|| {
        let cause = format!("this build cannot decode entry {}", entry.id);
        Failure::new(Kind::Data, what, cause, "use the newest build that has run in the cluster")
    })
}

fn in_words(id: EntryId, text: &EntryText) -> String {
    let age_s = (unix_ms().cast_signed() - text.unix_ms) / 1_000;
    let operations = (1..).zip(&text.operations).map(|(number, it)| format!("\n  {number}: {it}"));
    format!("{id}  {age_s} s ago  {}{}", text.summary, operations.collect::<String>())
}

impl Entries {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = &format!("list the Redis entries of {}", self.dir.display());
        let mut log = open(&self.dir, what)?;
        let snapshot = log.snapshot();
        let last = log.last();
        if !self.json {
            print_result(&format!(
                "the snapshot ends with entry {snapshot}, and the log with {last}"
            ));
        }
        let mut next = LogIndex(last.index.0.saturating_sub(self.last)).max(snapshot.index).next();
        while let entries @ [.., end] = &log.read(next).map_err(|it| unreadable(what, &it))?[..] {
            for entry in entries {
                let (_, text) = decode(entry, what)?;
                let object = json!({
                    "entry": entry.id.to_string(),
                    "unix_ms": text.unix_ms,
                    "summary": text.summary,
                    "operations": text.operations,
                });
                print(self.json, &object, &in_words(entry.id, &text));
            }
            next = end.id.index.next();
        }
        Ok(Done::Yes)
    }
}

impl RedisSkip {
    pub(super) fn run(self) -> Result<Done, Failure> {
        as_owner_of(&self.dir, || self.skip())
    }

    fn skip(&self) -> Result<Done, Failure> {
        let what = &format!("skip entry {} in {}", self.entry, self.dir.display());
        let node =
            DataDir::identity_of(&self.dir).map_err(|it| super::explain(&self.dir, what, it))?;
        let locked =
            DataDir::open(&self.dir, node.node).map_err(|it| explain_data_dir(what, it))?;
        let mut log = open(locked.path(), what)?;
        let entry = self.find(&mut log, what)?;
        let (old, before) = decode(&entry, what)?;
        let command = skip_operations(old.command(), self.operation).map_err(|error| {
            let cause = match error {
                NotSkipped::Malformed(error) => error.to_string(),
                NotSkipped::NoSuchOperation(count) => format!("it has {count} operations"),
            };
            Failure::new(Kind::Refused, what, cause, "`quorate log entries` numbers them")
        })?;
        if command == old.command() {
            print_result("it is already skipped; nothing was changed");
            return Ok(Done::Yes);
        }
        let new = Proposal::encode(old.origin(), old.id(), |out| out.raw(&command));
        let kept = log.replace(&locked, &entry, new.into_data()).map_err(|error| {
            Failure::new(Kind::Data, what, error, "is there space for a copy of the Redis files?")
        })?;
        for (number, operation) in (1..).zip(&before.operations) {
            if self.operation.is_none_or(|it| it == number) {
                print_result(&format!("skipped operation {number} of {}: {operation}", entry.id));
            }
        }
        print_result(&format!("the original files are in {}", kept.display()));
        print_result("run the same command on every other node before you start any of them");
        Ok(Done::Yes)
    }

    fn find(&self, log: &mut ChainLog, what: &str) -> Result<Entry, Failure> {
        let refused = |cause: String, help| Failure::new(Kind::Refused, what, cause, help);
        if self.entry.index <= log.snapshot().index {
            let cause = format!("the snapshot covers the entries up to {}", log.snapshot());
            return Err(refused(cause, "this node does not replay the entry; leave it as it is"));
        }
        let entries = log.read(self.entry.index).map_err(|error| unreadable(what, &error))?;
        let help =
            "check the id with `quorate log entries`; a node that lacks the entry needs no change";
        match entries.into_iter().next() {
            Some(entry) if entry.id == self.entry => Ok(entry),
            Some(other) => Err(refused(format!("the log has {} in its place", other.id), help)),
            None => Err(refused(format!("the log ends with {}", log.last()), help)),
        }
    }
}
