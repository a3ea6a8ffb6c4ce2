//! `quorate backup verify`.

use std::collections::BTreeMap;

use clap::Args;
use quorate_backup::{Access, Verified, VerifyOptions, verify};
use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_cli::terminal::{bytes, counted, printable};
use serde_json::json;

use super::options::{Location, explain};

#[derive(Args)]
#[command(after_help = "Example:
  quorate backup verify --repository /backups --password-file secret

If the repository is writable, damaged pieces are marked, so that the next backup stores their data again.")]
pub(super) struct Verify {
    #[command(flatten)]
    location: Location,

    /// Read only the data that is newer than this verified backup, and a thirtieth of the rest for each day since
    #[arg(long, value_name = "ID", value_parser = whole_id)]
    since: Option<u64>,

    /// Replace a bad copy of the configuration or of a manifest with the good one
    #[arg(long)]
    repair: bool,
}

fn whole_id(text: &str) -> Result<u64, &'static str> {
    match u64::from_str_radix(text, 16) {
        Ok(id) if text.len() == 16 => Ok(id),
        _ => Err("expected all 16 digits of a backup's id"),
    }
}

impl Verify {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let options = VerifyOptions { since: self.since, repair: self.repair };
        let found = verify(&self.location.open(Access::Read)?, options);
        let found = found.map_err(|fault| explain("verify the repository", fault))?;
        Ok(report(found, self.location.json))
    }
}

fn report(found: Verified, as_json: bool) -> Done {
    if let Some(error) = &found.marking_error {
        print_message(&format!("the bad pieces cannot be marked: {error}"));
    }
    let new_damage = [&found.bad_copies[..], &found.newly_bad_pieces].concat();
    let files = [&found.bad_copies[..], &found.bad_pieces].concat();
    let count = found.losses.len() as u64;
    let all = found.losses.into_iter().map(|(id, lost)| (format!("{id:016x}"), lost));
    let (whole, losses): (BTreeMap<_, _>, BTreeMap<_, _>) = all.partition(|it| it.1.is_empty());
    let whole = Vec::from_iter(whole.into_keys());

    let mut lines = files.clone();
    lines.extend(found.repaired.iter().map(|key| format!("repaired {key}")));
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
        (false, true) if found.repaired.len() == files.len() => "all damage is repaired",
        (false, true) => "--repair replaces each bad copy with the other one in its folder",
        (false, false) if found.marking_error.is_some() => {
            "copy the bad files from elsewhere, or verify with write access and take a backup"
        }
        (false, false) => {
            "the next backup stores again what the cluster still has; copy other bad files from elsewhere"
        }
    };
    lines.push(format!("read {} of {}: {verdict}", bytes(found.bytes), counted(count, "backup")));
    let json = json!({
        "backups": count, "bytes": found.bytes, "bad_files": files, "lost": losses, "whole": whole,
        "new_damage": new_damage, "repaired": found.repaired,
    });
    print(as_json, &json, &lines.join("\n"));
    if files.is_empty() { Done::Yes } else { Done::No }
}
