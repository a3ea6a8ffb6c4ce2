//! What a run records: lines of narration, and the events of its picture (`docs/testing/trace.md`).
//!
//! A story has its own time, in which every message takes one hop. Simulated time would squeeze
//! the messages into a corner of the picture, and fill the rest with a timeout.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_sim::{TraceEvent, TraceEventKind};
use serde_json::{Value, json};

/// What the check has found: `Ok` for the right outcome.
pub(crate) type Verdict = Result<String, String>;

/// The story's time for a line, a message, and a message with a label, in nanoseconds.
const LINE: u64 = 100_000;
const HOP: u64 = 1_000_000;
const LABELLED_HOP: u64 = 3 * HOP;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LineKind {
    /// What the schedule does next.
    Step,
    Event,
    /// What the lesson does to defeat its rule.
    Defeat,
    /// A row of a table or a plot. The player has its own.
    Table,
}

pub(crate) struct Line {
    /// When its message was sent, or else the same as `at`.
    pub(crate) began: u64,
    pub(crate) at: u64,
    pub(crate) kind: LineKind,
    pub(crate) text: String,
}

#[derive(Default)]
pub(crate) struct Story {
    pub(crate) lines: Vec<Line>,
    pub(crate) events: Vec<Value>,
    pub(crate) now: u64,
    /// Leaves out the lines of events and the messages of clients, for example during the set-up.
    pub(crate) is_quiet: bool,
    lanes: Vec<(NodeId, String)>,
    values: BTreeMap<NodeId, String>,
    /// The event of each message, by its number in the run.
    sent: BTreeMap<u64, usize>,
    /// The last message of each kind on each link.
    repeated: BTreeMap<(NodeId, NodeId, String), String>,
    /// The length of the simulator's trace that the picture already has.
    followed: usize,
    /// The number of a line from `act`, with its subjects and the rest.
    action: (usize, Vec<String>, String),
}

impl Story {
    /// Adds a server or a client to the picture. Servers come first, and have lower ids.
    pub(crate) fn lane(&mut self, id: NodeId, name: impl ToString) {
        if !self.has_lane(id) {
            self.lanes.push((id, name.to_string()));
            self.draw(json!({"e": "lane", "n": id.0, "name": name.to_string()}));
        }
    }

    pub(crate) fn name(&self, id: NodeId) -> &str {
        self.lanes.iter().find(|(lane, _)| *lane == id).map_or("?", |(_, name)| name)
    }

    fn has_lane(&self, id: NodeId) -> bool {
        self.lanes.iter().any(|(lane, _)| *lane == id)
    }

    pub(crate) fn step(&mut self, caption: impl ToString) {
        self.is_quiet = false;
        self.now += HOP / 2;
        self.add(LineKind::Step, caption);
    }

    pub(crate) fn say(&mut self, text: impl ToString) {
        if !self.is_quiet {
            self.add(LineKind::Event, text);
        }
    }

    /// Says that a lane does something. Consecutive equal actions share a line: `n2, n3 vote for n1`.
    pub(crate) fn act(&mut self, id: NodeId, verb: &str, rest: &str) {
        if self.is_quiet {
            return;
        }
        let (name, plural) = (self.name(id).to_string(), format!("{verb} {rest}"));
        let (line, subjects, last) = &mut self.action;
        if *line == self.lines.len() && *last == plural && !subjects.contains(&name) {
            subjects.push(name);
            self.lines[*line - 1].text = format!("{} {}", subjects.join(", "), plural.trim_end());
        } else {
            let ending = if verb.ends_with("sh") { "es" } else { "s" };
            self.say(format!("{name} {verb}{ending} {rest}").trim_end());
            self.action = (self.lines.len(), vec![name], plural);
        }
    }

    /// Says how the rule is defeated, at most once in a step, and never with the same words again.
    pub(crate) fn defeat(&mut self, text: impl ToString) {
        let text = text.to_string();
        let mut step = self.lines.iter().rev().take_while(|line| line.kind != LineKind::Step);
        let is_new = self.lines.iter().all(|line| line.text != text);
        if is_new && step.all(|line| line.kind != LineKind::Defeat) {
            self.add(LineKind::Defeat, text);
        }
    }

    pub(crate) fn add(&mut self, kind: LineKind, text: impl ToString) {
        self.now += LINE;
        self.lines.push(Line { began: self.now, at: self.now, kind, text: text.to_string() });
    }

    /// Sets what a lane holds from here on, such as its log or its value.
    pub(crate) fn show(&mut self, id: NodeId, value: impl ToString) {
        let value = value.to_string();
        if self.values.insert(id, value.clone()).as_ref() != Some(&value) {
            self.draw(json!({"e": "value", "n": id.0, "text": value}));
        }
    }

    /// Prints what each lane holds.
    pub(crate) fn table(&mut self) {
        let width = self.values.keys().map(|id| self.name(*id).len()).max().unwrap_or(0);
        let row = |(id, name): &(_, _)| Some(format!("| {name:width$}  {}", self.values.get(id)?));
        let rows: Vec<_> = self.lanes.iter().filter_map(row).collect();
        rows.into_iter().for_each(|row| self.add(LineKind::Table, row));
    }

    /// Narrates and draws a message that arrives.
    pub(crate) fn message(&mut self, from: NodeId, to: NodeId, text: impl ToString) {
        self.narrate_message(from, to, &text.to_string(), true);
    }

    pub(crate) fn lost_message(&mut self, from: NodeId, to: NodeId, text: impl ToString) {
        self.narrate_message(from, to, &text.to_string(), false);
    }

    pub(crate) fn narrate_message(&mut self, from: NodeId, to: NodeId, text: &str, arrives: bool) {
        if !self.is_quiet {
            let began = self.now + LINE / 2;
            self.now += LINE;
            self.arrow(from, to, text, arrives);
            let fate = if arrives { "" } else { "  (lost)" };
            self.say(format!("{} → {}: {text}{fate}", self.name(from), self.name(to)));
            self.lines.last_mut().into_iter().for_each(|line| line.began = began);
        }
    }

    /// Draws a message with its label.
    pub(crate) fn arrow(&mut self, from: NodeId, to: NodeId, text: &str, arrives: bool) {
        let end = self.now + LABELLED_HOP;
        self.send(u64::MAX, from, to, text);
        self.label(u64::MAX);
        if arrives {
            self.arrive(u64::MAX);
        }
        self.now = end;
    }

    /// Draws a message without a label. It is lost, unless `arrive` follows.
    pub(crate) fn send(&mut self, number: u64, from: NodeId, to: NodeId, about: &str) {
        let id = self.events.len();
        self.sent.insert(number, id);
        self.draw(
            json!({"e": "sent", "n": from.0, "to": to.0, "id": id, "about": about, "arrives": []}),
        );
    }

    pub(crate) fn label(&mut self, number: u64) {
        self.events[self.sent[&number]]["labelled"] = json!(true);
    }

    pub(crate) fn arrive(&mut self, number: u64) {
        let Some(&id) = self.sent.get(&number) else { return };
        let sent = &mut self.events[id];
        let hop = if sent["labelled"] == true { LABELLED_HOP } else { HOP };
        self.now = self.now.max(sent["t"].as_u64().unwrap_or(0) + hop);
        sent["arrives"] = json!([self.now]);
        let to = sent["to"].clone();
        self.draw(json!({"e": "arrived", "n": to, "id": id}));
    }

    /// Draws an event that the simulator's traces have too.
    pub(crate) fn trace(&mut self, what: TraceEventKind) {
        let line = TraceEvent { at: Time::ZERO, what }.to_json();
        self.draw(serde_json::from_str(&line).expect("a trace is JSON"));
    }

    pub(crate) fn draw(&mut self, mut event: Value) {
        event["t"] = json!(self.now);
        self.events.push(event);
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        self.act(node, "crash", "");
        self.trace(TraceEventKind::Crashed { node, noticed: true });
        self.show(node, "down");
        self.now += HOP / 2;
    }

    /// Draws the part of a simulator's trace that is new. Repeated messages, such as heartbeats, are
    /// left out.
    pub(crate) fn follow(&mut self, trace: &[TraceEvent]) {
        for event in &trace[std::mem::replace(&mut self.followed, trace.len())..] {
            match &event.what {
                TraceEventKind::Sent { message, from, to, about, .. } => {
                    let kind = about.split(' ').next().unwrap_or_default().into();
                    let last = self.repeated.insert((*from, *to, kind), about.clone());
                    let is_shown = self.has_lane(*from) && self.has_lane(*to);
                    if is_shown && !self.is_quiet && last.as_ref() != Some(about) {
                        self.send(*message, *from, *to, about);
                    }
                }
                TraceEventKind::Arrived { message, .. } => self.arrive(*message),
                TraceEventKind::State(state) if !self.has_lane(state.node) => {}
                TraceEventKind::State(_)
                | TraceEventKind::Restarted { .. }
                | TraceEventKind::Link { .. }
                | TraceEventKind::Healed => self.trace(event.what.clone()),
                _ => {}
            }
        }
    }
}
