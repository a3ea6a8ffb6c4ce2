//! `solo`: runs a guest on real sockets, unreplicated. It is used for development, and as the
//! baseline in the cost tables.

mod connection;
#[path = "../../../../crates/commands/cluster/src/guest/files.rs"]
mod files;
mod sockets;

use std::cell::RefCell;
use std::io::Read;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use quorate_engine::{Exit, Program, Setup, Start};
use quorate_guests::Abi;
use quorate_machine::{CLOCK_STEP, Hypervisor, Next, Origin, Pause, Turn};

use crate::local::{self, Outcome, Watchdog};
use sockets::Sockets;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// WebAssembly module to run (a WASI command). With preview 1, it must accept client connections on
    /// file descriptor 3
    module: PathBuf,
    /// Address to listen on for client connections
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Upstream server that the guest may connect to. The guest opens a connection by calling
    /// `accept` on file descriptor 4
    #[arg(long, value_name = "ADDRESS")]
    upstream: Option<SocketAddr>,
    /// Memory limit in MiB
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=4096))]
    memory: u64,
    /// Terminate the guest if it computes for this many seconds without waiting, reading or answering
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    cpu: u64,
    /// Set an environment variable
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Directory whose content is copied to the root of the guest's file system
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
    /// Record the run for `replay`
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Run the module unmodified, without instrumentation for state transfer
    #[arg(long)]
    plain: bool,
    /// Test state transfer by moving the guest to a new instance every TURNS turns and printing the
    /// pause time. A turn ends when the guest waits, yields or has made a few thousand host calls
    #[arg(long, value_name = "TURNS", conflicts_with = "plain", value_parser = clap::value_parser!(u64).range(1..))]
    move_every: Option<u64>,
    /// Arguments to pass to the guest
    #[arg(last = true)]
    args: Vec<String>,
}

pub(crate) fn run(arguments: Arguments) -> Outcome {
    let listener = TcpListener::bind(arguments.listen)
        .map_err(|error| format!("cannot listen on {}: {error}", arguments.listen))?;
    let program = compile(&arguments)?;
    eprintln!("listening on {}", listener.local_addr()?);
    let solo = Rc::new(RefCell::new(Solo {
        sockets: Sockets::new(listener, arguments.upstream)?,
        watchdog: Watchdog::start(arguments.cpu),
        started: Instant::now(),
        move_every: arguments.move_every.unwrap_or(u64::MAX),
        turns: 0,
        turn_began: Duration::ZERO,
        capture_began: Instant::now(),
        state: None,
    }));
    let files = arguments.files.as_deref().map(files::read).transpose();
    let files = files.map_err(|error| format!("cannot read --files: {error}"))?;
    let mut start = Start::with_files(setup(&arguments)?, &files.unwrap_or_default())?;
    loop {
        let mut ending =
            program.run(start, arguments.record.as_deref(), Box::new(Shared(solo.clone())));
        let Some(state) = solo.borrow_mut().state.take() else {
            solo.borrow_mut().sockets.drain(&mut ending.outputs);
            return match ending.result? {
                Exit::Code(code) => {
                    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
                }
                halted => Err(halted.into()),
            };
        };
        start = Start::State(state);
    }
}

fn compile(arguments: &Arguments) -> Result<Program, Box<dyn std::error::Error>> {
    let module = local::read(&arguments.module)?;
    let cache = local::cache();
    let program = match arguments.plain {
        true => Program::compile_plain(&module, cache.as_deref())?,
        false => Program::compile(&module, Abi::V2, cache.as_deref())?,
    };
    if !arguments.plain
        && let Some(obstacle) = program.capture_obstacle()
    {
        eprintln!(
            "warning: this guest cannot be durable, and a new backup must replay it from the start, because {obstacle}"
        );
    }
    Ok(program)
}

fn setup(arguments: &Arguments) -> std::io::Result<Setup> {
    let mut origin = Origin {
        seed: [0; 32],
        unix_ns: UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
    };
    std::fs::File::open("/dev/urandom")?.read_exact(&mut origin.seed)?;
    let name = arguments.module.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Setup {
        abi: Abi::V2,
        args: [&[name], &arguments.args[..]].concat(),
        env: arguments.env.clone(),
        memory_bytes: arguments.memory << 20,
        upstream: arguments.upstream.is_some(),
        origin,
    })
}

struct Solo {
    sockets: Sockets,
    watchdog: Watchdog,
    started: Instant,
    move_every: u64,
    /// The number of turns since the last move.
    turns: u64,
    turn_began: Duration,
    capture_began: Instant,
    state: Option<Bytes>,
}

/// A shared handle that lets the sockets outlive each instance of the guest.
struct Shared(Rc<RefCell<Solo>>);

impl Hypervisor for Shared {
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next {
        let solo = &mut *self.0.borrow_mut();
        solo.sockets.execute(pause.outputs);
        if solo.state.is_some() {
            return Next::Halt;
        }
        if solo.turns >= solo.move_every && pause.can_capture {
            solo.turns = 0;
            solo.capture_began = Instant::now();
            return Next::Capture;
        }
        let timer =
            (pause.idle_until_ns < u64::MAX).then(|| Duration::from_nanos(pause.idle_until_ns));
        solo.sockets
            .wait(timer.map(|due| due.saturating_sub(solo.started.elapsed())), &mut turn.events);
        if pause.idle_until_ns > 0 {
            solo.watchdog.note_progress();
        }
        solo.turns += 1;
        solo.turn_began = solo.started.elapsed();
        turn.time_ns = solo.turn_began.as_nanos() as u64;
        Next::Run
    }

    fn preempt(&mut self, _: u64) -> bool {
        let solo = self.0.borrow();
        solo.started.elapsed() >= solo.turn_began + CLOCK_STEP
    }

    fn note_progress(&mut self) {
        self.0.borrow().watchdog.note_progress();
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        let solo = &mut *self.0.borrow_mut();
        let pause_ms = solo.capture_began.elapsed().as_secs_f64() * 1e3;
        solo.state = state
            .inspect(|state| eprintln!("captured {} bytes in {pause_ms:.1} ms", state.len()))
            .ok();
    }
}
