//! The headers and tags that clients give to objects and buckets.

use bytes::Bytes;
use quorate_namespace::objects::{Attributes, Tags};

use crate::acl;
use crate::error::{Result, ensure};
use crate::request::{Request, parse_pairs};
use crate::xml::Child::{Group, Groups, Text};
use crate::xml::{Element, Xml, malformed};

/// The headers that are stored with an object, and that `response-*` parameters can override.
pub(crate) const STORED: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];
pub(crate) const METADATA: &str = "x-amz-meta-";
pub(crate) const OBJECT_TAGS_MAX: usize = 10;
/// The limit on stored headers and metadata, which is that on a request's headers in S3.
const BYTES_MAX: usize = 8 << 10;

fn joined(request: &Request, name: &str) -> Bytes {
    Vec::from_iter(request.headers.get_all(name).iter().map(|it| it.as_bytes())).join(&b',').into()
}

/// `aws-chunked` describes the request, and not the object.
fn stored_header(request: &Request, name: &str) -> Option<(String, Bytes)> {
    let mut value = joined(request, name);
    if name == "content-encoding" {
        let codings = value.split(|it| *it == b',').filter(|it| it.trim_ascii() != b"aws-chunked");
        value = Bytes::copy_from_slice(Vec::from_iter(codings).join(&b',').trim_ascii());
    }
    (!value.is_empty()).then(|| (name.to_owned(), value))
}

pub(crate) fn of_request(request: &Request) -> Result<Attributes> {
    let names = request.headers.keys().map(|name| name.as_str());
    let attributes = Attributes {
        headers: STORED.iter().filter_map(|name| stored_header(request, name)).collect(),
        metadata: names
            .filter_map(|it| Some((it.strip_prefix(METADATA)?.into(), joined(request, it))))
            .collect(),
        tags: tags_of_request(request)?,
        is_public: acl::of_new_object(request)?,
    };
    let bytes: usize = attributes
        .headers
        .iter()
        .chain(&attributes.metadata)
        .map(|(name, value)| name.len() + value.len())
        .sum();
    ensure!(
        bytes <= BYTES_MAX,
        MetadataTooLarge,
        "An object's headers and metadata have at most {BYTES_MAX} bytes"
    );
    Ok(attributes)
}

pub(crate) fn tags_of_request(request: &Request) -> Result<Tags> {
    checked_tags(parse_pairs(request.header("x-amz-tagging").unwrap_or_default())?, OBJECT_TAGS_MAX)
}

fn checked_tags(pairs: Vec<(String, String)>, count_max: usize) -> Result<Tags> {
    let fits = |(key, value): &(String, String)| {
        (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256
    };
    ensure!(
        pairs.iter().all(fits),
        InvalidTag,
        "A tag's key has 1 to 128 characters, and its value at most 256"
    );
    let count = pairs.len();
    let tags = Tags::from_iter(pairs);
    ensure!(
        count <= count_max && count == tags.len(),
        InvalidTag,
        "There may be {count_max} tags, with different keys"
    );
    Ok(tags)
}

/// The tags among the children of an element.
pub(crate) fn tags_in(parent: &Element, count_max: usize) -> Result<Tags> {
    let pair = |tag: &Element| {
        tag.only(&[Text("Key"), Text("Value")])?;
        Ok((tag.required("Key")?.to_owned(), tag.required("Value")?.to_owned()))
    };
    checked_tags(parent.all("Tag").map(pair).collect::<Result<_>>()?, count_max)
}

pub(crate) fn parse_tags(document: &[u8], count_max: usize) -> Result<Tags> {
    let root = Element::parse(document, "Tagging")?;
    let set = root.only(&[Group("TagSet")])?.child("TagSet");
    let set = set.ok_or_else(|| malformed("Tagging lacks TagSet"))?;
    tags_in(set.only(&[Groups("Tag")])?, count_max)
}

pub(crate) fn tags_document(tags: &Tags) -> Vec<u8> {
    let tag = |xml: &mut Xml, key, value| {
        [("Key", key), ("Value", value)].iter().for_each(|it| xml.leaf(it.0, it.1))
    };
    let all = |xml: &mut Xml| {
        tags.iter().for_each(|(key, value)| xml.element("Tag", |xml| tag(xml, key, value)))
    };
    Xml::document("Tagging", |xml| xml.element("TagSet", all))
}
