//! Splits a request into bucket, key, parameters and headers. A key is never normalized.

use std::borrow::Cow;
use std::str::FromStr;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::{Result, error};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

#[derive(Default)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// The path as it was sent.
    pub(crate) path: String,
    /// Whether the host names the bucket.
    pub(crate) is_virtual: bool,
    pub(crate) bucket: String,
    pub(crate) key: String,
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) headers: HeaderMap,
}

/// Escapes text as a segment of a path, or as a parameter.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

pub(crate) fn encode_path(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, RESERVED_IN_PATH).into()
}

pub(crate) fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| error!(InvalidURI, "Couldn't parse the specified URI."))
}

pub(crate) fn parse_pairs(query: &str) -> Result<Vec<(String, String)>> {
    // The parser would replace invalid UTF-8, so that two keys became one.
    decode(query)?;
    Ok(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
}

/// The bucket that a host names. The longest domain decides.
fn bucket_of_host<'a>(host: &'a str, domains: &[String]) -> Option<&'a str> {
    let host = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let starts = domains.iter().filter_map(|domain| host.strip_suffix(domain.as_str()));
    starts
        .filter(|it| it.is_empty() || it.ends_with('.'))
        .min_by_key(|it| it.len())?
        .strip_suffix('.')
}

impl Request {
    pub(crate) fn parse(head: Parts, domains: &[String]) -> Result<Self> {
        let path = head.uri.path().to_owned();
        let parameters = parse_pairs(head.uri.query().unwrap_or_default())?;
        let host = head.headers.get("host").and_then(|host| host.to_str().ok());
        let of_host = host.and_then(|host| bucket_of_host(host, domains));
        let rest = path.strip_prefix('/').unwrap_or_default();
        let (bucket, key) =
            of_host.map(|it| (it, rest)).or(rest.split_once('/')).unwrap_or((rest, ""));
        let is_virtual = of_host.is_some();
        let bucket = decode(bucket)?;
        let key = decode(key)?;
        Ok(Self {
            method: head.method,
            path,
            is_virtual,
            bucket,
            key,
            parameters,
            headers: head.headers,
        })
    }

    /// A header's value. One that is not UTF-8 reads as a replacement character, so it is not ignored.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap_or("\u{fffd}"))
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Whether `quorate apply` only asks if the request would succeed. A missing bucket counts as new.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.parameter("dry-run").is_some()
    }

    /// Whether the path is one of MinIO's admin API, such as `/minio/admin/v3/info`.
    pub(crate) fn is_for_minio_admin(&self) -> bool {
        !self.is_virtual && self.path.starts_with("/minio/admin/v")
    }

    pub(crate) fn text(&self, name: &str) -> String {
        self.parameter(name).unwrap_or_default().to_owned()
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        number(name, self.parameter(name))
    }

    pub(crate) fn header_number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        number(name, self.header(name))
    }

    /// The size of a page, which is at most 1,000.
    pub(crate) fn page_size(&self, name: &str) -> Result<u16> {
        Ok(self.number::<u32>(name)?.map_or(1_000, |count| count.min(1_000) as u16))
    }

    /// Treats the matching parameters of a presigned URL as headers.
    pub(crate) fn adopt_parameters(&mut self, is_header: fn(&str) -> bool) -> Result<()> {
        let all = self.parameters.iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
        all.filter(|(name, _)| is_header(name))
            .try_for_each(|(name, value)| set_header(&mut self.headers, &name, value))
    }
}

pub(crate) fn set_header(headers: &mut HeaderMap, name: &str, value: &str) -> Result<()> {
    let pair = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
    let inserted = pair.and_then(|(name, value)| headers.try_insert(name, value).ok());
    inserted.map(drop).ok_or_else(|| error!(InvalidArgument, "{name} is not a valid header"))
}

fn number<T: FromStr>(name: &str, text: Option<&str>) -> Result<Option<T>> {
    let parse = |text: &str| {
        text.parse().map_err(|_| error!(InvalidArgument, "{name} is not a number in range"))
    };
    text.map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A signature covers the parameters as they are decoded here.
    #[test]
    fn plus_is_a_space_only_in_parameters_and_invalid_utf8_is_refused() {
        let parse = |target| {
            Request::parse(http::Request::get(target).body(()).unwrap().into_parts().0, &[])
        };
        let request = parse("/b/k+%2B?acl&&a+b=c+%2B%2520=%&=%C3%A9;").unwrap();
        let pairs = Vec::from_iter(request.parameters.iter().map(|(name, it)| (&**name, &**it)));
        assert_eq!(request.key, "k++");
        assert_eq!(pairs, [("acl", ""), ("a b", "c +%20=%"), ("", "é;")]);
        assert!(["/b?prefix=%ff", "/b?%C3=%A9"].into_iter().all(|it| parse(it).is_err()));
    }
}
