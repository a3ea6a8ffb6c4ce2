//! Tests of grants, rotation and the table.

use super::*;

const KINDS: [GrantKind; 3] = [
    GrantKind { name: "tree", check_scope: Some(Scope::check_path) },
    GrantKind::whole("jobs"),
    GrantKind::whole(ADMIN),
];

fn credential(id: &str) -> Credential {
    Credential {
        id: id.into(),
        token_sha256: digest(format!("token {id}").as_bytes()),
        certificate_sha256: digest(format!("certificate {id}").as_bytes()),
        issuer: String::new(),
        expires_unix_s: 1,
        access_key: format!("key {id}"),
        secret_key: "secret".into(),
    }
}

fn grants(text: &str) -> Vec<Grant> {
    text.split_whitespace().map(Grant::from).collect()
}

fn user(name: &str, granted: &str, id: &str) -> User {
    let grants = grants(granted).into_iter().collect();
    User { name: name.into(), number: 7, grants, credentials: vec![credential(id)] }
}

#[test]
fn a_grant_that_cannot_be_enforced_is_refused_by_name() {
    for (grant, cause) in [
        ("mail", "there is no grant \"mail\"; use tree, jobs, admin"),
        ("jobs:mine", "`jobs` has no scopes"),
        ("admin:/", "`admin` has no scopes"),
        ("tree:", "1 to 256 bytes"),
        ("tree:/a\n", "control characters"),
        ("tree:/", "leave it out"),
        ("tree:a", "such as `/app`"),
        ("tree:/a/", "such as `/app`"),
        ("tree:/a/../b", "such as `/app`"),
    ] {
        let mut ann = user("ann", "", "1");
        let error = ann.grant(&["jobs".into(), grant.into()], &KINDS).unwrap_err();
        assert!(error.contains(cause) && ann.grants.is_empty(), "{grant}: {error}");
    }
}

#[test]
fn grants_give_a_scope() {
    let only = |parts: &[&str]| Some(Scope::Only(parts.iter().map(|it| it.to_string()).collect()));
    for (granted, scope) in [
        ("jobs", None),
        ("tree", Some(Scope::All)),
        ("admin", Some(Scope::All)),
        ("tree:/a tree", Some(Scope::All)),
        ("tree:/b:c tree:/a", only(&["/a", "/b:c"])),
    ] {
        assert_eq!(user("ann", granted, "1").scope("tree"), scope, "{granted}");
    }
}

#[test]
fn a_path_is_not_below_its_neighbour() {
    for (path, top, expected) in [
        ("/app", "/app", true),
        ("/app/x", "/app", true),
        ("/app", "/", true),
        ("/apple", "/app", false),
        ("/", "/app", false),
    ] {
        assert_eq!(is_below(path, top), expected, "{path} in {top}");
    }
}

#[test]
fn a_revocation_removes_what_it_names_or_fails() {
    for (revoked, left) in [
        ("tree:/a", Some("jobs tree:/b")),
        ("tree jobs", Some("")),
        ("jobs tree:/a/x", None),
        ("admin", None),
    ] {
        let mut ann = user("ann", "jobs tree:/a tree:/b", "1");
        assert_eq!(ann.revoke(&grants(revoked)).is_ok(), left.is_some(), "{revoked}");
        assert_eq!(ann, user("ann", left.unwrap_or("jobs tree:/a tree:/b"), "1"));
    }
}

#[test]
fn a_rotation_whose_reply_is_lost_locks_nobody_out() {
    let ids = |user: &User| user.credentials.iter().map(|it| it.id.clone()).collect::<String>();
    let mut ann = user("ann", "", "1");
    ann.rotate(credential("2"), Some("1"));
    ann.rotate(credential("3"), Some("1"));
    assert_eq!(ids(&ann), "13");
    assert!(ann.keep_only("2").is_err());
    ann.rotate(credential("4"), None);
    ann.keep_only("4").unwrap();
    assert_eq!(ids(&ann), "4");
}

#[test]
fn a_login_ends_with_its_credential_or_its_grants() {
    let before = Users::from_iter([user("ann", "tree:/a jobs", "1"), user("bob", "admin", "2")]);
    let login = before.by_token("token 1").unwrap();
    assert_eq!(before.by_certificate(b"certificate 1").as_ref(), Some(&login));
    assert_eq!(before.by_access_key("key 1").as_ref(), Some(&login));
    assert_eq!(before.by_token(&login.credential().token_sha256), None);
    assert!(before.is_last_admin("bob") && !before.is_last_admin("ann"));
    for (after, is_upheld) in [
        (user("ann", "tree:/a", "1"), true),
        (user("ann", "tree:/b jobs", "1"), false),
        (user("ann", "tree:/a jobs", "3"), false),
        (user("bob", "tree:/a jobs", "1"), false),
    ] {
        assert_eq!(
            Users::from_iter([after.clone()]).upholds(&login, &["tree"]),
            is_upheld,
            "{after:?}"
        );
    }
}

#[test]
fn names_are_plain() {
    assert_eq!(check_name("kube-apiserver_2"), Ok(()));
    for name in ["", "Ann", "a b", "../a", "1a", "default", &"a".repeat(33)] {
        assert!(check_name(name).is_err(), "{name}");
    }
}

/// The fixture of the stored format.
#[test]
fn a_stored_record_is_read_and_written_alike() {
    let stored = r#"{"name":"ann","number":7,"grants":["jobs","tree:/a"],"credentials":[{"id":"1","token_sha256":"aa","certificate_sha256":"bb","expires_unix_s":9,"access_key":"K","secret_key":"hush"}]}"#;
    let ann: User = serde_json::from_str(stored).unwrap();
    assert!(ann.has("jobs") && !format!("{ann:?}").contains("hush"));
    assert_eq!(serde_json::to_string(&ann).unwrap(), stored);
}
