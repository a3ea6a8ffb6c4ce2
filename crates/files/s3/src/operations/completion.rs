//! Completes a multipart upload. The object's ETag and checksum follow from those of its parts, so
//! no data is read or written.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_namespace::objects::{
    Algorithm, Checksum, Content, Digest, Etag, Object, Parts, Span, Target, Upload,
};

use super::copying::retry_while_stale;
use crate::call::{Call, LARGE_BODY_BYTES};
use crate::checksums::{self, ALGORITHMS, Field};
use crate::conditions;
use crate::error::{Code, Result, ensure, error};
use crate::host::Exchange;
use crate::lookup::VERSION_ID;
use crate::request::{Request, encode_path};
use crate::response::{Response, WithHeaders, document, quoted};
use crate::xml::Child::Groups;
use crate::xml::{Element, malformed};

const PART_BYTES_MIN: u64 = 5 << 20;
/// The most bytes of the parts' checksums that are kept with the object.
const CHECKSUM_BYTES_MAX: usize = 8 << 10;

/// A part as the client lists it.
struct Listed {
    number: u16,
    etag: String,
    checksum: Option<(Algorithm, String)>,
}

impl Listed {
    fn parse(part: &Element) -> Result<Self> {
        let number: u64 =
            part.number("PartNumber")?.ok_or_else(|| malformed("Part lacks PartNumber"))?;
        let checksum = ALGORITHMS.into_iter().find_map(|it| {
            Some((it, part.text(&checksums::element(it)).filter(|it| !it.is_empty())?.into()))
        });
        Ok(Self {
            number: number.try_into().unwrap_or(u16::MAX),
            etag: part.required("ETag")?.trim().trim_matches('"').into(),
            checksum,
        })
    }

    fn find<'a>(&self, stored: &'a BTreeMap<u16, Object>) -> Result<&'a Object> {
        let has_checksum = |part: &Object| {
            self.checksum.is_none() || self.checksum == checksums::text(&part.digest)
        };
        let part = stored
            .get(&self.number)
            .filter(|it| it.digest.etag.to_string() == self.etag && has_checksum(it));
        part.ok_or_else(|| {
            error!(InvalidPart, "Part {} is missing, or has another ETag or checksum", self.number)
        })
    }
}

fn parse(body: &[u8]) -> Result<Vec<Listed>> {
    let parts: Vec<_> = Element::parse(body, "CompleteMultipartUpload")?
        .only(&[Groups("Part")])?
        .all("Part")
        .map(Listed::parse)
        .collect::<Result<_>>()?;
    ensure!(!parts.is_empty(), MalformedXML, "An upload needs at least one part");
    ensure!(
        parts.is_sorted_by(|a, b| a.number < b.number),
        InvalidPartOrder,
        "The parts must be in ascending order"
    );
    Ok(parts)
}

fn etag_of(parts: &[&Object]) -> Etag {
    let hashes = Vec::from_iter(parts.iter().flat_map(|part| part.digest.etag.hash));
    Etag { hash: checksums::md5(&hashes), parts: parts.len() as u16 }
}

/// The object's checksum, and the concatenated checksums of its parts.
fn checksum_of(kind: Checksum, parts: &[&Object]) -> Result<(Checksum, Bytes)> {
    let of_part = |part: &&Object| {
        part.digest.checksum.clone().filter(|it| it.algorithm == kind.algorithm).map(|it| it.value)
    };
    let values: Vec<_> = parts
        .iter()
        .map(of_part)
        .collect::<Option<_>>()
        .ok_or_else(|| error!(InvalidPart, "A part lacks the upload's checksum"))?;
    let value = match Field::of(kind.algorithm) {
        Some(field) if !kind.is_composite => field
            .combine(values.iter().zip(parts).map(|(crc, part)| (&crc[..], part.version.length))),
        _ => checksums::sum(kind.algorithm, &values.concat()),
    };
    Ok((Checksum { value, ..kind }, values.concat().into()))
}

fn digest_of(upload: &Upload, kind: Option<Checksum>, parts: &[&Object]) -> Result<Digest> {
    let (checksum, of_parts) = kind.map(|kind| checksum_of(kind, parts)).transpose()?.unzip();
    let runs = parts
        .chunk_by(|a, b| a.version.length == b.version.length)
        .map(|run| (run.len() as u16, run[0].version.length));
    let checksums = of_parts.filter(|it| it.len() <= CHECKSUM_BYTES_MAX).unwrap_or_default();
    Ok(Digest {
        etag: etag_of(parts),
        checksum,
        parts: Some(Parts { upload: upload.id.clone(), runs: runs.collect(), checksums }),
    })
}

/// Checks the parts against the headers, which describe the whole object.
fn assemble(request: &Request, upload: &Upload, parts: &[&Object]) -> Result<Digest> {
    let is_small = |part: &&Object| part.version.length < PART_BYTES_MIN;
    ensure!(
        !parts.iter().rev().skip(1).any(is_small),
        EntityTooSmall,
        "Every part but the last must have at least 5 MiB"
    );
    let length: u64 = parts.iter().map(|part| part.version.length).sum();
    ensure!(
        request.header_number("x-amz-mp-object-size")?.is_none_or(|it: u64| it == length),
        InvalidRequest,
        "The parts have {length} bytes"
    );
    let stated = checksums::stated(request)?;
    let implied = stated.as_ref().map(|(it, text)| Checksum {
        algorithm: *it,
        is_composite: text.contains('-') || Field::of(*it).is_none(),
        value: Bytes::new(),
    });
    let digest = digest_of(upload, upload.checksum.clone().or(implied), parts)?;
    let without_count = |(algorithm, text): (Algorithm, String)| {
        (algorithm, text.split('-').next().map(str::to_owned))
    };
    let matches = stated.is_none()
        || stated.map(without_count) == checksums::text(&digest).map(without_count);
    ensure!(matches, BadDigest, "The object does not have the stated checksum");
    Ok(digest)
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn complete_upload(&mut self) -> Result<Response> {
        let listed = parse(&self.payload()?.read(self.exchange, LARGE_BODY_BYTES).await?)?;
        match retry_while_stale(async || self.complete(&listed).await).await {
            Err(error) if error.code == Code::NoSuchUpload => {
                self.earlier_completion().await.ok_or(error)
            }
            result => result,
        }
    }

    /// Lets a client repeat a request whose answer it has lost.
    async fn earlier_completion(&self) -> Option<Response> {
        let found = self
            .look_up(&self.request.bucket, &self.request.key, None, Span::NOTHING)
            .await
            .ok()?;
        let digest = &found.object()?.digest;
        let is_own = digest.parts.as_ref()?.upload == self.upload_id();
        is_own.then(|| self.completed(digest).with_some(VERSION_ID, found.id()))
    }

    async fn all_parts(&self) -> Result<(Upload, BTreeMap<u16, Object>)> {
        let mut all = BTreeMap::new();
        loop {
            let (upload, parts, has_more) =
                self.parts(all.keys().next_back().map_or(0, |it| *it), u16::MAX).await?;
            all.extend(parts);
            if !has_more {
                return Ok((upload, all));
            }
        }
    }

    async fn complete(&self, listed: &[Listed]) -> Result<Response> {
        let (upload, stored) = self.all_parts().await?;
        let parts = listed.iter().map(|it| it.find(&stored)).collect::<Result<Vec<_>>>()?;
        let digest = assemble(&self.request, &upload, &parts)?;
        let versions =
            listed.iter().zip(parts).map(|(it, part)| (it.number, part.version)).collect();
        let target = Target::Object {
            attributes: upload.attributes,
            conditions: conditions::of_write(&self.request)?,
        };
        let response = self.completed(&digest);
        self.change(self.write(
            target,
            Content::Parts { upload: upload.id, parts: versions },
            digest,
        ))
        .await
        .map(|()| response)
    }

    fn completed(&self, digest: &Digest) -> Response {
        document("CompleteMultipartUploadResult", |xml| {
            xml.leaf("Location", self.location());
            self.write_names(xml);
            xml.leaf("ETag", quoted(digest.etag));
            xml.checksum(digest);
            xml.optional("ChecksumType", digest.checksum.as_ref().map(checksums::kind));
        })
    }

    /// The object's URL.
    pub(super) fn location(&self) -> String {
        let Request { bucket, key, is_virtual, .. } = &self.request;
        let path = if *is_virtual { key.clone() } else { format!("{bucket}/{key}") };
        format!(
            "{}://{}/{}",
            self.exchange.settings().scheme,
            self.request.header("host").unwrap_or_default(),
            encode_path(&path)
        )
    }
}
