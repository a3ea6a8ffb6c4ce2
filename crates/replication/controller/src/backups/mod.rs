//! Scheduled backups. One record holds the schedule, the run that is under way and the last outcomes. There
//! is no coordinator: a voter claims a run with a compare-and-set on that record, so only one voter wins.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the records, and an operator's changes to them |
//! | `runner` | one voter's decisions: to start a run, to renew its claim, to end its own run or one whose claim has expired |

mod runner;

use quorate_contracts::NodeId;
use quorate_roster::users::digest;
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::stored::{put, read, usable};

pub use runner::{CLAIM_EXPIRES, Outcome, Runner, Step};

/// The key of the [`Schedule`] in [`Section::BACKUPS`].
pub(crate) const SCHEDULE: &str = "schedule";
/// The key of the [`Target`] in [`Section::KEYS`], which neither workers nor backups get.
pub(crate) const TARGET: &str = "backup target";
/// The key of the recovery secret's id in [`Section::BACKUPS`]. The record exists while backups include the
/// certificate authority.
pub const RECOVERY_ID: &str = "recovery secret";

const EVERY_S_MIN: u64 = 10;
const EVERY_S_MAX: u64 = 366 * DAY_S;
const DAY_S: u64 = 86_400;
const REPOSITORY_BYTES_MAX: usize = 1_024;
const S3_SCHEME: &str = "s3://";
const OTHER_PASSWORD: &str = "this is not the password that opens the repository; if you have replaced the repository, remove the schedule first";

/// The retention policy. A backup is kept if any rule selects it, and 0 turns a rule off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "they are the rules of `quorate backup prune`")]
pub struct Keep {
    pub last: u16,
    pub daily: u16,
    pub weekly: u16,
}

impl Keep {
    /// The rules with their names.
    pub fn rules(self) -> [(&'static str, u16); 3] {
        [("last", self.last), ("daily", self.daily), ("weekly", self.weekly)]
    }
}

/// An S3 endpoint and its credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the names say it")]
pub struct S3Access {
    pub endpoint: String,
    pub region: Option<String>,
    pub access_key: String,
    pub secret_key: String,
    pub ca_pem: Option<String>,
}

/// An operator's request to schedule backups.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleRequest {
    /// An absolute path, or `s3://BUCKET/PREFIX`.
    pub repository: String,
    /// The time between two backups.
    pub every_s: u64,
    /// The second of the day (UTC) from which periods count. Without it, they count from now.
    pub at_s: Option<u64>,
    /// The retention.
    pub keep: Keep,
    /// The read rate limit of a backup, in bytes per second.
    pub limit_rate: Option<u64>,
    /// The repository's password.
    pub password: Option<String>,
    /// The server of an `s3://` repository.
    pub s3: Option<S3Access>,
}

/// The backup repository and its credentials.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`ScheduleRequest` describes them")]
pub struct Target {
    pub repository: String,
    pub password: Option<String>,
    pub s3: Option<S3Access>,
}

impl Target {
    /// Reads the target from a member's records.
    pub fn read(records: &Records) -> Option<Self> {
        usable(records, Section::KEYS, TARGET)
    }
}

/// The schedule and its progress. It has no secrets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Schedule {
    /// As in the [`ScheduleRequest`].
    pub repository: String,
    /// As in the [`ScheduleRequest`].
    pub every_s: u64,
    /// As in the [`ScheduleRequest`].
    pub keep: Keep,
    /// As in the [`ScheduleRequest`].
    pub limit_rate: Option<u64>,
    /// Runs are due at the times that leave this remainder when they are divided by `every_s`.
    offset_s: u64,
    /// When backups to this repository were first scheduled.
    pub created_unix_s: u64,
    /// When the next run is due.
    pub next_unix_s: u64,
    /// The number of the run that an operator has last requested. That run is due until it has begun.
    pub requested_run: u64,
    /// The version of [`Section::KEYS`] when the last run began.
    keys_version: u64,
    /// The number of runs that have begun.
    runs_begun: u64,
    /// The number of consecutive failed runs.
    failures: u32,
    /// The run that is under way.
    pub running: Option<Claim>,
    /// When a run last ended without an error.
    pub last_success_unix_s: Option<u64>,
    /// Whether a run has stored a backup, so that the repository must exist.
    pub has_stored: bool,
    /// The last runs, the newest first.
    pub runs: Vec<Run>,
}

/// A voter's claim to carry out the current run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// The voter.
    pub node: NodeId,
    started_unix_s: u64,
    /// The digest of the token with which the run reads the cluster's data.
    token_sha256: String,
}

/// A run that has ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Run {
    pub number: u64,
    pub started_unix_ms: u64,
    pub ended_unix_ms: u64,
    pub node: NodeId,
    pub backup: Option<String>,
    pub error: Option<String>,
}

impl ScheduleRequest {
    /// Validates the request, and returns the reason if it is invalid.
    fn fault(&self) -> Option<&'static str> {
        let is_s3 = self.repository.starts_with(S3_SCHEME);
        let bucket = self.repository.strip_prefix(S3_SCHEME).and_then(|it| it.split('/').next());
        let is_line = |text: &String| !text.is_empty() && !text.contains(['\0', '\r', '\n']);
        let is_url =
            |it: &S3Access| ["http://", "https://"].iter().any(|at| it.endpoint.starts_with(at));
        let is_whole = |it: &S3Access| {
            [&it.endpoint, &it.access_key, &it.secret_key]
                .into_iter()
                .chain(&it.region)
                .all(is_line)
        };
        Some(match &self.s3 {
            _ if !is_s3 && !self.repository.starts_with('/') || bucket == Some("") => {
                "the repository must be an absolute path or s3://BUCKET/PREFIX"
            }
            _ if self.repository.len() > REPOSITORY_BYTES_MAX
                || self.repository.contains(char::is_control) =>
            {
                "the repository may have at most 1024 bytes, and no control characters"
            }
            None if is_s3 => "an s3:// repository needs its server and an access key",
            Some(_) if !is_s3 => "a directory takes no S3 server",
            Some(s3) if !is_url(s3) => "the S3 endpoint must start with http:// or https://",
            Some(s3) if s3.endpoint.contains('@') => {
                "the S3 endpoint may not hold a user or a password"
            }
            Some(s3) if !is_whole(s3) => "the S3 endpoint, region and keys must be one line each",
            _ if !self.password.iter().all(is_line) => "the password must be one line",
            _ if !(EVERY_S_MIN..=EVERY_S_MAX).contains(&self.every_s) => {
                "the time between backups must be between 10 seconds and 366 days"
            }
            _ if self.at_s.is_some_and(|it| it >= DAY_S) => "the time of day must be before 24:00",
            _ if self.keep == Keep::default() => "at least one rule must keep backups",
            _ if self.limit_rate == Some(0) => "the rate limit must be above 0",
            _ => return None,
        })
    }

    /// Returns the edits that store the schedule. A run in progress ends, and a new one is due at once, so
    /// that a misconfiguration is noticed early. The history is kept if the repository is the same.
    pub fn edits(&self, records: &Records, unix_s: u64) -> Result<Vec<RecordEdit>, Refusal> {
        if let Some(fault) = self.fault() {
            return Err(Refusal::Refused(fault.into()));
        }
        let Self { repository, every_s, at_s, keep, limit_rate, password, s3 } = self.clone();
        let target = Target { repository: repository.clone(), password, s3 };
        Schedule::check(records)?;
        let old = Schedule::read(records).unwrap_or_default();
        let endpoint = |it: &Target| it.s3.as_ref().map(|s3| s3.endpoint.clone());
        let is_same =
            |it: &Target| it.repository == repository && endpoint(it) == endpoint(&target);
        let is_working = old.has_stored && old.failures == 0;
        let history = match Target::read(records).filter(is_same) {
            Some(known) if is_working && known.password != target.password => {
                return Err(Refusal::Refused(OTHER_PASSWORD.into()));
            }
            Some(_) => old,
            None => Schedule {
                created_unix_s: unix_s,
                runs_begun: old.runs_begun,
                ..Default::default()
            },
        };
        let first_s = at_s.map_or(unix_s, |at_s| unix_s - unix_s % DAY_S + at_s);
        let schedule = Schedule {
            repository,
            every_s,
            keep,
            limit_rate,
            offset_s: first_s % every_s,
            failures: 0,
            running: None,
            ..history
        };
        Ok(vec![schedule.request(records, unix_s), put(records, Section::KEYS, TARGET, &target)])
    }
}

impl Schedule {
    /// Reads the schedule from the records of any node.
    pub fn read(records: &Records) -> Option<Self> {
        usable(records, Section::BACKUPS, SCHEDULE).filter(|it: &Self| it.every_s > 0)
    }

    /// Fails if the schedule or its target is malformed. No backup is taken then.
    pub fn check(records: &Records) -> Result<(), MalformedRecord> {
        read::<Self>(records, Section::BACKUPS, SCHEDULE)?;
        read::<Target>(records, Section::KEYS, TARGET).map(drop)
    }

    fn store(&self, records: &Records) -> RecordEdit {
        put(records, Section::BACKUPS, SCHEDULE, self)
    }

    /// The edit that makes a run due now, or after the one that is under way.
    pub fn request(self, records: &Records, unix_s: u64) -> RecordEdit {
        Self { requested_run: self.runs_begun + 1, next_unix_s: unix_s, ..self }.store(records)
    }

    /// The edits that remove the schedule with its secrets. A run that is under way ends.
    pub fn removal(records: &Records) -> Vec<RecordEdit> {
        vec![records.delete(Section::BACKUPS, SCHEDULE), records.delete(Section::KEYS, TARGET)]
    }

    /// The second of the day (UTC) from which periods count, unless runs drift through the day.
    pub fn second_of_day(&self) -> Option<u64> {
        let is_daily = DAY_S.is_multiple_of(self.every_s) || self.every_s.is_multiple_of(DAY_S);
        is_daily.then_some(self.offset_s % DAY_S)
    }

    fn is_requested(&self) -> bool {
        self.runs_begun < self.requested_run
    }

    /// The first regular time after `unix_s`.
    fn time_after(&self, unix_s: u64) -> u64 {
        unix_s + self.every_s - (unix_s + self.every_s - self.offset_s) % self.every_s
    }

    /// Whether this is the token of the run that is under way.
    pub fn accepts(&self, token: &str) -> bool {
        self.running.as_ref().is_some_and(|it| it.token_sha256 == digest(token.as_bytes()))
    }
}

/// Whether backups hold the certificate authority.
pub fn keeps_authority(records: &Records) -> bool {
    records.get(Section::BACKUPS, RECOVERY_ID).is_some()
}
