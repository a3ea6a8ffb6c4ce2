//! Reads one application's part of a running group, in small pages, so that the group is never blocked for
//! long.
//!
//! All pages of a read come from one replica. Nothing is written to the log.

use bytes::Bytes;

use crate::wire_format;

/// Asks for a page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The subtree or the prefix.
    pub root: String,
    /// What is read.
    pub subject: Subject,
    /// From the last [`Rest::More`], or empty for the first page. Only the node itself sets it.
    pub cursor: Bytes,
}

/// What a read returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// One consistent state of the part.
    Items,
    /// One key outside the part whose history would be compacted if an import began or went on.
    LostByImport,
    /// The same for the end or the abort of an unfinished import.
    LostByEnd,
}

/// Some items, in the service's own encoding.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// The revision or zxid of the state. The last page's value applies to the whole read.
    pub position: u64,
    /// The items. The list may be empty although more pages follow.
    pub items: Vec<Bytes>,
    /// What follows.
    pub rest: Rest,
}

/// What follows a page.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Rest {
    /// The read is complete.
    #[default]
    Nothing,
    /// The page with this cursor.
    More(Bytes),
    /// The pages do not form a consistent state, for this reason. A new read may succeed.
    Changed(String),
    /// The import into this part is unfinished.
    Fenced(String),
}

wire_format!(struct Read { root, subject; cursor });
wire_format!(enum Subject { 1 => Items, 2 => LostByImport, 3 => LostByEnd });
wire_format!(struct Page { position, items, rest });
wire_format!(enum Rest { 0 => Nothing, 1 => More(cursor), 2 => Changed(cause), 3 => Fenced(root) });

impl Page {
    /// A page ends once it has cost this many bytes.
    pub const BYTES: usize = 256 << 10;
    /// The cost of looking at an item, besides its size.
    pub const VISIT_BYTES: usize = 256;
}

impl From<Rest> for Page {
    fn from(rest: Rest) -> Self {
        Self { rest, ..Self::default() }
    }
}
