//! Restores the certificate authority of a cluster that is created from a backup, and warns the operator
//! about the consequences.

use std::time::Duration;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_management::authority::{Authority, RecoveryKey};
use quorate_runtime::cluster::records::{Records, Section};

const UNDONE: &str = "Users and grants are as they were at the backup, so later revocations are undone: remove or rotate\n\
    those users again. Stop any old node that still runs. No backups are scheduled for this cluster.";

/// Extracts the certificate authority from a backup's records. The new cluster's backups will include it too,
/// under the same recovery secret.
pub(super) fn authority(
    records: &mut Records,
    key: Option<&RecoveryKey>,
    lifetime: Duration,
) -> Result<Option<Authority>, Failure> {
    let failed = |cause: String| {
        let help = "no node was created; choose another secret or --backup, or leave out \
                    --recovery-secret-file to get a new authority";
        Failure::new(Kind::BadInput, "restore the authority", cause, help)
    };
    let kept = key.map(|key| key.unseal(records, lifetime)).transpose();
    let kept = kept.map_err(|error| failed(error.to_string()))?;
    let Some(discard) = RecoveryKey::discard_sealed(records) else { return Ok(kept) };
    if key.is_none() {
        print_message(
            "note: this backup holds the old authority, which only --recovery-secret-file restores",
        );
    }
    let edits = key.into_iter().flat_map(|key| key.edits(records)).chain([discard]).collect();
    records.apply(edits).map_err(|error| failed(error.to_string()))?;
    Ok(kept)
}

/// Describes how the restore affects the users in a backup's records, if there are any.
pub(super) fn warning(records: &Records, keeps_authority: bool) -> Option<String> {
    let folders = match keeps_authority {
        true => "The certificate authority is the old one, so the users' folders stay valid.",
        false => {
            "The certificate authority is new, so repair each folder with `quorate user renew NAME --to DIR`."
        }
    };
    records.list(Section::USERS).next().map(|_| format!("{folders}\n{UNDONE}"))
}
