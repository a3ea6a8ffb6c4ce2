//! A small cache of recently written rows. Each edit reads all directories on its path several times, so the
//! cache saves most searches in the table.

use crate::store::hash;

const SLOTS: usize = 1_024;
const ROW_BYTES_MAX: usize = 256;

#[derive(Clone, Default, Debug)]
pub(crate) struct HotRows {
    slots: Vec<Slot>,
}

#[derive(Clone, Default, Debug)]
struct Slot {
    /// `None` if the slot is empty.
    key_bytes: Option<usize>,
    /// The key and the value.
    row: Vec<u8>,
}

fn slot_of(key: &[u8]) -> usize {
    hash(0, key) as usize % SLOTS
}

impl HotRows {
    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let slot = self.slots.get(slot_of(key)).filter(|it| it.key_bytes == Some(key.len()))?;
        slot.row.strip_prefix(key)
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        if key.len() + value.len() <= ROW_BYTES_MAX {
            self.slots.resize_with(SLOTS, Slot::default);
            let slot = &mut self.slots[slot_of(key)];
            slot.key_bytes = Some(key.len());
            key.clone_into(&mut slot.row);
            slot.row.extend_from_slice(value);
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if self.get(key).is_some() {
            self.slots[slot_of(key)].key_bytes = None;
        }
    }
}
