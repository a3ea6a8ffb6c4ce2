//! The changes that WebHDFS and restores make at a path.

use quorate_namespace::{
    AclChange, AclEntry, AclTag, Answer, CallId, Change, CreateOptions, Extent, Kind, Mode,
    Namespace, QueryKind, RenameMode, XattrChange,
};

use super::{copy_of, extent, extents, live_range, paths};
use crate::choices::Choices;

type Path = fn(&mut Choices<'_>, &Namespace) -> String;

/// Each kind with its weight, and the paths at which it usually succeeds.
const KINDS: [(&str, usize, Path); 24] = [
    ("create", 12, paths::new),
    ("append", 5, paths::leaf),
    ("make directory", 5, paths::new),
    ("rename", 8, paths::any),
    ("delete", 6, paths::any),
    ("undelete", 3, trashed),
    ("expunge", 1, paths::directory),
    ("concat", 3, paths::leaf),
    ("truncate", 2, paths::leaf),
    ("clone", 3, paths::leaf),
    ("copy", 1, paths::leaf),
    ("set replication", 1, paths::leaf),
    ("set owner", 1, paths::any),
    ("set permission", 1, paths::any),
    ("set times", 1, paths::any),
    ("set ACL", 3, paths::any),
    ("set quota", 1, paths::directory),
    ("allow snapshots", 5, paths::directory),
    ("create snapshot", 7, paths::directory),
    ("rename snapshot", 2, paths::directory),
    ("delete snapshot", 4, paths::directory),
    ("xattr", 2, paths::any),
    ("refill", 2, paths::directory),
    ("import", 2, paths::new),
];

pub(super) fn edit(c: &mut Choices<'_>, names: &Namespace) -> (String, Change) {
    let kind = c.kind(&KINDS.map(|(kind, weight, _)| (kind, weight)));
    let draw_path: Path = match KINDS.iter().find(|it| it.0 == kind) {
        Some(usual) if !c.one_in(8) => usual.2,
        _ => paths::any,
    };
    let path = draw_path(c, names);
    let change = change(c, names, kind, &path);
    (path, change)
}

fn change(c: &mut Choices<'_>, names: &Namespace, kind: &str, path: &str) -> Change {
    match kind {
        "create" => Change::Create { options: options(c), extents: extents(c, names) },
        "append" => {
            let record = c.option(|c| CallId { client: c.number(), sequence: c.number() });
            Change::Append { record, extents: extents(c, names) }
        }
        "make directory" => Change::MakeDirectory { mode: mode(c) },
        "rename" => {
            use RenameMode::{Exact, Into, Overwrite, Repeatable};
            let id = c.near(paths::inode(names, path).map_or(0, |it| it.id));
            let mode = c.pick(&[Into, Exact, Overwrite, Repeatable(id)]);
            Change::Rename { destination: destination(c, names, path), mode }
        }
        "delete" => Change::Delete {
            recursive: !c.one_in(4),
            keep_ms: c.pick(&[0, 0, 1, 100_000, 100_000, u64::MAX]),
        },
        "undelete" => Change::Undelete {
            id: c.rarely(|c| c.any(trash(names)).map_or(0, |(id, _)| id)),
            destination: c.option(|c| destination(c, names, path)),
        },
        "expunge" => Change::Expunge,
        "concat" => Change::Concat { sources: c.list(2, |c| paths::leaf(c, names)) },
        "truncate" => Change::Truncate { length: c.number() },
        "clone" => Change::Clone { destination: destination(c, names, path) },
        "copy" => Change::Copy { destination: destination(c, names, path) },
        "allow snapshots" => Change::AllowSnapshots { allowed: !c.one_in(6) },
        "create snapshot" => Change::CreateSnapshot { name: c.text() },
        "rename snapshot" => Change::RenameSnapshot { old: c.text(), new: c.text() },
        "delete snapshot" => Change::DeleteSnapshot { name: c.text() },
        "refill" => refill(c, names),
        "import" => import(c, names),
        _ => attribute_change(c, kind),
    }
}

fn attribute_change(c: &mut Choices<'_>, kind: &str) -> Change {
    match kind {
        "set replication" => Change::SetReplication { replication: c.number() as u16 },
        "set owner" => {
            Change::SetOwner { owner: c.option(Choices::text), group: c.option(Choices::text) }
        }
        "set permission" => Change::SetPermission { permission: mode(c).masked },
        "set times" => Change::SetTimes {
            modified_ms: c.option(Choices::unix_ms),
            accessed_ms: c.option(Choices::unix_ms),
        },
        "set ACL" => Change::SetAcl(match c.below(8) {
            ..4 => AclChange::Modify(c.list(3, acl_entry)),
            4 => AclChange::Set(c.list(8, acl_entry)),
            5 => AclChange::Remove(c.list(3, acl_entry)),
            6 => AclChange::RemoveDefault,
            _ => AclChange::RemoveAll,
        }),
        "set quota" => {
            let mut quota = || c.option(|c| c.option(|c| c.near(20)));
            Change::SetQuota { names: quota(), space: quota() }
        }
        _ => {
            let set = XattrChange::Set { value: c.data(), create: !c.one_in(4), replace: c.flag() };
            let change = if c.one_in(4) { XattrChange::Remove } else { set };
            Change::Xattr { name: c.name(&["user.a", "user.", "trusted.a", "system.s3"]), change }
        }
    }
}

/// Any path, or the source itself, or a path inside it.
fn destination(c: &mut Choices<'_>, names: &Namespace, source: &str) -> String {
    match c.below(12) {
        ..6 => paths::new(c, names),
        6..10 => paths::any(c, names),
        10 => source.into(),
        _ => format!("{source}/{}", c.text()),
    }
}

fn trash(names: &Namespace) -> Vec<(u64, String)> {
    match paths::ask(names, "/", QueryKind::Trash) {
        Some(Answer::Trash(entries)) => entries.into_iter().map(|it| (it.id, it.path)).collect(),
        _ => Vec::new(),
    }
}

fn trashed(c: &mut Choices<'_>, names: &Namespace) -> String {
    c.any(trash(names)).map_or("/a".into(), |(_, path)| path)
}

fn mode(c: &mut Choices<'_>) -> Mode {
    let masked = c.pick(&[0o777, 0o755, 0o1777, 0o700, 0, u16::MAX]);
    Mode { masked, unmasked: c.near(masked.into()) as u16 }
}

fn options(c: &mut Choices<'_>) -> CreateOptions {
    CreateOptions {
        overwrite: c.flag(),
        parents: !c.one_in(4),
        mode: mode(c),
        replication: c.near(3) as u16,
        block_size: c.near(128 << 20),
    }
}

fn acl_entry(c: &mut Choices<'_>) -> AclEntry {
    AclEntry {
        default: c.flag(),
        tag: c.pick(&[AclTag::User, AclTag::Group, AclTag::Mask, AclTag::Other]),
        name: c.name(&["", "", "a"]),
        bits: c.below(8) as u8,
    }
}

/// Draws a refill, whose copy may be split into two extents.
fn refill(c: &mut Choices<'_>, names: &Namespace) -> Change {
    let range = live_range(c, names);
    let mut copy = copy_of(c, names, range);
    let extents = vec![copy.take(c.number() as u32), copy];
    Change::Refill { ranges: vec![range], extents }
}

/// Imports the attributes of something that exists, as a backup would have saved them.
fn import(c: &mut Choices<'_>, names: &Namespace) -> Change {
    let inode = paths::inode(names, &paths::any(c, names)).or_else(|| paths::inode(names, "/"));
    let mut inode = inode.expect("the root exists");
    let extents = vec![extent(c, names)];
    if let Kind::File(file) = &mut inode.kind {
        file.length = c.near(Extent::total(&extents));
    }
    Change::Import { inode: Box::new(inode), extents }
}
