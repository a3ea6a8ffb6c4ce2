//! ZooKeeper's snapshot files, version 2.
//!
//! ```text
//! ZKSN 4 | version 4 | db id 8
//! sessions 4 | (id 8 | timeout 4) ...
//! lists 4    | (number 8 | list) ...
//! (path | data | list's number 8 | czxid mzxid ctime mtime 8 each | version cversion aversion 4 each | owner 8 | pzxid 8)
//!            ... until the path is "/"
//! Adler-32 of all preceding bytes 8 | "/"
//! further blocks with their own checksums (added in 3.6 and 3.9), which are not read
//! ```
//!
//! In the file, the root has an empty path and `cversion` counts only child creations. The
//! `cversion` that clients see also counts deletions.

use std::collections::BTreeMap;

use super::adler;
use super::{BadFile, ImportedTree, ImportedZnode, Owner};
use crate::command::{AclList, SessionId, Stat, Zxid};
use crate::tree::{anyone, perms};
use crate::wire::{BadPacket, JuteReader, JuteWriter};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKSN");
const VERSION: i32 = 2;
/// The database id of an export. ZooKeeper ignores the field, and writes -1.
const EXPORT: i64 = i64::from_be_bytes(*b"QRTEXPRT");
/// The id of the open ACL, which is not stored in the table.
const OPEN: i64 = -1;

/// Reads a snapshot. `zxid` is the zxid in the file name. Fails if any part of the snapshot is
/// damaged.
pub fn read_snapshot(zxid: Zxid, bytes: &[u8]) -> Result<ImportedTree, BadFile> {
    read_subtree(zxid, bytes, "/")
}

/// Like [`read_snapshot`], but keeps only the subtree at `top`. Logs that are replayed onto the tree are
/// filtered in the same way.
pub fn read_subtree(zxid: Zxid, bytes: &[u8], top: &str) -> Result<ImportedTree, BadFile> {
    let mut input = JuteReader::new(bytes);
    let top = top.trim_end_matches('/').into();
    let mut tree = ImportedTree { last_zxid: zxid, replayed: zxid, top, ..ImportedTree::default() };
    let read = read_content(&mut input, &mut tree).and_then(|()| {
        let content = bytes.len() - input.left();
        let seal = input.long()?;
        if seal == adler(&bytes[..content]) && input.str()? == "/" {
            Ok(())
        } else {
            Err(BadPacket("the checksum does not match"))
        }
    });
    let at = (bytes.len() - input.left()) as u64;
    read.map(|()| tree).map_err(|BadPacket(what)| BadFile { at, what: what.to_owned() })
}

/// Writes a snapshot without sessions. Its file must be named after `tree.last_zxid`.
pub fn write_snapshot(tree: &ImportedTree) -> Vec<u8> {
    let mut file = Vec::new();
    let mut numbers = hashbrown::HashMap::new();
    let mut lists = Vec::new();
    for list in tree.znodes.values().filter_map(|znode| znode.acl.as_ref()) {
        numbers.entry(list).or_insert_with(|| {
            lists.push(list);
            lists.len() as i64
        });
    }
    append(&mut file, |out| {
        [MAGIC, VERSION].into_iter().for_each(|word| out.int(word));
        out.long(EXPORT);
        out.count(0);
        out.count(lists.len());
        for list in lists {
            out.long(numbers[list]);
            out.acl(list);
        }
    });
    for (path, znode) in &tree.znodes {
        let list = znode.acl.as_ref().map_or(OPEN, |list| numbers[list]);
        append(&mut file, |out| write_znode(path.trim_end_matches('/'), znode, list, out));
    }
    append(&mut file, |out| out.str("/"));
    let seal = adler(&file);
    append(&mut file, |out| {
        out.long(seal);
        out.str("/");
    });
    file
}

/// Appends a jute record, without the length prefix that a packet would have.
fn append(file: &mut Vec<u8>, write: impl FnOnce(&mut JuteWriter)) {
    let mut out = JuteWriter::with_capacity(128);
    write(&mut out);
    file.extend_from_slice(&out.finish()[4..]);
}

fn write_znode(path: &str, znode: &ImportedZnode, list: i64, out: &mut JuteWriter) {
    let Stat { czxid, mzxid, ctime, mtime, version, aversion, pzxid, .. } = znode.stat;
    out.str(path);
    out.buffer(znode.data.as_deref());
    [list, czxid.0, mzxid.0, ctime, mtime].into_iter().for_each(|word| out.long(word));
    [version, znode.created as i32, aversion].into_iter().for_each(|word| out.int(word));
    out.long(znode.owner.number());
    out.long(pzxid.0);
}

fn read_content(input: &mut JuteReader<'_>, tree: &mut ImportedTree) -> Result<(), BadPacket> {
    if (input.int()?, input.int()?) != (MAGIC, VERSION) {
        return Err(BadPacket("not a ZooKeeper snapshot (format 2)"));
    }
    tree.is_export = input.long()? == EXPORT;
    for _ in 0..input.count(12)? {
        let session = SessionId(input.long()?);
        tree.sessions.insert(session, input.int()?);
    }
    let lists = read_lists(input)?;
    loop {
        let path = input.str()?;
        if path == "/" {
            return Ok(());
        }
        let znode = read_znode(input, &lists)?;
        tree.insert(if path.is_empty() { "/" } else { path }.to_owned(), znode);
    }
}

fn read_lists(input: &mut JuteReader<'_>) -> Result<BTreeMap<i64, AclList>, BadPacket> {
    let open = [crate::command::AclEntry { perms: perms::ALL, identity: anyone() }];
    let mut lists = BTreeMap::from([(OPEN, AclList::from(open))]);
    for _ in 0..input.count(12)? {
        let number = input.long()?;
        lists.insert(number, input.acl()?.into());
    }
    Ok(lists)
}

fn read_znode(
    input: &mut JuteReader<'_>,
    lists: &BTreeMap<i64, AclList>,
) -> Result<ImportedZnode, BadPacket> {
    let data = input.buffer()?.map(<[u8]>::to_vec);
    let acl = lists.get(&input.long()?).cloned();
    let mut stat = Stat {
        czxid: Zxid(input.long()?),
        mzxid: Zxid(input.long()?),
        ctime: input.long()?,
        mtime: input.long()?,
        version: input.int()?,
        ..Stat::default()
    };
    let created = u64::from(input.int()? as u32);
    stat.aversion = input.int()?;
    let owner = Owner::from_number(input.long()?);
    stat.pzxid = Zxid(input.long()?);
    Ok(ImportedZnode { data, acl, owner, stat, created })
}
