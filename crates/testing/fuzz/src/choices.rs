//! Turns an input into numbers, names and decisions.
//!
//! Most choices consume one byte, so a small mutation of the input causes a small change in the commands.
//! Values come from small sets, so that commands often refer to the same ids and names. An exhausted input
//! yields zeros, which select the simplest alternative.

use bytes::Bytes;
use quorate_contracts::{NodeId, Random};

const SEEDED_INPUT_BYTES: usize = 8 << 10;

/// The limits of the integer types, and their neighbours.
const EXTREMES: [u64; 12] = [
    0,
    255,
    65_535,
    65_536,
    i32::MAX as u64,
    1 << 31,
    u32::MAX as u64,
    1 << 40,
    i64::MAX as u64,
    1 << 63,
    u64::MAX - 1,
    u64::MAX,
];

/// Generates the input for a seed.
pub fn input_of_seed(seed: u64) -> Vec<u8> {
    let mut random = Random::new(seed);
    (0..SEEDED_INPUT_BYTES / 8).flat_map(|_| random.next_u64().to_le_bytes()).collect()
}

/// The unread part of an input.
#[derive(Clone)]
pub(crate) struct Choices<'a> {
    input: &'a [u8],
    clock_ms: i64,
    /// The results of [`Self::kind`] for the command that is being drawn.
    pub(crate) kinds: Vec<&'static str>,
}

impl<'a> Choices<'a> {
    pub(crate) fn new(input: &'a [u8]) -> Self {
        Self { input, clock_ms: 1_800_000_000_000, kinds: Vec::new() }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.input.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        self.input.split_off_first().copied().unwrap_or(0)
    }

    /// A number below both `bound` and 256, or 0 if the bound is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound.max(1)
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == count - 1
    }

    pub(crate) fn flag(&mut self) -> bool {
        self.one_in(2)
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// One of the first 256 items, if there are any.
    pub(crate) fn any<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items = Vec::from_iter(items.into_iter().take(256));
        let at = self.below(items.len());
        items.into_iter().nth(at)
    }

    /// Chooses a kind of command by its weight. The tests require every kind to take effect.
    pub(crate) fn kind(&mut self, kinds: &[(&'static str, usize)]) -> &'static str {
        let mut rest = self.below(kinds.iter().map(|(_, weight)| weight).sum());
        for &(kind, weight) in kinds {
            if rest < weight {
                self.kinds.push(kind);
                return kind;
            }
            rest -= weight;
        }
        unreachable!("the number is below the sum of the weights")
    }

    pub(crate) fn option<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| draw(self))
    }

    pub(crate) fn rarely<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.one_in(8).then(|| draw(self))
    }

    /// Up to `count_max` items, and possibly none.
    pub(crate) fn list<T, C: FromIterator<T>>(
        &mut self,
        count_max: usize,
        mut draw: impl FnMut(&mut Self) -> T,
    ) -> C {
        (0..self.below(count_max + 1)).map(|_| draw(self)).collect()
    }

    /// A small number, or an extreme one.
    pub(crate) fn number(&mut self) -> u64 {
        match self.byte() {
            byte @ ..192 => u64::from(byte % 6),
            byte => EXTREMES[usize::from(byte) % EXTREMES.len()],
        }
    }

    /// Usually `expected`, and otherwise a neighbour or any other number.
    pub(crate) fn near(&mut self, expected: u64) -> u64 {
        match self.below(24) {
            21 => expected.wrapping_sub(1),
            22 => expected.wrapping_add(1),
            23 => self.number(),
            _ => expected,
        }
    }

    /// The time of a clock that usually advances, and sometimes goes back or is absurd.
    pub(crate) fn unix_ms(&mut self) -> i64 {
        match self.byte() {
            byte @ ..232 => self.clock_ms += 1 << (byte % 18),
            232..244 => self.clock_ms -= 60_000,
            _ => return self.number() as i64,
        }
        self.clock_ms
    }

    pub(crate) fn node(&mut self) -> NodeId {
        NodeId(self.pick(&[1, 2, 3, 4, 5, 1, 2, 3, 4, 5, 1, 2, 3, 0, 128, u64::MAX]))
    }

    /// Usually one of the `usual` names, and otherwise an empty, long or strange one.
    pub(crate) fn name(&mut self, usual: &[&str]) -> String {
        if !self.one_in(12) {
            return self.pick(usual).into();
        }
        match self.below(3) {
            0 => self.pick(&["", ".", "..", "/", "a/", "\0", " ", "a:b", "\u{10ffff}"]).into(),
            1 => "n".repeat(self.pick(&[64, 100, 101, 255, 256, 257, 1_024, 5_000])),
            // With or without the one-byte prefix, truncating at any byte offset splits a two-byte character.
            _ => self.pick(&["", "n"]).to_owned() + &"é".repeat(self.pick(&[1, 127, 300, 2_100])),
        }
    }

    pub(crate) fn text(&mut self) -> String {
        self.name(&["a", "b", "c"])
    }

    /// A value that is usually short.
    pub(crate) fn data(&mut self) -> Bytes {
        let byte = self.byte();
        let length = match byte {
            ..240 => usize::from(byte % 12),
            240..254 => 40 * usize::from(byte - 239),
            254 => 17_000,
            255 => 66_000,
        };
        vec![byte; length].into()
    }
}
