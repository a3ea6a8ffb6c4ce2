//! Runs the golden scripts. Each file in `scripts/` runs on a new keyspace, and contains the
//! expected reply below each command.
//!
//! | line | meaning |
//! | --- | --- |
//! | `> SET k "a b\x00"` | a command |
//! | `! SPOP k` | a command whose reply can differ from Redis' |
//! | `@ advance 100` | advances the clock by 100 ms |
//! | `@ expire`, `@ evict` | runs active expiry, or eviction |
//! | `@ resp 3` | switches the protocol |
//! | `@ events on` | shows events below the replies |
//!
//! The files `lua_*` run on both executors of scripts, `deterministic_*` on the deterministic one
//! only, and all others on the current one only.
//!
//! - `UPDATE_GOLDENFILES=1` updates the expected replies.
//! - `SCRIPT=lists` runs only the files with `lists` in their name.
//! - `REDIS_SOCKET=path` also runs each command on a real Redis and compares the replies.
//!   **This deletes all data on that server.**

use std::env;
use std::io::{BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::support::{Session, command_on, quote, read_reply, scripts, split};
use quorate_keyspace::{Event, Protocol, Reply};

#[test]
fn scripts_give_their_recorded_replies() {
    let filter = env::var("SCRIPT").unwrap_or_default();
    let mut failures = Vec::new();
    for (path, script) in scripts() {
        let name = path.file_name().unwrap().to_string_lossy();
        if !name.contains(&filter) {
            continue;
        }
        let session = if name.starts_with("deterministic_") {
            Session::deterministic()
        } else {
            Session::new()
        };
        let Run { transcript, mut differences, .. } = Run::of(&script, session);
        if name.starts_with("lua_") {
            let deterministic = Run::of(&script, Session::deterministic()).transcript;
            let difference = first_difference(&transcript.join("\n"), &deterministic);
            differences.extend(difference.map(|text| text + " (deterministic executor)"));
        }
        if env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(&path, transcript.join("\n") + "\n").unwrap();
        } else {
            differences.extend(first_difference(&script, &transcript));
        }
        failures.extend(differences.iter().map(|difference| format!("{name}:{difference}")));
    }
    assert!(failures.is_empty(), "\n{}\n", failures.join("\n"));
}

fn first_difference(script: &str, transcript: &[String]) -> Option<String> {
    let found = transcript.iter().map(String::as_str).chain(["(end)"]);
    let mut lines = (1..).zip(script.lines().chain(["(end)"]).zip(found));
    let (number, (recorded, found)) = lines.find(|(_, (recorded, found))| recorded != found)?;
    Some(format!("{number}:\n  recorded: {recorded}\n  found:    {found}"))
}

struct Run {
    session: Session,
    redis: Option<Redis>,
    shows_events: bool,
    transcript: Vec<String>,
    differences: Vec<String>,
}

impl Run {
    fn of(script: &str, session: Session) -> Self {
        let redis = Redis::connect();
        let mut run =
            Self { session, redis, shows_events: false, transcript: vec![], differences: vec![] };
        let is_input = |line: &&str| line.is_empty() || line.starts_with(['#', '>', '!', '@']);
        script.lines().filter(is_input).for_each(|line| run.step(line));
        run
    }

    fn step(&mut self, line: &str) {
        self.transcript.push(line.to_owned());
        if let Some(words) = command_on(line) {
            self.command(line, &words);
        } else if let Some(directive) = line.strip_prefix("@ ") {
            self.directive(directive);
        }
        let events = std::mem::take(&mut self.session.events);
        if self.shows_events {
            self.transcript.extend(events.into_iter().map(describe));
        }
    }

    fn command(&mut self, line: &str, words: &[Vec<u8>]) {
        let ours = self.session.call(words);
        let theirs = if ours.starts_with("(blocked)") {
            None
        } else {
            self.redis.as_mut().map(|redis| redis.call(words))
        };
        if let Some(theirs) = theirs.filter(|theirs| line.starts_with('>') && *theirs != ours) {
            let number = self.transcript.len();
            self.differences.push(format!("{number}: {line}\n  Redis: {theirs}\n  ours:  {ours}"));
        }
        self.transcript.push(if ours.is_empty() { "(empty status)".to_owned() } else { ours });
    }

    fn directive(&mut self, directive: &str) {
        let Session { keyspace, caller, events, protocol, .. } = &mut self.session;
        match directive.split_once(' ').unwrap_or((directive, "")) {
            ("advance", ms) => self.advance(ms.parse().unwrap()),
            ("expire", "") => keyspace.expire(caller.now_ms, usize::MAX, events),
            ("evict", "") => keyspace.evict(caller.now_ms, events),
            ("events", switch) => self.shows_events = switch == "on",
            ("resp", version) => {
                *protocol = if version == "3" { Protocol::Resp3 } else { Protocol::Resp2 };
                if let Some(redis) = &mut self.redis {
                    redis.call(&["HELLO".into(), version.into()]);
                }
            }
            _ => panic!("unknown directive: {directive}"),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a real Redis has a real clock")]
    fn advance(&mut self, ms: u32) {
        self.session.caller.now_ms += i64::from(ms);
        if self.redis.is_some() {
            std::thread::sleep(Duration::from_millis(ms.into()));
        }
    }
}

fn describe(event: Event) -> String {
    match event {
        Event::Ready { db, key } => format!("  ready {db} {}", quote(&key)),
        Event::Changed { key, .. } => format!("  changed {}", quote(&key)),
        Event::Swapped => "  swapped".to_owned(),
        Event::Message { channel, payload, sharded } => {
            let kind = if sharded { "smessage" } else { "message" };
            format!("  {kind} {} {}", quote(&channel), quote(&payload))
        }
    }
}

struct Redis(BufReader<UnixStream>);

impl Redis {
    fn connect() -> Option<Self> {
        let socket = UnixStream::connect(env::var_os("REDIS_SOCKET")?).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut redis = Self(BufReader::new(socket));
        for command in ["FLUSHALL", "SCRIPT FLUSH", "FUNCTION FLUSH"] {
            assert_eq!(redis.call(&split(command)), "OK");
        }
        Some(redis)
    }

    fn call(&mut self, words: &[Vec<u8>]) -> String {
        let mut request = Reply::default();
        request.bulks(words);
        self.0.get_mut().write_all(&request.bytes).unwrap();
        read_reply(&mut self.0)
    }
}
