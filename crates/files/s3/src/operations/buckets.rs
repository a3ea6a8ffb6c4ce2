//! Buckets and their settings.

use bytes::Bytes;
use quorate_namespace::objects::{Bucket, ObjectAnswer, ObjectAsk, ObjectChange};

use crate::attributes::{ACL, acl_document, parse_tags, tags_document};
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::dates;
use crate::error::{Code, Error, Result, ensure, error};
use crate::host::{Exchange, answer};
use crate::response::{Response, WithHeaders, document, empty, xml_bytes};
use crate::routes::Access;
use crate::xml::{Element, Xml};

const BUCKETS_MAX: usize = 10_000;
const TAGS_MAX: usize = 50;

pub(super) fn check_tags(document: &[u8]) -> Result<Vec<u8>> {
    parse_tags(document, TAGS_MAX).map(|tags| tags_document(&tags))
}

fn write_bucket(xml: &mut Xml, bucket: &Bucket) {
    xml.element("Bucket", |xml| {
        xml.leaf("Name", &bucket.name);
        xml.leaf("CreationDate", dates::iso(bucket.created_ms));
    });
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn list_buckets(&self) -> Result<Response> {
        let count =
            self.request.number("max-buckets")?.unwrap_or(BUCKETS_MAX).clamp(1, BUCKETS_MAX);
        let buckets = self.visible_buckets(count + 1).await?;
        Ok(document("ListAllMyBucketsResult", |xml| {
            xml.user("Owner", self.user());
            xml.element("Buckets", |xml| {
                buckets.iter().take(count).for_each(|it| write_bucket(xml, it))
            });
            xml.optional("ContinuationToken", buckets.get(count).map(|_| &buckets[count - 1].name));
            xml.optional("Prefix", self.request.parameter("prefix"));
        }))
    }

    /// At least `count` buckets, unless there are fewer.
    async fn visible_buckets(&self, count: usize) -> Result<Vec<Bucket>> {
        let (mut found, mut page) = (Vec::new(), Some(self.request.text("continuation-token")));
        let prefix = self.request.text("prefix");
        let is_visible = |it: &Bucket| {
            it.name.starts_with(&prefix) && self.identity.key.iter().any(|key| key.allows(&it.name))
        };
        while let Some(after) = page.filter(|_| found.len() < count) {
            answer!(
                ObjectAnswer::Buckets { buckets, next } =
                    self.ask(ObjectAsk::Buckets { after }).await?
            );
            found.extend(buckets.into_iter().filter(is_visible));
            page = next;
        }
        Ok(found)
    }

    /// The name of the canned list in the request, if it has one.
    fn canned_acl(&self) -> Result<Option<Bytes>> {
        let name = self.request.header("x-amz-acl").filter(|name| !name.is_empty());
        name.map(|name| Access::canned(name).map(|_| name.to_owned().into())).transpose()
    }

    /// Creating a bucket again succeeds, as in S3's first region.
    pub(super) async fn create_bucket(&mut self) -> Result<Response> {
        let body = self.body(SMALL_BODY_BYTES).await?;
        if !body.is_empty() {
            Element::parse(&body, "CreateBucketConfiguration")?.only(&["LocationConstraint"])?;
        }
        let settings = self.canned_acl()?.map(|name| (ACL.to_owned(), name)).into_iter().collect();
        self.change(ObjectChange::CreateBucket { settings }).await?;
        Ok(empty(200).with("location", format_args!("/{}", self.request.bucket)))
    }

    pub(super) async fn head_bucket(&self) -> Result<Response> {
        self.bucket().await?;
        Ok(empty(200).with("x-amz-bucket-region", &self.exchange.settings().region))
    }

    pub(super) async fn delete_bucket(&self) -> Result<Response> {
        self.change(ObjectChange::DeleteBucket).await.map(|()| empty(204))
    }

    pub(super) async fn bucket_location(&self) -> Result<Response> {
        self.bucket().await?;
        let region = Some(self.exchange.settings().region.as_str()).filter(|it| *it != "us-east-1");
        Ok(document("LocationConstraint", |xml| xml.text(region.unwrap_or_default())))
    }

    pub(super) async fn bucket_versioning(&self) -> Result<Response> {
        self.bucket().await.map(|_| document("VersioningConfiguration", |_| {}))
    }

    pub(super) async fn bucket_acl(&self) -> Result<Response> {
        let bucket = self.bucket().await?;
        Ok(xml_bytes(200, acl_document(&bucket.owner, Access::of_bucket(&bucket.settings))))
    }

    /// The canned list of a request that must not have a list in its body.
    pub(super) async fn only_canned_acl(&mut self) -> Result<Bytes> {
        ensure!(
            self.body(SMALL_BODY_BYTES).await?.is_empty(),
            NotImplemented,
            "Only canned ACLs are supported"
        );
        self.canned_acl()?.ok_or_else(|| error!(InvalidRequest, "The header x-amz-acl is missing"))
    }

    pub(super) async fn put_bucket_acl(&mut self) -> Result<Response> {
        let value = Some(self.only_canned_acl().await?);
        self.change(ObjectChange::Configure { name: ACL.into(), value }).await.map(|()| empty(200))
    }

    pub(super) async fn setting(&self, name: &str, code: Code) -> Result<Response> {
        let value = self.bucket().await?.settings.remove(name);
        let value = value.ok_or_else(|| Error {
            code,
            message: format!("The bucket has no {name} configuration"),
        })?;
        Ok(xml_bytes(200, value.into()))
    }

    pub(super) async fn put_setting(
        &mut self,
        name: &str,
        check: fn(&[u8]) -> Result<Vec<u8>>,
    ) -> Result<Response> {
        let value = Some(check(&self.body(SMALL_BODY_BYTES).await?)?.into());
        self.change(ObjectChange::Configure { name: name.into(), value }).await.map(|()| empty(200))
    }

    pub(super) async fn delete_setting(&self, name: &str) -> Result<Response> {
        self.change(ObjectChange::Configure { name: name.into(), value: None })
            .await
            .map(|()| empty(204))
    }
}
