//! Reads one page of a listing. A prune deletes what no listed backup needs, so a page counts only if
//! it is complete.

use quorate_backup::{ObjectInfo, StoreError};
use rusty_s3::actions::ListObjectsV2;

use super::errors::{incomplete_listing, not_s3};

const START: &str = "<ListBucketResult";
const END: &str = "</ListBucketResult>";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

pub(super) struct Page {
    /// Their keys lack the repository's prefix.
    pub(super) objects: Vec<ObjectInfo>,
    /// The token for the next page, if there is one.
    pub(super) next: Option<String>,
}

impl Page {
    /// The parser of `rusty_s3` accepts an unfinished document, and only Amazon's XML namespace. So
    /// the root element is checked and replaced here.
    pub(super) fn parse(text: &str, prefix: &str) -> Result<Self, StoreError> {
        let (_, root) =
            text.split_once(START).ok_or_else(|| not_s3("its reply is not a listing"))?;
        let content = root.trim_end().strip_suffix(END).and_then(|it| it.split_once('>'));
        let (_, content) = content.ok_or_else(incomplete_listing)?;
        let page =
            ListObjectsV2::parse_response(&format!("{START} xmlns='{NAMESPACE}'>{content}{END}"));
        let page = page.map_err(|error| not_s3(&format!("its listing is not valid: {error}")))?;
        if key_count(content).is_some_and(|count| count > page.contents.len()) {
            return Err(incomplete_listing());
        }
        let objects = page.contents.into_iter().map(|it| {
            let modified = it.last_modified.and_then(|text| text.parse::<jiff::Timestamp>().ok());
            Some(ObjectInfo {
                key: it.key.strip_prefix(prefix)?.into(),
                bytes: it.size.unwrap_or(0),
                // What has no date never counts as old.
                modified_ms: modified.map_or(u64::MAX, |it| it.as_millisecond().cast_unsigned()),
            })
        });
        let objects = objects.collect::<Option<_>>();
        let objects = objects.ok_or_else(|| not_s3("it lists a key outside the prefix"))?;
        Ok(Self { objects, next: page.next_continuation_token })
    }
}

fn key_count(content: &str) -> Option<usize> {
    content.split_once("<KeyCount>")?.1.split_once('<')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(attributes: &str) -> String {
        let row =
            |key| format!("<Contents><Key>site/{key}</Key><Generation>1</Generation></Contents>");
        let rows = ["a", "b"].map(row).concat();
        format!(
            "<?xml version='1.0'?>{START}{attributes}><IsTruncated>false</IsTruncated>{rows}<KeyCount>2</KeyCount>{END}"
        )
    }

    #[test]
    fn a_listing_may_have_any_namespace() {
        let amazon = format!(" xmlns=\"{NAMESPACE}\"");
        for attributes in [&amazon, " xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
            let page = Page::parse(&(listing(attributes) + "\n"), "site/").unwrap();
            assert!(page.objects.iter().map(|it| &it.key).eq(["a", "b"]), "{attributes}");
        }
    }

    #[test]
    fn an_incomplete_listing_is_an_error() {
        let whole = listing("");
        let cut = (0..whole.len()).map(|end| whole[..end].to_owned());
        let changes = [("false", "true"), (">2<", ">3<"), ("site/b", "site%2Fb")];
        for text in cut.chain(changes.map(|(from, to)| whole.replace(from, to))) {
            assert!(Page::parse(&text, "site/").is_err(), "Complete listings: {text}");
        }
    }
}
