//! Reads one page of a listing. A prune deletes what no listed backup needs, so a page counts only if
//! it is complete.

use percent_encoding::percent_decode_str;
use quorate_s3::{Element, parse_zoned};

use super::errors::{incomplete_listing, not_s3};
use crate::{ObjectInfo, StoreError};

const START: &str = "<ListBucketResult";
const END: &str = "</ListBucketResult>";

pub(super) struct Page {
    /// The objects. Their keys do not include the repository's prefix.
    pub(super) objects: Vec<ObjectInfo>,
    /// The token for the next page, if there is one.
    pub(super) next: Option<String>,
}

impl Page {
    pub(super) fn parse(text: &str, prefix: &str) -> Result<Self, StoreError> {
        let root = root_of(text)?;
        let is_encoded = root.text("EncodingType") == Some("url");
        let objects = root.all("Contents").map(|row| object(row, is_encoded, prefix));
        let objects = objects.collect::<Result<Vec<_>, _>>()?;
        if root.number("KeyCount").ok().flatten().is_some_and(|count: usize| count > objects.len())
        {
            return Err(incomplete_listing());
        }
        Ok(Self { objects, next: next_token(&root)? })
    }
}

fn invalid(error: quorate_s3::Error) -> StoreError {
    not_s3(&format!("its listing is not valid: {}", error.message))
}

fn root_of(text: &str) -> Result<Element, StoreError> {
    let start = text.find(START).ok_or_else(|| not_s3("its reply is not a listing"))?;
    if !text.trim_end().ends_with(END) {
        return Err(incomplete_listing());
    }
    Element::parse(&text.as_bytes()[start..], "ListBucketResult").map_err(invalid)
}

/// Returns the continuation token if the listing is truncated. Some servers send a token with the last page
/// too.
fn next_token(root: &Element) -> Result<Option<String>, StoreError> {
    let token = root.text("NextContinuationToken").filter(|it| !it.is_empty());
    match (root.text("IsTruncated").map(str::trim), token) {
        (Some("false" | "0"), _) | (None, None) => Ok(None),
        (_, Some(token)) => Ok(Some(token.into())),
        (Some(_), None) => Err(not_s3("its listing is not valid: it names no next page")),
    }
}

fn object(row: &Element, is_encoded: bool, prefix: &str) -> Result<ObjectInfo, StoreError> {
    let key = row.required("Key").map_err(invalid)?;
    let key = if is_encoded { decode(key) } else { key.into() };
    let key =
        key.strip_prefix(prefix).ok_or_else(|| not_s3("it lists a key outside the prefix"))?;
    let modified_ms = row.text("LastModified").and_then(parse_zoned);
    Ok(ObjectInfo {
        key: key.into(),
        bytes: row.number("Size").map_err(invalid)?.unwrap_or(0),
        // Treat an object without a date as new, so that it never counts as expired.
        modified_ms: modified_ms.map_or(u64::MAX, i64::cast_unsigned),
    })
}

/// Decodes a URL-encoded key. Amazon and MinIO encode a space as `+`.
fn decode(key: &str) -> String {
    percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into()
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
        let amazon = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";
        for attributes in [amazon, " xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
            let page = Page::parse(&(listing(attributes) + "\n"), "site/").unwrap();
            assert!(page.objects.iter().map(|it| &it.key).eq(["a", "b"]), "{attributes}");
        }
    }

    #[test]
    fn keys_are_decoded_if_the_server_has_encoded_them() {
        let text = listing("").replace("site/", "a+%C3%A9%2B/");
        let text = text.replace("<KeyCount>", "<EncodingType>url</EncodingType><KeyCount>");
        assert_eq!(Page::parse(&text, "a é+/").unwrap().objects[0].key, "a");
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
