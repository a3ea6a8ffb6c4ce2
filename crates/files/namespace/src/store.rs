//! Sorted tables with typed rows. All state lives here, so one digest and one snapshot format cover everything.

use std::marker::PhantomData;
use std::sync::Arc;

use quorate_contracts::{WireFormat, WireReader};
pub(crate) use quorate_storage::pages::hash;
use quorate_storage::pages::{Pool, Row, Totals};
use smallvec::SmallVec;

use crate::codec::{Ordered, encode_number};
use crate::hot_rows::HotRows;

pub(crate) const TABLES: usize = 20;
/// Later tables count towards the digest only if they have rows, so older checksums stay valid.
const FIRST_TABLES: usize = 16;
/// The table of directory entries. It is the only table whose rows are cached in `HotRows`.
const HOT_TABLE: usize = 0;

/// The key of a row with a value of type `V`, or a prefix of such keys.
pub(crate) struct Key<V> {
    table: usize,
    bytes: SmallVec<[u8; 64]>,
    value: PhantomData<V>,
}

impl<V> Key<V> {
    pub(crate) fn table(table: usize) -> Self {
        Self { table, bytes: SmallVec::new(), value: PhantomData }
    }

    pub(crate) fn number(mut self, number: u64) -> Self {
        let (buffer, length) = encode_number(number);
        // For a few bytes, this is faster than calling `memcpy`.
        buffer[..length].iter().for_each(|&byte| self.bytes.push(byte));
        self
    }

    pub(crate) fn bytes(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.bytes.extend_from_slice(bytes.as_ref());
        self
    }

    /// Appends a name, terminated by a zero byte. Names never contain zero bytes.
    pub(crate) fn name(mut self, name: &str) -> Self {
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.push(0);
        self
    }
}

/// A row found by a scan. It is decoded on demand.
pub(crate) struct Found<'a, V> {
    row: Row,
    prefix_bytes: usize,
    value: PhantomData<(&'a Store, V)>,
}

/// This empty `Drop` extends the borrow, so the compiler rejects writes while a row is held. Such a write
/// would have to copy the row's page.
impl<V> Drop for Found<'_, V> {
    fn drop(&mut self) {}
}

impl<V: WireFormat<Ordered>> Found<'_, V> {
    pub(crate) fn value(&self) -> V {
        stored(self.row.value())
    }

    /// The rest of the key after the scanned prefix.
    pub(crate) fn suffix(&self) -> &[u8] {
        &self.row.key()[self.prefix_bytes..]
    }

    /// The numbers at the start of the suffix.
    pub(crate) fn key<K: WireFormat<Ordered>>(&self) -> K {
        stored(self.suffix())
    }

    /// The name at the start of the suffix.
    pub(crate) fn name(&self) -> &str {
        let name = std::ffi::CStr::from_bytes_until_nul(self.suffix());
        let name = name.map_or(self.suffix(), |name| name.to_bytes());
        std::str::from_utf8(name).expect("names are stored as UTF-8")
    }

    pub(crate) fn into_named(self) -> (String, V) {
        (self.name().to_owned(), self.value())
    }

    pub(crate) fn number_after_name(&self) -> u64 {
        stored(&self.suffix()[self.name().len() + 1..])
    }
}

fn stored<V: WireFormat<Ordered>>(bytes: &[u8]) -> V {
    V::decode(&mut WireReader::from_slice(bytes))
        .expect("a row is read with the type that it was written with")
}

#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) pages: quorate_storage::pages::Store,
    hot: HotRows,
    /// A reusable buffer for encoding values.
    buffer: Vec<u8>,
}

impl Store {
    pub(crate) fn new(pool: Option<Arc<Pool>>) -> Self {
        Self {
            pages: quorate_storage::pages::Store::new(TABLES, pool),
            hot: HotRows::default(),
            buffer: Vec::new(),
        }
    }

    fn totals(&self) -> impl Iterator<Item = Totals> {
        (0..TABLES).map(|table| self.pages.totals(table))
    }

    pub(crate) fn get<V: WireFormat<Ordered>>(&self, key: &Key<V>) -> Option<V> {
        match (key.table == HOT_TABLE).then(|| self.hot.get(&key.bytes)).flatten() {
            Some(value) => Some(stored(value)),
            None => self.pages.get(key.table, &key.bytes, stored),
        }
    }

    pub(crate) fn put<V: WireFormat<Ordered>>(&mut self, key: &Key<V>, value: &V) {
        self.buffer.clear();
        value.append_to(&mut self.buffer);
        self.pages.put(key.table, &key.bytes, &self.buffer);
        self.forget_copy(key);
    }

    /// Like [`Self::put`], for a directory entry that will be read again soon.
    pub(crate) fn put_hot<V: WireFormat<Ordered>>(&mut self, key: &Key<V>, value: &V) {
        assert_eq!(key.table, HOT_TABLE);
        self.put(key, value);
        self.hot.insert(&key.bytes, &self.buffer);
    }

    fn forget_copy<V>(&mut self, key: &Key<V>) {
        if key.table == HOT_TABLE {
            self.hot.remove(&key.bytes);
        }
    }

    pub(crate) fn remove<V>(&mut self, key: &Key<V>) {
        self.pages.remove(key.table, &key.bytes);
        self.forget_copy(key);
    }

    pub(crate) fn take<V: WireFormat<Ordered>>(&mut self, key: &Key<V>) -> Option<V> {
        self.get(key).inspect(|_| self.remove(key))
    }

    /// Scans a key prefix, starting at `prefix` + `start`.
    pub(crate) fn scan<'a, V>(
        &'a self,
        prefix: Key<V>,
        start: &[u8],
    ) -> impl Iterator<Item = Found<'a, V>> + use<'a, V> {
        let length = prefix.bytes.len();
        let start = prefix.bytes(start);
        self.pages.rows(start.table, &start.bytes).map_while(move |row| {
            let is_within = row.key().starts_with(&start.bytes[..length]);
            is_within.then_some(Found { row, prefix_bytes: length, value: PhantomData })
        })
    }

    pub(crate) fn first<V>(&self, prefix: Key<V>) -> Option<Found<'_, V>> {
        self.scan(prefix, &[]).next()
    }

    /// Returns the total number of rows in the table that `key` belongs to.
    pub(crate) fn count<V>(&self, key: &Key<V>) -> u64 {
        self.pages.totals(key.table).rows
    }

    /// A hash of all tables, except the one given.
    pub(crate) fn digest(&self, except: Option<usize>) -> u64 {
        let tables = self.totals().enumerate().filter(|(at, _)| Some(*at) != except);
        let tables = tables.filter(|(at, table)| *at < FIRST_TABLES || table.rows > 0);
        tables.fold(0, |digest, (_, table)| hash(digest, &table.digest.to_le_bytes()))
    }

    /// The approximate size of the first tables. A row has six bytes of overhead, and pages add an
    /// eighth.
    pub(crate) fn memory_bytes(&self, tables: usize) -> u64 {
        let rows = self.totals().take(tables).map(|it| it.bytes + 6 * it.rows);
        rows.sum::<u64>() * 9 / 8
    }

    pub(crate) fn encoded_bytes(&self) -> u64 {
        self.totals().map(|table| table.bytes + 2 * table.rows).sum()
    }
}
