//! Copies share their source's chunks. The source is read first, and the write names its version.
//! If the source changes in between, the copy starts over.
//!
//! A copy does not inherit its source's ACL. However, the copy of a private object stays private even if the
//! bucket's ACL makes its objects public.

use quorate_namespace::objects::{
    Algorithm, Attributes, Content, Digest, Etag, ObjectChange, Opened, Span, Target, Terms,
    VersionId,
};

use crate::access::{AccessRequest, Action, Rules};
use crate::acl::{self, BucketAcl};
use crate::call::Call;
use crate::checksums::{self, Digests};
use crate::conditions::{self, is_modified, parse_range};
use crate::error::{Code, Result, ensure, error};
use crate::host::{Exchange, bucket_path};
use crate::lookup::parse_version;
use crate::request::{Request, decode};
use crate::response::{Download, Response, document, quoted};
use crate::{attributes, dates};

const ATTEMPTS_MAX: usize = 5;

/// Repeats a write while its source keeps changing.
pub(super) async fn retry_while_stale(
    attempt: impl AsyncFn() -> Result<Response>,
) -> Result<Response> {
    let mut retries = 1..ATTEMPTS_MAX;
    loop {
        match attempt().await {
            Err(error)
                if error.code == Code::ConditionalRequestConflict && retries.next().is_some() => {}
            result => return result,
        }
    }
}

struct Source {
    bucket: String,
    key: String,
    /// The version, if the request names one.
    version: Option<VersionId>,
    opened: Opened,
    /// Whether the client may read the source's tags.
    shows_tags: bool,
    /// Whether the source's public ACL is overridden by a rule that does not reach the copy.
    has_overridden_acl: bool,
}

impl Source {
    fn content(&self) -> Content {
        let Opened { object, slice, .. } = &self.opened;
        let path = bucket_path(&self.bucket);
        let key = self.key.clone();
        Content::Copied {
            path,
            key,
            version: object.version,
            offset: slice.offset,
            length: slice.length,
        }
    }

    /// Whether a copy in this bucket must be private, unless its request has an ACL.
    fn is_private_in(&self, bucket: &str) -> bool {
        let shares_fate = self.bucket == bucket
            && self.version.is_none()
            && self.opened.object.attributes.is_public.is_none();
        let is_public = match self.version {
            Some(_) => self.opened.object.attributes.is_public == Some(true),
            None => {
                acl::is_public(self.opened.object.attributes.is_public, &self.opened.settings)
                    == Ok(true)
            }
        };
        self.has_overridden_acl || (!shares_fate && !is_public)
    }

    fn is_whole(&self) -> bool {
        self.opened.slice.length == self.opened.slice.file_length
    }

    /// The digest of a copied part. Its ETag identifies the content, and is computed without reading the
    /// bytes.
    fn part_digest(&self) -> Digest {
        let Opened { object, slice, .. } = &self.opened;
        let hash = checksums::md5(
            format!("{} {} {}", object.digest.etag, slice.offset, slice.length).as_bytes(),
        );
        let is_same = self.is_whole() && object.digest.etag.parts == 0;
        if is_same {
            object.digest.clone()
        } else {
            Digest { etag: Etag { hash, parts: 0 }, ..Digest::default() }
        }
    }
}

fn source_of(request: &Request) -> Result<(String, String, Option<VersionId>)> {
    let text = request.header("x-amz-copy-source").unwrap_or_default();
    let (path, version) = text.split_once("?versionId=").unzip();
    let version = version.map(parse_version).transpose()?;
    let path = decode(path.unwrap_or(text))?;
    let names =
        path.strip_prefix('/').unwrap_or(&path).split_once('/').filter(|(_, key)| !key.is_empty());
    names
        .map(|(bucket, key)| (bucket.into(), key.into(), version))
        .ok_or_else(|| error!(InvalidArgument, "The source must be BUCKET/KEY"))
}

fn replaces(request: &Request, directive: &str) -> Result<bool> {
    let value = request.header(directive).unwrap_or("COPY");
    ensure!(
        matches!(value, "COPY" | "REPLACE"),
        InvalidArgument,
        "{directive} must be COPY or REPLACE"
    );
    Ok(value == "REPLACE")
}

fn range_of(request: &Request) -> Result<Option<(u64, u64)>> {
    let Some(range) = request.header("x-amz-copy-source-range") else { return Ok(None) };
    match parse_range(range) {
        Some(Span::From { offset, length }) if !range.ends_with('-') => Ok(Some((offset, length))),
        _ => Err(error!(InvalidArgument, "x-amz-copy-source-range must be bytes=FIRST-LAST")),
    }
}

impl<E: Exchange> Call<'_, E> {
    fn attributes_of_copy(&self, source: &Source) -> Result<Attributes> {
        let request = &self.request;
        let old = &source.opened.object.attributes;
        let new = attributes::of_request(request)?;
        let has_new_tags = replaces(request, "x-amz-tagging-directive")?;
        ensure!(
            has_new_tags || old.tags.is_empty() || source.shows_tags,
            AccessDenied,
            "The source's tags are not public; set x-amz-tagging-directive to REPLACE"
        );
        let tags = if has_new_tags { &new.tags } else { &old.tags };
        let rest = if replaces(request, "x-amz-metadata-directive")? { &new } else { old };
        let is_public = new.is_public.or(source.is_private_in(&request.bucket).then_some(false));
        Ok(Attributes { tags: tags.clone(), is_public, ..rest.clone() })
    }

    /// Runs before the part is written, so a completion that sees the part also sees this change.
    async fn keep_upload_private(&self) -> Result<()> {
        if !BucketAcl::of(&self.bucket().await?.settings)?.opens_objects {
            return Ok(());
        }
        self.change(ObjectChange::KeepUploadPrivate { key: self.key(), upload: self.upload_id() })
            .await
    }

    async fn open_source(&self, span: Span) -> Result<Source> {
        let (bucket, key, version) = source_of(&self.request)?;
        let found = self.look_up_readable(&bucket, &key, version, span).await;
        let step = self.step(found.as_ref().err());
        self.exchange.note_part(crate::Step {
            operation: "Copy.Source",
            bucket: &bucket,
            key: &key,
            ..step
        });
        let (found, policy) = found?;
        found.id().into_iter().for_each(|id| self.add_header("x-amz-copy-source-version-id", id));
        let (opened, _) = found.into_object(version).map_err(|error| match error.code {
            Code::MethodNotAllowed => error!(InvalidRequest, "The source is a delete marker"),
            _ => error,
        })?;
        let rules = Rules { settings: &opened.settings, policy: policy.as_deref() };
        let version = rules.version(version);
        let question = self.question(Action::GetObjectTagging).on(&key, version);
        let shows_tags = rules
            .decide(&AccessRequest { bucket: &bucket, existing: Some(&opened.object), ..question })
            .is_ok();
        let holds = is_modified(&self.request, "x-amz-copy-source-", &opened.object)?;
        ensure!(holds, PreconditionFailed, "At least one of the preconditions did not hold");
        let own = opened.object.attributes.is_public;
        let place = rules.place(&bucket, &key);
        let has_overridden_acl = place.has_overridden_acl(own)
            && (bucket != self.request.bucket
                || place.is_exposed_by_acl(&rules.place(&bucket, &self.request.key), own));
        Ok(Source { bucket, key, version, opened, shows_tags, has_overridden_acl })
    }

    /// Reads the source if the copy needs a checksum that `known` lacks.
    async fn with_checksum_of(
        &self,
        source: &Source,
        known: Digest,
        wanted: Option<Algorithm>,
    ) -> Result<Digest> {
        if wanted.is_none() || wanted == known.checksum.as_ref().map(|it| it.algorithm) {
            return Ok(known);
        }
        let download = Download::new(source.opened.path.clone(), source.opened.slice.clone());
        Ok(self.exchange.digest(download, Digests::new(false, wanted)).await?.finish().0)
    }

    async fn copy(
        &self,
        root: &str,
        target: Target,
        source: &Source,
        digest: Digest,
    ) -> Result<Response> {
        let terms = Terms { version: source.version, ..self.terms_of_write(&self.request)? };
        let edit = self.edit(self.write(target, source.content(), digest.clone()), terms);
        let response = document(root, |xml| {
            xml.leaf("LastModified", dates::iso(edit.unix_ms));
            xml.leaf("ETag", quoted(digest.etag));
            xml.checksum(&digest);
        });
        self.announce_change(self.exchange.edit(edit).await?);
        Ok(response)
    }

    pub(super) async fn copy_object(&self) -> Result<Response> {
        let request = &self.request;
        let wanted =
            request.header("x-amz-checksum-algorithm").map(checksums::parse).transpose()?;
        let (bucket, key, version) = source_of(request)?;
        let is_same = bucket == request.bucket
            && key == request.key
            && self.rules.get().version(version).is_none();
        let changes = wanted.is_some() || replaces(request, "x-amz-metadata-directive")?;
        ensure!(
            !is_same || changes,
            InvalidRequest,
            "A copy of an object to itself must replace its metadata"
        );
        retry_while_stale(async || {
            let source = self.open_source(Span::ALL).await?;
            let attributes = self.attributes_of_copy(&source)?;
            if !attributes.tags.is_empty() {
                // Authorize again, because the first check did not include the tags that are copied from the
                // source.
                self.permit_write(&self.rules, Action::CopyObject, request, &attributes.tags)
                    .await?;
            }
            let target = Target::Object { attributes, conditions: conditions::of_write(request)? };
            let digest =
                self.with_checksum_of(&source, source.opened.object.digest.clone(), wanted).await?;
            self.copy("CopyObjectResult", target, &source, digest).await
        })
        .await
    }

    pub(super) async fn copy_part(&self) -> Result<Response> {
        let range = range_of(&self.request)?;
        let (target, upload) = self.part_target().await?;
        let wanted = upload.checksum.as_ref().map(|it| it.algorithm);
        retry_while_stale(async || {
            let source = self
                .open_source(
                    range.map_or(Span::ALL, |(offset, length)| Span::From { offset, length }),
                )
                .await?;
            let fits = range.is_none_or(|(_, length)| length == source.opened.slice.length);
            ensure!(fits, InvalidRange, "The range exceeds the source");
            if upload.attributes.is_public.is_none() && source.is_private_in(&self.request.bucket) {
                self.keep_upload_private().await?;
            }
            let digest = self.with_checksum_of(&source, source.part_digest(), wanted).await?;
            self.copy("CopyPartResult", target.clone(), &source, digest).await
        })
        .await
    }
}
