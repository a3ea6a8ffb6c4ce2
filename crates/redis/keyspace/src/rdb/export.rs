//! Writes an RDB file in slices. Users, settings and scripts are omitted, because the format cannot
//! store them.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::rc::Rc;

use crc::{Digest, Table};

use super::file::{DATABASE_SIZES, DEADLINE_MS, END, SELECT};
use super::output::Output;
use super::{CHECKSUM, VERSION_OF_7_4, VERSION_WRITTEN, values};
use crate::Keyspace;
use crate::store::{Chunks, Deadline, Entry};

const SLICE_BYTES: usize = 64 << 10;

/// A point-in-time view of the keys and function libraries. It shares them with the keyspace as a snapshot
/// does, so the keyspace can change while the file is written.
pub struct Export {
    out: Output,
    databases: VecDeque<Frozen>,
    /// Present until the end of the file has been written.
    checksum: Option<Digest<'static, u64, Table<16>>>,
}

/// The unwritten part of a database.
struct Frozen {
    /// The index and the number of keys, until they are written.
    header: Option<(usize, usize)>,
    chunks: VecDeque<Rc<Vec<Entry>>>,
    /// How many entries of the first chunk have been written.
    written: usize,
    deadlines: Chunks<Deadline>,
}

impl Export {
    /// Begins to export the present state.
    pub fn of(keyspace: &Keyspace) -> Self {
        let mut export = Self::keys_of(keyspace);
        export.out.bytes(&header(version_for(keyspace)));
        export.out.libraries(&keyspace.scripts.libraries);
        Self { checksum: Some(CHECKSUM.digest()), ..export }
    }

    /// Exports only the keys, without the start and the end of a file.
    pub(super) fn keys_of(keyspace: &Keyspace) -> Self {
        let used = keyspace.databases.iter().enumerate().filter(|(_, it)| it.len() > 0);
        let databases = used.map(|(db, database)| {
            let (entries, deadlines) = database.freeze();
            let header = Some((db, database.len()));
            let chunks = entries.into_chunks().into();
            Frozen { header, chunks, written: 0, deadlines }
        });
        Self { out: Output::new(usize::MAX), databases: databases.collect(), checksum: None }
    }
}

pub(super) fn header(version: u16) -> Vec<u8> {
    format!("REDIS{version:04}").into_bytes()
}

/// The oldest version that can hold the keyspace.
pub(super) fn version_for(keyspace: &Keyspace) -> u16 {
    let has_field_deadlines = keyspace.databases.iter().any(|it| it.expiring_hashes().len() > 0);
    if has_field_deadlines { VERSION_OF_7_4 } else { VERSION_WRITTEN }
}

/// A slice ends with the first value that fills 64 KiB.
impl Iterator for Export {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while self.out.bytes.len() < SLICE_BYTES
            && let Some(database) = self.databases.front_mut()
        {
            if database.write_key(&mut self.out).is_none() {
                self.databases.pop_front();
            }
        }
        let mut slice = std::mem::take(&mut self.out.bytes);
        let Some(mut checksum) = self.checksum.take() else {
            return Some(slice).filter(|slice| !slice.is_empty());
        };
        slice.extend(self.databases.is_empty().then_some(END));
        checksum.update(&slice);
        match self.databases.is_empty() {
            true => slice.extend(checksum.finalize().to_le_bytes()),
            false => self.checksum = Some(checksum),
        }
        Some(slice)
    }
}

impl Frozen {
    /// Returns `None` if no key is left.
    fn write_key(&mut self, out: &mut Output) -> Option<()> {
        if let Some((db, keys)) = self.header.take() {
            out.byte(SELECT).count(db);
            out.byte(DATABASE_SIZES).count(keys);
            out.count(self.deadlines.len());
        }
        while self.chunks.pop_front_if(|chunk| chunk.len() == self.written).is_some() {
            self.written = 0;
        }
        let entry = &self.chunks.front()?[self.written];
        self.written += 1;
        if let Some(slot) = entry.deadline_slot() {
            out.byte(DEADLINE_MS).time_ms(self.deadlines[slot].at_ms);
        }
        out.byte(values::kind_of(entry.value())).string(entry.key());
        values::write(entry.value(), out);
        Some(())
    }
}

/// Writes all keys and function libraries as an RDB file.
pub fn write(keyspace: &Keyspace, target: &mut dyn Write) -> io::Result<()> {
    Export::of(keyspace).try_for_each(|slice| target.write_all(&slice))
}
