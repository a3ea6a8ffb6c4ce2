//! The scope and limits of a crawl, and their format in the crawl's root znode.

use std::time::Duration;

use crate::Scope;

/// The last line of a root znode in format 2. Workers that know only format 1 refuse such a crawl.
const FORMAT_2: &str = "\nformat 2";

/// The settings of a crawl.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The start URL and the hosts that the crawler may visit. All workers must have the same.
    pub scope: Scope,
    /// Whether to store each page's title and text instead of its source. All workers must agree.
    pub stores_text: bool,
    /// The limits. A process that joins a crawl may raise them for all workers.
    pub limits: Limits,
    /// The minimum interval between two requests to one host, across all workers.
    pub interval: Duration,
    /// How long to retry a URL after a temporary failure.
    pub retry_time: Duration,
}

/// The limits of a crawl.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The maximum distance from the start page, measured in links. Redirects do not add to the
    /// distance.
    pub depth: u16,
    /// The maximum number of URLs to visit.
    pub pages: u32,
    /// Pages larger than this are skipped.
    pub page_bytes: u32,
}

/// The settings that affect a crawl's result, as they are stored in its root znode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Terms {
    /// The command line without the limits.
    pub(crate) fixed: String,
    pub(crate) limits: Limits,
    /// Whether the crawl has format 1, whose workers discard the links beyond a limit.
    pub(crate) is_format_1: bool,
}

impl Terms {
    pub(crate) fn of(Settings { scope, stores_text, limits, .. }: &Settings) -> Self {
        let hosts: String = scope.hosts.iter().map(|host| format!(" --host {host}")).collect();
        let flag = |is_set, flag| if is_set { flag } else { "" };
        let flags = [flag(scope.any_host, " --any-host"), flag(*stores_text, " --text")].concat();
        Self {
            fixed: format!("{}{hosts}{flags}", scope.start),
            limits: *limits,
            is_format_1: false,
        }
    }

    /// Formats the terms as a command line.
    pub(crate) fn describe(&self) -> String {
        let Limits { depth, pages, page_bytes } = self.limits;
        format!("{} --depth {depth} --pages {pages} --page-bytes {page_bytes}", self.fixed)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        (self.describe() + if self.is_format_1 { "" } else { FORMAT_2 }).into()
    }

    pub(crate) fn decode(data: &[u8]) -> Option<Self> {
        let text = str::from_utf8(data).ok()?;
        let (fixed, rest) = text.strip_suffix(FORMAT_2).unwrap_or(text).split_once(" --depth ")?;
        let (depth, rest) = rest.split_once(" --pages ")?;
        let (pages, page_bytes) = rest.split_once(" --page-bytes ")?;
        let limits = Limits {
            depth: depth.parse().ok()?,
            pages: pages.parse().ok()?,
            page_bytes: page_bytes.parse().ok()?,
        };
        Some(Self { fixed: fixed.into(), limits, is_format_1: !text.ends_with(FORMAT_2) })
    }

    /// Whether these terms differ from `earlier` ones at most by higher limits.
    pub(crate) fn extend(&self, earlier: &Self) -> bool {
        let new = self.limits;
        let old = earlier.limits;
        self.fixed == earlier.fixed
            && new.depth >= old.depth
            && new.pages >= old.pages
            && new.page_bytes >= old.page_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read_and_limits_can_only_rise() {
        let old = "http://s.test/ --host a.test --text --depth 3 --pages 10 --page-bytes 1000";
        let terms = |text: &str| Terms::decode(text.as_bytes()).unwrap();
        let limits = Limits { depth: 3, pages: 10, page_bytes: 1000 };
        for (text, is_format_1) in [(old, true), (&format!("{old}\nformat 2"), false)] {
            assert_eq!((terms(text).limits, terms(text).is_format_1), (limits, is_format_1));
            assert_eq!(terms(text).encode(), text.as_bytes());
        }
        assert_eq!(Terms::decode(format!("{old}\nformat 3").as_bytes()), None);
        for (from, to, extends) in [
            ("10 ", "11 ", true),
            ("10 ", "9 ", false),
            ("3", "4", true),
            ("3", "2", false),
            (" --text", "", false),
        ] {
            assert_eq!(terms(&old.replace(from, to)).extend(&terms(old)), extends, "{from} {to}");
        }
    }
}
