//! A store in a bucket of any S3 server. `rusty_s3` signs the requests and parses the listings.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the operations |
//! | `target` | the URL, and the server and key from the environment |
//! | `client` | connections and retries |
//! | `errors` | what the operator is told |

mod client;
mod errors;
mod target;

use std::io::{self, ErrorKind};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use quorate_backup::{ObjectInfo, RepositoryStore, SharedBucket, StoreKind};
use rusty_s3::S3Action;
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};

use client::{Client, Reply};
use target::{Target, Variables};

/// As long as the difference of clocks that S3 allows.
const SIGNED_FOR: Duration = Duration::from_secs(15 * 60);

pub(super) struct S3Store {
    target: Target,
    client: Client,
}

impl S3Store {
    pub(super) fn new(address: &str, variables: Variables<'_>) -> io::Result<Self> {
        let target = Target::new(address, variables)?;
        let client = Client::new(target.bucket.base_url(), target.tls.clone());
        Ok(Self { target, client })
    }

    fn key(&self, key: &str) -> String {
        format!("{}{key}", self.target.prefix)
    }

    /// Each attempt is signed anew, so a command that was suspended can go on.
    fn send<'a, A: S3Action<'a>>(&self, mut action: A, body: &[u8]) -> io::Result<Reply> {
        let headers = action.headers_mut().clone();
        let headers = Vec::from_iter(headers.iter());
        Ok(self.client.send(A::METHOD.to_str(), &|| action.sign(SIGNED_FOR), &headers, body)?)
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

    fn page(&self, action: ListObjectsV2<'_>) -> io::Result<ListObjectsV2Response> {
        let body = self.successful(self.send(action, &[])?)?;
        let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body));
        Ok(page.map_err(|error| errors::not_s3(&format!("its listing is not valid: {error}")))?)
    }

    fn entries(&self, page: ListObjectsV2Response) -> impl Iterator<Item = ObjectInfo> {
        page.contents.into_iter().filter_map(|it| {
            let modified = it.last_modified.and_then(|text| text.parse::<jiff::Timestamp>().ok());
            Some(ObjectInfo {
                key: it.key.strip_prefix(&self.target.prefix)?.into(),
                bytes: it.size.unwrap_or(0),
                // What has no date never counts as old.
                modified_ms: modified.map_or(u64::MAX, |it| it.as_millisecond().cast_unsigned()),
            })
        })
    }
}

impl RepositoryStore for S3Store {
    fn address(&self) -> String {
        let address = format!("s3://{}/{}", self.target.bucket.name(), self.target.prefix);
        address.trim_end_matches('/').into()
    }

    fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        let key = self.key(key);
        match self.send(self.target.bucket.get_object(Some(&self.target.credentials), &key), &[])? {
            reply if reply.is_missing_key() => Err(ErrorKind::NotFound.into()),
            reply => self.successful(reply),
        }
    }

    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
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
            let mut page = self.page(action.clone())?;
            let token = page.next_continuation_token.take();
            found.extend(self.entries(page));
            let Some(token) = token else { return Ok(found) };
            action.with_continuation_token(token);
        }
    }

    fn any_name(&self) -> io::Result<Option<String>> {
        let mut action = self.list_action("");
        action.with_max_keys(2);
        // Consoles create an empty object with the name of a new folder.
        let first = self.entries(self.page(action)?).find(|it| !it.key.is_empty());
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
