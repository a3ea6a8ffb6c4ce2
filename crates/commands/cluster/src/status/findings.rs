//! The verdict and the findings with which `quorate status` begins.

use quorate_cli::terminal::{Tone, counted, printable};
use quorate_server::health::{Finding, Health, Severity};

/// The most findings to show, unless all workers are listed.
const FINDINGS_MAX: usize = 20;

pub(super) fn text(health: &Health, shows_all: bool, colours: bool) -> String {
    let mut text = verdict(health, colours);
    let shown = if shows_all { usize::MAX } else { FINDINGS_MAX };
    if !health.findings.is_empty() {
        text += "\n";
    }
    for Finding { name, severity, cause, next, .. } in health.findings.iter().take(shown) {
        let severity = tone(*severity).paint(&format!("{severity:7}"), colours);
        text +=
            &format!("\n{severity}  {} [{name}]\n{:9}{}", printable(cause), "", printable(next));
    }
    if let more @ 1.. = health.findings.len().saturating_sub(shown) {
        text += &format!("\nand {more} more; --workers shows them all");
    }
    text
}

fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Error => Tone::Bad,
        Severity::Warning => Tone::Warning,
        Severity::Advice => Tone::Faint,
    }
}

fn verdict(health: &Health, colours: bool) -> String {
    let counts = [Severity::Error, Severity::Warning].into_iter().filter_map(|severity| {
        let count = health.findings.iter().filter(|it| it.severity == severity).count();
        (count > 0).then(|| counted(count as u64, &severity.to_string()))
    });
    let state = match health.problems().next() {
        Some(worst) => tone(worst.severity).paint(&Vec::from_iter(counts).join(", "), colours),
        None => Tone::Good.paint("Healthy", colours),
    };
    match &health.tolerance {
        Some(tolerance) => format!("{state}. {}", printable(tolerance.to_string())),
        None => format!("{state}, of the nodes that were asked. --strict asks all."),
    }
}
