//! Which certificates are accepted before, during and after a replacement of the authority.

use std::sync::Arc;

use rcgen::{CertificateParams, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

fn accepts(ca: &str, client: &str) -> bool {
    let parse = |text: &str| -> Vec<_> {
        CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap).collect()
    };
    let mut roots = RootCertStore::empty();
    let chain = parse(client);
    roots.add_parsable_certificates(parse(ca));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
    verifier.build().unwrap().verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).is_ok()
}

fn node(authority: &Authority) -> NodeCertificates {
    let key = KeyPair::generate().unwrap().public_key_pem();
    authority.issue_node(NodeId(1), &key, &["10.0.0.1".into()]).unwrap()
}

#[test]
fn a_user_is_no_member_and_a_node_is_no_user() {
    let authority = Authority::create(None, HOUR).unwrap();
    let user = authority.issue_user("node 1", HOUR).unwrap();
    let node = node(&authority);
    let Trust { clients, members, .. } = &authority.trust;
    let accepted = [&user.certificate, &node.member, &node.server]
        .map(|certificate| (accepts(clients, certificate), accepts(members, certificate)));
    assert_eq!(accepted, [(true, false), (false, true), (false, false)]);
}

#[test]
fn a_replacement_locks_out_only_what_the_retired_authority_has_signed() {
    let old = Authority::create(None, HOUR).unwrap();
    let both = old.rotated(None).unwrap();
    let steps = [old, both.clone(), both.retired()];
    // A row for each signer, and a column for each verifier.
    let expected = [[true, true, false], [true, true, true], [false, true, true]];
    for (signer, expected) in steps.iter().zip(expected) {
        let user = signer.issue_user("ann", HOUR).unwrap();
        let node = node(signer);
        let verifiers = steps.each_ref();
        assert_eq!(verifiers.map(|it| accepts(&it.trust.clients, &user.certificate)), expected);
        assert_eq!(verifiers.map(|it| accepts(&it.trust.members, &node.member)), expected);
    }
    assert!(both.rotated(None).is_err() && both.retired().rotated(None).is_ok());
}

/// The records of a backup of a cluster with this authority and one user.
fn backed_up(authority: &Authority, key: &RecoveryKey) -> Records {
    let mut cluster = Records::default();
    let user = vec![cluster.put(Section::USERS, "ann", "her record")];
    cluster.apply([authority.edits(&cluster), key.edits(&cluster), user].concat()).unwrap();
    let mut backup = cluster.filtered(|section| section == Section::USERS);
    assert!(RecoveryKey::seal(&cluster.shared(), &mut backup).is_err(), "a worker has no keys");
    RecoveryKey::seal(&cluster, &mut backup).unwrap();
    backup
}

fn new_key() -> RecoveryKey {
    RecoveryKey::of_secret(&RecoveryKey::new_secret().unwrap()).unwrap()
}

#[test]
fn a_restored_authority_accepts_the_old_users_but_not_the_old_nodes() {
    let first = Authority::create(None, HOUR).unwrap();
    let both = first.rotated(None).unwrap();
    let key = new_key();
    for old in [first.clone(), both.clone(), both.retired()] {
        let new = key.unseal(&backed_up(&old, &key), HOUR).unwrap();
        assert_eq!((new.fingerprint(), new.is_rotating()), (old.fingerprint(), old.is_rotating()));
        assert!(accepts(&new.trust.clients, &old.issue_user("ann", HOUR).unwrap().certificate));
        assert!(accepts(&new.trust.members, &node(&new).member));
        assert!(!accepts(&new.trust.members, &node(&old).member));
    }
    let new = key.unseal(&backed_up(&both, &key), HOUR).unwrap();
    assert!(accepts(&first.trust.clients, &new.issue_user("ann", HOUR).unwrap().certificate));
    let abandoned = new.abandoned(&Records::default()).unwrap();
    assert_eq!(abandoned.fingerprint(), first.fingerprint());
    for next in [abandoned, new.retired()] {
        assert!(!next.is_rotating() && accepts(&next.trust.members, &node(&new).member));
    }
}

#[test]
fn only_its_secret_opens_a_backups_authority_and_only_with_the_backups_users() {
    let key = new_key();
    let backup = backed_up(&Authority::create(None, HOUR).unwrap(), &key);
    let discard = RecoveryKey::discard_sealed(&backup).unwrap();
    for (key, edits, expected) in [
        (&new_key(), vec![], "it needs the recovery secret"),
        (&key, vec![backup.put(Section::USERS, "eve", "an administrator")], "altered"),
        (&key, vec![backup.put(Section::SETTINGS, "config", "{}")], "altered"),
        (&key, vec![backup.put(Section::BACKUPS, &discard.key, "short")], "altered"),
        (&key, vec![discard], "does not hold it"),
    ] {
        let mut backup = backup.clone();
        backup.apply(edits).unwrap();
        let error = key.unseal(&backup, HOUR).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
    for text in ["", "sesame", "quorate-recovery-1-", "quorate-recovery-1-c2VzYW1l"] {
        assert!(RecoveryKey::of_secret(text).is_none(), "{text}");
    }
}

#[test]
fn an_operators_ca_is_checked_and_can_take_over() {
    let key = KeyPair::generate().unwrap();
    let other = KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    let leaf = params.self_signed(&key).unwrap().pem();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let country = rcgen::DnValue::PrintableString("NL".try_into().unwrap());
    params.distinguished_name.push(rcgen::DnType::CountryName, country);
    let ca = params.self_signed(&key).unwrap().pem();
    for (certificate, key, cause) in [
        (&*leaf, key.serialize_pem(), "not a CA"),
        (&*ca, other.serialize_pem(), "does not belong"),
        (&*ca, "text".into(), "PKCS #8"),
        ("text", key.serialize_pem(), "not a certificate"),
    ] {
        let error = Signer::import(certificate, &key).err().unwrap().to_string();
        assert!(error.contains(cause), "{error}");
    }
    let old = Authority::create(None, HOUR).unwrap();
    let new = old.rotated(Some(Signer::import(&ca, &key.serialize_pem()).unwrap())).unwrap();
    let user = new.issue_user("ann", HOUR).unwrap().certificate;
    assert!(accepts(&ca, &user) && accepts(&old.trust.clients, &user));
    assert!(new.retired().rotated(None).err().unwrap().to_string().contains("pathlen:0"));
}

#[test]
fn an_abandoned_replacement_locks_out_nobody() {
    let old = Authority::create(None, HOUR).unwrap();
    let both = old.rotated(None).unwrap();
    // The former keys are a part of the stored record.
    let mut records = Records::default();
    records.apply(both.edits(&records)).unwrap();
    let back = Authority::read(&records).unwrap().abandoned(&records).unwrap();
    assert_eq!(back.fingerprint(), old.fingerprint());
    assert!(!back.is_rotating() && back.trust.generation == 3);
    for signer in [&old, &both, &back] {
        assert!(accepts(&back.trust.clients, &signer.issue_user("ann", HOUR).unwrap().certificate));
        assert!(accepts(&back.trust.members, &node(signer).member));
    }
    for finished in [old, back, both.retired()] {
        assert!(finished.abandoned(&records).is_err());
    }
}

/// Imports an intermediate CA below a root. `adjust` changes the root and the intermediate.
fn import(adjust: fn(&mut CertificateParams, &mut CertificateParams)) -> io::Result<Signer> {
    let [mut root, mut own] = ["Root", "Intermediate"].map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    });
    adjust(&mut root, &mut own);
    let [root_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let parent = root.self_signed(&root_key).unwrap().pem();
    let own = own.signed_by(&key, &rcgen::Issuer::new(root, root_key)).unwrap().pem();
    Signer::import(&(own + &parent), &key.serialize_pem())
}

#[test]
fn a_ca_is_accepted_only_if_its_certificates_verify() {
    type Adjust = fn(&mut CertificateParams, &mut CertificateParams);
    let cases: [(Adjust, &str); 6] = [
        (|_, own| own.extended_key_usages = vec![ServerAuth, ClientAuth], ""),
        (|_, own| own.extended_key_usages = vec![ServerAuth], "serverAuth and clientAuth"),
        (|_, own| own.key_usages = vec![KeyUsagePurpose::CrlSign], "keyCertSign"),
        (|root, _| root.key_usages.clear(), "keyCertSign"),
        (|root, _| root.is_ca = IsCa::Ca(rcgen::BasicConstraints::Constrained(0)), "pathlen"),
        (|root, _| root.not_after = rcgen::date_time_ymd(2001, 1, 1), "not valid at this time"),
    ];
    for (adjust, cause) in cases {
        let error = import(adjust).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(cause) && error.is_empty() == cause.is_empty(), "{cause}: {error}");
    }
}

#[test]
fn a_ca_for_one_domain_signs_only_names_that_it_permits() {
    let limited = import(|root, _| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("corp.example".into())];
        root.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
    });
    let authority = Authority::create(Some(limited.unwrap()), HOUR).unwrap();
    assert_eq!(names_of(&node(&authority).server), ["10.0.0.1", "127.0.0.1", "::1"]);
    for (name, is_permitted) in
        [("a.corp.example", true), ("*.s3.corp.example", true), ("a.example", false)]
    {
        assert_eq!(authority.check_names(&[name.into()]).is_ok(), is_permitted, "{name}");
    }
}

/// Times are in days, and the lifetime is 90.
#[test]
fn a_certificate_is_renewed_halfway_or_if_it_was_signed_for_other_times() {
    const DAY_S: u64 = 86_400;
    let term = |days: std::ops::RangeInclusive<u64>| {
        let times_s = (20_000 + days.start()) * DAY_S..=(20_000 + days.end()) * DAY_S;
        Term::covering(times_s, Duration::from_secs(90 * DAY_S))
    };
    let signer = Signer::generate("members").unwrap();
    let key = KeyPair::generate().unwrap();
    for (signed, present, fresh_days) in [
        (10..=10, 10..=10, 45),
        (10..=10, 54..=54, 1),
        (10..=10, 55..=55, 0),
        (10..=10, 9..=9, 0),
        (10..=10, 10..=375, 0),
        (10..=375, 10..=375, 45),
        (10..=375, 10..=10, 0),
    ] {
        let certificate = signer.sign("node 1", &[], &[], &key, term(signed.clone())).unwrap();
        let fresh_s = term(present.clone()).fresh_for_s(&certificate);
        assert_eq!(fresh_s, fresh_days * DAY_S, "{signed:?} {present:?}");
    }
}
