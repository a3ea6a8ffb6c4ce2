//! The trait that a Rust job implements, and the types passed to its methods.

use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use super::encoding::{Decode, Encode};
use crate::record::{self, BATCH_BYTES};
use crate::table::Table;

/// The result of user code. An error or a panic fails the attempt.
pub type Outcome = Result<(), Box<dyn std::error::Error>>;

/// A job with typed keys and values. Pass it to [`main`](crate::main).
///
/// A task can run more than once, so `map` and `reduce` should depend only on their input.
///
/// ```no_run
#[doc = include_str!("../../examples/wordcount.rs")]
/// ```
pub trait MapReduce: Sized {
    /// The key type. Each reducer receives its keys in ascending order. Use tuples and
    /// [`Reverse`](std::cmp::Reverse) to customize the order.
    type Key: Decode;

    /// The type of the values that a map emits.
    type Value: Decode;

    /// An optional function that merges two values for the same key inside the mapper. It must be
    /// associative and commutative.
    const COMBINE: Option<Combine<Self::Value>> = None;

    /// Processes one record of the input.
    fn map(&mut self, record: Record<'_>, out: &mut Emitter<'_, Self>) -> Outcome;

    /// Processes one key. Its values are streamed, so they need not fit into memory.
    fn reduce(
        &mut self,
        key: Self::Key,
        values: impl Iterator<Item = Self::Value>,
        out: &mut Output<'_>,
    ) -> Outcome;
}

type Combine<V> = fn(&mut V, V);

/// A line or record of the input.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Record<'a> {
    /// The URI of the file that contains the record.
    pub file: &'a str,
    /// The bytes before the first TAB if the job uses `--keyed`, and empty otherwise.
    pub key: &'a [u8],
    /// The rest of the record, without the line terminator.
    pub value: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns the value as text, replacing invalid UTF-8 with U+FFFD.
    pub fn text(&self) -> Cow<'a, str> {
        // Try strict validation first, because it is much faster than the lossy conversion.
        str::from_utf8(self.value)
            .map_or_else(|_| String::from_utf8_lossy(self.value), Cow::Borrowed)
    }
}

/// Collects the key-value pairs that the map function emits.
pub struct Emitter<'a, J: MapReduce> {
    output: Output<'a>,
    table: Table<J::Value>,
    key: Vec<u8>,
}

impl<'a, J: MapReduce> Emitter<'a, J> {
    pub(super) fn new(pipe: &'a mut dyn Write) -> Self {
        Self { output: Output::new(pipe), table: Table::new(), key: Vec::new() }
    }

    /// Emits a pair. The key may be borrowed, such as a `&str` for a `String`.
    #[inline]
    pub fn emit<K: Encode + ?Sized>(&mut self, key: &K, value: J::Value) -> Outcome
    where
        J::Key: Borrow<K>,
    {
        let key = key.borrow_or_encode(&mut self.key);
        let Some(combine) = J::COMBINE else { return self.output.send(key, &value) };
        self.table.add(key, value, combine);
        if self.table.is_full() { self.drain() } else { Ok(()) }
    }

    /// Adds to a counter, as [`Output::count`] does.
    pub fn count(&mut self, group: &'static str, name: &'static str, amount: i64) {
        self.output.count(group, name, amount);
    }

    fn drain(&mut self) -> Outcome {
        self.table.drain(|key, value| self.output.send(key, &value))
    }

    pub(super) fn finish(mut self) -> Outcome {
        self.drain()?;
        self.output.flush()
    }
}

/// Collects the output lines of the reduce function.
pub struct Output<'a> {
    pipe: &'a mut dyn Write,
    batch: Vec<u8>,
    scratch: Vec<u8>,
    counters: BTreeMap<(&'static str, &'static str), i64>,
    reported: Instant,
}

impl<'a> Output<'a> {
    pub(super) fn new(pipe: &'a mut dyn Write) -> Self {
        Self {
            pipe,
            batch: Vec::new(),
            scratch: Vec::new(),
            counters: BTreeMap::new(),
            reported: Instant::now(),
        }
    }

    /// Writes the line `key TAB value`.
    pub fn write(&mut self, key: impl Display, value: impl Display) -> Outcome {
        self.scratch.clear();
        write!(self.scratch, "{key}\t{value}")?;
        record::encode(&self.scratch, &[], &mut self.batch);
        self.flush_if_full()
    }

    /// Writes arbitrary bytes, followed by a newline.
    pub fn line(&mut self, bytes: impl AsRef<[u8]>) -> Outcome {
        self.send(bytes.as_ref(), &())
    }

    /// Adds to a counter. This also counts as activity, so it keeps a slow task from timing out.
    /// Commas in `group` and `name` are replaced with semicolons.
    pub fn count(&mut self, group: &'static str, name: &'static str, amount: i64) {
        *self.counters.entry((group, name)).or_default() += amount;
        if self.reported.elapsed() > Duration::from_millis(250) {
            self.report_counters();
        }
    }

    fn report_counters(&mut self) {
        self.reported = Instant::now();
        for ((group, name), amount) in std::mem::take(&mut self.counters) {
            let [group, name] = [group, name].map(|text| text.replace(',', ";"));
            // Ignore write errors: the task stops reading stderr only after the attempt has failed.
            let _ = writeln!(io::stderr(), "reporter:counter:{group},{name},{amount}");
        }
    }

    fn send(&mut self, key: &[u8], value: &impl Encode) -> Outcome {
        record::encode(key, value.borrow_or_encode(&mut self.scratch), &mut self.batch);
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> Outcome {
        if self.batch.len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> Outcome {
        self.report_counters();
        self.pipe.write_all(&self.batch)?;
        self.batch.clear();
        Ok(())
    }
}
