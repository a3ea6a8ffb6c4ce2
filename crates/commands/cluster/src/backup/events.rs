//! Reports the items that a restore has paused, closed or skipped.

use quorate_backup::RestoreEvent;
use quorate_cli::failure::print_message;
use quorate_cli::terminal::{counted, printable};
use quorate_s3::Paused;
use serde_json::Value;

const HOW_TO_RESUME: &str = "\
Restored objects keep their old times, so these rules could delete them at once. To resume the rules of a bucket:

  aws s3api get-bucket-lifecycle-configuration --bucket BUCKET --query '{Rules: Rules}' --output json >rules.json
  # in rules.json, set their Status to Enabled
  aws s3api put-bucket-lifecycle-configuration --bucket BUCKET --lifecycle-configuration file://rules.json
";

pub(super) fn announce(event: RestoreEvent<'_>) {
    match event {
        RestoreEvent::Paused(all) => announce_paused(all),
        RestoreEvent::MadePrivate(count) => print_message(&format!(
            "gave {} the ACL private, so that no copy is more public than its source",
            counted(count, "object")
        )),
        RestoreEvent::Narrowed { from, to, permission } => print_message(&printable(format!(
            "gave {to} the permissions {permission:o}, because a parent of {from} is closed"
        ))),
        RestoreEvent::RenamedWithPolicy => print_message(
            "where the bucket's policy has the old name, it still denies, but allows nothing",
        ),
        RestoreEvent::SnapshotsLeftOut => print_message(
            "its snapshots are left out; --path DIRECTORY/.snapshot/NAME restores one as a directory",
        ),
    }
}

pub(super) fn announce_paused(all: &[Paused]) {
    for Paused { path, rules } in all {
        print_message(&printable(format!(
            "paused the lifecycle rules of {path}: {}",
            rules.join(", ")
        )));
    }
    if !all.is_empty() {
        print_message(HOW_TO_RESUME);
    }
}

/// The rules' IDs by the path of their bucket.
pub(super) fn paused_json(all: &[Paused]) -> Value {
    Value::from_iter(all.iter().map(|it| (it.path.clone(), it.rules.clone())))
}
