//! The text of `quorate backup schedule show`.

use quorate_cli::terminal::{Cell, Table, Tone, colours, duration, left, printable, right, second};
use quorate_management::backups::Run;
use quorate_runtime::config::units::Unit;
use quorate_runtime::status::BackupSchedule;
use serde_json::{Value, from_value};

/// The answer to `GET /backup/schedule`.
pub(super) struct Described {
    schedule: BackupSchedule,
    pub(super) runs: Vec<Run>,
    /// The number of the run that was last asked for.
    pub(super) requested_run: u64,
}

impl Described {
    pub(super) fn of(json: &Value) -> Option<Self> {
        Some(Self {
            schedule: from_value(json.clone()).ok()?,
            runs: from_value(json["runs"].clone()).ok()?,
            requested_run: json["requested_run"].as_u64()?,
        })
    }

    pub(super) fn text(&self) -> String {
        let it = &self.schedule;
        let rules = ["last", "daily", "weekly"].map(|name| (name, it.keep.get(name).copied()));
        let rules = rules.iter().filter_map(|(name, count)| {
            count.filter(|count| *count > 0).map(|count| format!("{count} {name}"))
        });
        let time = |unix_ms| format!("{} UTC", second(unix_ms));
        let authority = match it.keeps_authority {
            true => "kept, sealed to the recovery secret",
            false => "not kept",
        };
        let facts = [
            ("repository", printable(&it.repository)),
            ("every", Unit::Seconds.format(it.every_s)),
            ("keeps", Vec::from_iter(rules).join(", ")),
            ("authority", authority.into()),
            ("last success", it.last_success_unix_ms.map_or("none".into(), time)),
            (
                "next run",
                it.running_on.map_or(time(it.next_unix_ms), |node| format!("under way on {node}")),
            ),
        ];
        let mut lines = Vec::from(facts.map(|(name, value)| format!("{name:<14}{value}")));
        lines.extend((!self.runs.is_empty()).then(|| format!("\n{}", self.table().trim_end())));
        lines.join("\n")
    }

    fn table(&self) -> String {
        let mut table = Table::new([
            left("begun (UTC)"),
            right("took"),
            left("node"),
            left("backup"),
            left("result"),
        ]);
        for run in &self.runs {
            let plain = |text| Cell::new(text, Tone::Plain);
            table.row([
                plain(second(run.started_unix_ms)),
                plain(duration(run.ended_unix_ms.saturating_sub(run.started_unix_ms))),
                plain(run.node.to_string()),
                plain(printable(run.backup.as_deref().unwrap_or("-"))),
                run.error
                    .as_ref()
                    .map_or(plain("verified".into()), |it| Cell::new(printable(it), Tone::Bad)),
            ]);
        }
        table.text(colours())
    }
}
