//! Replaying a recording reproduces the run, including the bug that ended it (VM-2, VM-8).

use std::path::Path;

use bytes::Bytes;
use quorate_contracts::{Random, WireFormat};
use quorate_engine::{Failure, Program, Recording, Start};
use quorate_guests::Abi;
use quorate_machine::{Event, Output};

use crate::harness::Treatment::{self, Moved, Undisturbed};
use crate::harness::{CLIENT, Trace, boot, compile, converse, module};

/// A recording in version 1 of both the recording and state formats. It was written by
/// `a_moved_guest_records_from_its_state`.
const RELEASED: Bytes = Bytes::from_static(include_bytes!("moved-1.recording"));

/// Records a run that sends `messages`, followed by a message that crashes the guest.
fn record(name: &str, messages: Vec<Bytes>, treatment: Treatment) -> (Trace, Bytes) {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let messages =
        messages.into_iter().chain(["!".into()]).map(|bytes| Event::Received(CLIENT, bytes));
    let turns =
        [Event::Opened(CLIENT)].into_iter().chain(messages).map(|event| vec![event]).collect();
    let trace =
        converse(&compile(include_str!("counter.wat")), boot(), turns, treatment, Some(&path));
    (trace, std::fs::read(path).unwrap().into())
}

fn replay(file: &Bytes) -> Trace {
    let Recording { module, start, turns } = Recording::parse(file).unwrap();
    let turns = turns.into_iter().map(|turn| turn.events).collect();
    converse(&Program::compile(&module, Abi::V1, None).unwrap(), start, turns, Undisturbed, None)
}

#[test]
fn a_replay_has_the_same_outputs_digests_and_crash() {
    let (trace, file) = record("short", vec!["a".into(), "b".into()], Undisturbed);
    assert_eq!(trace.outputs, ["\x01", "\x02"].map(|count| Output::Send(CLIENT, count.into())));
    assert!(matches!(trace.result, Some(Err(Failure::Trap(_)))));
    assert_eq!(replay(&file), trace);
}

#[test]
fn a_moved_guest_records_from_its_state() {
    let (trace, file) = record("moved", vec!["a".into()], Moved);
    for replayed in [replay(&file), replay(&RELEASED)] {
        assert_eq!((&replayed.pauses[..], &replayed.result), (&trace.pauses[2..], &trace.result));
    }
}

#[test]
fn a_long_recording_starts_again_from_a_state() {
    let (trace, file) = record("long", vec![vec![b'x'; 256 << 10].into(); 260], Undisturbed);
    assert!(file.len() < 2 << 20, "{} bytes", file.len());
    let replayed = replay(&file);
    assert!(!replayed.outputs.is_empty() && trace.outputs.ends_with(&replayed.outputs));
    assert_eq!(replayed.result, trace.result);
}

/// VM-9: a turn costs 20 bytes, and a message costs its length plus 13 bytes, regardless of how the
/// guest handles it.
#[test]
fn the_log_holds_only_input() {
    let (_, file) = record("sized", vec![vec![b'x'; 100].into(); 3], Undisturbed);
    let sizes: Vec<_> =
        Recording::parse(&file).unwrap().turns.iter().map(|turn| turn.to_bytes().len()).collect();
    assert_eq!(sizes, [29, 133, 133, 133, 34]);
}

#[test]
fn a_state_fits_no_other_module() {
    let start @ Start::State(_) = Recording::parse(&RELEASED).unwrap().start else {
        panic!("no state")
    };
    let other = compile(&module(r#"(func (export "_start"))"#));
    let failure =
        converse(&other, start, Vec::new(), Undisturbed, None).result.unwrap().unwrap_err();
    assert!(failure.to_string().contains("another module"), "{failure}");
}

#[test]
fn a_damaged_file_is_refused_or_gives_a_prefix() {
    let (_, file) = record("damaged", vec!["abc".into(); 20], Undisturbed);
    let turns = Recording::parse(&file).unwrap().turns;
    let mut random = Random::new(1);
    for at in 0..file.len() {
        let mut changed = file.to_vec();
        changed[at] ^= 1 << random.below(8);
        for recording in [file.slice(..at), changed.into()].iter().flat_map(Recording::parse) {
            assert!(turns.starts_with(&recording.turns), "byte {at}");
        }
    }
}
