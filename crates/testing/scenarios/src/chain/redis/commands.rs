//! The commands that clients send.

use quorate_checker::Value;
use quorate_checker::models::kv;
use quorate_checker::models::register::Input;
use quorate_contracts::Random;

pub(super) type Key = &'static str;

/// A Redis command. Each call has a unique number, and write commands use that number as their
/// value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Get(Key),
    Set(Key),
    Range(Key),
    Push(Key),
    /// A push that the client retries, possibly on other nodes, until it gets a reply.
    PushOnce(Key),
    Watch(Key),
    Multi,
    /// The `SET` inside a transaction. The value that it writes is the call number of the `EXEC`
    /// that follows.
    Queued(Key),
    /// The `EXEC` that completes a compare-and-set, with the expected value.
    Exec(Key, Value),
    Produce,
    Consume,
    Publish,
    Subscribe,
    /// A script that writes to a register, a list and the channel, and never ends. Nobody may see
    /// those writes.
    Endless(Key, Key),
    /// A read-only script that never ends.
    EndlessRead,
    Kill,
    /// A command that depends on time or randomness. It is checked only by comparing the replicas'
    /// digests.
    Unpredictable(String),
}

impl Command {
    /// Generates a random pipeline. A command that needs a follow-up command always ends the
    /// pipeline.
    pub(super) fn draw_pipeline(random: &mut Random) -> Vec<Self> {
        let mut commands: Vec<_> = (0..random.below(4)).map(|_| Self::draw(random)).collect();
        match random.below(6) {
            0 => commands.extend([Self::Watch("r0"), Self::Get("r0")]),
            1 => commands.push(Self::PushOnce("l0")),
            // The first key is always clean. The server must not conclude that the other keys are clean too.
            2 => {
                commands = vec![
                    Self::Unpredictable("GET unwritten".into()),
                    Self::Get("r0"),
                    Self::Get("r1"),
                ]
            }
            _ => {}
        }
        commands
    }

    fn draw(random: &mut Random) -> Self {
        let (register, list) = [("r0", "l0"), ("r1", "l1")][random.below(2) as usize];
        let some = random.between(1, 200);
        match random.below(16) {
            0..5 => Self::Get(register),
            5..7 => Self::Set(register),
            7..9 => Self::Range(list),
            9 => Self::Push(list),
            10 => Self::Produce,
            11 => Self::Publish,
            12 | 13 if some.is_multiple_of(2) => Self::Unpredictable(command_of_7_4(some)),
            12 => Self::Unpredictable(format!("SET brief{} 1 PX {some}", some % 3)),
            13 => Self::Unpredictable(format!("GET brief{}", some % 3)),
            14 => Self::Unpredictable(format!("SADD set a{some} b{some}")),
            _ => Self::Unpredictable("SPOP set".into()),
        }
    }

    /// Generates a pipeline with a script that must be stopped.
    pub(super) fn draw_endless(random: &mut Random) -> Vec<Self> {
        let busy_ms = random.between(10, 200);
        let timeout_ms = random.between(100, 1_000);
        let limits =
            format!("CONFIG SET busy-reply-threshold {busy_ms} script-timeout {timeout_ms}");
        let script =
            if random.below(3) == 0 { Self::EndlessRead } else { Self::Endless("r0", "l1") };
        vec![Self::Unpredictable(limits), script, Self::draw(random)]
    }

    /// The command's text. One call in five does its work in a script, which may pause.
    /// With `names_key`, such a script names its key, so that a router finds the shard.
    pub(super) fn text(&self, client: usize, number: i64, names_key: bool) -> String {
        let text = self.text_without_keys(client, number);
        let plain = self.plain_text(client, number);
        let key = plain.split(' ').nth(if matches!(self, Self::PushOnce(_)) { 5 } else { 1 });
        match (text.strip_suffix(" 0"), key) {
            (Some(script), Some(key)) if names_key && text != plain => format!("{script} 1 {key}"),
            _ => text,
        }
    }

    fn text_without_keys(&self, client: usize, number: i64) -> String {
        let pause = format!("for i = 1, {} do end", number % 7 * 1_500);
        let set = |key, value| {
            let body = format!("redis.call('SET', '{key}', -1) {pause} return");
            script("EVAL", &format!("{body} redis.call('SET', '{key}', {value})"))
        };
        let run = |verb, command: &str| {
            script(verb, &format!("{pause} return redis.call('{}')", command.replace(' ', "', '")))
        };
        let plain = self.plain_text(client, number);
        match self {
            _ if number % 5 != 0 => plain,
            Self::Get(_) | Self::Range(_) => run("EVAL_RO", &plain),
            Self::Set(key) => set(key, number),
            Self::Queued(key) => set(key, number + 1),
            Self::PushOnce(key) => {
                let push = run("EVAL", &format!("RPUSH {key} {number}"));
                format!("QUORATE ONCE {client} {number} {push}")
            }
            Self::Push(_) | Self::Produce | Self::Publish | Self::Unpredictable(_)
                if !plain.starts_with("CONFIG") && !plain.starts_with("AUTH") =>
            {
                run("EVAL", &plain)
            }
            _ => plain,
        }
    }

    fn plain_text(&self, client: usize, number: i64) -> String {
        match self {
            Self::Get(key) => format!("GET {key}"),
            Self::Set(key) => format!("SET {key} {number}"),
            Self::Range(key) => format!("LRANGE {key} 0 -1"),
            Self::Push(key) => format!("RPUSH {key} {number}"),
            Self::PushOnce(key) => format!("QUORATE ONCE {client} {number} RPUSH {key} {number}"),
            Self::Watch(key) => format!("WATCH {key}"),
            Self::Multi => "MULTI".into(),
            Self::Queued(key) => format!("SET {key} {}", number + 1),
            Self::Exec(..) => "EXEC".into(),
            Self::Produce => format!("RPUSH jobs {number}"),
            Self::Consume => format!("BLPOP jobs {}", if number % 3 == 0 { "0.02" } else { "0" }),
            Self::Publish => format!("PUBLISH news {number}"),
            Self::Subscribe => "SUBSCRIBE news".into(),
            Self::Endless(register, list) => script(
                "EVAL",
                &format!(
                    "redis.call('SET', '{register}', -1) redis.call('RPUSH', '{list}', -1) \
                     redis.pcall('HSETEX', 'hash', 'PX', 50, 'FIELDS', 1, 'f0', -1) \
                     redis.call('PUBLISH', 'news', -1) while true do end"
                ),
            ),
            Self::EndlessRead => script("EVAL_RO", "while true do end"),
            Self::Kill => "SCRIPT KILL".into(),
            Self::Unpredictable(text) => text.clone(),
        }
    }

    /// The operation that the checker sees, if any.
    pub(super) fn input(&self, number: i64) -> Option<kv::Input> {
        let value = Value::Int(number);
        let (key, input) = match self {
            Self::Get(key) | Self::Range(key) => (key, Input::Read),
            Self::Set(key) => (key, Input::Write(value)),
            Self::Push(key) | Self::PushOnce(key) => (key, Input::Append(value)),
            Self::Exec(key, expected) => (key, Input::Cas(expected.clone(), value)),
            _ => return None,
        };
        Some(kv::Input::new(key, input))
    }
}

/// A command that the first dialect refuses, or runs differently.
fn command_of_7_4(some: u64) -> String {
    let field = format!("FIELDS 1 f{}", some % 3);
    let small = some % 3;
    match some / 2 % 8 {
        0 | 1 => format!("HSETEX hash PX {some} {field} {some}"),
        2 => format!("HPEXPIRE hash {some} {field}"),
        3 => format!("HGETEX hash PERSIST {field}"),
        4 => format!("HGETDEL hash {field}"),
        5 => "HVALS hash".into(),
        6 => format!("SET brief{small} 2 IFEQ 1"),
        _ => format!("DELEX brief{small} IFEQ 2"),
    }
}

/// Spaces separate a command's arguments, so the script uses tabs.
fn script(verb: &str, body: &str) -> String {
    format!("{verb} {} 0", body.replace(' ', "\t"))
}
