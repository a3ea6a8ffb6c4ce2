//! The pool of memory: examples, and leaders that act on stale copies of the record.

use quorate_contracts::Random;
use quorate_controller::lending::{Claims, LoanRequest, Pool, Terms};
use quorate_roster::{Records, Section};

const SERVICES: [&str; 3] = ["a", "b", "c"];
const UNUSED: LoanRequest = LoanRequest { bytes: 0, promised: 0, is_used: false };

/// The shares are 400, 400 and 200, and each floor is a quarter.
fn pool() -> Pool {
    let terms = [400, 400, 200].map(|share| Terms { floor: share / 4, share, most: u64::MAX });
    Pool(SERVICES.map(String::from).into_iter().zip(terms).collect())
}

fn request(bytes: u64) -> LoanRequest {
    LoanRequest { bytes, promised: 0, is_used: true }
}

fn empty_cluster() -> Claims {
    let mut claims = Claims::default();
    SERVICES.iter().for_each(|service| pool().claim(&mut claims, service, UNUSED, false));
    claims
}

fn grants(claims: &Claims) -> [u64; 3] {
    SERVICES.map(|service| pool().grants(claims)[service].bytes)
}

#[test]
fn services_borrow_what_others_have_not_claimed() {
    let mut claims = empty_cluster();
    for (step, service, request, may_fall, expected) in [
        ("a small claim changes no grant", "a", request(300), false, [400, 400, 200]),
        ("a loan comes from all idle shares", "a", request(700), false, [700, 200, 100]),
        ("a small change is not recorded", "a", request(720), false, [700, 200, 100]),
        ("a service in use keeps its room", "c", request(150), false, [700, 142, 157]),
        ("floors and claims end a loan", "a", request(5_000), false, [750, 100, 150]),
        ("a loan is not recalled", "b", request(400), false, [750, 100, 150]),
        ("a short dip returns nothing", "a", request(200), false, [750, 100, 150]),
        ("a lasting one does", "a", request(200), true, [400, 400, 200]),
    ] {
        pool().claim(&mut claims, service, request, may_fall);
        assert_eq!(grants(&claims), expected, "{step}");
        assert_eq!(claims.has_loans(), expected[0] > 400, "{step}");
    }
}

#[test]
fn a_service_that_was_in_use_before_the_upgrade_lends_nothing_until_it_is_empty() {
    let mut claims = Claims::default();
    pool().claim(&mut claims, "a", request(5_000), false);
    assert_eq!(grants(&claims), [400, 400, 200], "the others have not reported yet");
    pool().claim(&mut claims, "b", request(110), false);
    pool().claim(&mut claims, "c", UNUSED, false);
    pool().claim(&mut claims, "b", request(110), true);
    pool().claim(&mut claims, "a", request(5_000), false);
    assert_eq!(grants(&claims), [550, 400, 50]);
    pool().claim(&mut claims, "b", UNUSED, true);
    pool().claim(&mut claims, "a", request(5_000), false);
    assert_eq!(grants(&claims), [850, 100, 50]);
}

#[test]
fn what_an_operator_has_promised_is_not_lent_but_takes_no_share() {
    let mut claims = empty_cluster();
    pool().claim(&mut claims, "b", LoanRequest { promised: 9_000, ..request(400) }, false);
    pool().claim(&mut claims, "a", request(5_000), false);
    assert_eq!(grants(&claims), [400, 400, 200]);
    pool().claim(&mut claims, "b", LoanRequest { promised: 450, ..request(400) }, false);
    pool().claim(&mut claims, "a", request(5_000), false);
    assert_eq!(grants(&claims)[0], 500);
}

#[test]
fn a_claim_from_larger_hosts_leaves_the_floors() {
    let mut records = Records::default();
    let stored =
        r#"{"a":{"bytes":9000,"promised":0,"keeps_share":false,"borrows":true},"b":{},"c":{}}"#;
    records.apply(vec![records.put(Section::MEMORY, "claims", stored)]).unwrap();
    assert_eq!(grants(&Claims::read(&records).unwrap()), [850, 100, 50]);
}

#[test]
fn leaders_with_stale_records_never_spend_the_same_bytes() {
    let mut fell = false;
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut versions = vec![Records::default()];
        for _ in 0..100 {
            let mut records = versions[versions.len() - 1].clone();
            let before = Claims::read(&records).unwrap();
            let seen = &versions[versions.len().saturating_sub(1 + random.below(3) as usize)];
            let service = SERVICES[random.below(3) as usize];
            let may_fall = random.below(4) == 0;
            let request = if random.below(4) == 0 { UNUSED } else { request(random.below(1_000)) };
            let mut claims = Claims::read(seen).unwrap();
            pool().claim(&mut claims, service, request, may_fall);
            if records.apply(vec![claims.put(seen)]).is_err() {
                continue;
            }
            let old = pool().grants(&before);
            let new = pool().grants(&Claims::read(&records).unwrap());
            assert!(new.values().map(|it| it.bytes).sum::<u64>() <= 1_000, "seed {seed}: {new:?}");
            assert!(pool().0.iter().all(|(name, it)| new[name].bytes >= it.floor), "seed {seed}");
            let fair = request.bytes.min(old[service].most);
            assert!(new[service].bytes + fair / 8 >= fair, "seed {seed}: free memory was refused");
            fell |= new[service].bytes < old[service].bytes;
            versions.push(records);
        }
    }
    assert!(fell, "no memory was returned");
}
