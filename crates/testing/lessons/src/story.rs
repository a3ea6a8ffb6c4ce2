//! What a run records: lines of narration, and the events of its picture (`docs/testing/trace.md`).
//!
//! A story has its own time, in which every message takes one hop. Simulated time would squeeze
//! the messages into a corner of the picture, and fill the rest with a timeout.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Time};
use quorate_sim::{TraceEvent, TraceEventKind};
use serde_json::{Value, json};

/// What the check has found: `Ok` for the right outcome.
pub(crate) type Verdict = Result<String, String>;

/// The story's time for a line and for a message without a label, in nanoseconds.
const LINE: u64 = 100_000;
pub(crate) const HOP: u64 = 1_000_000;
/// The time between two lines that belong to the same moment.
pub(crate) const GAP: u64 = 2_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LineKind {
    /// What the schedule does next.
    Step,
    Event,
    /// How the rule has just decided something.
    Rule,
    /// What the lesson does to defeat its rule.
    Defeat,
    /// A row of a table, a history or a plot.
    Table,
}

pub(crate) struct Line {
    /// When its message was sent or its step began, or else the same as `at`.
    pub(crate) began: u64,
    /// The time at which the picture shows what the line says.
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
    /// The last message of each kind on each link, and whether it has arrived.
    repeated: BTreeMap<(NodeId, NodeId, String), (String, bool)>,
    /// The events of the messages that the simulator has yet to deliver.
    in_flight: BTreeSet<usize>,
    /// When the last message with a label arrived. Labels do not overlap.
    labelled_until: u64,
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
            self.lines[*line - 1].at = self.now;
        } else {
            let ending = if verb.ends_with("sh") { "es" } else { "s" };
            self.say(format!("{name} {verb}{ending} {rest}").trim_end());
            self.action = (self.lines.len(), vec![name], plural);
        }
    }

    /// Says how the rule has acted, but never with the same words again.
    pub(crate) fn rule(&mut self, text: impl ToString) {
        let text = text.to_string();
        if !self.is_quiet && self.lines.iter().all(|line| line.text != text) {
            self.add(LineKind::Rule, text);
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
            self.say_message(from, to, text, arrives);
            self.lines.last_mut().into_iter().for_each(|line| line.began = began);
        }
    }

    fn say_message(&mut self, from: NodeId, to: NodeId, text: &str, arrives: bool) {
        let fate = if arrives { "" } else { "  (lost)" };
        self.say(format!("{} → {}: {text}{fate}", self.name(from), self.name(to)));
    }

    /// Draws a message with its label.
    pub(crate) fn arrow(&mut self, from: NodeId, to: NodeId, text: &str, arrives: bool) {
        self.send(u64::MAX, from, to, text);
        self.label(u64::MAX, text);
        if arrives {
            self.arrive(u64::MAX);
        }
    }

    /// Draws a message without a label. It is lost, unless `arrive` follows.
    pub(crate) fn send(&mut self, number: u64, from: NodeId, to: NodeId, about: &str) {
        let id = self.events.len();
        self.sent.insert(number, id);
        self.draw(
            json!({"e": "sent", "n": from.0, "to": to.0, "id": id, "about": about, "arrives": []}),
        );
    }

    /// Delivers a message that `send` has drawn. `text` describes it as it arrives, because a lesson may
    /// have changed it on its way. The arrow and the line both get this text.
    pub(crate) fn deliver(&mut self, number: u64, [from, to]: [NodeId; 2], text: &str, say: bool) {
        self.events[self.sent[&number]]["about"] = json!(text);
        let say = say && !self.is_quiet;
        if say {
            self.label(number, text);
        }
        self.arrive(number);
        if say {
            self.say_message(from, to, text, true);
        }
    }

    /// Lets enough time pass for the message's label to fit on two lines, after all earlier labels.
    fn label(&mut self, number: u64, text: &str) {
        let sent = &mut self.events[self.sent[&number]];
        let from = self.labelled_until.max(sent["t"].as_u64().unwrap_or(0));
        let hops = (text.chars().count() as u64 / 6 + 1).max(3);
        self.now = self.now.max(from + hops * HOP);
        self.labelled_until = self.now;
        sent["label"] = json!([self.now - hops * HOP, self.now]);
    }

    fn arrive(&mut self, number: u64) {
        let Some(&id) = self.sent.get(&number) else { return };
        self.in_flight.remove(&id);
        let sent = &mut self.events[id];
        self.now = self.now.max(sent["t"].as_u64().unwrap_or(0) + HOP);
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

    /// Ends the story. A message that is still on its way is not drawn, because it would look lost.
    pub(crate) fn finish(&mut self) {
        for id in std::mem::take(&mut self.in_flight).into_iter().rev() {
            self.events.remove(id);
        }
        self.place_captions();
    }

    /// Moves each step's caption to just before the next line, together with a defeat that follows
    /// it. A caption describes the state after the step's set-up, so the picture must show that state.
    fn place_captions(&mut self) {
        let mut next_began = self.now + LINE;
        for i in (0..self.lines.len()).rev() {
            let follows_caption = i > 0 && self.lines[i - 1].kind == LineKind::Step;
            let line = &mut self.lines[i];
            if line.kind == LineKind::Step {
                line.at = next_began - GAP;
            } else if line.kind == LineKind::Defeat && follows_caption {
                line.at = next_began - GAP;
                line.began = line.at;
            }
            next_began = line.began;
        }
    }

    /// Draws the part of a simulator's trace that is new. Repeated messages, such as heartbeats, are
    /// left out.
    pub(crate) fn follow(&mut self, trace: &[TraceEvent]) {
        self.follow_and_narrate(trace, |_, _| false);
    }

    /// Like `follow`, but some messages get a label and a line. `is_narrated` gets a message's text, and
    /// whether it arrives.
    pub(crate) fn follow_and_narrate(
        &mut self,
        trace: &[TraceEvent],
        is_narrated: fn(&str, bool) -> bool,
    ) {
        for event in &trace[std::mem::replace(&mut self.followed, trace.len())..] {
            match &event.what {
                TraceEventKind::Sent { message, from, to, about, arrives } => {
                    let kind = about.split(' ').next().unwrap_or_default().into();
                    let arrives = !arrives.is_empty();
                    let this = (about.clone(), arrives);
                    let last = self.repeated.insert((*from, *to, kind), this.clone());
                    let is_shown = self.has_lane(*from) && self.has_lane(*to);
                    if !is_shown || self.is_quiet || last == Some(this) {
                        continue;
                    }
                    if is_narrated(about, arrives) {
                        self.narrate_message(*from, *to, about, arrives);
                    } else {
                        if arrives {
                            self.in_flight.insert(self.events.len());
                        }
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
