//! Reads sitemaps in every format of sitemaps.org: XML, index files, RSS, Atom and plain text.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use url::Url;

use crate::scope::canonical;
use crate::task::{QueuedUrl, QueuedUrls};

/// The size limit of the protocol, after decompression.
pub(crate) const BYTES_MAX: usize = 50 << 20;

/// A format of sitemaps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Pages,
    Index,
    Rss,
    Atom,
    Text,
}

impl Format {
    /// Recognizes a sitemap by its start, since servers send sitemaps with any content type. A feed
    /// or a list of URLs counts only where a sitemap is expected.
    pub(super) fn of(start: &[u8], is_expected: bool) -> Option<Self> {
        let start = encoding_rs::UTF_8.decode(start).0;
        let first_line = start.trim_start().lines().next()?.trim_end();
        if ["http://", "https://"].iter().any(|scheme| first_line.starts_with(scheme)) {
            return (is_expected && !first_line.contains(char::is_whitespace))
                .then_some(Self::Text);
        }
        let mut reader = Reader::from_str(&start);
        loop {
            match reader.read_event().ok()? {
                Event::Start(root) | Event::Empty(root) => {
                    return Self::of_root(&root, is_expected);
                }
                Event::Text(text) if !text.trim().is_empty() => return None,
                Event::Eof => return None,
                _ => {}
            }
        }
    }

    fn of_root(root: &BytesStart<'_>, is_expected: bool) -> Option<Self> {
        match root.local_name().into_inner() {
            "urlset" => Some(Self::Pages),
            "sitemapindex" => Some(Self::Index),
            "rss" if is_expected => Some(Self::Rss),
            "feed" if is_expected => Some(Self::Atom),
            _ => None,
        }
    }

    /// The elements that lead from the root to a URL. Extensions such as `image:loc` lie elsewhere.
    fn path(self) -> &'static [&'static str] {
        match self {
            Self::Pages => &["urlset", "url", "loc"],
            Self::Index => &["sitemapindex", "sitemap", "loc"],
            Self::Rss => &["rss", "channel", "item", "link"],
            Self::Atom => &["feed", "entry", "link"],
            Self::Text => &[],
        }
    }
}

/// Returns the URLs in a sitemap. If the sitemap is damaged, it returns the URLs before the damage,
/// and the cause.
pub(super) fn links(url: &Url, format: Format, source: &str) -> (QueuedUrls, Option<String>) {
    let mut links = QueuedUrls::new();
    let mut add = |text: &str| {
        if text.trim().is_empty() {
            return;
        }
        let found = url.join(text).ok().map(canonical);
        links.extend(found.map(|url| QueuedUrl { url, is_sitemap: format == Format::Index }));
    };
    let damage = match format {
        Format::Text => {
            source.lines().filter(|line| Url::parse(line).is_ok()).for_each(add);
            None
        }
        _ => read_xml(source, format.path(), &mut add).err(),
    };
    (links, damage.map(|cause| format!("the sitemap is damaged: {cause}")))
}

fn read_xml(source: &str, path: &[&str], add: &mut dyn FnMut(&str)) -> Result<(), String> {
    let mut reader = Reader::from_str(source);
    let config = reader.config_mut();
    config.expand_empty_elements = true;
    config.allow_dangling_amp = true;
    // `matched` counts the open elements that follow `path`.
    let mut depth = 0;
    let mut matched = 0;
    let mut text = String::new();
    loop {
        let is_in_url = depth == path.len() && matched == depth;
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(element) => {
                if matched == depth && path.get(depth) == Some(&element.local_name().into_inner()) {
                    matched += 1;
                    text = atom_target(&element).unwrap_or_default();
                }
                depth += 1;
            }
            Event::End(_) => {
                if is_in_url {
                    add(&std::mem::take(&mut text));
                }
                depth -= 1;
                matched = matched.min(depth);
            }
            Event::Text(part) if is_in_url => text.push_str(&part),
            Event::CData(part) if is_in_url => text.push_str(&part),
            Event::GeneralRef(name) if is_in_url => {
                text.push_str(&unescaped(&format!("&{};", &*name)))
            }
            Event::Eof if depth > 0 => return Err("it ends inside an element".into()),
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

/// The target of a `<link>` in Atom, if it is the entry's page.
fn atom_target(element: &BytesStart<'_>) -> Option<String> {
    let get = |name| element.try_get_attribute(name).ok().flatten().map(|it| unescaped(&it.value));
    let is_page =
        element.name().into_inner() == "link" && get("rel").is_none_or(|it| it == "alternate");
    if is_page { get("href") } else { None }
}

/// Resolves references, and keeps the text if it has unknown ones.
fn unescaped(text: &str) -> String {
    unescape(text).map_or_else(|_| text.to_owned(), Into::into)
}
