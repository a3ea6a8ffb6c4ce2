//! The Robots Exclusion Protocol (RFC 9309), and the common extension `Crawl-delay`.

use std::time::Duration;

use url::{Position, Url};

use crate::AGENT;
use crate::scope::normalize_escapes;

const DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

/// The rules of one site that apply to this crawler.
#[derive(Debug, Default)]
pub(crate) struct Robots {
    /// Each pattern, with `true` for `Allow` and `false` for `Disallow`.
    rules: Vec<(String, bool)>,
    pub(crate) delay: Duration,
}

impl Robots {
    /// Parses the rule groups that name this crawler. If there are none, falls back to the groups
    /// that apply to all crawlers.
    pub(crate) fn parse(text: &str) -> Self {
        Self::for_agent(text, AGENT).or_else(|| Self::for_agent(text, "*")).unwrap_or_default()
    }

    fn for_agent(text: &str, agent: &str) -> Option<Self> {
        let mut robots = Self::default();
        let (mut is_named, mut applies, mut in_rules) = (false, false, false);
        for (key, value) in text.split(['\r', '\n']).filter_map(field) {
            if key == "user-agent" {
                let name = value.split(['/', ' ']).next().unwrap_or_default();
                applies = (applies && !in_rules) || name.eq_ignore_ascii_case(agent);
                (is_named, in_rules) = (is_named || applies, false);
            } else if matches!(&*key, "allow" | "disallow" | "crawl-delay") {
                in_rules = true;
                if applies && !value.is_empty() {
                    robots.add(&key, value);
                }
            }
        }
        is_named.then_some(robots)
    }

    fn add(&mut self, key: &str, value: &str) {
        if key != "crawl-delay" {
            self.rules.push((normalize_escapes(value), key == "allow"));
        } else if let Ok(Ok(delay)) =
            value.replace(',', ".").parse().map(Duration::try_from_secs_f64)
        {
            self.delay = delay.min(DELAY_MAX);
        }
    }

    /// Whether the URL may be fetched. The longest matching pattern wins, and `Allow` wins a tie.
    pub(crate) fn allows(&self, url: &Url) -> bool {
        let path = normalize_escapes(&url[Position::BeforePath..Position::AfterQuery]);
        let matching = self.rules.iter().filter(|(pattern, _)| matches(pattern, &path));
        matching.map(|(pattern, allows)| (pattern.len(), *allows)).max().is_none_or(|best| best.1)
    }
}

fn field(line: &str) -> Option<(String, &str)> {
    let (key, value) = line.split('#').next()?.split_once(':')?;
    Some((key.trim().to_ascii_lowercase(), value.trim()))
}

/// Whether the pattern matches a prefix of the path. `*` matches any text, and a trailing `$`
/// matches the end of the path.
fn matches(pattern: &str, path: &str) -> bool {
    let (pattern, path) = match pattern.strip_suffix('$').map(|it| it.rsplit_once('*').ok_or(it)) {
        None => (pattern, Some(path)),
        Some(Ok((before, last))) => (before, path.strip_suffix(last)),
        Some(Err(whole)) => return whole == path,
    };
    let mut parts = pattern.split('*');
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
        ] {
            let url = format!("http://site.test{path}").parse().unwrap();
            for line_end in ["\n", "\r\n", "\r"] {
                let robots = Robots::parse(&file.replace('|', line_end));
                assert_eq!(robots.allows(&url), expected, "{path} under {file}");
            }
        }
    }

    #[test]
    fn crawl_delay_is_parsed_as_seconds() {
        for (value, millis) in [("2", 2000), ("0.5", 500), ("0,5", 500), ("-1", 0), ("NaN", 0)] {
            let robots = Robots::parse(&format!("User-agent: *\nCrawl-delay: {value}"));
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
            let (pattern, path) = (word(4), word(3));
            let expected = slowly(pattern.as_bytes(), path.as_bytes());
            assert_eq!(matches(&pattern, &path), expected, "{pattern} on {path}");
        }
    }
}
