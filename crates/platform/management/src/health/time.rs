//! Checks clocks, the expiry of certificates, and the age of backups.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_runtime::status::{BackupSchedule, ClockStatus, TimeSource, duration};

use crate::health::{Cluster, Findings, Name};

/// The most certificates to announce.
const EXPIRIES_MAX: usize = 10;
/// A daily backup may be late by two hours.
const BACKUP_OLD_AFTER_S: u64 = 26 * 3_600;
/// The minimum delay before a scheduled backup counts as overdue, because a backup may take longer than a
/// short interval.
const BACKUP_OVERDUE_MIN_S: u64 = 3_600;

pub(crate) fn examine<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    cluster.answers().for_each(|status| clocks(status.id, status.clock, found));
    let Some(now_s) = median_time_s(cluster) else { return };
    examine_certificates(cluster, now_s, found);
    examine_backups(cluster, now_s, found);
}

fn median_time_s<S>(cluster: &Cluster<'_, S>) -> Option<u64> {
    let mut times_ms = Vec::from_iter(cluster.answers().map(|it| it.clock.unix_ms));
    times_ms.sort_unstable();
    times_ms.get(times_ms.len() / 2).map(|ms| ms / 1_000)
}

/// Examines one node's clock.
pub fn clocks(node: NodeId, clock: ClockStatus, found: &mut Findings) {
    let distance = |ahead_ms: i64| {
        let direction = if ahead_ms < 0 { "behind" } else { "ahead" };
        format!("{} {direction}", duration(ahead_ms.unsigned_abs()))
    };
    if clock.is_host_wrong() {
        found.add(
            Name::ClockWrong,
            format!("the clock of {node} is {}", distance(clock.host_ahead_ms)),
            "the node uses the cluster's time instead; synchronize the host's clock",
        );
    }
    if let Some(jump_ms) = clock.jump_ms {
        found.add(
            Name::ExpiryPaused,
            format!(
                "no file expires, because the cluster's time has jumped and is {}",
                distance(jump_ms)
            ),
            "set the voters' clocks right, or run `quorate clock confirm` with today's date",
        );
    }
    if clock.source == TimeSource::Provisional {
        let next = "no file expires until the clocks of a majority of the voters agree";
        found.add_on(Name::ExpiryPaused, node, ["the time is provisional on ", ""], next);
    }
}

fn examine_certificates<S>(cluster: &Cluster<'_, S>, now_s: u64, found: &mut Findings) {
    for status in cluster.answers() {
        for certificate in &status.certificates {
            let table = &certificate.table;
            if let Some(cause) = &certificate.refused {
                let words = [
                    &format!("the changed files of {table} are not used on "),
                    &format!(": {cause}"),
                ];
                let next = "correct them; the node uses the previous certificate meanwhile";
                found.add_on(Name::CertificateRefused, status.id, words.map(String::as_str), next);
            }
            if (1..now_s).contains(&certificate.until_unix_s) {
                let before = format!("the certificate of {table} has expired on ");
                let next =
                    "renew its files, which the node reloads; the node's log says why it has not";
                found.add_on(Name::CertificateExpired, status.id, [&before, ""], next);
            }
        }
    }
    let near = BTreeSet::from_iter(cluster.answers().flat_map(|status| &status.expiries));
    for expiry in near.iter().take(EXPIRIES_MAX) {
        found.add(Name::CertificateExpires, expiry.announcement(now_s), &expiry.remedy);
    }
    if let more @ 1.. = near.len().saturating_sub(EXPIRIES_MAX) {
        let cause = format!("{more} more certificates expire soon");
        found.add(Name::CertificateExpires, cause, "`quorate status --json` lists them");
    }
}

/// Reports missing or old backups. Having none at all is reported only for a cluster from `quorate init`,
/// because other clusters are often disposable.
fn examine_backups<S>(cluster: &Cluster<'_, S>, now_s: u64, found: &mut Findings) {
    let schedules = cluster.answers().filter_map(|it| it.backup_schedule.as_ref());
    if let Some(newest) = schedules.max_by_key(|it| (it.last_success_unix_ms, it.next_unix_ms)) {
        return examine_schedule(newest, now_s, found);
    }
    let next = "run `quorate backup schedule set`";
    match cluster.answers().filter_map(|it| it.backed_up_unix_s).max() {
        Some(last_s) if last_s + BACKUP_OLD_AFTER_S < now_s => {
            let age = duration((now_s - last_s) * 1_000);
            found.add(Name::BackupOld, format!("the last complete backup is {age} old"), next);
        }
        None if cluster.answers().any(|it| it.voters_wanted.is_some()) => {
            found.add(Name::BackupOld, "there is no backup yet", next);
        }
        _ => {}
    }
}

fn examine_schedule(schedule: &BackupSchedule, now_s: u64, found: &mut Findings) {
    let next =
        "`quorate backup schedule show` lists the runs; `quorate backup schedule run` tries again";
    let since_s = schedule.last_success_unix_ms.unwrap_or(schedule.created_unix_ms) / 1_000;
    let age_s = now_s.saturating_sub(since_s);
    if let Some(error) = &schedule.last_error {
        found.add(
            Name::BackupFailing,
            format!("the last scheduled backup has failed: {error}"),
            next,
        );
    } else if age_s > (2 * schedule.every_s).max(BACKUP_OVERDUE_MIN_S) {
        let cause = format!("no scheduled backup has succeeded for {}", duration(age_s * 1_000));
        found.add(Name::BackupFailing, cause, next);
    }
}
