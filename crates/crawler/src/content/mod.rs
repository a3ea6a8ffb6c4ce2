//! Turns the body of a response into a page or a sitemap.
//!
//! | file | what it does |
//! | --- | --- |
//! | `coding` | gzip, deflate, Brotli and zstd |
//! | `charset` | finds the character encoding |
//! | `dom`, `page` | parses HTML; extracts the title, the text and the links |
//! | `directives` | `noindex` and `nofollow` |
//! | `sitemap` | sitemaps and feeds |

mod charset;
mod coding;
mod directives;
mod dom;
mod page;
mod sitemap;
#[cfg(test)]
mod tests;

use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8};
use url::Url;

pub(crate) use self::coding::ACCEPTED as ACCEPTED_CODINGS;
use self::coding::{Body, GZIP_MAGIC, peek};
use self::dom::Syntax;
pub(crate) use self::page::Page;
use self::sitemap::Format;
use crate::fetch::Headers;
use crate::scope::canonical;
use crate::task::QueuedUrls;

/// How much of a body is used to recognize its type.
const START_BYTES: usize = 8 << 10;
/// How much of a body is searched for bytes that text does not have (MIME Sniffing, 5.2).
const SNIFFED_BYTES: usize = 1445;

/// What a successful response contains.
#[derive(Debug)]
pub(crate) enum Content {
    Page(Page),
    /// The URLs of a sitemap, and the reason why it could not be read to its end.
    Sitemap(QueuedUrls, Option<String>),
    /// Something other than text. The string describes it.
    Other(String),
    TooLarge,
    /// A page that cannot be read. The string gives the reason.
    Unreadable(String),
}

/// What a request is for.
#[derive(Clone, Copy)]
pub(crate) struct Purpose {
    pub(crate) page_bytes_max: usize,
    /// Whether the user or the site named the URL as a possible sitemap.
    pub(crate) may_be_sitemap: bool,
}

/// Removes the codings that the headers name.
pub(crate) fn decoded<'a>(headers: &Headers, body: &'a mut dyn Read) -> io::Result<Body<'a>> {
    let lists: Vec<_> =
        headers.all("content-encoding").chain(headers.all("transfer-encoding")).collect();
    coding::decode(Box::new(body), &lists)
}

/// Reads a body up to a limit. Returns true with it if there was more.
pub(crate) fn read_up_to(body: impl Read, bytes_max: usize) -> io::Result<(Vec<u8>, bool)> {
    let mut bytes = Vec::new();
    body.take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    let is_cut = bytes.len() > bytes_max;
    bytes.truncate(bytes_max);
    Ok((bytes, is_cut))
}

/// A body that has been downloaded, as far as it is needed.
pub(crate) enum Download {
    Text(Vec<u8>),
    Sitemap(Sitemap),
    Refused(Content),
}

/// The bytes of a sitemap.
pub(crate) struct Sitemap {
    format: Format,
    bytes: Vec<u8>,
    is_cut: bool,
}

impl Download {
    /// Reads a body. Of a body that is not text, it reads only the start.
    pub(crate) fn read(
        headers: &Headers,
        body: &mut dyn Read,
        wanted: Purpose,
    ) -> io::Result<Self> {
        let (start, body) = peek(decoded(headers, body)?, START_BYTES)?;
        // A file such as `sitemap.xml.gz` is compressed without a content coding.
        if start.starts_with(&GZIP_MAGIC) {
            let (start, body) = peek(coding::decode(body, &["gzip"])?, START_BYTES)?;
            let other = || Ok(Self::Refused(Content::Other("a gzip file".into())));
            return Format::of(&start, wanted.may_be_sitemap)
                .map_or_else(other, |it| Self::sitemap(it, body));
        }
        if let Some(format) = Format::of(&start, wanted.may_be_sitemap) {
            return Self::sitemap(format, body);
        }
        if let Some(kind) = other_than_text(headers, &start) {
            return Ok(Self::Refused(Content::Other(kind)));
        }
        let (bytes, is_cut) = read_up_to(body, wanted.page_bytes_max)?;
        Ok(if is_cut { Self::Refused(Content::TooLarge) } else { Self::Text(bytes) })
    }

    fn sitemap(format: Format, body: Body<'_>) -> io::Result<Self> {
        let (bytes, is_cut) = read_up_to(body, sitemap::BYTES_MAX)?;
        Ok(Self::Sitemap(Sitemap { format, bytes, is_cut }))
    }

    /// Parses the body. This can take seconds.
    pub(crate) fn parse(self, url: &Url, headers: &Headers) -> Content {
        match self {
            Self::Text(bytes) => {
                page(url, headers, &bytes).map_or_else(Content::Unreadable, Content::Page)
            }
            Self::Sitemap(Sitemap { format, bytes, is_cut }) => {
                let source = charset::of_xml_declaration(&bytes).unwrap_or(UTF_8).decode(&bytes).0;
                let (links, damage) = sitemap::links(url, format, &source);
                let cut = is_cut.then(|| {
                    format!("the sitemap is larger than {} MiB", sitemap::BYTES_MAX >> 20)
                });
                Content::Sitemap(links, cut.or(damage))
            }
            Self::Refused(content) => content,
        }
    }
}

/// The value of `Content-Type`. As in browsers, the last one counts.
fn content_type(headers: &Headers) -> &str {
    headers.all("content-type").last().unwrap_or_default()
}

/// The media type without parameters, in lower case. It is `None` if the server does not know it.
fn media_type(headers: &Headers) -> Option<String> {
    let name = content_type(headers).split([';', ',']).next()?.trim().to_ascii_lowercase();
    let is_unknown = matches!(&*name, "*/*" | "unknown/unknown" | "application/unknown");
    (name.contains('/') && !is_unknown).then_some(name)
}

/// Describes a body that is not text. Servers often send files of unknown type as `text/plain`.
fn other_than_text(headers: &Headers, start: &[u8]) -> Option<String> {
    let is_binary = || {
        let is_utf16 = charset::certain(content_type(headers), start)
            .is_some_and(|it: &Encoding| !it.is_ascii_compatible());
        let is_control = |byte: &u8| matches!(byte, 0..=8 | 11 | 14..=26 | 28..=31);
        start.starts_with(b"%PDF-") || !is_utf16 && start.iter().take(SNIFFED_BYTES).any(is_control)
    };
    match media_type(headers).as_deref() {
        None | Some("text/plain") => is_binary().then(|| "binary data".into()),
        Some(name) if name.starts_with("text/") || name == "application/xhtml+xml" => None,
        Some(name) => Some(name.escape_debug().to_string()),
    }
}

fn page(url: &Url, headers: &Headers, body: &[u8]) -> Result<Page, String> {
    let markup = |syntax| Page::markup(url, content_type(headers), body, syntax);
    let mut page = match media_type(headers).as_deref() {
        None | Some("text/html") => markup(Syntax::Html),
        Some("application/xhtml+xml") => markup(Syntax::Xhtml),
        Some(_) => Page::plain(content_type(headers), body),
    }?;
    headers.all("x-robots-tag").for_each(|list| page.directives.add(list));
    let refreshes = headers.all("refresh").filter_map(page::refresh_target);
    page.links.extend(refreshes.flat_map(|target| url.join(target)).map(canonical));
    if page.directives.no_follow {
        page.links.clear();
    }
    Ok(page)
}
