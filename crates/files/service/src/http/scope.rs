//! Confines a user of the cluster to the granted directories and the user's home. Permissions apply
//! in addition. The namespace has no links, so a path's text says where it leads.

use quorate_files::webhdfs::{Operation, QueryReply, Response};
use quorate_namespace::{Change, Edit, QueryKind};
use quorate_runtime::cluster::users::{Grant, GrantKind, Refusals, Scope, User, is_below};

/// The grant that admits a user. Its scopes are directories.
pub(crate) const GRANT: GrantKind =
    GrantKind { name: "files", check_scope: Some(Scope::check_path) };
pub(crate) const READ_GRANT: GrantKind = GrantKind { name: "read:files", ..GRANT };

/// The service's name in a user's refusals.
pub(super) const SERVICE: &str = "webhdfs";

/// The directories that are made for a user. The home is also where jobs stage their files.
pub(crate) fn directories(user: &User) -> Vec<String> {
    let granted = user.grants.iter().filter(|grant| grant.name == GRANT.name);
    let home = user.scope(GRANT.name).map(|_| format!("/user/{}", user.name));
    home.into_iter().chain(granted.filter_map(|grant| grant.scope.clone())).collect()
}

/// Replaces an operation that leaves the user's directories by a refusal.
pub(super) fn confine(operation: Operation, user: &User, refusals: &Refusals) -> Operation {
    if user.has(GRANT.name) {
        return operation;
    }
    let writable = directories(user);
    let only_read =
        user.scope(READ_GRANT.name).map(|it| it.into_parts().unwrap_or(vec!["/".into()]));
    let tops = [writable.clone(), only_read.unwrap_or_default()].concat();
    let Some(outside) = outside(&operation, &tops, &writable) else { return operation };
    let verb =
        if matches!(outside, Outside::Read(_) | Outside::List(_)) { "read" } else { "change" };
    let (path, directory) = match outside {
        Outside::List(path) | Outside::Make(path) => (path, path),
        Outside::Read(path) | Outside::Change(path) => {
            (path, path.rsplit_once('/').map_or("", |it| it.0))
        }
        Outside::Anywhere => ("any path", ""),
    };
    let scope = Some(directory).filter(|it| Scope::check_path(it).is_ok());
    let grant = Grant::narrowed(GRANT.name, scope);
    refusals.record(&user.name, SERVICE, &format!("{verb} {path}"), grant);
    let only_read = tops[writable.len()..].iter().map(|top| format!("reading {top}"));
    let covered = Vec::from_iter(writable.iter().cloned().chain(only_read)).join(", ");
    let text = format!("Permission denied: the grants of {} cover only {covered}", user.name);
    Operation::Respond(Response::denied(&text))
}

/// How an operation leaves a user's directories.
#[derive(Clone, Copy)]
enum Outside<'a> {
    Read(&'a str),
    List(&'a str),
    Change(&'a str),
    Make(&'a str),
    Anywhere,
}

fn outside<'a>(
    operation: &'a Operation,
    tops: &[String],
    writable: &[String],
) -> Option<Outside<'a>> {
    let beyond = |tops: &[String], path: &'a String| {
        tops.iter().all(|top| !is_below(path, top)).then_some(&**path)
    };
    let foreign = |path| beyond(tops, path);
    let unwritable = |path| beyond(writable, path);
    match operation {
        // Clients check that the ancestors of a path exist before they create it.
        Operation::Query(query, QueryReply::Status)
            if query.ask == QueryKind::Status
                && tops.iter().any(|top| is_below(top, &query.path)) =>
        {
            None
        }
        Operation::List(query) => foreign(&query.path).map(Outside::List),
        Operation::Query(query, _)
        | Operation::Open(query)
        | Operation::Checksum(query)
        | Operation::Locations(query, _)
        | Operation::Fsck(query)
        | Operation::PlanRewind(query)
        | Operation::CheckReplica(query, _) => foreign(&query.path).map(Outside::Read),
        Operation::Rewind(query) => unwritable(&query.path).map(Outside::Make),
        Operation::Edit(edit, _) | Operation::Upload(edit, _) | Operation::Record(edit, _) => {
            let Some(others) = other_paths(edit) else { return Some(Outside::Anywhere) };
            let makes = matches!(edit.change, Change::MakeDirectory { .. });
            let copies = matches!(edit.change, Change::Clone { .. } | Change::Copy { .. });
            let own = if copies { foreign(&edit.path) } else { unwritable(&edit.path) };
            let path = own.or_else(|| others.iter().find_map(unwritable));
            path.map(if makes { Outside::Make } else { Outside::Change })
        }
        Operation::Respond(_) | Operation::Health | Operation::Capacity => None,
        Operation::Drain { .. } => Some(Outside::Anywhere),
    }
}

/// The paths that an edit touches besides its own, or `None` if they cannot be known beforehand.
fn other_paths(edit: &Edit) -> Option<&[String]> {
    match &edit.change {
        Change::Rename { destination, .. }
        | Change::Clone { destination }
        | Change::Copy { destination } => Some(std::slice::from_ref(destination)),
        Change::Concat { sources } => Some(sources),
        Change::Undelete { id: Some(_), .. } | Change::Object(_) | Change::ObjectWith { .. } => {
            None
        }
        Change::Undelete { id: None, destination } => Some(destination.as_slice()),
        Change::Create { .. }
        | Change::Append { .. }
        | Change::MakeDirectory { .. }
        | Change::Delete { .. }
        | Change::Expunge
        | Change::Truncate { .. }
        | Change::SetReplication { .. }
        | Change::SetOwner { .. }
        | Change::SetPermission { .. }
        | Change::SetTimes { .. }
        | Change::SetAcl(_)
        | Change::SetQuota { .. }
        | Change::AllowSnapshots { .. }
        | Change::CreateSnapshot { .. }
        | Change::RenameSnapshot { .. }
        | Change::DeleteSnapshot { .. }
        | Change::Xattr { .. } => Some(&[]),
        Change::Refill { .. } | Change::Import { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_files::webhdfs::{Context, Request};

    use super::*;

    #[test]
    fn every_path_of_an_operation_must_be_in_scope() {
        for (method, target, expected) in [
            ("GET", "/d/app/a?op=OPEN", true),
            ("GET", "/d/apple?op=OPEN", false),
            ("GET", "/d?op=GETFILESTATUS", true),
            ("GET", "/d?op=LISTSTATUS", false),
            ("GET", "/d?op=GETCONTENTSUMMARY", false),
            ("GET", "/d/.snapshot/s/b?op=OPEN", false),
            ("PUT", "/d/b?op=CREATE&data=true", false),
            ("PUT", "/d/app/a?op=RENAME&destination=/d/app/b", true),
            ("PUT", "/d/app/a?op=RENAME&destination=/d/b", false),
            ("PUT", "/d/app/a?op=CLONE&destination=/d/b", false),
            ("POST", "/d/app/a?op=CONCAT&sources=/d/app/b,/d/b", false),
            ("GET", "/seen/a?op=OPEN", true),
            ("GET", "/seen?op=LISTSTATUS", true),
            ("PUT", "/seen/a?op=CLONE&destination=/d/app/b", true),
            ("PUT", "/d/app/a?op=CLONE&destination=/seen/b", false),
            ("PUT", "/seen/a?op=RENAME&destination=/d/app/b", false),
            ("POST", "/d/app/a?op=CONCAT&sources=/seen/a", false),
            ("DELETE", "/seen/a?op=DELETE", false),
            ("GET", "/seen?op=PLANREWIND&time=1", true),
            ("PUT", "/seen?op=REWIND&time=1", false),
            ("PUT", "/d/app/a?op=UNDELETE", true),
            ("PUT", "/d/app/a?op=UNDELETE&destination=/d/b", false),
        ] {
            let caller = Default::default();
            let settings = &Default::default();
            let context = Context { caller, unix_ms: 0, tls: true, host: "h", settings };
            let operation =
                Request::parse(method, &format!("/webhdfs/v1{target}")).operation(context);
            let tops = ["/d/app".into(), "/seen".into()];
            assert_eq!(outside(&operation, &tops, &tops[..1]).is_none(), expected, "{target}");
        }
    }
}
