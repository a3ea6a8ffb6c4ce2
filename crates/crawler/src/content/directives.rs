//! What a page asks of crawlers, in robots meta tags and in `X-Robots-Tag` headers.

use crate::AGENT;

/// Directives that have a value after a colon. Any other word before a colon names a crawler.
const WITH_VALUE: [&str; 4] =
    ["max-snippet", "max-image-preview", "max-video-preview", "unavailable_after"];

/// The restrictions of all tags and headers together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Directives {
    /// The page must not be stored.
    pub(crate) no_index: bool,
    /// The page's links must not be followed.
    pub(crate) no_follow: bool,
}

impl Directives {
    /// Adds a list such as `noindex, otherbot: nofollow`. A crawler's name applies to the rest of
    /// the list.
    pub(crate) fn add(&mut self, list: &str) {
        let is_name = |it: &str| !it.contains(' ') && !WITH_VALUE.contains(&it);
        let mut applies = true;
        for mut item in list.to_ascii_lowercase().split([',', ';']) {
            if let Some((name, rest)) = item.split_once(':').filter(|it| is_name(it.0.trim())) {
                applies = [AGENT, "*", "robots"].contains(&name.trim());
                item = rest;
            }
            let words = item.split_whitespace().take_while(|it| applies && !it.contains(':'));
            for word in words {
                self.no_index |= matches!(word, "noindex" | "none");
                self.no_follow |= matches!(word, "nofollow" | "none");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directives_for_this_crawler_apply() {
        for (list, no_index, no_follow) in [
            ("NoIndex", true, false),
            ("index,nofollow", false, true),
            ("noindex nofollow", true, true),
            ("none", true, true),
            ("all, noimageindex", false, false),
            ("max-image-preview: none", false, false),
            ("max-snippet:20, noindex", true, false),
            ("unavailable_after: Wednesday, 03-Nov-2100 15:00:00 GMT, nofollow", false, true),
            ("otherbot: noindex, nofollow", false, false),
            ("Quorate: noindex, nofollow", true, true),
            ("nofollow, otherbot: noindex", false, true),
            ("otherbot: nofollow, quorate: noindex", true, false),
        ] {
            let mut directives = Directives::default();
            directives.add(list);
            assert_eq!(
                (directives.no_index, directives.no_follow),
                (no_index, no_follow),
                "{list}"
            );
        }
    }
}
