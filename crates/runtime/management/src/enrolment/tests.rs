//! Tokens, and the decisions about a node that joins.

use std::time::Duration;

use quorate_roster::{Member, NodeRow, Registration};

use super::admission::{admit, join_statement};
use super::settling::{Step, next_step};
use super::*;
use crate::authority::NodeKey;

const ONCE: Terms = Terms { role: JoinRole::Auto, uses: Some(1), valid_s: Some(60) };

fn key() -> NodeKey {
    let file = std::env::temp_dir()
        .join(format!("quorate-{}", quorate_runtime::os::random_u64().unwrap()));
    let key = NodeKey::open(&file).unwrap();
    std::fs::remove_file(file).unwrap();
    key
}

fn applicant(key: &NodeKey, host: &str) -> Applicant {
    let (address, hosts) = (format!("{host}:7400"), vec![host.to_owned()]);
    Applicant { public_key: key.public_key(), address, hosts }
}

fn request(token: &Token, key: &NodeKey, host: &str, replaces: Replaces) -> JoinRequest {
    let applicant = applicant(key, host);
    let signature = key.sign(&join_statement(&applicant)).unwrap();
    JoinRequest { secret: token.secret.clone(), applicant, replaces, signature }
}

fn found() -> Founding {
    let authority = Authority::create(None, Duration::from_secs(60)).unwrap();
    let shape = Shape { voters: 3, services: None };
    Founding::new(Records::default(), &authority, shape, applicant(&key(), "host1")).unwrap()
}

/// Each node's host is named after its id.
fn placement(voters: &[u64], workers: &[u64]) -> Placement {
    let (mut placement, address) = (Placement::default(), |id| format!("host{id}:7400"));
    for id in voters {
        let member = Member { votes: true, address: address(id), ..Member::default() };
        placement.roster.members.insert(NodeId(*id), member);
    }
    for id in workers {
        let registration = Registration { address: address(id), ..Registration::default() };
        let row = NodeRow { registration, may_work: true, ..NodeRow::default() };
        Arc::make_mut(&mut placement.table).nodes.insert(NodeId(*id), row);
    }
    placement
}

#[test]
fn a_token_survives_its_text_and_any_damage_is_noticed() {
    let token = found().invite("[fd00::1]:8080".into(), ONCE).unwrap();
    let (text, read) = (token.text(), token.text().parse::<Token>().unwrap());
    assert_eq!((read.text(), read.addresses), (text.clone(), token.addresses));
    for at in 0..text.len() {
        assert!(text[..at].parse::<Token>().is_err(), "the first {at} characters");
    }
}

#[test]
fn a_token_vouches_only_for_its_own_cluster() {
    let (mut own, mut other) = (found(), found());
    let (printed, shared) = (own.invite("a:1".into(), ONCE).unwrap(), "s".repeat(32));
    let (shared, guess) =
        (Token::shared(&shared).unwrap(), Token::shared(&"g".repeat(32)).unwrap());
    own.accept(&shared, ONCE).unwrap();
    other.accept(&guess, ONCE).unwrap();
    let offer = |cluster: &Founding, token: &Token| {
        let offer = describe_authority(&cluster.records, Some(&token.id())).unwrap();
        ["ca", "proof"].map(|key| offer[key].as_str().unwrap_or_default().to_owned())
    };
    let [foreign, guessed] = offer(&other, &guess);
    for token in [&printed, &shared] {
        let [ca, proof] = offer(&own, token);
        assert_eq!(token.vouches_for(&ca, &proof).len(), 1);
        assert_eq!(token.vouches_for(&foreign, &proof), []);
        assert_eq!(token.vouches_for(&foreign, &guessed), []);
        let mixed = token.vouches_for(&format!("{foreign}{ca}"), &proof);
        assert!(mixed.iter().all(|it| token.vouches_for(&ca, &proof).contains(it)));
    }
}

#[test]
fn a_request_is_refused_with_its_cause() {
    let (mut cluster, key, now) = (found(), key(), unix_s());
    let mut invite = |terms| cluster.invite("host1:8080".into(), terms).unwrap();
    let (valid, spent) = (invite(ONCE), invite(Terms { uses: Some(0), ..ONCE }));
    let worker = invite(Terms { role: JoinRole::Worker, ..ONCE });
    let foreign = found().invite("host1:8080".into(), ONCE).unwrap();
    use Replaces::{Node, Nothing, SameAddress};
    for (token, host, replaces, later_s, expected) in [
        (&valid, "new", Nothing, 0, "5 replaces None"),
        (&valid, "new", SameAddress, 0, "5 replaces None"),
        (&valid, "new", Node(2), 0, "5 replaces Some(2)"),
        (&valid, "host2", SameAddress, 0, "5 replaces Some(2)"),
        (&worker, "new", Node(4), 0, "5 replaces Some(4)"),
        (&worker, "new", Node(2), 0, "cannot replace a voter"),
        (&valid, "host2", Nothing, 0, "--replace 2"),
        (&valid, "host2", Node(4), 0, "--replace 2"),
        (&valid, "new", Node(9), 0, "no node 9"),
        (&valid, "127.0.0.1", Nothing, 0, "loopback"),
        (&valid, "0.0.0.0", Nothing, 0, "not a host name"),
        (&valid, "new", Nothing, 600, "expired"),
        (&spent, "new", Nothing, 0, "used up"),
        (&foreign, "host2", Nothing, 0, "unknown"),
    ] {
        let request = request(token, &key, host, replaces);
        let found =
            admit(&cluster.records, &placement(&[1, 2], &[4]), &request, (7, now + later_s));
        let found = found.map_or_else(
            |error| error.to_string(),
            |it| format!("{} replaces {:?}", it.node.0, it.replaced.map(|it| it.0)),
        );
        assert!(found.contains(expected), "{host}, {replaces:?}: {found}");
    }
}

#[test]
fn only_the_same_key_can_repeat_a_join_and_a_race_has_one_winner() {
    let (mut cluster, first, second) = (found(), key(), key());
    let token = cluster.invite("host1:8080".into(), ONCE).unwrap();
    let [first, second] = [&first, &second].map(|it| request(&token, it, "new", Replaces::Nothing));
    let ask = |records: &Records, it| admit(records, &placement(&[1], &[]), it, (7, unix_s()));
    let mut records = cluster.records;
    let (winner, loser) = (ask(&records, &first).unwrap(), ask(&records, &second).unwrap());
    records.apply(winner.edits).unwrap();
    assert!(records.apply(loser.edits).is_err());
    assert_eq!(ask(&records, &first).unwrap().node, winner.node);
    let forged = JoinRequest { applicant: first.applicant.clone(), ..second.clone() };
    for refused in [&second, &forged] {
        assert!(matches!(ask(&records, refused), Err(EnrolError::Denied(_))));
    }
}

#[test]
fn the_first_three_nodes_vote_unless_told_otherwise() {
    use JoinRole::{Auto, Voter, Worker};
    let applicant = applicant(&key(), "host4");
    for (voters, workers, pending, (cluster, now_s), expected) in [
        (&[1, 2][..], &[4][..], Some(Auto), (7, 0), Some(Step::Promote)),
        (&[1, 2], &[4], Some(Worker), (7, 0), Some(Step::Settle)),
        (&[1, 2, 3], &[4], Some(Auto), (7, 0), Some(Step::Settle)),
        (&[1, 2, 3], &[4], Some(Voter), (7, 0), Some(Step::Promote)),
        (&[1, 4], &[], Some(Auto), (7, 0), Some(Step::Settle)),
        // A demoted voter stays a worker.
        (&[1, 2], &[4], None, (7, 0), None),
        // It has not started, has never started, or was removed.
        (&[1], &[], Some(Auto), (7, 60), Some(Step::Wait)),
        (&[1], &[], Some(Auto), (7, 90_000), Some(Step::Revoke)),
        (&[1], &[], None, (7, 0), Some(Step::Revoke)),
        // A recovery has given it up, and then it has come back.
        (&[1], &[], None, (8, 0), None),
        (&[1], &[4], None, (8, 0), Some(Step::Settle)),
    ] {
        let node = Enrolled { applicant: applicant.clone(), pending, joined_unix_s: 0, cluster: 7 };
        let found = next_step((NodeId(4), &node), &placement(voters, workers), 3, (cluster, now_s));
        assert_eq!(found, expected, "{voters:?} {workers:?} {pending:?} {cluster} {now_s}");
    }
}

#[test]
fn a_wildcard_is_a_further_name_of_the_server_certificate_only() {
    let key = key();
    let named = |name: &str| Applicant {
        hosts: vec!["host1".into(), name.into()],
        ..applicant(&key, "host1")
    };
    for name in ["*", "*.example", "*.10.0.0.1", "a.*.example", "*.*.example", "a*.s3.example"] {
        assert!(named(name).check().is_err(), "{name}");
    }
    assert!(applicant(&key, "*.s3.example").check().is_err());
    let applicant = named("*.s3.example");
    applicant.check().unwrap();
    let authority = Authority::create(None, Duration::from_secs(60)).unwrap();
    let issued = authority.issue_node(NodeId(1), &applicant.public_key, &applicant.hosts).unwrap();
    let has_wildcard = |pem: &str| {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        pem.contents.windows(12).any(|it| it == b"*.s3.example")
    };
    assert!(has_wildcard(&issued.server) && !has_wildcard(&issued.member));
}
