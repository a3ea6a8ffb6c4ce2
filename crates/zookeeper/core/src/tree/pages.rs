//! Reads a subtree and its quotas in pages, for an export (`contracts::load::Read`).
//!
//! The tree has no history, so a subtree that needs several pages is walked twice. The first walk collects
//! the items, and both compute a hash. Every change modifies a Stat, so if the hashes are equal, the items
//! are a consistent copy of the state between the two walks.

use quorate_contracts::load::{Page, Read, Rest};
use quorate_contracts::{Malformed, WireFormat, WireReader, wire_format};

use super::load::{decode_item, encode_item};
use super::node::Kind;
use super::{Tree, quota};
use crate::command::Zxid;
use crate::import::ImportedTree;
use crate::path::is_below;

/// The position of a walk, from which the next page continues.
#[derive(Default)]
struct Cursor {
    /// 0 in the subtree, and 1 in its quotas.
    top: u8,
    /// The next znode, unless it is the top.
    next: Option<String>,
    hash: u64,
    /// The hash of the first walk, once that has ended.
    expected: Option<u64>,
}

wire_format!(struct Cursor { top, next, hash, expected });

impl Tree {
    /// The next page of an export. It has no ephemeral znodes.
    pub fn page(&self, Read { root, cursor, .. }: &Read) -> Page {
        if let Some(fence) = self.fence().filter(|it| is_below(root, it) || is_below(it, root)) {
            return Rest::Fenced(fence.into()).into();
        }
        let changed = || Rest::Changed("its znodes keep changing".into()).into();
        let mut at: Cursor = WireReader::new(cursor).get().unwrap_or_default();
        let mut page = Page { position: self.last_zxid.0 as u64, ..Page::default() };
        let mut cost = 0;
        for path in [root, &format!("{}{root}", quota::ROOT)].into_iter().skip(at.top.into()) {
            let top = if path == "/zookeeper" { None } else { self.nodes.find(path) };
            let mut next = match at.next.take().map(|it| self.nodes.find(&it)) {
                Some(None) => return changed(),
                Some(found) => found,
                None => top,
            };
            while let Some((slot, top)) = next.zip(top) {
                let node = self.nodes.node(slot);
                if cost >= Page::BYTES {
                    at.next = Some(node.path().into());
                    return Page { rest: Rest::More(at.encoded().into()), ..page };
                }
                cost += Page::VISIT_BYTES + node.path().len();
                next = self.nodes.next_below(slot, top);
                if matches!(node.kind(), Kind::Ephemeral(_)) {
                    continue;
                }
                at.hash = at.hash.rotate_left(1).wrapping_add(node.digest());
                if at.expected.is_none() {
                    let item = encode_item(node.path(), &self.copy_of(node));
                    cost += item.len();
                    page.items.push(item);
                }
            }
            at.top += 1;
        }
        match at.expected {
            None if !cursor.is_empty() => {
                let again = Cursor { expected: Some(at.hash), ..Cursor::default() };
                Page { rest: Rest::More(again.encoded().into()), ..page }
            }
            Some(expected) if expected != at.hash => changed(),
            _ => page,
        }
    }
}

impl ImportedTree {
    /// The subtree at `top` and its quotas, from the items of all pages.
    pub fn of_pages(all: Page, top: &str) -> Result<[Self; 2], Malformed> {
        let mut trees = [Self::default(), Self::default()];
        trees[0].last_zxid = Zxid(all.position as i64);
        for item in all.items {
            let (path, znode) = decode_item(&item)?;
            trees[usize::from(!is_below(path, top))].insert(path.into(), znode);
        }
        Ok(trees)
    }
}
