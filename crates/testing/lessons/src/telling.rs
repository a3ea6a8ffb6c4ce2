//! A finished run. Its text and its page are made from the same lines, so they cannot differ.

use serde_json::json;

use crate::story::{GAP, HOP, Line, LineKind, Story, Verdict};
use crate::{Rule, Variant, words};

/// The run of a lesson, and the verdict of its check.
pub struct Telling {
    /// The lesson's name and question.
    pub title: String,
    rule: Option<Rule>,
    variant: Variant,
    story: Story,
    verdict: Verdict,
}

impl Telling {
    pub(crate) fn new(
        title: String,
        rule: Option<Rule>,
        variant: Variant,
        mut story: Story,
        verdict: Verdict,
    ) -> Self {
        story.finish();
        Self { title, rule, variant, story, verdict }
    }

    /// Whether the check has accepted the outcome.
    pub fn is_right(&self) -> bool {
        self.verdict.is_ok()
    }

    /// The narration.
    pub fn text(&self) -> String {
        let mut lines = vec![self.title.clone()];
        lines.extend(self.introduction());
        lines.push(String::new());
        let mut number = 0;
        for Line { kind, text, .. } in &self.story.lines {
            number += usize::from(*kind == LineKind::Step);
            lines.push(match kind {
                LineKind::Step => format!("{number}. {}", text.replace('\n', "\n   ")),
                LineKind::Rule => format!("   * {text}"),
                LineKind::Defeat => format!("   ! {text}"),
                LineKind::Event | LineKind::Table => format!("     {text}"),
            });
        }
        lines.push(String::new());
        let (Ok(found) | Err(found)) = &self.verdict;
        let label = self.label();
        let labels = [label].into_iter().chain(std::iter::repeat(""));
        let parts = found.lines().flat_map(wrap).zip(labels);
        lines.extend(parts.map(|(part, first)| format!("{first:0$} {part}", label.len())));
        lines.join("\n")
    }

    fn introduction(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(Rule { name, statement, code: (function, file), defeat }) = self.rule {
            lines.push(format!("Rule {name}: {statement}"));
            lines.push(format!("Code: {function} in {file}"));
            if self.variant == Variant::Without {
                lines.push(format!("Without it: {defeat}"));
            }
        }
        let mut texts = Vec::from_iter(lines.iter().map(String::as_str));
        texts.extend(self.story.lines.iter().map(|line| line.text.as_str()));
        texts.extend(self.story.events.iter().filter_map(|event| event["text"].as_str()));
        let explanations = words::explain(&texts);
        [lines, explanations].concat()
    }

    /// The trace for the player, in JSON lines. It has this run, which the page shows first, and
    /// then the `other` one. Each marks the first line in which they differ.
    pub fn trace(&self, other: Option<&Self>) -> String {
        let mut trace = self.events(other);
        trace.extend(other.map(|other| other.events(Some(self))));
        trace
    }

    fn events(&self, other: Option<&Self>) -> String {
        let rule = self.rule.or(other.and_then(|other| other.rule)).map(|rule| rule.name);
        let mut events = vec![json!({
            "t": 0, "e": "lesson", "about": self.introduction(), "right": self.is_right(),
            "run": rule.map(|rule| format!("{} {rule}", self.with_or_without())),
        })];
        events.extend(self.story.events.iter().cloned());
        for Line { began, at, kind, text } in &self.story.lines {
            let kind = match kind {
                LineKind::Step => "step",
                LineKind::Event => "event",
                LineKind::Rule => "rule",
                LineKind::Defeat => "defeat",
                LineKind::Table => "table",
            };
            events.push(json!({"t": at, "e": "line", "kind": kind, "text": text, "began": began}));
        }
        if let Some((at, text)) = other.and_then(|other| self.parting(other)) {
            events.push(json!({"t": at, "e": "line", "kind": "parting", "text": text}));
        }
        let (Ok(found) | Err(found)) = &self.verdict;
        let kind = if self.is_right() { "right" } else { "violation" };
        let text = format!("{} {found}", self.label());
        events.push(json!({"t": self.story.now + HOP, "e": "line", "kind": kind, "text": text}));
        events.sort_by_key(|event| event["t"].as_u64());
        events.iter().map(|event| format!("{event}\n")).collect()
    }

    fn with_or_without(&self) -> &'static str {
        if self.variant == Variant::With { "With" } else { "Without" }
    }

    /// When the runs part, and what the other one does there.
    fn parting(&self, other: &Self) -> Option<(u64, String)> {
        let [own, others] = [self, other].map(|run| {
            Vec::from_iter(run.story.lines.iter().filter(|line| line.kind != LineKind::Table))
        });
        let shared = own.iter().zip(&others).take_while(|(a, b)| a.text == b.text).count();
        let instead = others.get(shared).filter(|line| line.kind != LineKind::Step);
        let instead = instead.map_or("nothing more happens in this step.", |line| &line.text);
        let at = own.get(shared).map_or(self.story.now + HOP / 2, |line| line.began - GAP / 2);
        let word = other.with_or_without();
        let rule = self.rule.or(other.rule)?.name;
        let mut text = "The runs part here.".to_string();
        // A defeat may take effect only later.
        let next = own[shared..].iter().find(|line| line.kind != LineKind::Defeat);
        if next.is_none_or(|line| line.text != instead) {
            text += &format!(" {word} {rule}: {instead}");
        }
        (shared < own.len().max(others.len())).then_some((at, text))
    }

    fn label(&self) -> &'static str {
        if self.is_right() { "Result:" } else { "WRONG:" }
    }
}

/// Breaks a line of the verdict, so that it fits into 100 columns with its label.
fn wrap(line: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match parts.last_mut().filter(|part| part.len() + word.len() < 90) {
            Some(part) => *part += &format!(" {word}"),
            None => parts.push(word.into()),
        }
    }
    parts
}
