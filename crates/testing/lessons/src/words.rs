//! The words of the lessons that the lectures do not use. A run explains those that it contains.

/// The text that calls for an explanation, and the explanation.
const WORDS: [(&str, &str); 10] = [
    ("@", "2@1 is the log entry at index 2, from term 1."),
    ("pre-", "In a pre-vote, a pre-candidate asks whether it could win before it raises its term."),
    ("AppendEntries ", "A message gives its name, its sender's term, and then the log entries."),
    ("hint", "A hint is a follower's last entry that may still match the leader's log."),
    ("guest", "The guest is the replicated program. VM-FT replicates a whole virtual machine."),
    ("arbiter", "The arbiter offers a test-and-set, like the shared disk in VM-FT."),
    ("digest", "A digest is a hash of a replica's whole state."),
    ("barrier", "A read barrier is the round of messages in which a majority confirms the leader."),
    ("staleness", "A read's staleness is how old its answer may be."),
    ("frozen", "The map says which shard has each key. A frozen shard serves no request."),
];

pub(crate) fn explain(lines: &[&str]) -> Vec<String> {
    let used = WORDS.iter().filter(|(word, _)| lines.iter().any(|line| line.contains(word)));
    used.map(|(_, explanation)| explanation.to_string()).collect()
}
