//! Listings of objects and of uploads.

use quorate_namespace::objects::{Listing, Object, ObjectAnswer, ObjectAsk, Selection, Upload};

use crate::call::Call;
use crate::checksums::{base64, from_base64};
use crate::dates;
use crate::error::{Result, ensure, error};
use crate::host::{Exchange, answer};
use crate::request::{Request, encode_path};
use crate::response::{Response, document, quoted};
use crate::xml::Xml;

/// The operations that list objects. Each object has the one version `null`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    First,
    Second,
    Versions,
}

/// What all listings share.
struct Page<'a> {
    request: &'a Request,
    selection: Selection,
}

impl<'a> Page<'a> {
    fn new(request: &'a Request, after: String, count: &str) -> Result<Self> {
        ensure!(
            matches!(&*request.text("encoding-type"), "" | "url"),
            InvalidArgument,
            "encoding-type must be url"
        );
        let (prefix, delimiter) = (request.text("prefix"), request.text("delimiter"));
        let is_short = [&prefix, &delimiter, &after].iter().all(|it| it.len() <= 2_048);
        ensure!(is_short, InvalidArgument, "The prefix, the delimiter or the marker is too long");
        Ok(Self {
            request,
            selection: Selection { prefix, delimiter, after, count: request.page_size(count)? },
        })
    }

    fn is_encoded(&self) -> bool {
        self.request.parameter("encoding-type") == Some("url")
    }

    fn key(&self, key: &str) -> String {
        if self.is_encoded() { encode_path(key) } else { key.to_owned() }
    }

    /// The last entry, if another page follows.
    fn last<'b, T>(
        &self,
        entries: &'b Listing<T>,
        has_more: bool,
    ) -> Option<&'b (String, Option<T>)> {
        entries.last().filter(|_| has_more)
    }

    fn write_head(&self, xml: &mut Xml, is_truncated: bool) {
        xml.optional(
            "Delimiter",
            Some(self.key(&self.selection.delimiter)).filter(|it| !it.is_empty()),
        );
        xml.optional("EncodingType", self.is_encoded().then_some("url"));
        xml.leaf("IsTruncated", is_truncated);
    }

    fn write_entries<T>(
        &self,
        xml: &mut Xml,
        name: &str,
        entries: &Listing<T>,
        write: impl Fn(&mut Xml, &T),
    ) {
        for (key, value) in entries.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))) {
            xml.element(name, |xml| {
                xml.leaf("Key", self.key(key));
                write(xml, value);
            });
        }
        let groups = entries.iter().filter(|(_, value)| value.is_none());
        groups.for_each(|(key, _)| {
            xml.element("CommonPrefixes", |xml| xml.leaf("Prefix", self.key(key)))
        });
    }

    /// Clients do not decode the prefix of the first style.
    fn write_position(&self, xml: &mut Xml, style: Style, next: Option<&str>) {
        let Selection { prefix, after, .. } = &self.selection;
        xml.leaf("Prefix", if style == Style::First { prefix.clone() } else { self.key(prefix) });
        match style {
            Style::First => {
                xml.leaf("Marker", self.key(after));
                xml.optional("NextMarker", next.map(|it| self.key(it)));
            }
            Style::Second => {
                xml.optional(
                    "StartAfter",
                    self.request.parameter("start-after").map(|it| self.key(it)),
                );
                xml.optional("ContinuationToken", self.request.parameter("continuation-token"));
                xml.optional("NextContinuationToken", next.map(|it| base64(it.as_bytes())));
            }
            Style::Versions => {
                xml.leaf("KeyMarker", self.key(after));
                xml.leaf("VersionIdMarker", self.request.text("version-id-marker"));
                xml.optional("NextKeyMarker", next.map(|it| self.key(it)));
                xml.optional("NextVersionIdMarker", next.map(|_| "null"));
            }
        }
    }

    fn write_object(&self, xml: &mut Xml, style: Style, object: &Object) {
        xml.optional("VersionId", (style == Style::Versions).then_some("null"));
        xml.optional("IsLatest", (style == Style::Versions).then_some(true));
        xml.leaf("LastModified", dates::iso(object.modified_ms));
        xml.leaf("ETag", quoted(object.digest.etag));
        xml.checksum_kind(object.digest.checksum.as_ref());
        xml.leaf("Size", object.version.length);
        xml.leaf("StorageClass", "STANDARD");
        if style != Style::Second || self.request.parameter("fetch-owner") == Some("true") {
            xml.user("Owner", &object.owner);
        }
    }
}

impl Style {
    fn after(self, request: &Request) -> Result<String> {
        match (self, request.text("continuation-token")) {
            (Self::First, _) => Ok(request.text("marker")),
            (Self::Versions, _) => Ok(request.text("key-marker")),
            (Self::Second, token) if token.is_empty() => Ok(request.text("start-after")),
            (Self::Second, token) => from_base64(&token)
                .and_then(|key| String::from_utf8(key).ok())
                .ok_or_else(|| error!(InvalidArgument, "The continuation token is not valid")),
        }
    }
}

pub(super) fn write_upload(xml: &mut Xml, upload: &Upload) {
    xml.leaf("UploadId", &upload.id);
    ["Initiator", "Owner"].iter().for_each(|name| xml.user(name, &upload.owner));
    xml.leaf("StorageClass", "STANDARD");
    xml.leaf("Initiated", dates::iso(upload.begun_ms));
    xml.checksum_kind(upload.checksum.as_ref());
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn list_objects(&self, style: Style) -> Result<Response> {
        let page = Page::new(&self.request, style.after(&self.request)?, "max-keys")?;
        answer!(
            ObjectAnswer::Objects { entries, has_more } =
                self.ask(ObjectAsk::List(page.selection.clone())).await?
        );
        let next = page.last(&entries, has_more).map(|(key, _)| key.as_str());
        let (root, name) = if style == Style::Versions {
            ("ListVersionsResult", "Version")
        } else {
            ("ListBucketResult", "Contents")
        };
        Ok(document(root, |xml| {
            xml.leaf("Name", &self.request.bucket);
            page.write_position(xml, style, next);
            xml.optional("KeyCount", (style == Style::Second).then_some(entries.len()));
            xml.leaf("MaxKeys", page.selection.count);
            page.write_head(xml, next.is_some());
            page.write_entries(xml, name, &entries, |xml, object| {
                page.write_object(xml, style, object)
            });
        }))
    }

    pub(super) async fn list_uploads(&self) -> Result<Response> {
        let page = Page::new(&self.request, self.request.text("key-marker"), "max-uploads")?;
        let after_upload = Some(self.request.text("upload-id-marker")).filter(|it| !it.is_empty());
        let ask = ObjectAsk::Uploads { selection: page.selection.clone(), after_upload };
        answer!(ObjectAnswer::Uploads { entries, has_more } = self.ask(ask).await?);
        let last = page.last(&entries, has_more);
        Ok(document("ListMultipartUploadsResult", |xml| {
            xml.leaf("Bucket", &self.request.bucket);
            xml.leaf("Prefix", page.key(&page.selection.prefix));
            xml.leaf("KeyMarker", page.key(&page.selection.after));
            xml.leaf("UploadIdMarker", self.request.text("upload-id-marker"));
            xml.optional("NextKeyMarker", last.map(|(key, _)| page.key(key)));
            xml.optional(
                "NextUploadIdMarker",
                last.map(|(_, it)| it.as_ref().map_or("", |it| &it.id)),
            );
            xml.leaf("MaxUploads", page.selection.count);
            page.write_head(xml, last.is_some());
            page.write_entries(xml, "Upload", &entries, write_upload);
        }))
    }
}
