//! S3 over HTTP/1.1. `quorate_s3` runs the protocol; this module gives it the node's I/O.
//!
//! | file | what it does |
//! | --- | --- |
//! | `keys` | looks up access keys |
//! | `sessions` | the keys of sessions, and requests for new ones |
//! | `exchange` | one request's body, and its calls to the master and the chunkservers |
//! | `hashing` | hashes a body beside its transfer |
//! | `expiry` | deletes expired objects |
//! | `passing` | requests that come from the dashboard |
//! | `small_objects` | caches the bytes of small objects |
//! | `metrics` | counts requests |

mod exchange;
mod expiry;
mod hashing;
mod keys;
pub(crate) mod metrics;
mod passing;
mod sessions;
mod small_objects;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use exchange::{NamespaceClient, RequestIo, unavailable};
pub(crate) use expiry::expire_regularly;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
pub(crate) use keys::{GRANT, Keyring, READ_GRANT, WRITE_GRANT};
pub(crate) use passing::DashboardUser;
use quorate_contracts::Feature;
use quorate_files::webhdfs::Response;
use quorate_namespace::Edit;
use quorate_s3::{Body, Download, PolicyCache, Served, Settings, SigningKeys};
use small_objects::{Key, SmallObjects};

use super::access::Peer;
use super::api::{Api, HandlerResult};
use super::content::{Content, Reply, until_read};
use super::download::{Reader, content};
use super::request_body::RequestBody;
use crate::Config;

/// What the requests on the S3 port share.
pub(crate) struct Gateway {
    settings: Settings,
    keys: Keyring,
    policies: sessions::Policies,
    small_objects: RefCell<SmallObjects>,
}

impl Gateway {
    pub(crate) fn new(api: &Api, config: &Config, keys: Keyring) -> Rc<Self> {
        let region = config.s3.region.clone();
        let domains = [&config.s3.domains[..], &["localhost".into()]].concat();
        let scheme = if config.tls.is_some() { "https" } else { "http" };
        Rc::new(Self {
            settings: Settings {
                region,
                domains,
                scheme,
                replication: u16::from(config.replication).into(),
                bucket_acl_opens_objects: config.s3.bucket_acl_opens_objects,
                block_public_acls: !config.s3.allow_public_acls,
                policies: PolicyCache::default(),
                signing_keys: SigningKeys::default(),
            },
            keys,
            policies: Default::default(),
            small_objects: SmallObjects::new(api.budget.limits.small_object_bytes).into(),
        })
    }

    async fn open(&self, api: &Rc<Api>, download: Box<Download>) -> HandlerResult<Content> {
        let key = Key::of(&download.slice);
        if let Some(first) = key.and_then(|key| self.small_objects.borrow_mut().get(key)) {
            return Ok(Content { first, rest: None });
        }
        let content = content(Reader::at(api, download.query, download.slice).await?).await?;
        if let Some(key) = key {
            self.small_objects.borrow_mut().insert(key, &content.first);
        }
        Ok(content)
    }

    pub(super) async fn respond(
        &self,
        api: &Rc<Api>,
        peer: &Peer,
        head: Parts,
        body: &mut RequestBody,
    ) -> (Reply, Served) {
        let began = Instant::now();
        let client = body.client.clone();
        // hyper sends no `100 Continue` for an empty body, and boto3 then misreads its next response.
        let must_close = head.headers.contains_key(header::EXPECT) && body.length() == Some(0);
        body.require_minimum_rate();
        peer.login.take();
        self.settings.replication.set(api.settings().replication);
        let mut exchange = RequestIo::new(api, self, peer, body);
        let (response, served) = quorate_s3::serve(&mut exchange, head).await;
        let (received, reserved) = exchange.end();
        let (head, body) = response.into_parts();
        let (sent, mut reply) = match body {
            Body::Bytes(bytes) => {
                let length = bytes.len() as u64;
                let first = until_read(bytes.into(), reserved, &client);
                (length, Reply::from_parts(head, Content { first, rest: None }))
            }
            Body::Object(download) => {
                drop(reserved);
                let length = download.slice.length;
                self.open(api, download).await.map_or_else(
                    |refusal| (0, failure(&unavailable(refusal))),
                    |it| (length, Reply::from_parts(head, it)),
                )
            }
        };
        if must_close {
            reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        api.data_path.shared.activity().s3.count(
            &served,
            reply.status(),
            received,
            sent,
            began.elapsed(),
        );
        (reply, served)
    }
}

/// Refuses an edit from WebHDFS that would make closed objects public, or let old files expire at once.
pub(super) async fn check_move(api: &Rc<Api>, edit: &Edit) -> HandlerResult<()> {
    let response = |error: quorate_s3::Error| match error.is_outage() {
        true => Response::unavailable(&error.message),
        false => Response::denied(&format!("Permission denied: {}", error.message)),
    };
    let names = NamespaceClient::new(api);
    if !api.has(Feature::SixthRelease) {
        quorate_s3::check_arrival(&names, edit).await.map_err(response)?;
    }
    quorate_s3::check_move(&names, edit).await.map_err(response)
}

pub(super) fn failure(error: &quorate_s3::Error) -> Reply {
    let mut reply = Reply::new(Content { first: error.to_xml("").into(), rest: None });
    *reply.status_mut() = error.code.status().try_into().expect("S3 has valid statuses");
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    reply
}
