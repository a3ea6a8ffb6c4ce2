//! Confines a connection to what the cluster has granted its user. ACLs apply in addition.

use crate::command::{CreateMode, Op, SessionId};
use crate::path::parent;
use crate::tree::{CONFIG, Tree};
use crate::wire::{Request, SetWatches};

use super::allowlist::Word;
use super::{ConnectionId, Server};

/// What a user of the cluster may do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rights {
    /// The subtrees that the user may use, or `None` for the whole tree.
    pub subtrees: Option<Vec<String>>,
    /// Whether the user may send `reconfig`.
    pub may_change_members: bool,
}

fn is_below(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Rights {
    fn owns(&self, path: &str) -> bool {
        self.subtrees.as_ref().is_none_or(|all| all.iter().any(|top| is_below(path, top)))
    }

    /// Clients read the list of servers to follow changes of the ensemble.
    fn may_read(&self, path: &str) -> bool {
        self.owns(path) || path == CONFIG
    }

    /// Clients check that the ancestors of a path exist before they create it.
    fn may_probe(&self, path: &str) -> bool {
        self.may_read(path) || self.subtrees.iter().flatten().any(|top| is_below(top, path))
    }

    fn allows_op(&self, op: &Op<'_>) -> bool {
        use CreateMode::{EphemeralSequential, PersistentSequential, SequentialTtl};
        match op {
            // The suffix would turn the top of a subtree into its neighbour.
            Op::Create {
                path,
                mode: PersistentSequential | EphemeralSequential | SequentialTtl(_),
                ..
            } => self.owns(parent(path).unwrap_or(path)),
            Op::Create { path, .. }
            | Op::Delete { path, .. }
            | Op::SetData { path, .. }
            | Op::SetAcl { path, .. }
            | Op::Check { path, .. } => self.owns(path),
            Op::Multi(ops) => ops.iter().all(|op| self.allows_op(op)),
            Op::BadFlags | Op::Refused(_) | Op::Sync { .. } | Op::CloseSession => true,
        }
    }

    fn retain_watches(&self, watches: &mut SetWatches<'_>) {
        let SetWatches { data, exist, child, persistent, recursive, relative_zxid: _ } = watches;
        for paths in [data, exist] {
            paths.retain(|path| self.may_probe(path));
        }
        for paths in [child, persistent, recursive] {
            paths.retain(|path| self.may_read(path));
        }
    }

    fn allows(&self, request: &Request<'_>) -> bool {
        match request {
            Request::Exists { path, .. } => self.may_probe(path),
            Request::GetData { path, .. }
            | Request::GetAcl { path }
            | Request::GetChildren { path, .. }
            | Request::GetAllChildrenNumber { path }
            | Request::AddWatch { path, .. }
            | Request::ListAfter { path, .. } => self.may_read(path),
            Request::MultiRead(reads) => reads.iter().all(|(_, path)| self.may_read(path)),
            // Clients ignore a refusal, so `retain_granted_watches` leaves out single paths instead.
            Request::SetWatches(_) => true,
            Request::Write(op) => self.allows_op(op),
            Request::Multi(ops) => ops.iter().all(|(_, op)| self.allows_op(op)),
            Request::Reconfig(_) => self.may_change_members,
            // These concern only the client's own session.
            Request::Ping
            | Request::Auth { .. }
            | Request::Sasl { .. }
            | Request::WhoAmI
            | Request::GetEphemerals { .. }
            | Request::RemoveWatches { .. }
            | Request::CheckWatches { .. }
            | Request::Unknown
            | Request::BadFlags
            | Request::BadMulti
            | Request::Malformed => true,
        }
    }
}

impl Server {
    fn rights(&self, connection: ConnectionId) -> Option<&Rights> {
        self.connections.get(&connection)?.rights.as_deref()
    }

    pub(super) fn is_granted(&self, connection: ConnectionId, request: &Request<'_>) -> bool {
        !self.has_confined || self.rights(connection).is_none_or(|it| it.allows(request))
    }

    /// Leaves out the watches that a reconnecting client has lost the grant for.
    pub(super) fn retain_granted_watches(
        &self,
        connection: ConnectionId,
        watches: &mut SetWatches<'_>,
    ) {
        if let Some(rights) = self.rights(connection) {
            rights.retain_watches(watches);
        }
    }

    /// Whether a connection may continue a session. An ephemeral znode outside its grants would
    /// hold a lock there that the client cannot even release.
    pub(super) fn may_continue(
        &self,
        connection: ConnectionId,
        session: SessionId,
        tree: &Tree,
    ) -> bool {
        let scoped = self.rights(connection).filter(|rights| rights.subtrees.is_some());
        scoped.is_none_or(|it| tree.ephemerals_of(session, "").iter().all(|path| it.owns(path)))
    }

    /// Most four-letter words describe other clients, and some name their paths.
    pub(super) fn is_word_granted(&self, connection: ConnectionId, word: Word) -> bool {
        let has_all = self.rights(connection).is_none_or(|rights| rights.subtrees.is_none());
        has_all || matches!(&word, b"ruok" | b"isro" | b"srvr")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_covers_its_subtree_and_not_its_neighbours() {
        let rights = Rights { subtrees: Some(vec!["/t/app".into()]), may_change_members: false };
        let create = |path, mode| Op::Create { path, data: None, acl: Vec::new(), mode };
        let [plain, numbered] = [CreateMode::Persistent, CreateMode::EphemeralSequential];
        let delete = |path| (2, Op::Delete { path, version: -1 });
        for (request, expected) in [
            (Request::Write(create("/t/app", plain)), true),
            (Request::Write(create("/t/app/lock-", numbered)), true),
            (Request::Write(create("/t/app/", numbered)), true),
            (Request::Write(create("/t/app", numbered)), false),
            (Request::Write(create("/t/apple", plain)), false),
            (Request::Write(create("/t", plain)), false),
            (Request::Write(create(CONFIG, plain)), false),
            (Request::Multi(vec![delete("/t/app/a"), delete("/t/app")]), true),
            (Request::Multi(vec![delete("/t/app/a"), delete("/t/b")]), false),
            (Request::Exists { path: "/t", watch: true }, true),
            (Request::Exists { path: "/t/b", watch: true }, false),
            (Request::GetData { path: "/t", watch: false }, false),
            (Request::GetData { path: CONFIG, watch: true }, true),
            (Request::GetChildren { path: "/", watch: false, stat: false }, false),
            (Request::MultiRead(vec![(4, "/t/app"), (4, "/t/b")]), false),
            (Request::AddWatch { path: "/t", mode: 1 }, false),
        ] {
            assert_eq!(rights.allows(&request), expected, "{request:?}");
        }
    }
}
