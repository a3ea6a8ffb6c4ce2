//! Random changes to a hash with expiring fields, in both of its forms.

use quorate_contracts::Random;
use quorate_keyspace::{Dialect, Keyspace};

use super::{below, for_seeds, snapshots};
use crate::support::Session;

/// Many deadlines are equal, so the order of names decides which field expires first.
fn step(session: &mut Session, random: &mut Random, fields: usize) {
    let field = below(random, fields);
    let ms = 10 * (1 + below(random, 30));
    let line = match below(random, 12) {
        0..5 => format!("HSET h f{field} {ms}"),
        5..9 => format!("HPEXPIRE h {ms} FIELDS 2 f{field} f{}", field / 2),
        9 => format!("HPERSIST h FIELDS 1 f{field}"),
        10 => format!("HDEL h f{field}"),
        _ => format!("HINCRBY h f{field} 1"),
    };
    session.run_all(&line);
}

fn pass_time(session: &mut Session) {
    session.caller.now_ms += 10;
    session.keyspace.expire(session.caller.now_ms, 3, &mut Vec::new());
}

fn state(session: &Session) -> (u64, u64, Option<i64>) {
    let keyspace = &session.keyspace;
    (keyspace.digest(), keyspace.stats().used_memory, keyspace.next_expiry_ms())
}

/// Logs hold commands, so the fields' order and the counted memory are part of their format.
#[test]
fn fields_expire_in_the_released_order() {
    let results = [40, 2_000].map(|fields| {
        // The digest includes the dialect, so this is the released one.
        let mut session = Session { keyspace: Keyspace::default(), ..Session::new() };
        session.keyspace.upgrade_to(Dialect::Redis74);
        let mut random = Random::new(1);
        for _ in 0..60 {
            (0..fields / 8).for_each(|_| step(&mut session, &mut random, fields));
            pass_time(&mut session);
        }
        let (digest, memory, _) = state(&session);
        (digest, memory)
    });
    assert_eq!(
        results,
        [(4_297_475_989_642_423_925, 6_504), (18_313_330_836_399_134_204, 150_827)]
    );
}

#[test]
fn undone_changes_and_snapshots_leave_the_deadlines_as_on_a_twin() {
    for_seeds(6, |random| {
        let fields = [40, 300, 900][below(random, 3)];
        let [mut session, mut twin] = [Session::new(), Session::new()];
        for round in 0..40 {
            session.keyspace.begin_undo();
            (0..below(random, fields / 4)).for_each(|_| step(&mut session, random, fields));
            session.keyspace.undo();
            let mut same = random.clone();
            (0..fields / 8).for_each(|_| step(&mut session, random, fields));
            (0..fields / 8).for_each(|_| step(&mut twin, &mut same, fields));
            [&mut session, &mut twin].into_iter().for_each(pass_time);
            if round % 10 == 9 {
                twin.keyspace = snapshots::restored(&mut twin, "").keyspace;
            }
            assert_eq!(state(&session), state(&twin), "round {round}");
        }
    });
}
