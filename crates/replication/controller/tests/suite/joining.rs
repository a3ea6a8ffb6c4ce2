//! Nodes join, settle and move, and the former authority is retired.

use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::joining::Replaces::{Node, Nothing, SameAddress};
use quorate_controller::joining::{
    Admitted, Applicant, Application, Enrolled, Invitation, JoinRole, Replaces, Shape, Terms,
    TokenKey, admit, awaited, dismissal, removal,
};
use quorate_controller::rotation::{Issuers, may_retire};
use quorate_controller::stored::{put, users};
use quorate_controller::{Refusal, RunId, addresses, hosts};
use quorate_roster::users::{Credential, User};
use quorate_roster::{Change, Edit, Member, RoleChange, Section};

use crate::cluster::{Cluster, Setup, assert_outcome};

const ONCE: Terms = Terms { role: JoinRole::Auto, uses: Some(1), valid_s: Some(60) };

fn applicant(key: &str, host: &str) -> Applicant {
    Applicant { public_key: key.into(), address: format!("{host}:1"), hosts: vec![host.into()] }
}

fn token() -> TokenKey {
    TokenKey { id: "id".into(), digest: "digest".into() }
}

fn enrol(cluster: &mut Cluster, id: u64, pending: Option<JoinRole>) {
    let applicant = applicant(&format!("key {id}"), &format!("h{id}"));
    let enrolled = Enrolled {
        applicant,
        pending,
        joined_unix_s: cluster.unix_s,
        cluster: ClusterId(cluster.id),
    };
    cluster.store(|records| enrolled.add(records, NodeId(id)).into());
}

/// A cluster from `init` with one token, from the user with the number `inviter`.
fn invited(terms: Terms, inviter: Option<u32>) -> Cluster {
    let mut cluster = Cluster::new();
    (1..=6).for_each(|id| enrol(&mut cluster, id, None));
    let unix_s = cluster.unix_s;
    cluster.store(|records| Invitation::create(records, &token(), terms, inviter, unix_s));
    cluster.store(|records| {
        vec![Shape { voters: 3, services: None, began_empty: false }.store(records)]
    });
    cluster
}

fn apply(
    cluster: &Cluster,
    key: &str,
    host: &str,
    replaces: Replaces,
) -> Result<Admitted, Refusal> {
    let application = Application { token: token(), applicant: applicant(key, host), replaces };
    cluster.survey(|survey| admit(survey.view, &application))
}

fn credential(id: &str, issuer: &str, expires_unix_s: u64) -> Credential {
    let fields = serde_json::json!({
        "id": id, "issuer": issuer, "expires_unix_s": expires_unix_s,
        "token_sha256": "", "certificate_sha256": "", "access_key": "", "secret_key": "",
    });
    serde_json::from_value(fields).unwrap()
}

fn add_user(cluster: &mut Cluster, number: u32, grant: &str, issuers: &[&str]) {
    let credentials = issuers.iter().map(|issuer| credential(issuer, issuer, 0)).collect();
    let user = User {
        name: "ann".into(),
        number,
        grants: [grant.into()].into(),
        credentials,
        ..User::default()
    };
    cluster.store(|records| vec![put(records, Section::USERS, "ann", &user)]);
}

#[test]
fn a_request_is_refused_with_its_cause() {
    let worker = Terms { role: JoinRole::Worker, ..ONCE };
    for (terms, host, replaces, later_s, expected) in [
        (ONCE, "new", Nothing, 0, "7 replaces None"),
        (ONCE, "new", SameAddress, 0, "7 replaces None"),
        (ONCE, "new", Node(NodeId(2)), 0, "7 replaces Some(2)"),
        (ONCE, "h2", SameAddress, 0, "7 replaces Some(2)"),
        (worker, "new", Node(NodeId(4)), 0, "7 replaces Some(4)"),
        (worker, "new", Node(NodeId(2)), 0, "cannot replace a voter"),
        (ONCE, "h2", Nothing, 0, "--replace 2"),
        (ONCE, "h2", Node(NodeId(4)), 0, "--replace 2"),
        (ONCE, "new", Node(NodeId(9)), 0, "no node 9"),
        (ONCE, "new", Nothing, 59, "7 replaces None"),
        (ONCE, "new", Nothing, 60, "expired"),
        (Terms { uses: Some(0), ..ONCE }, "new", Nothing, 0, "used up"),
    ] {
        let mut cluster = invited(terms, None);
        cluster.unix_s += later_s;
        let found = apply(&cluster, "key", host, replaces).map_or_else(
            |refusal| refusal.to_string(),
            |it| format!("{} replaces {:?}", it.node.0, it.replaced.map(|it| it.0)),
        );
        assert!(found.contains(expected), "{host}, {replaces:?}: {found}");
    }
    assert_outcome("no token", apply(&Cluster::new(), "key", "new", Nothing), "unknown");
}

#[test]
fn only_a_node_that_has_never_started_is_dismissed() {
    let mut cluster = invited(ONCE, None);
    enrol(&mut cluster, 7, Some(JoinRole::Auto));
    assert_eq!(awaited(&cluster.placement(), cluster.records()), [NodeId(7)]);
    for (id, is_dismissed) in [(2, false), (4, false), (9, false), (7, true), (7, false)] {
        let change = cluster.survey(|it| dismissal(it.view, NodeId(id)));
        assert_eq!(change.is_some(), is_dismissed, "n{id}");
        change.into_iter().for_each(|change| cluster.apply(change).unwrap());
    }
    assert!(cluster.records().is_revoked(&quorate_roster::node_name(NodeId(7))));
}

#[test]
fn only_the_same_key_can_repeat_a_join_and_a_race_has_one_winner() {
    let mut cluster = invited(ONCE, None);
    let [winner, loser] =
        ["first", "second"].map(|key| apply(&cluster, key, "new", Nothing).unwrap());
    cluster.store(|_| winner.edits);
    assert!(cluster.apply(Change { from: None, edit: Edit::Records(loser.edits) }).is_err());
    assert_eq!(apply(&cluster, "first", "new", Nothing).unwrap().node, winner.node);
    assert_outcome("another key", apply(&cluster, "second", "new", Nothing), "used up");
}

#[test]
fn a_token_ends_with_the_grant_of_its_inviter() {
    // The number 8 is a later user of the same name.
    for (number, grant, expected) in
        [(7, "members", "ok"), (7, "admin", "ok"), (7, "status", "lost"), (8, "admin", "lost")]
    {
        let mut cluster = invited(ONCE, Some(7));
        add_user(&mut cluster, number, grant, &[]);
        assert_outcome(grant, apply(&cluster, "key", "new", Nothing), expected);
    }
}

#[test]
fn only_a_dead_node_is_replaced() {
    let cases: [(&str, Setup, &str); 4] = [
        ("it runs", |_| {}, "is running"),
        ("it is dead", |it| it.stop(3, 0), "ok"),
        (
            "one voter hears it",
            |it| {
                it.stop(3, 0);
                it.report(2).hears.insert(NodeId(3));
            },
            "is running",
        ),
        ("the majority is gone", |it| [2, 3].into_iter().for_each(|id| it.stop(id, 0)), "majority"),
    ];
    for (what, setup, expected) in cases {
        let mut cluster = Cluster::new();
        setup(&mut cluster);
        assert_outcome(what, cluster.survey(|it| removal(it, NodeId(3))), expected);
    }
}

#[test]
fn a_new_node_gets_its_role_and_a_missing_one_is_revoked() {
    use JoinRole::{Auto, Voter, Worker};
    let demote: Setup = |it| it.edit(Edit::Role(RoleChange::Demote(NodeId(3))));
    let cases: [(u64, Option<JoinRole>, Setup, &str); 12] = [
        (4, Some(Auto), demote, "n4 is becoming a voter"),
        (4, Some(Worker), demote, "a new node has its role: n4"),
        (4, Some(Auto), |_| {}, "a new node has its role: n4"),
        (4, Some(Voter), |_| {}, "n4 is becoming a voter"),
        (4, Some(Voter), |it| it.register(4, |it| it.build = "0, level 5".into()), ""),
        // A demoted voter stays a worker.
        (4, None, demote, ""),
        // It has not started, has never started, or was removed.
        (7, Some(Auto), |it| it.unix_s += 60, ""),
        (7, Some(Auto), |it| it.unix_s += 90_000, "revoked a node's certificates: n7"),
        (7, None, |_| {}, "revoked a node's certificates: n7"),
        // The clock that admitted it was far ahead.
        (7, Some(Auto), |it| it.unix_s -= 90_000, "corrected the time of a join: n7"),
        // A disaster recovery has dropped the node, or the node has rejoined after one.
        (7, None, |it| it.id += 1, ""),
        (4, None, |it| it.id += 1, "a new node has its role: n4"),
    ];
    for (id, pending, setup, expected) in cases {
        let mut cluster = Cluster::new();
        cluster.store(|records| {
            vec![Shape { voters: 3, services: None, began_empty: false }.store(records)]
        });
        enrol(&mut cluster, id, pending);
        setup(&mut cluster);
        assert_eq!(cluster.lead(0), expected, "n{id}, {pending:?}");
    }
}

#[test]
fn a_node_moves_to_a_free_address_and_an_operators_move_stays() {
    let mut cluster = invited(ONCE, None);
    let moved =
        |member: &Member, address: &str| Member { address: address.into(), ..member.clone() };
    let record = |cluster: &mut Cluster, claim: &Applicant| {
        while let Some(change) =
            cluster.survey(|it| addresses::next_change(it, NodeId(3), RunId(3), claim, moved))?
        {
            cluster.apply(change).unwrap();
        }
        assert_eq!(Enrolled::read(cluster.records(), NodeId(3)).unwrap().applicant, *claim);
        Ok::<_, Refusal>(cluster.placement().addresses()[&NodeId(3)].clone())
    };
    cluster.report(3).run = RunId(9);
    assert_outcome("a copy", record(&mut cluster, &applicant("key 3", "new")), "a copy of it");
    cluster.stop(3, 0);
    assert_outcome("a worker's", record(&mut cluster, &applicant("key 3", "h5")), "node 5 has");
    assert_eq!(record(&mut cluster, &applicant("key 3", "new")).unwrap(), "new:1");
    let member = moved(&cluster.placement().roster.members[&NodeId(3)], "nat:1");
    cluster.edit(Edit::Merge { joining: [(NodeId(3), member)].into(), leaving: [].into() });
    let renamed =
        Applicant { hosts: vec!["new".into(), "store".into()], ..applicant("key 3", "new") };
    assert_eq!(record(&mut cluster, &renamed).unwrap(), "nat:1");
}

#[test]
fn the_former_authority_is_retired_once_nobody_needs_it() {
    let cases: [(&str, Setup, &str); 8] = [
        ("all have renewed", |it| add_user(it, 1, "etcd", &["new"]), "ok"),
        ("a node has not", |it| it.report(5).issuer = "old".into(), "not renewed yet: n5"),
        ("a node is down", |it| it.stop(2, 0), "not renewed yet: n2"),
        ("a node has not started", |it| enrol(it, 7, Some(JoinRole::Auto)), "not renewed yet: n7"),
        ("a node was given up", |it| enrol(it, 7, None), "ok"),
        ("a user has not renewed", |it| add_user(it, 1, "etcd", &["old"]), "renew`: ann"),
        (
            "a user has kept the old one",
            |it| add_user(it, 1, "etcd", &["old", "new"]),
            "--finish`: ann",
        ),
        ("an older build has issued it", |it| add_user(it, 1, "etcd", &[""]), "ann"),
    ];
    let issuers = Issuers { members: "new".into(), clients: "new".into() };
    for (what, setup, expected) in cases {
        let mut cluster = invited(ONCE, None);
        setup(&mut cluster);
        assert_outcome(what, cluster.survey(|it| may_retire(it, &issuers)), expected);
    }
    let mut cluster = invited(ONCE, None);
    let late = apply(&cluster, "key", "new", Nothing).unwrap();
    let fence = cluster.survey(|it| may_retire(it, &issuers)).unwrap();
    cluster.store(|_| vec![fence]);
    assert!(cluster.apply(Change { from: None, edit: Edit::Records(late.edits) }).is_err());
}

#[test]
fn a_retired_authority_takes_the_hosts_credentials_with_it() {
    for (issuers, expected) in [(&["old", "new"][..], "ann:old root@n1:new"), (&["old"], "ann:old")]
    {
        let mut cluster = Cluster::new();
        add_user(&mut cluster, 2, "s3", &["old"]);
        for issuer in issuers {
            let new = credential(issuer, issuer, 0);
            let change = cluster.survey(|it| hosts::add_credential(it.view, Some("old"), new, 1));
            cluster.apply(change).unwrap();
        }
        cluster.store(|records| hosts::revoke_other_issuers(records, "new"));
        let mut left = Vec::new();
        for user in users(cluster.records()) {
            left.extend(user.credentials.iter().map(|it| format!("{}:{}", user.name, it.id)));
        }
        assert_eq!(left.join(" "), expected);
    }
}

#[test]
fn a_voter_keeps_an_administrator_for_its_host() {
    let mut cluster = Cluster::new();
    let needs =
        |it: &Cluster, held, issuer| it.survey(|it| hosts::needs_credential(it.view, held, issuer));
    assert!(needs(&cluster, None, "new"));
    // The node stops before it has written the second credential.
    for (held, id) in [(None, "first"), (Some("first"), "lost"), (Some("first"), "third")] {
        let new = credential(id, "new", cluster.unix_s + hosts::LIFETIME_S);
        cluster.apply(cluster.survey(|it| hosts::add_credential(it.view, held, new, 1))).unwrap();
    }
    for (held, issuer, expected) in [
        ("first", "new", false),
        ("lost", "new", true),
        ("third", "new", false),
        ("third", "newer", true),
    ] {
        assert_eq!(needs(&cluster, Some(held), issuer), expected, "{held}, {issuer}");
    }
    cluster.unix_s += hosts::LIFETIME_S / 2 + 1;
    assert!(needs(&cluster, Some("third"), "new"));
    assert_eq!(cluster.lead(0), "");
    assert!(users(cluster.records()).all(|user| user.is_admin()));
    cluster.edit(Edit::Role(RoleChange::Demote(NodeId(1))));
    cluster.lead(1);
    assert_eq!(users(cluster.records()).count(), 0);
    assert!(!needs(&cluster, None, "new"));
}

#[test]
fn only_a_shape_that_says_so_has_begun_empty() {
    for (stored, began_empty) in [
        (r#"{"voters":3,"services":null}"#, false),
        (r#"{"voters":3,"services":null,"began_empty":true}"#, true),
    ] {
        let shape: Shape = serde_json::from_str(stored).unwrap();
        assert_eq!(shape, Shape { voters: 3, services: None, began_empty });
    }
}
