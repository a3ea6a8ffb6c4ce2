//! The workers in `quorate top`: their totals, and the busiest few.

use quorate_cli::terminal::{Cell, Table, Tone, bytes, left, right};

use super::rates::NodeRates;

const ROWS_MAX: usize = 5;

/// Describes the workers. `answers` has the rates of those that responded.
pub(super) fn text(count: usize, mut answers: Vec<NodeRates>, colours: bool) -> String {
    answers.sort_by(|a, b| b.did.cpu_percent.total_cmp(&a.did.cpu_percent));
    let cpu = answers.iter().fold(0.0, |sum, it| sum + it.did.cpu_percent);
    let memory = bytes(answers.iter().map(|it| it.did.resident_bytes).sum());
    let summary =
        format!("{} of {count} workers answer, and use {memory} and {cpu:.0} % cpu", answers.len());
    let mut table = Table::new([left("busiest"), right("memory"), right("cpu")]);
    for NodeRates { node, did } in answers.iter().take(ROWS_MAX) {
        let cpu = format!("{:.0} %", did.cpu_percent);
        table.row([Cell::new(node, Tone::Strong), bytes(did.resident_bytes).into(), cpu.into()]);
    }
    format!("{}\n{}", Tone::Faint.paint(&summary, colours), table.text(colours))
}
