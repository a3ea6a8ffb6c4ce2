//! Compares error codes and messages with a golden file.

use quorate_etcd::Refusal;

/// KV-9: clients compare error messages, so they must never change.
#[test]
fn errors_have_etcds_codes_and_messages() {
    let table: Vec<(u8, u8, &str)> = include_str!("errors.txt")
        .lines()
        .map(|line| {
            let (number, rest) = line.split_once(' ').expect("number, code, words");
            let (code, text) = rest.split_once(' ').expect("number, code, words");
            (number.parse().expect("a number"), code.parse().expect("a code"), text)
        })
        .collect();
    let found: Vec<(u8, u8, &str)> = Refusal::ALL
        .iter()
        .map(|refusal| (*refusal as u8, refusal.code() as u8, refusal.text()))
        .collect();
    assert_eq!(found, table);
}

#[test]
fn every_refusal_round_trips_through_its_number() {
    for refusal in Refusal::ALL {
        assert_eq!(Refusal::from_u8(*refusal as u8), Some(*refusal));
    }
    assert_eq!(Refusal::from_u8(0), None);
}
