//! `quorate log skip`: skips an entry that no replica of a Raft group can apply. The form for Redis is
//! in `entries`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, explain_data_dir};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::nodes::{Row, ask_nodes};
use quorate_cli::operate::{Services, send_to_cluster};
use quorate_cli::units;
use quorate_contracts::{EntryId, LogIndex};
use quorate_management::api;
use quorate_management::offline::{SkipError, skip_system_entry};
use quorate_management::roles::Skipped;
use quorate_server::{DataDir, GroupStatus};
use serde_json::json;

use super::entries::{RedisSkip, parse_id};

const SYSTEM: &str = "system";
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);
const LOSS: &str = "its requests have no effect";

#[derive(Args)]
pub(crate) struct Skip {
    /// Data directory of a stopped node, for Redis and for the group `system`
    #[arg(id = "data", value_name = "DIR", value_parser = super::data_directory())]
    #[arg(required_unless_present = "group", conflicts_with = "lose_writes_of")]
    data: Option<PathBuf>,

    /// The Redis entry, as `quorate log entries` shows it
    #[arg(value_name = "INDEX@EPOCH", value_parser = parse_id)]
    #[arg(required_unless_present = "group", conflicts_with = "group")]
    entry: Option<EntryId>,

    /// Skip only this operation of the Redis entry. A transaction is one operation
    #[arg(long, value_name = "NUMBER", conflicts_with = "group")]
    operation: Option<usize>,

    /// The parked Raft group, as `quorate status` names it, or its service
    #[arg(long, value_name = "NAME", requires = "index", value_parser = parse_name)]
    group: Option<String>,

    /// The index of the entry at which the group is parked
    #[arg(long, value_name = "INDEX", requires = "group")]
    index: Option<u64>,

    /// Go ahead without these absent nodes. If one has applied the entry, the entry's writes are lost
    /// although they may have been acknowledged
    #[arg(long, value_name = "ID", value_delimiter = ',', requires = "group")]
    lose_writes_of: Vec<u64>,

    /// How long to wait until the group serves again
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    timeout: u64,

    /// Print JSON
    #[arg(long, requires = "group")]
    json: bool,
}

/// The name becomes part of a request's path.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_name = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric());
    is_name.then(|| text.to_owned()).ok_or("expected a name such as kv or files")
}

impl Skip {
    pub(super) fn is_local(&self) -> bool {
        self.data.is_some()
    }

    pub(super) fn run(self) -> Result<Done, Failure> {
        if let (Some(dir), Some(entry)) = (self.data.clone(), self.entry) {
            return RedisSkip { dir, entry, operation: self.operation }.run();
        }
        let group = self.group.as_deref().unwrap_or("");
        let index = self.index.unwrap_or(0);
        let what = &format!("skip entry {index} of {group}");
        let usage = |cause, help| Err(Failure::new(Kind::Usage, what, cause, help));
        match (&self.data, group == SYSTEM) {
            (Some(dir), true) => as_owner_of(dir, || self.offline(dir, index, what)),
            (None, false) => self.online(group, index, what),
            (Some(_), false) => usage("only the running cluster can skip it", "leave out DIR"),
            (None, true) => usage(
                "the system group cannot record a skip of its own entry",
                "stop all voters and learners, and run the command with each one's data directory",
            ),
        }
    }

    fn offline(&self, dir: &Path, index: u64, what: &str) -> Result<Done, Failure> {
        let node = DataDir::identity_of(dir).map_err(|it| super::explain(dir, what, it))?;
        let locked = DataDir::open(dir, node.node).map_err(|it| explain_data_dir(what, it))?;
        let entry = skip_system_entry(&locked, LogIndex(index)).map_err(|error| match error {
            SkipError::Io(_) => Failure::new(Kind::Data, what, error, "run `quorate log verify`"),
            _ => {
                let help =
                    "skip only an entry that `quorate status` shows as parked on every member";
                Failure::new(Kind::Refused, what, error, help)
            }
        })?;
        let skipped = Skipped { group: SYSTEM.into(), index, term: entry.term.0 };
        let next =
            "run the same command on every other voter and learner before you start any of them";
        print(
            self.json,
            &json!(skipped),
            &format!("skipped entry {entry} of system: {LOSS}\n{next}"),
        );
        Ok(Done::Yes)
    }

    fn online(&self, group: &str, index: u64, what: &str) -> Result<Done, Failure> {
        let mut call = api::SKIP.at(group).at(index);
        if !self.lose_writes_of.is_empty() {
            let ids = Vec::from_iter(self.lose_writes_of.iter().map(u64::to_string));
            call = call.query(&format!("lose_writes_of={}", ids.join(",")));
        }
        let help = "`quorate status` shows the state of each replica";
        let skipped = send_to_cluster(call, what, help)?;
        let obstacle = self.wait(&skipped)?;
        let Skipped { group, term, .. } = &skipped;
        let state = obstacle.clone().unwrap_or_else(|| format!("{group} serves again"));
        let object =
            json!({ "group": group, "index": index, "term": term, "serving": obstacle.is_none() });
        let text = format!("skipped entry {index}@{term} of {group}: {LOSS}\n{state}");
        print(self.json, &object, &text);
        Ok(if obstacle.is_none() { Done::Yes } else { Done::No })
    }

    /// Waits until the reachable replicas have caught up. If a replica still cannot serve, returns the
    /// reason.
    fn wait(&self, skipped: &Skipped) -> Result<Option<String>, Failure> {
        let began = Instant::now();
        let name = &skipped.group;
        loop {
            let rows: Vec<Row<Services>> = ask_nodes(STATUS_TIMEOUT)?;
            let nodes = rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status);
            let replicas: Vec<&GroupStatus> =
                nodes.flat_map(|node| &node.groups).filter(|it| it.name == *name).collect();
            let mut parked = replicas.iter().filter_map(|it| it.parked_at());
            if let Some(next) = parked.find(|it| it.index.0 > skipped.index) {
                return Ok(Some(format!("{name} is parked again, at the entry {next}")));
            }
            let committed = replicas.iter().map(|it| it.commit).min();
            let serves =
                |it: &&GroupStatus| it.trouble().is_none() && Some(it.applied) >= committed;
            if committed.is_some() && replicas.iter().all(serves) {
                return Ok(None);
            }
            if began.elapsed().as_secs() >= self.timeout {
                return Ok(Some(format!("{name} does not serve on every node yet")));
            }
            std::thread::sleep(POLL);
        }
    }
}
