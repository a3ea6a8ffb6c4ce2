//! Reads and replaces the access control lists of buckets and objects.

use quorate_namespace::objects::{ObjectChange, Span, Terms};

use crate::acl::{self, Access, BucketAcl};
use crate::authorizing::check_unblocked;
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::error::{Result, error};
use crate::host::Exchange;
use crate::response::{Response, empty, xml_bytes};

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn bucket_acl(&self) -> Result<Response> {
        let bucket = self.bucket().await?;
        Ok(xml_bytes(200, acl::document(&bucket.owner, BucketAcl::of(&bucket.settings)?.access)))
    }

    pub(super) async fn object_acl(&self) -> Result<Response> {
        let (opened, _) = self.open(Span::NOTHING).await?;
        let access = if acl::is_public(opened.object.attributes.is_public, &opened.settings)? {
            Access::Read
        } else {
            Access::Private
        };
        Ok(xml_bytes(200, acl::document(&opened.object.owner, access)))
    }

    /// What the list in the request's header or body allows everyone.
    fn requested_access(&self, body: &[u8], owner: &str) -> Result<Access> {
        let access = match (acl::of_header(&self.request)?, body) {
            (Some(access), []) => Ok(access),
            (None, [_, ..]) => acl::of_document(body, &[owner, self.user()]),
            _ => Err(error!(InvalidRequest, "The ACL must be either in x-amz-acl or in the body")),
        }?;
        check_unblocked(&self.rules.settings, access).map(|()| access)
    }

    pub(super) async fn put_bucket_acl(&mut self) -> Result<Response> {
        let body = self.body(SMALL_BODY_BYTES).await?;
        let bucket = self.bucket().await?;
        let access = self.requested_access(&body, &bucket.owner)?;
        let opens_objects = BucketAcl::of(&bucket.settings)?.opens_objects;
        let value = Some(BucketAcl { access, opens_objects }.to_setting());
        self.change(ObjectChange::Configure { name: acl::SETTING.into(), value }).await?;
        Ok(empty(200))
    }

    pub(super) async fn put_object_acl(&mut self) -> Result<Response> {
        let body = self.body(SMALL_BODY_BYTES).await?;
        let (opened, _) = self.open(Span::NOTHING).await?;
        let is_public = self.requested_access(&body, &opened.object.owner)?.of_object()?;
        // Clients write back the list that they have read. An object that is public only through its
        // bucket must still become private with that bucket.
        let is_written_back = !body.is_empty()
            && is_public
            && acl::is_public(opened.object.attributes.is_public, &opened.settings)?;
        if !is_written_back {
            let terms = Terms { version: self.version, ..Terms::default() };
            self.change_with(ObjectChange::SetPublic { key: self.key(), is_public }, terms).await?;
        }
        Ok(empty(200))
    }
}
