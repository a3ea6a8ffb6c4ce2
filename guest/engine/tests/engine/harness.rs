//! Runs a guest against scripted turns, and records everything that it does.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use quorate_engine::{Exit, Failure, Program, Setup, Start};
use quorate_guests::Abi;
use quorate_machine::{ConnectionId, Event, Hypervisor, Next, Output, Pause, Turn};

pub(crate) const CLIENT: ConnectionId = ConnectionId(7);

/// What happens to the guest at every pause.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Treatment {
    Undisturbed,
    Captured,
    Moved,
}

#[derive(Default, PartialEq, Debug)]
pub(crate) struct Trace {
    pub(crate) outputs: Vec<Output>,
    /// The host call and the digest of each pause.
    pub(crate) pauses: Vec<(u64, u64)>,
    pub(crate) result: Option<Result<Exit, Failure>>,
}

pub(crate) fn compile(text: &str) -> Program {
    Program::compile(text.as_bytes(), Abi::V1, None)
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// A module with `$yield`, `$exit` and the given fields.
pub(crate) fn module(fields: &str) -> String {
    format!(
        r#"(module
          (import "wasi_snapshot_preview1" "sched_yield" (func $yield (result i32)))
          (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
          {fields}
          (memory (export "memory") 1))"#
    )
}

pub(crate) fn boot() -> Start {
    Start::Boot(Setup { memory_bytes: 4 << 20, ..Setup::default() })
}

pub(crate) fn run(program: &Program, treatment: Treatment) -> Trace {
    converse(program, boot(), vec![Vec::new(); 200], treatment, None)
}

pub(crate) fn converse(
    program: &Program,
    mut start: Start,
    turns: Vec<Vec<Event>>,
    treatment: Treatment,
    record: Option<&Path>,
) -> Trace {
    let script = Script {
        turns: turns.into_iter(),
        treatment,
        trace: Trace::default(),
        captured: false,
        moving: None,
    };
    let script = Rc::new(RefCell::new(script));
    loop {
        let ending = program.run(start, record, Box::new(Shared(script.clone())));
        let mut script = script.borrow_mut();
        script.trace.outputs.extend(ending.outputs);
        match script.moving.take() {
            Some(state) => start = Start::State(state),
            None => {
                return Trace { result: Some(ending.result), ..std::mem::take(&mut script.trace) };
            }
        }
    }
}

struct Script {
    turns: std::vec::IntoIter<Vec<Event>>,
    treatment: Treatment,
    trace: Trace,
    captured: bool,
    moving: Option<Bytes>,
}

struct Shared(Rc<RefCell<Script>>);

impl Hypervisor for Shared {
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next {
        let mut script = self.0.borrow_mut();
        script.trace.outputs.append(pause.outputs);
        if script.moving.is_some() {
            return Next::Halt;
        }
        if script.treatment != Treatment::Undisturbed && !std::mem::take(&mut script.captured) {
            return Next::Capture;
        }
        script.trace.pauses.push((pause.call, (pause.digest)(0)));
        script.turns.next().map_or(Next::Halt, |events| {
            turn.events = events;
            Next::Run
        })
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        let mut script = self.0.borrow_mut();
        script.captured = true;
        let state = state.unwrap();
        script.moving = if script.treatment == Treatment::Moved { Some(state) } else { None };
    }
}
