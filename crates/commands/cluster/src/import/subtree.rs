//! `quorate import zookeeper --znode`: moves one subtree into a running cluster.

use clap::Args;
use quorate_backup::Fault;
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::terminal::counted;
use quorate_contracts::load::Import;
use quorate_management::api::users;
use quorate_zookeeper::command::Identity;
use quorate_zookeeper::import::ImportedTree;
use serde_json::json;

use super::loading::ZOOKEEPER;
use crate::backup::{Cluster, explain};

#[derive(Args)]
pub(super) struct Subtree {
    /// Import only this subtree, into the running cluster. Its parent must exist there
    #[arg(long, value_name = "PATH", value_parser = subtree_path)]
    // With `--tls`, the source would be sent the credentials of the cluster's user.
    #[arg(conflicts_with_all = ["to", "etcd", "redis", "check", "tls"])]
    pub(super) znode: Option<String>,

    /// Import the subtree under another path
    #[arg(long = "as", value_name = "PATH", value_parser = subtree_path, requires = "znode")]
    #[arg(conflicts_with = "to")]
    destination: Option<String>,

    /// Give the rights of an identity in the subtree's ACLs to a user of the cluster; can be repeated
    #[arg(long, value_name = "SCHEME:ID=USER", value_parser = mapping, requires = "znode")]
    #[arg(conflicts_with = "to")]
    map_acl: Vec<(Identity, String)>,

    /// Keep x509 and sasl identities that no user of the cluster has
    #[arg(long, requires = "znode", conflicts_with = "to")]
    keep_acls: bool,

    /// Remove what an unfinished import of the subtree has left
    #[arg(long, requires = "znode", conflicts_with = "to")]
    pub(super) abort: bool,
}

/// Parses the path of a subtree, which is not the root.
pub(crate) fn subtree_path(text: &str) -> Result<String, &'static str> {
    let path = text.trim_end_matches('/');
    path.starts_with('/').then(|| path.into()).ok_or("give a path below /, such as /kafka")
}

fn mapping(text: &str) -> Result<(Identity, String), &'static str> {
    let form = "write it like sasl:kafka=kafka";
    let (old, user) = text.rsplit_once('=').ok_or(form)?;
    let (scheme, id) = old.split_once(':').ok_or(form)?;
    Ok((Identity { scheme: scheme.into(), id: id.into() }, user.into()))
}

fn identity_of(user: &str) -> Identity {
    Identity { scheme: "x509".into(), id: format!("CN={user},O=Quorate") }
}

impl Subtree {
    pub(super) fn top<'a>(&'a self, from: &'a str) -> &'a str {
        self.destination.as_deref().unwrap_or(from)
    }

    pub(super) fn load(
        &self,
        cluster: &Cluster,
        mut tree: ImportedTree,
        from: &str,
        as_json: bool,
    ) -> Result<Done, Failure> {
        let top = self.top(from);
        let ephemerals = tree.keep_subtree(from);
        self.translate_acls(cluster, &mut tree)?;
        let mut items = tree.items(from, top);
        let count = items.len() as u64;
        if items.is_empty() {
            let cause = "the source has no such persistent znode";
            return Err(Failure::new(
                Kind::BadInput,
                format!("import {from}"),
                cause,
                "check --znode",
            ));
        }
        ZOOKEEPER.check_room(cluster, top, &items)?;
        let own = items.remove(0);
        ZOOKEEPER.import(
            cluster,
            top,
            Import::new(top, tree.last_zxid.0 as u64, items, Some(own)),
            &|_| Ok(()),
        )?;
        let text = format!(
            "imported {} into {top}, and left out {}",
            counted(count, "znode"),
            counted(ephemerals as u64, "ephemeral")
        );
        print(as_json, &json!({ "path": top, "znodes": count, "ephemerals": ephemerals }), &text);
        Ok(Done::Yes)
    }

    fn translate_acls(&self, cluster: &Cluster, tree: &mut ImportedTree) -> Result<(), Failure> {
        for (old, user) in &self.map_acl {
            tree.replace_identity(old, &identity_of(user));
        }
        let users = match cluster.members.ask(users::LIST) {
            // The cluster has no users, so the identities cannot be checked.
            Err(Fault::Refused(409, _)) => return Ok(()),
            users => users.map_err(|fault| explain("list the users", fault))?,
        };
        let is_unknown = |identity: &&Identity| {
            ["x509", "sasl"].contains(&&*identity.scheme)
                && users.iter().all(|user| identity_of(&user.name) != **identity)
        };
        if self.keep_acls {
            return Ok(());
        }
        let unknown = tree.identities().into_iter().find(is_unknown);
        let Some(Identity { scheme, id }) = unknown else { return Ok(()) };
        let cause = format!("an ACL names {scheme}:{id}, and no user of the cluster is that");
        let help = format!("add the user, and --map-acl '{scheme}:{id}=USER'; nothing was changed");
        Err(Failure::new(Kind::Refused, "import the subtree", cause, help))
    }
}
