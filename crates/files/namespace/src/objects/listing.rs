//! Lists keys in S3's order. Each entry of a page is found by one search for the least key at or
//! after a bound, so the time does not depend on the size of the bucket. Files that follow each other
//! in one directory share a search.
//!
//! The keys in a directory `a` start with `a/`, and therefore follow `a-b` and `a.b`.

use std::cell::Cell;

use super::arrivals::latest_arrival;
use super::attributes::Object;
use super::keys::{
    ESCAPED, HISTORY, KEY_BYTES_MAX, MARKER, POLICY, escape, is_plain, past, unescape,
};
use super::requests::{Listing, ObjectAnswer, Selection};
use crate::error::{Result, ensure};
use crate::inode::Inode;
use crate::state::Namespace;
use crate::{schema, store};

pub(super) const PAGE_ENTRIES: usize = 1_000;
/// A page ends early once it has read this many rows.
const PAGE_ROWS: usize = 50_000;
/// A listing fails if it reads this many rows. Only entries that hold no key can cause that.
const ROWS_MAX: usize = 300_000;
/// The least name after all escaped names.
const PAST_ESCAPED: &str = "~s3\x7f";

impl Selection {
    pub(super) fn limit(&self) -> usize {
        usize::from(self.count).min(PAGE_ENTRIES)
    }

    /// The common prefix under which a key is listed, if any.
    pub(super) fn group<'a>(&self, key: &'a str) -> Option<&'a str> {
        if self.delimiter.is_empty() {
            return None;
        }
        let rest = key.strip_prefix(&self.prefix)?;
        Some(&key[..self.prefix.len() + rest.find(&self.delimiter)? + self.delimiter.len()])
    }

    fn lists_alone(&self, key: &str) -> bool {
        // Comparing with an empty `String` is slow, because `memcmp` touches its dangling pointer.
        (self.prefix.is_empty() || key.starts_with(&self.prefix)) && self.group(key).is_none()
    }

    /// The least key that can follow a key or its group.
    pub(super) fn bound_after(&self, key: &str) -> Option<String> {
        self.group(key).map_or_else(|| Some(format!("{key}\0")), past)
    }
}

/// A key relative to some directory, and its inode. A directory's key ends with a slash.
type Found = Option<(String, Inode)>;

/// A directory that a search is in.
struct Level {
    directory: Inode,
    /// The length of the directory's key.
    start: usize,
    /// The lower bound of the search in this directory, relative to the directory's key.
    bound: String,
}

pub(super) struct Search<'a> {
    names: &'a Namespace,
    rows: Cell<usize>,
    /// The id of the bucket, if it has no subdirectories besides hidden ones.
    flat_bucket: Option<u64>,
}

fn least(a: Found, b: Found) -> Found {
    a.into_iter().chain(b).min_by(|a, b| a.0.cmp(&b.0))
}

fn parent(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The key of a plain entry, unless it holds no keys.
fn keyed(name: &str, inode: Inode) -> Found {
    let key = || format!("{name}{}", if inode.is_directory() { "/" } else { "" });
    (is_plain(name) && inode.usage().files > 0).then(key).zip(Some(inode))
}

impl<'a> Search<'a> {
    pub(super) fn new(names: &'a Namespace, bucket: &Inode) -> Self {
        let hidden = [HISTORY, POLICY].into_iter().filter_map(|name| names.entry(bucket, name));
        let hidden: u64 = hidden.map(|it| it.usage().directories).sum();
        let flat_bucket = (bucket.usage().directories == 1 + hidden).then_some(bucket.id);
        Self { names, rows: Cell::new(0), flat_bucket }
    }

    /// The least key at or after `bound`, and its file.
    pub(super) fn first(&self, bucket: &Inode, bound: &str) -> Result<Found> {
        let found = self.seek(bucket, bound);
        let is_sure = self.rows.get() < ROWS_MAX;
        ensure!(
            is_sure,
            Other,
            "The listing passes too many directories without files; delete them"
        );
        Ok(found)
    }

    /// The keys that directly follow a key, for as long as they are plain files of one directory.
    fn run_after(
        &self,
        bucket: &Inode,
        key: &str,
    ) -> impl Iterator<Item = (String, Inode)> + use<'_, 'a> {
        let mut levels = self.follow(bucket, &format!("{key}\0"));
        let arrived_ms = latest_arrival(levels.iter().map(|level| &level.directory));
        let Level { directory, start, bound } = levels.pop().expect("the bucket is a level");
        let other =
            least(self.shorter_directory(&directory, &bound), self.escaped(&directory, &bound));
        let end = other.map(|(key, _)| key);
        let parent = key[..start].to_owned();
        // The key's own row is found too, because of its terminator.
        let rows = self.rows(&directory, &bound).skip_while(move |row| *row.name() < *bound);
        rows.map_while(move |row| {
            let name = row.name();
            let is_next = is_plain(name)
                && end.as_ref().is_none_or(|end| *name < **end)
                && parent.len() + name.len() <= KEY_BYTES_MAX;
            let file = is_next.then(|| row.value()).filter(|inode| !inode.is_directory())?;
            Some(([&parent, name].concat(), file.arriving_with(arrived_ms)))
        })
    }

    /// Whether a page must end, because it has read many rows.
    pub(super) fn has_read_enough(&self) -> bool {
        self.rows.get() > PAGE_ROWS
    }

    fn count_row(&self) -> bool {
        self.rows.update(|rows| rows + 1);
        self.rows.get() < ROWS_MAX
    }

    fn entry(&self, directory: &Inode, name: &str) -> Option<Inode> {
        self.count_row().then(|| self.names.entry(directory, name))?
    }

    fn rows(
        &self,
        directory: &Inode,
        start: &str,
    ) -> impl Iterator<Item = store::Found<'_, Inode>> + use<'_, 'a> {
        let rows = self.names.store.scan(schema::entries(directory.id), start.as_bytes());
        rows.take_while(|_| self.count_row())
    }

    /// The least key at or after `bound`. Keys can be too deep for recursion.
    fn seek(&self, bucket: &Inode, bound: &str) -> Found {
        let mut stack = self.follow(bucket, bound);
        let mut key = bound.to_owned();
        while let Some(level) = stack.last_mut() {
            let Some((rest, inode)) = self.next_in(level) else {
                stack.pop();
                continue;
            };
            key.replace_range(level.start.., &rest);
            level.bound = rest + "\0";
            match inode.is_directory() {
                _ if key.len() > KEY_BYTES_MAX => {}
                true => {
                    stack.push(Level { directory: inode, start: key.len(), bound: String::new() })
                }
                false => {
                    let arrived_ms = latest_arrival(stack.iter().map(|level| &level.directory));
                    return Some((key, inode.arriving_with(arrived_ms)));
                }
            }
        }
        None
    }

    /// The directories that a bound leads through.
    fn follow(&self, bucket: &Inode, bound: &str) -> Vec<Level> {
        let mut stack = Vec::new();
        let mut directory = bucket.clone();
        let mut start = 0;
        while let Some((name, _)) = bound[start..].split_once('/').filter(|it| is_plain(it.0))
            && let Some(child) = self.entry(&directory, name).filter(Inode::is_directory)
        {
            stack.push(Level { directory, start, bound: format!("{name}/\0") });
            directory = child;
            start += name.len() + 1;
        }
        stack.push(Level { directory, start, bound: bound[start..].to_owned() });
        stack
    }

    fn next_in(&self, Level { directory, start, bound }: &Level) -> Found {
        let marker =
            (*start > 0 && bound.is_empty()).then(|| self.entry(directory, MARKER)).flatten();
        let marker = marker.filter(|it| !it.is_directory()).map(|it| (String::new(), it));
        marker.or_else(|| least(self.plain(directory, bound), self.escaped(directory, bound)))
    }

    /// The plain entry with the least key at or after `bound`.
    fn plain(&self, directory: &Inode, bound: &str) -> Found {
        let mut best = self.shorter_directory(directory, bound);
        let before = self.rows(directory, bound).take_while(|row| row.name() < ESCAPED);
        let after = std::iter::once_with(|| self.rows(directory, bound.max(PAST_ESCAPED)));
        for row in before.chain(after.flatten()) {
            let name = row.name();
            if best.as_ref().is_some_and(|(key, _)| **key < *name) {
                break;
            }
            // A name that the bound extends by a zero byte is found too, because of its terminator.
            best = least(best, keyed(name, row.value()).filter(|(key, _)| **key >= *bound));
        }
        best
    }

    /// The first directory whose name is less than `bound`, but whose key is not.
    fn shorter_directory(&self, directory: &Inode, bound: &str) -> Found {
        if directory.usage().directories == 1 || Some(directory.id) == self.flat_bucket {
            return None;
        }
        let first = bound.split('/').next().unwrap_or_default();
        let ends = first.rmatch_indices(|it| it < '/').map(|(end, _)| end);
        let whole = (bound.len() == first.len() + 1).then_some(first.len());
        let names = whole.into_iter().chain(ends).map(|end| &bound[..end]);
        names
            .filter(|name| is_plain(name))
            .find_map(|name| keyed(name, self.entry(directory, name).filter(Inode::is_directory)?))
    }

    /// The escaped file with the least key at or after `bound`.
    fn escaped(&self, directory: &Inode, bound: &str) -> Found {
        let start = escape(bound);
        let rows = self.rows(directory, &start).take_while(|row| row.name().starts_with(ESCAPED));
        let mut files = rows.map(|row| row.into_named()).filter(|(_, inode)| !inode.is_directory());
        files.find_map(|(name, inode)| Some((unescape(&name)?, inode)))
    }
}

impl Namespace {
    pub(super) fn list_objects(
        &self,
        bucket: &Inode,
        selection: &Selection,
    ) -> Result<ObjectAnswer> {
        let search = Search::new(self, bucket);
        let mut entries: Listing<Object> = Vec::new();
        let mut bound =
            selection.bound_after(&selection.after).map(|it| it.max(selection.prefix.clone()));
        let has_more = loop {
            let found = bound.map(|bound| search.first(bucket, &bound)).transpose()?.flatten();
            let Some((key, inode)) = found.filter(|(key, _)| key.starts_with(&selection.prefix))
            else {
                break false;
            };
            let has_read_enough = search.has_read_enough() && !entries.is_empty();
            if entries.len() == selection.limit() || has_read_enough {
                break true;
            }
            if let Some(group) = selection.group(&key) {
                bound = past(group);
                entries.push((group.to_owned(), None));
                continue;
            }
            // Where each directory has one key, looking for a run would double the work.
            let has_sibling = entries.last().is_some_and(|(last, _)| parent(last) == parent(&key));
            let run = has_sibling.then(|| search.run_after(bucket, &key)).into_iter().flatten();
            entries.push((key, Object::listed(&inode)?));
            let run = run.take(selection.limit() - entries.len());
            let run = run.take_while(|(key, _)| selection.lists_alone(key));
            for (key, inode) in run {
                entries.push((key, Object::listed(&inode)?));
            }
            bound = entries.last().map(|(key, _)| format!("{key}\0"));
        };
        Ok(ObjectAnswer::Objects { entries, has_more })
    }
}
