//! One run of a scheduled backup. Each step runs `quorate` in a child process, so its failure cannot affect
//! the node.
//!
//! The secrets are in a folder of the data directory, which tasks cannot read, and in the child's
//! environment. They are never on its command line.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use quorate_controller::backups::{Outcome, Run, Schedule, Target};
use quorate_runtime::cluster::records::Records;
use quorate_runtime::config::address::reachable;
use quorate_runtime::config::{MemberAddress, NodeConfig};
use quorate_runtime::disk::write_privately;
use quorate_runtime::threads::tasks::spawn_blocking;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::process::Command;

use super::INSIDE_CLUSTER;
use crate::authority::trusted;

/// The folder in the data directory. It exists only during a run.
const FOLDER: &str = "backup-run";
const PASSWORD: &str = "password";
/// The prefix of the error for a backup that passed verification, but is incomplete.
const LACKS: &str = "the backup lacks";
/// A step that takes longer than this, and than the period, counts as hung.
const STEP_TIMEOUT_MIN: Duration = Duration::from_secs(24 * 3_600);

/// The facts about the node that a run needs.
pub(crate) struct Site {
    folder: PathBuf,
    /// The node's admin port, under a name that its certificate has.
    admin: String,
    obstacle: Option<&'static str>,
}

/// The commands of one run.
struct Steps {
    schedule: Schedule,
    /// The arguments that all steps have.
    arguments: Vec<OsString>,
    variables: Vec<(&'static str, OsString)>,
}

/// What `quorate backup --json` prints.
#[derive(Deserialize)]
struct Saved {
    id: String,
    cluster: String,
    omitted: Vec<String>,
}

/// What `quorate backup verify --json` prints.
#[derive(Deserialize)]
struct Verified {
    bad_files: Vec<String>,
    new_damage: Vec<String>,
    /// The backups that have lost data, by id.
    lost: BTreeMap<String, IgnoredAny>,
}

impl Site {
    pub(crate) fn of(config: &NodeConfig, own: &MemberAddress) -> Self {
        Self {
            folder: config.data_dir.join(FOLDER),
            admin: reachable(&own.admin.to_string(), &own.member),
            obstacle: super::obstacle(config),
        }
    }

    /// Removes the secrets of the last run.
    pub(crate) async fn clean(&self) {
        let folder = self.folder.clone();
        _ = spawn_blocking(move || fs::remove_dir_all(folder)).await;
    }

    pub(crate) async fn run(&self, records: &Records, token: String) -> Outcome {
        tracing::info!("starting a scheduled backup");
        let mut backup = None;
        let error = match self.prepare(records, token).await {
            Ok(steps) => steps.take_all(&mut backup).await.err(),
            Err(error) => Some(format!("cannot prepare the run: {error}")),
        };
        match &error {
            None => tracing::info!(backup, "stored and verified a scheduled backup"),
            Some(error) => tracing::warn!(backup, ?error, "a scheduled backup has failed"),
        }
        Outcome { backup, error }
    }

    async fn prepare(&self, records: &Records, token: String) -> io::Result<Steps> {
        if let Some(obstacle) = self.obstacle {
            return Err(io::Error::other(obstacle));
        }
        let stored = Schedule::read(records).zip(Target::read(records));
        let (schedule, target) = stored.ok_or_else(|| io::Error::other("its target is unknown"))?;
        let arguments = vec!["--json".into(), "--repository".into(), target.repository.into()];
        let mut steps = Steps { schedule, arguments, variables: Vec::new() };
        let mut files = Vec::new();
        let mut file = |name: &str, text: String| {
            files.push((self.folder.join(name), text));
            OsString::from(self.folder.join(name))
        };
        if let Some(password) = target.password {
            steps.arguments.extend(["--password-file".into(), file(PASSWORD, password)]);
        }
        let variables = &mut steps.variables;
        variables.push(("QUORATE_CLUSTER", self.admin.clone().into()));
        variables.extend(std::env::var_os("TMPDIR").map(|it| ("TMPDIR", it)));
        if let Some(ca) = trusted(records) {
            variables.push(("QUORATE_ADMIN_CA", file("ca.pem", ca)));
            variables.push(("QUORATE_ADMIN_TOKEN_FILE", file("token", token)));
        }
        if let Some(s3) = target.s3 {
            variables.push(("AWS_ENDPOINT_URL", s3.endpoint.into()));
            variables.push(("AWS_ACCESS_KEY_ID", s3.access_key.into()));
            variables.push(("AWS_SECRET_ACCESS_KEY", s3.secret_key.into()));
            variables.extend(s3.region.map(|it| ("AWS_REGION", it.into())));
            variables.extend(s3.ca_pem.map(|it| ("AWS_CA_BUNDLE", file("s3-ca.pem", it))));
        }
        let folder = self.folder.clone();
        spawn_blocking(move || write_all(&folder, &files)).await.map_err(io::Error::other)??;
        Ok(steps)
    }
}

fn write_all(folder: &Path, files: &[(PathBuf, String)]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    files.iter().try_for_each(|(path, text)| write_privately(path, text.as_bytes()))
}

impl Steps {
    async fn take_all(&self, backup: &mut Option<String>) -> Result<(), String> {
        let Schedule { repository, keep, limit_rate, has_stored, runs, requested_run, .. } =
            &self.schedule;
        if is_known_inside_cluster(runs, *requested_run) {
            return Err(INSIDE_CLUSTER.into());
        }
        // Check that the repository exists. Otherwise a host that lacks the mount would start a new one on
        // its own disk.
        if *has_stored && repository.starts_with('/') {
            let listed = self.take::<IgnoredAny>(&["list".into()]).await;
            listed.map_err(|cause| format!("{cause}; is it mounted on this host?"))?;
        }
        let mut save = Vec::from_iter(limit_rate.map(|rate| format!("--limit-rate={rate}")));
        save.push("--scheduled".into());
        let saved: Saved = self.take(&save).await?;
        *backup = Some(saved.id.clone());
        let mut verify = vec!["verify".into(), "--repair".into()];
        verify.extend(last_verified(runs).map(|id| format!("--since={id}")));
        let found: Verified = self.take(&verify).await?;
        if let Some(damage) = unhealed_damage(&found, &saved.id) {
            return Err(format!("the repository is damaged, so nothing was pruned: {damage}"));
        }
        if let Some(damage) = summary(&found.bad_files) {
            tracing::warn!(?damage, "older backups stay damaged; see `quorate backup verify`");
        }
        let own_cluster = format!("--of-cluster={}", saved.cluster);
        let mut prune = vec!["prune".into(), "--only=scheduled".into(), own_cluster];
        let rules = keep.rules().into_iter().filter(|(_, count)| *count > 0);
        prune.extend(rules.map(|(name, count)| format!("--keep-{name}={count}")));
        self.take::<IgnoredAny>(&prune).await?;
        summary(&saved.omitted).map_or(Ok(()), |it| Err(format!("{LACKS} {it}")))
    }

    /// Runs `quorate backup` with these arguments, and returns its JSON output.
    async fn take<T: DeserializeOwned>(&self, words: &[String]) -> Result<T, String> {
        // This path works even after an upgrade has replaced the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("quorate").args(["backup", "schedule", "step"]);
        command.arg(std::process::id().to_string()).arg("--").args(words).args(&self.arguments);
        command.env_clear().envs(self.variables.iter().cloned());
        command.stdin(Stdio::null()).kill_on_drop(true);
        let timeout = STEP_TIMEOUT_MIN.max(Duration::from_secs(self.schedule.every_s));
        match tokio::time::timeout(timeout, command.output()).await {
            Ok(Ok(output)) => result_of(&output),
            Ok(Err(error)) => Err(format!("cannot start a process: {error}")),
            Err(_) => {
                Err(format!("a step has not ended within {} hours", timeout.as_secs() / 3_600))
            }
        }
    }
}

/// Whether the last run found that the repository is inside this cluster, and no operator has requested a run
/// since. A run detects that only after it has stored snapshots, so automatic retries would fill the cluster.
fn is_known_inside_cluster(runs: &[Run], requested_run: u64) -> bool {
    runs.first().is_some_and(|last| {
        last.number >= requested_run
            && last.error.as_ref().is_some_and(|it| it.contains(INSIDE_CLUSTER))
    })
}

/// The backup of the latest run whose verification has passed.
fn last_verified(runs: &[Run]) -> Option<&str> {
    let has_passed = |run: &&Run| run.error.as_ref().is_none_or(|it| it.starts_with(LACKS));
    runs.iter().find(has_passed)?.backup.as_deref()
}

/// Describes the damage that must fail this run, so that the next run starts soon and stores the data again.
/// Known damage that affects only older backups does not count. More runs cannot repair it, and their backups
/// would push intact ones out of the retention window.
fn unhealed_damage(found: &Verified, backup: &str) -> Option<String> {
    summary(if found.lost.contains_key(backup) { &found.bad_files } else { &found.new_damage })
}

/// Parses a command's JSON output. Exit code 1 with valid JSON is no error here: the command has finished,
/// and the JSON describes the problem.
fn result_of<T: DeserializeOwned>(Output { status, stdout, stderr }: &Output) -> Result<T, String> {
    if matches!(status.code(), Some(0 | 1))
        && let Ok(json) = serde_json::from_slice(stdout)
    {
        return Ok(json);
    }
    let failure = failure_in(&String::from_utf8_lossy(stderr));
    Err(failure.unwrap_or_else(|| format!("the backup's process has ended with {status}")))
}

/// Extracts what failed, and why, from a command's error output. The advice is omitted, because it refers to
/// command-line flags.
fn failure_in(errors: &str) -> Option<String> {
    let (what, rest) = errors.rsplit_once("quorate: cannot ")?.1.split_once("\n  cause: ")?;
    Some(format!("cannot {what}: {}", rest.split("\n  help: ").next()?))
}

/// The first of a list of texts, and how many more there are.
fn summary(list: &[String]) -> Option<String> {
    let (first, others) = list.split_first()?;
    Some(if others.is_empty() {
        first.into()
    } else {
        format!("{first}, and {} more", others.len())
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use quorate_contracts::NodeId;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_new_damage_or_a_loss_in_its_own_backup_fails_a_run() {
        for (new_damage, loser, expected) in [
            (&["piece"][..], "older", Some("piece")),
            (&[], "own", Some("piece")),
            (&[], "older", None),
        ] {
            let lost = json!({ loser: ["etcd"] });
            let found = json!({ "bad_files": ["piece"], "new_damage": new_damage, "lost": lost });
            let found = serde_json::from_value(found).unwrap();
            assert_eq!(unhealed_damage(&found, "own").as_deref(), expected);
        }
    }

    #[test]
    fn a_verification_goes_on_from_the_last_one_that_has_passed() {
        let runs = [("c", Some("no room")), ("b", Some("the backup lacks /a")), ("a", None)];
        let runs = runs.map(|(backup, error)| Run {
            number: 0,
            started_unix_ms: 0,
            ended_unix_ms: 0,
            node: NodeId(1),
            backup: Some(backup.into()),
            error: error.map(Into::into),
        });
        assert_eq!(
            [&runs[..1], &runs, &runs[2..]].map(last_verified),
            [None, Some("b"), Some("a")]
        );
    }

    #[test]
    fn a_repository_inside_the_cluster_is_tried_again_only_on_request() {
        for (error, requested_run, expected) in
            [(INSIDE_CLUSTER, 4, true), (INSIDE_CLUSTER, 5, false), ("no room", 4, false)]
        {
            let last = Run {
                number: 4,
                started_unix_ms: 0,
                ended_unix_ms: 0,
                node: NodeId(1),
                backup: None,
                error: Some(format!("cannot back up: {error}")),
            };
            assert_eq!(is_known_inside_cluster(&[last], requested_run), expected);
        }
    }

    #[test]
    fn a_step_yields_its_json_or_the_cause_of_its_failure() {
        let refusal =
            "note\nquorate: cannot open it\n  cause: the password is wrong\n  help:  a flag\n";
        for (wait_status, stdout, stderr, expected) in [
            (0, "{}", "", Ok("{}")),
            (1 << 8, "[1]", "not saved: /a", Ok("[1]")),
            (1 << 8, "", refusal, Err("cannot open it: the password is wrong")),
            (74 << 8, "", refusal, Err("cannot open it: the password is wrong")),
            (9, "{}", "", Err("the backup's process has ended with signal: 9 (SIGKILL)")),
        ] {
            let status = ExitStatus::from_raw(wait_status);
            let found = result_of::<Value>(&Output {
                status,
                stdout: stdout.into(),
                stderr: stderr.into(),
            });
            assert_eq!(found.map(|it| it.to_string()).as_deref().map_err(|it| &**it), expected);
        }
    }
}
