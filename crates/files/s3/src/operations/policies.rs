//! A bucket's policy, and its block on public access.

use bytes::Bytes;
use quorate_contracts::Feature;
use quorate_namespace::objects::{ObjectChange, POLICY_SETTING};

use crate::access::{Block, Policy};
use crate::acl::{Access, BucketAcl};
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::error::{Result, ensure, error};
use crate::host::Exchange;
use crate::response::{Body, Response, WithHeaders, document, empty, xml_bytes};

impl<E: Exchange> Call<'_, E> {
    async fn has_policy(&self) -> Result<bool> {
        Ok(self.bucket().await?.settings.contains_key(POLICY_SETTING))
    }

    pub(super) async fn policy(&self) -> Result<Response> {
        let stored = if self.has_policy().await? {
            self.stored_policy(&self.request.bucket).await?
        } else {
            None
        };
        let (_, text) =
            stored.ok_or_else(|| error!(NoSuchBucketPolicy, "The bucket has no policy"))?;
        Ok(empty(200).with("content-type", "application/json").map(|_| Body::Bytes(text.into())))
    }

    pub(super) async fn put_policy(&mut self) -> Result<Response> {
        let body = self.body(SMALL_BODY_BYTES).await?;
        // Clients send the user's file as it is, with its byte order mark.
        let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&body);
        ensure!(!is_malformed, MalformedPolicy, "The policy is not UTF-8 text");
        let document = Bytes::from(text.into_owned());
        let policy = Policy::parse(&document)?;
        policy.check_bucket(&self.request.bucket)?;
        ensure!(
            !policy.has_foreign_action() || self.exchange.has(Feature::SixthRelease),
            ServiceUnavailable,
            "A policy with an unsupported action needs all members to run this release; finish the upgrade"
        );
        let is_blocked = Block::of(&self.rules.settings).is_some_and(|it| it.refuses_policy);
        ensure!(
            !(is_blocked && policy.is_public()),
            AccessDenied,
            "Access Denied: the bucket blocks public policies"
        );
        if self.request.is_dry_run() {
            return Ok(empty(204));
        }
        self.change(ObjectChange::SetPolicy { digest: policy.digest, document })
            .await
            .map(|()| empty(204))
    }

    pub(super) async fn delete_policy(&self) -> Result<Response> {
        if self.has_policy().await? {
            self.change(ObjectChange::SetPolicy { digest: Bytes::new(), document: Bytes::new() })
                .await?;
        }
        Ok(empty(204))
    }

    pub(super) async fn policy_status(&self) -> Result<Response> {
        let is_public = BucketAcl::of(&self.bucket().await?.settings)?.access > Access::Private
            || self.rules.policy.as_ref().is_some_and(|it| it.is_public());
        Ok(document("PolicyStatus", |xml| xml.leaf("IsPublic", is_public)))
    }

    pub(super) async fn block(&self) -> Result<Response> {
        let response =
            Block::of(&self.bucket().await?.settings).map(|it| xml_bytes(200, it.to_document()));
        response.ok_or_else(|| {
            error!(NoSuchPublicAccessBlockConfiguration, "The bucket has no block on public access")
        })
    }

    pub(super) async fn put_block(&mut self) -> Result<Response> {
        let value = Some(Block::parse(&self.body(SMALL_BODY_BYTES).await?)?.to_setting());
        self.change(ObjectChange::Configure { name: Block::SETTING.into(), value })
            .await
            .map(|()| empty(200))
    }
}
