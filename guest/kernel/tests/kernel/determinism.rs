//! VM-2: random calls with random arguments never panic. A kernel that is copied at every pause
//! gives the same results as one that is never copied.

use quorate_contracts::{Random, WireFormat};
use quorate_kernel::{CALLS, FUNCTIONS, Step};
use quorate_machine::{ConnectionId, Event, Turn};

use crate::harness::{DATA, Guest, VECTORS};

const PATHS: u64 = 512;

fn argument(random: &mut Random, width: char) -> u64 {
    let largest = if width == 'I' { u64::MAX } else { u32::MAX.into() };
    let choices =
        [0, 1, 1, 2, 5, 5, random.below(10), VECTORS, PATHS + random.below(6), DATA, largest];
    choices[random.below(choices.len() as u64) as usize]
}

#[test]
fn a_copied_kernel_behaves_like_the_original() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut guests = [Guest::new(), Guest::new()];
        let mut turns = 0;
        for _ in 0..10_000 {
            let call = &CALLS[random.below(CALLS.len() as u64) as usize];
            let arguments: Vec<u64> =
                call.parameters.chars().map(|width| argument(&mut random, width)).collect();
            if matches!(call.name, "fd_close" | "fd_renumber") && arguments.contains(&5) {
                continue;
            }
            let steps = guests.each_mut().map(|guest| {
                guest.vectors(10);
                guest.put(PATHS, b"a/b/../c/a");
                guest.call(call.name, &arguments)
            });
            assert_eq!(steps[0], steps[1], "seed {seed}: {} {arguments:?}", call.name);
            if steps[0] == Step::Pause {
                turns += 1;
                let [new, old] = [turns, random.below(turns)].map(ConnectionId);
                let events = vec![
                    Event::Opened(new),
                    Event::Received(new, "hello".into()),
                    Event::Finished(old),
                ];
                assert_eq!(guests[0].outputs(), guests[1].turn(turns, &events), "seed {seed}");
                guests[0].kernel.begin(&Turn { time_ns: turns, events, ..Turn::default() });
            }
        }
        assert_eq!(guests[0].kernel.digest(), guests[1].kernel.digest(), "seed {seed}");
        assert!(guests[0].memory == guests[1].memory, "seed {seed}");
    }
}

#[test]
fn a_copied_kernel_behaves_like_the_original_in_preview_2() {
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut guests = [Guest::new(), Guest::new()];
        for round in 0..5_000 {
            let function = &FUNCTIONS[random.below(FUNCTIONS.len() as u64) as usize];
            let arguments: Vec<u64> =
                function.parameters.chars().map(|width| argument(&mut random, width)).collect();
            let steps = guests.each_mut().map(|guest| {
                loop {
                    guest.put(PATHS, b"a/b/../c/a");
                    match function.attempt(&mut guest.kernel, &mut guest.memory, &arguments) {
                        Step::Allocate(..) => guest.kernel.allocated(2 * DATA as u32),
                        step => break step,
                    }
                }
            });
            assert_eq!(steps[0], steps[1], "seed {seed}: {} {arguments:?}", function.name);
            if steps[0] == Step::Pause || round % 100 == 0 {
                let id = ConnectionId(round);
                let events = vec![
                    Event::OpenedFrom(id, Default::default()),
                    Event::Received(id, "hello".into()),
                ];
                assert_eq!(guests[0].outputs(), guests[1].turn(round, &events), "seed {seed}");
                guests[0].kernel.begin(&Turn { time_ns: round, events, ..Turn::default() });
            }
        }
        assert!(guests[0].kernel.encoded() == guests[1].kernel.encoded(), "seed {seed}");
        assert!(guests[0].memory == guests[1].memory, "seed {seed}");
    }
}

#[test]
fn a_saved_kernel_keeps_its_encoding() {
    let setup = quorate_kernel::Setup {
        args: vec!["guest".into()],
        memory_bytes: 1 << 20,
        ..Default::default()
    };
    let mut guest = Guest::with(setup);
    let id = ConnectionId(1);
    guest.put(PATHS, b"file");
    let fd = guest.ask("path_open", &[5, 0, PATHS, 4, 1, u64::MAX, 0, 0]).unwrap();
    guest.write(fd, "content").unwrap();
    guest.turn(9, &[Event::Opened(id), Event::Received(id, "hello".into())]);
    let mut saved = Vec::new();
    guest.kernel.append_to(&mut saved);
    let encoded = [quorate_contracts::hex(&saved)];
    let expected =
        ["000000010000000567756573740000000000000000001000000000000000000000000000000000000000\
         000000000000000000000000000000000000000000000000000000070100000000000000000000000000\
         00000000000000003fffffdb000000000000000001000000000000000000000000000000000000000000\
         3fffffdb0000000000000000010000000000000000000000000000000000000000003fffffdb00000000\
         00000000010100000000000000000000000000000000000000003fffffdb000000000000000001020000\
         0000000000000000000000000000000000003fffffdb0000000000000000010400000000000000010000\
         000000000000000000003fffffff0000000000000000010400000000000000020000000000000000ffff\
         ffffffffffff00000000000000070000000100000000000000010000000568656c6c6f00000000000000\
         000000000000040000000000000000010000000000000001000000000000020000000000000001010000\
         00010000000466696c650000000000000002000000000000000100000000000000000000000100000000\
         000000010000000000000000000000000000000000000000000000020000000000000000010000000763\
         6f6e74656e74000000000000000100000000000000010000000000000000000000000000000000000000\
         000000020000000000100000000000000000020700000000000000090000000000000000000000000000\
         000000000000000000000200eb4fcb18dfecd9ab"];
    assert_eq!(encoded, expected);
}
