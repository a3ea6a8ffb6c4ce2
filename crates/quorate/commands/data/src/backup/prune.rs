//! `quorate backup prune`.

use std::collections::BTreeSet;

use clap::{Args, value_parser};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::terminal::{bytes, counted};
use serde_json::json;

use super::options::{Location, unreadable, unwritable};
use crate::repository::{Access, Manifest};

const DAY_MS: u64 = 86_400_000;

#[derive(Args)]
#[command(after_help = "Example:
  quorate backup prune --repository /backups --keep-last 3 --keep-daily 7 --keep-weekly 8

A backup stays if any rule keeps it. The rules count the backups of each cluster separately, and
incomplete backups never displace complete ones. The command waits for running backups.")]
pub(super) struct Prune {
    #[command(flatten)]
    location: Location,

    #[command(flatten)]
    rules: Rules,

    /// Only say what would be removed
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
#[group(required = true, multiple = true)]
struct Rules {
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
    /// The ids to keep, of backups that are sorted from the oldest to the newest.
    fn keep(&self, backups: &[Manifest]) -> BTreeSet<u64> {
        let mut kept = BTreeSet::new();
        for cluster in BTreeSet::from_iter(backups.iter().map(|it| &it.cluster)) {
            let own = backups.iter().rev().filter(|it| it.cluster == *cluster);
            for series in
                [own.clone().collect(), Vec::from_iter(own.filter(|it| it.omitted.is_empty()))]
            {
                for (count, period_ms) in
                    [(self.last, 1), (self.daily, DAY_MS), (self.weekly, 7 * DAY_MS)]
                {
                    let mut latest = series.clone();
                    // Unix time starts on a Thursday.
                    latest.dedup_by_key(|it| (it.begun_ms + 3 * DAY_MS) / period_ms);
                    kept.extend(latest.iter().take(count.unwrap_or(0).into()).map(|it| it.id));
                }
            }
        }
        kept
    }
}

impl Prune {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let repository =
            self.location.open(if self.dry_run { Access::Read } else { Access::Prune })?;
        let survey =
            repository.summarize(|it| Manifest { chunks: Vec::new(), ..it }).map_err(unreadable)?;
        if let Some(error) = survey.damaged.first() {
            let help = "nothing was removed, since that backup may need any data; repair or delete its folder";
            return Err(Failure::new(Kind::Data, "read a backup", error, help));
        }
        let all = survey.readable;
        let ids = self.rules.keep(&all);
        let (kept, removed): (Vec<_>, Vec<_>) = all.iter().partition(|it| ids.contains(&it.id));
        let mut unused = repository.piece_ids().map_err(unreadable)?;
        for id in ids {
            repository
                .manifest(id)
                .map_err(unreadable)?
                .pieces()
                .for_each(|it| _ = unused.remove(&it));
        }
        let unfinished = repository.journals().map_err(unreadable)?.flat_map(|it| it.chunks);
        unfinished.for_each(|it| _ = unused.remove(&it.piece));
        let freed = unused.iter().map(|id| repository.size_of(id)).sum();
        if !self.dry_run {
            repository
                .forget(removed.iter().map(|it| it.id).chain(survey.empty.clone()))
                .map_err(unwritable)?;
            unused.iter().try_for_each(|id| repository.remove_piece(id)).map_err(unwritable)?;
            repository.clear_temporary().map_err(unwritable)?;
        }
        let [kept, removed] =
            [kept, removed].map(|all| Vec::from_iter(all.iter().map(|it| it.name())));
        let verb = if self.dry_run { "would remove" } else { "removed" };
        let mut lines = Vec::from_iter(removed.iter().map(|name| format!("{verb} backup {name}")));
        let empty = Vec::from_iter(survey.empty.iter().map(|id| format!("{id:016x}")));
        lines.extend(empty.iter().map(|name| format!("{verb} folder {name}, without a backup")));
        lines.push(format!(
            "{verb} {}; {} left",
            bytes(freed),
            counted(kept.len() as u64, "backup")
        ));
        let json = json!({ "kept": kept, "removed": removed, "empty_folders": empty, "freed_bytes": freed });
        print(self.location.json, &json, &lines.join("\n"));
        Ok(Done::Yes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup's id is its hour in Unix time. The first Monday begins at hour 96.
    fn backups() -> [Manifest; 7] {
        [1, 95, 96, 100, 263, 264, 265].map(|id| Manifest {
            id,
            begun_ms: id * 3_600_000,
            ..Manifest::default()
        })
    }

    #[test]
    fn a_backup_stays_if_any_rule_keeps_it() {
        for (last, daily, weekly, kept) in [
            (Some(2), None, None, &[264, 265][..]),
            (None, Some(3), None, &[100, 263, 265]),
            (None, None, Some(9), &[95, 263, 265]),
            (Some(2), None, Some(2), &[263, 264, 265]),
        ] {
            assert_eq!(Vec::from_iter(Rules { last, daily, weekly }.keep(&backups())), kept);
        }
    }

    #[test]
    fn neither_another_cluster_nor_an_incomplete_backup_displaces_a_complete_one() {
        let mut all = backups();
        (all[5].omitted, all[6].cluster) = (vec!["/lost".into()], "other".into());
        let rules = Rules { last: Some(1), daily: None, weekly: None };
        assert_eq!(Vec::from_iter(rules.keep(&all)), [263, 264, 265]);
    }
}
