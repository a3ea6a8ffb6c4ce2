//! Tests of virtual time and random numbers.

use quorate_kernel::Step::Pause;

use crate::harness::{DATA, Guest, OK};

#[test]
fn a_timeout_counts_from_the_first_attempt() {
    let mut guest = Guest::new();
    for now_ns in [1000, 1200, 1499] {
        guest.turn(now_ns, &[]);
        assert_eq!((guest.poll(3, 500), guest.kernel.idle_until_ns()), (Err(Pause), Some(1500)));
    }
    guest.turn(1500, &[]);
    assert_eq!(guest.poll(3, 500), Ok(vec![0]));
}

#[test]
fn the_clock_never_repeats_or_goes_back() {
    let mut guest = Guest::new();
    let readings = [100, 100, 50, 200].map(|now_ns| {
        guest.turn(now_ns, &[]);
        guest.ask("clock_time_get", &[1, 0]).unwrap()
    });
    assert_eq!(readings, [101, 102, 103, 201]);
}

#[test]
fn every_busy_loop_ends_its_turn() {
    let loops: [fn(&mut Guest) -> bool; 3] = [
        |guest| guest.ask("clock_time_get", &[1, 0]) == Err(Pause),
        |guest| guest.poll(3, 0) == Err(Pause),
        |guest| guest.write(1, "log line") == Err(Pause),
    ];
    for pauses in loops {
        let mut guest = Guest::new();
        assert!((0..5000).any(|_| pauses(&mut guest)));
        assert_eq!(guest.kernel.idle_until_ns(), Some(0));
    }
}

/// The expected values are the first two ChaCha20 blocks for an all-zero key.
#[test]
fn random_numbers_are_the_chacha20_stream() {
    let mut guest = Guest::new();
    for start in [0x76b8_e0ad_a0f1_3d90, 0x9f07_e7be_5551_387a] {
        assert_eq!(
            (guest.call("random_get", &[DATA, 8]), guest.number(DATA).swap_bytes()),
            (OK, start)
        );
        guest.turn(0, &[]);
    }
}
