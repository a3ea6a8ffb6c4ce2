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
        other_certificates: Vec::new(),
        is_unconfirmed: false,
        lifetime_days: None,
        end: None,
    }
}

fn grants(text: &str) -> Vec<Grant> {
    text.split_whitespace().map(Grant::from).collect()
}

fn user(name: &str, granted: &str, id: &str) -> User {
    let grants = grants(granted).into_iter().collect();
    User {
        name: name.into(),
        number: 7,
        grants,
        credentials: vec![credential(id)],
        ..User::default()
    }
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
fn only_a_credential_that_exists_can_be_the_one_to_stay() {
    let mut ann = user("ann", "", "1");
    ann.offer(credential("2"), |_| false);
    assert!(ann.keep_only("3").is_err());
    ann.keep_only("2").unwrap();
    assert_eq!(Vec::from_iter(ann.credentials.iter().map(|it| &*it.id)), ["2"]);
}

/// The user starts with the credential 1. A step is a verb, an id, and the ids that the client holds.
#[test]
fn a_credential_that_nobody_has_stored_displaces_none() {
    for (why, steps, expected) in [
        ("a lost reply", "offer 2, offer 3, confirm 3", "1 3"),
        ("a lost reply during a rotation", "offer 2, confirm 2, offer 3", "1 2 3?"),
        ("the next rotation", "offer 2, confirm 2, offer 3, confirm 3", "2 3"),
        ("a repeated confirmation", "offer 2, confirm 2, confirm 2", "1 2"),
        ("a lost confirmation", "offer 2, offer 3 2, confirm 3 2", "1 2? 3"),
        ("an old folder in use", "offer 2, confirm 2, offer 3 1, confirm 3 1", "1 2 3"),
        ("two at once", "offer 2, offer 3, confirm 2", "1 2 3?"),
        ("a late confirmation", "offer 2, offer 3, confirm 3, confirm 2", "refused 1 3"),
        ("many lost replies", "offer 2, offer 3, offer 4, offer 5, offer 6", "1 3? 4? 5? 6?"),
        ("the end", "offer 2, confirm 2, finish -, finish -", "2"),
        ("the end after a lost reply", "offer 2, finish - 1", "refused 1 2?"),
        ("the end after a lost confirmation", "offer 2, finish - 2", "2"),
    ] {
        let mut ann = user("ann", "", "1");
        let mut seen = Vec::new();
        for step in steps.split(", ") {
            let words = Vec::from_iter(step.split(' '));
            let is_held = |it: &Credential| words[2..].contains(&it.id.as_str());
            let mut outcome = Ok(());
            match words[0] {
                "offer" => ann.offer(credential(words[1]), is_held),
                "confirm" => outcome = ann.confirm(words[1], is_held),
                _ => outcome = ann.keep_newest(is_held),
            }
            seen.extend(outcome.err().map(|_| "refused".to_owned()));
        }
        let shown = |it: &Credential| it.id.clone() + if it.is_unconfirmed { "?" } else { "" };
        seen.extend(ann.credentials.iter().map(shown));
        assert_eq!(seen.join(" "), expected, "{why}");
    }
}

#[test]
fn only_the_newest_stored_credential_is_worth_a_renewal() {
    let remedies = |ann: &User| Vec::from_iter(ann.credentials.iter().map(|it| ann.remedy(it)));
    let mut ann = user("ann", "", "1");
    ann.offer(credential("2"), |_| false);
    assert_eq!(remedies(&ann), [Remedy::Renew, Remedy::RepeatRotation]);
    ann.confirm("2", |_| false).unwrap();
    assert_eq!(remedies(&ann), [Remedy::FinishRotation, Remedy::Renew]);
}

#[test]
fn lost_renewals_spare_the_previous_certificate() {
    let mut ann = user("ann", "", "1");
    ann.credentials[0].offer(certificate("2", 9), 0);
    ann.credentials[0].adopt(&certificate("2", 9).sha256).unwrap();
    (0..20).for_each(|_| ann.credentials[0].offer(certificate("lost", 9), 0));
    assert!(Users::from_iter([ann]).by_certificate(b"certificate 1").is_some());
}

#[test]
fn all_access_keys_of_a_repeated_name_are_found() {
    let users =
        Users::from_iter([user("ann", "", "1"), user("bob", "", "2"), user("ann", "", "3")]);
    assert_eq!(users.access_keys_of("ann"), ["key 1", "key 3"]);
}

/// The fixture of the stored format of level 14.
#[test]
fn an_unconfirmed_credential_is_read_and_written_alike() {
    let stored = r#"{"id":"1","token_sha256":"t","certificate_sha256":"c","expires_unix_s":9,"access_key":"k","secret_key":"s","is_unconfirmed":true}"#;
    let credential: Credential = serde_json::from_str(stored).unwrap();
    assert!(credential.is_unconfirmed);
    assert_eq!(serde_json::to_string(&credential).unwrap(), stored);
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
fn a_lifetime_of_level_15_is_read_and_written_alike() {
    let stored = r#"{"name":"ann","number":7,"grants":[],"credentials":[{"id":"a","token_sha256":"t","certificate_sha256":"c","expires_unix_s":1,"access_key":"k","secret_key":"s","lifetime_days":30}]}"#;
    let mut ann: User = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&ann).unwrap(), stored);
    ann.offer(Credential { lifetime_days: Some(900), ..credential("lost") }, |_| false);
    assert_eq!(ann.lifetime_days(), Some(30));
}

#[test]
fn a_stored_record_is_read_and_written_alike() {
    let stored = r#"{"name":"ann","number":7,"grants":["jobs","tree:/a"],"credentials":[{"id":"1","token_sha256":"aa","certificate_sha256":"bb","expires_unix_s":9,"access_key":"K","secret_key":"hush"}]}"#;
    let ann: User = serde_json::from_str(stored).unwrap();
    assert!(ann.has("jobs") && !format!("{ann:?}").contains("hush"));
    assert_eq!(serde_json::to_string(&ann).unwrap(), stored);
}

fn certificate(id: &str, expires_unix_s: u64) -> Certificate {
    let sha256 = digest(format!("certificate {id}").as_bytes());
    Certificate { sha256, expires_unix_s, issuer: "new CA".into() }
}

#[test]
fn a_renewal_ends_no_login_and_counts_only_once_its_certificate_is_stored() {
    let mut ann = user("ann", "jobs", "1");
    let before = Users::from_iter([ann.clone()]).by_token("token 1").unwrap();
    let valid = |ann: &User| {
        let users = Users::from_iter([ann.clone()]);
        assert!(users.upholds(&before, &["jobs"]) && users.by_access_key("key 1").is_some());
        ["1", "lost", "2"]
            .map(|id| users.by_certificate(format!("certificate {id}").as_bytes()).is_some())
    };
    (0..20).for_each(|_| ann.credentials[0].offer(certificate("lost", 5), 0));
    assert_eq!(ann.credentials[0].other_certificates.len(), 8);
    assert_eq!((valid(&ann), &*ann.credentials[0].issuer), ([true, true, false], ""));
    assert!(ann.credentials[0].adopt(&certificate("2", 9).sha256).is_err());
    ann.credentials[0].offer(certificate("2", 9), 0);
    (0..2).for_each(|_| ann.credentials[0].adopt(&certificate("2", 9).sha256).unwrap());
    let Credential { issuer, expires_unix_s, .. } = &ann.credentials[0];
    assert_eq!((valid(&ann), &**issuer, *expires_unix_s), ([true; 3], "new CA", 9));
    ann.credentials[0].offer(certificate("3", 12), 2);
    assert_eq!(valid(&ann), [false, true, true], "an expired certificate is forgotten");
}

/// The record of level 6. Older builds need its other fields, and skip those that they do not know.
#[test]
fn a_renewed_record_keeps_its_format() {
    const RECORD: &str = r#"{"name":"ann","number":7,"grants":["jobs"],"credentials":[{"id":"1","token_sha256":"t","certificate_sha256":"c2","expires_unix_s":9,"issuer":"b","access_key":"k","secret_key":"s","other_certificates":[{"sha256":"c1","expires_unix_s":1,"issuer":"a"}]}]}"#;
    let user: User = serde_json::from_str(RECORD).unwrap();
    assert_eq!(serde_json::to_string(&user).unwrap(), RECORD);
}

#[test]
fn the_administrator_of_a_host_does_not_replace_the_last_one() {
    let host = user(&host_user_name(quorate_contracts::NodeId(1)), "admin", "1");
    let mut all = vec![host, user("ann", "admin", "2")];
    assert!(Users::from_iter(all.clone()).is_last_admin("ann"));
    all.push(user("bob", "admin", "3"));
    assert!(!Users::from_iter(all).is_last_admin("ann"));
}

#[test]
fn a_password_is_the_token_of_the_named_user_and_an_empty_proof_is_none() {
    let mut bob = user("bob", "", "2");
    bob.credentials[0].access_key.clear();
    let users = Users::from_iter([user("ann", "", "1"), bob]);
    assert!(users.by_password("ann", "token 1").is_some());
    assert!(users.by_password("ann", "token 2").or(users.by_access_key("")).is_none());
}

/// The fixture of the stored format of level 12.
#[test]
fn a_record_with_narrow_grants_and_a_further_key_is_read_and_written_alike() {
    let stored = r#"{"name":"ann","number":7,"grants":["read:tree:/a","write:tree"],"credentials":[],"access_keys":[{"id":"1","token_sha256":"","certificate_sha256":"","expires_unix_s":0,"access_key":"K","secret_key":"hush"}]}"#;
    let ann: User = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&ann).unwrap(), stored);
    assert!(ann.may_enter("tree") && ann.scope("tree").is_none());
    assert_eq!(ann.scope("read:tree"), Some(Scope::Only(vec!["/a".into()])));
    let users = Users::from_iter([ann]);
    assert!(users.by_access_key("K").is_some());
    assert!(users.by_token("").is_none() && users.by_certificate(b"").is_none());
}

const WITH_SESSIONS: &str = include_str!("../../fixtures/user-with-sessions.json");
const CLAIMS: &str = r#"{"jti":"QS1","sub":"ci","exp":9,"user":"ann","number":7,"parent":"r","logouts":2,"secret_sha256":"5"}"#;

#[test]
fn a_session_of_level_15_ends_with_its_user_its_parent_or_a_logout() {
    let user: User = serde_json::from_str(WITH_SESSIONS).unwrap();
    assert_eq!(serde_json::to_string(&user).unwrap(), WITH_SESSIONS.trim_end());
    let claims: SessionClaims = serde_json::from_str(CLAIMS).unwrap();
    let is_valid = |user: User, parent: &str| {
        let session =
            Session::new(SessionClaims { parent: parent.into(), ..claims.clone() }, "", "");
        Users::from_iter([user]).by_session(session.into()).is_ok()
    };
    assert!(is_valid(user.clone(), "r") && is_valid(user.clone().at(99), "c"));
    assert!(!is_valid(user.clone().at(100), "c"));
    let ends: [fn(&mut User); 3] =
        [|it| it.number += 1, |it| it.sessions.logouts += 1, |it| it.sessions.trust.clear()];
    for end in ends {
        let mut changed = user.clone();
        end(&mut changed);
        assert!(!is_valid(changed, "r"));
    }
}
