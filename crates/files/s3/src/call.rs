//! The stages of a request: parse, authenticate, authorize, execute.

use std::cell::RefCell;
use std::fmt::Display;

use bytes::Bytes;
use http::Method;
use http::request::Parts;
use quorate_namespace::objects::{
    Bucket, ObjectAnswer, ObjectChange, ObjectQuery, Terms, VersionId, is_bucket_name,
};
use quorate_namespace::{Done, Edit, QueryKind};

use crate::access::BucketRules;
use crate::auth::{Identity, Verifier, session_token};
use crate::error::{Code, Error, Result, ensure};
use crate::host::{self, Exchange, Step, answer};
use crate::lookup::{VERSION_ID, parse_version};
use crate::payload::Payload;
use crate::request::Request;
use crate::response::{Response, WithHeaders, xml_bytes};
use crate::routes::Operation;
use crate::xml::Element;
use crate::{cors, health, sts};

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
    /// The version that the request names.
    pub(crate) version: Option<VersionId>,
    /// The bucket's rules, if the request has read them.
    pub(crate) rules: BucketRules,
    /// The digest of the cached policy that has allowed the request, until the namespace confirms it.
    pub(crate) assumed: RefCell<Option<Bytes>>,
    pub(crate) operation: &'static str,
    /// Headers that the response gets also if it is an error.
    headers: RefCell<Vec<(&'static str, String)>>,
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
        version: None,
        rules: BucketRules::default(),
        assumed: RefCell::default(),
        headers: RefCell::default(),
        operation: "Unknown",
        cors: None,
    };
    let result = call.run(head).await;
    call.exchange.note_request(call.step(result.as_ref().err()));
    let served = call.served(result.as_ref().err());
    let to_xml = if sts::is_call(&call.request) { sts::error_to_xml } else { Error::to_xml };
    let response =
        result.unwrap_or_else(|error| xml_bytes(error.code.status(), to_xml(&error, &id)));
    let response =
        call.cors.iter().fold(response, |it, rule| cors::add_headers(it, &call.request, rule));
    let response =
        call.headers.take().into_iter().fold(response, |it, (name, value)| it.with(name, value));
    (response.with("x-amz-request-id", id), served)
}

impl<E: Exchange> Call<'_, E> {
    async fn run(&mut self, head: Parts) -> Result<Response> {
        self.request = Request::parse(head, &self.exchange.settings().domains)?;
        if let Some(check) = health::Check::of(&self.request) {
            self.operation = "Health";
            self.request.bucket.clear();
            return Box::pin(check.answer(&*self.exchange, &self.request)).await;
        }
        if sts::is_call(&self.request) {
            return Box::pin(self.answer_sts()).await;
        }
        if self.request.is_for_minio_admin() {
            let bucket = Box::pin(self.bucket()).await;
            ensure!(
                !bucket.is_err_and(|error| error.code == Code::NoSuchBucket),
                NotImplemented,
                "MinIO's admin API is not supported. Declare users, keys, buckets and policies in a \
                 file for `quorate apply`, and see the cluster with `quorate status`"
            );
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
        let token = session_token(&self.request);
        let verifier = Verifier {
            keys: &|id| self.exchange.access_key(id, token.as_deref()),
            signing_keys: &self.exchange.settings().signing_keys,
            unix_ms: self.exchange.unix_ms(),
        };
        self.identity = verifier.identify(&mut self.request)?;
        let operation = Operation::of(&self.request)?;
        self.operation = operation.name();
        let version =
            if operation.takes_version() { self.request.parameter("versionId") } else { None };
        self.version = version.map(parse_version).transpose()?;
        self.exchange.note_request(self.step(None));
        self.authorize(operation).await?;
        self.execute(operation).await
    }

    pub(crate) fn step<'a>(&'a self, error: Option<&'a Error>) -> Step<'a> {
        let Request { bucket, key, .. } = &self.request;
        Step {
            operation: self.operation,
            user: self.identity.key.as_ref().map(|key| &*key.user),
            bucket,
            key: if key.is_empty() {
                self.request.parameter("prefix").unwrap_or_default()
            } else {
                key.as_str()
            },
            error,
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

    pub(crate) fn user(&self) -> &str {
        self.identity.key.as_ref().map_or("anonymous", |key| &key.user)
    }

    pub(crate) fn add_header(&self, name: &'static str, value: impl Display) {
        self.headers.borrow_mut().push((name, value.to_string()));
    }

    /// Whether a call to the namespace failed because the cached policy was stale. If so, this authorizes the
    /// request again, and the caller must repeat the call.
    pub(crate) async fn must_repeat<T>(&self, result: &Result<T>) -> Result<bool> {
        match result {
            Err(error) if error.code == Code::OperationAborted => {
                Box::pin(self.reauthorize()).await.map(|()| true)
            }
            Err(_) => Ok(false),
            Ok(_) => {
                self.assumed.take();
                Ok(false)
            }
        }
    }

    pub(crate) async fn ask(&self, ask: ObjectQuery) -> Result<ObjectAnswer> {
        let assumed = self.assumed.borrow().clone();
        if let Some(policy) = assumed {
            let ask = QueryKind::ObjectUnder { policy, ask: ask.clone().into() };
            let result = host::query(&*self.exchange, &self.request.bucket, ask).await;
            if !self.must_repeat(&result).await? {
                return result;
            }
        }
        host::ask(&*self.exchange, &self.request.bucket, ask).await
    }

    pub(crate) async fn bucket(&self) -> Result<Bucket> {
        answer!(ObjectAnswer::Bucket(bucket) = self.ask(ObjectQuery::Bucket).await?);
        Ok(bucket)
    }

    pub(crate) fn key(&self) -> String {
        self.request.key.clone()
    }

    pub(crate) fn edit(&self, change: ObjectChange, terms: Terms) -> Edit {
        let terms = Terms { policy: self.assumed.borrow().clone(), ..terms };
        host::edit(&*self.exchange, self.user(), &self.request.bucket, change, terms)
    }

    /// The terms of a change that a version's lock may forbid.
    pub(crate) fn terms_for_locked(&self, version: Option<VersionId>) -> Result<Terms> {
        let bypasses_governance = self.bypasses_governance()?;
        let is_time_agreed = self.exchange.is_time_agreed();
        Ok(Terms { version, bypasses_governance, is_time_agreed, ..Terms::default() })
    }

    pub(crate) async fn apply(&self, change: ObjectChange, terms: Terms) -> Result<Done> {
        if self.assumed.borrow().is_some() {
            let edit = self.edit(change.clone(), terms.clone());
            let result = self.exchange.edit(edit).await;
            if !self.must_repeat(&result).await? {
                return result;
            }
        }
        self.exchange.edit(self.edit(change, terms)).await
    }

    pub(crate) async fn change(&self, change: ObjectChange) -> Result<()> {
        self.change_with(change, Terms::default()).await
    }

    pub(crate) async fn change_with(&self, change: ObjectChange, terms: Terms) -> Result<()> {
        self.apply(change, terms).await.map(|done| self.announce_change(done))
    }

    /// Tells the client which version it has written or changed.
    pub(crate) fn announce_change(&self, done: Done) {
        if let Done::Version { id: id @ VersionId::Numbered(_), .. } = done {
            self.add_header(VERSION_ID, id);
        }
    }

    pub(crate) fn payload(&mut self) -> Result<Payload> {
        Payload::new(&self.request, self.identity.signer.take())
    }

    pub(crate) async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>> {
        self.payload()?.with_checksum(&self.request)?.read(self.exchange, bytes_max).await
    }
}
