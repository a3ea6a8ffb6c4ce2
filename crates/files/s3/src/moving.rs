//! Keeps private objects from becoming public when they are restored, moved or copied as files. An object's
//! ACL moves with it, but the bucket policy or the block on public access that overrode the ACL does not.

use std::rc::Rc;

use quorate_namespace::objects::{
    ObjectAnswer, ObjectQuery, POLICY_SETTING, is_bucket_name, key_at,
};
use quorate_namespace::{
    Answer, Caller, Change, Edit, Inode, Namespace, Query, QueryKind, RenameMode, Trashed,
};

use crate::access::{Block, BucketRules, Place, Policy};
use crate::acl;
use crate::error::{Code, Result, ensure};
use crate::host::{self, ObjectStore, answer};

/// The names in a path, without those that lead into a snapshot.
pub(crate) fn names_in(path: &str) -> impl Iterator<Item = &str> {
    let mut names = path.split('/').filter(|name| !name.is_empty());
    std::iter::from_fn(move || match names.next()? {
        ".snapshot" => names.nth(1),
        name => Some(name),
    })
}

/// The name of the directory in the root that a path is in. The path may lead through a snapshot.
pub fn bucket_of(path: &str) -> &str {
    names_in(path).next().unwrap_or_default()
}

/// The rules that decide which objects of a bucket are public. Methods take whole paths.
#[derive(Default)]
pub struct PublicAccess(BucketRules);

/// The ways in which an object at its new path would be readable by clients that cannot read it at the old
/// path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Exposure {
    /// Whether the object's own ACL or the ACL of its new bucket exposes it.
    pub by_acl: bool,
    /// Whether that ACL takes effect because the old bucket's policy or block no longer overrides it.
    pub by_lost_rule: bool,
    /// Whether the policy of the new bucket exposes it.
    pub by_policy: bool,
}

impl PublicAccess {
    /// The rules that a directory holds. A missing one has none.
    pub fn of_directory(names: &Namespace, path: &str) -> Self {
        let found = names.subtree(path).ok().and_then(|mut all| all.next());
        let settings = found.map(|(_, inode)| inode.settings()).unwrap_or_default();
        let policy = settings.get(POLICY_SETTING).map(|digest| {
            Rc::new(Policy::load(digest.clone(), &names.policy_document(path).unwrap_or_default()))
        });
        Self(BucketRules { settings, policy })
    }

    /// The rules of the bucket around a path. In a snapshot of the bucket, they are that snapshot's.
    pub fn around(names: &Namespace, path: &str) -> Self {
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let top = ends.map(|end| &path[..end]).take_while(|it| names_in(it).count() <= 1).last();
        Self::of_directory(names, top.unwrap_or_default())
    }

    async fn ask(store: &impl ObjectStore, path: &str) -> Result<Self> {
        let name = bucket_of(path);
        let settings = match host::bucket(store, name).await {
            Err(error) if error.code == Code::NoSuchBucket => return Ok(Self::default()),
            bucket => bucket?.settings,
        };
        let mut policy = None;
        if settings.contains_key(POLICY_SETTING) {
            answer!(
                ObjectAnswer::Policy { digest, document } =
                    host::ask(store, name, ObjectQuery::Policy).await?
            );
            policy = (!digest.is_empty()).then(|| Rc::new(Policy::load(digest, &document)));
        }
        Ok(Self(BucketRules { settings, policy }))
    }

    /// Whether the bucket has a policy.
    pub fn has_policy(&self) -> bool {
        self.0.policy.is_some()
    }

    fn place(&self, path: &str) -> Place<'_> {
        let rest = Vec::from_iter(names_in(path).skip(1)).join("/");
        self.0.get().place(bucket_of(path), &key_at(&rest))
    }

    /// Compares a file under these rules with its copy under `target`. `own` is what its own ACL says.
    pub fn exposure(&self, from: &str, target: &Self, to: &str, own: Option<bool>) -> Exposure {
        let from = self.place(from);
        let to = target.place(to);
        let by_acl = from.is_exposed_by_acl(&to, own);
        Exposure {
            by_acl,
            by_lost_rule: by_acl && from.has_overridden_acl(own),
            by_policy: from.is_exposed_by_policy(&to, own),
        }
    }
}

/// Refuses a rename, a copy or a return from the trash that would put an overridden ACL into force.
/// An edit whose source the caller cannot see passes, because the namespace refuses it.
pub async fn check_move(store: &impl ObjectStore, edit: &Edit) -> Result<()> {
    let mut from = edit.path.trim_end_matches('/').to_owned();
    let mut trashed = None;
    let to = match &edit.change {
        Change::Rename { destination, .. }
        | Change::Clone { destination }
        | Change::Copy { destination } => destination.clone(),
        Change::Undelete { id, destination: Some(destination) } => {
            let entry = find_in_trash(store, edit, *id).await?;
            let Some(entry) = entry.filter(|it| it.path != *destination) else { return Ok(()) };
            from = entry.path;
            trashed = Some(entry.inode);
            destination.clone()
        }
        _ => return Ok(()),
    };
    if !is_bucket_name(bucket_of(&from)) {
        return Ok(());
    }
    let source = PublicAccess::ask(store, &from).await?;
    // A deleted bucket keeps its own rules in the trash.
    let has_own_rules = trashed.as_ref().map(Inode::settings).is_some_and(|it| {
        it.contains_key(POLICY_SETTING) || Block::of(&it).is_some_and(|it| it.ignores_acls)
    });
    if !has_own_rules && !source.0.get().may_override_acls() {
        return Ok(());
    }
    let to = new_path(store, edit, &to).await?;
    let target = PublicAccess::ask(store, &to).await?;
    let takes_rules_along = [&from, &to].iter().all(|path| names_in(path).count() == 1);
    if takes_rules_along || target.0.get().ignores_acls() {
        return Ok(());
    }
    let moving = Move { from, to, source, target };
    if let Some(inode) = trashed {
        ensure!(
            inode.usage().names() == 1,
            AccessDenied,
            "{} may hold objects that only its bucket keeps closed; restore it to that path, and then move it",
            moving.from
        );
        return moving.check_file("", inode.is_public()?);
    }
    let Some(inode) = status(store, edit, &moving.from).await? else { return Ok(()) };
    match edit.change {
        Change::Rename { .. } if inode.is_directory() => {
            let check = |rest: &str, file: &Inode| moving.check_file(rest, file.is_public()?);
            check_files_below(store, &moving.from, check).await
        }
        Change::Rename { .. } => moving.check_file("", inode.is_public()?),
        // A copy does not inherit a public ACL, so only that of its new bucket can open it.
        _ if acl::is_public(None, &moving.target.0.settings)? => {
            moving.check_file("", inode.is_public()?)
        }
        _ => Ok(()),
    }
}

/// Returns `None` if the namespace refuses the query to the edit's caller.
async fn query_as_caller(
    store: &impl ObjectStore,
    edit: &Edit,
    path: &str,
    ask: QueryKind,
) -> Result<Option<Answer>> {
    match store.query(Query { caller: edit.caller.clone(), path: path.into(), ask }).await {
        Err(error) if error.is_outage() => Err(error),
        answer => Ok(answer.ok()),
    }
}

/// The entry that an edit would take out of the trash.
pub(crate) async fn find_in_trash(
    store: &impl ObjectStore,
    edit: &Edit,
    id: Option<u64>,
) -> Result<Option<Trashed>> {
    // An id selects an entry whatever the edit's path is.
    let below = if id.is_some() { "/" } else { &edit.path };
    let Some(Answer::Trash(all)) = query_as_caller(store, edit, below, QueryKind::Trash).await?
    else {
        return Ok(None);
    };
    let path = edit.path.trim_end_matches('/');
    Ok(all.into_iter().find(|it| id.map_or(it.path == path, |id| it.id == id)))
}

/// The path that an edit gives its source. A rename can move it into its destination.
pub(crate) async fn new_path(store: &impl ObjectStore, edit: &Edit, to: &str) -> Result<String> {
    if matches!(edit.change, Change::Rename { mode: RenameMode::Into, .. })
        && status(store, edit, to).await?.is_some_and(|it| it.is_directory())
    {
        return Ok(format!("{to}/{}", names_in(&edit.path).last().unwrap_or_default()));
    }
    Ok(to.into())
}

pub(crate) async fn status(
    store: &impl ObjectStore,
    edit: &Edit,
    path: &str,
) -> Result<Option<Inode>> {
    let answer = query_as_caller(store, edit, path, QueryKind::Status).await?;
    Ok(if let Some(Answer::Status(inode)) = answer { Some(inode) } else { None })
}

struct Move {
    from: String,
    to: String,
    source: PublicAccess,
    target: PublicAccess,
}

impl Move {
    /// The error leaves out the rest of the path, which the caller may be unable to list.
    fn check_file(&self, rest: &str, own: Option<bool>) -> Result<()> {
        let Self { from, to, source, target } = self;
        let exposure =
            source.exposure(&format!("{from}{rest}"), target, &format!("{to}{rest}"), own);
        ensure!(
            !exposure.by_lost_rule,
            AccessDenied,
            "{from} would become public: only its bucket's policy or block overrides a public ACL there; \
             give the objects the ACL private, or copy them with an S3 client"
        );
        Ok(())
    }
}

/// Passes each file below a directory to `check`, with the rest of its path.
pub(crate) async fn check_files_below(
    store: &impl ObjectStore,
    directory: &str,
    check: impl Fn(&str, &Inode) -> Result<()>,
) -> Result<()> {
    let mut pages = vec![(String::new(), String::new())];
    while let Some((rest, after)) = pages.pop() {
        let path = format!("{directory}{rest}");
        let query = Query { caller: Caller::superuser(""), path, ask: QueryKind::List { after } };
        let listing = match store.query(query).await {
            Err(error) if error.code == Code::NoSuchKey => continue,
            listing => listing?,
        };
        answer!(Answer::Listing { entries, remaining } = listing);
        if remaining > 0
            && let Some((name, _)) = entries.last()
        {
            pages.push((rest.clone(), name.clone()));
        }
        for (name, inode) in entries {
            let rest = format!("{rest}/{name}");
            match inode.is_directory() {
                true => pages.push((rest, String::new())),
                false => check(&rest, &inode)?,
            }
        }
    }
    Ok(())
}
