//! Reads objects and their attributes. One query gives the headers and the extents, so both belong
//! to the same version.

use http::Method;
use quorate_namespace::objects::{Digest, Lock, Opened, Parts, Span, Versioning};

use super::uploads::part_number;
use crate::access::{AccessRequest, Action, Rules};
use crate::attributes::{METADATA, STORED, tags_document};
use crate::call::Call;
use crate::conditions::{allows_range, is_modified, parse_range};
use crate::error::{Result, ensure};
use crate::host::Exchange;
use crate::request::Request;
use crate::response::{Body, Download, Response, WithHeaders, document, empty, quoted, xml_bytes};
use crate::sandbox::sandboxed;
use crate::xml::Xml;
use crate::{checksums, dates, encoded_words, lifecycle, locks};

/// The headers that status 304 repeats (RFC 9110, 15.4.5).
const CACHING: [&str; 5] = ["cache-control", "etag", "expires", "last-modified", "vary"];

fn not_modified(whole: &Response) -> Response {
    let kept = whole.headers().iter().filter(|(name, _)| CACHING.contains(&name.as_str()));
    kept.fold(empty(304), |it, (name, value)| it.with_bytes(name.as_str(), value.as_bytes()))
}

fn count(parts: &Parts) -> usize {
    parts.lengths().count()
}

/// The checksum of the part with this number, if it was kept.
fn part_checksum(
    digest: &Digest,
    number: usize,
) -> Option<(quorate_namespace::objects::Algorithm, String)> {
    let (checksum, parts) = digest.checksum.as_ref().zip(digest.parts.as_ref())?;
    let value = parts.checksums.chunks(checksum.value.len().max(1)).nth(number - 1)?;
    Some((checksum.algorithm, checksums::base64(value)))
}

fn write_parts(xml: &mut Xml, digest: &Digest, parts: &Parts, after: usize, most: usize) {
    let is_truncated = after + most < count(parts);
    xml.leaf("PartsCount", count(parts));
    xml.leaf("PartNumberMarker", after);
    xml.optional("NextPartNumberMarker", is_truncated.then_some(after + most));
    xml.leaf("MaxParts", most);
    xml.leaf("IsTruncated", is_truncated);
    for (number, length) in (1..).zip(parts.lengths()).skip(after).take(most) {
        xml.element("Part", |xml| {
            xml.leaf("PartNumber", number);
            xml.leaf("Size", length);
            part_checksum(digest, number)
                .into_iter()
                .for_each(|(it, text)| xml.leaf(&checksums::element(it), text));
        });
    }
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn get_object(&self) -> Result<Response> {
        let mut span = self.span()?;
        let (mut opened, mut lock) = self.open_for_client(span).await?;
        if span.is_some() && !allows_range(&self.request, &opened.object) {
            span = None;
            (opened, lock) = Box::pin(self.open_for_client(None)).await?;
        }
        if !is_modified(&self.request, "", &opened.object)? {
            return Ok(not_modified(&self.with_attributes(empty(200), &opened)?));
        }
        let response = self.with_attributes(self.with_range(&opened, span)?, &opened)?;
        let response = locks::add_headers(response, lock);
        let has_body = self.request.method == Method::GET && opened.slice.length > 0;
        Ok(if has_body {
            response.map(|_| Body::Object(Download::new(opened.path, opened.slice).into()))
        } else {
            response
        })
    }

    fn span(&self) -> Result<Option<Span>> {
        let range = self.request.header("range").and_then(parse_range);
        let part = part_number(&self.request)?;
        ensure!(
            range.is_none() || part.is_none(),
            InvalidRequest,
            "A request cannot have both Range and partNumber"
        );
        Ok(range.or(part.map(Span::Part)))
    }

    /// The object, and as much of its lock as the client may see.
    async fn open_for_client(&self, span: Option<Span>) -> Result<(Opened, Lock)> {
        let whole = if self.request.method == Method::HEAD { Span::NOTHING } else { Span::ALL };
        let Request { bucket, key, .. } = &self.request;
        let (found, policy) =
            self.look_up_readable(bucket, key, self.version, span.unwrap_or(whole)).await?;
        let (opened, stamp) = self.announce(found)?;
        let rules = Rules { settings: &opened.settings, policy: policy.as_deref() };
        let may = |action| {
            rules
                .decide(&AccessRequest { existing: Some(&opened.object), ..self.question(action) })
                .is_ok()
        };
        let mut lock = stamp.lock;
        if lock.retention.is_some() && !may(Action::GetObjectRetention) {
            lock.retention = None;
        }
        if lock.legal_hold.is_some() && !may(Action::GetObjectLegalHold) {
            lock.legal_hold = None;
        }
        Ok((opened, lock))
    }

    fn with_range(
        &self,
        Opened { object, slice, .. }: &Opened,
        span: Option<Span>,
    ) -> Result<Response> {
        let mut response = empty(if span.is_some() && slice.length > 0 { 206 } else { 200 });
        if let Some(Span::Part(number)) = span {
            let count = object.digest.parts.as_ref().map(count);
            ensure!(
                usize::from(number) <= count.unwrap_or(1),
                InvalidPart,
                "The object has no such part"
            );
            response = response.with_some("x-amz-mp-parts-count", count);
        } else {
            ensure!(
                span.is_none() || slice.length > 0,
                InvalidRange,
                "The requested range is not satisfiable"
            );
        }
        let range = || {
            format!(
                "bytes {}-{}/{}",
                slice.offset,
                slice.offset + slice.length - 1,
                slice.file_length
            )
        };
        let range = (response.status() == 206).then(range);
        let response =
            self.with_checksum(response, &object.digest, span).with_some("content-range", range);
        Ok(response.with("content-length", span.map_or(slice.file_length, |_| slice.length)))
    }

    /// Clients verify what they receive, so a range has no checksum.
    fn with_checksum(&self, response: Response, digest: &Digest, span: Option<Span>) -> Response {
        match span {
            _ if self.request.header("x-amz-checksum-mode") != Some("ENABLED") => response,
            None => checksums::add_headers(response, digest),
            Some(Span::Part(number)) => part_checksum(digest, number.into()).into_iter().fold(
                response,
                |it, (algorithm, text)| {
                    it.with(checksums::header(algorithm), text).with_some(
                        "x-amz-checksum-type",
                        digest.checksum.as_ref().map(checksums::kind),
                    )
                },
            ),
            Some(_) => response,
        }
    }

    fn with_attributes(
        &self,
        response: Response,
        Opened { object, settings, .. }: &Opened,
    ) -> Result<Response> {
        let attributes = &object.attributes;
        let mut response = response
            .with("etag", quoted(object.digest.etag))
            .with("last-modified", dates::http(object.modified_ms))
            .with("accept-ranges", "bytes")
            .with("content-type", "binary/octet-stream")
            .with_some("vary", settings.contains_key(crate::cors::SETTING).then_some("Origin"))
            .with_some(
                "x-amz-tagging-count",
                Some(attributes.tags.len()).filter(|count| *count > 0),
            );
        if self.version.is_none() || !settings.contains_key(Versioning::SETTING) {
            let expiration =
                lifecycle::expiration(&self.request.bucket, settings, &self.request.key, object);
            response = response.with_some("x-amz-expiration", expiration);
        }
        response = attributes
            .headers
            .iter()
            .fold(response, |it, (name, value)| it.with_bytes(name, value));
        response = attributes.metadata.iter().fold(response, |it, (name, value)| {
            it.with(&format!("{METADATA}{name}"), encoded_words::header_value(value))
        });
        self.with_overrides(response).map(sandboxed)
    }

    fn with_overrides(&self, mut response: Response) -> Result<Response> {
        for (name, value) in &self.request.parameters {
            if let Some(name) = name.strip_prefix("response-").filter(|name| STORED.contains(name))
            {
                ensure!(
                    self.identity.key.is_some(),
                    InvalidRequest,
                    "Only a signed request may override headers"
                );
                response = response.with(name, value);
            }
        }
        Ok(response)
    }

    pub(super) async fn object_attributes(&self) -> Result<Response> {
        let object = self.open(Span::NOTHING).await?.0.object;
        let lists = self.request.headers.get_all("x-amz-object-attributes");
        let wants = |name| {
            lists
                .iter()
                .flat_map(|it| it.to_str().unwrap_or_default().split(','))
                .any(|it| it.trim() == name)
        };
        let number = |name, default| {
            self.request.header_number::<u16>(name).map(|it| usize::from(it.unwrap_or(default)))
        };
        let after = number("x-amz-part-number-marker", 0)?;
        let most = number("x-amz-max-parts", 1_000)?.min(1_000);
        let digest = &object.digest;
        let response = document("GetObjectAttributesResponse", |xml| {
            xml.optional("ETag", wants("ETag").then_some(digest.etag));
            if let Some(checksum) = &digest.checksum
                && wants("Checksum")
            {
                xml.element("Checksum", |xml| {
                    xml.checksum(digest);
                    xml.leaf("ChecksumType", checksums::kind(checksum));
                });
            }
            if let Some(parts) = &digest.parts
                && wants("ObjectParts")
            {
                xml.element("ObjectParts", |xml| write_parts(xml, digest, parts, after, most));
            }
            xml.optional("StorageClass", wants("StorageClass").then_some("STANDARD"));
            xml.optional("ObjectSize", wants("ObjectSize").then_some(object.version.length));
        });
        Ok(response.with("last-modified", dates::http(object.modified_ms)))
    }

    pub(super) async fn object_tags(&self) -> Result<Response> {
        Ok(xml_bytes(200, tags_document(&self.open(Span::NOTHING).await?.0.object.attributes.tags)))
    }
}
