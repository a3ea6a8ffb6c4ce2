//! The text of `quorate backup schedule show`.

use quorate_cli::terminal::{Cell, Table, Tone, colours, duration, left, printable, right, second};
use quorate_management::api::Scheduled;
use quorate_management::backups::Run;
use quorate_runtime::config::units::Unit;

pub(super) fn text(Scheduled { schedule: it, runs, .. }: &Scheduled) -> String {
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
    lines.extend((!runs.is_empty()).then(|| format!("\n{}", table(runs).trim_end())));
    lines.join("\n")
}

fn table(runs: &[Run]) -> String {
    let mut table = Table::new([
        left("begun (UTC)"),
        right("took"),
        left("node"),
        left("backup"),
        left("result"),
    ]);
    for run in runs {
        table.row([
            second(run.started_unix_ms).into(),
            duration(run.ended_unix_ms.saturating_sub(run.started_unix_ms)).into(),
            run.node.into(),
            run.backup.as_deref().unwrap_or("-").into(),
            run.error.as_ref().map_or("verified".into(), |it| Cell::new(it, Tone::Bad)),
        ]);
    }
    table.text(colours())
}
