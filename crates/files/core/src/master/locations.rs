//! An index of all replicas by chunk id, with 8 bytes per replica. The cost of looking up one chunk does not
//! depend on the number of chunkservers.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_namespace::ChunkId;

use crate::heartbeat::Holding;

const PAGE_IDS: u64 = 64;
const LENGTH_BITS: u32 = 27;
const SLOT_BITS: u32 = 30;

/// Identifies one session of one chunkserver. When the session ends, all its rows are obsolete at once, and
/// the sweep removes them later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Slot(u32);

impl Slot {
    pub(super) fn next(self) -> Self {
        Self(self.0 % ((1 << SLOT_BITS) - 1) + 1)
    }
}

/// One replica, packed into bit fields. From the highest bit down: the chunk's position in its page, the
/// slot, the `growing` flag and the length.
#[derive(Clone, Copy)]
struct Row(u64);

impl Row {
    fn key(chunk: ChunkId, slot: Slot) -> u64 {
        (chunk.0 % PAGE_IDS) << SLOT_BITS | u64::from(slot.0)
    }

    fn new(key: u64, Holding { length, growing }: Holding) -> Self {
        let length = length.min((1 << LENGTH_BITS) - 1);
        Self((key << 1 | u64::from(growing)) << LENGTH_BITS | u64::from(length))
    }

    fn own_key(self) -> u64 {
        self.0 >> (LENGTH_BITS + 1)
    }

    fn place(self) -> u64 {
        self.own_key() >> SLOT_BITS
    }

    fn slot(self) -> Slot {
        Slot((self.own_key() % (1 << SLOT_BITS)) as u32)
    }

    fn holding(self) -> Holding {
        Holding {
            length: (self.0 % (1 << LENGTH_BITS)) as u32,
            growing: self.0 >> LENGTH_BITS & 1 == 1,
        }
    }
}

/// Pages of sorted rows.
#[derive(Default)]
pub(super) struct Locations(BTreeMap<u64, Vec<Row>>);

impl Locations {
    pub(super) fn of(&self, chunk: ChunkId) -> impl Iterator<Item = (Slot, Holding)> {
        let page = self.0.get(&(chunk.0 / PAGE_IDS)).map_or(&[][..], Vec::as_slice);
        let place = chunk.0 % PAGE_IDS;
        let rows = page[page.partition_point(|row| row.place() < place)..].iter();
        rows.take_while(move |row| row.place() == place).map(|row| (row.slot(), row.holding()))
    }

    /// Adds, updates or removes a replica. Returns whether it was listed before.
    pub(super) fn set(&mut self, chunk: ChunkId, slot: Slot, holding: Option<Holding>) -> bool {
        let number = chunk.0 / PAGE_IDS;
        let key = Row::key(chunk, slot);
        let page = self.0.entry(number).or_default();
        let found = page.binary_search_by_key(&key, |row| row.own_key());
        match (found, holding.map(|holding| Row::new(key, holding))) {
            (Ok(at), Some(row)) => page[at] = row,
            (Ok(at), None) => _ = page.remove(at),
            (Err(at), Some(row)) => {
                if page.len() == page.capacity() {
                    page.reserve_exact(4 + page.len() / 8);
                }
                page.insert(at, row);
            }
            (Err(_), None) => {}
        }
        if page.is_empty() {
            self.0.remove(&number);
        }
        found.is_ok()
    }

    /// Every replica of the chunks from `first` on, in the order of the chunks.
    pub(super) fn starting_at(&self, first: ChunkId) -> impl Iterator<Item = (ChunkId, Slot)> {
        let rows = self.0.range(first.0 / PAGE_IDS..).flat_map(|(number, page)| {
            page.iter().map(move |row| (ChunkId(number * PAGE_IDS + row.place()), row.slot()))
        });
        rows.skip_while(move |(chunk, _)| *chunk < first)
    }

    /// Removes the rows of ended sessions from the pages that hold some chunks.
    pub(super) fn purge(&mut self, chunks: Range<ChunkId>, is_current: impl Fn(Slot) -> bool) {
        let pages = chunks.start.0 / PAGE_IDS..=chunks.end.0 / PAGE_IDS;
        let is_emptied = |_: &u64, page: &mut Vec<Row>| {
            page.retain(|row| is_current(row.slot()));
            page.shrink_to(page.len() + page.len() / 4);
            page.is_empty()
        };
        self.0.extract_if(pages, is_emptied).for_each(drop);
    }

    /// The approximate memory of the table. This visits every page.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.0.values().map(|page| 64 + 8 * page.capacity() as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;
    use crate::config::CHUNK_BYTES_MAX;

    #[test]
    fn the_table_behaves_like_a_map() {
        let mut table = Locations::default();
        let mut model = BTreeMap::new();
        let mut random = Random::new(1);
        for _ in 0..3_000 {
            let chunk = ChunkId(random.below(200));
            let slot = Slot(random.below(5) as u32);
            let length = CHUNK_BYTES_MAX >> random.below(30);
            let holding = Holding { length, growing: random.chance_ppm(500_000) };
            let new = random.chance_ppm(600_000).then_some(holding);
            assert_eq!(table.set(chunk, slot, new), model.remove(&(chunk, slot)).is_some());
            model.extend(new.map(|holding| ((chunk, slot), holding)));
        }
        table.purge(ChunkId(0)..ChunkId(200), |slot| slot != Slot(2));
        model.retain(|(_, slot), _| *slot != Slot(2));
        let rows = (0..200)
            .map(ChunkId)
            .flat_map(|id| table.of(id).map(move |(slot, it)| ((id, slot), it)));
        assert_eq!(rows.collect::<BTreeMap<_, _>>(), model);
        let later = model.keys().copied().filter(|(chunk, _)| chunk.0 >= 70);
        assert!(table.starting_at(ChunkId(70)).eq(later));
    }
}
