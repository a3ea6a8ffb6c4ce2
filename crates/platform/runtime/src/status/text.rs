//! Sizes, durations and lists of nodes, as operators read them.

use quorate_contracts::NodeId;

/// Formats a byte count with a binary unit, such as `1.5 K` or `20 M`.
pub fn bytes(count: u64) -> String {
    let units = ["B", "K", "M", "G", "T", "P"];
    let at = (count.max(1).ilog2() / 10) as usize;
    let value = count as f64 / (1_u64 << (10 * at)) as f64;
    let decimals = usize::from(at > 0 && value < 9.95);
    format!("{value:.decimals$} {}", units[at.min(units.len() - 1)])
}

/// Formats a duration using at most its two most significant units.
pub fn duration(ms: u64) -> String {
    let s = ms / 1_000;
    match s {
        0..60 => format!("{s} s"),
        60..3_600 => format!("{} min", s / 60),
        3_600..86_400 => format!("{} h {} min", s / 3_600, s / 60 % 60),
        _ => format!("{} d {} h", s / 86_400, s / 3_600 % 24),
    }
}

/// Names nodes briefly, as in `n1, n4 to n33`. The ids must be sorted.
pub fn names(ids: &[NodeId]) -> String {
    let runs = ids.chunk_by(|a, b| a.0 + 1 == b.0).flat_map(|run| match run {
        [first, _, _, .., last] => vec![format!("{first} to {last}")],
        _ => run.iter().map(NodeId::to_string).collect(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

/// The ids as plain numbers, for the fields of log lines.
pub fn numbers(ids: &[NodeId]) -> Vec<u64> {
    ids.iter().map(|id| id.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations_are_formatted_compactly() {
        let sizes = [0, 1_023, 1_024, 11 << 20, 1_500 << 20, 3 << 40].map(bytes);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 K", "11 M", "1.5 G", "3.0 T"]);
        let durations = [999, 61_000, 7_260_000, 90_000_000].map(duration);
        assert_eq!(durations, ["0 s", "1 min", "2 h 1 min", "1 d 1 h"]);
    }

    #[test]
    fn runs_of_nodes_are_shortened() {
        assert_eq!(names(&[1, 2, 3, 5, 6, 7, 8, 20].map(NodeId)), "n1, n2, n3, n5 to n8, n20");
    }
}
