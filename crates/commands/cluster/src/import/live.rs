//! Copies a running ensemble's tree over the client protocol. Znodes that are deleted during the
//! copy are skipped, and newly created znodes may be missed. To get an exact copy, stop all writers
//! first.
//!
//! The client protocol does not reveal a znode's type, so containers and TTL znodes become persistent.

use std::io;
use std::time::Duration;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::servers::{next_step, unreached};
use quorate_client::{Acl, Client, CreateMode, ErrorCode, Options, Stat, Stream, Tls, is_distrust};
use quorate_zookeeper::command::{AclEntry, AclList, SessionId};
use quorate_zookeeper::import::{ImportedTree, ImportedZnode, Owner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The maximum number of requests in flight.
const IN_FLIGHT: usize = 500;
const SRVR_TIMEOUT: Duration = Duration::from_secs(5);
const IF_DOWN: &str = "is the ensemble running? add --tls if it uses TLS";

/// A session with an ensemble.
pub(super) struct Source {
    runtime: tokio::runtime::Runtime,
    client: Client,
    what: String,
    /// Whether its version knows TTL znodes, which came with 3.5.
    knows_ttls: bool,
}

impl Source {
    /// Connects to the first server that has a quorum, and prints what it is. Credentials are taken
    /// from `auth` (`SCHEME:CREDENTIALS`) if given, and from the environment otherwise.
    pub(super) fn open(
        servers: &[String],
        tls: Option<Tls>,
        auth: &[String],
    ) -> Result<Self, Failure> {
        let unnamed = if auth.is_empty() { std::env::var("QUORATE_ZK_AUTH").ok() } else { None };
        let what = format!("read the tree of {}", servers.join(","));
        let runtime = quorate_cli::process::runtime().map_err(|error| {
            Failure::new(Kind::Data, &what, error, "check the limit of open files")
        })?;
        let mut found = Err(io::ErrorKind::InvalidInput.into());
        for server in servers {
            found = found.or_else(|_| {
                runtime.block_on(identify(server, tls.clone())).map(|it| (server, it))
            });
        }
        let (server, text) = found.map_err(|error: io::Error| {
            Failure::new(Kind::Unreachable, &what, &error, next_step(is_distrust(&error), IF_DOWN))
        })?;
        print_message(&format!("source    {server}: {text}"));
        let client =
            runtime.block_on(Client::connect(&[server], Options { tls, ..Options::default() }));
        let client = client.map_err(|error| unreached(&what, &error, IF_DOWN))?;
        for text in auth.iter().chain(&unnamed) {
            let Some((scheme, credentials)) = text.split_once(':') else {
                let cause = "--auth has no scheme"; // do not print the value, which may be a password
                let help = "write it like digest:user:password";
                return Err(Failure::new(Kind::Usage, &what, cause, help));
            };
            let proven = runtime
                .block_on(async { client.authenticate(scheme, credentials.as_bytes()).await });
            proven.map_err(|failure| unread(&what, "/", failure))?;
        }
        Ok(Self { runtime, client, what, knows_ttls: !text.starts_with("ZooKeeper 3.4.") })
    }

    /// Whether the server has `extendedTypesEnabled`. The probe tries to create `/` with a TTL. The server
    /// checks the setting first, and `/` already exists, so nothing changes.
    pub(super) fn accepts_ttls(&self) -> bool {
        let create = async { self.client.create("/", b"", CreateMode::Ttl(1), Acl::open()).await };
        self.knows_ttls
            && !self.runtime.block_on(create).is_err_and(|it| it.is(ErrorCode::Unimplemented))
    }

    /// Reads the tree from `top` down.
    pub(super) fn read(&self, top: &str) -> Result<ImportedTree, Failure> {
        let walk = Walk { client: &self.client, what: &self.what, tree: ImportedTree::default() };
        let mut tree = self.runtime.block_on(walk.run(top))?;
        if top != "/" {
            tree.last_zxid = tree.last_zxid.max(self.client.last_zxid());
        }
        Ok(tree)
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        _ = self.runtime.block_on(self.client.close()); // if this fails, the session expires
    }
}

/// Identifies a server with the `srvr` command, which ZooKeeper always allows. Fails if the server has no
/// quorum.
async fn identify(server: &str, tls: Option<Tls>) -> io::Result<String> {
    let mut reply = Vec::new();
    let ask = async {
        let mut stream = Stream::dial(server.into(), tls).await?;
        stream.write_all(b"srvr").await?;
        stream.flush().await?;
        stream.take(4 << 10).read_to_end(&mut reply).await
    };
    let asked = tokio::time::timeout(SRVR_TIMEOUT, ask).await;
    let reply = String::from_utf8_lossy(&reply);
    let field = |name| reply.lines().find_map(|it| it.strip_prefix(name)?.split(['-', ',']).next());
    let cause = match (field("Zookeeper version: "), field("Mode: "), asked) {
        (Some(version), Some("standalone"), _) => {
            return Ok(format!("ZooKeeper {version}, standalone"));
        }
        (Some(version), Some(role @ ("leader" | "follower" | "observer")), _) => {
            return Ok(format!("ZooKeeper {version}, {role} in an ensemble"));
        }
        (Some(_), ..) => "is read-only, so it may lack writes",
        _ if reply.contains("not currently serving") => "has no quorum, so it may lack writes",
        (.., Ok(Err(error))) if reply.is_empty() => return Err(error),
        _ => "does not answer `srvr` as ZooKeeper does",
    };
    Err(io::Error::other(format!("{server} {cause}")))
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
    // number of children. It wraps around at 2^31.
    let created = u64::from(seen.cversion.wrapping_add(seen.num_children) as u32 / 2);
    let stat = Stat { cversion: 0, data_length: 0, num_children: 0, ephemeral_owner: 0, ..seen };
    ImportedZnode { data, acl: Some(acl), owner, stat, created }
}
