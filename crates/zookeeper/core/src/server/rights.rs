//! Restricts a connection to the grants of its cluster user. ACLs apply in addition.

use crate::command::{CreateMode, ErrorCode, Op, SessionId};
use crate::path::{is_below, parent};
use crate::tree::{CONFIG, Tree};
use crate::wire::{Request, RequestHeader, SetWatches};

use super::allowlist::Word;
use super::{ClientReply, ConnectionId, Server, Step};

/// ClickHouse reads these to learn whether its server is a ClickHouse Keeper, and accepts no error
/// but `NoNode`.
const KEEPER_PROBES: [&str; 3] =
    ["/keeper/feature_flags", "/keeper/api_version", "/keeper/availability_zone"];

/// What a user of the cluster may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rights {
    /// The subtrees that the user may use, or `None` for the whole tree.
    pub subtrees: Option<Vec<String>>,
    /// Further subtrees that the user may only read.
    pub readable: Vec<String>,
    /// Whether the user may send `reconfig`.
    pub may_change_members: bool,
}

/// A request that a user's grants do not cover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ungranted {
    /// A description of the refused action.
    pub action: String,
    /// The subtree whose grant would allow the action, or `None` if the action needs the whole tree.
    pub subtree: Option<String>,
    /// Whether the action needs the right to change members instead.
    pub changes_members: bool,
}

impl Ungranted {
    pub(super) fn whole(action: &str) -> Self {
        Self { action: action.into(), subtree: None, changes_members: false }
    }

    fn at(verb: &str, path: &str, subtree: &str) -> Self {
        const SHOWN_BYTES_MAX: usize = 512;
        let shown = &path[..path.floor_char_boundary(SHOWN_BYTES_MAX)];
        let subtree = (subtree != "/" && subtree.len() <= SHOWN_BYTES_MAX).then(|| subtree.into());
        Self { subtree, ..Self::whole(&format!("{verb} {shown}")) }
    }
}

impl Rights {
    fn owns(&self, path: &str) -> bool {
        self.subtrees.as_ref().is_none_or(|all| all.iter().any(|top| is_below(path, top)))
    }

    /// Whether the user may read a znode. Every user may read `/zookeeper/config`, because clients follow
    /// changes of the ensemble there.
    fn may_read(&self, path: &str) -> bool {
        self.owns(path) || path == CONFIG || self.readable.iter().any(|top| is_below(path, top))
    }

    /// Whether the user may check that a znode exists. This includes the ancestors of granted subtrees,
    /// because clients check a path's ancestors before they create it.
    fn may_probe(&self, path: &str) -> bool {
        self.may_read(path)
            || self.subtrees.iter().flatten().chain(&self.readable).any(|top| is_below(top, path))
    }

    fn allows_op(&self, op: &Op<'_>) -> bool {
        use CreateMode::{EphemeralSequential, PersistentSequential, SequentialTtl};
        match op {
            // A sequential create needs the parent. Otherwise, a user with `/app` could create
            // `/app0000000001`, which is outside that subtree.
            Op::Create {
                path,
                mode: PersistentSequential | EphemeralSequential | SequentialTtl(_),
                ..
            } => self.owns(parent(path).unwrap_or(path)),
            Op::Create { path, .. }
            | Op::Delete { path, .. }
            | Op::SetData { path, .. }
            | Op::SetAcl { path, .. } => self.owns(path),
            Op::Check { path, .. } => *path != CONFIG && self.may_read(path) || self.owns(path),
            Op::Multi(ops) => ops.iter().all(|op| self.allows_op(op)),
            Op::BadFlags | Op::Refused(_) | Op::Sync { .. } | Op::CloseSession => true,
        }
    }

    fn explain_op(&self, op: &Op<'_>) -> Option<Ungranted> {
        match op {
            _ if self.allows_op(op) => None,
            // Suggest a grant for the parent, because adding a grant creates the granted znode itself.
            Op::Create { path, mode, .. } => {
                let above = parent(path).unwrap_or(path);
                let is_top = above == "/" && *mode == CreateMode::Persistent;
                Some(Ungranted::at("create", path, if is_top { path } else { above }))
            }
            Op::Delete { path, .. } => Some(Ungranted::at("delete", path, path)),
            Op::SetData { path, .. } | Op::SetAcl { path, .. } => {
                Some(Ungranted::at("change", path, path))
            }
            Op::Check { path, .. } => Some(Ungranted::at("check", path, path)),
            Op::Multi(ops) => ops.iter().find_map(|op| self.explain_op(op)),
            _ => None,
        }
    }

    /// Says why [`Self::allows`] has refused a request.
    fn explain(&self, request: &Request<'_>) -> Option<Ungranted> {
        match request {
            Request::Exists { path, .. }
            | Request::GetData { path, .. }
            | Request::GetAcl { path } => Some(Ungranted::at("read", path, path)),
            Request::GetChildren { path, .. }
            | Request::GetAllChildrenNumber { path }
            | Request::ListAfter { path, .. } => Some(Ungranted::at("list", path, path)),
            Request::AddWatch { path, .. } => Some(Ungranted::at("watch", path, path)),
            Request::MultiRead(reads) => {
                let (_, path) = reads.iter().find(|(_, path)| !self.may_read(path))?;
                Some(Ungranted::at("read", path, path))
            }
            Request::Write(op) => self.explain_op(op),
            Request::Multi(ops) => ops.iter().find_map(|(_, op)| self.explain_op(op)),
            Request::Reconfig(_) => {
                Some(Ungranted { changes_members: true, ..Ungranted::whole("reconfig") })
            }
            _ => None,
        }
    }

    /// The error to return instead of `NoAuth` for harmless requests outside the user's subtrees, so that
    /// the application can continue. It reveals no more than [`Self::may_probe`] does.
    fn harmless_error(&self, request: &Request<'_>, tree: &Tree) -> Option<ErrorCode> {
        match request {
            Request::Exists { path, .. } | Request::GetData { path, .. } => {
                KEEPER_PROBES.contains(path).then_some(ErrorCode::NoNode)
            }
            // Clients try to create each ancestor of their path, and accept `NodeExists`.
            Request::Write(Op::Create { path, mode: CreateMode::Persistent, .. }) => {
                (self.may_probe(path) && tree.znode(path).is_some())
                    .then_some(ErrorCode::NodeExists)
            }
            _ => None,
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
            // Clients ignore an error from `setWatches`, so `retain_granted_watches` drops the forbidden
            // paths instead.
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

    pub(super) fn refuse_ungranted(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        request: &Request<'_>,
        step: &mut Step,
    ) {
        let rights = self.rights(connection);
        let harmless = rights.and_then(|rights| rights.harmless_error(request, step.tree));
        if harmless.is_none()
            && let Some(what) = rights.and_then(|it| it.explain(request))
        {
            step.reply(ClientReply::Refused { connection, what: Box::new(what) });
        }
        self.reply_error(connection, header, harmless.unwrap_or(ErrorCode::NoAuth), step);
    }

    /// Removes the watches on paths for which a reconnecting client has lost its grant.
    pub(super) fn retain_granted_watches(
        &self,
        connection: ConnectionId,
        watches: &mut SetWatches<'_>,
    ) {
        if let Some(rights) = self.rights(connection) {
            rights.retain_watches(watches);
        }
    }

    /// Whether a connection may resume a session. It may not if the session owns an ephemeral znode outside
    /// the user's grants, because that znode could hold a lock that the client cannot release.
    pub(super) fn may_continue(
        &self,
        connection: ConnectionId,
        session: SessionId,
        tree: &Tree,
    ) -> bool {
        let scoped = self.rights(connection).filter(|rights| rights.subtrees.is_some());
        scoped.is_none_or(|it| tree.ephemerals_of(session, "").iter().all(|path| it.owns(path)))
    }

    /// Whether a connection may run a four-letter command. A user who is restricted to subtrees may run
    /// only a few, because most describe other clients, and some reveal their paths.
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
        let rights = Rights {
            subtrees: Some(vec!["/t/app".into()]),
            readable: vec!["/r/seen".into()],
            may_change_members: false,
        };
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
            (Request::GetData { path: "/r/seen/a", watch: true }, true),
            (Request::AddWatch { path: "/r/seen", mode: 1 }, true),
            (Request::Exists { path: "/r", watch: false }, true),
            (Request::Write(create("/r/seen/a", plain)), false),
            (Request::Multi(vec![delete("/t/app/a"), delete("/r/seen/a")]), false),
        ] {
            assert_eq!(rights.allows(&request), expected, "{request:?}");
            if !expected {
                let subtrees = rights.explain(&request).unwrap().subtree;
                let subtrees = subtrees.map(|more| vec!["/t/app".into(), more]);
                assert!(Rights { subtrees, ..rights.clone() }.allows(&request), "{request:?}");
            }
        }
    }
}
