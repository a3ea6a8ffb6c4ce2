//! Extracts the title, the text and the links of a page.

use std::collections::BTreeSet;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};
use url::Url;

use crate::AGENT;
use crate::scope::canonical;

/// Tags that can appear inside a word. All other tags are treated as word boundaries.
const INLINE: [&str; 11] =
    ["a", "b", "code", "em", "i", "mark", "small", "span", "strong", "u", "wbr"];

/// The visible content of a page. The title and the text have no tabs or line breaks.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) links: BTreeSet<Url>,
    /// Whether the page asks crawlers not to store it.
    pub(crate) no_index: bool,
}

impl Page {
    pub(crate) fn parse(url: &Url, content_type: &str, source: &str) -> Self {
        if !content_type.contains("html") {
            return Self { text: on_one_line(source), ..Self::default() };
        }
        let (mut emitter, mut reader) = (DefaultEmitter::default(), Reader::default());
        emitter.naively_switch_states(true);
        Tokenizer::new_with_emitter(source, emitter).flatten().for_each(|token| reader.read(token));
        reader.finish(url)
    }
}

#[derive(Default)]
struct Reader {
    /// The name of the most recent tag, provided that it was a start tag.
    open: String,
    title: String,
    text: String,
    base: Option<String>,
    links: Vec<String>,
    /// The content of the robots meta tags, in lower case.
    robots: String,
}

impl Reader {
    fn read(&mut self, token: Token) {
        match token {
            Token::StartTag(tag) => {
                self.separate(&tag.name);
                self.open = String::from_utf8_lossy(&tag.name).into();
                self.read_attributes(&tag);
            }
            Token::EndTag(tag) => {
                self.separate(&tag.name);
                self.open.clear();
            }
            Token::String(text) => match &*self.open {
                "title" if self.title.is_empty() => {
                    self.title = String::from_utf8_lossy(&text).into()
                }
                "title" | "script" | "style" | "noscript" | "iframe" => {}
                _ => self.text.push_str(&String::from_utf8_lossy(&text)),
            },
            _ => {}
        }
    }

    fn separate(&mut self, tag: &[u8]) {
        if !INLINE.iter().any(|inline| inline.as_bytes() == tag) {
            self.text.push(' ');
        }
    }

    fn read_attributes(&mut self, tag: &StartTag<()>) {
        let get = |name: &str| {
            tag.attributes.get(name.as_bytes()).map(|it| String::from_utf8_lossy(it).into_owned())
        };
        let lower = |name| get(name).unwrap_or_default().to_ascii_lowercase();
        match &*self.open {
            "a" | "area" if !lower("rel").contains("nofollow") => self.links.extend(get("href")),
            "frame" | "iframe" => self.links.extend(get("src")),
            "base" if self.base.is_none() => self.base = get("href"),
            "meta" if ["robots", AGENT].contains(&&*lower("name")) => {
                self.robots.extend([",", &lower("content")]);
            }
            "meta" if lower("http-equiv") == "refresh" => {
                let content = get("content").unwrap_or_default();
                let target = content.split_once('=').map(|it| it.1.trim_matches([' ', '\'', '"']));
                self.links.extend(target.map(str::to_owned));
            }
            _ => {}
        }
    }

    fn finish(self, url: &Url) -> Page {
        let forbids = |word| self.robots.split([',', ' ']).any(|it| it == word || it == "none");
        let base = self.base.and_then(|base| url.join(&base).ok()).unwrap_or_else(|| url.clone());
        let links = if forbids("nofollow") { &[] } else { &self.links[..] };
        Page {
            title: on_one_line(&self.title),
            text: on_one_line(&self.text),
            links: links.iter().flat_map(|link| base.join(link)).map(canonical).collect(),
            no_index: forbids("noindex"),
        }
    }
}

fn on_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Decodes a body. The encoding comes from the byte order mark, the content type or the meta tag,
/// in that order of priority.
pub(crate) fn decode(content_type: &str, body: &[u8]) -> String {
    let declared = |text: &str| {
        let label = text.split_once("charset=")?.1.trim_start_matches(['"', '\'']);
        Encoding::for_label(label.split(['"', '\'', ';', ' ', '/', '>']).next()?.as_bytes())
    };
    let head = String::from_utf8_lossy(&body[..body.len().min(1024)]).to_ascii_lowercase();
    let guess = if str::from_utf8(body).is_ok() { UTF_8 } else { WINDOWS_1252 };
    let encoding = declared(content_type).or(declared(&head).map(Encoding::output_encoding));
    encoding.unwrap_or(guess).decode(body).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(source: &str) -> Page {
        Page::parse(&"http://site.test/a/b?q".parse().unwrap(), "text/html", source)
    }

    #[test]
    fn links_are_resolved_as_by_a_browser() {
        for (source, expected) in [
            ("<A HREF=c><a href=' c#top '>", "/a/c"),
            ("<a href=../../c><a href=?x&amp;y>", "/a/b?x&y /c"),
            ("<a href=c><base href=/d/><base href=/e/>", "/d/c"),
            ("<a href=//site.test/c><iframe src=d></iframe>", "/a/d /c"),
            ("<meta http-equiv=Refresh content=\"0; URL='c?x=1'\">", "/a/c?x=1"),
            ("<!-- <a href=c> --><script>'<a href=d>'</script><a name=e>", ""),
            ("<a rel='external NoFollow' href=c>", ""),
            ("<a href=c><meta name=ROBOTS content='index, nofollow'>", ""),
        ] {
            let links: Vec<String> = parse(source).links.into_iter().map(Into::into).collect();
            assert_eq!(links.join(" ").replace("http://site.test", ""), expected, "{source}");
        }
    }

    #[test]
    fn only_visible_text_is_extracted() {
        let page =
            parse("<title>A &amp;\r\nB</title><style>p{}</style><p>Hash<wbr>Map<td>1\t&lt; 2");
        assert_eq!((&*page.title, &*page.text, page.no_index), ("A & B", "HashMap 1 < 2", false));
        assert!(parse("<meta name=robots content=none>").no_index);
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        for (content_type, body) in [
            ("text/html", &b"\xc3\xa9"[..]),
            ("text/html", b"\xe9"),
            ("text/html; charset=\"macintosh\"", b"\x8e"),
            ("text/html", b"<META CHARSET=macintosh>\x8e"),
            ("text/html; charset=latin1", b"\xef\xbb\xbf\xc3\xa9"),
            ("text/html", b"\xff\xfe\xe9\0"),
        ] {
            assert_eq!(parse(&decode(content_type, body)).text, "é", "{body:?}");
        }
    }
}
