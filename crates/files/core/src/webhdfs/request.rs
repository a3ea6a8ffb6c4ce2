//! Parses the request line and its parameters. Names and keywords are case-insensitive. Unknown and
//! empty parameters are ignored. If a parameter is repeated, its first value is used.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use crate::webhdfs::response::Response;
use crate::webhdfs::url::{COMPONENT, decode_path, encode, normalized};

pub(crate) const PREFIX: &str = "/webhdfs/v1";

/// A result that carries the HTTP response to send on failure.
pub(crate) type Result<T> = std::result::Result<T, Response>;

/// A request whose user has not been authenticated yet.
#[derive(Debug)]
pub struct Request<'a> {
    pub(crate) method: &'a str,
    encoded_path: &'a str,
    parameters: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Request<'a> {
    /// Parses a request target, which is the raw path and query string. Any errors are reported
    /// later by [`Request::operation`].
    pub fn parse(method: &'a str, target: &'a str) -> Self {
        let (encoded_path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameters = form_urlencoded::parse(query.as_bytes()).collect();
        Self { method, encoded_path, parameters }
    }

    /// The user that the client claims to be.
    pub fn user(&self) -> Option<&str> {
        self.text("user.name")
    }

    /// The user on whose behalf the client wants to act.
    pub fn doas(&self) -> Option<&str> {
        self.text("doas")
    }

    /// The client's token.
    pub fn token(&self) -> Option<&str> {
        self.text("delegation")
    }

    /// The operation, the path and any destination, as the client has named them.
    pub fn describe(&self) -> [String; 3] {
        let operation = self.text("op").unwrap_or(self.method).to_uppercase();
        let path = self.path().map_or_else(|_| self.encoded_path.into(), |it| normalized(&it));
        [operation, path, self.owned("destination").unwrap_or_default()]
    }

    /// The path in the file system.
    pub(crate) fn path(&self) -> Result<String> {
        match self.encoded_path.strip_prefix(PREFIX) {
            Some("") => Ok("/".to_owned()),
            Some(path) if path.starts_with('/') => Ok(decode_path(path).into_owned()),
            _ => Err(Response::not_found("This is a WebHDFS port. Try /webhdfs/v1/?op=LISTSTATUS")),
        }
    }

    /// Whether this is the first step of a transfer, which is answered with a redirect.
    pub fn is_redirected(&self) -> bool {
        let is_transfer = |op: &str| {
            ["CREATE", "APPEND", "OPEN", "GETFILECHECKSUM"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(op))
        };
        self.text("op").is_some_and(is_transfer) && matches!(self.flag("data", false), Ok(false))
    }

    /// Appends the query string of the redirect URL used to transfer the data. The URL is
    /// stateless, so it can be used on any node and any number of times.
    pub(crate) fn push_data_query(&self, url: &mut String) {
        url.push('?');
        for (name, value) in &self.parameters {
            if !["data", "noredirect"].iter().any(|step| step.eq_ignore_ascii_case(name)) {
                encode(name, COMPONENT, url);
                url.push('=');
                encode(value, COMPONENT, url);
                url.push('&');
            }
        }
        url.push_str("data=true");
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let (_, value) =
            self.parameters.iter().find(|(given, _)| given.eq_ignore_ascii_case(name))?;
        Some(&**value).filter(|value| !value.is_empty())
    }

    /// All values of a parameter that may be repeated.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        let given =
            self.parameters.iter().filter(move |(given, _)| given.eq_ignore_ascii_case(name));
        given.map(|(_, value)| &**value).filter(|value| !value.is_empty())
    }

    pub(crate) fn owned(&self, name: &str) -> Option<String> {
        self.text(name).map(str::to_owned)
    }

    pub(crate) fn required(&self, name: &str) -> Result<String> {
        self.owned(name).ok_or_else(|| self.missing(name))
    }

    pub(crate) fn missing(&self, name: &str) -> Response {
        let op = self.text("op").unwrap_or_default().to_ascii_uppercase();
        Response::bad_request(&format!("Required param {name} for op: {op} is null or empty"))
    }

    pub(crate) fn flag(&self, name: &str, default: bool) -> Result<bool> {
        match self.text(name) {
            None => Ok(default),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(text) => Err(invalid(name, &format!("Failed to parse \"{text}\" to Boolean."))),
        }
    }

    /// Parses a Java `long` that is -1 or greater.
    pub(crate) fn signed(&self, name: &str) -> Result<Option<i64>> {
        self.integer(name, 10, -1..=i64::MAX.into())
    }

    /// Parses a Java `long` that is `min` or greater.
    pub(crate) fn size(&self, name: &str, min: u8) -> Result<Option<u64>> {
        self.integer(name, 10, min.into()..=i64::MAX.into())
    }

    pub(crate) fn id(&self, name: &str) -> Result<Option<u64>> {
        self.integer(name, 10, 0..=u64::MAX.into())
    }

    pub(crate) fn permission(&self, name: &str) -> Result<Option<u16>> {
        self.integer(name, 8, 0..=0o1777)
    }

    pub(crate) fn replication(&self) -> Result<Option<u16>> {
        self.integer("replication", 10, 1..=i16::MAX.into())
    }

    fn integer<T: TryFrom<i128>>(
        &self,
        name: &str,
        radix: u32,
        range: RangeInclusive<i128>,
    ) -> Result<Option<T>> {
        let Some(text) = self.text(name).filter(|text| *text != "null") else { return Ok(None) };
        let width = if size_of::<T>() == 2 { "short" } else { "long" };
        let why = match i128::from_str_radix(text, radix) {
            Ok(number) if range.contains(&number) => return Ok(number.try_into().ok()),
            Ok(number) if number < *range.start() => {
                format!("Invalid parameter range: {name} = {text} < {}", range.start())
            }
            Ok(_) => format!("Invalid parameter range: {name} = {text} is too large"),
            Err(_) => format!("Failed to parse \"{text}\" as a radix-{radix} {width} integer."),
        };
        Err(invalid(name, &why))
    }

    /// Parses a list of keywords and converts them to upper case. Each must be in `known`, which
    /// lists the constants of the Java enum `class`.
    pub(crate) fn keywords(
        &self,
        name: &str,
        class: &str,
        known: &[&'static str],
    ) -> Result<Vec<&'static str>> {
        let words = self.text(name).into_iter().flat_map(|list| list.split(','));
        let words = words.map(|word| word.trim().to_ascii_uppercase()).map(|word| {
            let found = known.iter().copied().find(|known| *known == word);
            found.ok_or_else(|| {
                invalid(name, &format!("No enum constant org.apache.hadoop.fs.{class}.{word}"))
            })
        });
        words.collect()
    }

    pub(crate) fn destination(&self) -> Result<String> {
        let path = self.required("destination")?;
        if path.starts_with('/') {
            return Ok(normalized(&path));
        }
        let why =
            format!("Invalid parameter value: destination = \"{path}\" is not an absolute path.");
        Err(invalid("destination", &why))
    }

    pub(crate) fn check_user(&self) -> Result<()> {
        let Some(user) = self.user().filter(|user| !is_user_name(user)) else { return Ok(()) };
        let domain = "^[A-Za-z_][A-Za-z0-9._-]*[$]?$";
        Err(invalid(
            "user.name",
            &format!("Invalid value: \"{user}\" does not belong to the domain {domain}"),
        ))
    }
}

fn is_user_name(name: &str) -> bool {
    let mut bytes = name.strip_suffix('$').unwrap_or(name).bytes();
    bytes.next().is_some_and(|first| first.is_ascii_alphabetic() || first == b'_')
        && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

pub(crate) fn invalid(name: &str, why: &str) -> Response {
    Response::bad_request(&format!("Invalid value for webhdfs parameter \"{name}\": {why}"))
}
