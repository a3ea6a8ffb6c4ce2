//! The course of a request: parse, authenticate, authorize, execute.

use http::Method;
use http::request::Parts;
use quorate_namespace::Edit;
use quorate_namespace::objects::{
    Bucket, ObjectAnswer, ObjectAsk, ObjectChange, Opened, Span, is_bucket_name,
};

use crate::acl::BucketAcl;
use crate::auth::{Identity, Verifier};
use crate::error::{Code, Error, Result, ensure, error};
use crate::host::{self, Exchange, answer};
use crate::payload::Payload;
use crate::request::Request;
use crate::response::{Response, WithHeaders, xml_bytes};
use crate::routes::{Access, Operation};
use crate::xml::Element;
use crate::{cors, health};

/// The limit on a body that holds settings or tags.
pub(crate) const SMALL_BODY_BYTES: usize = 64 << 10;
/// The limit on a body that lists 1,000 keys or 10,000 parts.
pub(crate) const LARGE_BODY_BYTES: usize = 3 << 20;

/// What a request was, for metrics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Served {
    /// S3's name for the operation.
    pub operation: &'static str,
    /// The bucket, or an empty string unless it exists and the client may use it.
    pub bucket: String,
}

pub(crate) struct Call<'a, E> {
    pub(crate) exchange: &'a mut E,
    pub(crate) request: Request,
    pub(crate) identity: Identity,
    /// What the client may do in the bucket.
    pub(crate) access: Access,
    operation: &'static str,
    cors: Option<Element>,
}

/// Answers a request.
pub async fn serve(exchange: &mut impl Exchange, head: Parts) -> (Response, Served) {
    let id = format!("{:016X}", exchange.random());
    let (request, identity) = Default::default();
    let mut call = Call {
        exchange,
        request,
        identity,
        access: Access::Private,
        operation: "Unknown",
        cors: None,
    };
    let result = call.run(head).await;
    let served = call.served(result.as_ref().err());
    let response = result.unwrap_or_else(|error| xml_bytes(error.code.status(), error.to_xml(&id)));
    let response =
        call.cors.iter().fold(response, |it, rule| cors::add_headers(it, &call.request, rule));
    (response.with("x-amz-request-id", id), served)
}

pub(crate) fn denied() -> Error {
    error!(AccessDenied, "Access Denied")
}

impl<E: Exchange> Call<'_, E> {
    async fn run(&mut self, head: Parts) -> Result<Response> {
        self.request = Request::parse(head, &self.exchange.settings().domains)?;
        if let Some(check) = health::Check::of(&self.request) {
            self.operation = "Health";
            self.request.bucket.clear();
            return Box::pin(check.answer(&*self.exchange, &self.request)).await;
        }
        if self.request.header("origin").is_some() {
            let settings =
                Box::pin(self.bucket()).await.map(|bucket| bucket.settings).unwrap_or_default();
            self.cors = cors::rule_for(&self.request, &settings);
        }
        if self.request.method == Method::OPTIONS {
            self.operation = "Preflight";
            return cors::preflight(&self.request, self.cors.as_ref());
        }
        let verifier =
            Verifier { keys: &|id| self.exchange.access_key(id), unix_ms: self.exchange.unix_ms() };
        self.identity = verifier.identify(&mut self.request)?;
        let operation = Operation::of(&self.request)?;
        self.operation = operation.name();
        self.authorize(operation.needs()).await?;
        self.execute(operation).await
    }

    /// The error for a request that may not use a bucket.
    pub(crate) fn refuse(&self, bucket: &str) -> Error {
        if self.identity.key.is_some() {
            self.exchange.note_refusal(self.operation, bucket);
        }
        denied()
    }

    pub(crate) async fn authorize(&mut self, needs: Access) -> Result<()> {
        let is_for_service = self.request.bucket.is_empty() && self.request.key.is_empty();
        self.access = match &self.identity.key {
            Some(key) if is_for_service || key.allows(&self.request.bucket) => Access::Owner,
            _ if needs == Access::Owner => Access::Private,
            _ => Box::pin(self.public_access()).await?,
        };
        (self.access >= needs).then_some(()).ok_or_else(|| self.refuse(&self.request.bucket))?;
        if let Some(owner) = self.request.header("x-amz-expected-bucket-owner") {
            ensure!(
                Box::pin(self.bucket()).await?.owner == owner,
                AccessDenied,
                "The bucket has another owner"
            );
        }
        Ok(())
    }

    /// What anyone may do in the bucket. A key is refused alike in all buckets outside its grant.
    async fn public_access(&self) -> Result<Access> {
        match self.bucket().await {
            Err(error) if error.code == Code::NoSuchBucket && self.identity.key.is_some() => {
                Err(denied())
            }
            bucket => Ok(BucketAcl::of(&bucket?.settings).access),
        }
    }

    fn served(&self, error: Option<&Error>) -> Served {
        let exists = error.is_none_or(|it| {
            matches!(it.code, Code::NoSuchKey | Code::NoSuchUpload | Code::PreconditionFailed)
        });
        let is_named = exists && is_bucket_name(&self.request.bucket);
        Served {
            operation: self.operation,
            bucket: if is_named { self.request.bucket.clone() } else { String::new() },
        }
    }

    pub(crate) fn has_safeguards(&self) -> bool {
        (self.exchange.settings().has_safeguards)()
    }

    pub(crate) fn user(&self) -> &str {
        self.identity.key.as_ref().map_or("anonymous", |key| &key.user)
    }

    pub(crate) async fn ask(&self, ask: ObjectAsk) -> Result<ObjectAnswer> {
        host::ask(&*self.exchange, &self.request.bucket, ask).await
    }

    pub(crate) async fn bucket(&self) -> Result<Bucket> {
        answer!(ObjectAnswer::Bucket(bucket) = self.ask(ObjectAsk::Bucket).await?);
        Ok(bucket)
    }

    pub(crate) async fn open(&self, span: Span) -> Result<Opened> {
        answer!(
            ObjectAnswer::Opened(opened) =
                self.ask(ObjectAsk::Open { key: self.key(), span }).await?
        );
        Ok(*opened)
    }

    pub(crate) fn key(&self) -> String {
        self.request.key.clone()
    }

    pub(crate) fn edit(&self, change: ObjectChange) -> Edit {
        host::edit(&*self.exchange, self.user(), &self.request.bucket, change)
    }

    pub(crate) async fn change(&self, change: ObjectChange) -> Result<()> {
        self.exchange.edit(self.edit(change)).await.map(drop)
    }

    pub(crate) fn payload(&mut self) -> Result<Payload> {
        Payload::new(&self.request, self.identity.signer.take())
    }

    pub(crate) async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>> {
        self.payload()?.with_checksum(&self.request)?.read(self.exchange, bytes_max).await
    }
}
