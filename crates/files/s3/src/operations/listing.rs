//! Listings of objects, of versions and of uploads.

use std::borrow::Cow;

use quorate_namespace::objects::{
    ListedVersion, Listing, Object, ObjectAnswer, ObjectQuery, Selection, Stamp, Upload, VersionId,
    Versioning,
};

use crate::call::Call;
use crate::checksums::{base64, from_base64};
use crate::dates;
use crate::error::{Result, ensure, error};
use crate::host::{Exchange, answer};
use crate::lookup::parse_version;
use crate::request::{Request, encode_path};
use crate::response::{Response, document};
use crate::xml::Xml;

/// The usual size of an entry in XML, apart from its key.
const ENTRY_BYTES: usize = 280;

/// The operations that list objects.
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
        let prefix = request.text("prefix");
        let delimiter = request.text("delimiter");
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

    fn key<'k>(&self, key: &'k str) -> Cow<'k, str> {
        if self.is_encoded() { encode_path(key) } else { key.into() }
    }

    /// The last entry, if another page follows.
    fn last<'b, T>(
        &self,
        entries: &'b Listing<T>,
        has_more: bool,
    ) -> Option<&'b (String, Option<T>)> {
        if has_more { entries.last() } else { None }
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
        name: impl Fn(&T) -> &'static str,
        entries: &Listing<T>,
        write: impl Fn(&mut Xml, &T),
    ) {
        xml.reserve(entries.iter().map(|(key, _)| ENTRY_BYTES + key.len()).sum());
        for (key, value) in entries.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))) {
            xml.element(name(value), |xml| {
                xml.string("Key", &self.key(key));
                write(xml, value);
            });
        }
        let groups = entries.iter().filter(|(_, value)| value.is_none());
        groups.for_each(|(key, _)| {
            xml.element("CommonPrefixes", |xml| xml.leaf("Prefix", self.key(key)))
        });
    }

    /// Writes the prefix and the pagination markers. In `ListObjects` (version 1), clients do not URL-decode
    /// the prefix.
    fn write_position(&self, xml: &mut Xml, style: Style, next: Option<&str>) {
        let Selection { prefix, after, .. } = &self.selection;
        xml.leaf("Prefix", if style == Style::First { prefix.into() } else { self.key(prefix) });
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
            }
        }
    }

    fn write_object(&self, xml: &mut Xml, style: Style, object: &Object) {
        xml.leaf("ETag", format_args!("\"{}\"", object.digest.etag));
        xml.checksum_kind(object.digest.checksum.as_ref());
        xml.leaf("Size", object.version.length);
        xml.string("StorageClass", "STANDARD");
        if style != Style::Second || self.request.parameter("fetch-owner") == Some("true") {
            xml.user("Owner", &object.owner);
        }
    }
}

fn write_version(xml: &mut Xml, page: &Page<'_>, version: &ListedVersion, is_versioned: bool) {
    let ListedVersion { object, stamp, is_latest } = version;
    xml.leaf("VersionId", stamp.id());
    xml.leaf("IsLatest", is_latest);
    // Clients order versions and delete markers by this time.
    let format = if is_versioned { dates::iso_exact } else { dates::iso };
    xml.leaf("LastModified", format(object.modified_ms));
    match stamp.is_marker {
        true => xml.user("Owner", &object.owner),
        false => page.write_object(xml, Style::Versions, object),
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
                self.ask(ObjectQuery::List(page.selection.clone())).await?
        );
        let next = page.last(&entries, has_more).map(|(key, _)| key.as_str());
        Ok(document("ListBucketResult", |xml| {
            xml.leaf("Name", &self.request.bucket);
            page.write_position(xml, style, next);
            xml.optional("KeyCount", (style == Style::Second).then_some(entries.len()));
            xml.leaf("MaxKeys", page.selection.count);
            page.write_head(xml, next.is_some());
            page.write_entries(
                xml,
                |_| "Contents",
                &entries,
                |xml, object| {
                    xml.string("LastModified", &dates::iso(object.modified_ms));
                    page.write_object(xml, style, object)
                },
            );
        }))
    }

    pub(super) async fn list_versions(&self) -> Result<Response> {
        let page = Page::new(&self.request, Style::Versions.after(&self.request)?, "max-keys")?;
        let is_versioned = self.rules.settings.contains_key(Versioning::SETTING);
        let (entries, has_more) = self.versions(page.selection.clone(), is_versioned).await?;
        let last = page.last(&entries, has_more);
        // Use the sequence number as the marker, because it keeps its position even if the null version is
        // replaced or deleted.
        let position = |version: &ListedVersion| match is_versioned {
            true => VersionId::Numbered(version.stamp.sequence),
            false => VersionId::Null,
        };
        let name = |version: &ListedVersion| {
            if version.stamp.is_marker { "DeleteMarker" } else { "Version" }
        };
        Ok(document("ListVersionsResult", |xml| {
            xml.leaf("Name", &self.request.bucket);
            page.write_position(xml, Style::Versions, last.map(|(key, _)| key.as_str()));
            xml.optional(
                "NextVersionIdMarker",
                last.map(|(_, it)| it.as_ref().map_or(VersionId::Null, position)),
            );
            xml.leaf("MaxKeys", page.selection.count);
            page.write_head(xml, last.is_some());
            page.write_entries(xml, name, &entries, |xml, it| {
                write_version(xml, &page, it, is_versioned)
            });
        }))
    }

    /// Without versioning, each object has the one version `null`.
    async fn versions(
        &self,
        selection: Selection,
        is_versioned: bool,
    ) -> Result<(Listing<ListedVersion>, bool)> {
        if is_versioned {
            let marker = self.request.parameter("version-id-marker").filter(|it| !it.is_empty());
            let ask = ObjectQuery::Versions {
                selection,
                after_version: marker.map(parse_version).transpose()?,
            };
            answer!(ObjectAnswer::Versions { entries, has_more } = self.ask(ask).await?);
            return Ok((entries, has_more));
        }
        answer!(
            ObjectAnswer::Objects { entries, has_more } =
                self.ask(ObjectQuery::List(selection)).await?
        );
        let only = |object| ListedVersion { object, stamp: Stamp::default(), is_latest: true };
        Ok((entries.into_iter().map(|(key, object)| (key, object.map(only))).collect(), has_more))
    }

    pub(super) async fn list_uploads(&self) -> Result<Response> {
        let page = Page::new(&self.request, self.request.text("key-marker"), "max-uploads")?;
        let after_upload = Some(self.request.text("upload-id-marker")).filter(|it| !it.is_empty());
        let ask = ObjectQuery::Uploads { selection: page.selection.clone(), after_upload };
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
            page.write_entries(xml, |_| "Upload", &entries, write_upload);
        }))
    }
}
