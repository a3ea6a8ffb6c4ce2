//! What the protocol needs from the node that runs it.
#![expect(async_fn_in_trait, reason = "a request stays on one thread")]

use std::rc::Rc;

use bytes::Bytes;
use quorate_namespace::objects::{ObjectAnswer, ObjectAsk, ObjectChange};
use quorate_namespace::{Answer, Ask, Caller, Change, Done, Edit, Query};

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
    /// Whether all members have cluster level 5. A node that has just started may not know yet, so
    /// ask only after the namespace has answered a query.
    pub has_safeguards: Rc<dyn Fn() -> bool>,
}

/// What an access key's id stands for.
#[derive(Clone)]
pub struct AccessKey {
    /// The secret that requests are signed with.
    pub secret: String,
    /// The user who owns what the key writes.
    pub user: String,
    /// The only buckets that the key may use, if it is limited.
    pub buckets: Option<Vec<String>>,
}

impl AccessKey {
    pub(crate) fn allows(&self, bucket: &str) -> bool {
        self.buckets.as_ref().is_none_or(|buckets| buckets.iter().any(|it| it == bucket))
    }
}

/// The namespace and the clock.
pub trait ObjectStore {
    /// The wall-clock time.
    fn unix_ms(&self) -> i64;
    /// Reads the namespace linearizably.
    async fn query(&self, query: Query) -> Result<Answer>;
    /// Applies an edit once.
    async fn edit(&self, edit: Edit) -> Result<Done>;
}

/// One request's connection to its client and to the chunkservers.
pub trait Exchange: ObjectStore {
    /// The node's settings.
    fn settings(&self) -> &Settings;
    /// Looks up an access key by its id.
    fn access_key(&self, id: &str) -> Option<AccessKey>;
    /// Hears that the request's key, whose signature is right, may not use a bucket.
    fn note_refusal(&self, _operation: &str, _bucket: &str) {}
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
    /// Applies an edit with the stored bytes, once they are durable.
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
    ask: ObjectAsk,
) -> Result<ObjectAnswer> {
    let query = Query {
        caller: Caller::default(),
        path: bucket_path(bucket),
        ask: Ask::Object(ask.into()),
    };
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
) -> Edit {
    let (caller, path) = (Caller::superuser(user), bucket_path(bucket));
    Edit { id: None, unix_ms: store.unix_ms(), caller, path, change: Change::Object(change.into()) }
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
