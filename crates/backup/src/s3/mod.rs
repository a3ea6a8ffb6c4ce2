//! A store in a bucket of any S3 server. `rusty_s3` signs the requests and parses the listings.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the operations |
//! | `target` | the URL, and the server and key from the environment |
//! | `trust` | which certificates are accepted |
//! | `listing` | reads a listing |
//! | `client` | connections and retries |
//! | `errors` | what the operator is told |

mod client;
mod errors;
mod listing;
mod target;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use quorate_backup::{
    CONFIG, COPIES, ObjectInfo, RepositoryStore, SharedBucket, StoreError, StoreKind,
};
use quorate_runtime::threads::sync::lock;
use rusty_s3::S3Action;
use rusty_s3::actions::ListObjectsV2;
use url::Url;

use client::{Client, Reply};
use listing::Page;
use target::{Target, Variables};

/// As long as the difference of clocks that S3 allows.
const SIGNED_FOR: Duration = Duration::from_secs(15 * 60);

pub(super) struct S3Store {
    target: Target,
    client: Client,
    /// The keys that the server does not deliver, with the cause. Finding that out takes seconds.
    unreadable: Mutex<BTreeMap<String, String>>,
}

impl S3Store {
    pub(super) fn new(address: &str, variables: Variables<'_>) -> io::Result<Self> {
        let target = Target::new(address, variables)?;
        let client = Client::new(target.bucket.base_url(), target.tls.clone());
        Ok(Self { target, client, unreadable: Mutex::default() })
    }

    fn key(&self, key: &str) -> String {
        format!("{}{key}", self.target.prefix)
    }

    /// Each attempt is signed anew, so a command that was suspended can go on.
    fn send<'a, A: S3Action<'a>>(&self, mut action: A, body: &[u8]) -> io::Result<Reply> {
        let headers = action.headers_mut().clone();
        let headers = Vec::from_iter(headers.iter());
        self.client.send(A::METHOD.to_str(), &|| action.sign(SIGNED_FOR), &headers, body, &|| false)
    }

    fn download_url(&self, key: &str) -> Url {
        self.target
            .bucket
            .get_object(Some(&self.target.credentials), &self.key(key))
            .sign(SIGNED_FOR)
    }

    /// A failure is the object's own if the server delivers the repository's configuration meanwhile.
    fn download(&self, key: &str) -> io::Result<Vec<u8>> {
        let others_work = || {
            let copies = COPIES.map(|copy| format!("{CONFIG}/{copy}"));
            copies.iter().any(|it| it != key && self.client.delivers(&self.download_url(it)))
        };
        match self.client.send("GET", &|| self.download_url(key), &[], &[], &others_work)? {
            reply if reply.is_missing_key() => Err(ErrorKind::NotFound.into()),
            reply if reply.status >= 300 && others_work() => {
                Err(errors::undelivered(&reply.describe()))
            }
            reply => self.successful(reply),
        }
    }

    fn successful(&self, reply: Reply) -> io::Result<Vec<u8>> {
        match reply.status {
            200..300 => Ok(reply.body),
            _ => Err(errors::refusal(&reply, self.target.bucket.name()).into()),
        }
    }

    /// The signature does not cover the body, but it covers the body's checksum.
    fn upload(&self, key: &str, bytes: &[u8], is_conditional: bool) -> io::Result<Reply> {
        let key = self.key(key);
        let mut action = self.target.bucket.put_object(Some(&self.target.credentials), &key);
        action.headers_mut().insert("content-md5", STANDARD.encode(Md5::digest(bytes)));
        if is_conditional {
            action.headers_mut().insert("if-none-match", "*");
        }
        self.send(action, bytes)
    }

    fn list_action(&self, prefix: &str) -> ListObjectsV2<'_> {
        let mut action = self.target.bucket.list_objects_v2(Some(&self.target.credentials));
        action.with_prefix(self.key(prefix));
        action
    }

    fn page(&self, action: ListObjectsV2<'_>) -> io::Result<Page> {
        let body = self.successful(self.send(action, &[])?)?;
        Ok(Page::parse(&String::from_utf8_lossy(&body), &self.target.prefix)?)
    }
}

impl RepositoryStore for S3Store {
    fn address(&self) -> String {
        let address = format!("s3://{}/{}", self.target.bucket.name(), self.target.prefix);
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
        self.successful(self.upload(key, bytes, false)?).map(drop)
    }

    fn delete(&self, key: &str) -> io::Result<()> {
        let key = self.key(key);
        match self
            .send(self.target.bucket.delete_object(Some(&self.target.credentials), &key), &[])?
        {
            reply if reply.is_missing_key() => Ok(()),
            reply => self.successful(reply).map(drop),
        }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
        let mut found = Vec::new();
        let mut action = self.list_action(&format!("{folder}/"));
        loop {
            let page = self.page(action.clone())?;
            found.extend(page.objects);
            let Some(token) = page.next else { return Ok(found) };
            action.with_continuation_token(token);
        }
    }

    fn any_name(&self) -> io::Result<Option<String>> {
        let mut action = self.list_action("");
        action.with_max_keys(2);
        // Consoles create an empty object with the name of a new folder.
        let first = self.page(action)?.objects.into_iter().find(|it| !it.key.is_empty());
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
            // The server has no conditional writes.
            Reply { status: 501, .. } => self.put(key, bytes),
            reply => self.successful(reply).map(drop),
        }
    }

    fn now_ms(&self) -> u64 {
        self.client.server_time_ms()
    }
}
