//! Reads a prefix in pages, for an export, and looks for the history that an import would delete
//! (`contracts::load::Read`). All pages of an export show the revision of the first.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_contracts::load::{Page, Read, Rest, Subject};
use quorate_contracts::{Malformed, WireFormat, WireReader, wire_format};

use super::index::Order;
use super::unfinished::Work;
use super::version::decode;
use super::{LEASE_TTL_MIN, Store, StoreBuilder, VersionId};
use crate::{KeyRange, LeaseId, Revision, prefix_end};

/// The maximum number of version chains that one page checks for earlier values.
const CHAINS_MAX: u32 = 4_096;

struct Cursor {
    revision: i64,
    next: Bytes,
}

/// A version in the encoding of `version`, and the TTL of its lease.
struct Item {
    key_bytes: u32,
    data: Bytes,
    ttl: Option<i64>,
}

wire_format!(struct Cursor { revision, next });
wire_format!(struct Item { key_bytes, data, ttl });

impl Store {
    /// The next page of a read.
    pub fn page(&self, Read { root, subject, cursor }: &Read) -> Page {
        let compacts = match (subject, self.fence()) {
            (Subject::Items, _) => return self.page_of_keys(root.as_bytes(), cursor),
            (_, Some(fence)) => fence == root,
            (Subject::LostByImport, None) => self.first_keys(root.as_bytes(), 1).is_empty(),
            (Subject::LostByEnd, None) => false,
        };
        if compacts { self.page_of_history(root.as_bytes(), cursor) } else { Page::default() }
    }

    fn page_of_keys(&self, prefix: &[u8], cursor: &Bytes) -> Page {
        let end = prefix_end(prefix);
        if self.is_fenced(KeyRange::of(prefix, &end)) {
            return Rest::Fenced(self.load.root.clone()).into();
        }
        let first = |_| Cursor { revision: self.revision().0, next: prefix.to_vec().into() };
        let Cursor { revision, next } = WireReader::new(cursor).get().unwrap_or_else(first);
        let at = Some(Revision(revision));
        if self.mvcc.check_readable(at).is_err() {
            return Rest::Changed("its revision keeps being compacted".into()).into();
        }
        let mut page = Page { position: revision as u64, ..Page::default() };
        let mut cost = 0;
        self.mvcc.scan(KeyRange::of(&next, &end), at, Order::Ascending, |newest, id| {
            if cost >= Page::BYTES {
                let next = self.mvcc.versions.key(newest).to_vec().into();
                page.rest = Rest::More(Cursor { revision, next }.encoded().into());
                return ControlFlow::Break(());
            }
            cost += Page::VISIT_BYTES;
            if let Some(id) = id {
                cost += self.mvcc.versions.size(id) + self.mvcc.versions.read_cost(id);
                page.items.push(self.item(id, id != newest).encoded().into());
            }
            ControlFlow::Continue(())
        });
        page
    }

    /// Builds the item for a version. Leases have no history, so the TTL of a lease that has ended since
    /// the export's revision is unknown. It gets the minimum TTL, because its keys would otherwise never
    /// expire.
    fn item(&self, id: VersionId, is_replaced: bool) -> Item {
        let encoded = self.mvcc.read(id);
        let lease = encoded.decode().lease;
        let work = self.unfinished.as_ref().map(|it| &it.0.work);
        let is_ending = matches!(work, Some(Work::EndLease { lease: it, .. }) if *it == lease);
        let has_ended = lease != LeaseId::NONE && (is_replaced || is_ending);
        let ttl = match self.lease(lease) {
            Some(found) => Some(found.ttl),
            None if has_ended => Some(LEASE_TTL_MIN),
            None => None,
        };
        Item { key_bytes: encoded.key_bytes, data: encoded.data.into_owned().into(), ttl }
    }

    /// Searches for a key outside `prefix` with an earlier value that a compaction would delete. It checks
    /// only keys with several versions, and stops at the first match.
    fn page_of_history(&self, prefix: &[u8], cursor: &Bytes) -> Page {
        let first: u32 = WireReader::new(cursor).get().unwrap_or(0);
        let chains = self.mvcc.versions.keys_replaced_after(self.compacted(), first as usize);
        let has_more = chains.len() > CHAINS_MAX as usize;
        match chains.take(CHAINS_MAX as usize).flatten().find(|key| !key.starts_with(prefix)) {
            Some(key) => Page { items: vec![key.to_vec().into()], ..Page::default() },
            None if has_more => Rest::More((first + CHAINS_MAX).encoded().into()).into(),
            None => Page::default(),
        }
    }

    /// Builds a store from the items of all pages, at their revision. It has no history.
    pub fn of_pages(all: Page) -> Result<Self, Malformed> {
        let mut builder = StoreBuilder::default();
        builder.compacted(Revision(all.position as i64));
        let mut leases = BTreeMap::new();
        for item in all.items {
            let Item { key_bytes, data, ttl } = WireReader::new(&item).get()?;
            let version = decode(&data, key_bytes as usize).ok_or(Malformed("a key's version"))?;
            builder.version(&version);
            if let Some(ttl) = ttl {
                leases.entry(version.lease).or_insert(ttl);
            }
        }
        leases.into_iter().for_each(|(id, ttl)| builder.lease(id, ttl));
        Ok(builder.finish())
    }
}
