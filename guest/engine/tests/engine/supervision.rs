//! VM-11: restarts and upgrades depend only on the log, wherever the guest is captured.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::{ProgramSupervisor, Start};
use quorate_guests::{Condition, Control, Phase, Restart};
use quorate_machine::{Hypervisor, Next, Pause, Turn};

use crate::harness::{boot, compile};

const TRAP: u8 = 0;
const SERVER: u8 = 1;
const SLEEPER: u8 = 2;

/// Each module first creates a directory that is named after its number.
fn module(number: u8) -> String {
    let rest = [
        "unreachable",
        "(call $accept (i32.const 3) (i32.const 0) (i32.const 0))",
        "(call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128))",
    ][usize::from(number)];
    format!(
        r#"(module
          (import "wasi_snapshot_preview1" "path_create_directory" (func $mkdir (param i32 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "sock_accept" (func $accept (param i32 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
          (memory (export "memory") 1) (data (i32.const 0) "{number}") (data (i32.const 30) "\01")
          (func (export "_start") (drop (call $mkdir (i32.const 5) (i32.const 0) (i32.const 1))) {rest} drop))"#
    )
}

/// The time in milliseconds, the condition and the files at a pause.
type Seen = (u64, Condition, String);

#[derive(Default)]
struct Script {
    /// Each is delivered once the guest has no timer.
    controls: Vec<Control>,
    seen: Vec<Seen>,
    condition: Condition,
    time_ns: u64,
    moves: bool,
    is_captured: bool,
    state: Option<Bytes>,
}

struct Shared(Rc<RefCell<Script>>);

impl Hypervisor for Shared {
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next {
        let script = &mut *self.0.borrow_mut();
        if script.state.is_some() || script.seen.len() == 12 {
            return Next::Halt;
        }
        if script.moves && !std::mem::take(&mut script.is_captured) {
            return Next::Capture;
        }
        let files = (pause.files)("/")
            .unwrap()
            .0
            .iter()
            .map(|it| it.path.escape_ascii().to_string())
            .collect();
        script.seen.push((script.time_ns / 1_000_000, script.condition.clone(), files));
        match pause.idle_until_ns {
            u64::MAX if script.controls.is_empty() => return Next::Halt,
            u64::MAX => turn.control = Some(script.controls.remove(0)),
            until => script.time_ns = script.time_ns.max(until),
        }
        turn.time_ns = script.time_ns;
        Next::Run
    }

    fn observe(&mut self, condition: &Condition) {
        self.0.borrow_mut().condition = condition.clone();
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        let script = &mut *self.0.borrow_mut();
        script.is_captured = true;
        script.state = Some(state.unwrap());
    }
}

/// Runs the guest undisturbed, and again with a move at every pause.
fn run(first: u8, restart: Restart, controls: &[Control]) -> Vec<Seen> {
    let programs = [TRAP, SERVER, SLEEPER].map(|number| Arc::new(compile(&module(number))));
    let load = &|hash: [u8; 32]| Ok(programs[usize::from(hash[0])].clone());
    let supervisor = ProgramSupervisor {
        module: [first; 32],
        restart,
        can_capture: true,
        recording: None,
        load,
    };
    let [undisturbed, moved] = [false, true].map(|moves| {
        let script =
            Rc::new(RefCell::new(Script { controls: controls.into(), moves, ..Script::default() }));
        let mut next = Some(boot());
        while let Some(start) = next {
            let Err(failure) = supervisor.run(start, Box::new(Shared(script.clone())));
            assert!(failure.to_string().ends_with("halted"), "{failure}");
            next = script.borrow_mut().state.take().map(Start::State);
        }
        script.take().seen
    });
    assert_eq!(undisturbed, moved);
    moved
}

#[test]
fn the_delay_before_a_restart_doubles_up_to_a_limit() {
    let delays: Vec<_> =
        run(TRAP, Restart::OnFailure, &[]).windows(2).map(|it| it[1].0 - it[0].0).collect();
    assert_eq!(delays, [0, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000]);
}

#[test]
fn only_always_restarts_a_program_that_has_succeeded() {
    let last = |restart| run(SLEEPER, restart, &[])[2].1.phase;
    assert_eq!([Restart::OnFailure, Restart::Always].map(last), [Phase::Ended, Phase::Restarting]);
}

/// VM-11: the old module returns with the files that it had.
#[test]
fn a_module_that_crashes_or_never_listens_is_rolled_back_with_its_files() {
    for (module, cause) in [(TRAP, "crashed"), (SLEEPER, "within 60 s")] {
        let (_, condition, files) =
            run(SERVER, Restart::No, &[Control::Upgrade(7, Ok([module; 32]))]).pop().unwrap();
        assert_eq!(
            (condition.module[0], condition.phase, &*files),
            (SERVER, Phase::Listening, "1")
        );
        assert!(condition.upgraded.unwrap().1.unwrap().contains(cause));
    }
}

#[test]
fn an_upgrade_revives_an_ended_guest_with_its_files() {
    let (_, condition, files) =
        run(TRAP, Restart::No, &[Control::Upgrade(7, Ok([SERVER; 32]))]).pop().unwrap();
    assert_eq!((condition.module[0], condition.upgraded, &*files), (SERVER, Some((7, None)), "01"));
}
