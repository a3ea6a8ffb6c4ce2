//! `quorate backup prune`.

use clap::{Args, ValueEnum, value_parser};
use quorate_backup::{Access, Manifest, Pruned, Retention, prune};
use quorate_cli::failure::{Done, Failure, print};
use quorate_cli::terminal::{bytes, counted};
use serde_json::json;

use super::options::{Location, explain};

#[derive(Args)]
#[command(after_help = "Example:
  quorate backup prune --repository /backups --keep-last 3 --keep-daily 7 --keep-weekly 8

A backup stays if any rule keeps it. The rules count the backups of each cluster separately, and
incomplete or damaged backups never displace whole ones. In a directory, the command waits for running backups.
On S3, it leaves the unused data to the next prune while a backup runs.")]
#[command(mut_group("Rules", |it| it.required(true)))]
pub(super) struct Prune {
    #[command(flatten)]
    location: Location,

    #[command(flatten)]
    rules: Rules,

    /// Apply the rules only to these backups, and keep the others
    #[arg(long, value_name = "ORIGIN")]
    only: Option<Origin>,

    /// Apply the rules only to the backups of this cluster, as `quorate backup list` names it
    #[arg(long, value_name = "ID")]
    of_cluster: Option<String>,

    /// Only say what would be removed
    #[arg(long)]
    dry_run: bool,
}

/// What has taken a backup.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Origin {
    /// Those that a schedule has taken
    Scheduled,
    /// Those taken by hand, and all from before version 0.3.0
    Manual,
}

#[derive(Args)]
pub(crate) struct Rules {
    /// Keep the N latest backups
    #[arg(long = "keep-last", value_name = "N", value_parser = value_parser!(u16).range(1..))]
    last: Option<u16>,

    /// Keep the last backup of each of the N latest days that have one (UTC)
    #[arg(long = "keep-daily", value_name = "N", value_parser = value_parser!(u16).range(1..))]
    daily: Option<u16>,

    /// Keep the last backup of each of the N latest weeks that have one (Monday to Sunday)
    #[arg(long = "keep-weekly", value_name = "N", value_parser = value_parser!(u16).range(1..))]
    weekly: Option<u16>,
}

impl Rules {
    /// A rule that is not given has the count 0.
    pub(crate) fn retention(&self) -> Retention {
        let [last, daily, weekly] = [self.last, self.daily, self.weekly].map(|it| it.unwrap_or(0));
        Retention { last, daily, weekly }
    }
}

impl Prune {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let repository =
            self.location.open(if self.dry_run { Access::Read } else { Access::Prune })?;
        let pruned =
            prune(&repository, self.rules.retention(), &|it| self.covers(it), self.dry_run);
        self.report(pruned.map_err(|fault| explain("prune the repository", fault))?);
        Ok(Done::Yes)
    }

    fn covers(&self, backup: &Manifest) -> bool {
        let origin = if backup.is_scheduled() { Origin::Scheduled } else { Origin::Manual };
        self.only.is_none_or(|only| only == origin)
            && self.of_cluster.as_ref().is_none_or(|id| *id == backup.cluster)
    }

    fn report(&self, pruned: Pruned) {
        let Pruned { kept, removed, empty, freed_bytes, is_postponed } = pruned;
        let [kept, removed, empty] = [kept, removed, empty]
            .map(|ids| Vec::from_iter(ids.iter().map(|id| format!("{id:016x}"))));
        let verb = if self.dry_run { "would remove" } else { "removed" };
        let mut lines = Vec::from_iter(removed.iter().map(|name| format!("{verb} backup {name}")));
        lines.extend(empty.iter().map(|name| format!("{verb} folder {name}, without a backup")));
        if is_postponed {
            lines.push("a backup is running, or was in the last 30 minutes: unused data is left to the next prune".into());
        }
        let left = counted(kept.len() as u64, "backup");
        lines.push(format!("{verb} {}; {left} left", bytes(freed_bytes)));
        let json = json!({
            "kept": kept, "removed": removed, "empty_folders": empty, "freed_bytes": freed_bytes,
            "is_postponed": is_postponed,
        });
        print(self.location.json, &json, &lines.join("\n"));
    }
}
