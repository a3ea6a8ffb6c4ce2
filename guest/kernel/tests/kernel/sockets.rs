//! Sockets behave as in POSIX.

use quorate_kernel::Setup;
use quorate_kernel::Step::{self, Pause, Return};
use quorate_machine::Event::{Dialled, Finished, Opened, Received, Reset, Room};
use quorate_machine::{ConnectionId, Output, WINDOW_BYTES};

use crate::harness::{DATA, Guest, OK, OUT, VECTORS};

const ID: ConnectionId = ConnectionId(9);
const FD: u64 = 6;
const NON_BLOCKING: u64 = 4;
const AGAIN: Step = Return(6);
const CONNECTION_RESET: Step = Return(15);
const BROKEN_PIPE: Step = Return(64);
const NOT_CAPABLE: Step = Return(76);

fn connected(flags: u64) -> Guest {
    let mut guest = Guest::new();
    assert_eq!(guest.ask("sock_accept", &[3, flags]), Err(Pause));
    guest.turn(0, &[Opened(ID)]);
    assert_eq!(guest.ask("sock_accept", &[3, flags]), Ok(FD));
    guest
}

#[test]
fn a_half_closed_client_gets_its_answer_in_one_output() {
    let mut guest = connected(0);
    assert_eq!(guest.read(FD, 9), Err(Pause));
    guest.turn(0, &[Received(ID, "hel".into()), Received(ID, "lo".into()), Finished(ID)]);
    assert_eq!([4, 4, 4].map(|length| guest.read(FD, length).unwrap()), ["hell", "o", ""]);
    assert_eq!([guest.write(FD, "by"), guest.write(FD, "e")], [Ok(2), Ok(1)]);
    assert_eq!([guest.call("sock_shutdown", &[FD, 2]), guest.call("fd_close", &[FD])], [OK; 2]);
    assert_eq!(
        guest.outputs(),
        [Output::Send(ID, "bye".into()), Output::Finish(ID), Output::Close(ID)]
    );
}

#[test]
fn a_blocking_write_continues_where_the_window_ended() {
    let mut guest = connected(0);
    let text = "x".repeat(WINDOW_BYTES) + "end";
    assert_eq!(guest.write(FD, &text), Err(Pause));
    assert_eq!(
        guest.turn(0, &[Room(ID, 100)]),
        [Output::Send(ID, "x".repeat(WINDOW_BYTES).into())]
    );
    assert_eq!(guest.write(FD, &text), Ok(text.len() as u64));
    assert_eq!(guest.outputs(), [Output::Send(ID, "end".into())]);
}

#[test]
fn a_non_blocking_socket_reports_what_it_cannot_do() {
    let mut guest = connected(NON_BLOCKING);
    assert_eq!(guest.write(FD, &"x".repeat(WINDOW_BYTES + 1)), Ok(WINDOW_BYTES as u64));
    guest.turn(0, &[]);
    assert_eq!((guest.read(FD, 1), guest.write(FD, "x")), (Err(AGAIN), Err(AGAIN)));
    guest.turn(0, &[Reset(ID)]);
    assert_eq!(
        (guest.read(FD, 1), guest.write(FD, "x")),
        (Err(CONNECTION_RESET), Err(BROKEN_PIPE))
    );
}

#[test]
fn peeking_keeps_the_bytes_and_wait_all_waits_for_the_rest() {
    let mut guest = connected(0);
    let peek = 1;
    let wait_all = 2;
    let receive =
        |guest: &mut Guest, flags| guest.call("sock_recv", &[FD, VECTORS, 2, flags, OUT, OUT + 8]);
    guest.vectors(4);
    guest.turn(0, &[Received(ID, "abc".into())]);
    assert_eq!(
        (receive(&mut guest, peek), guest.text(DATA, guest.number(OUT))),
        (OK, "abc".into())
    );
    assert_eq!(receive(&mut guest, wait_all), Pause);
    guest.turn(0, &[Received(ID, "de".into())]);
    assert_eq!(
        (receive(&mut guest, wait_all), guest.text(DATA, guest.number(OUT))),
        (OK, "abcd".into())
    );
}

#[test]
fn waiting_on_descriptor_4_dials_once() {
    let mut guest = Guest::new();
    assert_eq!(guest.poll(4, 100), Err(Pause));
    assert_eq!(guest.turn(0, &[]), [Output::Dial]);
    assert_eq!(guest.poll(4, 100), Err(Pause));
    assert_eq!(guest.turn(0, &[Dialled(ID)]), []);
    assert_eq!((guest.poll(4, 100), guest.ask("sock_accept", &[4, 0])), (Ok(vec![4]), Ok(FD)));
    assert_eq!(guest.outputs(), []);
}

#[test]
fn a_guest_without_an_upstream_cannot_dial() {
    let mut guest = Guest::with(Setup::default());
    assert_eq!(
        (guest.poll(4, 100), guest.ask("sock_accept", &[4, 0])),
        (Ok(vec![4]), Err(NOT_CAPABLE))
    );
    assert_eq!(guest.outputs(), []);
}

#[test]
fn clients_beyond_the_backlog_are_closed() {
    let mut guest = Guest::new();
    guest.turn(0, &(0..=4096).map(|id| Opened(ConnectionId(id))).collect::<Vec<_>>());
    assert_eq!(guest.outputs(), [Output::Close(ConnectionId(4096))]);
}
