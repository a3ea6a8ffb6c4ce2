//! The schedule of backups in a node's status.

use quorate_controller::backups::{Schedule, keeps_authority};
use quorate_runtime::cluster::records::Records;
use quorate_runtime::status::BackupSchedule;

/// Describes the schedule, if there is one.
pub fn schedule_status(records: &Records) -> Option<BackupSchedule> {
    let schedule = Schedule::read(records)?;
    Some(BackupSchedule {
        every_s: schedule.every_s,
        keep: schedule.keep.rules().map(|(name, count)| (name.into(), count)).into(),
        keeps_authority: keeps_authority(records),
        created_unix_ms: schedule.created_unix_s * 1_000,
        next_unix_ms: schedule.next_unix_s * 1_000,
        running_on: schedule.running.map(|claim| claim.node),
        last_success_unix_ms: schedule.last_success_unix_s.map(|it| it * 1_000),
        last_error: schedule.runs.into_iter().next().and_then(|run| run.error),
        repository: schedule.repository,
    })
}
