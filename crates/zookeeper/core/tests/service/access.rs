//! Tests that ACLs are enforced on every access path.

use quorate_zookeeper::command::{AclEntry, CreateMode, Identity, Op};
use quorate_zookeeper::server::{ClientRequest, Rights};
use quorate_zookeeper::tree::perms;
use quorate_zookeeper::wire::{ConnectResponse, JuteReader, JuteWriter, opcode};

use crate::bench::{Bench, Client, Received, attach_to, create, new_session, open_acl};

fn entry(perms: i32, scheme: &str, id: &str) -> AclEntry {
    AclEntry { perms, identity: Identity { scheme: scheme.into(), id: id.into() } }
}

/// An ACL that grants access only to the caller's authenticated identities.
fn own() -> Vec<AclEntry> {
    vec![entry(perms::ALL, "auth", "")]
}

/// Connects two clients: an authenticated owner and a client without access.
fn owner_and_stranger(bench: &mut Bench) -> (Client, Client) {
    let (owner, _) = bench.client(0);
    let (stranger, _) = bench.client(0);
    bench.auth(owner, "owner:pw");
    (owner, stranger)
}

fn secret(path: &str) -> Op<'_> {
    Op::Create { path, data: Some(b""), acl: own(), mode: CreateMode::Persistent }
}

fn add_watch(bench: &mut Bench, client: Client, path: &str, mode: i32) {
    bench.add_watch(client, 1, path, mode);
    assert_eq!(bench.transcript(client), ["1 ok"]);
}

/// ZK-18: only clients that may read a znode receive its events, including its deletion.
#[test]
fn watch_events_require_read_permission() {
    let mut bench = Bench::new(1);
    let (owner, stranger) = owner_and_stranger(&mut bench);
    add_watch(&mut bench, stranger, "/secret", 0);
    add_watch(&mut bench, owner, "/secret", 0);
    bench.write(owner, 2, &secret("/secret"));
    bench.set(owner, 3, "/secret", "x");
    bench.write(owner, 4, &Op::Delete { path: "/secret", version: -1 });
    bench.run_until_idle();
    let reported =
        ["event 1 /secret", "2 ok", "event 3 /secret", "3 ok", "event 2 /secret", "4 ok"];
    assert_eq!(bench.transcript(owner), reported);
    assert_eq!(bench.transcript(stranger), [""; 0]);
}

/// ZK-18: an ACL id can be reused within a transaction. Each event is still checked against its own znode's ACL.
#[test]
fn each_event_of_a_multi_is_checked_against_its_own_znodes_acl() {
    let mut bench = Bench::new(1);
    let (owner, stranger) = owner_and_stranger(&mut bench);
    bench.write(owner, 1, &secret("/secret"));
    bench.run_until_idle();
    bench.heard(owner);
    add_watch(&mut bench, stranger, "/secret", 0);
    let open = vec![entry(perms::ALL, "world", "anyone"), entry(perms::READ, "ip", "10.0.0.1")];
    let multi = [
        Op::Delete { path: "/secret", version: -1 },
        Op::Create { path: "/open", data: None, acl: open, mode: CreateMode::Persistent },
    ];
    bench.multi(owner, 2, &multi.each_ref());
    bench.run_until_idle();
    assert_eq!(
        (bench.transcript(owner), bench.transcript(stranger)),
        (vec!["2 ok".to_string()], vec![])
    );
}

/// ZK-12, ZK-18: restoring watches reveals nothing about unreadable znodes.
#[test]
fn set_watches_sends_no_events_for_unreadable_znodes() {
    let mut bench = Bench::new(1);
    let (owner, stranger) = owner_and_stranger(&mut bench);
    for (xid, path) in [(1, "/data"), (2, "/exist"), (3, "/child"), (4, "/child/c")] {
        bench.write(owner, xid, &secret(path));
    }
    bench.run_until_idle();
    bench.heard(owner);
    let set_watches = |out: &mut JuteWriter| {
        out.long(0);
        for path in ["/data", "/exist", "/child"] {
            out.count(1);
            out.str(path);
        }
    };
    bench.ask(stranger, -8, opcode::SET_WATCHES, set_watches);
    assert_eq!(bench.transcript(stranger), ["-8 ok"]);
    bench.ask(owner, -8, opcode::SET_WATCHES, set_watches);
    assert_eq!(
        bench.transcript(owner),
        ["event 3 /data", "event 1 /exist", "event 4 /child", "-8 ok"]
    );
}

/// ZK-18: `auth` expands to the caller's identities. It excludes the superuser identity, because
/// all superusers share that identity.
#[test]
fn the_auth_scheme_does_not_expand_to_the_super_identity() {
    let mut bench = Bench::new(1);
    let (root, _) = bench.client(0);
    bench.auth(root, "super:test");
    bench.write(root, 1, &secret("/s"));
    bench.run_until_idle();
    bench.heard(root);
    bench.ask(root, 2, opcode::GET_ACL, |out| out.str("/s"));
    let heard = bench.heard(root);
    let [Received::Reply(2, 0, record)] = &heard[..] else { panic!("{heard:?}") };
    let acl = JuteReader::new(record).acl().expect("a list");
    assert_eq!(acl, [entry(perms::ALL, "digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU=")]);
}

/// ZK-3: errors have the same precedence as in ZooKeeper's `PrepRequestProcessor`.
#[test]
fn checks_come_in_zookeepers_order() {
    let mut bench = Bench::new(1);
    let (owner, stranger) = owner_and_stranger(&mut bench);
    let reader = vec![entry(perms::READ, "world", "anyone"), own()[0].clone()];
    for (xid, path, acl) in [(1, "/p", reader), (2, "/p/c", own())] {
        let op = Op::Create { path, data: None, acl, mode: CreateMode::Persistent };
        bench.write(owner, xid, &op);
    }
    bench.write(owner, 3, &create("/open", CreateMode::Persistent));
    bench.run_until_idle();
    bench.heard(owner);
    let made = |path, acl| Op::Create { path, data: None, acl, mode: CreateMode::Persistent };
    let set = |path, version| Op::SetData { path, data: None, version };
    let cases: [(Op<'_>, i32); 21] = [
        // The order of checks for create: ACL, parent, permission, path, existence.
        (made("/none/c", vec![]), -114),
        (made("/none/", open_acl()), -101),
        (made("/p/", open_acl()), -102),
        (made("/p/c", open_acl()), -102),
        (made("/open/", vec![]), -114),
        (made("/open/..", open_acl()), -8),
        (made("a", vec![]), -8),
        (made("/", open_acl()), -110),
        // For delete: path, parent, permission, existence, version, children.
        (Op::Delete { path: "a", version: -1 }, -8),
        (Op::Delete { path: "/zookeeper/config", version: -1 }, -8),
        (Op::Delete { path: "/none/c", version: -1 }, -101),
        (Op::Delete { path: "/p/none", version: 9 }, -102),
        (Op::Delete { path: "/open/none", version: 9 }, -101),
        (Op::Delete { path: "/p", version: 9 }, -103),
        // For setData: path, existence, permission, version.
        (set("/none/", -1), -8),
        (set("a", -1), -8),
        (set("/none", 9), -101),
        (set("/p", 9), -102),
        // For setACL: path, ACL, existence, permission.
        (Op::SetAcl { path: "/p/", acl: vec![], version: -1 }, -8),
        (Op::SetAcl { path: "/none", acl: vec![], version: -1 }, -114),
        (Op::SetAcl { path: "/p", acl: open_acl(), version: 9 }, -102),
    ];
    for (op, error) in cases {
        assert_eq!(bench.run(stranger, 9, &op), format!("9 error {error}"), "{op:?}");
    }
    for (path, version, error) in [("/p/c/", 1, -8), ("/none", 1, -101), ("/p/c", 1, -102)] {
        let op = Op::Check { path, version };
        bench.multi(stranger, 9, &[&op]);
        bench.run_until_idle();
        assert_eq!(bench.multi_errors(stranger), [error], "{op:?}");
    }
}

/// ZK-3: as in ZooKeeper, a multi that contains setACL or another forbidden operation is rejected
/// (-5). Invalid flags are reported as an error of the operation that has them (-8).
#[test]
fn a_multi_with_an_invalid_operation_changes_nothing() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    let made = create("/a", CreateMode::Persistent);
    let acl = Op::SetAcl { path: "/", acl: own(), version: -1 };
    bench.multi(client, 1, &[&made, &acl]);
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 error -5"]);
    assert!(bench.tree(0).znode("/a").is_none() && !bench.is_closed(client));
    bench.ask(client, 2, opcode::MULTI, |out| {
        for (path, flags) in [("/a", 0), ("/b", 77)] {
            out.int(opcode::CREATE);
            out.bool(false);
            out.int(-1);
            out.str(path);
            out.buffer(None);
            out.acl(&open_acl());
            out.int(flags);
        }
        out.int(-1);
        out.bool(true);
        out.int(-1);
    });
    bench.run_until_idle();
    assert_eq!(bench.multi_errors(client), [0, -8]);
    assert!(bench.tree(0).znode("/a").is_none());
}

/// ZK-18: an invalid SASL response closes the connection (-115).
#[test]
fn an_incomplete_sasl_response_fails_and_closes_the_connection() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.ask(client, 1, opcode::SASL, |out| out.buffer(Some(b"")));
    let heard = bench.heard(client);
    let [Received::Reply(1, 0, record)] = &heard[..] else { panic!("{heard:?}") };
    let token = JuteReader::new(record).buffer().expect("a token").unwrap_or_default();
    assert!(token.starts_with(b"realm=\"zk-sasl-md5\",nonce=\""));
    bench.ask(client, 2, opcode::SASL, |out| out.buffer(Some(b"username=\"bob\"")));
    assert_eq!(bench.transcript(client), ["2 error -115"]);
    assert!(bench.is_closed(client));
}

/// ZK-17: the reply to an auth request echoes the request's xid. Most clients use xid -4, but one
/// Rust client uses an ordinary xid.
#[test]
fn an_auth_reply_echoes_the_xid_of_its_request() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    for xid in [-4, 7] {
        bench.send_credentials(client, xid, "digest", "bob:pw");
        assert_eq!(bench.transcript(client), [format!("{xid} ok")]);
    }
}

/// ZK-18: digest authentication accepts credentials without a colon. Authenticating with `world` or
/// an unknown scheme closes the connection.
#[test]
fn unsupported_auth_schemes_fail_and_close_the_connection() {
    let mut bench = Bench::new(1);
    for (scheme, data, expected) in [
        ("digest", "nocolon", "-4 ok"),
        ("ip", "", "-4 ok"),
        ("world", "anyone", "-4 error -115"),
        ("nosuch", "x", "-4 error -115"),
        ("super", "", "-4 error -115"),
    ] {
        let (client, _) = bench.client(0);
        bench.send_credentials(client, -4, scheme, data);
        assert_eq!(bench.transcript(client), [expected], "{scheme}");
        assert_eq!(bench.is_closed(client), expected != "-4 ok", "{scheme}");
    }
}

/// ZK-18: a certificate's subject is the client's `x509` identity, and `auth` expands to that
/// identity. Other clients are denied access.
#[test]
fn a_client_certificate_grants_an_x509_identity() {
    let mut bench = Bench::new(1);
    let owner = bench.client_with_certificate(0, "CN=app,O=Example");
    let stranger = bench.client_with_certificate(0, "CN=other,O=Example");
    let (plain, _) = bench.client(0);
    for (xid, path, acl) in
        [(1, "/named", vec![entry(perms::ALL, "x509", "CN=app,O=Example")]), (2, "/auth", own())]
    {
        let op = Op::Create { path, data: Some(b"x"), acl, mode: CreateMode::Persistent };
        assert_eq!(bench.run(owner, xid, &op), format!("{xid} ok"));
        for (client, expected) in
            [(owner, "9 ok"), (stranger, "9 error -102"), (plain, "9 error -102")]
        {
            bench.read(client, 9, opcode::GET_DATA, path, false);
            assert_eq!(bench.transcript(client), [expected], "{path}");
        }
    }
}

/// ZK-18: the superuser's certificate bypasses all ACLs.
#[test]
fn the_configured_x509_subject_is_the_superuser() {
    let subject = "CN=root,O=Example";
    let mut bench = Bench::configured(1, |config| config.x509_super_user = Some(subject.into()));
    let root = bench.client_with_certificate(0, subject);
    let other = bench.client_with_certificate(0, "CN=other,O=Example");
    for (client, reported) in [(other, "1 error -102"), (root, "1 ok")] {
        let acl = vec![entry(perms::ALL, "world", "anyone")];
        let set = Op::SetAcl { path: "/zookeeper/config", acl, version: -1 };
        assert_eq!(bench.run(client, 1, &set), reported);
    }
}

/// The error for a request outside the user's grants is sent in request order, and the session's later
/// writes succeed.
#[test]
fn a_request_outside_the_users_scope_is_refused_in_order() {
    let mut bench = Bench::new(1);
    let (user, _) = bench.client(0);
    let rights = Box::new(Rights { subtrees: Some(vec!["/app".into()]), ..Rights::default() });
    bench.submit(0, ClientRequest::Confined { connection: user.connection, rights });
    for (xid, path) in [(1, "/app"), (2, "/apple"), (3, "/app/x")] {
        let op = Op::Create { path, data: None, acl: open_acl(), mode: CreateMode::Persistent };
        bench.write(user, xid, &op);
    }
    bench.read(user, 4, opcode::GET_CHILDREN, "/", true);
    bench.run_until_idle();
    assert_eq!(bench.transcript(user), ["1 ok", "2 error -102", "3 ok", "4 error -102"]);
    assert!(bench.tree(0).znode("/apple").is_none());
}

/// Reconnects a session whose user has lost all grants except the subtree `/a`.
fn reconnect_with_a(
    bench: &mut Bench,
    session: &ConnectResponse,
) -> (Client, Option<ConnectResponse>) {
    let client = bench.open(0);
    let rights = Box::new(Rights { subtrees: Some(vec!["/a".into()]), ..Rights::default() });
    bench.submit(0, ClientRequest::Confined { connection: client.connection, rights });
    (client, bench.join(client, &attach_to(session)))
}

fn create_open(bench: &mut Bench, client: Client, xid: i32, path: &str, mode: CreateMode) {
    bench.write(client, xid, &Op::Create { path, data: None, acl: open_acl(), mode });
    bench.run_until_idle();
}

#[test]
fn a_revocation_keeps_every_kind_of_watch_on_the_other_subtree() {
    for (list, suffix, expected) in [
        (0, "", vec!["-8 ok", "event 3 /a"]),
        (1, "/new", vec!["-8 ok", "event 1 /a/new"]),
        (2, "", vec!["-8 ok", "event 4 /a"]),
        (3, "", vec!["-8 ok", "event 3 /a", "event 4 /a"]),
        (4, "", vec!["-8 ok", "event 3 /a", "event 1 /a/new"]),
    ] {
        let mut bench = Bench::new(1);
        let (writer, _) = bench.client(0);
        let (_, session) = bench.client(0);
        create_open(&mut bench, writer, 1, "/a", CreateMode::Persistent);
        create_open(&mut bench, writer, 2, "/b", CreateMode::Persistent);
        let (user, _) = reconnect_with_a(&mut bench, &session);
        let seen = bench.tree(0).last_zxid().0;
        bench.ask(user, -8, opcode::SET_WATCHES2, |out| {
            out.long(seen);
            for at in 0..5 {
                let tops: &[&str] = if at == list { &["/b", "/a"] } else { &[] };
                out.count(tops.len());
                tops.iter().for_each(|top| out.str(&format!("{top}{suffix}")));
            }
        });
        for (xid, top) in [(3, "/b"), (5, "/a")] {
            bench.set(writer, xid, top, "changed");
            create_open(&mut bench, writer, xid + 1, &format!("{top}/new"), CreateMode::Persistent);
        }
        assert_eq!(bench.transcript(user), expected, "list {list}");
    }
}

#[test]
fn a_revocation_ends_only_the_sessions_that_hold_an_ephemeral_in_the_subtree() {
    for (lock, continues) in [("/a", true), ("/b", false)] {
        let mut bench = Bench::new(1);
        let (holder, session) = bench.client(0);
        create_open(&mut bench, holder, 1, lock, CreateMode::Ephemeral);
        bench.hang_up(holder);
        let (user, _) = reconnect_with_a(&mut bench, &session);
        assert_eq!(bench.is_closed(user), !continues, "{lock}");
        assert_eq!(bench.tree(0).znode(lock).is_some(), continues, "{lock}");
        let (_, response) = reconnect_with_a(&mut bench, &session);
        assert_eq!(response.map(|it| it.timeout_ms > 0), Some(continues), "{lock}");
    }
}

/// Opens a connection without a certificate, which creates a session or attaches to one.
fn anonymous(
    bench: &mut Bench,
    session: Option<&ConnectResponse>,
) -> (Client, Option<ConnectResponse>) {
    let client = bench.open(0);
    bench.submit(0, ClientRequest::Anonymous { connection: client.connection });
    let request = session.map_or_else(new_session, attach_to);
    (client, bench.join(client, &request))
}

fn log_in(bench: &mut Bench, Client { connection, .. }: Client, subtree: &str) {
    let rights = Rights { subtrees: Some(vec![subtree.into()]), ..Rights::default() };
    let subject = "CN=ann".into();
    bench.submit(0, ClientRequest::LoggedIn { connection, rights: Box::new(rights), subject });
    bench.run_until_idle();
}

#[test]
fn an_anonymous_connection_gets_nothing_and_leaves_no_session() {
    let mut bench = Bench::new(1);
    for hangs_up in [true, false] {
        let (client, _) = anonymous(&mut bench, None);
        bench.read(client, 1, opcode::EXISTS, "/", true);
        create_open(&mut bench, client, 2, "/a", CreateMode::Ephemeral);
        assert_eq!(bench.transcript(client), ["1 error -102", "2 error -102"]);
        if hangs_up {
            bench.hang_up(client)
        } else {
            bench.send_credentials(client, -4, "digest", "ann:wrong");
            assert_eq!(bench.transcript(client), ["-4 error -115"]);
        }
        bench.run_until_idle();
        assert_eq!(bench.tree(0).sessions().len(), 0);
    }
}

#[test]
fn a_lock_outlives_reconnections_only_with_a_login_that_covers_it() {
    for (subtree, reconnections, is_held) in
        [(Some("/a"), 9, true), (None, 3, true), (None, 4, false), (Some("/b"), 1, false)]
    {
        let mut bench = Bench::new(1);
        let (mut client, session) = anonymous(&mut bench, None);
        log_in(&mut bench, client, "/a");
        create_open(&mut bench, client, 1, "/a", CreateMode::Ephemeral);
        for _ in 0..reconnections {
            bench.hang_up(client);
            client = anonymous(&mut bench, session.as_ref()).0;
            subtree.into_iter().for_each(|subtree| log_in(&mut bench, client, subtree));
        }
        bench.run_until_idle();
        assert_eq!(bench.tree(0).znode("/a").is_some(), is_held, "{subtree:?} {reconnections}");
    }
}
