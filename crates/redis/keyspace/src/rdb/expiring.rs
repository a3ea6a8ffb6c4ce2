//! A hash whose fields have deadlines. Redis and Valkey encode it differently.

use super::input::Input;
use super::output::Output;
use super::{Problem, Result, VERSION_OF_VALKEY, listpack, require};
use crate::number::parse_integer;
use crate::settings::Limits;
use crate::types::Hash;

/// In Redis, the first two types come from release candidates of 7.4.
pub(super) const FIRST: u8 = 22;
pub(super) const TABLE: u8 = 24;
pub(super) const LISTPACK: u8 = 25;
const VALKEY_TABLE: u8 = 22;

/// A field, its value and its deadline.
type Field = (Vec<u8>, Vec<u8>, Option<i64>);

/// Each deadline is written as its distance from the earliest plus one, and a missing one as zero.
pub(super) fn write(hash: &Hash, first_ms: i64, out: &mut Output) {
    out.time_ms(first_ms);
    out.count(hash.len());
    for (field, value) in hash.iter() {
        out.length(hash.deadline(field).map_or(0, |at_ms| at_ms.abs_diff(first_ms) + 1));
        out.string(field);
        out.string(value);
    }
}

pub(super) fn read(kind: u8, version: u16, input: &mut Input, limits: Limits) -> Result<Hash> {
    let fields = match (kind, version == VERSION_OF_VALKEY) {
        (VALKEY_TABLE, true) => input.counted(|input| {
            Ok((input.string()?, input.string()?, Some(input.time_ms()?).filter(|it| *it != -1)))
        })?,
        (TABLE, false) => read_table(input)?,
        (LISTPACK, false) => read_listpack(input)?,
        (_, true) => return Err(Problem::Damaged("unknown kind of value")),
        _ => return Err(Problem::Unsupported("hashes from release candidates of Redis 7.4")),
    };
    input.charge(Hash::deadline_bytes(b"", fields.iter().map(|it| &it.0[..])))?;
    let mut hash = Hash::default();
    for (field, value, at_ms) in fields {
        require(hash.insert(&field, &value, limits), "a repeated field")?;
        require(at_ms.is_none_or(|it| it >= 0), "a field's deadline is negative")?;
        hash.set_deadline(&field, at_ms.map(|it| it.min(Hash::DEADLINE_MAX_MS)));
    }
    Ok(hash)
}

fn read_table(input: &mut Input) -> Result<Vec<Field>> {
    let first_ms = input.time_ms()?;
    input.counted(|input| {
        let at_ms = input.length()?.checked_sub(1).map(|it| first_ms.saturating_add_unsigned(it));
        Ok((input.string()?, input.string()?, at_ms))
    })
}

fn read_listpack(input: &mut Input) -> Result<Vec<Field>> {
    let _first_ms = input.time_ms()?;
    let items = listpack::read(input)?;
    let (triples, []) = items.as_chunks() else {
        return Err(Problem::Damaged("an incomplete field"));
    };
    let parse = |[field, value, time]: &[Vec<u8>; 3]| {
        let at_ms = parse_integer(time).ok_or(Problem::Damaged("a deadline is not a number"))?;
        Ok((field.clone(), value.clone(), Some(at_ms).filter(|it| *it != 0)))
    };
    triples.iter().map(parse).collect()
}
