//! The conditions of a policy's statements. A condition on a fact that a request lacks fails, unless
//! its operator is negated or ends with `IfExists`.

use std::cmp::Ordering;
use std::net::IpAddr;

use super::AccessRequest;
use super::json::Json;
use crate::dates::{self, DAY_MS};
use crate::error::{Result, ensure, error};
use crate::locks;
use crate::request::decode;

/// Whether a text fits a pattern, in which `*` stands for any characters and `?` for one. The time is
/// at most the product of the two lengths.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let mut pattern = pattern.chars();
    let mut text = text.chars();
    let mut after_star = None;
    loop {
        let mut rest = text.clone();
        match (pattern.next(), rest.next()) {
            (Some('*'), _) if pattern.as_str().is_empty() => return true,
            (Some('*'), _) => after_star = Some((pattern.clone(), text.clone())),
            (Some(wanted), Some(found)) if wanted == '?' || wanted == found => text = rest,
            (None, None) => return true,
            _ => {
                let Some((resumed, unmatched)) = &mut after_star else { return false };
                if unmatched.next().is_none() {
                    return false;
                }
                (pattern, text) = (resumed.clone(), unmatched.clone());
            }
        }
    }
}

/// A property of a request that a condition can test. IAM calls it a condition key.
#[derive(Clone, PartialEq)]
enum Fact {
    Address,
    HasTls,
    Time,
    User,
    Prefix,
    Version,
    LockMode,
    LegalHold,
    RetentionDays,
    CopySource,
    Header(&'static str),
    /// A header of a write. In a browser's form upload, it is a form field instead.
    OfWrite(&'static str),
    Parameter(&'static str),
    ExistingTag(String),
    NewTag(String),
}

const FACTS: [(&str, Fact); 17] = [
    ("aws:SourceIp", Fact::Address),
    ("aws:SecureTransport", Fact::HasTls),
    ("aws:CurrentTime", Fact::Time),
    ("aws:username", Fact::User),
    ("aws:Referer", Fact::Header("referer")),
    ("aws:UserAgent", Fact::Header("user-agent")),
    ("s3:prefix", Fact::Prefix),
    ("s3:delimiter", Fact::Parameter("delimiter")),
    ("s3:max-keys", Fact::Parameter("max-keys")),
    ("s3:VersionId", Fact::Version),
    ("s3:x-amz-acl", Fact::OfWrite("x-amz-acl")),
    ("s3:x-amz-copy-source", Fact::CopySource),
    ("s3:x-amz-metadata-directive", Fact::OfWrite("x-amz-metadata-directive")),
    ("s3:x-amz-storage-class", Fact::OfWrite("x-amz-storage-class")),
    ("s3:object-lock-mode", Fact::LockMode),
    ("s3:object-lock-legal-hold", Fact::LegalHold),
    ("s3:object-lock-remaining-retention-days", Fact::RetentionDays),
];

impl Fact {
    fn parse(name: &str) -> Option<Self> {
        match name.split_once('/') {
            Some((kind, tag)) if kind.eq_ignore_ascii_case("s3:ExistingObjectTag") => {
                Some(Self::ExistingTag(tag.into()))
            }
            Some((kind, tag)) if kind.eq_ignore_ascii_case("s3:RequestObjectTag") => {
                Some(Self::NewTag(tag.into()))
            }
            _ => FACTS.into_iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|it| it.1),
        }
    }

    fn of(&self, question: &AccessRequest<'_>) -> Option<String> {
        let AccessRequest { client, headers, new_lock, .. } = question;
        Some(match self {
            Self::Address => client.address.to_canonical().to_string(),
            Self::HasTls => client.has_tls.to_string(),
            Self::Time => client.unix_ms.to_string(),
            Self::User => client.key?.user.clone(),
            Self::Prefix => question.action.is_listing().then_some(question.key)?.into(),
            Self::Version => question.version?.to_string(),
            Self::LockMode => locks::mode_name(new_lock.retention?.mode).into(),
            Self::LegalHold => locks::hold_name(new_lock.legal_hold?).into(),
            Self::RetentionDays => {
                let left_ms = new_lock.retention?.until_ms.saturating_sub(client.unix_ms).max(0);
                left_ms.unsigned_abs().div_ceil(DAY_MS.unsigned_abs()).to_string()
            }
            Self::CopySource => {
                decode(headers.header("x-amz-copy-source")?).ok()?.trim_start_matches('/').into()
            }
            Self::Header(name) => client.request.header(name)?.into(),
            Self::OfWrite(name) => headers.header(name)?.into(),
            Self::Parameter(name) => client.request.parameter(name)?.into(),
            Self::ExistingTag(name) => question.existing?.attributes.tags.get(name)?.clone(),
            Self::NewTag(name) => question.new_tags?.get(name)?.clone(),
        })
    }
}

/// A range of addresses.
struct Network {
    address: IpAddr,
    prefix_bits: u32,
}

/// The bits of an address, starting with the most significant one.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let address: IpAddr = text.split('/').next()?.parse().ok()?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        let prefix_bits =
            text.split_once('/').map_or(Some(width), |(_, bits)| bits.parse().ok())?;
        (prefix_bits <= width).then_some(Self { address, prefix_bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.address.is_ipv4()
            && (bits(address) ^ bits(self.address)).leading_zeros() >= self.prefix_bits
    }

    /// Whether the range is narrow enough to count as non-public. Amazon S3 treats any wider range as public
    /// access.
    fn is_narrow(&self) -> bool {
        self.prefix_bits >= if self.address.is_ipv4() { 8 } else { 32 }
    }
}

/// Compares a fact with one value.
enum Test {
    Equals(String),
    EqualsIgnoringCase(String),
    Like(String),
    Number(fn(Ordering) -> bool, i64),
    Within(Network),
    IsAbsent(bool),
}

impl Test {
    /// Returns `None` if the operator is unknown, or does not suit the fact or the value.
    fn parse(operator: &str, fact: &Fact, value: &str) -> Option<Self> {
        let is_text = !matches!(fact, Fact::Address | Fact::Time);
        let is_number = matches!(fact, Fact::RetentionDays | Fact::Parameter("max-keys"));
        let compare = |relation: &str, number| {
            let relation = match relation {
                "Equals" => Ordering::is_eq,
                "LessThan" => Ordering::is_lt,
                "LessThanEquals" => Ordering::is_le,
                "GreaterThan" => Ordering::is_gt,
                "GreaterThanEquals" => Ordering::is_ge,
                _ => return None,
            };
            Some(Self::Number(relation, number))
        };
        let boolean = value.to_ascii_lowercase().parse::<bool>().ok();
        match operator {
            "StringEquals" if is_text => Some(Self::Equals(value.into())),
            "StringEqualsIgnoreCase" if is_text => {
                Some(Self::EqualsIgnoringCase(value.to_lowercase()))
            }
            "StringLike" if is_text => Some(Self::Like(value.into())),
            "Bool" if *fact == Fact::HasTls => Some(Self::Equals(boolean?.to_string())),
            "IpAddress" if *fact == Fact::Address => Network::parse(value).map(Self::Within),
            "Null" => boolean.map(Self::IsAbsent),
            _ if is_number => compare(operator.strip_prefix("Numeric")?, value.parse().ok()?),
            _ if *fact == Fact::Time => {
                compare(operator.strip_prefix("Date")?, dates::parse_zoned(value)?)
            }
            _ => None,
        }
    }

    fn passes(&self, found: Option<&str>) -> bool {
        let Some(found) = found else { return matches!(self, Self::IsAbsent(true)) };
        match self {
            Self::Equals(value) => found == value,
            Self::EqualsIgnoringCase(value) => found.to_lowercase() == *value,
            Self::Like(pattern) => matches(pattern, found),
            Self::Number(relation, value) => {
                found.parse::<i64>().is_ok_and(|it| relation(it.cmp(value)))
            }
            Self::Within(network) => found.parse().is_ok_and(|it| network.contains(it)),
            Self::IsAbsent(is_absent) => !is_absent,
        }
    }
}

/// Each negated operator, with the operator that it negates.
const NEGATED: [(&str, &str); 6] = [
    ("StringNotEquals", "StringEquals"),
    ("StringNotEqualsIgnoreCase", "StringEqualsIgnoreCase"),
    ("StringNotLike", "StringLike"),
    ("NumericNotEquals", "NumericEquals"),
    ("DateNotEquals", "DateEquals"),
    ("NotIpAddress", "IpAddress"),
];

pub(super) struct Condition {
    fact: Fact,
    /// One of them must pass, or none if the condition is negated.
    tests: Vec<Test>,
    is_negated: bool,
    holds_if_absent: bool,
}

impl Condition {
    /// Reads a statement's field `Condition`.
    pub(super) fn parse_all(json: Json) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for (operator, facts) in json.into_fields("Condition")? {
            let facts = facts.into_fields(&operator)?;
            ensure!(!facts.is_empty(), MalformedPolicy, "The condition {operator} is empty");
            for (name, values) in facts {
                all.push(Self::parse(&operator, &name, values)?);
            }
        }
        Ok(all)
    }

    fn parse(operator: &str, name: &str, values: Json) -> Result<Self> {
        let fact = Fact::parse(name);
        let fact = fact.ok_or_else(|| {
            error!(MalformedPolicy, "The condition key {name} is unknown or not supported")
        })?;
        let optional = operator.strip_suffix("IfExists").filter(|it| *it != "Null");
        let plain = optional.unwrap_or(operator);
        let opposite = NEGATED.iter().find(|(negated, _)| *negated == plain).map(|it| it.1);
        let test = |value: String| {
            Test::parse(opposite.unwrap_or(plain), &fact, &value).ok_or_else(|| {
                error!(
                    MalformedPolicy,
                    "The condition {operator} is not supported for {name} and {value:?}"
                )
            })
        };
        let tests = values.into_texts(name)?.into_iter().map(test).collect::<Result<_>>()?;
        Ok(Self {
            fact,
            tests,
            is_negated: opposite.is_some(),
            holds_if_absent: optional.is_some(),
        })
    }

    pub(super) fn holds(&self, question: &AccessRequest<'_>) -> bool {
        let found = self.fact.of(question);
        (found.is_none() && self.holds_if_absent)
            || self.tests.iter().any(|test| test.passes(found.as_deref())) != self.is_negated
    }

    /// If the condition tests only for TLS, returns whether it holds for a client that uses TLS.
    pub(super) fn holds_with_tls(&self) -> Option<bool> {
        let passes = || self.tests.iter().any(|test| test.passes(Some("true")));
        (self.fact == Fact::HasTls).then(|| passes() != self.is_negated)
    }

    pub(super) fn reads_tags(&self) -> bool {
        matches!(self.fact, Fact::ExistingTag(_))
    }

    /// Whether it holds only for certain users or networks.
    pub(super) fn names_clients(&self) -> bool {
        let names = |test: &Test| match test {
            Test::Within(network) => network.is_narrow(),
            Test::Equals(_) => self.fact == Fact::User,
            _ => false,
        };
        !self.is_negated && !self.holds_if_absent && self.tests.iter().all(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reference implementation of `matches`, which takes exponential time.
    fn slowly(pattern: &[char], text: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|skipped| slowly(rest, &text[skipped..])),
            [first, rest @ ..] => text.split_first().is_some_and(|(found, more)| {
                (*first == '?' || first == found) && slowly(rest, more)
            }),
        }
    }

    #[test]
    fn all_short_patterns_match_as_their_definition_says() {
        let words = |alphabet: &[char]| {
            let mut all = vec![Vec::new()];
            for at in 0.. {
                if all[at].len() == 4 {
                    break;
                }
                let stem = all[at].clone();
                all.extend(alphabet.iter().map(|next| [&stem[..], &[*next]].concat()));
            }
            all
        };
        for pattern in words(&['a', 'é', '*', '?']) {
            for text in words(&['a', 'é', '*']) {
                let is_match = matches(&String::from_iter(&pattern), &String::from_iter(&text));
                assert_eq!(is_match, slowly(&pattern, &text), "{pattern:?} {text:?}");
            }
        }
    }
}
