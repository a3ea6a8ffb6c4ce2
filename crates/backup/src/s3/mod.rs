//! A store in a bucket of any S3 server. Its I/O is behind [`S3Transport`].
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the operations |
//! | `bucket` | the URL, the server and key from the environment, and signed requests |
//! | `listing` | reads a listing |
//! | `client` | retries |
//! | `errors` | error messages for the operator |

mod bucket;
mod client;
pub(crate) mod errors;
mod listing;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};

use bucket::Request;
pub use bucket::{Bucket, Variables};
use client::Client;
pub use client::{Reply, S3Transport};
use listing::Page;

use crate::{
    CONFIG, COPIES, ObjectInfo, RepositoryStore, SharedBucket, Shell, StoreError, StoreKind, lock,
};

/// A store in a bucket.
pub struct S3Store {
    client: Client,
    /// A cache of the keys that cannot be read, each with the cause, because detecting that takes seconds.
    unreadable: Mutex<BTreeMap<String, String>>,
}

impl S3Store {
    /// Creates the store without sending any request.
    pub fn new(bucket: Bucket, transport: Box<dyn S3Transport>, shell: Box<dyn Shell>) -> Self {
        Self { client: Client::new(bucket, transport, shell), unreadable: Mutex::default() }
    }

    fn bucket(&self) -> &Bucket {
        &self.client.bucket
    }

    fn send(&self, request: &Request<'_>) -> io::Result<Reply> {
        self.client.send(request, &|| false)
    }

    /// Whether a single attempt reads this object.
    fn delivers(&self, key: &str) -> bool {
        self.client
            .attempt(&self.bucket().object("GET", key))
            .is_ok_and(|reply| reply.status == 200)
    }

    /// Reads an object. A failure is blamed on the object, rather than on the server, if the repository's
    /// configuration can still be read.
    fn download(&self, key: &str) -> io::Result<Vec<u8>> {
        let others_work = || {
            let copies = COPIES.map(|copy| format!("{CONFIG}/{copy}"));
            copies.iter().any(|it| it != key && self.delivers(it))
        };
        match self.client.send(&self.bucket().object("GET", key), &others_work)? {
            reply if reply.is_missing_key() => Err(ErrorKind::NotFound.into()),
            reply if reply.status >= 300 && others_work() => {
                Err(errors::undelivered(&reply.describe()))
            }
            reply => self.client.successful(reply),
        }
    }

    /// Writes an object. The signature does not cover the body, but it covers the body's checksum.
    fn upload(&self, key: &str, bytes: &[u8], is_conditional: bool) -> io::Result<Reply> {
        let checksum = STANDARD.encode(Md5::digest(bytes));
        let mut headers = vec![("content-md5", checksum.as_str())];
        headers.extend(is_conditional.then_some(("if-none-match", "*")));
        self.send(&Request { headers, body: bytes, ..self.bucket().object("PUT", key) })
    }

    fn page(&self, start: &str, parameter: Option<(&str, &str)>) -> io::Result<Page> {
        let body = self.client.successful(self.send(&self.bucket().listing(start, parameter))?)?;
        Ok(Page::parse(&String::from_utf8_lossy(&body), &self.bucket().prefix)?)
    }
}

impl RepositoryStore for S3Store {
    fn address(&self) -> String {
        let address = format!("s3://{}/{}", self.bucket().name, self.bucket().prefix);
        address.trim_end_matches('/').into()
    }

    fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        if let Some(cause) = lock(&self.unreadable).get(key) {
            return Err(io::Error::other(cause.clone()));
        }
        self.download(key).inspect_err(|error| {
            if error.kind() != ErrorKind::NotFound && StoreError::of(error).is_none() {
                lock(&self.unreadable).insert(key.into(), error.to_string());
            }
        })
    }

    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        lock(&self.unreadable).remove(key);
        self.client.successful(self.upload(key, bytes, false)?).map(drop)
    }

    fn delete(&self, key: &str) -> io::Result<()> {
        match self.send(&self.bucket().object("DELETE", key))? {
            reply if reply.is_missing_key() => Ok(()),
            reply => self.client.successful(reply).map(drop),
        }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
        let start = format!("{folder}/");
        let Page { mut objects, mut next } = self.page(&start, None)?;
        while let Some(token) = next {
            let page = self.page(&start, Some(("continuation-token", &token)))?;
            objects.extend(page.objects);
            next = page.next;
        }
        Ok(objects)
    }

    fn any_name(&self) -> io::Result<Option<String>> {
        let page = self.page("", Some(("max-keys", "2")))?;
        // Skip the empty object that S3 consoles create to represent a new folder.
        let first = page.objects.into_iter().find(|it| !it.key.is_empty());
        Ok(first.and_then(|it| it.key.split('/').next().map(str::to_owned)))
    }

    fn kind(&self) -> StoreKind<'_> {
        StoreKind::Bucket(self)
    }
}

impl SharedBucket for S3Store {
    fn put_new(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        match self.upload(key, bytes, true)? {
            Reply { status: 412, .. } => Ok(()),
            // The server does not support conditional writes, so fall back to a plain one.
            Reply { status: 501, .. } => self.put(key, bytes),
            reply => self.client.successful(reply).map(drop),
        }
    }

    fn now_ms(&self) -> u64 {
        self.client.server_time_ms()
    }
}
