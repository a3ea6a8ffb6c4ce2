//! The journal from which a database's changes can be undone.
//!
//! The before-image of an entry normally shares the entry's value, which is therefore copied when
//! it is first changed. A large value must not be copied. Its before-image is a placeholder, and
//! the value is *on loan*: it stays in use and records its own changes. The loan follows the value
//! through RENAME and MOVE. If the value is deleted or replaced, it is returned to the journal.

use std::ops::Range;

use hashbrown::HashMap;

use super::{Database, Deadline};
use crate::store::{Entry, Garbage, Images};
use crate::value::{Value, ValueRef};

/// Strings are saved in pages of this size.
const PAGE_BYTES: usize = 1024;

pub(super) struct Journal {
    /// The database's original index, or `None` if it replaces a flushed database.
    home: Option<usize>,
    entries: Images<Entry>,
    deadlines: Images<Deadline>,
    entry_bytes: usize,
    /// The loans, by the key that holds the value at present.
    loans: HashMap<Box<[u8]>, Loan>,
    returned: Vec<Returned>,
    /// The memory that the images, the loans and the returned values point to.
    bytes: usize,
    edits: u64,
}

/// Records the original location of a large value, and how to undo its changes.
pub(crate) struct Loan {
    db: usize,
    position: usize,
    /// Whether the value has been opened for modification.
    is_changed: bool,
    /// The original length and pages of a changed string. Collections keep their own journals.
    string: Option<(usize, Images<Box<[u8]>>)>,
}

/// A borrowed value that has been handed back.
pub(crate) struct Returned {
    loan: Loan,
    entry: Entry,
}

impl Returned {
    /// Undoes the value's changes, and puts it in the place of its placeholder.
    pub(crate) fn put_back(self, databases: &mut [Database]) {
        let Self { loan, mut entry } = self;
        if loan.is_changed {
            match (entry.value_mut(), loan.string) {
                (Value::String(bytes), Some((length, pages))) => undo_string(bytes, length, pages),
                (value, _) => value.undo(),
            }
        }
        let placeholder = databases[loan.db].entries.at_mut(loan.position);
        if entry.key() != placeholder.key() {
            entry = entry.renamed(placeholder.key());
        }
        placeholder.swap_values(&mut entry);
    }
}

fn undo_string(bytes: &mut Vec<u8>, length: usize, pages: Images<Box<[u8]>>) {
    bytes.resize(length, 0);
    bytes.shrink_to_fit();
    for (page, image) in pages.into_sorted() {
        bytes[page * PAGE_BYTES..][..image.len()].copy_from_slice(&image);
    }
}

/// Starting and ending a journal.
impl Database {
    pub(crate) fn is_recording(&self) -> bool {
        self.journal.is_some()
    }

    /// Whether the database is recording, and existed when the recording began.
    pub(crate) fn is_original(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.home.is_some())
    }

    #[cold]
    pub(crate) fn record(&mut self, home: Option<usize>) {
        self.hashes.record();
        self.journal = Some(Box::new(Journal {
            home,
            entries: Images::new(self.entries.len()),
            deadlines: Images::new(self.deadlines.len()),
            entry_bytes: self.entry_bytes,
            loans: HashMap::new(),
            returned: Vec::new(),
            bytes: 0,
            edits: 0,
        }));
    }

    pub(crate) fn keep_changes(&mut self, garbage: &Garbage) {
        let Some(journal) = self.journal.take() else { return };
        journal.returned.into_iter().for_each(|returned| garbage.discard(returned.entry));
        self.hashes.keep_changes();
        for (key, _) in journal.loans.iter().filter(|(_, loan)| loan.is_changed) {
            if let Some(position) = self.find(key) {
                self.entries.at_mut(position).value_mut().keep_changes();
            }
        }
    }

    /// Undoes all changes, and returns the database's original index. Large values are left as
    /// placeholders, because they may have moved to other databases. The caller must put back all
    /// `returned` values once every database has been undone.
    pub(crate) fn undo(&mut self, returned: &mut Vec<Returned>) -> Option<usize> {
        self.end_loans();
        let journal = self.journal.take()?;
        returned.extend(journal.returned);
        let home = journal.home?;
        self.entries.undo(journal.entries);
        self.deadlines.undo(journal.deadlines);
        self.hashes.undo();
        self.entry_bytes = journal.entry_bytes;
        Some(home)
    }

    /// Takes the values on loan out of a database that is about to be dropped.
    pub(crate) fn inherit_loans(&mut self, dropped: &mut Self) {
        dropped.end_loans();
        if let (Some(journal), Some(old)) = (&mut self.journal, dropped.journal.take()) {
            journal.returned.extend(old.returned);
            journal.bytes += old.bytes;
        }
    }

    pub(crate) fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| {
            let tables = journal.entries.bytes() + journal.deadlines.bytes();
            journal.bytes + tables + self.hashes.journal_bytes() + journal.loans.allocation_size()
        })
    }

    /// A number that grows with each change while the database is recording.
    pub(crate) fn edits(&self) -> u64 {
        self.journal.as_ref().map_or(0, |journal| journal.edits)
    }

    /// Returns all values on loan, and leaves placeholders behind.
    fn end_loans(&mut self) {
        let Some(journal) = &mut self.journal else { return };
        for (key, loan) in journal.loans.drain() {
            let Some(position) = self.entries.find(&key) else { continue };
            let mut entry = self.entries.at(position).placeholder();
            self.entries.at_mut(position).swap_values(&mut entry);
            journal.bytes += entry.memory();
            journal.returned.push(Returned { loan, entry });
        }
    }
}

/// Recording. Each of these functions does nothing unless the database has a journal.
impl Database {
    /// Must be called before the entry at `position` is added, changed, moved or removed.
    #[inline]
    pub(super) fn save_entry(&mut self, position: usize) {
        if let Some(journal) = &mut self.journal {
            journal.save_entry(position, self.entries.items().get(position));
        }
    }

    /// Must be called before the deadline in `slot` is changed, moved or removed.
    #[inline]
    pub(super) fn save_deadline(&mut self, slot: usize) {
        if let Some(journal) = &mut self.journal {
            journal.deadlines.save(slot, || self.deadlines[slot]);
        }
    }

    /// Must be called with each value that has been removed or replaced.
    #[inline]
    pub(super) fn save_removed(&mut self, entry: &Entry) {
        if let Some(journal) = &mut self.journal
            && let Some(loan) = journal.loans.remove(entry.key())
        {
            journal.bytes += entry.memory();
            journal.returned.push(Returned { loan, entry: entry.clone() });
        }
    }

    /// Must be called before a value is changed in place. Returns the size of the value's journal,
    /// which the caller passes to [`count_value_journal`](Self::count_value_journal) afterwards.
    #[inline]
    pub(crate) fn record_value(&mut self, position: usize) -> usize {
        self.save_entry(position);
        let Some(journal) = &mut self.journal else { return 0 };
        let entry = self.entries.at_mut(position);
        if let Some(loan) = journal.loans.get_mut(entry.key())
            && !std::mem::replace(&mut loan.is_changed, true)
        {
            match entry.value_mut() {
                Value::String(bytes) => {
                    loan.string = Some((bytes.len(), Images::new(bytes.len().div_ceil(PAGE_BYTES))))
                }
                value => value.record(),
            }
        }
        entry.value().journal_bytes()
    }

    #[inline]
    pub(crate) fn count_value_journal(&mut self, position: usize, bytes_before: usize) {
        if let Some(journal) = &mut self.journal {
            let bytes = self.entries.at(position).value().journal_bytes();
            journal.bytes = (journal.bytes + bytes).saturating_sub(bytes_before);
        }
    }

    /// Must be called after [`record_value`](Self::record_value), before these parts of a string
    /// are overwritten or removed.
    pub(crate) fn save_pages(
        &mut self,
        position: usize,
        parts: impl Iterator<Item = Range<usize>>,
    ) {
        let Some(journal) = &mut self.journal else { return };
        let entry = self.entries.at(position);
        let saved = journal.loans.get_mut(entry.key()).and_then(|loan| loan.string.as_mut());
        let (Some((length, pages)), ValueRef::String(bytes)) = (saved, entry.value()) else {
            return;
        };
        for part in parts.filter(|part| part.start < *length) {
            for page in part.start / PAGE_BYTES..part.end.min(*length).div_ceil(PAGE_BYTES) {
                pages.save(page, || {
                    journal.bytes += PAGE_BYTES;
                    bytes[page * PAGE_BYTES..(*length).min((page + 1) * PAGE_BYTES)].into()
                });
            }
        }
    }

    /// Takes the loan of a value that is about to move to another key.
    pub(crate) fn take_loan(&mut self, position: usize) -> Option<Loan> {
        self.save_entry(position);
        self.journal.as_mut()?.loans.remove(self.entries.at(position).key())
    }

    /// Continues a loan under the key that the value has moved to.
    pub(crate) fn continue_loan(&mut self, key: &[u8], loan: Option<Loan>) {
        if let (Some(journal), Some(loan)) = (&mut self.journal, loan) {
            journal.loans.insert(key.into(), loan);
        }
    }
}

impl Journal {
    fn save_entry(&mut self, position: usize, entry: Option<&Entry>) {
        self.edits += 1;
        let (Some(db), Some(entry)) = (self.home, entry) else { return };
        self.entries.save(position, || {
            if !entry.can_record() {
                self.bytes += entry.memory();
                return entry.clone();
            }
            let loan = Loan { db, position, is_changed: false, string: None };
            self.loans.insert(entry.key().into(), loan);
            self.bytes += 2 * entry.key().len();
            entry.placeholder()
        });
    }
}
