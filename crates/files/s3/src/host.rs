//! The interface between the S3 protocol and the node that runs it.
#![expect(async_fn_in_trait, reason = "a request stays on one thread")]

use std::net::IpAddr;

use bytes::Bytes;
use quorate_contracts::Feature;
use quorate_namespace::objects::{Bucket, ObjectAnswer, ObjectChange, ObjectQuery, Terms};
use quorate_namespace::{Answer, Caller, Change, Done, Edit, Query, QueryKind};

use crate::access::{KeyGrant, PolicyCache, SessionPolicy, Verbs};
use crate::auth::SigningKeys;
use crate::checksums::Digests;
use crate::error::{Result, error};
use crate::response::Download;

/// The node's settings.
#[derive(Clone)]
pub struct Settings {
    /// The region that buckets report. Signatures may name any region.
    pub region: String,
    /// The host `BUCKET.DOMAIN` names a bucket, for each of these domains.
    pub domains: Vec<String>,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// The number of replicas of a new object. It can change while the node runs.
    pub replication: std::cell::Cell<u16>,
    /// Whether the ACL of a new bucket also applies to its objects that have none.
    pub bucket_acl_opens_objects: bool,
    /// Whether a new bucket refuses public ACLs, unless it is created with one.
    pub block_public_acls: bool,
    /// The policies that the node has read.
    pub policies: PolicyCache,
    /// The signing keys that the node has derived.
    pub signing_keys: SigningKeys,
}

/// An access key: its secret, its user and its permissions.
#[derive(Clone)]
pub struct AccessKey {
    /// The secret that requests are signed with.
    pub secret: String,
    /// The user who owns what the key writes.
    pub user: String,
    /// What the key may do.
    pub grants: Vec<KeyGrant>,
    /// If this is a session's key, the session's policy. It restricts the grants, and also the access that
    /// policies and ACLs give.
    pub policy: Option<SessionPolicy>,
}

impl AccessKey {
    /// Whether the key has any grant in a bucket.
    pub(crate) fn reaches(&self, bucket: &str) -> bool {
        self.grants.iter().any(|grant| grant.reaches(bucket))
    }

    /// Whether the key may do everything in all buckets.
    pub(crate) fn is_administrator(&self) -> bool {
        self.grants.iter().any(|grant| grant.verbs == Verbs::All && grant.bucket.is_none())
    }
}

/// A request that a key may not make.
#[derive(Clone, Copy, Debug)]
pub struct Refusal<'a> {
    /// S3's name for the operation.
    pub operation: &'a str,
    /// The bucket.
    pub bucket: &'a str,
    /// The object's key or the listing's prefix, if the key has a grant for a part of the bucket.
    pub key: &'a str,
    /// The rule of the bucket that has refused it, if one has.
    pub cause: Option<&'a str>,
    /// Whether no grant would allow it.
    pub is_final: bool,
}

/// What a request does, for the access log.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    /// S3's name for the operation.
    pub operation: &'static str,
    /// The user whose signature is right.
    pub user: Option<&'a str>,
    /// The bucket.
    pub bucket: &'a str,
    /// The object's key, or the prefix of a listing.
    pub key: &'a str,
    /// Why it has failed, if it has.
    pub error: Option<&'a crate::Error>,
}

/// The namespace and the clock.
pub trait ObjectStore {
    /// The wall-clock time.
    fn unix_ms(&self) -> i64;
    /// Whether a majority has agreed on that time, and it has not jumped.
    fn is_time_agreed(&self) -> bool;
    /// Reads the namespace linearizably.
    async fn query(&self, query: Query) -> Result<Answer>;
    /// Applies an edit once.
    async fn edit(&self, edit: Edit) -> Result<Done>;
}

/// One request's connection to its client and to the chunkservers.
pub trait Exchange: ObjectStore {
    /// The node's settings.
    fn settings(&self) -> &Settings;
    /// Looks up an access key by its id, and by the token of its session if the request has one.
    fn access_key(&self, id: &str, token: Option<&str>) -> Result<AccessKey>;
    /// Issues a session. Without a web identity, it is one of the key that was last looked up.
    async fn open_session(&self, _: crate::sts::SessionRequest<'_>) -> Result<crate::sts::Session> {
        Err(error!(NotImplemented, "This server issues no sessions"))
    }
    /// The address that the connection comes from.
    fn client_address(&self) -> IpAddr;
    /// Whether all members have a feature. A node that has just started may not know yet, so ask
    /// only after the namespace has answered a query.
    fn has(&self, feature: Feature) -> bool;
    /// Whether the connection is encrypted.
    fn has_tls(&self) -> bool;
    /// Reports that a correctly signed request was denied.
    fn note_refusal(&self, refusal: Refusal<'_>);
    /// Reports the request for the access log. This is called before the request runs, and again afterwards.
    fn note_request(&self, _: Step<'_>) {}
    /// Reports an additional object that the request has read or deleted, for the access log.
    fn note_part(&self, _: Step<'_>) {}
    /// A random number.
    fn random(&self) -> u64;
    /// The next bytes of the request's body, or `None` at its end.
    async fn receive(&mut self) -> Result<Option<Bytes>>;
    /// Waits until the request may hold this much of its body in memory.
    async fn reserve(&mut self, bytes: usize) -> Result<()>;
    /// Begins to store at most `length_max` bytes. They stay invisible until they are committed.
    fn begin(&mut self, length_max: u64, digests: Digests);
    /// Stores the next bytes, and adds them to the digests.
    async fn store(&mut self, bytes: Bytes) -> Result<()>;
    /// Returns the digests of all stored bytes.
    async fn finish(&mut self) -> Result<Digests>;
    /// Applies an edit with the stored bytes, once they are durable. If the namespace refuses it,
    /// another edit can follow, which may fail as unavailable.
    async fn commit(&mut self, edit: Edit) -> Result<Done>;
    /// Reads a range of an object into digests.
    async fn digest(&self, download: Download, digests: Digests) -> Result<Digests>;
}

pub(crate) fn bucket_path(bucket: &str) -> String {
    format!("/{bucket}")
}

pub(crate) async fn ask(
    store: &impl ObjectStore,
    bucket: &str,
    ask: ObjectQuery,
) -> Result<ObjectAnswer> {
    query(store, bucket, QueryKind::Object(ask.into())).await
}

pub(crate) async fn bucket(store: &impl ObjectStore, name: &str) -> Result<Bucket> {
    answer!(ObjectAnswer::Bucket(bucket) = ask(store, name, ObjectQuery::Bucket).await?);
    Ok(bucket)
}

pub(crate) async fn query(
    store: &impl ObjectStore,
    bucket: &str,
    ask: QueryKind,
) -> Result<ObjectAnswer> {
    let query = Query { caller: Caller::default(), path: bucket_path(bucket), ask };
    match store.query(query).await? {
        Answer::Object(answer) => Ok(answer),
        _ => Err(error!(InternalError, "The master gave an answer of the wrong kind")),
    }
}

pub(crate) fn edit(
    store: &impl ObjectStore,
    user: &str,
    bucket: &str,
    change: ObjectChange,
    terms: Terms,
) -> Edit {
    let caller = Caller::superuser(user);
    let path = bucket_path(bucket);
    Edit {
        id: None,
        unix_ms: store.unix_ms(),
        caller,
        path,
        change: Change::of_object(change, terms),
    }
}

/// Binds the fields of an answer, which must have this variant.
macro_rules! answer {
    ($pattern:pat = $answer:expr) => {
        let $pattern = $answer else {
            return Err($crate::error::error!(
                InternalError,
                "The master gave an answer of the wrong kind"
            ));
        };
    };
}

pub(crate) use answer;
