//! The payloads of DUMP and FUNCTION DUMP. A payload consists of RDB data followed by the RDB
//! version and a checksum.

use super::input::Input;
use super::output::Output;
use super::{CHECKSUM, LIBRARY, Problem, VERSION_MAX, VERSION_WRITTEN, values};
use crate::error::{Error, Result};
use crate::scripts::Libraries;
use crate::settings::Limits;
use crate::value::{Value, ValueRef};

const BAD_FORMAT: Error = Error::new("ERR Bad data format");
const BAD_FOOTER: Error = Error::new("ERR DUMP payload version or checksum are wrong");

pub(crate) fn from_value(value: ValueRef) -> Vec<u8> {
    let mut out = Output::default();
    values::write(value, out.byte(values::kind_of(value)));
    seal(out.0, VERSION_WRITTEN)
}

pub(crate) fn to_value(payload: &[u8], limits: Limits) -> Result<Value> {
    let (&kind, mut body) = unseal(payload).ok_or(BAD_FOOTER)?.split_first().ok_or(BAD_FORMAT)?;
    let value = values::read(kind, &mut Input::new(&mut body), limits)?;
    if value.borrowed().is_exhausted() || !body.is_empty() { Err(BAD_FORMAT) } else { Ok(value) }
}

pub(crate) fn from_libraries(libraries: &Libraries) -> Vec<u8> {
    let mut out = Output::default();
    out.libraries(libraries);
    seal(out.0, VERSION_WRITTEN)
}

/// Extracts the source code of each library from a payload.
pub(crate) fn to_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>> {
    let (mut body, mut texts) = (unseal(payload).ok_or(BAD_FOOTER)?, Vec::new());
    while let Some(&kind) = body.split_off_first() {
        if kind != LIBRARY {
            return Err("ERR given type is not a function".into());
        }
        texts.push(Input::new(&mut body).string()?);
    }
    Ok(texts)
}

pub(super) fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend(version.to_le_bytes());
    body.extend(CHECKSUM.checksum(&body).to_le_bytes());
    body
}

fn unseal(payload: &[u8]) -> Option<&[u8]> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, version) = checked.split_last_chunk()?;
    (u16::from_le_bytes(*version) <= VERSION_MAX
        && CHECKSUM.checksum(checked) == u64::from_le_bytes(*checksum))
    .then_some(body)
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        match problem {
            Problem::Module(_) | Problem::Unsupported(_) => {
                format!("ERR Bad data format: {problem}").into()
            }
            _ => BAD_FORMAT,
        }
    }
}
