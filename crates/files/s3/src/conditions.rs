//! Conditional headers and ranges (RFC 9110, 13 and 14).

use quorate_namespace::objects::{Condition, Object, Span};

use crate::dates;
use crate::error::{Result, ensure, error};
use crate::request::Request;

/// The ETags in a header, without their quotes.
pub(crate) fn etags(list: &str) -> Vec<String> {
    list.split(',')
        .map(|etag| etag.trim().trim_start_matches("W/").trim_matches('"').to_owned())
        .collect()
}

fn listed(request: &Request, name: &str) -> Option<Vec<String>> {
    let values =
        request.headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes()));
    request.headers.contains_key(name).then(|| values.flat_map(|it| etags(&it)).collect())
}

pub(crate) fn modified_at(text: &str) -> Result<Condition> {
    let unix_ms = dates::parse_http(text).or_else(|| dates::parse_iso(text));
    unix_ms
        .map(|it| Condition::ModifiedSecond(it / 1_000))
        .ok_or_else(|| error!(InvalidArgument, "{text} is not a time"))
}

/// The conditions on the object that a request replaces or deletes.
pub(crate) fn of_write(request: &Request) -> Result<Vec<Condition>> {
    let conditions = [
        listed(request, "if-match").map(Condition::Matches),
        listed(request, "if-none-match").map(Condition::MatchesNone),
        request.header_number("x-amz-if-match-size")?.map(Condition::Length),
        request.header("x-amz-if-match-last-modified-time").map(modified_at).transpose()?,
    ];
    Ok(conditions.into_iter().flatten().collect())
}

/// Checks the conditions whose headers start with `prefix`, and returns whether the client lacks
/// this version of the object.
pub(crate) fn is_modified(request: &Request, prefix: &str, object: &Object) -> Result<bool> {
    let matches = |name| {
        listed(request, &format!("{prefix}{name}")).map(|it| Condition::Matches(it).holds(object))
    };
    let is_newer = |name| {
        Some(
            object.modified_ms / 1_000
                > dates::parse_http(request.header(&format!("{prefix}{name}"))?)? / 1_000,
        )
    };
    let holds = matches("if-match").or(is_newer("if-unmodified-since").map(|it| !it));
    ensure!(
        holds != Some(false),
        PreconditionFailed,
        "At least one of the preconditions did not hold"
    );
    Ok(matches("if-none-match").map(|it| !it).or(is_newer("if-modified-since")) != Some(false))
}

/// Whether `If-Range` allows a partial response.
pub(crate) fn allows_range(request: &Request, object: &Object) -> bool {
    let holds =
        |text| modified_at(text).unwrap_or_else(|_| Condition::Matches(etags(text))).holds(object);
    request.header("if-range").is_none_or(holds)
}

/// Parses a single range. HTTP requires that a server ignores any other.
pub(crate) fn parse_range(text: &str) -> Option<Span> {
    let (offset, last): (u64, u64) = match text.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => return length.parse().ok().map(Span::Last),
        (first, "") => (first.parse().ok()?, u64::MAX),
        (first, last) => (first.parse().ok()?, last.parse().ok()?),
    };
    Some(Span::From { offset, length: last.checked_sub(offset)?.saturating_add(1) })
}
