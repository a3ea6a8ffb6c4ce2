//! The payloads of DUMP and FUNCTION DUMP. A payload consists of RDB data followed by the RDB
//! version and a checksum.

use super::input::Input;
use super::output::Output;
use super::{
    CHECKSUM, LIBRARY, Problem, VERSION_OF_7_4, VERSION_WRITTEN, expiring, is_known, values,
};
use crate::Dialect;
use crate::bounds::MemoryAllowance;
use crate::error::{Error, Result};
use crate::scripts::Libraries;
use crate::settings::Limits;
use crate::value::{Value, ValueRef};

const BAD_FORMAT: Error = Error::new("ERR Bad data format");
const BAD_FOOTER: Error = Error::new("ERR DUMP payload version or checksum are wrong");

/// Returns `None` if the payload would be larger than `bytes_max`.
pub(crate) fn from_value(value: ValueRef, bytes_max: usize) -> Option<Vec<u8>> {
    let mut out = Output::new(bytes_max);
    let kind = values::kind_of(value);
    values::write(value, out.byte(kind));
    let version = if kind == expiring::TABLE { VERSION_OF_7_4 } else { VERSION_WRITTEN };
    (!out.has_overflowed()).then(|| seal(out.bytes, version))
}

pub(crate) fn to_value(
    payload: &[u8],
    limits: Limits,
    room: MemoryAllowance,
    dialect: Dialect,
) -> Result<Value> {
    let (body, version) = unseal(payload, dialect).ok_or(BAD_FOOTER)?;
    let (&kind, mut body) = body.split_first().ok_or(BAD_FORMAT)?;
    let mut input = Input::within(&mut body, room.after(payload.len())?.bytes);
    match kind {
        _ if dialect >= Dialect::Redis74 => {}
        expiring::FIRST..=expiring::LISTPACK => {
            return Err(refusal(Problem::Unsupported("hash fields that expire"), room));
        }
        values::STREAM_4.. => return Err(BAD_FORMAT),
        _ => {}
    }
    let value = values::read(kind, version, &mut input, limits)
        .map_err(|problem| refusal(problem, room))?;
    if value.borrowed().is_exhausted() || !body.is_empty() { Err(BAD_FORMAT) } else { Ok(value) }
}

pub(crate) fn from_libraries(libraries: &Libraries) -> Vec<u8> {
    let mut out = Output::new(usize::MAX);
    out.libraries(libraries);
    seal(out.bytes, VERSION_WRITTEN)
}

/// Extracts the source code of each library from a payload.
pub(crate) fn to_libraries(
    payload: &[u8],
    mut room: MemoryAllowance,
    dialect: Dialect,
) -> Result<Vec<Vec<u8>>> {
    let mut body = unseal(payload, dialect).ok_or(BAD_FOOTER)?.0;
    let mut texts = Vec::new();
    while let Some(&kind) = body.split_off_first() {
        if kind != LIBRARY {
            return Err("ERR given type is not a function".into());
        }
        let text = Input::within(&mut body, room.bytes).string().map_err(|it| refusal(it, room))?;
        room = room.after(text.len())?;
        texts.push(text);
    }
    Ok(texts)
}

pub(super) fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.reserve_exact(size_of::<u16>() + size_of::<u64>());
    body.extend(version.to_le_bytes());
    body.extend(CHECKSUM.checksum(&body).to_le_bytes());
    body
}

/// Returns the body and the version.
fn unseal(payload: &[u8], dialect: Dialect) -> Option<(&[u8], u16)> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, version) = checked.split_last_chunk()?;
    let version = u16::from_le_bytes(*version);
    let is_readable =
        version <= VERSION_OF_7_4 || (dialect >= Dialect::Redis74 && is_known(version));
    (is_readable && CHECKSUM.checksum(checked) == u64::from_le_bytes(*checksum))
        .then_some((body, version))
}

fn refusal(problem: Problem, room: MemoryAllowance) -> Error {
    match problem {
        Problem::Module(_) | Problem::Unsupported(_) => {
            format!("ERR Bad data format: {problem}").into()
        }
        Problem::TooLarge => room.refusal(),
        _ => BAD_FORMAT,
    }
}
