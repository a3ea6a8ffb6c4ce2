//! Tests of RDB files: round trips, encodings that Redis 7.0 does not write, and damaged files.
//! `scripts/dump.txt` covers the encodings that Redis 7.0 does write.

use crate::support::{Session, command_on};
use quorate_contracts::Random;
use quorate_keyspace::rdb::{self, Reader, Record};

/// Each case has an RDB record for the key `k`, a command that reads the key, and the expected
/// reply.
const ENCODINGS: [(&[u8], &str, &str); 8] = [
    (b"\x03\x01k\x02\x01a\x031.5\x01b\xfe", "ZMSCORE k a b", r#"["1.5", "inf"]"#),
    (b"\x09\x01k\x08\x01\x01f\x01\x01v?\xff", "HGETALL k", r#"["f", "v"]"#),
    (
        b"\x0a\x01k\x13\x13\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf0\0\0\xff\xff",
        "LRANGE k 0 -1",
        r#"["a", "-65536"]"#,
    ),
    (b"\x0c\x01k\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf3\xff", "ZSCORE k a", r#""2""#),
    (b"\x0e\x01k\x01\x0e\x0e\0\0\0\x0a\0\0\0\x01\0\0\xfe\xff\xff", "LRANGE k 0 -1", r#"["-1"]"#),
    (b"\x14\x01k\x0a\x0a\0\0\0\x01\0\x81a\x02\xff", "SMEMBERS k", r#"["a"]"#),
    (b"\x0f\x01k\0\0\x05\0\x01\x01g\x05\0\0\0", "XADD k 5-* f v", r#""5-1""#),
    (b"\xf4\x01\x01\0\xfd\0\0\0\x70\xf8\x05\xf9\x05\0\x01k\x01v", "EXPIRETIME k", "1879048192"),
];

/// Wraps records in an RDB file that has no checksum.
fn file_of(records: &[u8]) -> Vec<u8> {
    [b"REDIS0012", records, b"\xff", &[0; 8]].concat()
}

fn export(session: &Session) -> Vec<u8> {
    let mut file = Vec::new();
    rdb::write(&session.keyspace, &mut file).unwrap();
    file
}

/// Imports an RDB file into a new session. RESTORE must accept every payload that the reader
/// returns.
fn import(file: &[u8]) -> Result<Session, String> {
    let mut session = Session::new();
    for record in Reader::new(file) {
        match record.map_err(|error| error.to_string())? {
            Record::Library(text) => drop(session.call(&["FUNCTION".into(), "LOAD".into(), text])),
            Record::ModuleState(_) => {}
            Record::ModuleKey { module, .. } => return Err(module),
            Record::Key { db, key, deadline_ms, payload } => {
                let deadline = deadline_ms.map_or(0, |at_ms| at_ms.max(1)).to_string().into();
                session.run(&format!("SELECT {db}"));
                assert_eq!(
                    session.call(&[
                        "RESTORE".into(),
                        key,
                        deadline,
                        payload,
                        "ABSTTL".into(),
                        "REPLACE".into()
                    ]),
                    "OK"
                );
            }
        }
    }
    Ok(session)
}

fn dump_commands() -> impl Iterator<Item = Vec<Vec<u8>>> {
    include_str!("../scripts/dump.txt").lines().filter_map(command_on)
}

/// Creates a session with one key of each type and a function library.
fn sample() -> Session {
    let mut session = Session::new();
    dump_commands().for_each(|words| drop(session.call(&words)));
    session
}

#[test]
fn a_keyspace_survives_export_and_import() {
    let mut original = sample();
    for length in (0..150).chain([4095, 4096, 16377, 16378, 16379, 70_000]) {
        original.run(&format!("XADD stream * f{} \"{}\"", length % 2, "x".repeat(length)));
    }
    ["SELECT 3", "SET k v EX 100"].iter().for_each(|line| assert_eq!(original.run(line), "OK"));
    let mut copy = import(&export(&original)).unwrap();
    assert_eq!(export(&copy), export(&original));
    for line in [
        "PTTL k",
        "SELECT 0",
        "FCALL f 0",
        "XRANGE stream - +",
        "XPENDING stream g - + 9",
        "HGETALL hash",
        "ZSCAN scores 0",
    ] {
        assert_eq!(copy.run(line), original.run(line), "{line}");
    }
}

#[test]
fn encodings_of_other_versions_are_read() {
    for (record, command, expected) in ENCODINGS {
        assert_eq!(import(&file_of(record)).unwrap().run(command), expected);
    }
}

#[test]
fn import_errors_report_the_offset_and_the_cause() {
    for (file, expected) in [
        (b"*1\r\n$4\r\nPING\r\n".to_vec(), "byte 9: this is not an RDB file"),
        (
            b"REDIS0015".to_vec(),
            "byte 9: RDB version 15 is not supported, only 1 to 14 and Valkey's 80",
        ),
        (b"REDIS0010\xff12345678".to_vec(), "byte 18: the data is damaged: wrong checksum"),
        (
            file_of(b"\0\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff"),
            "byte 30, key \"k\": the data ends too early",
        ),
        (
            file_of(b"\x02\x01k\x02\x01a\x01a"),
            "byte 17, key \"k\": the data is damaged: a repeated member",
        ),
        (file_of(b"\x1c\x01k"), "byte 12, key \"k\": arrays are not supported"),
        (file_of(b"\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\0"), "ReJSON-RL"),
    ] {
        assert_eq!(import(&file).err().as_deref(), Some(expected));
    }
}

#[test]
fn every_truncation_and_every_changed_byte_is_noticed() {
    let file = export(&sample());
    let is_refused = |file: &[u8]| Reader::new(file).any(|record| record.is_err());
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(is_refused(&file[..at]) && is_refused(&changed), "byte {at}");
    }
}

#[test]
fn damaged_values_are_refused_or_stay_usable() {
    let payloads =
        dump_commands().filter(|words| words[0] == b"RESTORE").map(|words| words[3].clone());
    let mut records: Vec<_> = payloads
        .map(|payload| [&payload[..1], b"\x01k", &payload[1..payload.len() - 10]].concat())
        .collect();
    records.extend(ENCODINGS.map(|(record, ..)| record.to_vec()));
    for seed in 0..5000 {
        let mut random = Random::new(seed);
        let mut record = records[seed as usize % records.len()].clone();
        let at = random.below(record.len() as u64) as usize;
        record[at] = random.next_u64() as u8;
        if let Ok(mut session) = import(&file_of(&record)) {
            session.run("XINFO STREAM k FULL");
            assert_eq!(import(&export(&session)).err(), None, "seed {seed}");
        }
    }
}
