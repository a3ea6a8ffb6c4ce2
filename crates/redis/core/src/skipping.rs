//! Shows the commands of a log entry to an operator, and removes commands from it. This repairs a log whose
//! replay crashes or hangs every replica.
//!
//! A removed operation is replaced by a `WATCH` of no keys, which does nothing. The batch keeps its
//! number, so the session's later batches still run, and the other operations keep their numbers.

use quorate_contracts::{Malformed, WireReader};

use crate::entry::{Entry, Operation};

/// A longer argument is shortened.
const ARGUMENT_BYTES_MAX: usize = 60;
/// Further arguments of a command are only counted.
const ARGUMENTS_MAX: usize = 8;

/// An entry in printable ASCII.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryText {
    /// When the head created the entry, in milliseconds since 1970.
    pub unix_ms: i64,
    /// What the entry does.
    pub summary: String,
    /// The operations of a batch. A transaction is one operation.
    pub operations: Vec<String>,
}

/// Why nothing was removed from an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotSkipped {
    /// The entry cannot be decoded.
    Malformed(Malformed),
    /// The entry has only this many operations.
    NoSuchOperation(usize),
}

/// An operation of a batch.
struct Span {
    /// Where the operation begins and ends in the entry.
    bytes: std::ops::Range<usize>,
    text: String,
}

/// Describes an entry, given without its proposal's header.
pub fn describe_entry(entry: &[u8]) -> Result<EntryText, Malformed> {
    let (stamp, decoded) = Entry::decode(entry)?;
    let summary = match decoded {
        Entry::Open { node, .. } => format!("opens a session of {node}"),
        Entry::Close { node, .. } => format!("closes a session of {node}"),
        Entry::Upgrade(dialect) => format!("enables the dialect {dialect:?}"),
        Entry::SetPolicy { policy, .. } => format!("sets the policy {}", policy.escape_debug()),
        Entry::Transition(transition) => format!("changes the shard's phase: {transition:?}"),
        Entry::Expire => "expires keys".into(),
        Entry::Batch(batch) => format!("batch {} of {}", batch.number, batch.node),
    };
    let operations = spans(entry)?.into_iter().map(|span| span.text).collect();
    Ok(EntryText { unix_ms: stamp.now_ms, summary, operations })
}

/// Returns the entry without one operation, counted from 1, or without any of its operations.
pub fn skip_operations(entry: &[u8], only: Option<usize>) -> Result<Vec<u8>, NotSkipped> {
    let spans = spans(entry).map_err(NotSkipped::Malformed)?;
    if !(1..=spans.len()).contains(&only.unwrap_or(1)) {
        return Err(NotSkipped::NoSuchOperation(spans.len()));
    }
    let mut changed = Vec::new();
    let mut copied = 0;
    for (_, span) in (1..).zip(spans).filter(|(number, _)| only.is_none_or(|it| it == *number)) {
        changed.extend_from_slice(&entry[copied..span.bytes.start]);
        Operation::Watch.encode(&[], &mut changed);
        copied = span.bytes.end;
    }
    changed.extend_from_slice(&entry[copied..]);
    Ok(changed)
}

fn spans(entry: &[u8]) -> Result<Vec<Span>, Malformed> {
    let (_, Entry::Batch(batch)) = Entry::decode(entry)? else { return Ok(Vec::new()) };
    let mut input = WireReader::from_slice(batch.operations);
    let position = |input: &WireReader<'_>| entry.len() - input.clone().rest().len();
    let mut spans = Vec::new();
    let mut strings = Vec::new();
    while !input.is_empty() {
        let start = position(&input);
        let text = match Operation::decode(&mut input, &mut strings)? {
            Operation::Origin | Operation::Relay => continue,
            Operation::Multi => describe_transaction(&mut input)?,
            Operation::Command => printable(&strings),
            Operation::Watch if strings.is_empty() => "(skipped)".into(),
            Operation::Stage => "(a piece of a large request)".into(),
            Operation::Staged => {
                format!("(staged) {}", printable(strings.get(1..).unwrap_or_default()))
            }
            Operation::Tagged => format!("QUORATE ONCE {}", printable(&strings)),
            other => format!("({other:?}) {}", printable(&strings)),
        };
        spans.push(Span { bytes: start..position(&input), text });
    }
    Ok(spans)
}

fn describe_transaction(input: &mut WireReader<'_>) -> Result<String, Malformed> {
    let mut text = String::from("MULTI; ");
    let mut strings = Vec::new();
    while Operation::decode(input, &mut strings)? != Operation::Exec {
        text += &format!("{}; ", printable(&strings));
    }
    Ok(text + "EXEC")
}

fn printable(strings: &[&[u8]]) -> String {
    let word = |string: &&[u8]| match string.split_at_checked(ARGUMENT_BYTES_MAX) {
        Some((start, [_, ..])) => {
            format!("\"{}\"... ({} bytes)", start.escape_ascii(), string.len())
        }
        _ if string.is_empty() || string.contains(&b' ') => {
            format!("\"{}\"", string.escape_ascii())
        }
        _ => string.escape_ascii().to_string(),
    };
    let mut words: Vec<String> = strings.iter().take(ARGUMENTS_MAX).map(word).collect();
    if strings.len() > ARGUMENTS_MAX {
        words.push(format!("... ({} more)", strings.len() - ARGUMENTS_MAX));
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, NodeId, StateMachine, WireWriter};

    use super::*;
    use crate::entry::{Addresses, Batch, Origin, SessionId};
    use crate::{Applied, Store};

    fn encode(entry: &Entry<'_>) -> Vec<u8> {
        let mut out = WireWriter::default();
        entry.encode(&mut out);
        out.finish().to_vec()
    }

    fn open() -> Vec<u8> {
        let node = NodeId(2);
        let session = SessionId(7);
        let replaces = SessionId(0);
        encode(&Entry::Open { node, session, replaces, addresses: Addresses::default() })
    }

    /// A batch that increments `n` by 1, by 10 and 100 in a transaction, and by 1,000.
    fn batch(number: u64) -> Vec<u8> {
        let operations = &mut Vec::new();
        Origin { user: "default", ..Origin::default() }.encode(operations);
        Operation::Command.encode(&[b"INCRBY", b"n", b"1"], operations);
        Operation::Multi.encode(&[], operations);
        Operation::Command.encode(&[b"INCRBY", b"n", b"10"], operations);
        Operation::Command.encode(&[b"INCRBY", b"n", b"100"], operations);
        Operation::Exec.encode(&[], operations);
        Operation::Command.encode(&[b"INCRBY", b"n", b"1000"], operations);
        let node = NodeId(2);
        let session = SessionId(7);
        let touches_any = true;
        let key_hashes = &[][..];
        encode(&Entry::Batch(Batch { node, session, number, touches_any, key_hashes, operations }))
    }

    #[test]
    fn the_rest_of_a_batch_and_the_next_batch_still_run() {
        for (only, sum) in [(Some(1), 2_221), (Some(2), 2_112), (Some(3), 1_222), (None, 1_111)] {
            let mut store = Store::default();
            let mut apply = |entry: &[u8]| store.apply(LogIndex(1), entry, &mut Vec::new());
            apply(&open());
            apply(&skip_operations(&batch(0), only).unwrap());
            let Applied::Batch(results) = apply(&batch(1)) else { panic!("the batch was skipped") };
            assert!(results.replies.ends_with(format!(":{sum}\r\n").as_bytes()), "{only:?}");
        }
    }

    #[test]
    fn operations_keep_their_numbers() {
        let once = skip_operations(&batch(0), Some(1)).unwrap();
        assert_eq!(skip_operations(&once, Some(1)).as_ref(), Ok(&once));
        let operations = ["(skipped)", "MULTI; INCRBY n 10; INCRBY n 100; EXEC", "INCRBY n 1000"];
        assert_eq!(describe_entry(&once).unwrap().operations, operations);
        for number in [0, 4] {
            assert_eq!(skip_operations(&once, Some(number)), Err(NotSkipped::NoSuchOperation(3)));
        }
        assert_eq!(skip_operations(&open(), None), Err(NotSkipped::NoSuchOperation(0)));
    }

    #[test]
    fn arguments_are_printable_and_short() {
        let mut strings: Vec<&[u8]> = vec![b"SET", b"\x1b[2J\xff", b"a b", &[b'x'; 61]];
        strings.extend([&b"k"[..]; 6]);
        let long = "x".repeat(60);
        let expected =
            format!(r#"SET \x1b[2J\xff "a b" "{long}"... (61 bytes) k k k k ... (2 more)"#);
        assert_eq!(printable(&strings), expected);
    }
}
