//! `quorate check`: checks a recorded history.

use std::borrow::Cow;
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use quorate_checker::formats::{self, Format, Guess, ReadError, Written, guess_model};
use quorate_checker::models::{HistoryFormat, Kv, Lock, Queue, Register, Set, Txn};
use quorate_checker::picture::Picture;
use quorate_checker::picture::text::timeline;
use quorate_checker::promises::{Broken, Kept, Promise, keeps, serializable};
use quorate_checker::{Answer, HistoryOf, Limits, Model, OpId, Part, Verdict};
use quorate_cli::failure::{Done, Failure, Kind, print, print_result};
use quorate_cli::units;
use serde_json::{Value, json};

/// The size limit of a history, unless half of `--memory` is more.
const HISTORY_BYTES_MAX: u64 = 1 << 30;

/// Check a recorded history for linearizability (see also `verify`)
#[derive(Args)]
#[command(after_help = "Examples:
  quorate check history.edn
  quorate check history.jsonl --model kv --html timeline.html
  quorate check reads.jsonl --promise fifo,monotonic-reads
  quorate check - --format jepsen < jepsen.log

See docs/testing/histories.md for the formats and models.
Exit codes: 0 linearizable, 1 not linearizable, 2 undecided, 65 invalid or empty history.")]
pub struct Check {
    /// History file, or `-` for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Data model to check against [default: detected from the operation names]
    #[arg(long, value_name = "MODEL")]
    model: Option<ModelName>,

    /// Input format
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    format: FormatName,

    /// Stop checking after this long and report "undecided"
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = seconds)]
    timeout: f64,

    /// Stop checking and report "undecided" if memory usage exceeds this. A bare number is in MiB
    #[arg(long, value_name = "SIZE", default_value = "2G")]
    #[arg(value_parser = units::MEBIBYTES.parser::<usize>(..))]
    memory: usize,

    /// Write an HTML timeline of the history to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    /// Comma-separated consistency guarantees to check. The strictest one determines the exit code
    #[arg(
        long,
        value_name = "PROMISE",
        value_delimiter = ',',
        default_value = "linearizable",
        value_parser = required()
    )]
    promise: Vec<Required>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A guarantee selected with `--promise`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Required {
    Linearizable,
    Weaker(Promise),
}

/// Parses the value of `--promise`. The guarantees that are weaker than linearizability are defined
/// by the checker.
fn required() -> impl TypedValueParser<Value = Required> {
    let meaning = "All operations appear to run in a single order that respects real time";
    let linearizable = PossibleValue::new("linearizable").help(meaning);
    let named = |promise: Promise| PossibleValue::new(promise.name()).help(promise.summary());
    let names = [linearizable].into_iter().chain(Promise::ALL.map(named));
    PossibleValuesParser::new(names).map(|name| {
        let weaker = Promise::ALL.into_iter().find(|promise| promise.name() == name);
        weaker.map_or(Required::Linearizable, Required::Weaker)
    })
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ModelName {
    /// Single register (read, write, cas, append, delete)
    Register,
    /// Key-value map with one register per key
    Kv,
    /// FIFO queue
    Queue,
    /// Set (add, remove, contains, read)
    Set,
    /// Lock with fencing tokens (acquire, release, use)
    Lock,
    /// Like `lock`, but the lock can expire while held
    ExpiringLock,
    /// Multi-key transactions
    Txn,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum FormatName {
    /// Detect the format from the first line
    Auto,
    /// Jepsen log output
    Jepsen,
    /// Jepsen's history.edn, or one EDN map per line
    Edn,
    /// JSON lines
    Json,
}

fn seconds(text: &str) -> Result<f64, String> {
    units::parse_seconds(text, 0.0..=1e9)
}

/// Replaces each byte that is not UTF-8 with its own private-use character, so that different
/// values stay different.
fn escape_invalid(bytes: &[u8]) -> String {
    let escape = |byte: &u8| char::from_u32(0xF_0000 + u32::from(*byte));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().filter_map(escape));
    }
    text
}

impl Check {
    /// Runs the command.
    pub fn run(&self) -> Result<Done, Failure> {
        let written = self.read()?;
        if !written.history.operations().iter().any(|it| it.outcome.output().is_some()) {
            let what = format!("check {}", self.file.display());
            let cause = "it has no operation that succeeded, so it proves nothing";
            let help = "did the recorder run to its end, and reach the system?";
            return Err(Failure::new(Kind::BadInput, what, cause, help));
        }
        let guess = guess_model(&written.history);
        match (self.model, guess) {
            (Some(ModelName::Register), _) | (None, Guess::Register) => {
                self.judge("register", &Register::default(), written)
            }
            (Some(ModelName::Kv), Guess::Kv(missing)) | (None, Guess::Kv(missing)) => {
                self.judge("kv", &Kv { missing }, written)
            }
            (Some(ModelName::Kv), _) => self.judge("kv", &Kv::default(), written),
            (Some(ModelName::Queue), _) | (None, Guess::Queue) => {
                self.judge("queue", &Queue, written)
            }
            (Some(ModelName::Set), Guess::Set(by_member)) | (None, Guess::Set(by_member)) => {
                self.judge("set", &Set { by_member }, written)
            }
            (Some(ModelName::Set), _) => self.judge("set", &Set::default(), written),
            (Some(ModelName::Lock), _) | (None, Guess::Lock) => {
                self.judge("lock", &Lock { may_expire: false }, written)
            }
            (Some(ModelName::ExpiringLock), _) => {
                self.judge("expiring-lock", &Lock { may_expire: true }, written)
            }
            (Some(ModelName::Txn), _) | (None, Guess::Txn) => self.judge_transactions(written),
        }
    }

    fn read(&self) -> Result<Written, Failure> {
        let file = match self.file == Path::new("-") {
            true => std::io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false => File::open(&self.file),
        };
        let bytes_max = (self.memory as u64).saturating_mul(1 << 19).max(HISTORY_BYTES_MAX);
        let bytes = file.and_then(|file| quorate_bulk::text::read_bytes(file, bytes_max));
        let bytes = bytes.map_err(|error| {
            let help = match error.kind() {
                ErrorKind::FileTooLarge => "if it is a history, set --memory to twice its size",
                _ => "give the file of a recorded history, or - for standard input",
            };
            Failure::new(Kind::Data, format!("read {}", self.file.display()), error, help)
        })?;
        let parse = |text: &str| formats::read(text, self.format());
        let good = match str::from_utf8(&bytes) {
            Ok(text) => return parse(text).map_err(|error| self.unreadable(&error)),
            Err(error) => &bytes[..error.valid_up_to()],
        };
        // Jepsen writes its log in the host's encoding.
        let log = parse(&escape_invalid(&bytes)).ok().filter(|it| it.format == Format::JepsenLog);
        log.ok_or_else(|| {
            let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
            self.unreadable(&format!("line {line}: this is not UTF-8 text"))
        })
    }

    fn format(&self) -> Option<Format> {
        match self.format {
            FormatName::Auto => None,
            FormatName::Jepsen => Some(Format::JepsenLog),
            FormatName::Edn => Some(Format::Edn),
            FormatName::Json => Some(Format::JsonLines),
        }
    }

    fn unreadable(&self, error: &dyn std::fmt::Display) -> Failure {
        let what = format!("read {} as a history", self.file.display());
        Failure::new(
            Kind::BadInput,
            what,
            error,
            "docs/testing/histories.md describes the formats; --format and --model choose others",
        )
    }

    fn judge<M: HistoryFormat>(
        &self,
        name: &str,
        model: &M,
        written: Written,
    ) -> Result<Done, Failure> {
        let history = formats::understand(model, written)
            .map_err(|error: ReadError| self.unreadable(&error))?;
        let mut done = Vec::new();
        let mut results = Vec::new();
        if self.promise.contains(&Required::Linearizable) {
            done.push(self.linearizable(name, model, &history)?);
        }
        for required in &self.promise {
            let Required::Weaker(promise) = *required else { continue };
            if promise.is_of_transactions() {
                return Err(self
                    .unreadable(&format!("`{promise}` is about transactions, this is a {name}")));
            }
            let kept = keeps(model, &history, promise);
            done.push(self.print_promise(promise, &kept));
            results.push((promise, kept));
        }
        if !self.promise.contains(&Required::Linearizable) {
            self.draw_promise(model, &history, &results)?;
        }
        Ok(strictest(&done))
    }

    /// Checks a history of transactions by looking for dependency cycles. For transactions,
    /// "linearizable" is interpreted as strictly serializable.
    fn judge_transactions(&self, written: Written) -> Result<Done, Failure> {
        let history = formats::understand(&Txn, written)
            .map_err(|error: ReadError| self.unreadable(&error))?;
        let mut done = Vec::new();
        let mut results = Vec::new();
        for required in &self.promise {
            let promise = match *required {
                Required::Linearizable => Promise::StrictSerializable,
                Required::Weaker(promise) if promise.is_of_transactions() => promise,
                Required::Weaker(other) => {
                    return Err(self.unreadable(&format!(
                        "`{other}` is about single reads and writes, these are transactions"
                    )));
                }
            };
            let kept = self.with_limits(|limits| serializable(&history, promise, limits));
            done.push(self.print_promise(promise, &kept));
            results.push((promise, kept));
        }
        if !self.promise.contains(&Required::Linearizable) {
            self.draw_promise(&Txn, &history, &results)?;
        } else if self.html.is_some() {
            let verdict = self.with_limits(|limits| quorate_checker::check(&Txn, &history, limits));
            self.draw(&Txn, &history, &verdict)?;
        }
        Ok(strictest(&done))
    }

    fn linearizable<M: HistoryFormat>(
        &self,
        name: &str,
        model: &M,
        history: &HistoryOf<M>,
    ) -> Result<Done, Failure> {
        let began = Instant::now();
        let verdict = self.with_limits(|limits| quorate_checker::check(model, history, limits));
        let took = began.elapsed();
        let report = Report { file: &self.file, name, model, history, verdict: &verdict, took };
        print_result(&if self.json { report.json().to_string() } else { report.text() });
        self.draw(model, history, &verdict)?;
        Ok(done_of(&verdict))
    }

    fn with_limits<T>(&self, work: impl FnOnce(&Limits<'_>) -> T) -> T {
        let began = Instant::now();
        let timeout = Duration::from_secs_f64(self.timeout);
        work(&Limits {
            bytes_max: self.memory.saturating_mul(1 << 20),
            expired: &|| began.elapsed() > timeout,
            ..Limits::default()
        })
    }

    fn draw<M: HistoryFormat>(
        &self,
        model: &M,
        history: &HistoryOf<M>,
        verdict: &Verdict,
    ) -> Result<(), Failure> {
        let Some(path) = &self.html else { return Ok(()) };
        write(path, &Picture::of(&self.title(), model, history, verdict).to_html())
    }

    /// Draws the result that decides the exit code.
    fn draw_promise<M: HistoryFormat>(
        &self,
        model: &M,
        history: &HistoryOf<M>,
        results: &[(Promise, Kept)],
    ) -> Result<(), Failure> {
        let worst = results.iter().min_by_key(|(_, kept)| match kept {
            Kept::No(_) => 0,
            Kept::Unknown(_) => 1,
            Kept::Yes => 2,
        });
        let (Some(path), Some((promise, kept))) = (&self.html, worst) else { return Ok(()) };
        write(path, &Picture::of_promise(&self.title(), model, history, *promise, kept).to_html())
    }

    fn title(&self) -> Cow<'_, str> {
        self.file.file_name().map_or("history".into(), |name| name.to_string_lossy())
    }

    fn print_promise(&self, promise: Promise, kept: &Kept) -> Done {
        let (done, answer, ways) = match kept {
            Kept::Yes => (Done::Yes, "kept", vec![]),
            Kept::No(broken) => (Done::No, "broken", broken.iter().map(in_words).collect()),
            Kept::Unknown(why) => (Done::Undecided, "unknown", vec![why.clone()]),
        };
        let file = self.file.display().to_string();
        let value =
            json!({ "file": file, "promise": promise.name(), "answer": answer, "why": ways });
        let mut lines = vec![format!("{file}: {promise} {answer}")];
        lines.extend(ways.iter().take(BREACHES_SHOWN).map(|way| format!("  {way}")));
        print(self.json, &value, &lines.join("\n"));
        done
    }
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| {
        let what = format!("write {}", path.display());
        Failure::new(Kind::Data, what, error, "does the directory exist, and is it writable?")
    })
}

pub(crate) fn done_of(verdict: &Verdict) -> Done {
    match verdict.answer {
        Answer::Linearizable => Done::Yes,
        Answer::NotLinearizable => Done::No,
        Answer::Unknown => Done::Undecided,
    }
}

pub(crate) fn strictest(done: &[Done]) -> Done {
    *[Done::No, Done::Undecided].iter().find(|answer| done.contains(answer)).unwrap_or(&Done::Yes)
}

fn in_words(broken: &Broken) -> String {
    let key = broken.key.as_ref().map_or_else(String::new, |key| format!(", key {key}"));
    format!("{}{key}: {}", broken.kind, broken.why)
}

/// A verdict and the context needed to print it.
struct Report<'r, M: HistoryFormat> {
    file: &'r Path,
    name: &'r str,
    model: &'r M,
    history: &'r HistoryOf<M>,
    verdict: &'r Verdict,
    took: Duration,
}

/// The number of violations to print in full.
const BREACHES_SHOWN: usize = 5;

impl<M: HistoryFormat> Report<'_, M> {
    fn text(&self) -> String {
        let mut lines = vec![
            format!("{}: {}", self.file.display(), self.verdict.answer),
            format!(
                "  {} operations{}, {} model, {:.3} s",
                self.history.operations().len(),
                self.parts(),
                self.name,
                self.took.as_secs_f64()
            ),
        ];
        let details = breach_lines(self.model, self.history, self.verdict);
        lines.extend(details.into_iter().map(|line| format!("  {line}")));
        lines.join("\n")
    }

    fn parts(&self) -> String {
        match self.verdict.parts.iter().filter(|part| part.key.is_some()).count() {
            0 => String::new(),
            1 => " of 1 key".to_owned(),
            keys => format!(" of {keys} keys"),
        }
    }

    fn json(&self) -> Value {
        json!({
            "file": self.file.display().to_string(),
            "model": self.name,
            "answer": self.verdict.answer.to_string(),
            "operations": self.history.operations().len(),
            "seconds": self.took.as_secs_f64(),
            "steps": self.verdict.steps,
            "parts": self.verdict.parts.iter().map(|part| self.part(part)).collect::<Vec<_>>(),
        })
    }

    fn part(&self, part: &Part) -> Value {
        let describe_all =
            |ids: &[OpId]| ids.iter().map(|id| self.operation(*id)).collect::<Vec<_>>();
        let breach = part.breach.as_ref().map(|breach| {
            json!({
                "why": breach.why,
                "stuck": self.operation(breach.stuck),
                "core": breach.core.as_deref().map(describe_all),
                "linearizable_prefix": part.order.len(),
            })
        });
        json!({
            "key": part.key, "answer": part.answer.to_string(), "operations": part.operations.len(), "breach": breach,
        })
    }

    fn operation(&self, id: OpId) -> Value {
        let operation = self.history.operation(id);
        json!({
            "client": operation.client.0,
            "operation": self.model.describe(&operation.input, operation.outcome.output()),
            "call": operation.called.0,
            "return": operation.ended.map(|ended| ended.0),
        })
    }
}

/// Describes each violation, with a small diagram of the conflicting operations.
pub fn breach_lines<M: Model>(model: &M, history: &HistoryOf<M>, verdict: &Verdict) -> Vec<String> {
    let mut lines = Vec::new();
    for (part, breach) in verdict.breaches().take(BREACHES_SHOWN) {
        lines.push(String::new());
        lines.push(format!("{}{}", of_key(part), breach.why));
        let core = breach.core.as_deref().filter(|core| core.len() <= OPERATIONS_DRAWN);
        lines.push(String::new());
        lines.extend(timeline(model, history, core.unwrap_or(&[breach.stuck])));
    }
    let more = verdict.breaches().count().saturating_sub(BREACHES_SHOWN);
    lines.extend((more > 0).then(|| format!("and {more} more keys break")));
    lines
}

/// The maximum number of operations in a diagram. Larger diagrams would not fit in a terminal.
const OPERATIONS_DRAWN: usize = 12;

fn of_key(part: &Part) -> String {
    part.key.as_ref().map_or_else(String::new, |key| format!("key {key}: "))
}
