//! The scope and limits of a crawl.

use std::time::Duration;

use crate::Scope;

/// The settings of a crawl. They must be identical for all workers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The start URL and the hosts that the crawler may visit.
    pub scope: Scope,
    /// The maximum distance from the start page, measured in links. Redirects do not add to the
    /// distance.
    pub depth_max: u16,
    /// The maximum number of URLs to visit.
    pub urls_max: u32,
    /// Pages larger than this are skipped.
    pub page_bytes_max: usize,
    /// The minimum interval between two requests to one host, across all workers.
    pub interval: Duration,
    /// Whether to store each page's title and text instead of its source.
    pub stores_text: bool,
}

impl Settings {
    /// Formats the settings as a command line. Only settings that affect the crawl's result are
    /// included.
    pub(crate) fn describe(&self) -> String {
        let Self { scope, depth_max, urls_max, page_bytes_max, .. } = self;
        let hosts: String = scope.hosts.iter().map(|host| format!(" --host {host}")).collect();
        let flag = |is_set, flag| if is_set { flag } else { "" };
        format!(
            "{}{hosts}{}{} --depth {depth_max} --pages {urls_max} --page-bytes {page_bytes_max}",
            scope.start,
            flag(scope.any_host, " --any-host"),
            flag(self.stores_text, " --text"),
        )
    }
}
