//! Rewinds the objects in a versioned bucket to their state at an earlier time.

use serde::{Deserialize, Serialize};

use super::error::{Error, Result};
use super::request::Request;
use super::transport::{Files, decode};

const OLD_NODE: &str = "the node's release does not record which versions are deleted for good, so a key \
    could get an older version or be hidden; --accept-lost-versions rewinds anyway";

/// A key that a rewind changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Rewound {
    /// The object's key.
    pub key: String,
    /// The id of the version that becomes current, or `None` if the key gets a delete marker.
    pub version: Option<String>,
    /// The size of that version, in bytes.
    pub length: u64,
}

/// How to rewind.
#[derive(Clone, Copy, Debug, Default)]
pub struct RewindOptions {
    /// Whether to only report the changes, without making them.
    pub dry_run: bool,
    /// Whether to rewind a key even if its version at the target time has been deleted. The key then gets an
    /// older version, or else is hidden.
    pub accept_lost_versions: bool,
}

/// The result of rewinding one page of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RewindPage {
    /// The keys that are changed.
    pub changed: Vec<Rewound>,
    /// The keys that are left unchanged, because their version at the target time may have been deleted.
    pub lost: Vec<String>,
    /// The common prefix of any keys that may have existed at the target time, but have since lost all their
    /// versions.
    pub erased_prefix: Option<String>,
}

impl RewindPage {
    /// Returns the changes, followed by an error if some keys could not be rewound.
    fn into_results(self) -> Vec<Result<Vec<Rewound>>> {
        let erased = self.erased_prefix.map(|prefix| format!("{prefix}..."));
        let lost = Vec::from_iter(self.lost.into_iter().chain(erased));
        let error = (!lost.is_empty()).then(|| {
            let message = format!("these keys may have lost their version of that time: {lost:?}");
            Error::refused("IOException", message)
        });
        std::iter::once(Ok(self.changed)).chain(error.map(Err)).collect()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    steps: Vec<Rewound>,
    /// Servers of version 0.2.0 omit this field.
    lost: Option<Vec<String>>,
    erased_prefix: Option<String>,
    next: Option<Position>,
}

#[derive(Default, Deserialize)]
struct Position {
    key: String,
    below: Option<u64>,
}

impl Files {
    /// Gives each key that starts with `prefix` the version that it had at `unix_ms`, by adding a
    /// version or a delete marker. Each step of the iterator handles a page of keys, and yields those
    /// that it has changed. After a failure, call it again to continue.
    ///
    /// A key whose version of that time has been deleted stays as it is, and an error names it.
    pub fn rewind(
        &self,
        bucket: &str,
        prefix: &str,
        unix_ms: i64,
    ) -> impl Iterator<Item = Result<Vec<Rewound>>> {
        changes(self.rewind_with(bucket, prefix, unix_ms, RewindOptions::default()))
    }

    /// Like [`Files::rewind`], but changes nothing.
    pub fn plan_rewind(
        &self,
        bucket: &str,
        prefix: &str,
        unix_ms: i64,
    ) -> impl Iterator<Item = Result<Vec<Rewound>>> {
        let options = RewindOptions { dry_run: true, ..RewindOptions::default() };
        changes(self.rewind_with(bucket, prefix, unix_ms, options))
    }

    /// Like [`Files::rewind`], but with options. The pages name the keys whose versions are lost.
    pub fn rewind_with(
        &self,
        bucket: &str,
        prefix: &str,
        unix_ms: i64,
        options: RewindOptions,
    ) -> impl Iterator<Item = Result<RewindPage>> {
        let request = match options.dry_run {
            true => Request::new("GET", bucket, "PLANREWIND"),
            false => Request::new("PUT", bucket, "REWIND"),
        };
        let request = request
            .with("prefix", format_args!("/{prefix}"))
            .with("time", unix_ms)
            .with("acceptlost", options.accept_lost_versions);
        let mut next = Some(Position::default());
        std::iter::from_fn(move || {
            let Position { key, below } = next.take()?;
            let request =
                request.clone().with("from", format_args!("/{key}")).with_some("below", below);
            let page = self
                .call(&request, &[])
                .and_then(|mut reply| decode(&mut reply, "/Rewind").map_err(Error::Unknown));
            Some(page.and_then(|page: Page| {
                if page.lost.is_none() && options.dry_run && !options.accept_lost_versions {
                    return Err(Error::refused("IOException", OLD_NODE.into()));
                }
                next = page.next;
                let lost = page.lost.unwrap_or_default();
                Ok(RewindPage { changed: page.steps, lost, erased_prefix: page.erased_prefix })
            }))
        })
    }
}

fn changes(
    pages: impl Iterator<Item = Result<RewindPage>>,
) -> impl Iterator<Item = Result<Vec<Rewound>>> {
    pages.flat_map(|page| page.map_or_else(|error| vec![Err(error)], RewindPage::into_results))
}
