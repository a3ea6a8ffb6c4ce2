//! Tokens, signatures and names.

use std::time::Duration;

use quorate_manager::enrolment::join_statement;
use quorate_roster::Records;

use super::*;
use crate::addresses::check_hosts;
use crate::authority::{Authority, NodeKey, is_signed};

const ONCE: Terms = Terms { role: JoinRole::Auto, uses: Some(1), valid_s: Some(60) };

fn key() -> NodeKey {
    NodeKey::open(&tempfile::tempdir().unwrap().path().join("key")).unwrap()
}

fn applicant(key: &NodeKey, host: &str) -> Applicant {
    let address = format!("{host}:7400");
    let hosts = vec![host.to_owned()];
    Applicant { public_key: key.public_key(), address, hosts }
}

fn request(token: &Token, key: &NodeKey, host: &str, replaces: Replaces) -> JoinRequest {
    let applicant = applicant(key, host);
    let signature = key.sign(&join_statement(&applicant)).unwrap();
    JoinRequest { secret: token.secret.clone(), applicant, replaces, signature }
}

fn new_cluster() -> Founding {
    let authority = Authority::create(None, Duration::from_secs(60)).unwrap();
    let shape = Shape { voters: 3, services: None, began_empty: false };
    let cluster = quorate_contracts::ClusterId(quorate_runtime::os::random_u64().unwrap());
    Founding::new(cluster, Records::default(), &authority, shape, applicant(&key(), "host1"))
        .unwrap()
}

#[test]
fn a_token_survives_its_text_and_any_damage_is_noticed() {
    let token = new_cluster().invite("[fd00::1]:8080".into(), ONCE).unwrap();
    let text = token.text();
    let read = token.text().parse::<Token>().unwrap();
    assert_eq!((read.text(), read.addresses), (text.clone(), token.addresses));
    for at in 0..text.len() {
        assert!(text[..at].parse::<Token>().is_err(), "the first {at} characters");
    }
}

#[test]
fn a_token_vouches_only_for_its_own_cluster() {
    let mut own = new_cluster();
    let mut other = new_cluster();
    let printed = own.invite("a:1".into(), ONCE).unwrap();
    let shared = "s".repeat(32);
    let shared = Token::shared(&shared).unwrap();
    let guess = Token::shared(&"g".repeat(32)).unwrap();
    own.accept(&shared, ONCE).unwrap();
    other.accept(&guess, ONCE).unwrap();
    let offer = |cluster: &Founding, token: &Token| {
        let offer = describe_authority(&cluster.records, Some(&token.id())).unwrap();
        [offer.ca, offer.proof.unwrap_or_default()]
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
fn a_join_needs_the_signature_of_its_own_key() {
    let token = new_cluster().invite("host1:8080".into(), ONCE).unwrap();
    let [first, second] = [key(), key()].map(|it| request(&token, &it, "new", Replaces::Nothing));
    let forged = JoinRequest { applicant: first.applicant.clone(), ..second };
    assert_eq!((first.verify(is_signed), key_of(&first.secret)), (Ok(()), token.key()));
    assert!(matches!(forged.verify(is_signed), Err(EnrolError::Denied(_))));
}

#[test]
fn a_wildcard_is_a_further_name_of_the_server_certificate_only() {
    let key = key();
    let check = |it: &Applicant| check_hosts(&it.address, &it.hosts);
    let named = |name: &str| Applicant {
        hosts: vec!["host1".into(), name.into()],
        ..applicant(&key, "host1")
    };
    for name in ["*", "*.example", "*.10.0.0.1", "a.*.example", "*.*.example", "a*.s3.example"] {
        assert!(check(&named(name)).is_err(), "{name}");
    }
    assert!(check(&applicant(&key, "*.s3.example")).is_err());
    assert!(check(&applicant(&key, "0.0.0.0")).is_err());
    let applicant = named("*.s3.example");
    check(&applicant).unwrap();
    let authority = Authority::create(None, Duration::from_secs(60)).unwrap();
    let issued = authority.issue_node(NodeId(1), &applicant.public_key, &applicant.hosts).unwrap();
    let has_wildcard = |pem: &str| {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        pem.contents.windows(12).any(|it| it == b"*.s3.example")
    };
    assert!(has_wildcard(&issued.server) && !has_wildcard(&issued.member));
}
