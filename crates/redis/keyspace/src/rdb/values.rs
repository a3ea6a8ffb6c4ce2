//! Reads and writes the value of one key. The reader supports every encoding. The writer uses only
//! the plain encodings, which Redis compacts when it loads them.

use super::compact::{intset, ziplist, zipmap};
use super::input::Input;
use super::output::Output;
use super::{Items, Problem, Result, VERSION_OF_VALKEY, expiring, listpack, require, streams};
use crate::number::parse_double;
use crate::settings::Limits;
use crate::types::{Hash, List, Set, SortedSet};
use crate::value::{Value, ValueRef};

const STRING: u8 = 0;
const LIST: u8 = 1;
const SET: u8 = 2;
const SORTED_SET_TEXT: u8 = 3;
const HASH: u8 = 4;
const SORTED_SET: u8 = 5;
const MODULE_1: u8 = 6;
pub(super) const MODULE_2: u8 = 7;
const HASH_ZIPMAP: u8 = 9;
const LIST_ZIPLIST: u8 = 10;
const SET_INTSET: u8 = 11;
const SORTED_SET_ZIPLIST: u8 = 12;
const HASH_ZIPLIST: u8 = 13;
const LIST_OF_ZIPLISTS: u8 = 14;
const STREAM_1: u8 = 15;
const HASH_LISTPACK: u8 = 16;
const SORTED_SET_LISTPACK: u8 = 17;
const LIST_OF_NODES: u8 = 18;
pub(super) const STREAM_2: u8 = 19;
const SET_LISTPACK: u8 = 20;
pub(super) const STREAM_3: u8 = 21;
pub(super) const STREAM_4: u8 = 26;
pub(super) const STREAM_5: u8 = 27;
const ARRAY: u8 = 28;

/// The kinds of node in `LIST_OF_NODES`.
const ONE_ITEM: u64 = 1;
const LISTPACK: u64 = 2;

pub(super) fn kind_of(value: ValueRef) -> u8 {
    match value {
        ValueRef::String(_) => STRING,
        ValueRef::List(_) => LIST,
        ValueRef::Set(_) => SET,
        ValueRef::Hash(hash) if hash.first_deadline().is_some() => expiring::TABLE,
        ValueRef::Hash(_) => HASH,
        ValueRef::SortedSet(_) => SORTED_SET,
        ValueRef::Stream(_) => STREAM_2,
    }
}

pub(super) fn write(value: ValueRef, out: &mut Output) {
    match value {
        ValueRef::String(text) => out.string(text),
        ValueRef::List(list) => write_items(list.len(), list.iter(), out),
        ValueRef::Set(set) => write_items(set.len(), set.iter(), out),
        ValueRef::Hash(hash) => match hash.first_deadline() {
            Some(first_ms) => expiring::write(hash, first_ms, out),
            None => write_items(hash.len(), hash.iter().flat_map(<[_; 2]>::from), out),
        },
        ValueRef::SortedSet(set) => write_scored(set, out),
        ValueRef::Stream(stream) => streams::write(stream, out),
    }
}

fn write_items(count: usize, items: impl Iterator<Item: AsRef<[u8]>>, out: &mut Output) {
    out.count(count);
    items.for_each(|item| out.string(item.as_ref()));
}

fn write_scored(set: &SortedSet, out: &mut Output) {
    out.count(set.len());
    for (member, score) in set.iter() {
        out.string(member);
        out.bytes(&score.to_le_bytes());
    }
}

/// Reads a value of the given kind and RDB version. The result may be an empty collection.
pub(super) fn read(kind: u8, version: u16, input: &mut Input, limits: Limits) -> Result<Value> {
    match kind {
        STRING => input.string().map(Value::String),
        LIST | LIST_ZIPLIST | LIST_OF_ZIPLISTS | LIST_OF_NODES => Ok(list(&items(kind, input)?)),
        SET | SET_INTSET | SET_LISTPACK => set(&items(kind, input)?, limits),
        HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK => hash(&items(kind, input)?, limits),
        SORTED_SET | SORTED_SET_TEXT | SORTED_SET_ZIPLIST | SORTED_SET_LISTPACK => {
            sorted_set(&scored(kind, input)?, limits)
        }
        STREAM_1 | STREAM_2 | STREAM_3 => streams::read(kind, input, limits).map(Value::from),
        MODULE_1 | MODULE_2 => Err(Problem::Module(input.module_name()?)),
        expiring::FIRST..=expiring::LISTPACK => {
            expiring::read(kind, version, input, limits).map(Value::from)
        }
        _ if version == VERSION_OF_VALKEY => Err(Problem::Damaged("unknown kind of value")),
        STREAM_4 | STREAM_5 => streams::read(kind, input, limits).map(Value::from),
        ARRAY => Err(Problem::Unsupported("arrays")),
        _ => Err(Problem::Damaged("unknown kind of value")),
    }
}

fn items(kind: u8, input: &mut Input) -> Result<Items> {
    let flatten = |parts: Vec<Items>| parts.into_iter().flatten().collect();
    match kind {
        LIST | SET => input.counted(Input::string),
        HASH => {
            input.counted(|input| Ok([input.string()?, input.string()?])).map(Vec::into_flattened)
        }
        LIST_OF_ZIPLISTS => input.counted(|input| items(LIST_ZIPLIST, input)).map(flatten),
        LIST_OF_NODES => input.counted(list_node).map(flatten),
        SET_INTSET => input.compact(intset, "invalid intset"),
        HASH_ZIPMAP => input.compact(zipmap, "invalid zipmap"),
        LIST_ZIPLIST | HASH_ZIPLIST | SORTED_SET_ZIPLIST => {
            input.compact(ziplist, "invalid ziplist")
        }
        _ => listpack::read(input),
    }
}

fn list_node(input: &mut Input) -> Result<Items> {
    match input.length()? {
        ONE_ITEM => Ok(vec![input.string()?]),
        LISTPACK => listpack::read(input),
        _ => Err(Problem::Damaged("unknown kind of list node")),
    }
}

fn scored(kind: u8, input: &mut Input) -> Result<Vec<(Vec<u8>, f64)>> {
    let parse =
        |[member, score]: &[Vec<u8>; 2]| (member.clone(), parse_double(score).unwrap_or(f64::NAN));
    match kind {
        SORTED_SET => {
            input.counted(|input| Ok((input.string()?, f64::from_le_bytes(input.array()?))))
        }
        SORTED_SET_TEXT => input.counted(|input| Ok((input.string()?, input.text_score()?))),
        _ => Ok(pairs(&items(kind, input)?)?.iter().map(parse).collect()),
    }
}

fn pairs(items: &Items) -> Result<&[[Vec<u8>; 2]]> {
    let (pairs, rest) = items.as_chunks();
    require(rest.is_empty(), "an odd number of items").map(|()| pairs)
}

fn list(items: &Items) -> Value {
    let mut list = List::default();
    items.iter().for_each(|item| list.push_back(item));
    list.into()
}

fn set(items: &Items, limits: Limits) -> Result<Value> {
    let mut set = Set::default();
    require(items.iter().all(|member| set.insert(member, limits)), "a repeated member")?;
    Ok(set.into())
}

fn hash(items: &Items, limits: Limits) -> Result<Value> {
    let mut hash = Hash::default();
    require(
        pairs(items)?.iter().all(|[field, value]| hash.insert(field, value, limits)),
        "a repeated field",
    )?;
    Ok(hash.into())
}

fn sorted_set(members: &[(Vec<u8>, f64)], limits: Limits) -> Result<Value> {
    let mut set = SortedSet::default();
    for (member, score) in members {
        require(!score.is_nan(), "a score is not a number")?;
        set.insert(member, *score, limits);
    }
    require(set.len() == members.len(), "a repeated member")?;
    Ok(set.into())
}
