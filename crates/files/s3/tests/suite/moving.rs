//! Objects with a public ACL that a policy or a block closes, when they get another path.

use futures_util::FutureExt;
use quorate_namespace::{Change, RenameMode};

use crate::policies::{block, policy};
use crate::script::expect;
use crate::server::{Server, edit};

fn closed_by(request: &str) -> Server {
    let mut server = expect(&[
        ("all PUT /one/in/d/10:30|x-amz-acl: public-read||x", 200, ""),
        ("all PUT /one/in/private||x", 200, ""),
        ("all PUT /one/out/a|x-amz-acl: public-read||x", 200, ""),
    ]);
    assert!(server.send(request).unwrap().starts_with('2'));
    server
}

fn rename(to: &str) -> Change {
    Change::Rename { destination: to.into(), mode: RenameMode::Into }
}

fn is_allowed(server: &Server, path: &str, change: Change) -> bool {
    quorate_s3::check_move(server, &edit(path, change)).now_or_never().unwrap().is_ok()
}

#[test]
fn a_renamed_buckets_policy_denies_what_it_did_and_allows_no_more() {
    for name in ["one", "o?e", "on*", "*"] {
        let denial = format!("Deny * GetObject {name}/in/d/*");
        let mut server = closed_by(&policy(&[&denial, "Allow * GetObject one/*"]));
        server.apply("/one", rename("/other")).unwrap();
        server.expect(&[
            ("- GET /other/in/d/10:30", 403, ""),
            ("- GET /other/in/private", 403, ""),
            ("- GET /other/out/a", 200, ""),
        ]);
    }
    let mut server =
        closed_by(&policy(&["Allow * GetObject one/in/*"]).replace("Resource", "NotResource"));
    server.apply("/one", rename("/other")).unwrap();
    server.expect(&[("- GET /other/in/private", 403, "")]);
}

#[test]
fn a_move_is_refused_if_it_puts_a_public_acl_into_force() {
    let denied = policy(&["Deny * GetObject one/in/*:30"]);
    let needs_tls = policy(&[r#"Deny * * one/* {"Bool":{"aws:SecureTransport":"false"}}"#]);
    let needs_network =
        policy(&[r#"Deny * GetObject one/* {"NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"}}"#]);
    let blocked = block("IgnorePublicAcls");
    for (rule, from, to, expected) in [
        (&denied, "/one/in", "/one/out", false),
        (&denied, "/one/in/d", "/one/in/e", true),
        (&denied, "/one/in/private", "/one/out", true),
        (&denied, "/one/out", "/two", true),
        (&denied, "/one", "/two", true),
        (&denied, "/one", "/two/one", false),
        (&needs_tls, "/one/in", "/two", true),
        (&needs_network, "/one/in", "/one/out", true),
        (&needs_network, "/one/in", "/two", false),
        (&blocked, "/one/in", "/one/out", true),
        (&blocked, "/one/out/a", "/two/a", false),
        (&blocked, "/one/missing", "/two", true),
    ] {
        assert_eq!(is_allowed(&closed_by(rule), from, rename(to)), expected, "{from} {to} {rule}");
    }
}

#[test]
fn the_trash_is_no_way_around_a_block() {
    for (from, to, expected) in [
        ("/one/out/a", "/two/a", false),
        ("/one/out", "/two", false),
        ("/one/out", "/one/back", true),
        ("/one", "/two", true),
        ("/one", "/two/one", false),
        ("/one/in/private", "/two/a", true),
    ] {
        let mut server = closed_by(&block("IgnorePublicAcls"));
        server.apply(from, Change::Delete { recursive: true, keep_ms: 1_000 }).unwrap();
        let undelete = Change::Undelete { id: None, destination: Some(to.into()) };
        assert_eq!(is_allowed(&server, from, undelete), expected, "{from} {to}");
    }
}

#[test]
fn a_copy_of_a_blocked_object_does_not_inherit_a_public_acl() {
    let mut server = closed_by(&block("IgnorePublicAcls"));
    server.settings.bucket_acl_opens_objects = true;
    server.expect(&[
        ("all PUT /site|x-amz-acl: public-read", 200, ""),
        ("all PUT /site/a|x-amz-copy-source: one/out/a", 200, ""),
        ("- GET /site/a", 403, ""),
    ]);
    let copy = |to: &str| Change::Copy { destination: to.into() };
    assert!(!is_allowed(&server, "/one/out/a", copy("/site/b")));
    assert!(is_allowed(&server, "/one/out/a", copy("/two/b")));
}
