//! Names with deadlines, in the order of their deadlines. A database keeps the keys of its hashes
//! with expiring fields in a schedule.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The memory charged for one name, apart from its bytes.
pub(crate) const SCHEDULED_BYTES: usize = 112;

type Name = Rc<[u8]>;

/// A name is live up to and including the millisecond of its deadline.
#[derive(Default)]
pub(crate) struct Schedule {
    by_name: BTreeMap<Name, i64>,
    by_time: BTreeSet<(i64, Name)>,
    memory: usize,
    /// The original deadline of each name that has changed since [`record`](Self::record).
    journal: Option<BTreeMap<Name, Option<i64>>>,
}

impl Schedule {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<i64> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn first(&self) -> Option<(i64, &[u8])> {
        self.by_time.first().map(|(at_ms, name)| (*at_ms, &**name))
    }

    /// Sets or clears a deadline.
    pub(crate) fn set(&mut self, name: &[u8], at_ms: Option<i64>) {
        if self.get(name) == at_ms {
            return;
        }
        let (name, old_ms) = match self.by_name.remove_entry(name) {
            Some((name, old_ms)) => (name, Some(old_ms)),
            None => (name.into(), None),
        };
        if let Some(journal) = &mut self.journal {
            journal.entry(name.clone()).or_insert(old_ms);
        }
        if let Some(old_ms) = old_ms {
            self.memory -= SCHEDULED_BYTES + name.len();
            self.by_time.remove(&(old_ms, name.clone()));
        }
        if let Some(at_ms) = at_ms {
            self.memory += SCHEDULED_BYTES + name.len();
            self.by_time.insert((at_ms, name.clone()));
            self.by_name.insert(name, at_ms);
        }
    }

    pub(crate) fn record(&mut self) {
        self.journal = Some(BTreeMap::new());
    }

    pub(crate) fn keep_changes(&mut self) {
        self.journal = None;
    }

    pub(crate) fn undo(&mut self) {
        for (name, at_ms) in self.journal.take().unwrap_or_default() {
            self.set(&name, at_ms);
        }
    }

    pub(crate) fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| journal.len() * SCHEDULED_BYTES)
    }
}
