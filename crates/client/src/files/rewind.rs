//! Returns the objects of a bucket with versioning to an earlier time.

use serde::{Deserialize, Serialize};

use super::error::{Error, Result};
use super::request::Request;
use super::transport::{Files, decode};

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

#[derive(Deserialize)]
struct Page {
    steps: Vec<Rewound>,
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
    pub fn rewind(
        &self,
        bucket: &str,
        prefix: &str,
        unix_ms: i64,
    ) -> impl Iterator<Item = Result<Vec<Rewound>>> {
        self.rewind_pages(Request::new("PUT", bucket, "REWIND"), prefix, unix_ms)
    }

    /// Like [`Files::rewind`], but changes nothing.
    pub fn plan_rewind(
        &self,
        bucket: &str,
        prefix: &str,
        unix_ms: i64,
    ) -> impl Iterator<Item = Result<Vec<Rewound>>> {
        self.rewind_pages(Request::new("GET", bucket, "PLANREWIND"), prefix, unix_ms)
    }

    fn rewind_pages(
        &self,
        request: Request,
        prefix: &str,
        unix_ms: i64,
    ) -> impl Iterator<Item = Result<Vec<Rewound>>> {
        let request = request.with("prefix", format_args!("/{prefix}")).with("time", unix_ms);
        let mut next = Some(Position::default());
        std::iter::from_fn(move || {
            let Position { key, below } = next.take()?;
            let request =
                request.clone().with("from", format_args!("/{key}")).with_some("below", below);
            let page = self
                .call(&request, &[])
                .and_then(|mut reply| decode(&mut reply, "/Rewind").map_err(Error::Unknown));
            Some(page.map(|page: Page| {
                next = page.next;
                page.steps
            }))
        })
    }
}
