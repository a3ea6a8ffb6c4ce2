//! Idempotent requests to the znodes of one crawl.

use quorate_client::CreateMode::Persistent;
use quorate_client::{Acl, Cause, Client, ErrorCode, Failure, Multi, Refusal};
use ring::digest::{SHA256, digest};

/// The parent znode of all crawls.
pub(crate) const CRAWLS: &str = "/crawls";
/// The failure for a znode whose data this version cannot read.
pub(crate) const MALFORMED: Failure = Failure::Unknown(Cause::MalformedAnswer);

/// A session, and the root znode of a crawl.
#[derive(Clone)]
pub(crate) struct Znodes {
    pub(crate) client: Client,
    pub(crate) root: String,
    /// The ACL of new znodes.
    pub(crate) acl: Acl,
}

impl Znodes {
    /// Adopts the ACL of the crawl's root, if that exists.
    pub(crate) async fn inherit_acl(&mut self) -> Result<(), Failure> {
        match repeat(|| self.client.acl(&self.root)).await {
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(()),
            read => read.map(|(entries, _)| self.acl = Acl(entries)),
        }
    }

    /// Adds the creation of a persistent znode to a transaction.
    pub(crate) fn create(&self, multi: Multi, path: &str, data: &[u8]) -> Multi {
        multi.create(path, data, Persistent, self.acl.clone())
    }

    pub(crate) fn folder(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    /// The path of the znode that stands for `key` in a folder.
    pub(crate) fn hashed(&self, folder: &str, key: &str) -> String {
        let hash = digest(&SHA256, key.as_bytes());
        let half = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        format!("{}/{:032x}", self.folder(folder), u128::from_be_bytes(*half))
    }

    /// Returns a znode's data and version, or `None` if the znode does not exist.
    pub(crate) async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, i32)>, Failure> {
        match repeat(|| self.client.get_data(path)).await {
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(None),
            read => read.map(|(data, stat)| Some((data.into(), stat.version))),
        }
    }

    pub(crate) async fn write(&self, path: &str, data: &[u8]) -> Result<(), Failure> {
        repeat(|| self.client.set_data(path, data, -1)).await.map(drop)
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<String>, Failure> {
        repeat(|| self.client.children(&self.folder(folder))).await.map(|(names, _)| names)
    }

    pub(crate) async fn count(&self, folder: &str) -> Result<u32, Failure> {
        let stat = repeat(|| self.client.exists(&self.folder(folder))).await?;
        Ok(stat.map_or(0, |stat| stat.num_children.cast_unsigned()))
    }

    /// Creates an empty znode unless it exists.
    pub(crate) async fn ensure(&self, path: &str) -> Result<(), Failure> {
        self.commit(|| self.create(Multi::new(), path, b"")).await.map(drop)
    }

    /// Runs a transaction and returns false if there is a conflict. An earlier attempt at the same
    /// transaction can also cause a conflict.
    pub(crate) async fn commit(&self, multi: impl Fn() -> Multi) -> Result<bool, Failure> {
        repeat(|| self.attempt(multi())).await
    }

    /// Runs a transaction once, and returns false if there is a conflict.
    pub(crate) async fn attempt(&self, multi: Multi) -> Result<bool, Failure> {
        let Err(refused) = self.client.multi(multi).await? else { return Ok(true) };
        let failure = Failure::Refused(Refusal::Answered(refused.error));
        let conflicts = [ErrorCode::NodeExists, ErrorCode::NoNode, ErrorCode::BadVersion];
        if conflicts.into_iter().any(|code| failure.is(code)) { Ok(false) } else { Err(failure) }
    }
}

/// Whether the outcome of a request is unknown because its reply was lost.
pub(crate) fn is_lost(failure: &Failure) -> bool {
    matches!(failure, Failure::Unknown(Cause::ConnectionLost | Cause::Server(_)))
}

/// Retries a request until its outcome is known. The client gives up if it cannot reach any server.
pub(crate) async fn repeat<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    loop {
        match request().await {
            Err(failure) if is_lost(&failure) => {}
            known => return known,
        }
    }
}
