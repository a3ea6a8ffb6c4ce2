//! A replica that applies a script's effects ends up like the one that ran the script, and a script
//! that is stopped leaves no trace.

use quorate_contracts::Random;

use super::generator::{Generator, command_of};
use super::{below, for_seeds, pick};
use crate::support::{Session, Words, join, split};

/// Runs the commands in its arguments, each of which follows its length. It ends with an error if
/// the last one fails.
const RUN_ALL: &str = "local at, reply = 1
    while ARGV[at] do
        reply = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
        at = at + ARGV[at] + 1
    end
    if type(reply) == 'table' and reply.err then error(reply) end";

const EXTRA: [&str; 14] = [
    "SELECT 0",
    "SELECT 1",
    "SET brief v PX 20",
    "GET brief",
    "KEYS *",
    "SADD pool a b c d e f g h i j k",
    "SPOP pool 2",
    "SRANDMEMBER pool",
    "RANDOMKEY",
    "TOUCH pool",
    "SET pool v NX",
    "INCR pool",
    "PUBLISH channel message",
    "SWAPDB 0 1",
];

fn script_of(commands: &[Words], random: &mut Random) -> Words {
    let text = format!("{RUN_ALL} -- {}", random.below(50));
    let mut script = vec![b"EVAL".to_vec(), text.into(), b"0".to_vec()];
    for words in commands.iter().filter(|words| command_of(words).is_some()) {
        for words in [words.clone(), split(EXTRA[below(random, EXTRA.len())])] {
            script.push(words.len().to_string().into());
            script.extend(words);
        }
    }
    script
}

fn stop_midway(session: &mut Session, script: &Words, pauses: usize) {
    let text = format!("{RUN_ALL} while true do end").replace("error(reply)", "");
    let mut args: Vec<_> = script.iter().map(Vec::as_slice).collect();
    args[1] = text.as_bytes();
    let mut running = session.start_script(&args).unwrap();
    let Session { engine, keyspace, events, .. } = session;
    if (0..pauses).all(|_| running.resume(engine, keyspace, events, &mut || true).is_none()) {
        running.stop(engine, Some((keyspace, events)), "ERR Killed.");
    }
}

/// Shows the state of the replicated random number generator.
fn draw(session: &mut Session) -> String {
    session.run("SADD lots 1 2 3 4 5 6 7 8 9");
    session.run("SPOP lots")
}

fn prepare(policy: &str) -> Session {
    let mut session = Session::new();
    session.run_all(&format!(
        "CONFIG SET notify-keyspace-events KEAmn maxmemory-policy {policy} proto-max-bulk-len 1mb \
         lfu-log-factor 1"
    ));
    session.limits.reply_bytes = 1 << 20;
    session
}

#[test]
fn effects_reproduce_a_script_and_a_stopped_script_has_none() {
    let generator = Generator::new();
    for_seeds(24, |random| {
        let policy = *pick(random, &["noeviction", "allkeys-lru", "allkeys-lfu"]);
        let mut head = prepare(policy);
        let mut replica = prepare(policy);
        let golden = pick(random, &generator.scripts);
        for commands in generator.vary(golden, random).chunks(8) {
            let script = script_of(commands, random);
            head.caller.now_ms += *pick(random, &[0, 15, 1500]);
            replica.caller.now_ms = head.caller.now_ms;
            head.seed = random.next_u64();
            if random.below(3) == 0 {
                stop_midway(&mut head, &script, below(random, 20));
            }
            head.call(&script);
            let Session { keyspace, caller, events, .. } = &mut replica;
            keyspace.apply_effects(&head.effects, caller.now_ms, events).unwrap();
            assert_eq!(draw(&mut head), draw(&mut replica));
            assert_eq!(head.state(), replica.state(), "{}", join(&script));
            assert_eq!(head.events.split_off(0), replica.events.split_off(0), "{}", join(&script));
        }
    });
}
