//! The headers and documents of object lock. The namespace enforces the locks.

use quorate_namespace::objects::{DefaultRetention, Lock, Period, Retention, RetentionMode};

use crate::dates;
use crate::error::{Result, ensure, error};
use crate::request::Request;
use crate::response::{Response, WithHeaders, document};
use crate::xml::Child::{Group, Text};
use crate::xml::{Element, malformed};

pub(crate) const MODE: &str = "x-amz-object-lock-mode";
pub(crate) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(crate) const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
const CONFIGURATION: &str = "ObjectLockConfiguration";
/// The longest default retention, as in Amazon S3.
const YEARS_MAX: u32 = 100;

pub(crate) fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

pub(crate) fn hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

fn parse_mode(text: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance]
        .into_iter()
        .find(|it| mode_name(*it) == text)
}

fn parse_hold(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|it| hold_name(*it) == text)
}

fn mode_in(parent: &Element) -> Result<RetentionMode> {
    parse_mode(parent.required("Mode")?)
        .ok_or_else(|| malformed("Mode must be GOVERNANCE or COMPLIANCE"))
}

fn retention(mode: RetentionMode, until: &str, unix_ms: i64) -> Result<Retention> {
    let until_ms = dates::parse_zoned(until)
        .ok_or_else(|| error!(InvalidArgument, "{until} is not a time"))?;
    ensure!(until_ms > unix_ms, InvalidArgument, "The retain until date must be in the future");
    Ok(Retention::new(mode, until_ms))
}

/// Whether a header is `true`.
pub(crate) fn flag(request: &Request, name: &str) -> Result<bool> {
    let text = request.header(name).unwrap_or("false").to_ascii_lowercase();
    text.parse().map_err(|_| error!(InvalidArgument, "{name} must be true or false"))
}

/// The lock that a write asks for.
pub(crate) fn of_request(request: &Request, unix_ms: i64) -> Result<Lock> {
    let retention = match (request.header(MODE).map(parse_mode), request.header(UNTIL)) {
        (None, None) => None,
        (Some(Some(mode)), Some(until)) => Some(retention(mode, until, unix_ms)?),
        _ => {
            return Err(error!(
                InvalidArgument,
                "A retention needs {MODE} of GOVERNANCE or COMPLIANCE, and {UNTIL}"
            ));
        }
    };
    let hold = |text| {
        parse_hold(text).ok_or_else(|| error!(InvalidArgument, "{LEGAL_HOLD} must be ON or OFF"))
    };
    Ok(Lock { retention, legal_hold: request.header(LEGAL_HOLD).map(hold).transpose()? })
}

pub(crate) fn add_headers(response: Response, lock: Lock) -> Response {
    response
        .with_some(MODE, lock.retention.map(|it| mode_name(it.mode)))
        .with_some(UNTIL, lock.retention.map(|it| dates::iso_exact(it.until_ms)))
        .with_some(LEGAL_HOLD, lock.legal_hold.map(hold_name))
}

/// An empty document removes the retention.
pub(crate) fn parse_retention(body: &[u8], unix_ms: i64) -> Result<Option<Retention>> {
    let root = Element::parse(body, "Retention")?;
    root.only(&[Text("Mode"), Text("RetainUntilDate")])?;
    let parse = || retention(mode_in(&root)?, root.required("RetainUntilDate")?, unix_ms);
    root.children.iter().any(|it| !it.text.is_empty()).then(parse).transpose()
}

pub(crate) fn retention_document(retention: Retention) -> Response {
    document("Retention", |xml| {
        xml.leaf("Mode", mode_name(retention.mode));
        xml.leaf("RetainUntilDate", dates::iso_exact(retention.until_ms));
    })
}

pub(crate) fn parse_legal_hold(body: &[u8]) -> Result<bool> {
    let root = Element::parse(body, "LegalHold")?;
    parse_hold(root.only(&[Text("Status")])?.required("Status")?)
        .ok_or_else(|| malformed("Status must be ON or OFF"))
}

pub(crate) fn parse_configuration(body: &[u8]) -> Result<Option<DefaultRetention>> {
    let root = Element::parse(body, CONFIGURATION)?;
    if root.only(&[Text("ObjectLockEnabled"), Group("Rule")])?.required("ObjectLockEnabled")?
        != "Enabled"
    {
        return Err(malformed(
            "ObjectLockEnabled must be Enabled; object lock cannot be turned off",
        ));
    }
    let Some(rule) = root.child("Rule") else { return Ok(None) };
    let default = rule.only(&[Group("DefaultRetention")])?.child("DefaultRetention");
    let default = default.ok_or_else(|| malformed("Rule lacks DefaultRetention"))?;
    let mode = mode_in(default.only(&["Mode", "Days", "Years"].map(Text))?)?;
    let within = |count: i64, most| u32::try_from(count).ok().filter(|it| (1..=most).contains(it));
    let period = match (default.number("Days")?, default.number("Years")?) {
        (Some(days), None) => within(days, 365 * YEARS_MAX).map(Period::Days),
        (None, Some(years)) => within(years, YEARS_MAX).map(Period::Years),
        _ => return Err(malformed("DefaultRetention needs either Days or Years")),
    };
    let period = period.ok_or_else(|| {
        error!(InvalidRetentionPeriod, "A default retention lasts from 1 day to {YEARS_MAX} years")
    })?;
    Ok(Some(DefaultRetention { mode, period }))
}

pub(crate) fn configuration_document(default: Option<DefaultRetention>) -> Response {
    document(CONFIGURATION, |xml| {
        xml.leaf("ObjectLockEnabled", "Enabled");
        let Some(DefaultRetention { mode, period }) = default else { return };
        xml.element("Rule", |xml| {
            xml.element("DefaultRetention", |xml| {
                xml.leaf("Mode", mode_name(mode));
                match period {
                    Period::Days(days) => xml.leaf("Days", days),
                    Period::Years(years) => xml.leaf("Years", years),
                }
            });
        });
    })
}
