//! Copies a running ensemble's tree over the client protocol. Znodes that are deleted during the
//! copy are skipped, and newly created znodes may be missed. To get an exact copy, stop all writers
//! first.
//!
//! Container and TTL znodes are imported as persistent znodes, because the client protocol does not
//! reveal their type.

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::servers::unreached;
use quorate_client::{Client, ErrorCode, Options, Stat, Tls};
use quorate_zk::command::{AclEntry, AclList, SessionId};
use quorate_zk::import::{ImportedTree, ImportedZnode, Owner};

/// The maximum number of requests in flight.
const IN_FLIGHT: usize = 500;

/// Reads the tree from `top` down. Credentials are taken from `auth` (`SCHEME:CREDENTIALS`) if given, and
/// from the environment otherwise.
pub(super) fn read(
    servers: &[String],
    tls: Option<Tls>,
    auth: &[String],
    top: &str,
) -> Result<ImportedTree, Failure> {
    let unnamed = std::env::var("QUORATE_ZK_AUTH").ok().filter(|_| auth.is_empty());
    let what = format!("read the tree of {}", servers.join(","));
    let runtime = quorate_cli::process::runtime()
        .map_err(|error| Failure::new(Kind::Data, &what, error, "check the limit of open files"))?;
    runtime.block_on(async {
        let options = Options { tls, ..Options::default() };
        let client = Client::connect(servers, options).await.map_err(|error| {
            unreached(&what, &error, "is the ensemble running? add --tls if it uses TLS")
        })?;
        for text in auth.iter().chain(&unnamed) {
            let Some((scheme, credentials)) = text.split_once(':') else {
                let cause = "--auth has no scheme"; // do not print the value, which may be a password
                return Err(Failure::new(
                    Kind::Usage,
                    &what,
                    cause,
                    "write it like digest:user:password",
                ));
            };
            let proven = client.authenticate(scheme, credentials.as_bytes()).await;
            proven.map_err(|failure| unread(&what, "/", failure))?;
        }
        let mut tree =
            Walk { client: &client, what: &what, tree: ImportedTree::default() }.run(top).await?;
        if top != "/" {
            tree.last_zxid = tree.last_zxid.max(client.last_zxid());
        }
        let _ = client.close().await; // if this fails, the session expires
        Ok(tree)
    })
}

struct Walk<'a> {
    client: &'a Client,
    what: &'a str,
    tree: ImportedTree,
}

impl Walk<'_> {
    async fn run(mut self, top: &str) -> Result<ImportedTree, Failure> {
        let synced = self.client.sync(top).await;
        synced.map_err(|failure| unread(self.what, top, failure))?;
        let mut open = vec![top.to_owned()];
        while !open.is_empty() {
            let batch = open.split_off(open.len().saturating_sub(IN_FLIGHT));
            let parents = self.take(batch).await?;
            open.extend(self.children_of(parents).await?);
        }
        Ok(self.tree)
    }

    /// Reads these znodes, and returns those that have children.
    async fn take(&mut self, paths: Vec<String>) -> Result<Vec<String>, Failure> {
        let asked: Vec<_> = paths
            .into_iter()
            .map(|path| (self.client.data_or_null(&path), self.client.acl(&path), path))
            .collect();
        let mut parents = Vec::new();
        for (data, acl, path) in asked {
            let Some((data, stat)) = self.there(&path, data.await)? else { continue };
            let Some((acl, _)) = self.there(&path, acl.await)? else { continue };
            if let Some(masked) = acl.iter().find(|entry| is_masked(entry)) {
                let cause =
                    format!("the access control list of {path} hides {}", masked.identity.id);
                let help = "the whole list is shown only to those who may change it: use --auth with the superuser's credentials";
                return Err(Failure::new(Kind::Refused, self.what, cause, help));
            }
            let data = data.map(|data| data.to_vec());
            let znode = znode(data, acl.into(), stat);
            if stat.num_children > 0 {
                parents.push(path.clone());
            }
            self.tree.insert(path, znode);
        }
        Ok(parents)
    }

    async fn children_of(&self, parents: Vec<String>) -> Result<Vec<String>, Failure> {
        let asked: Vec<_> =
            parents.into_iter().map(|path| (self.client.children(&path), path)).collect();
        let mut children = Vec::new();
        for (names, path) in asked {
            let Some((names, _)) = self.there(&path, names.await)? else { continue };
            let prefix = path.trim_end_matches('/');
            children.extend(names.into_iter().map(|name| format!("{prefix}/{name}")));
        }
        Ok(children)
    }

    /// Unwraps a reply, or returns `None` if the znode was deleted during the copy.
    fn there<T>(
        &self,
        path: &str,
        answer: Result<T, quorate_client::Failure>,
    ) -> Result<Option<T>, Failure> {
        match answer {
            Ok(answer) => Ok(Some(answer)),
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(None),
            Err(failure) => Err(unread(self.what, path, failure)),
        }
    }
}

fn unread(what: &str, path: &str, failure: quorate_client::Failure) -> Failure {
    let help = if failure.is(ErrorCode::NoAuth) {
        "use --auth with credentials that may read it, such as the superuser's"
    } else {
        "nothing was written; try again"
    };
    Failure::new(Kind::Refused, what, format!("{path}: {failure}"), help)
}

/// Whether the server masked the digest, as it does for users without the admin permission.
fn is_masked(entry: &AclEntry) -> bool {
    entry.identity.scheme == "digest" && entry.identity.id.ends_with(":x")
}

fn znode(data: Option<Vec<u8>>, acl: AclList, seen: Stat) -> ImportedZnode {
    let owner = match seen.ephemeral_owner {
        0 => Owner::Nobody,
        session => Owner::Session(SessionId(session)),
    };
    // The cversion that clients see is twice the number of children ever created, minus the current
    // number of children.
    let created = (i64::from(seen.cversion) + i64::from(seen.num_children)) / 2;
    let created = u64::try_from(created).unwrap_or_default();
    let stat = Stat { cversion: 0, data_length: 0, num_children: 0, ephemeral_owner: 0, ..seen };
    ImportedZnode { data, acl: Some(acl), owner, stat, created }
}
