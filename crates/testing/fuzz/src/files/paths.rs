//! Paths in the namespace. They are found by walking down from the root, also into snapshots.

use quorate_namespace::{Answer, Caller, Inode, Namespace, Query, QueryKind};

use crate::choices::Choices;

/// The ordinary names, and those that the namespace or S3 reserve.
const NAMES: [&str; 16] = [
    "a",
    "b",
    "c",
    "a",
    "b",
    "c",
    "a",
    "b",
    "a/b",
    "b/a/c",
    "bucket",
    ".snapshot",
    ".s3-uploads",
    ".s3-directory",
    "~s3~a",
    "~s3~",
];

pub(super) fn ask(names: &Namespace, path: &str, ask: QueryKind) -> Option<Answer> {
    let path = if path.is_empty() { "/" } else { path };
    names.query(&Query { caller: Caller::superuser("a"), path: path.into(), ask }).ok()
}

pub(super) fn inode(names: &Namespace, path: &str) -> Option<Inode> {
    let Answer::Status(inode) = ask(names, path, QueryKind::Status)? else { return None };
    Some(inode)
}

pub(super) fn list(names: &Namespace, path: &str) -> Vec<(String, Inode)> {
    match ask(names, path, QueryKind::List { after: String::new() }) {
        Some(Answer::Listing { entries, .. }) => entries,
        _ => Vec::new(),
    }
}

/// Goes down at most `depth` levels, and stops at a file. The root is the empty path.
fn walk(c: &mut Choices<'_>, names: &Namespace, depth: usize, wants_file: bool) -> String {
    let mut path = String::new();
    for _ in 0..depth {
        let is_snapshot = c.one_in(12);
        let parent = if is_snapshot { format!("{path}/.snapshot") } else { path.clone() };
        let entries = list(names, &parent).into_iter();
        let Some((name, inode)) = c.any(entries.filter(|it| wants_file || it.1.is_directory()))
        else {
            break;
        };
        path = format!("{parent}/{name}");
        if !inode.is_directory() {
            break;
        }
    }
    path
}

fn or_root(path: String) -> String {
    if path.is_empty() { "/".into() } else { path }
}

pub(super) fn directory(c: &mut Choices<'_>, names: &Namespace) -> String {
    let depth = c.below(4);
    or_root(walk(c, names, depth, false))
}

/// Usually a file.
pub(super) fn leaf(c: &mut Choices<'_>, names: &Namespace) -> String {
    or_root(walk(c, names, 6, true))
}

/// A path that often does not exist yet.
pub(super) fn new(c: &mut Choices<'_>, names: &Namespace) -> String {
    let depth = c.below(3);
    let parent = walk(c, names, depth, false);
    match c.byte() {
        ..250 => format!("{parent}/{}", c.name(&NAMES)),
        250..255 => c.text(),
        255 => parent + &"/d".repeat(c.pick(&[40, 40, 998, 1_000])),
    }
}

pub(super) fn any(c: &mut Choices<'_>, names: &Namespace) -> String {
    match c.below(5) {
        ..2 => leaf(c, names),
        2..4 => directory(c, names),
        _ => new(c, names),
    }
}
