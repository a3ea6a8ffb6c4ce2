//! Writes objects and their tags.

use quorate_namespace::objects::{
    Content, Digest, ObjectChange, ObjectQuery, Tags, Target, Terms, Write,
};

use crate::access::{AccessRequest, Action};
use crate::attributes::{self, OBJECT_TAGS_MAX, parse_tags};
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::error::{Result, ensure};
use crate::host::Exchange;
use crate::payload::Payload;
use crate::request::Request;
use crate::response::{Response, WithHeaders, empty, quoted};
use crate::{checksums, conditions, locks};

/// The most bytes of one request, as in S3.
pub(super) const BYTES_MAX: u64 = 5 << 30;
/// A smaller body is stored without asking the master first, which would cost more than a wasted write.
const UNCHECKED_BYTES_MAX: u64 = 64 << 10;

pub(super) fn check_length(length: u64) -> Result<()> {
    ensure!(
        length <= BYTES_MAX,
        EntityTooLarge,
        "One request may write at most 5 GiB; use a multipart upload"
    );
    Ok(())
}

pub(super) fn written(status: u16, digest: &Digest) -> Response {
    checksums::add_headers(empty(status).with("etag", quoted(digest.etag)), digest)
}

impl<E: Exchange> Call<'_, E> {
    pub(super) fn write(&self, target: Target, content: Content, digest: Digest) -> ObjectChange {
        let replication = self.exchange.settings().replication.get();
        ObjectChange::Write(Box::new(Write {
            key: self.key(),
            target,
            content,
            digest,
            replication,
        }))
    }

    pub(super) fn terms_of_write(&self, headers: &Request) -> Result<Terms> {
        Ok(Terms { lock: locks::of_request(headers, self.exchange.unix_ms())?, ..Terms::default() })
    }

    pub(super) async fn put_object(&mut self) -> Result<Response> {
        let attributes = attributes::of_request(&self.request)?;
        let conditions = conditions::of_write(&self.request)?;
        let target = Target::Object { attributes, conditions };
        let payload = self.payload()?.with_checksum(&self.request)?;
        if payload.length.is_none_or(|length| length > UNCHECKED_BYTES_MAX) {
            Box::pin(self.admit(&target, payload.length.unwrap_or(0))).await?;
        }
        self.receive_into(target, payload).await
    }

    /// Refuses a write that would fail, before the client sends its body.
    pub(super) async fn admit(&self, target: &Target, length: u64) -> Result<()> {
        check_length(length)?;
        let replication = self.exchange.settings().replication.get();
        self.ask(ObjectQuery::Admit {
            key: self.key(),
            target: target.clone(),
            length,
            replication,
        })
        .await
        .map(drop)
    }

    pub(super) async fn receive_into(
        &mut self,
        target: Target,
        mut payload: Payload,
    ) -> Result<Response> {
        let is_framed = ["content-length", "transfer-encoding"]
            .iter()
            .any(|it| self.request.header(it).is_some());
        ensure!(is_framed, MissingContentLength, "The header Content-Length is missing");
        let terms = self.terms_of_write(&self.request)?;
        self.exchange.begin(payload.length.unwrap_or(BYTES_MAX), payload.digests());
        let mut length = 0;
        while let Some(bytes) = payload.next(self.exchange).await? {
            length += bytes.len() as u64;
            check_length(length)?;
            self.exchange.store(bytes).await?;
        }
        let digest = payload.verify(self.exchange.finish().await?)?;
        self.commit(target, &digest, terms).await.map(|()| written(200, &digest))
    }

    pub(super) async fn commit(
        &mut self,
        target: Target,
        digest: &Digest,
        terms: Terms,
    ) -> Result<()> {
        let write = self.write(target, Content::Uploaded(Vec::new()), digest.clone());
        loop {
            let edit = self.edit(write.clone(), terms.clone());
            let result = self.exchange.commit(edit).await;
            if !self.must_repeat(&result).await? {
                return result.map(|done| self.announce_change(done));
            }
        }
    }

    pub(super) async fn put_object_tags(&mut self) -> Result<Response> {
        let tags = parse_tags(&self.body(SMALL_BODY_BYTES).await?, OBJECT_TAGS_MAX)?;
        let question = self.question(Action::PutObjectTagging).on(&self.request.key, self.version);
        self.permit(&self.rules, AccessRequest { new_tags: Some(&tags), ..question }).await?;
        self.set_tags(tags).await.map(|()| empty(200))
    }

    pub(super) async fn delete_object_tags(&self) -> Result<Response> {
        self.set_tags(Tags::new()).await.map(|()| empty(204))
    }

    async fn set_tags(&self, tags: Tags) -> Result<()> {
        let terms = Terms { version: self.version, ..Terms::default() };
        self.change_with(ObjectChange::SetTags { key: self.key(), tags }, terms).await
    }
}
