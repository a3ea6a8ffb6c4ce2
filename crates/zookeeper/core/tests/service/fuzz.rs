//! Mutation fuzzing of client packets (ZK-20). The decoder and session logic must survive any input without affecting
//! other clients. Runs are deterministic: `FUZZ_ROUNDS` sets the length and `FUZZ_SEED` the seed.

use bytes::Bytes;
use quorate_contracts::{Random, StateMachine, from_hex};
use quorate_zookeeper::wire::framing::Framer;
use quorate_zookeeper::wire::{
    ConnectRequest, ConnectResponse, JuteReader, ReplyHeader, Request, opcode,
};

use crate::bench::{Bench, Client};

const CORPUS: &str = include_str!("corpus.txt");

fn from_environment(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

fn random(name: &str) -> Random {
    Random::new(from_environment("FUZZ_SEED", 1)).derive(name)
}

/// The packets in the seed corpus, each with its name.
fn corpus() -> Vec<(&'static str, Vec<u8>)> {
    let lines = CORPUS.lines().filter(|line| !line.starts_with('#'));
    let packet = |line: &'static str| {
        let (name, hex) = line.split_once(' ').expect("a name and a packet");
        (name, from_hex(hex).expect("it is hexadecimal"))
    };
    lines.map(packet).collect()
}

/// Boundary values that expose missing validation.
const EVIL: [i32; 8] = [0, -1, 1, 0x7fff_ffff, i32::MIN, 0x00ff_ffff, 1_000, 0x6765_7420];

/// Applies a random mutation to a packet.
fn mutate(packet: &mut Vec<u8>, corpus: &[(&str, Vec<u8>)], random: &mut Random) {
    for _ in 0..random.between(1, 5) {
        let at = random.below(packet.len() as u64 + 1) as usize;
        match random.below(7) {
            0 if at < packet.len() => packet[at] ^= 1 << random.below(8),
            1 if at < packet.len() => packet[at] = random.below(256) as u8,
            2 => packet.truncate(at),
            3 if at + 4 <= packet.len() => {
                let evil = EVIL[random.below(EVIL.len() as u64) as usize];
                packet[at..at + 4].copy_from_slice(&evil.to_be_bytes());
            }
            4 => {
                let (_, other) = &corpus[random.below(corpus.len() as u64) as usize];
                let from = random.below(other.len() as u64) as usize;
                packet.truncate(at);
                packet.extend_from_slice(&other[from..]);
            }
            5 => packet.insert(at, random.below(256) as u8),
            _ => packet.truncate(packet.len().saturating_sub(1)),
        }
    }
}

fn any_packet(corpus: &[(&str, Vec<u8>)], random: &mut Random) -> Vec<u8> {
    let (_, packet) = &corpus[random.below(corpus.len() as u64) as usize];
    let mut packet = packet.clone();
    if random.below(4) > 0 {
        mutate(&mut packet, corpus, random);
    }
    packet
}

/// Every packet in the corpus can be decoded, so mutations start from valid packets.
#[test]
fn every_corpus_packet_is_well_formed() {
    for (name, packet) in corpus() {
        if name.starts_with("connect") {
            assert!(ConnectRequest::decode(&packet).is_ok(), "{name}");
            continue;
        }
        let (_, request) = Request::decode(&packet).expect(name);
        let odd = matches!(request, Request::Malformed | Request::BadMulti | Request::BadFlags);
        assert!(!odd, "{name} reads as {request:?}");
    }
}

/// ZK-20: no input makes a client or server decoder panic.
#[test]
fn decoders_do_not_panic_on_fuzzed_packets() {
    let corpus = corpus();
    let mut random = random("decoders");
    for _ in 0..from_environment("FUZZ_ROUNDS", 20_000) {
        let packet = any_packet(&corpus, &mut random);
        let _ = Request::decode(&packet);
        let _ = ConnectRequest::decode(&packet);
        let _ = ConnectResponse::decode(&packet);
        let _ = ReplyHeader::decode(&mut JuteReader::new(&packet));
        let mut input = bytes::BytesMut::from(&packet[..]);
        let mut framer = Framer::new(1_000);
        while let Ok(Some(_)) = framer.next(&mut input) {}
    }
}

/// A misbehaving client that reconnects occasionally.
struct Hostile {
    client: Client,
    joined: bool,
}

/// ZK-20: misbehaving clients send arbitrary packets, disconnect and reconnect. No server panics,
/// all trees stay identical, and a well-behaved client is served throughout.
#[test]
fn sessions_survive_fuzzed_packets() {
    let corpus = corpus();
    let mut random = random("sessions");
    let rounds = from_environment("FUZZ_ROUNDS", 20_000) / 1_000;
    for round in 0..rounds.max(1) {
        storm(round, &corpus, &mut random);
    }
}

fn storm(round: u64, corpus: &[(&str, Vec<u8>)], random: &mut Random) {
    let mut bench = Bench::configured(2, |config| config.reconfig_enabled = true);
    bench.members(&[1, 2], &[]);
    let (good, _) = bench.client(1);
    let mut hostile: Vec<Hostile> = Vec::new();
    for step in 0..1_000 {
        act(&mut bench, &mut hostile, corpus, random);
        if step % 50 == 0 {
            bench.run_until_idle();
            bench.pass(250);
            let xid = step / 50 + 1;
            bench.ask(good, xid, opcode::WHO_AM_I, |_| {});
            bench.run_until_idle();
            let transcript = bench.transcript(good);
            assert_eq!(transcript, [format!("{xid} ok")], "round {round}, step {step}");
        }
    }
    bench.run_until_idle();
    assert_eq!(bench.tree(0).digest(), bench.tree(1).digest(), "round {round}");
}

fn act(
    bench: &mut Bench,
    hostile: &mut Vec<Hostile>,
    corpus: &[(&str, Vec<u8>)],
    random: &mut Random,
) {
    hostile.retain(|known| !bench.is_closed(known.client));
    if hostile.len() < 4 {
        let client = bench.open(random.below(2) as usize);
        hostile.push(Hostile { client, joined: false });
        return;
    }
    let nth = random.below(hostile.len() as u64) as usize;
    let Hostile { client, joined } = &mut hostile[nth];
    match random.below(20) {
        0 => bench.run_until_idle(),
        1 => {
            bench.hang_up(*client);
            hostile.remove(nth);
        }
        2 => bench.end_reconfig(),
        3 if !bench.barriers.is_empty() => bench.end_barrier(random.below(2) == 0),
        // Most sessions start with a valid handshake, so that later packets reach deeper code.
        _ if !*joined && random.below(4) > 0 => {
            bench.send(*client, corpus[0].1.clone());
            bench.run_until_idle();
            *joined = true;
        }
        _ => {
            *joined = true;
            bench.send(*client, Bytes::from(any_packet(corpus, random)));
        }
    }
}
