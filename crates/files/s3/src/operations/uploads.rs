//! Begins, fills, lists and aborts multipart uploads.

use bytes::Bytes;
use quorate_namespace::objects::{
    Algorithm, Checksum, Object, ObjectAnswer, ObjectChange, ObjectQuery, Target, Upload,
};

use super::listing::write_upload;
use crate::call::Call;
use crate::checksums::{self, Field};
use crate::error::{Result, ensure, error};
use crate::host::{Exchange, answer};
use crate::request::Request;
use crate::response::{Response, WithHeaders, document, empty, quoted};
use crate::xml::Xml;
use crate::{attributes, dates};

const PARTS_MAX: u16 = 10_000;

pub(super) fn part_number(request: &Request) -> Result<Option<u16>> {
    let number = request.number("partNumber")?;
    ensure!(
        number.is_none_or(|it| (1..=PARTS_MAX).contains(&it)),
        InvalidArgument,
        "partNumber must be 1 to {PARTS_MAX}"
    );
    Ok(number)
}

/// The kind of checksum that a new upload asks for. Only CRCs can cover the full object.
fn checksum_of(request: &Request) -> Result<Option<Checksum>> {
    let algorithm = request.header("x-amz-checksum-algorithm").map(checksums::parse).transpose()?;
    let is_composite = match (algorithm, request.header("x-amz-checksum-type")) {
        (_, None) => algorithm != Some(Algorithm::Crc64Nvme),
        (Some(it), Some("COMPOSITE")) if it != Algorithm::Crc64Nvme => true,
        (Some(it), Some("FULL_OBJECT")) if Field::of(it).is_some() => false,
        _ => return Err(error!(InvalidRequest, "x-amz-checksum-type does not suit the algorithm")),
    };
    Ok(algorithm.map(|algorithm| Checksum { algorithm, is_composite, value: Bytes::new() }))
}

fn write_part(xml: &mut Xml, (number, part): &(u16, Object)) {
    xml.element("Part", |xml| {
        xml.leaf("PartNumber", number);
        xml.leaf("LastModified", dates::iso(part.modified_ms));
        xml.leaf("ETag", quoted(part.digest.etag));
        xml.leaf("Size", part.version.length);
        xml.checksum(&part.digest);
    });
}

impl<E: Exchange> Call<'_, E> {
    pub(super) fn upload_id(&self) -> String {
        self.request.text("uploadId")
    }

    pub(super) fn write_names(&self, xml: &mut Xml) {
        xml.leaf("Bucket", &self.request.bucket);
        xml.leaf("Key", &self.request.key);
    }

    /// An id starts with the time, so the uploads of a key are listed in the order of their beginning.
    pub(super) async fn begin_upload(&self) -> Result<Response> {
        let attributes = attributes::of_request(&self.request)?;
        let checksum = checksum_of(&self.request)?;
        let upload = format!("{:012x}{:016x}", self.exchange.unix_ms(), self.exchange.random());
        let response = document("InitiateMultipartUploadResult", |xml| {
            self.write_names(xml);
            xml.leaf("UploadId", &upload);
        })
        .with_some(
            "x-amz-checksum-algorithm",
            checksum.as_ref().map(|it| checksums::name(it.algorithm)),
        )
        .with_some("x-amz-checksum-type", checksum.as_ref().map(checksums::kind));
        let change = ObjectChange::BeginUpload { key: self.key(), upload, attributes, checksum };
        self.change_with(change, self.terms_of_write(&self.request)?).await.map(|()| response)
    }

    /// The upload, a page of its parts, and whether more follow.
    pub(super) async fn parts(
        &self,
        after: u16,
        count: u16,
    ) -> Result<(Upload, Vec<(u16, Object)>, bool)> {
        let ask = ObjectQuery::Parts { key: self.key(), upload: self.upload_id(), after, count };
        answer!(ObjectAnswer::Parts { upload, parts, has_more } = self.ask(ask).await?);
        Ok((*upload, parts, has_more))
    }

    /// The part that the request writes, and its upload.
    pub(super) async fn part_target(&self) -> Result<(Target, Upload)> {
        let number = part_number(&self.request)?
            .ok_or_else(|| error!(InvalidArgument, "partNumber is missing"))?;
        let (upload, ..) = self.parts(0, 0).await?;
        Ok((Target::Part { upload: upload.id.clone(), number }, upload))
    }

    pub(super) async fn upload_part(&mut self) -> Result<Response> {
        let (target, upload) = self.part_target().await?;
        let wanted = upload.checksum.map(|it| it.algorithm);
        let mut payload = self.payload()?.with_checksum(&self.request)?;
        payload.algorithm = payload.algorithm.or(wanted);
        ensure!(
            wanted.is_none() || wanted == payload.algorithm,
            InvalidRequest,
            "The upload uses another checksum algorithm"
        );
        self.admit(&target, payload.length.unwrap_or(0)).await?;
        self.receive_into(target, payload).await
    }

    pub(super) async fn list_parts(&self) -> Result<Response> {
        let after = self.request.number("part-number-marker")?.unwrap_or(0);
        let count = self.request.page_size("max-parts")?;
        let (upload, parts, has_more) = self.parts(after, count).await?;
        Ok(document("ListPartsResult", |xml| {
            self.write_names(xml);
            write_upload(xml, &upload);
            xml.leaf("PartNumberMarker", after);
            xml.leaf("NextPartNumberMarker", parts.last().map_or(after, |(number, _)| *number));
            xml.leaf("MaxParts", count);
            xml.leaf("IsTruncated", has_more && count > 0);
            parts.iter().for_each(|part| write_part(xml, part));
        }))
    }

    pub(super) async fn abort_upload(&self) -> Result<Response> {
        self.change(ObjectChange::AbortUpload { key: self.key(), upload: self.upload_id() })
            .await
            .map(|()| empty(204))
    }
}
