//! Commands for ZooKeeper's tree.

use bytes::Bytes;
use quorate_contracts::RequestId;
use quorate_zookeeper::command::{
    AclEntry, Attachment, Body, Command, CreateMode, Identity, Op, OpReply, Outcome, SessionId,
    Zxid,
};
use quorate_zookeeper::limits::Limit;
use quorate_zookeeper::tree::{Tree, anyone, perms};

use crate::choices::Choices;
use crate::generator::{Generator, encode};

const KINDS: [(&str, usize); 6] =
    [("session", 3), ("write", 48), ("attach", 2), ("reap", 5), ("publish", 1), ("expire", 1)];
const NAMES: [&str; 8] = ["a", "b", "a", "b", "a0000000000", "zookeeper", LIMITS, STATS];
/// More ephemeral znodes than the end of a session deletes in one slice.
const CROWD: usize = 2_010;
const QUOTAS: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

#[derive(Default)]
pub(crate) struct Commands;

/// The text and the data from which an operation borrows.
struct Operand {
    path: String,
    data: Option<Bytes>,
}

impl Generator for Commands {
    type Machine = Tree;

    fn command(&mut self, c: &mut Choices<'_>, tree: &Tree) -> Bytes {
        let unix_ms = c.unix_ms();
        let logged = |body: Body<'_>| encode(|out| Command { unix_ms, body }.encode(out));
        // Close such a session soon, because its znodes slow down all further steps.
        if let Some((session, it)) = tree.sessions().find(|(_, it)| it.ephemerals() >= CROWD)
            && c.flag()
        {
            return logged(Body::Expire { session, attachment: it.attachment });
        }
        let known = c.any(tree.sessions());
        let session = SessionId(c.near(known.map_or(1, |(id, _)| id.0 as u64)) as i64);
        let attachment = Attachment(c.near(known.map_or(1, |(_, it)| it.attachment.0)));
        match c.kind(if known.is_some() { &KINDS } else { &KINDS[..1] }) {
            "session" => logged(Body::CreateSession {
                server: c.node(),
                nonce: RequestId(c.number()),
                password: [1; 16],
                timeout_ms: c.number() as u32,
            }),
            "write" => {
                let sequence = c.near(known.map_or(1, |(_, it)| it.next_sequence));
                let identities = c.list(2, identity);
                let mut operands = Vec::new();
                let op = write(c, tree, &mut operands);
                logged(Body::Write { session, attachment, sequence, identities, op })
            }
            "attach" => logged(Body::Attach {
                session,
                server: c.node(),
                nonce: RequestId(c.number()),
                password: [c.near(1) as u8; 16],
                timeout_ms: c.number() as u32,
            }),
            "reap" => {
                let due = c.any(tree.reapable(i64::MAX, 8));
                let path = due.map_or_else(|| path(c, tree), |(path, _)| path.into());
                let czxid = tree.znode(&path).map_or(0, |it| it.stat().czxid.0);
                logged(Body::Reap { path: &path, czxid: Zxid(c.near(czxid as u64) as i64) })
            }
            "publish" => {
                logged(Body::Publish { config: &format!("{}\nversion={:x}", c.text(), c.number()) })
            }
            _ => logged(Body::Expire { session, attachment }),
        }
    }

    fn observe(&mut self, outcome: &Outcome) -> bool {
        !matches!(outcome, Outcome::Done(Err(_) | Ok(OpReply::Multi(Err(_)))))
    }

    fn read(&self, c: &mut Choices<'_>, tree: &Tree) -> String {
        let znode = tree.znode(&path(c, tree)).map(|it| {
            (it.stat(), it.mode(), it.acl(), it.data(), it.descendants(), children(it.children()))
        });
        let owned = c.any(tree.sessions()).map(|(id, _)| tree.ephemerals_of(id, "/"));
        let mut reapable = tree.reapable(c.unix_ms(), usize::MAX);
        reapable.sort_unstable();
        format!(
            "{:?}",
            (znode, owned, reapable, tree.znodes(), tree.data_bytes(), tree.last_zxid())
        )
    }

    fn describe(command: &[u8]) -> String {
        format!("{:?}", Command::decode(command))
    }
}

/// A restore may change the order of children, which ZooKeeper does not define.
fn children<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    names
}

fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.strip_suffix('/').unwrap_or(parent))
}

/// Walks down from the root or from the quotas, and may add a name that does not exist.
fn path(c: &mut Choices<'_>, tree: &Tree) -> String {
    let mut path = String::from(if c.one_in(6) { QUOTAS } else { "/" });
    for _ in 0..c.pick(&[1, 0, 1, 2, 3, 20]) {
        let names = tree.znode(&path).map(|it| children(it.children())).unwrap_or_default();
        let Some(name) = c.any(names) else { break };
        path = child(&path, name);
    }
    match c.below(32) {
        ..16 => path,
        16..31 => child(&path, &c.name(&NAMES)),
        _ => c.text(),
    }
}

fn operand(c: &mut Choices<'_>, tree: &Tree) -> Operand {
    let path = path(c, tree);
    let data = match path.starts_with(QUOTAS) {
        true => Some(quota(c)),
        false => (!c.one_in(8)).then(|| c.data()),
    };
    Operand { path, data }
}

fn quota(c: &mut Choices<'_>) -> Bytes {
    let [count, bytes] = [c.number() as i64, c.number() as i64];
    format!("count={count},bytes={bytes}=;byteHardLimit={bytes};countHardLimit={count}").into()
}

fn write<'a>(c: &mut Choices<'_>, tree: &Tree, operands: &'a mut Vec<Operand>) -> Op<'a> {
    match c.byte() {
        ..180 => {
            operands.push(operand(c, tree));
            simple_op(c, tree, &operands[0])
        }
        180..236 => {
            // The operations of a multi often use the same path.
            *operands = [operand(c, tree), operand(c, tree)].into();
            operands.push(Operand { path: child(&operands[0].path, "a"), data: None });
            let operands = &*operands;
            Op::Multi(c.list(4, |c| {
                let operand = &operands[c.below(3)];
                simple_op(c, tree, operand)
            }))
        }
        236..244 => {
            let subject = child(QUOTAS, c.pick(&["a", "b", "zookeeper"]));
            let paths = [subject.clone(), child(&subject, LIMITS), child(&subject, STATS)];
            *operands = paths.map(|path| Operand { path, data: Some(quota(c)) }).into();
            Op::Multi(operands.iter().map(|it| create(it, CreateMode::Persistent)).collect())
        }
        244 if c.one_in(4) => {
            operands.push(Operand { path: "/e".into(), data: None });
            Op::Multi(vec![create(&operands[0], CreateMode::EphemeralSequential); CROWD])
        }
        244..248 => Op::Sync { path: "" },
        248..252 => Op::Refused(c.pick(&Limit::ALL)),
        252.. => Op::CloseSession,
    }
}

fn create(operand: &Operand, mode: CreateMode) -> Op<'_> {
    Op::Create { path: &operand.path, data: operand.data.as_deref(), acl: open_acl(), mode }
}

fn simple_op<'a>(c: &mut Choices<'_>, tree: &Tree, operand: &'a Operand) -> Op<'a> {
    let path = &operand.path[..];
    let data = operand.data.as_deref();
    let stat = tree.znode(path).map(|it| it.stat());
    let version = c.option(|c| c.near(stat.map_or(0, |it| it.version) as u64) as i32).unwrap_or(-1);
    if c.one_in(64) {
        return Op::BadFlags;
    }
    let creates = if stat.is_some() { 2 } else { 24 };
    match c.kind(&[("create", creates), ("delete", 4), ("set", 3), ("set ACL", 1), ("check", 1)]) {
        "create" => Op::Create { path, data, acl: acl(c), mode: mode(c) },
        "delete" => Op::Delete { path, version },
        "set" => Op::SetData { path, data, version },
        "set ACL" => Op::SetAcl { path, acl: acl(c), version },
        _ => Op::Check { path, version },
    }
}

fn mode(c: &mut Choices<'_>) -> CreateMode {
    match c.below(10) {
        ..3 => CreateMode::Persistent,
        3 => CreateMode::Ephemeral,
        4 => CreateMode::PersistentSequential,
        5 => CreateMode::EphemeralSequential,
        6 | 7 => CreateMode::Container,
        8 => CreateMode::Ttl(c.number() as i64),
        _ => CreateMode::SequentialTtl(c.near((1 << 40) - 1) as i64),
    }
}

fn open_acl() -> Vec<AclEntry> {
    vec![AclEntry { perms: perms::ALL, identity: anyone() }]
}

fn acl(c: &mut Choices<'_>) -> Vec<AclEntry> {
    let entry = |c: &mut Choices<'_>| AclEntry { perms: c.near(31) as i32, identity: identity(c) };
    if c.one_in(4) { c.list(3, entry) } else { open_acl() }
}

fn identity(c: &mut Choices<'_>) -> Identity {
    let (scheme, ids): (_, &[_]) = c.pick(&[
        ("super", &[""][..]),
        ("world", &["anyone"]),
        ("auth", &[""]),
        ("digest", &["a:hash", "b:hash", ":"]),
        ("ip", &["10.0.0.1", "10.0.0.0/8", "0.0.0.0/0", "10.0.0.1/33", "::1", "::/0", "::1/128"]),
        ("x509", &["CN=a"]),
        ("sasl", &["a"]),
        ("other", &["a"]),
    ]);
    Identity { scheme: scheme.into(), id: c.name(ids) }
}
