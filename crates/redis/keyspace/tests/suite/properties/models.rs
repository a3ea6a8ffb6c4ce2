//! Compares the data structures with the standard library's collections, at sizes that span many
//! nodes and chunks.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::Random;

use super::{below, for_seeds, pick};
use crate::support::Session;

#[test]
fn a_list_behaves_like_a_vector() {
    for_seeds(3, |random| {
        let mut session = Session::new();
        let mut model = Vec::new();
        for _ in 0..500 {
            session.run_all(&edit_list(&mut model, random));
            let at = below(random, model.len());
            assert_eq!(
                session.strings(&format!("LRANGE l {at} {}", at + 1)),
                model[at..model.len().min(at + 2)]
            );
        }
        model.reverse();
        assert_eq!(session.strings("RPOP l 1000"), model);
    });
}

/// Changes the model, and returns the equivalent command.
fn edit_list(model: &mut Vec<String>, random: &mut Random) -> String {
    let item = random.below(10).to_string().repeat(*pick(random, &[1, 9, 80, 254, 255, 256, 2100]));
    let at = below(random, model.len());
    let (range, items, command) = match random.below(if model.len() < 6 { 8 } else { 18 }) {
        0..4 => (0..0, 1, format!("LPUSH l {item}")),
        4..8 => (model.len()..model.len(), 1, format!("RPUSH l {item}")),
        8..12 => {
            let pivot = model.iter().position(|other| *other == model[at]).unwrap();
            (pivot..pivot, 1, format!("LINSERT l BEFORE {} {item}", model[at]))
        }
        12..15 => (at..at + 1, 1, format!("LSET l {at} {item}")),
        15 => (0..4, 0, "LPOP l 4".to_owned()),
        16 => (model.len() - 4..model.len(), 0, "LTRIM l 0 -5".to_owned()),
        _ => {
            let last = model.iter().rposition(|other| *other == model[at]).unwrap();
            (last..last + 1, 0, format!("LREM l -1 {}", model[at]))
        }
    };
    model.splice(range, vec![item; items]);
    command
}

#[test]
fn hashes_and_sets_behave_like_a_map() {
    for_seeds(1, |random| {
        let mut session = Session::new();
        let mut model = BTreeMap::new();
        for step in 0..3000 {
            let name = random.below(900).to_string();
            let (changed, lines) = if random.below(3000) > step {
                (
                    model.insert(name.clone(), step.to_string()).is_none(),
                    [format!("HSET h {name} {step}"), format!("SADD s {name}")],
                )
            } else {
                (
                    model.remove(&name).is_some(),
                    [format!("HDEL h {name}"), format!("SREM s {name}")],
                )
            };
            assert_eq!(lines.map(|line| session.run(&line) == "1"), [changed; 2]);
        }
        let pairs = session.strings("HKEYS h").into_iter().zip(session.strings("HVALS h"));
        assert_eq!(BTreeMap::from_iter(pairs), model);
        assert_eq!(BTreeSet::from_iter(session.strings("SRANDMEMBER s 100")).len(), 100);
        assert_eq!(BTreeSet::from_iter(session.strings("SPOP s 900")), model.into_keys().collect());
    });
}

#[test]
fn keys_expire_in_the_order_of_their_deadlines() {
    for_seeds(2, |random| {
        let mut session = Session::new();
        let mut model = BTreeMap::new();
        for _ in 0..2000 {
            let key = random.below(600);
            let at_ms = session.caller.now_ms + random.between(1, 3000) as i64;
            if random.below(4) == 0 {
                session.run_all(&format!("{} {key}", pick(random, &["DEL", "PERSIST"])));
                model.remove(&key);
            } else {
                session.run_all(&format!("SET {key} v PXAT {at_ms}"));
                model.insert(key, at_ms);
            }
            session.caller.now_ms += 1;
            session.keyspace.expire(session.caller.now_ms, usize::MAX, &mut session.events);
            model.retain(|_, at_ms| *at_ms >= session.caller.now_ms);
            assert_eq!(
                session.keyspace.next_expiry_ms(),
                model.values().min().map(|at_ms| at_ms + 1)
            );
        }
        for (key, at_ms) in model {
            assert_eq!(session.run(&format!("PEXPIRETIME {key}")), at_ms.to_string());
        }
    });
}

#[test]
fn a_scan_returns_every_element_present_for_the_whole_iteration() {
    for_seeds(2, |random| {
        for (add, remove, scan) in [("INCR", "DEL", "SCAN"), ("SADD s", "SREM s", "SSCAN s")] {
            let mut session = Session::new();
            let mut unseen: BTreeSet<_> = (0..300).map(|n| format!("stays{n}")).collect();
            (0..300).for_each(|n| session.run_all(&format!("{add} stays{n}; {add} goes{n}")));
            let mut cursor = Some("0".to_owned());
            while let Some(at) = cursor {
                let mut page = session.strings(&format!("{scan} {at}"));
                cursor = Some(page.remove(0)).filter(|next| next != "0");
                unseen.retain(|name| !page.contains(name));
                for _ in 0..20 {
                    session.run_all(&format!(
                        "{} goes{}",
                        pick(random, &[add, remove, remove]),
                        random.below(300)
                    ));
                }
            }
            assert_eq!(unseen, BTreeSet::new());
        }
    });
}
