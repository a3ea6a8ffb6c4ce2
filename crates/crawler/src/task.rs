//! The entries of the queue, and their format in znodes.

use std::collections::BTreeSet;
use std::fmt::Write;

use url::Url;

/// Identifies a record, so that appending the same record twice stores it only once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordId {
    /// The writer's random id.
    pub writer: u64,
    /// The record's sequence number. Each writer starts at 1.
    pub sequence: u64,
}

/// A URL to visit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct QueuedUrl {
    pub(crate) url: Url,
    /// Whether `robots.txt` or a sitemap index named the URL.
    pub(crate) is_sitemap: bool,
}

pub(crate) type QueuedUrls = BTreeSet<QueuedUrl>;

/// What remains to be done for a URL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Work {
    /// Fetch the page, queue its links and store it.
    Visit,
    /// Queue these links of the page, which a limit has kept out of the queue.
    Queue(QueuedUrls),
    /// Fetch the page only for its links, because they were too many to keep.
    Revisit,
}

/// An entry of the queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Task {
    pub(crate) link: QueuedUrl,
    /// The number of consecutive redirects that led to this URL.
    pub(crate) redirects: u8,
    /// The id of the page's output record. It is set once a worker has started to store the page.
    pub(crate) record: Option<RecordId>,
    pub(crate) work: Work,
}

impl Task {
    pub(crate) fn new(link: QueuedUrl, redirects: u8) -> Self {
        Self { link, redirects, record: None, work: Work::Visit }
    }

    /// The first line is `URL REDIRECTS [WRITER SEQUENCE] [sitemap] [revisit]`. Each further line is
    /// a link to queue: `URL [sitemap]`.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mark = |link: &QueuedUrl| if link.is_sitemap { " sitemap" } else { "" };
        let record = self.record.map(|id| format!(" {} {}", id.writer, id.sequence));
        let mut text = format!(
            "{} {}{}{}",
            self.link.url,
            self.redirects,
            record.unwrap_or_default(),
            mark(&self.link)
        );
        match &self.work {
            Work::Visit => {}
            Work::Revisit => text.push_str(" revisit"),
            Work::Queue(links) => {
                links.iter().for_each(|it| _ = write!(text, "\n{}{}", it.url, mark(it)))
            }
        }
        text.into()
    }

    pub(crate) fn decode(data: &[u8]) -> Option<Self> {
        let link = |words: &[&str]| {
            Some(QueuedUrl {
                url: words.first()?.parse().ok()?,
                is_sitemap: words.contains(&"sitemap"),
            })
        };
        let mut lines =
            str::from_utf8(data).ok()?.lines().map(|line| Vec::from_iter(line.split(' ')));
        let words = lines.next()?;
        let mut numbers = words.iter().skip(2).flat_map(|word| word.parse());
        let record = numbers.next().zip(numbers.next());
        let work = match lines.map(|words| link(&words)).collect::<Option<QueuedUrls>>()? {
            _ if words.contains(&"revisit") => Work::Revisit,
            links if links.is_empty() => Work::Visit,
            links => Work::Queue(links),
        };
        Some(Self {
            link: link(&words)?,
            redirects: words.get(1)?.parse().ok()?,
            record: record.map(|(writer, sequence)| RecordId { writer, sequence }),
            work,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first two entries are all that format 1 has.
    #[test]
    fn entries_of_every_format_are_read_and_written() {
        let link = |path: &str, is_sitemap| QueuedUrl {
            url: format!("http://s.test/{path}").parse().unwrap(),
            is_sitemap,
        };
        let page = Task::new(link("", false), 2);
        let sitemap = Task::new(link("", true), 0);
        let record = Some(RecordId { writer: 77, sequence: 5 });
        let links = Work::Queue([link("a", false), link("b", true)].into());
        for (text, task) in [
            ("http://s.test/ 2", page.clone()),
            ("http://s.test/ 2 77 5", Task { record, ..page.clone() }),
            ("http://s.test/ 0 sitemap revisit", Task { work: Work::Revisit, ..sitemap }),
            (
                "http://s.test/ 2\nhttp://s.test/a\nhttp://s.test/b sitemap",
                Task { work: links, ..page },
            ),
        ] {
            assert_eq!(task.encode(), text.as_bytes());
            assert_eq!(Task::decode(text.as_bytes()), Some(task));
        }
    }
}
