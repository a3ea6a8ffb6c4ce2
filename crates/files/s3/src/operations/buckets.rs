//! Buckets and their settings.

use bytes::Bytes;
use quorate_namespace::Done;
use quorate_namespace::objects::{
    BLOCK_OF_NEW_BUCKET, BLOCK_SETTING, Bucket, LockSettings, ObjectAnswer, ObjectChange,
    ObjectQuery, Settings, Terms, check_settings_fit,
};

use crate::acl::{self, Access, BucketAcl};
use crate::attributes::{parse_tags, tags_document, tags_in};
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::dates;
use crate::error::{Code, Error, Result, ensure};
use crate::host::{Exchange, answer};
use crate::locks;
use crate::response::{Response, WithHeaders, document, empty, xml_bytes};
use crate::rules::{self, MINIMUM_SIZE};
use crate::xml::Child::{Group, Groups, Text, Unsupported};
use crate::xml::{Element, Xml};

pub(super) const TAGGING: &str = "tagging";
const MINIMUM_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";
const BUCKETS_MAX: usize = 10_000;
const TAGS_MAX: usize = 50;

pub(super) fn check_tags(document: &[u8]) -> Result<Vec<u8>> {
    parse_tags(document, TAGS_MAX).map(|tags| tags_document(&tags))
}

/// The setting with the tags that a request to create a bucket has in its body.
fn tags_of_new_bucket(body: &[u8]) -> Result<Option<Bytes>> {
    if body.is_empty() {
        return Ok(None);
    }
    let root = Element::parse(body, "CreateBucketConfiguration")?;
    root.only(&[
        Text("LocationConstraint"),
        Group("Tags"),
        Unsupported("Location"),
        Unsupported("Bucket"),
    ])?;
    let tags = root.child("Tags").map(|it| tags_in(it.only(&[Groups("Tag")])?, TAGS_MAX));
    Ok(tags.transpose()?.filter(|tags| !tags.is_empty()).map(|tags| tags_document(&tags).into()))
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
        let mut found = Vec::new();
        let mut page = Some(self.request.text("continuation-token"));
        let prefix = self.request.text("prefix");
        let is_visible = |it: &Bucket| {
            it.name.starts_with(&prefix)
                && self.identity.key.iter().any(|key| key.reaches(&it.name))
        };
        while found.len() < count
            && let Some(after) = page
        {
            answer!(
                ObjectAnswer::Buckets { buckets, next } =
                    self.ask(ObjectQuery::Buckets { after }).await?
            );
            found.extend(buckets.into_iter().filter(is_visible));
            page = next;
        }
        Ok(found)
    }

    /// Creating a bucket again succeeds, as in Amazon's region `us-east-1`. It changes nothing, so it is
    /// refused if it asks for other settings than the bucket has.
    pub(super) async fn create_bucket(&mut self) -> Result<Response> {
        let tags = tags_of_new_bucket(&self.body(SMALL_BODY_BYTES).await?)?;
        let access = acl::of_header(&self.request)?;
        let has_locks = locks::flag(&self.request, "x-amz-bucket-object-lock-enabled")?;
        if has_locks {
            self.check_not_homes()?;
        }
        let existing = match self.bucket().await {
            Err(error) if error.code == Code::NoSuchBucket => {
                match self
                    .apply(self.creation(access, tags.clone(), has_locks), Terms::default())
                    .await?
                {
                    Done::Bool(false) => Some(self.bucket().await?),
                    _ => None,
                }
            }
            bucket => Some(bucket?),
        };
        let agrees = |Bucket { settings, .. }: Bucket| {
            access.is_none_or(|it| BucketAcl::of(&settings).is_ok_and(|acl| acl.access == it))
                && tags.is_none_or(|it| settings.get(TAGGING) == Some(&it))
                && (!has_locks || settings.contains_key(LockSettings::SETTING))
        };
        ensure!(
            existing.is_none_or(agrees),
            BucketAlreadyOwnedByYou,
            "The bucket exists with another ACL, with other tags or without object lock, and stays as it is"
        );
        Ok(empty(200).with("location", format_args!("/{}", self.request.bucket)))
    }

    fn creation(
        &self,
        access: Option<Access>,
        tags: Option<Bytes>,
        has_locks: bool,
    ) -> ObjectChange {
        let opens_objects = self.exchange.settings().bucket_acl_opens_objects;
        let blocks_acls =
            self.exchange.settings().block_public_acls && access.is_none_or(|it| it < Access::Read);
        let all = [
            (BLOCK_SETTING, blocks_acls.then_some(BLOCK_OF_NEW_BUCKET)),
            (acl::SETTING, access.map(|access| BucketAcl { access, opens_objects }.to_setting())),
            (acl::OPENS_OBJECTS, opens_objects.then(Bytes::new)),
            (TAGGING, tags),
        ];
        let mut settings: Settings =
            all.into_iter().filter_map(|(name, it)| Some((name.into(), it?))).collect();
        if has_locks {
            settings.extend(LockSettings::for_new_bucket(self.exchange.unix_ms()));
        }
        ObjectChange::CreateMissingBucket { settings }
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

    pub(super) async fn lifecycle(&self) -> Result<Response> {
        let stored = self.stored(rules::SETTING, Code::NoSuchLifecycleConfiguration).await?;
        let (document, minimum) = rules::shown(&stored)?;
        Ok(xml_bytes(200, document).with(MINIMUM_SIZE_HEADER, minimum))
    }

    pub(super) async fn put_lifecycle(&mut self) -> Result<Response> {
        let body = self.body(SMALL_BODY_BYTES).await?;
        let minimum = self.request.header(MINIMUM_SIZE_HEADER).unwrap_or(MINIMUM_SIZE);
        let value = Some(rules::check(&body, minimum)?.into());
        self.bucket().await?;
        self.change(ObjectChange::Configure { name: rules::SETTING.into(), value }).await?;
        Ok(empty(200).with(MINIMUM_SIZE_HEADER, minimum))
    }

    async fn stored(&self, name: &str, code: Code) -> Result<Bytes> {
        let value = self.bucket().await?.settings.remove(name);
        value.ok_or_else(|| Error {
            code,
            message: format!("The bucket has no {name} configuration"),
        })
    }

    pub(super) async fn setting(&self, name: &str, code: Code) -> Result<Response> {
        Ok(xml_bytes(200, self.stored(name, code).await?.into()))
    }

    pub(super) async fn put_setting(
        &mut self,
        name: &str,
        check: fn(&[u8]) -> Result<Vec<u8>>,
    ) -> Result<Response> {
        let value = Bytes::from(check(&self.body(SMALL_BODY_BYTES).await?)?);
        if self.request.is_dry_run() {
            let mut settings = self.rules.settings.clone();
            settings.insert(name.into(), value);
            return Ok(check_settings_fit(settings).map(|()| empty(200))?);
        }
        let value = Some(value);
        self.change(ObjectChange::Configure { name: name.into(), value }).await.map(|()| empty(200))
    }

    pub(super) async fn delete_setting(&self, name: &str) -> Result<Response> {
        if self.request.is_dry_run() {
            return Ok(empty(204));
        }
        self.change(ObjectChange::Configure { name: name.into(), value: None })
            .await
            .map(|()| empty(204))
    }
}
