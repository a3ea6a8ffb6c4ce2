//! Shared test helpers: a client for one keyspace, and a text format for commands and replies.

use std::io::BufRead;
use std::path::PathBuf;

use quorate_keyspace::{
    Caller, Event, Keyspace, Outcome, Protocol, Reply, Route, RunningScript, ScriptEngine,
    ScriptLimits, lookup,
};

pub(crate) type Words = Vec<Vec<u8>>;

pub(crate) struct Session {
    pub(crate) keyspace: Keyspace,
    pub(crate) caller: Caller<'static>,
    pub(crate) protocol: Protocol,
    pub(crate) events: Vec<Event>,
    /// Whether reads go through the log too, as in a transaction.
    pub(crate) logs_reads: bool,
    /// Whether scripts run as they do in old logs.
    pub(crate) is_deterministic: bool,
    pub(crate) engine: ScriptEngine,
    pub(crate) limits: ScriptLimits,
    pub(crate) seed: u64,
    /// The effects of the latest script.
    pub(crate) effects: Vec<u8>,
}

impl Session {
    pub(crate) fn new() -> Self {
        let mut keyspace = Keyspace::default();
        keyspace.upgrade();
        Self {
            keyspace,
            caller: Caller { db: 0, user: "default", now_ms: 1_700_000_000_000, may_block: true },
            protocol: Protocol::Resp2,
            events: Vec::new(),
            logs_reads: false,
            is_deterministic: false,
            engine: ScriptEngine::default(),
            limits: ScriptLimits::default(),
            seed: 0,
            effects: Vec::new(),
        }
    }

    pub(crate) fn deterministic() -> Self {
        Self { is_deterministic: true, ..Self::new() }
    }

    pub(crate) fn start_script(&mut self, args: &[&[u8]]) -> Result<RunningScript, String> {
        let Self { keyspace, engine, caller, protocol, seed, limits, .. } = self;
        keyspace.start_script(engine, caller, lookup(args)?, args, *protocol, *seed, *limits)
    }

    /// Runs a script to its end, and pauses it wherever that is possible.
    fn run_script(&mut self, args: &[&[u8]]) -> Result<Vec<u8>, String> {
        self.effects.clear();
        let mut script = self.start_script(args)?;
        let Self { keyspace, engine, events, .. } = self;
        let is_read_only = keyspace.is_read_only_script(lookup(args)?, args);
        let mut slices = std::iter::repeat_with(|| match is_read_only {
            true => script.resume_read_only(engine, keyspace, &mut || true),
            false => script.resume(engine, keyspace, events, &mut || true),
        });
        let output = slices.find_map(|output| output).unwrap();
        if let Some(text) = script.uncached_text()
            && is_read_only
        {
            keyspace.cache_script(text);
        }
        self.effects = output.effects;
        Ok(output.reply)
    }

    /// Runs a command as a server does, and checks that it writes exactly one reply unless it blocks.
    pub(crate) fn call(&mut self, words: &[Vec<u8>]) -> String {
        let args: Vec<_> = words.iter().map(Vec::as_slice).collect();
        let mut reply = Reply::new(self.protocol);
        let outcome = self.dispatch(&args, &mut reply);
        let mut rest = &reply.bytes[..];
        let text = match outcome {
            Outcome::Done => read_reply(&mut rest),
            Outcome::Blocked(block) => {
                let timeout = block.timeout_ms.map_or("ever".to_owned(), |ms| format!("{ms} ms"));
                let retry = block.retry.map(|args| format!(", retry {}", join(&args)));
                format!(
                    "(blocked) on {} for {timeout}{}",
                    join(&block.keys),
                    retry.unwrap_or_default()
                )
            }
            Outcome::NeedsLog => panic!("a logged command asked for the log"),
        };
        assert!(rest.is_empty(), "{}: bytes after the reply {text}", join(words));
        text
    }

    pub(crate) fn run(&mut self, line: &str) -> String {
        self.call(&split(line))
    }

    /// Runs semicolon-separated commands, all of which must succeed.
    pub(crate) fn run_all(&mut self, lines: &str) {
        for line in lines.split_terminator(';') {
            let reply = self.run(line);
            assert!(!reply.starts_with("(error)"), "{line}: {reply}");
        }
    }

    /// Runs a command and returns all strings in its reply. The strings must not contain quotes.
    pub(crate) fn strings(&mut self, line: &str) -> Vec<String> {
        self.run(line).split('"').skip(1).step_by(2).map(str::to_owned).collect()
    }

    pub(crate) fn eval(&mut self, code: &str) -> String {
        self.call(&["EVAL".into(), code.into(), "0".into()])
    }

    /// The digest and the used memory.
    pub(crate) fn state(&self) -> (u64, u64) {
        (self.keyspace.digest(), self.keyspace.stats().used_memory)
    }

    fn dispatch(&mut self, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        let Ok(command) = lookup(args).map_err(|text| reply.error(&text)) else {
            return Outcome::Done;
        };
        if command.runs_script() && !self.is_deterministic {
            match self.run_script(args) {
                Ok(bytes) => reply.bytes.extend(bytes),
                Err(text) => reply.error(&text),
            }
            return Outcome::Done;
        }
        if matches!(command.route, Route::Read | Route::ReadAny) && !self.logs_reads {
            match self.keyspace.read(&self.caller, command, args, reply) {
                Outcome::NeedsLog => {}
                outcome => return outcome,
            }
        }
        self.keyspace.execute(&mut self.caller, command, args, reply, &mut self.events)
    }
}

/// The path and text of each golden script.
pub(crate) fn scripts() -> Vec<(PathBuf, String)> {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts")).unwrap();
    let mut paths: Vec<_> = folder.map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), std::fs::read_to_string(path).unwrap())).collect()
}

/// The command on a line of a script, if it has one.
pub(crate) fn command_on(line: &str) -> Option<Words> {
    line.strip_prefix("> ").or(line.strip_prefix("! ")).map(split)
}

/// Splits a line at spaces. A word in double quotes can contain spaces and escapes.
pub(crate) fn split(line: &str) -> Words {
    let mut bytes = line.bytes();
    let mut words = Vec::new();
    while let Some(first) = bytes.find(|byte| *byte != b' ') {
        words.push(match first {
            b'"' => std::iter::from_fn(|| quoted_byte(&mut bytes)).collect(),
            _ => {
                [first].into_iter().chain(bytes.by_ref().take_while(|byte| *byte != b' ')).collect()
            }
        });
    }
    words
}

fn quoted_byte(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match bytes.next().expect("a closing quote") {
        b'"' => None,
        b'\\' => Some(match bytes.next()? {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => {
                u8::from_str_radix(&String::from_iter(bytes.take(2).map(char::from)), 16).unwrap()
            }
            other => other,
        }),
        byte => Some(byte),
    }
}

pub(crate) fn join(words: &[Vec<u8>]) -> String {
    words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ")
}

pub(crate) fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

/// Reads one RESP reply and formats it as a single line.
pub(crate) fn read_reply(input: &mut dyn BufRead) -> String {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).unwrap();
    let line = String::from_utf8_lossy(line.strip_suffix(b"\r\n").expect("a complete reply"));
    let (kind, text) = line.split_at(1);
    match (kind, text.parse::<usize>()) {
        ("+" | ":", _) => text.to_owned(),
        ("-", _) => format!("(error) {}", text.trim_end()),
        (",", _) => format!("(double) {text}"),
        ("(", _) => format!("(big number) {text}"),
        ("#", _) => format!("({})", text == "t"),
        ("_" | "$", Err(_)) => "(nil)".to_owned(),
        ("*", Err(_)) => "(nil array)".to_owned(),
        ("$", Ok(length)) => read_bulk(input, length),
        ("=", Ok(length)) => format!("(verbatim) {}", read_bulk(input, length)),
        ("*", Ok(length)) => format!("[{}]", list(length, || read_reply(input))),
        ("~", Ok(length)) => format!("(set) [{}]", list(length, || read_reply(input))),
        ("%", Ok(length)) => {
            format!("{{{}}}", list(length, || read_reply(input) + ": " + &read_reply(input)))
        }
        _ => panic!("not RESP: {line}"),
    }
}

fn read_bulk(input: &mut dyn BufRead, length: usize) -> String {
    let mut bytes = vec![0; length + 2];
    input.read_exact(&mut bytes).unwrap();
    quote(bytes.strip_suffix(b"\r\n").expect("a terminated string"))
}

fn list(length: usize, item: impl FnMut() -> String) -> String {
    std::iter::repeat_with(item).take(length).collect::<Vec<_>>().join(", ")
}
