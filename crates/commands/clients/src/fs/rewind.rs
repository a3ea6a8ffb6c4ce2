//! `quorate fs rewind`: makes the versions of an earlier time current again.

use quorate_cli::failure::print_message;
use quorate_cli::terminal::{bar, bytes, counted, printable, redraw, second};
use quorate_client::files::{Result, Rewound};
use serde::Serialize;
use serde_json::json;

use super::session::{Session, invalid};

/// A version that is deleted for good leaves no trace, so the bucket cannot tell the two cases apart.
const HIDING_WARNING: &str = "\
warning: a key without a version of that time is either newer, or that version has expired or was deleted for good.
The rewind hides both kinds. --dry-run lists them beforehand, and a rewind to just before this one brings them back.";

#[derive(Default, Serialize)]
struct Totals {
    /// The keys that get an earlier version.
    restored: u64,
    /// The size of those versions.
    bytes: u64,
    /// The keys that get a delete marker.
    hidden: u64,
}

impl Totals {
    fn add(&mut self, page: &[Rewound]) {
        for step in page {
            *(if step.version.is_some() { &mut self.restored } else { &mut self.hidden }) += 1;
            self.bytes = self.bytes.saturating_add(step.length);
        }
    }

    fn keys(&self) -> u64 {
        self.restored + self.hidden
    }
}

pub(super) fn rewind(session: &Session, path: &str, to_ms: i64, is_dry_run: bool) -> Result<()> {
    // A prefix is taken literally, so it is not normalized as a path is.
    let names = path.strip_prefix('/').map(|rest| rest.split_once('/').unwrap_or((rest, "")));
    let (bucket, prefix) = names
        .filter(|it| !it.0.is_empty())
        .ok_or_else(|| invalid(path, "Is not /BUCKET or /BUCKET/PREFIX"))?;
    let mut totals = Totals::default();
    for page in session.files.plan_rewind(bucket, prefix, to_ms) {
        redraw("");
        let page = page?;
        totals.add(&page);
        page.iter()
            .filter(|_| is_dry_run)
            .for_each(|step| session.print(&json!(step), &describe(step)));
        redraw(&format!("{} to change so far", counted(totals.keys(), "key")));
    }
    if totals.hidden > 0 {
        redraw("");
        print_message(HIDING_WARNING);
    }
    if !is_dry_run {
        let planned = std::mem::take(&mut totals).keys();
        for page in session.files.rewind(bucket, prefix, to_ms) {
            totals.add(&page.inspect_err(|_| redraw(""))?);
            redraw(&format!("{} {}/{planned} keys", bar(totals.keys(), planned), totals.keys()));
        }
    }
    redraw("");
    let (restore, hide) = if is_dry_run { ("would restore", "hide") } else { ("restored", "hid") };
    let text = format!(
        "{restore} {} ({}) as of {} UTC, and {hide} {} without a version of that time",
        counted(totals.restored, "object"),
        bytes(totals.bytes),
        second(to_ms.unsigned_abs()),
        counted(totals.hidden, "object"),
    );
    session.print(&json!(totals), &text);
    Ok(())
}

fn describe(Rewound { key, version, .. }: &Rewound) -> String {
    match version {
        Some(version) => format!("restore {} from version {version}", printable(key)),
        None => format!("hide    {}", printable(key)),
    }
}
