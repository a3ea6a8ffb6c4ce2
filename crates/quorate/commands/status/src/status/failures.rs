//! Reports the threads and tasks that have failed. One that is down fails `--strict`. One that has
//! been restarted is only advice.

use quorate_runtime::supervision::{FailureStatus, Restarts};
use quorate_server::NodeStatus;

use crate::Row;

/// How long a failure is shown after its restart.
const SHOWN_FOR_MS: u64 = 24 * 3_600_000;

fn all(rows: &[Row]) -> impl Iterator<Item = (&NodeStatus, &FailureStatus)> {
    let nodes = rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status);
    nodes.flat_map(|node| node.failures.iter().map(move |failure| (node, failure)))
}

/// One warning for each thread or task that is waiting for its restart.
pub(super) fn remarks(rows: &[Row]) -> impl Iterator<Item = String> {
    all(rows).filter(|(_, failure)| failure.is_down).map(|(node, failure)| {
        let FailureStatus { name, cause, .. } = failure;
        format!("n{}: `{name}` is down and will restart{}: {cause}", node.id, repeats(failure))
    })
}

/// One line for each thread or task that has recently been restarted.
pub(super) fn advice(rows: &[Row]) -> impl Iterator<Item = String> {
    all(rows).filter(|(_, failure)| !failure.is_down).filter_map(|(node, failure)| {
        let FailureStatus { name, cause, restarts, unix_ms, .. } = failure;
        let age_ms = Some(node.unix_ms.saturating_sub(*unix_ms)).filter(|it| *it < SHOWN_FOR_MS)?;
        let ago = match age_ms / 1_000 {
            seconds @ ..120 => format!("{seconds} s"),
            seconds @ ..7_200 => format!("{} min", seconds / 60),
            seconds => format!("{} h", seconds / 3_600),
        };
        let effect = if *restarts == Restarts::Node { "restarted the node" } else { "restarted" };
        let repeats = repeats(failure);
        Some(format!("n{}: `{name}` failed {ago} ago and {effect}{repeats}: {cause}", node.id))
    })
}

fn repeats(failure: &FailureStatus) -> String {
    if failure.count > 1 { format!(" ({} failures)", failure.count) } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::super::tables;
    use super::*;

    fn rows(is_down: bool, unix_ms: u64) -> [Row; 1] {
        let (name, cause) = ("log".into(), "panic: a bug".into());
        let failure =
            FailureStatus { name, cause, count: 2, is_down, unix_ms: 0, restarts: Restarts::Node };
        let status = NodeStatus { id: 3, unix_ms, failures: vec![failure], ..Default::default() };
        [Row { status: Some(status), ..Row::default() }]
    }

    #[test]
    fn a_component_fails_the_strict_status_only_while_it_is_down() {
        let warning = "n3: `log` is down and will restart (2 failures): panic: a bug".to_owned();
        assert!(tables::remarks(&rows(true, 0)).contains(&warning));
        assert!(!tables::remarks(&rows(false, 0)).iter().any(|it| it.contains("`log`")));
    }

    #[test]
    fn a_restart_is_shown_for_a_day() {
        let line = "n3: `log` failed 5 min ago and restarted the node (2 failures): panic: a bug";
        assert!(tables::text(&rows(false, 300_000), false).contains(line));
        assert!(!tables::text(&rows(false, SHOWN_FOR_MS), false).contains("`log`"));
    }
}
