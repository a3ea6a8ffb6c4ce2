//! `quorate backup verify`.

use std::collections::BTreeMap;

use quorate_backup::verify;
use quorate_cli::failure::{Done, Failure, print};
use quorate_cli::terminal::{bytes, counted, printable};
use serde_json::json;

use super::options::{Location, explain};
use crate::repository::Access;

pub(super) fn run(location: &Location) -> Result<Done, Failure> {
    let found = verify(&location.open(Access::Read)?);
    let found = found.map_err(|fault| explain("verify the repository", fault))?;
    let files = [&found.bad_copies[..], &found.bad_pieces].concat();
    let count = found.losses.len() as u64;
    let all = found.losses.into_iter().map(|(id, lost)| (format!("{id:016x}"), lost));
    let (whole, losses): (BTreeMap<_, _>, BTreeMap<_, _>) = all.partition(|it| it.1.is_empty());
    let whole = Vec::from_iter(whole.into_keys());

    let mut lines = files.clone();
    for (backup, lost) in &losses {
        lines.extend(lost.iter().map(|it| format!("backup {backup} has lost {}", printable(it))));
    }
    if !files.is_empty() {
        lines.extend(whole.iter().map(|backup| format!("backup {backup} is whole")));
    }
    let verdict = match (files.is_empty(), found.bad_pieces.is_empty()) {
        (true, _) => "no damage",
        (false, true) if !losses.is_empty() => {
            "copy the lost backups' folders from elsewhere, or delete them"
        }
        (false, true) => "replace each bad copy with the other one in its folder",
        (false, false) => {
            "copy the bad files from elsewhere, or delete them so that the next backup stores their data again"
        }
    };
    lines.push(format!("read {} of {}: {verdict}", bytes(found.bytes), counted(count, "backup")));
    let json = json!({ "backups": count, "bytes": found.bytes, "bad_files": files, "lost": losses, "whole": whole });
    print(location.json, &json, &lines.join("\n"));
    Ok(if files.is_empty() { Done::Yes } else { Done::No })
}
