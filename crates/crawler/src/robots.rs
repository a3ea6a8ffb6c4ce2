//! The Robots Exclusion Protocol (RFC 9309), and the common extensions `Crawl-delay` and `Sitemap`.

use std::borrow::Cow;
use std::time::Duration;

use encoding_rs::Encoding;
use url::{Position, Url};

use crate::AGENT;
use crate::scope::normalize_escapes;

/// The size limit. RFC 9309 requires crawlers to read at least this much.
pub(crate) const BYTES_MAX: usize = 500 << 10;
const DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

// Patterns and paths are compared with one `char` for each decoded byte. These stand for no byte.
/// The wildcard `*`.
const ANY: char = '\u{200}';
/// A `$` at the end of a pattern.
const END: char = '\u{201}';
/// Added to an escaped `/` or `?` in a path, where it does not separate anything.
const ESCAPED: u32 = 0x100;

/// The rules of one site that apply to this crawler.
#[derive(Debug, Default)]
pub(crate) struct Robots {
    rules: Vec<Rule>,
    pub(crate) delay: Duration,
    /// The URLs of the site's sitemaps, as they are written.
    pub(crate) sitemaps: Vec<String>,
}

#[derive(Debug)]
struct Rule {
    pattern: String,
    /// The length of the pattern with normalized escapes.
    length: usize,
    allows: bool,
}

impl Robots {
    /// Parses the rule groups that name this crawler. If there are none, falls back to the groups
    /// that apply to all crawlers. If the file `is_cut`, its incomplete last line is ignored.
    pub(crate) fn parse(file: &[u8], is_cut: bool) -> Self {
        // The file is UTF-8 whatever the header says. Other bytes match their percent escapes.
        let file = match Encoding::for_bom(file) {
            Some((encoding, _)) => Cow::Owned(encoding.decode(file).0.into_owned().into_bytes()),
            None => Cow::Borrowed(file),
        };
        let mut lines: Vec<_> = file.split(|byte| b"\r\n".contains(byte)).collect();
        lines.truncate(lines.len() - usize::from(is_cut));
        let fields: Vec<_> = lines.into_iter().filter_map(field).collect();
        let sitemaps = fields.iter().filter(|(key, value)| key == "sitemap" && !value.is_empty());
        let rules = Self::for_agent(&fields, AGENT).or_else(|| Self::for_agent(&fields, "*"));
        Self { sitemaps: sitemaps.map(|it| it.1.clone()).collect(), ..rules.unwrap_or_default() }
    }

    /// Only a rule ends a group's list of crawlers (2.2.4). A delay belongs to the crawlers that
    /// are named since the last rule or delay.
    fn for_agent(fields: &[(String, String)], agent: &str) -> Option<Self> {
        let mut robots = Self::default();
        let mut is_named = false;
        let mut for_rules = Group::default();
        let mut for_delay = Group::default();
        for (key, value) in fields {
            match &**key {
                "user-agent" => {
                    let is_match = product_token(value).eq_ignore_ascii_case(agent);
                    is_named |= is_match;
                    for_rules.add_agent(is_match);
                    for_delay.add_agent(is_match);
                }
                "allow" | "disallow" => {
                    for_delay.close();
                    if for_rules.close() && !value.is_empty() {
                        robots.rules.push(Rule::new(value, key == "allow"));
                    }
                }
                "crawl-delay" if for_delay.close() => robots.set_delay(value),
                _ => {}
            }
        }
        is_named.then_some(robots)
    }

    fn set_delay(&mut self, seconds: &str) {
        if let Ok(Ok(delay)) = seconds.replace(',', ".").parse().map(Duration::try_from_secs_f64) {
            self.delay = delay.min(DELAY_MAX);
        }
    }

    /// Whether the URL may be fetched. The longest matching pattern wins, and `Allow` wins a tie.
    pub(crate) fn allows(&self, url: &Url) -> bool {
        let target = &url[Position::BeforePath..Position::AfterQuery];
        // A pattern such as `/*%2F` does not say whether it means the path or the query.
        let forms = [true, false].map(|has_query| symbols(target, false, has_query));
        let matching =
            self.rules.iter().filter(|it| forms.iter().any(|form| matches(&it.pattern, form)));
        let best = matching.map(|rule| (rule.length, rule.allows)).max();
        target == "/robots.txt" || best.is_none_or(|(_, allows)| allows)
    }
}

/// A list of `User-agent` lines.
#[derive(Default)]
struct Group {
    applies: bool,
    is_closed: bool,
}

impl Group {
    fn add_agent(&mut self, is_match: bool) {
        *self = Self { applies: is_match || self.applies && !self.is_closed, is_closed: false };
    }

    /// Ends the list, and returns whether it names this crawler.
    fn close(&mut self) -> bool {
        self.is_closed = true;
        self.applies
    }
}

impl Rule {
    fn new(pattern: &str, allows: bool) -> Self {
        Self {
            pattern: symbols(pattern, true, true),
            length: normalize_escapes(pattern).len(),
            allows,
        }
    }
}

/// Splits a line into its key in lower case and its value, with bytes beyond ASCII escaped. Like
/// Google's parser, it accepts a space in place of the colon.
fn field(line: &[u8]) -> Option<(String, String)> {
    let escape =
        |&byte: &u8| if byte.is_ascii() { char::from(byte).into() } else { format!("%{byte:02X}") };
    let line: String = line
        .split(|byte| *byte == b'#')
        .next()?
        .iter()
        .map(escape)
        .collect::<Vec<String>>()
        .concat();
    let (key, rest) = line.trim().split_once([':', ' ', '\t'])?;
    let value = rest.trim_start().strip_prefix(':').unwrap_or(rest);
    Some((key.to_ascii_lowercase(), value.trim().to_owned()))
}

/// The name at the start of a value such as `Quorate/1.0`.
fn product_token(value: &str) -> &str {
    let is_part = |it: char| it.is_ascii_alphanumeric() || "_-*".contains(it);
    value.split(|it| !is_part(it)).next().unwrap_or_default()
}

/// Decodes a pattern or a path for comparison (2.2.2, 2.2.3). If it `has_query`, then `/` and `?`
/// equal their escapes after the first `?`.
fn symbols(text: &str, is_pattern: bool, has_query: bool) -> String {
    let mut symbols = String::new();
    let mut rest = text.as_bytes();
    let mut is_in_query = false;
    while let [first, after @ ..] = rest {
        let digit = |at: usize| after.get(at).and_then(|it| char::from(*it).to_digit(16));
        let escaped =
            if *first == b'%' { digit(0).zip(digit(1)).map(|it| it.0 * 16 + it.1) } else { None };
        rest = &after[escaped.map_or(0, |_| 2)..];
        is_in_query |= has_query && *first == b'?';
        symbols.extend(match (first, escaped) {
            (_, Some(byte @ (0x2f | 0x3f))) if !is_in_query => char::from_u32(ESCAPED + byte),
            (_, Some(byte)) => char::from_u32(byte),
            (b'*', _) if is_pattern => Some(ANY),
            (b'$', _) if is_pattern && rest.is_empty() => Some(END),
            _ => Some(char::from(*first)),
        });
    }
    symbols
}

/// Whether the pattern matches a prefix of the path.
fn matches(pattern: &str, path: &str) -> bool {
    let (pattern, path) = match pattern.strip_suffix(END).map(|it| it.rsplit_once(ANY).ok_or(it)) {
        None => (pattern, Some(path)),
        Some(Ok((before, last))) => (before, path.strip_suffix(last)),
        Some(Err(whole)) => return whole == path,
    };
    let mut parts = pattern.split(ANY);
    let rest = path.and_then(|path| path.strip_prefix(parts.next()?));
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn rules_are_read_as_the_standard_says() {
        for (file, path, expected) in [
            ("", "/", true),
            ("Disallow: /", "/", true),
            ("User-agent: *|Disallow:", "/", true),
            ("USER-AGENT : * # all|disallow:/a", "/ab", false),
            ("User-agent: *|Disallow: /a", "/A", true),
            ("User-agent: *|Disallow: /a|Allow: /a/b", "/a/b", true),
            ("User-agent: *|Allow: /a|Disallow: /a", "/a", true),
            ("User-agent: *|Disallow: /*?sort=", "/a?sort=up", false),
            ("User-agent: *|Disallow: /é%7e", "/%c3%a9~", false),
            ("User-agent: *|Disallow: /|User-agent: Quorate/1|Disallow:", "/a", true),
            ("User-agent: quorate||User-agent: other|Disallow: /", "/a", false),
            ("User-agent: *|Allow: /b|User-agent: other|Disallow: /", "/a", true),
            ("User-agent: *|Disallow: /a|User-agent: *|Disallow: /b", "/a", false),
            ("User-agent: quorate-news|Disallow: /", "/a", true),
            ("User-agent: Quorate;v1|Disallow: /", "/a", false),
            ("User-agent: quorate|Crawl-delay: 1|User-agent: other|Disallow: /", "/a", false),
            ("User-agent: quorate|Sitemap: /s|User-agent: other|Disallow: /", "/a", false),
            ("\u{feff}User-agent:\t*|Disallow /a", "/a", false),
            ("User-agent: *|Disallow: /", "/robots.txt", true),
            ("User-agent: *|Disallow: /star-%2A.html", "/star-*.html", false),
            ("User-agent: *|Disallow: /star-%2A.html", "/star-x.html", true),
            ("User-agent: *|Disallow: /price-%24", "/price-$5", false),
            ("User-agent: *|Disallow: /a$b", "/a%24b", false),
            ("User-agent: *|Disallow: /a$", "/a?", true),
            ("User-agent: *|Disallow: /find?q=l'eau", "/find?q=l'eau", false),
            ("User-agent: *|Disallow: /a b/{\"c\"}<`", "/a b/{\"c\"}<`", false),
            (
                "User-agent: *|Disallow: /bar?baz=https://foo.bar",
                "/bar?baz=https%3A%2F%2Ffoo.bar",
                false,
            ),
            (
                "User-agent: *|Disallow: /bar?baz=https%3A%2F%2Ffoo",
                "/bar?baz=https://foo.bar",
                false,
            ),
            ("User-agent: *|Disallow: /wiki/Special%3A", "/wiki/Special:Random", false),
            ("User-agent: *|Disallow: /a%2Fb", "/a/b", true),
            ("User-agent: *|Disallow: /a%2fb", "/a%2Fb", false),
            ("User-agent: *|Disallow: /*%2F", "/a?b=%2f", false),
            ("User-agent: *|Disallow: /*?", "/a%3Fb", true),
            ("User-agent: *|Disallow: /*20", "/a%20b", true),
            ("User-agent: *|Disallow: /100%", "/100%25", false),
            ("User-agent: *|Disallow: /%62%61%7A|Allow: /baz/", "/baz/a", true),
        ] {
            let url = format!("http://site.test{path}").parse().unwrap();
            for line_end in ["\n", "\r\n", "\r"] {
                let robots = Robots::parse(file.replace('|', line_end).as_bytes(), false);
                assert_eq!(robots.allows(&url), expected, "{path} under {file}");
            }
        }
    }

    #[test]
    fn bytes_are_read_whatever_their_encoding_and_a_cut_line_is_ignored() {
        let utf16 = "\u{feff}User-agent: *\nDisallow: /é".encode_utf16().flat_map(u16::to_le_bytes);
        for (file, is_cut, path, expected) in [
            (&b"User-agent: *\nDisallow: /caf\xe9"[..], false, "/caf%E9", false),
            (b"# \xff\nUser-agent: *\nDisallow: /caf\xc3\xa9", false, "/café", false),
            (&utf16.collect::<Vec<_>>(), false, "/é", false),
            (b"User-agent: *\nDisallow: /a\nAllow: /a", true, "/a", false),
            (b"User-agent: *\nDisallow: /", true, "/a", true),
        ] {
            let url = format!("http://site.test{path}").parse().unwrap();
            assert_eq!(
                Robots::parse(file, is_cut).allows(&url),
                expected,
                "{}",
                file.escape_ascii()
            );
        }
    }

    #[test]
    fn sitemaps_belong_to_no_group() {
        let file = b"Sitemap: http://site.test/a\nUser-agent: other\nSITEMAP : /b # c\nSitemap:";
        assert_eq!(Robots::parse(file, false).sitemaps, ["http://site.test/a", "/b"]);
    }

    #[test]
    fn crawl_delay_is_parsed_as_seconds() {
        for (value, millis) in [("2", 2000), ("0.5", 500), ("0,5", 500), ("-1", 0), ("NaN", 0)] {
            let robots = Robots::parse(
                format!("User-agent: *\nCrawl-delay: {value}\nUser-agent: other\nCrawl-delay: 9")
                    .as_bytes(),
                false,
            );
            assert_eq!(robots.delay.as_millis(), millis, "{value}");
        }
    }

    #[test]
    fn pattern_matching_agrees_with_a_backtracking_reference() {
        fn slowly(pattern: &[u8], path: &[u8]) -> bool {
            match pattern {
                [] => true,
                [b'$'] => path.is_empty(),
                [b'*', rest @ ..] => (0..=path.len()).any(|at| slowly(rest, &path[at..])),
                [first, rest @ ..] => path.first() == Some(first) && slowly(rest, &path[1..]),
            }
        }
        let mut random = Random::new(1);
        let mut word = |letters: u64| -> String {
            (0..random.below(7))
                .map(|_| ['a', 'b', '$', '*'][random.below(letters) as usize])
                .collect()
        };
        for _ in 0..20_000 {
            let pattern = word(4);
            let path = word(3);
            let expected = slowly(pattern.as_bytes(), path.as_bytes());
            assert_eq!(
                matches(&symbols(&pattern, true, true), &path),
                expected,
                "{pattern} on {path}"
            );
        }
    }
}
