//! `replay`: replays a recording without sockets or clocks, and can stop at any event.

use std::fmt;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use quorate_engine::{Exit, Program, Recording};
use quorate_machine::{Event, Hypervisor, Next, Output, Pause, Turn};

use crate::local::{self, Outcome, Watchdog};

/// How much of each message is shown without `--full`.
const SHOWN_BYTES: usize = 200;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Recording to replay
    file: PathBuf,
    /// Stop after the guest has handled this event and any others delivered in the same batch
    #[arg(long, value_name = "EVENT")]
    until: Option<u64>,
    /// Show input and output starting at this event
    #[arg(long, value_name = "EVENT", default_value_t = 0)]
    from: u64,
    /// Show long messages in full
    #[arg(long)]
    full: bool,
    /// Print this range of guest memory (such as 0x400:64) when the replay ends
    #[arg(long, value_name = "ADDRESS:LENGTH", value_parser = memory_range)]
    memory: Vec<Range<usize>>,
    /// Write all guest memory to this file when the replay ends
    #[arg(long, value_name = "FILE")]
    dump: Option<PathBuf>,
    /// Abort the replay if the guest computes for this many seconds in a single turn. A turn ends
    /// when the guest waits, yields or has made a few thousand host calls
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    cpu: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let Recording { module, start, mut turns } =
        Recording::parse(&local::read(&arguments.file)?.into())?;
    let recorded = count_events(&turns);
    if let Some(until) = arguments.until {
        if until > recorded {
            return Err(format!("there is no event {until}: the recording has {recorded}").into());
        }
        cut_after(&mut turns, until);
    }
    let replayed = count_events(&turns);
    let program = Program::compile(&module, start.abi()?, local::cache().as_deref())?;
    let transcript =
        Transcript { shown_bytes: if arguments.full { usize::MAX } else { SHOWN_BYTES } };
    let turns = turns.into_iter();
    let watchdog = Watchdog::start(arguments.cpu);
    let from = arguments.from;
    let until = arguments.until.unwrap_or(u64::MAX);
    let ending = program.run(
        start,
        None,
        Box::new(Player { turns, events: 0, from, until, transcript, watchdog }),
    );
    ending.outputs.iter().for_each(|output| transcript.output(output));
    show_memory(ending.memory(), arguments)?;
    match ending.result? {
        Exit::Halted => line(format_args!("stopped after event {replayed} of {recorded}")),
        exit => line(format_args!("{exit}")),
    }
    Ok(ExitCode::SUCCESS)
}

fn count_events(turns: &[Turn]) -> u64 {
    turns.iter().map(|turn| turn.events.len() as u64).sum()
}

/// Drops the first turn that contains only events after `event`, and all turns that follow it.
fn cut_after(turns: &mut Vec<Turn>, event: u64) {
    let mut seen = 0;
    let kept = turns.iter().take_while(|turn| {
        let is_needed = seen < event || turn.events.is_empty();
        seen += turn.events.len() as u64;
        is_needed
    });
    turns.truncate(kept.count());
}

struct Player {
    turns: std::vec::IntoIter<Turn>,
    /// How many events were delivered.
    events: u64,
    from: u64,
    until: u64,
    transcript: Transcript,
    watchdog: Watchdog,
}

impl Hypervisor for Player {
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next {
        self.watchdog.note_progress();
        for output in pause.outputs.drain(..) {
            if self.events >= self.from {
                self.transcript.output(&output);
            }
        }
        let is_done = self.events >= self.until && pause.idle_until_ns > 0;
        let Some(next) = self.turns.next() else { return Next::Halt };
        if is_done {
            return Next::Halt;
        }
        for event in &next.events {
            self.events += 1;
            if self.events >= self.from {
                self.transcript.event(self.events, next.time_ns, event);
            }
        }
        *turn = next;
        Next::Run
    }

    fn preempt(&mut self, call: u64) -> bool {
        self.turns.as_slice().first().is_some_and(|next| next.call == call)
    }

    fn note_progress(&mut self) {
        self.watchdog.note_progress();
    }

    fn captured(&mut self, _: Result<Bytes, String>) {}
}

#[derive(Clone, Copy)]
struct Transcript {
    shown_bytes: usize,
}

impl Transcript {
    fn event(self, number: u64, time_ns: u64, event: &Event) {
        let head = format!("{number:>6} {:>11.6} s", time_ns as f64 / 1e9);
        let (id, text) = match event {
            Event::Reseeded(_) => return line(format_args!("{head}  new random seed")),
            Event::Opened(id) => (id, "connected".into()),
            Event::OpenedFrom(id, peer) => {
                (id, format!("connected from {}", std::net::SocketAddr::from(*peer)))
            }
            Event::Dialled(id) => (id, "connected to the upstream server".into()),
            Event::Received(id, bytes) => (id, self.quoted(bytes)),
            Event::Finished(id) => (id, "end of input".into()),
            Event::Reset(id) => (id, "disconnected".into()),
            Event::Room(id, bytes) => (id, format!("room for {bytes} bytes")),
        };
        line(format_args!("{head}  #{} -> {text}", id.0));
    }

    fn output(self, output: &Output) {
        let text = match output {
            Output::Send(id, bytes) => format!("#{} <- {}", id.0, self.quoted(bytes)),
            Output::Finish(id) => format!("#{} <- end of output", id.0),
            Output::Close(id) => format!("#{} <- closed", id.0),
            Output::Dial => "dials the upstream server".into(),
            Output::Print(bytes) => format!("prints {}", self.quoted(bytes)),
            Output::Consumed(..) => return,
        };
        line(format_args!("{:22}{text}", ""));
    }

    fn quoted(self, bytes: &[u8]) -> String {
        match bytes.split_at(bytes.len().min(self.shown_bytes)) {
            (all, []) => format!("\"{}\"", all.escape_ascii()),
            (start, rest) => format!("\"{}\" and {} more bytes", start.escape_ascii(), rest.len()),
        }
    }
}

fn show_memory(memory: &[u8], arguments: &Arguments) -> Result<(), String> {
    for range in &arguments.memory {
        let outside = || format!("cannot show {range:#x?}: the memory ends at {:#x}", memory.len());
        for (row, address) in
            memory.get(range.clone()).ok_or_else(outside)?.chunks(16).zip(range.clone().step_by(16))
        {
            let hex: Vec<String> = row.iter().map(|byte| format!("{byte:02x}")).collect();
            let text =
                row.iter().map(|&byte| if matches!(byte, b' '..=b'~') { byte.into() } else { '.' });
            line(format_args!("{address:08x}  {:47}  {}", hex.join(" "), text.collect::<String>()));
        }
    }
    let Some(path) = &arguments.dump else { return Ok(()) };
    std::fs::write(path, memory)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn memory_range(text: &str) -> Result<Range<usize>, &'static str> {
    let number = |text: &str| {
        text.strip_prefix("0x").map_or(text.parse(), |hex| usize::from_str_radix(hex, 16)).ok()
    };
    let range =
        |(address, length)| Some(number(address)?..number(address)?.checked_add(number(length)?)?);
    text.split_once(':').and_then(range).ok_or("expected an address and a length, such as 0x400:64")
}

/// Prints a line. A closed pipe is ignored, because the replay may still have to write a memory
/// dump.
fn line(text: fmt::Arguments<'_>) {
    _ = writeln!(std::io::stdout(), "{text}");
}
