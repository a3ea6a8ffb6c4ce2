//! The search functions of the `string` library. `stdlib.lua` uses `search` to implement `gmatch`
//! and the remaining forms of `gsub`.

use std::ops::Range;

use mlua::{Error, MultiValue, Result, Value};

use super::native::{Call, Library};
use super::pattern::{Capture, Pattern};

/// A pattern without these characters matches only itself.
const SPECIAL: &[u8] = b"^$*+?.([%-";

/// Selects the values that a search returns besides the captures. The full text of the match is
/// returned only if the pattern has no captures.
#[derive(PartialEq)]
enum Wanted {
    Bounds,
    Text,
    Both,
}

pub(super) fn install(library: &Library) -> Result<()> {
    library.define("find", find)?;
    library.define("match", |call| first_match(call, start(call)?, Wanted::Text))?;
    library.define("gsub", gsub)
}

/// Returns the bounds of a match, followed by the results of `string.match`. A search that starts
/// past the end of the text never matches.
pub(super) fn search(call: &Call) -> Result<MultiValue> {
    let from = (call.integer(2)? - 1) as usize;
    first_match(call, from, Wanted::Both)
}

fn find(call: &Call) -> Result<MultiValue> {
    let from = start(call)?;
    let text = call.string(0)?;
    let needle = call.string(1)?;
    let text = text.as_bytes();
    let needle = needle.as_bytes();
    let plain = !matches!(call.given(3), None | Some(Value::Boolean(false)));
    if !plain && needle.iter().any(|byte| SPECIAL.contains(byte)) {
        return first_match(call, from, Wanted::Bounds);
    }
    let offset = memchr::memmem::find(&text[from..], &needle);
    call.run.spend_bytes(needle.len() + offset.unwrap_or(text.len() - from))?;
    Ok(offset
        .map_or_else(no_match, |offset| bounds(&(from + offset..from + offset + needle.len()))))
}

/// `gsub` with a string as the replacement.
fn gsub(call: &Call) -> Result<(Value, i64)> {
    let text = call.string(0)?;
    let pattern = call.string(1)?;
    let template = call.string(2)?;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let template = template.as_bytes();
    let mut pattern = Pattern::compile(&pattern, call.run)?;
    let limit = call.integer_or(3, i64::MAX)?.min(if pattern.anchored { 1 } else { i64::MAX });
    let mut out = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < limit
        && let Some(whole) = pattern.find(&text, from)?
    {
        out.extend_from_slice(&text[copied..whole.start]);
        copied = whole.end;
        from = whole.end.max(whole.start + 1);
        count += 1;
        expand(call, &template, &text, whole, &pattern.captures, &mut out)?;
        call.run.check_buffer(out.len())?;
    }
    out.extend_from_slice(&text[copied..]);
    Ok((call.new_string(&out)?, count))
}

fn expand(
    call: &Call,
    mut template: &[u8],
    text: &[u8],
    whole: Range<usize>,
    captures: &[Capture],
    out: &mut Vec<u8>,
) -> Result<()> {
    call.run.spend(1 + template.len())?;
    while let Some(&byte) = template.split_off_first() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        match template.split_off_first().copied().unwrap_or(0) {
            b'0' => call.run.append(out, &text[whole.clone()])?,
            b'1' if captures.is_empty() => call.run.append(out, &text[whole.clone()])?,
            digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                Some(Capture { range, is_position: true }) => {
                    out.extend((range.start + 1).to_string().bytes())
                }
                Some(capture) => call.run.append(out, &text[capture.range.clone()])?,
                None => return Err(Error::runtime("invalid capture index")),
            },
            escaped => out.push(escaped),
        }
    }
    Ok(())
}

/// Returns the start offset given by the third argument. A negative value counts from the end of
/// the string.
fn start(call: &Call) -> Result<usize> {
    let length = call.string(0)?.as_bytes().len() as i64;
    let position = call.integer_or(2, 1)?;
    Ok((if position < 0 { length + position } else { position - 1 }).clamp(0, length) as usize)
}

/// Finds the first match of the pattern (the second argument) in the text (the first argument).
fn first_match(call: &Call, from: usize, wanted: Wanted) -> Result<MultiValue> {
    let text = call.string(0)?;
    let pattern = call.string(1)?;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let mut pattern = Pattern::compile(&pattern, call.run)?;
    let Some(whole) = pattern.find(&text, from)? else { return Ok(no_match()) };
    let mut results = if wanted == Wanted::Text { MultiValue::new() } else { bounds(&whole) };
    if wanted != Wanted::Bounds && pattern.captures.is_empty() {
        results.push_back(call.new_string(&text[whole])?);
    }
    for Capture { range, is_position } in pattern.captures {
        let position = Value::Number((range.start + 1) as f64);
        results.push_back(if is_position { position } else { call.new_string(&text[range])? });
    }
    Ok(results)
}

fn bounds(range: &Range<usize>) -> MultiValue {
    [range.start + 1, range.end].into_iter().map(|at| Value::Number(at as f64)).collect()
}

fn no_match() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}
