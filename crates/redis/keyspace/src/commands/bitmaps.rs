//! Commands that treat a string as an array of bits. Bit 0 is the most significant bit of the first byte.

mod bitfield;
mod field;

use std::ops::Range;

use crate::args::{Keyword, index_range, integer, is};
use crate::command::Access::{Overwrite, Read, ReadUpdate};
use crate::command::flag::{DENY_OOM, FAST};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::value::Value;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("getbit", 3, bitfield::getbit).key(1, Read).flags(FAST),
    write("setbit", 4, bitfield::setbit).key(1, ReadUpdate).flags(DENY_OOM),
    read("bitfield_ro", -2, bitfield::bitfield_ro).key(1, Read).flags(FAST),
    write("bitfield", -2, bitfield::bitfield).key(1, ReadUpdate).flags(DENY_OOM),
    read("bitcount", -2, bitcount).key(1, Read),
    read("bitpos", -3, bitpos).key(1, Read),
    write("bitop", -4, bitop).key(2, Overwrite).keys(3, -1, Read).flags(DENY_OOM),
];

fn bitcount(view: View, args: Args, reply: &mut Reply) -> Result {
    if view.keyspace.speaks_7_4() {
        // The range is checked even if the key is missing.
        if args.len() == 3 { Err(Error::SYNTAX) } else { Span::parse(&args[2..]) }?;
    }
    let count = match (view.string(args[1])?, &args[2..]) {
        (None, _) => 0,
        (_, [_]) => return Err(Error::SYNTAX),
        (Some(bytes), range) => match Span::parse(range)? {
            Span { start, stop, .. } if stop < start && start < 0 => 0,
            span => count_ones(bytes, span.bits(bytes)),
        },
    };
    reply.count(count);
    Ok(())
}

fn bitpos(view: View, args: Args, reply: &mut Reply) -> Result {
    let wanted = match integer(args[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    if view.keyspace.speaks_7_4() {
        Span::parse(&args[3..])?;
    }
    let position = match view.string(args[1])? {
        None => (!wanted).then_some(0),
        Some(bytes) => {
            let bits = Span::parse(&args[3..])?.bits(bytes);
            // Without an explicit end, the string is treated as padded with zeros.
            let padding = (!wanted && args.len() < 5 && !bits.is_empty()).then_some(bits.end);
            find_bit(bytes, bits, wanted).or(padding)
        }
    };
    reply.integer(position.map_or(-1, |position| position as i64));
    Ok(())
}

fn bitop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let view = context.view();
    let destination = args[2];
    let keys = &args[3..];
    let lengths =
        keys.iter().filter_map(|key| Some(view.database().get(key)?.value().as_string()?.len()));
    view.keyspace.room().check(lengths.max().unwrap_or(0))?;
    let result = match Keyword::new(args[1]).as_str() {
        "and" => combine(view, keys, |a, b| a & b)?,
        "or" => combine(view, keys, |a, b| a | b)?,
        "xor" => combine(view, keys, |a, b| a ^ b)?,
        "not" if keys.len() == 1 => {
            view.string(keys[0])?.unwrap_or_default().iter().map(|byte| !byte).collect()
        }
        "not" => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        _ => return Err(Error::SYNTAX),
    };
    reply.count(result.len());
    if result.is_empty() {
        context.delete(destination);
    } else {
        context.store(destination, Value::String(result), Class::String, "set");
    }
    Ok(())
}

/// Combines the strings at `keys` byte by byte, padding shorter strings with zeros.
fn combine(view: View, keys: Args, operation: impl Fn(u8, u8) -> u8) -> Result<Vec<u8>> {
    let mut result = view.string(keys[0])?.unwrap_or_default().to_vec();
    for key in &keys[1..] {
        let source = view.string(key)?.unwrap_or_default();
        result.reserve_exact(source.len().saturating_sub(result.len()));
        result.resize(result.len().max(source.len()), 0);
        result.iter_mut().zip(source).for_each(|(byte, &other)| *byte = operation(*byte, other));
        result[source.len()..].iter_mut().for_each(|byte| *byte = operation(*byte, 0));
    }
    Ok(result)
}

/// `[start [stop [BYTE|BIT]]]`
struct Span {
    start: i64,
    stop: i64,
    unit_bits: usize,
}

impl Span {
    fn parse(args: Args) -> Result<Self> {
        let number = |at: usize, default| args.get(at).map_or(Ok(default), |arg| integer(arg));
        let unit_bits = match args.get(2..).unwrap_or_default() {
            [] => 8,
            [unit] if is(unit, "byte") => 8,
            [unit] if is(unit, "bit") => 1,
            _ => return Err(Error::SYNTAX),
        };
        Ok(Self { start: number(0, 0)?, stop: number(1, -1)?, unit_bits })
    }

    fn bits(&self, bytes: &[u8]) -> Range<usize> {
        let units = bytes.len() * 8 / self.unit_bits;
        // As in GETRANGE, an end position before the start of the string is clamped to the start.
        let range = index_range(self.start, self.stop.max(-(units as i64)), units);
        range.start * self.unit_bits..range.end * self.unit_bits
    }
}

fn count_ones(bytes: &[u8], bits: Range<usize>) -> usize {
    let (head, words, tail) = split_words(bytes, bits);
    let in_words: usize =
        words.iter().map(|&word| u64::from_ne_bytes(word).count_ones() as usize).sum();
    in_words + head.chain(tail).filter(|&at| bit(bytes, at)).count()
}

fn find_bit(bytes: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let (head, words, tail) = split_words(bytes, bits);
    let search = |mut bits: Range<usize>| bits.find(|&at| bit(bytes, at) == wanted);
    search(head.clone()).or_else(|| {
        let unwanted = [if wanted { 0 } else { u8::MAX }; 8];
        let skipped = words.iter().take_while(|&&word| word == unwanted).count();
        search(head.end + 64 * skipped..tail.end)
    })
}

/// Splits a range into leading bits, whole 64-bit words, and trailing bits.
fn split_words(bytes: &[u8], bits: Range<usize>) -> (Range<usize>, &[[u8; 8]], Range<usize>) {
    let aligned = bits.start.next_multiple_of(8).min(bits.end);
    let (words, _) = bytes[aligned / 8..bits.end / 8].as_chunks();
    (bits.start..aligned, words, aligned + 64 * words.len()..bits.end)
}

fn bit(bytes: &[u8], at: usize) -> bool {
    bytes[at / 8] & (0x80 >> (at % 8)) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scanning_by_words_agrees_with_scanning_by_bits() {
        let bytes = [[0x5a].as_slice(), &[0; 10], &[0x10], &[0xff; 10], &[0xf7]].concat();
        for bits in
            (0..=bytes.len() * 8).flat_map(|end| (0..=end).step_by(3).map(move |start| start..end))
        {
            assert_eq!(
                count_ones(&bytes, bits.clone()),
                bits.clone().filter(|&at| bit(&bytes, at)).count()
            );
            for wanted in [false, true] {
                assert_eq!(
                    find_bit(&bytes, bits.clone(), wanted),
                    bits.clone().find(|&at| bit(&bytes, at) == wanted)
                );
            }
        }
    }
}
