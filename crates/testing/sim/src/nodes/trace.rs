//! Traces of simulation runs. Every run computes a hash of its events, so that two runs can be
//! compared. A run can also record the events themselves, which you can read or replay in a viewer
//! (`docs/testing/trace.md`).

use std::fmt;

use quorate_contracts::{EntryId, LogIndex, NodeId, Term, Time, WriteMark};
use quorate_raft::RoleName;
use serde::Serializer;
use serde_json::{Value, json};

/// A hash of everything that happened, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceHash(u64);

impl Default for TraceHash {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl TraceHash {
    /// Mixes in another run's hash.
    pub fn combine(&mut self, other: Self) {
        self.mix(other.0);
    }

    /// Mixes in a number.
    pub fn mix(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }
}

/// Formats the hash as sixteen hexadecimal digits.
impl fmt::Display for TraceHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A timestamped trace event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TraceEvent {
    /// The true time of the event.
    pub at: Time,
    /// The event.
    pub what: TraceEventKind,
}

/// The content of a trace event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TraceEventKind {
    /// A server's state changed.
    State(NodeState),
    /// A server submitted a record to its disk.
    Wrote {
        /// The server.
        node: NodeId,
        /// The record's write mark.
        mark: WriteMark,
        /// The index from which entries were removed, if any.
        truncated: Option<LogIndex>,
        /// The entries that were appended.
        entries: Vec<EntryId>,
    },
    /// Everything up to a mark is durable.
    Durable {
        /// The server.
        node: NodeId,
        /// The highest durable mark.
        mark: WriteMark,
    },
    /// A message was sent.
    Sent {
        /// The message's sequence number in the run.
        message: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// A summary that uses the paper's message names: `AppendEntries term 3 after 16@3 +1 commit 15`.
        about: String,
        /// The delivery times. A lost message has none, and a duplicated message has two.
        arrives: Vec<Time>,
    },
    /// A message arrived at a server that is up.
    Arrived {
        /// The message's sequence number in the run.
        message: u64,
        /// The receiver.
        to: NodeId,
    },
    /// A server crashed.
    Crashed {
        /// The server.
        node: NodeId,
        /// Whether the other servers see this server's connections close.
        noticed: bool,
    },
    /// A server restarted from its disk.
    Restarted {
        /// The server.
        node: NodeId,
    },
    /// A server was paused (SIGSTOP).
    Stopped {
        /// The server.
        node: NodeId,
        /// The end of the pause.
        until: Time,
    },
    /// One direction of a link was cut or restored.
    Link {
        /// The sender's end.
        from: NodeId,
        /// The receiver's end.
        to: NodeId,
        /// Whether the link is cut.
        cut: bool,
    },
    /// All links work again.
    Healed,
    /// An annotation from the scenario, such as a client write or the end of faults.
    Note {
        /// The server involved, if any.
        node: Option<NodeId>,
        /// The annotation.
        text: String,
    },
    /// A property was violated, which ends the run.
    Violated {
        /// A description of the violation.
        text: String,
    },
    /// The run has ended without a violation, but a check could not be decided.
    Undecided {
        /// The check, and why it is undecided.
        text: String,
    },
}

/// A server's role in its protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeRole {
    /// A role in Raft.
    Raft(RoleName),
    /// The name of a role in another protocol.
    Other(&'static str),
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(role) => write!(f, "{role:?}"),
            Self::Other(name) => f.write_str(name),
        }
    }
}

/// A server's observable state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeState {
    /// The server's id.
    pub node: NodeId,
    /// The server's role.
    pub role: NodeRole,
    /// The current term.
    pub term: Term,
    /// The candidate that the server voted for in this term.
    pub voted_for: Option<NodeId>,
    /// The current leader, if the server knows it.
    pub leader: Option<NodeId>,
    /// The entry just before the start of the log.
    pub base: EntryId,
    /// The last entry in the log.
    pub last: EntryId,
    /// The highest index known to be committed.
    pub commit: LogIndex,
    /// The highest applied index.
    pub applied: LogIndex,
    /// The highest durable index.
    pub durable: LogIndex,
    /// A hash of the server's state.
    pub digest: u64,
}

impl TraceEventKind {
    /// Whether the event belongs in a short report, which lists state changes and faults. Messages
    /// and disk events appear only in the trace file.
    pub fn is_headline(&self) -> bool {
        !matches!(
            self,
            Self::Sent { .. } | Self::Arrived { .. } | Self::Wrote { .. } | Self::Durable { .. }
        )
    }

    fn node(&self) -> Option<NodeId> {
        match self {
            Self::State(NodeState { node, .. })
            | Self::Wrote { node, .. }
            | Self::Durable { node, .. }
            | Self::Sent { from: node, .. }
            | Self::Arrived { to: node, .. }
            | Self::Crashed { node, .. }
            | Self::Restarted { node }
            | Self::Stopped { node, .. }
            | Self::Link { from: node, .. } => Some(*node),
            Self::Note { node, .. } => *node,
            Self::Healed | Self::Violated { .. } | Self::Undecided { .. } => None,
        }
    }
}

impl TraceEvent {
    /// Formats the event as a JSON object for one line of a trace file. `docs/testing/trace.md` lists the
    /// fields of each kind of event.
    pub fn to_json(&self) -> String {
        let (event, fields) = self.what.to_fields();
        let node = self.what.node().map(|node| node.0);
        let common = [("t", json!(self.at.as_nanos())), ("e", json!(event)), ("n", json!(node))];
        let present = common.into_iter().chain(fields).filter(|(_, value)| !value.is_null());
        let mut line = Vec::new();
        serde_json::Serializer::new(&mut line).collect_map(present).expect("the keys are strings");
        String::from_utf8(line).expect("JSON is UTF-8")
    }
}

/// The fields of a JSON object, in order. Those that are null are left out.
type Fields = Vec<(&'static str, Value)>;

impl TraceEventKind {
    /// Returns the event's name in a trace file, and its fields other than the time and the server.
    fn to_fields(&self) -> (&'static str, Fields) {
        match self {
            Self::State(state) => ("state", state.to_fields()),
            Self::Wrote { mark, truncated, entries, .. } => {
                let truncated = ("truncated", json!(truncated.map(|index| index.0)));
                let entries = ("entries", entries.iter().map(entry_to_json).collect());
                ("wrote", vec![("mark", json!(mark.0)), truncated, entries])
            }
            Self::Durable { mark, .. } => ("durable", vec![("mark", json!(mark.0))]),
            Self::Sent { message, to, about, arrives, .. } => {
                let to = ("to", json!(to.0));
                let id = ("id", json!(message));
                let arrives = ("arrives", arrives.iter().map(|at| at.as_nanos()).collect());
                ("sent", vec![to, id, ("about", json!(about)), arrives])
            }
            Self::Arrived { message, .. } => ("arrived", vec![("id", json!(message))]),
            Self::Crashed { noticed, .. } => ("crashed", vec![("noticed", json!(noticed))]),
            Self::Restarted { .. } => ("restarted", vec![]),
            Self::Stopped { until, .. } => ("stopped", vec![("until", json!(until.as_nanos()))]),
            Self::Link { to, cut: true, .. } => ("cut", vec![("to", json!(to.0))]),
            Self::Link { to, cut: false, .. } => ("joined", vec![("to", json!(to.0))]),
            Self::Healed => ("healed", vec![]),
            Self::Note { text, .. } => ("said", vec![("text", json!(text))]),
            Self::Violated { text } => ("violated", vec![("text", json!(text))]),
            Self::Undecided { text } => ("undecided", vec![("text", json!(text))]),
        }
    }
}

impl NodeState {
    fn to_fields(self) -> Fields {
        vec![
            ("role", json!(self.role.to_string())),
            ("term", json!(self.term.0)),
            ("vote", json!(self.voted_for.map(|node| node.0))),
            ("leader", json!(self.leader.map(|node| node.0))),
            ("base", entry_to_json(&self.base)),
            ("last", entry_to_json(&self.last)),
            ("commit", json!(self.commit.0)),
            ("applied", json!(self.applied.0)),
            ("durable", json!(self.durable.0)),
            // The digest is a string, because JavaScript numbers cannot hold 64 bits exactly.
            ("digest", json!(format!("{:016x}", self.digest))),
        ]
    }
}

fn entry_to_json(id: &EntryId) -> Value {
    json!([id.index.0, id.term.0])
}

/// Formats the state as in `leader term 3, last 17@3, commit 16, applied 16`.
impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, term, last, commit, applied, digest, .. } = self;
        write!(f, "{role} term {term}, last {last}, commit {commit}, applied {applied}")?;
        write!(f, ", digest {digest:016x}")
    }
}

/// Formats `entries` as a range such as `17@3..19@3`.
fn range(f: &mut fmt::Formatter<'_>, entries: &[EntryId]) -> fmt::Result {
    match entries {
        [] => f.write_str("no entries"),
        [only] => write!(f, "{only}"),
        [first, .., last] => write!(f, "{first}..{last}"),
    }
}

impl fmt::Display for TraceEventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State(state) => write!(f, "{state}"),
            Self::Wrote { mark, truncated, entries, .. } => {
                write!(f, "writes {mark}: ")?;
                if let Some(index) = truncated {
                    write!(f, "truncate {index}, ")?;
                }
                range(f, entries)
            }
            Self::Durable { mark, .. } => write!(f, "durable up to {mark}"),
            Self::Sent { message, to, about, arrives, .. } => {
                let fate = match arrives.len() {
                    0 => " (lost)",
                    1 => "",
                    _ => " (twice)",
                };
                write!(f, "→ {to} #{message} {about}{fate}")
            }
            Self::Arrived { message, .. } => write!(f, "← #{message}"),
            Self::Crashed { noticed: true, .. } => f.write_str("crashes; its connections close"),
            Self::Crashed { noticed: false, .. } => f.write_str("crashes silently"),
            Self::Restarted { .. } => f.write_str("restarts"),
            Self::Stopped { until, .. } => write!(f, "is stopped until {until}"),
            Self::Link { to, cut: true, .. } => write!(f, "no longer reaches {to}"),
            Self::Link { to, cut: false, .. } => write!(f, "reaches {to} again"),
            Self::Healed => f.write_str("all links work again"),
            Self::Note { text, .. } => f.write_str(text),
            Self::Violated { text } => write!(f, "VIOLATED {text}"),
            Self::Undecided { text } => write!(f, "UNDECIDED {text}"),
        }
    }
}

/// Formats the event as in `12.418003 n2  Leader term 3, ...`.
impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.what.node().map(|node| node.to_string()).unwrap_or_default();
        write!(f, "{:>12} {node:<3} {}", self.at.to_string(), self.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(what: TraceEventKind) -> TraceEvent {
        TraceEvent { at: Time::from_millis(12_418), what }
    }

    #[test]
    fn a_trace_event_serializes_to_one_line_of_json() {
        let id = |index, term| EntryId::new(LogIndex(index), Term(term));
        let wrote = TraceEventKind::Wrote {
            node: NodeId(2),
            mark: WriteMark(9),
            truncated: Some(LogIndex(17)),
            entries: vec![id(17, 3), id(18, 3)],
        };
        assert_eq!(
            event(wrote).to_json(),
            r#"{"t":12418000000,"e":"wrote","n":2,"mark":9,"truncated":17,"entries":[[17,3],[18,3]]}"#
        );
        let note = TraceEventKind::Note { node: None, text: "a \"quote\"\n".into() };
        assert_eq!(event(note).to_json(), r#"{"t":12418000000,"e":"said","text":"a \"quote\"\n"}"#);
    }

    #[test]
    fn a_displayed_trace_event_starts_with_the_time_and_the_server() {
        let crashed = TraceEventKind::Crashed { node: NodeId(3), noticed: true };
        assert_eq!(event(crashed).to_string(), "   12.418000 n3  crashes; its connections close");
    }
}
