//! A server without I/O, which keeps all data in one chunk.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_contracts::Feature;
use quorate_namespace::objects::ObjectChange;
use quorate_namespace::{
    Answer, Caller, Change, ChunkId, Command, Done, Edit, Extent, Namespace, Outcome, Query,
};
use quorate_s3::{
    AccessKey, Body, Code, Digests, Download, Error, Exchange, KeyGrant, ObjectStore, PolicyCache,
    Refusal, Result, Settings, Verbs,
};

const SECRET: &str = "secret";

pub(crate) fn edit(path: &str, change: Change) -> Edit {
    Edit { id: None, unix_ms: 0, caller: Caller::superuser("hdfs"), path: path.into(), change }
}

pub(crate) struct Server {
    pub(crate) settings: Settings,
    pub(crate) unix_ms: i64,
    pub(crate) is_time_agreed: bool,
    level: u32,
    /// Whether deletions without a version fail.
    pub(crate) refuses_removals: bool,
    pub(crate) refusals: RefCell<Vec<String>>,
    /// The ids of versions, in the order in which responses have named them.
    versions: Vec<String>,
    pub(crate) names: RefCell<Namespace>,
    chunk: Vec<u8>,
    /// Where the current upload starts in the chunk.
    start: usize,
    digests: Digests,
    unread: Bytes,
    last_random: Cell<u64>,
}

impl Server {
    /// Has the bucket `one`. The key `all` may use any bucket, and `few` only that one. A key such
    /// as `read:one/a` or `full:two` has that grant.
    pub(crate) fn new() -> Self {
        let settings = Settings {
            region: "us-east-1".into(),
            domains: vec!["localhost".into()],
            scheme: "http",
            replication: 1.into(),
            bucket_acl_opens_objects: false,
            block_public_acls: false,
            policies: PolicyCache::default(),
            signing_keys: Default::default(),
        };
        let (names, chunk, start, digests, unread, last_random) = Default::default();
        let mut server = Self {
            settings,
            unix_ms: 1_800_000_000_000,
            is_time_agreed: true,
            level: 14,
            refuses_removals: false,
            refusals: RefCell::default(),
            versions: Vec::new(),
            names,
            chunk,
            start,
            digests,
            unread,
            last_random,
        };
        server.names.get_mut().execute(&Command::Allocate { replication: 1 }).unwrap();
        server.send("all PUT /one");
        server
    }

    /// Applies a change without the gateway.
    pub(crate) fn apply(&mut self, path: &str, change: Change) -> Outcome {
        self.names.get_mut().execute(&edit(path, change).into())
    }

    pub(crate) fn set_level(&mut self, level: u32) {
        self.level = level;
    }

    /// Sends `KEY METHOD TARGET|HEADER: VALUE|...||BODY`. The key `-` signs nothing. Returns the
    /// status, the headers and the body, or `None` if HTTP cannot carry the request.
    /// In both, `V1` stands for the id of the first version that a response has named.
    pub(crate) fn send(&mut self, text: &str) -> Option<String> {
        let mut request = text.to_owned();
        for (at, id) in self.versions.iter().enumerate().rev() {
            request = request.replace(&format!("V{}", at + 1), id);
        }
        let mut response = self.exchange(&request)?;
        for rest in
            ["-version-id: ", "<VersionId>"].iter().flat_map(|start| response.split(start).skip(1))
        {
            let id = rest
                .get(..16)
                .filter(|id| id.starts_with('0') && !self.versions.iter().any(|it| it == id));
            self.versions.extend(id.map(str::to_owned));
        }
        for (number, id) in (1..).zip(&self.versions) {
            response = response.replace(id, &format!("V{number}"));
        }
        Some(response)
    }

    fn exchange(&mut self, text: &str) -> Option<String> {
        let (head, body) = text.split_once("||").unwrap_or((text, ""));
        let mut lines = head.split('|');
        let [key, method, target] = Vec::from_iter(lines.next()?.split(' ')).try_into().ok()?;
        let request = http::Request::builder()
            .method(method)
            .uri(target)
            .header("content-length", body.len());
        let request = lines
            .filter_map(|it| it.split_once(": "))
            .fold(request, |it, (name, value)| it.header(name, value));
        let (mut head, ()) = request.body(()).ok()?.into_parts();
        head.headers.entry("host").or_insert("localhost".try_into().unwrap());
        if key != "-" {
            quorate_s3::sign(
                &mut head,
                &key.replace('/', "+").replace(':', "_"),
                SECRET,
                "us-east-1",
                self.unix_ms,
                &Default::default(),
            )
            .ok()?;
        }
        self.unread = Bytes::copy_from_slice(body.as_bytes());
        let (head, body) = quorate_s3::serve(self, head).now_or_never().unwrap().0.into_parts();
        let body = match body {
            Body::Bytes(bytes) => bytes,
            Body::Object(download) => self.read(&download),
        };
        Some(
            format!(
                "{} {:?} ||{}",
                head.status.as_u16(),
                head.headers,
                String::from_utf8_lossy(&body)
            )
            .replace(['"', '\\'], ""),
        )
    }

    fn read(&self, download: &Download) -> Vec<u8> {
        download
            .slice
            .extents
            .iter()
            .flat_map(|it| &self.chunk[it.offset as usize..it.end() as usize])
            .copied()
            .collect()
    }
}

impl ObjectStore for Server {
    fn unix_ms(&self) -> i64 {
        self.unix_ms
    }

    fn is_time_agreed(&self) -> bool {
        self.is_time_agreed
    }

    async fn query(&self, query: Query) -> Result<Answer> {
        Ok(self.names.borrow().query(&query)?)
    }

    async fn edit(&self, edit: Edit) -> Result<Done> {
        if let Change::Object(change) = &edit.change
            && matches!(**change, ObjectChange::Remove { .. } if self.refuses_removals)
        {
            return Err(Error { code: Code::QuotaExceeded, message: String::new() });
        }
        Ok(self.names.borrow_mut().execute(&edit.into())?)
    }
}

impl Exchange for Server {
    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn access_key(&self, id: &str, token: Option<&str>) -> quorate_s3::Result<AccessKey> {
        let grant = id.replace('+', "/");
        let (verbs, scope) = match (id, grant.split_once('_')) {
            ("all", _) => (Verbs::All, ""),
            ("few", _) => (Verbs::All, "one"),
            (_, Some(("full", scope))) => (Verbs::All, scope),
            (_, Some(("read", scope))) => (Verbs::Read, scope),
            (_, Some(("write", scope))) => (Verbs::Write, scope),
            _ => {
                return Err(quorate_s3::Error {
                    code: quorate_s3::Code::InvalidAccessKeyId,
                    message: String::new(),
                });
            }
        };
        let policy = token.map(quorate_s3::SessionPolicy::parse).transpose()?;
        let grants = vec![KeyGrant::new(verbs, Some(scope).filter(|it| !it.is_empty()))];
        Ok(AccessKey { secret: SECRET.into(), user: id.into(), grants, policy })
    }

    fn client_address(&self) -> IpAddr {
        [192, 0, 2, 7].into()
    }

    fn has(&self, feature: Feature) -> bool {
        feature.is_on(self.level)
    }

    fn has_tls(&self) -> bool {
        false
    }

    fn note_refusal(&self, Refusal { operation, bucket, key, cause, .. }: Refusal<'_>) {
        let cause = cause.unwrap_or("no grant");
        self.refusals.borrow_mut().push(format!("{operation} {bucket}/{key}: {cause}"));
    }

    fn random(&self) -> u64 {
        self.last_random.replace(self.last_random.get() + 1)
    }

    /// Short bodies arrive in pieces of three bytes, which split every delimiter.
    async fn receive(&mut self) -> Result<Option<Bytes>> {
        let length = self.unread.len().min(3).max(self.unread.len().saturating_sub(1_000));
        Ok((length > 0).then(|| self.unread.split_to(length)))
    }

    async fn reserve(&mut self, _: usize) -> Result<()> {
        Ok(())
    }

    fn begin(&mut self, _: u64, digests: Digests) {
        self.start = self.chunk.len();
        self.digests = digests;
    }

    async fn store(&mut self, bytes: Bytes) -> Result<()> {
        self.digests.update(&bytes);
        self.chunk.extend_from_slice(&bytes);
        Ok(())
    }

    async fn finish(&mut self) -> Result<Digests> {
        Ok(std::mem::take(&mut self.digests))
    }

    async fn commit(&mut self, mut edit: Edit) -> Result<Done> {
        let offset = self.start as u32;
        let length = (self.chunk.len() - self.start) as u32;
        edit.set_extents(vec![Extent { chunk: ChunkId(1), offset, length }]);
        self.edit(edit).await
    }

    async fn digest(&self, download: Download, mut digests: Digests) -> Result<Digests> {
        digests.update(&self.read(&download));
        Ok(digests)
    }
}
