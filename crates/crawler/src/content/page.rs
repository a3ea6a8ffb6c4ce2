//! Extracts the title, the text and the links of a page.

use std::borrow::Cow;
use std::collections::BTreeSet;

use encoding_rs::Encoding;
use url::Url;

use super::charset;
use super::directives::Directives;
use super::dom::{Dom, Element, Step, Syntax};
use crate::AGENT;
use crate::scope::canonical;

/// Elements that can appear inside a word. All others are word boundaries.
const INLINE: [&str; 32] = [
    "a", "abbr", "acronym", "b", "bdi", "bdo", "big", "cite", "code", "data", "del", "dfn", "em",
    "font", "i", "ins", "kbd", "mark", "nobr", "s", "samp", "small", "span", "strike", "strong",
    "sub", "sup", "tspan", "tt", "u", "var", "wbr",
];
/// Elements of HTML, SVG and MathML whose text is not shown.
const HIDDEN: [&str; 9] = [
    "script",
    "style",
    "title",
    "datalist",
    "rp",
    "desc",
    "metadata",
    "annotation",
    "annotation-xml",
];
/// Elements that hold markup for limited browsers. Only its links are used.
const FALLBACKS: [&str; 4] = ["noscript", "noframes", "noembed", "iframe"];
/// The types of `<link>` that lead to another page.
const HYPERLINKS: [&str; 4] = ["next", "prev", "canonical", "alternate"];
const TOO_COMPLEX: &str = "the page's elements are too many or too deeply nested";

/// A decoded page. The title and the text have no tabs or line breaks.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) source: String,
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) links: BTreeSet<Url>,
    pub(crate) directives: Directives,
}

impl Page {
    /// Reads plain text.
    pub(super) fn plain(content_type: &str, body: &[u8]) -> Result<Self, String> {
        let encoding = charset::certain(content_type, body).or(charset::of_xml_declaration(body));
        let source = charset::decode(encoding.unwrap_or_else(|| charset::guess(body)), body)?;
        Ok(Self { text: on_one_line(&source), source, ..Self::default() })
    }

    /// Reads markup. As in browsers, a `<meta>` element that corrects the guessed encoding makes
    /// the parser start again.
    pub(super) fn markup(
        url: &Url,
        content_type: &str,
        body: &[u8],
        syntax: Syntax,
    ) -> Result<Self, String> {
        let in_xml = charset::of_xml_declaration(body);
        let in_xhtml = if syntax == Syntax::Xhtml { in_xml } else { None };
        let certain = charset::certain(content_type, body).or(in_xhtml);
        let read = |encoding| {
            let source = charset::decode(encoding, body)?;
            Reader::read(&source, syntax).map(|reader| (reader, source))
        };
        let first = certain.or(in_xml).unwrap_or_else(|| charset::guess(body));
        let parsed = read(first)?;
        let encoding = certain.or(parsed.0.encoding).unwrap_or(first);
        let (reader, source) = if encoding == first { parsed } else { read(encoding)? };
        Ok(Self { source, ..reader.finish(url, encoding) })
    }
}

#[derive(Default)]
struct Reader {
    title: Option<String>,
    text: String,
    fallbacks: String,
    /// Where text goes inside each open element.
    targets: Vec<Target>,
    encoding: Option<&'static Encoding>,
    base: Option<String>,
    links: Vec<String>,
    directives: Directives,
}

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Text,
    Title,
    Fallback,
    Nowhere,
}

impl Reader {
    fn read(source: &str, syntax: Syntax) -> Result<Self, String> {
        let mut reader = Self::default();
        Dom::parse(source, syntax).ok_or(TOO_COMPLEX)?.walk().for_each(|step| reader.step(step));
        if syntax == Syntax::Html && !reader.fallbacks.is_empty() {
            reader.links.extend(Self::read(&reader.fallbacks, Syntax::HtmlWithoutScripts)?.links);
        }
        Ok(reader)
    }

    fn step(&mut self, step: Step<'_>) {
        let target = self.targets.last().copied().unwrap_or(Target::Text);
        match step {
            Step::Open(element) => {
                let inside = if target == Target::Text { self.target_in(element) } else { target };
                self.targets.push(inside);
                self.separate(element);
                self.read_attributes(element);
            }
            Step::Close(element) => {
                self.separate(element);
                self.targets.pop();
            }
            Step::Text(text) => match target {
                Target::Text => self.text.push_str(text),
                Target::Title => self.title.get_or_insert_default().push_str(text),
                Target::Fallback => self.fallbacks.push_str(text),
                Target::Nowhere => {}
            },
        }
    }

    fn target_in(&self, element: &Element) -> Target {
        match element.name() {
            "title" if element.is_html() && self.title.is_none() => Target::Title,
            name if FALLBACKS.contains(&name) => Target::Fallback,
            name if HIDDEN.contains(&name) => Target::Nowhere,
            _ => Target::Text,
        }
    }

    fn separate(&mut self, element: &Element) {
        if !INLINE.contains(&element.name()) {
            self.text.push(' ');
        }
    }

    fn read_attributes(&mut self, element: &Element) {
        let is =
            |name, value| element.get(name).is_some_and(|it| it.trim().eq_ignore_ascii_case(value));
        let has_rel = |word: &&str| {
            let mut words = element
                .get("rel")
                .unwrap_or_default()
                .split(|it: char| it == ',' || it.is_whitespace());
            words.any(|it| it.eq_ignore_ascii_case(word))
        };
        let content = element.get("content").unwrap_or_default();
        let mut link = None;
        match element.name() {
            "a" | "area" => link = element.get("href"),
            "link"
                if HYPERLINKS.iter().any(has_rel)
                    && !has_rel(&"stylesheet")
                    && !has_rel(&"icon") =>
            {
                link = element.get("href")
            }
            "frame" | "iframe" => link = element.get("src"),
            "base" if self.base.is_none() => self.base = element.get("href").map(str::to_owned),
            "meta" if is("name", "robots") || is("name", AGENT) => self.directives.add(content),
            "meta" if is("http-equiv", "refresh") => link = refresh_target(content),
            "meta" => self.encoding = self.encoding.or_else(|| charset::of_meta(element)),
            _ => {}
        }
        if let Some(link) = link
            && !has_rel(&"nofollow")
        {
            self.links.push(link.to_owned());
        }
    }

    fn finish(self, url: &Url, encoding: &'static Encoding) -> Page {
        // Browsers write a link's query in the page's encoding.
        let encode: &dyn Fn(&str) -> Cow<'_, [u8]> = &|query| encoding.encode(query).0;
        let resolve = |base: &Url, link: &str| {
            Url::options().base_url(Some(base)).encoding_override(Some(encode)).parse(link).ok()
        };
        let base =
            self.base.and_then(|base| resolve(url, &base)).filter(|it| !it.cannot_be_a_base());
        let base = base.as_ref().unwrap_or(url);
        Page {
            source: String::new(),
            title: on_one_line(&self.title.unwrap_or_default()),
            text: on_one_line(&self.text),
            links: self
                .links
                .iter()
                .filter_map(|link| resolve(base, link))
                .map(canonical)
                .collect(),
            directives: self.directives,
        }
    }
}

/// The URL in a refresh directive such as `5; url='/next'` (HTML, 4.2.5.3).
pub(super) fn refresh_target(directive: &str) -> Option<&str> {
    let is_time = |it: char| it.is_ascii_digit() || it == '.';
    let rest = directive.trim().strip_prefix(is_time)?.trim_start_matches(is_time).trim_start();
    let rest = rest.strip_prefix([';', ',']).unwrap_or(rest).trim_start();
    let named = rest.split_once('=').filter(|(key, _)| key.trim_end().eq_ignore_ascii_case("url"));
    let target = named.map_or(rest, |(_, value)| value.trim_start());
    let target = match target.chars().next()? {
        quote @ ('\'' | '"') => target[1..].split(quote).next()?,
        _ => target,
    };
    Some(target)
}

/// Collapses white space and control characters, and removes soft hyphens.
fn on_one_line(text: &str) -> String {
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ").replace('\u{ad}', "")
}
