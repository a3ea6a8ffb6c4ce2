//! `quorate fs rewind`: makes the versions of an earlier time current again.

use quorate_cli::terminal::{bar, bytes, counted, printable, second, status_line};
use quorate_client::files::{Error, Result, RewindOptions, RewindPage, Rewound};
use serde::Serialize;
use serde_json::json;

use super::session::{Session, invalid};

/// The name of the exception that reports a rewind which had to skip keys.
pub(super) const LOST_VERSIONS: &str = "LostVersionsException";

#[derive(Default, Serialize)]
struct Totals {
    /// The keys that get an earlier version.
    restored: u64,
    /// The size of those versions.
    bytes: u64,
    /// The keys that get a delete marker.
    hidden: u64,
    /// The keys that stay as they are, because their version of that time may be gone.
    lost: u64,
    /// Set if keys that existed at that time may have lost all their versions. It holds the prefix of those
    /// keys.
    erased_prefix: Option<String>,
}

impl Totals {
    fn add(&mut self, page: &RewindPage) {
        self.lost += page.lost.len() as u64;
        self.erased_prefix = self.erased_prefix.take().or_else(|| page.erased_prefix.clone());
        for step in &page.changed {
            *(if step.version.is_some() { &mut self.restored } else { &mut self.hidden }) += 1;
            self.bytes = self.bytes.saturating_add(step.length);
        }
    }

    fn keys(&self) -> u64 {
        self.restored + self.hidden
    }

    fn check_complete(&self) -> Result<()> {
        let lost = (self.lost > 0).then(|| {
            format!(
                "{} may have lost the version of that time, and stayed unchanged",
                counted(self.lost, "key")
            )
        });
        let erased = self.erased_prefix.as_ref().map(|prefix| match prefix.as_str() {
            "" => "keys of that time have lost all their versions".to_owned(),
            prefix => format!("keys that start with {prefix:?} may have lost all their versions"),
        });
        let causes = Vec::from_iter(lost.into_iter().chain(erased));
        if causes.is_empty() {
            return Ok(());
        }
        Err(Error::Refused { exception: LOST_VERSIONS.into(), message: causes.join("; ") })
    }
}

pub(super) fn rewind(
    session: &Session,
    path: &str,
    to_ms: i64,
    options: RewindOptions,
) -> Result<()> {
    let is_dry_run = options.dry_run;
    // A prefix is taken literally, so it is not normalized as a path is.
    let names = path.strip_prefix('/').map(|rest| rest.split_once('/').unwrap_or((rest, "")));
    let (bucket, prefix) = names
        .filter(|it| !it.0.is_empty())
        .ok_or_else(|| invalid(path, "Is not /BUCKET or /BUCKET/PREFIX"))?;
    let mut totals = Totals::default();
    let planning = RewindOptions { dry_run: true, ..options };
    let line = status_line();
    for page in session.files.rewind_with(bucket, prefix, to_ms, planning) {
        let page = page?;
        totals.add(&page);
        if is_dry_run {
            line.suspend(|| {
                page.changed.iter().for_each(|step| session.print(&json!(step), &describe(step)));
                name_lost(session, &page);
            });
        }
        line.set_message(format!("{} to change so far", counted(totals.keys(), "key")));
    }
    drop(line);
    if !is_dry_run {
        let bar = bar(std::mem::take(&mut totals).keys(), "[{bar:16}] {pos}/{len} keys");
        for page in session.files.rewind_with(bucket, prefix, to_ms, options) {
            let page = page?;
            totals.add(&page);
            bar.suspend(|| name_lost(session, &page));
            bar.set_position(totals.keys());
        }
    }
    let (restore, hide) = if is_dry_run { ("would restore", "hide") } else { ("restored", "hid") };
    let text = format!(
        "{restore} {} ({}) as of {} UTC, and {hide} {} without a version of that time",
        counted(totals.restored, "object"),
        bytes(totals.bytes),
        second(to_ms.unsigned_abs()),
        counted(totals.hidden, "object"),
    );
    session.print(&json!(totals), &text);
    totals.check_complete()
}

fn name_lost(session: &Session, page: &RewindPage) {
    for key in &page.lost {
        session.print(&json!({ "key": key, "lost": true }), &format!("lost    {}", printable(key)));
    }
}

fn describe(Rewound { key, version, .. }: &Rewound) -> String {
    match version {
        Some(version) => format!("restore {} from version {version}", printable(key)),
        None => format!("hide    {}", printable(key)),
    }
}
