//! A read at the head of a chain, while the acknowledgement of a write is missing.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_scenarios::chain::OneRegister;
use quorate_sim::TraceEventKind;

use crate::register::History;
use crate::stage::{A, B};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

const SETTLE: Duration = Duration::from_millis(10);
/// The middle repeats its acknowledgement within this many rounds of `SETTLE`.
const RESEND_ROUNDS: u32 = 20;

pub(crate) const CHAIN_READ: Lesson = Lesson {
    name: "chain-read",
    question: "Why does a replica ask the tail before a read?",
    rule: Some(Rule {
        name: "version-query",
        statement: "a replica with a write in flight asks the tail which version is committed.",
        code: ("may_answer", "crates/replication/chain/src/reading.rs"),
        defeat: "the reader allows unlimited staleness, so the head asks no other replica.",
    }),
    plan: Plan::Function(chain_read),
};

fn chain_read(story: &mut Story, variant: Variant) -> Verdict {
    let mut chain = OneRegister::start();
    let [head, middle, tail] = chain.replicas()[..] else { return Err("no chain formed.".into()) };
    for (id, name) in [(head, "head"), (middle, "middle"), (tail, "tail"), (A, "A"), (B, "B")] {
        story.lane(id, name);
    }
    story.is_quiet = true;
    run(story, &mut chain);
    let mut history = History::default();
    story.step("A writes 1. It goes down the chain, and its acknowledgement comes back.");
    story.message(A, head, "write 1");
    let (began, write) = (history.begin_write(A, 1), chain.write(head, 1));
    run(story, &mut chain);
    chain.reply(write).ok_or("the write is not acknowledged.")?;
    story.message(head, A, "OK");
    history.end_write(began);
    story.step("A writes 2. The tail commits it, but the acknowledgement to the head is lost.");
    chain.cut(middle, head);
    story.message(A, head, "write 2");
    let (began, write) = (history.begin_write(A, 2), chain.write(head, 2));
    run(story, &mut chain);
    story.table();
    story.step("B reads at the tail, and then at the head.");
    let ticket = begin_read(story, &mut chain, tail, Duration::ZERO);
    history.read(B, end_read(story, &chain, tail, ticket).ok_or("the tail does not answer.")?);
    let staleness = if variant == Variant::With { Duration::ZERO } else { Duration::MAX };
    if variant == Variant::Without {
        story.defeat("B's next read accepts any staleness.");
    }
    let ticket = begin_read(story, &mut chain, head, staleness);
    let early = end_read(story, &chain, head, ticket);
    story.step("The middle repeats the acknowledgement, and it arrives.");
    chain.heal();
    (0..RESEND_ROUNDS).for_each(|_| run(story, &mut chain));
    let found = early.or_else(|| end_read(story, &chain, head, ticket));
    history.read(B, found.ok_or("the head does not answer.")?);
    chain.reply(write).ok_or("the write is not acknowledged.")?;
    story.message(head, A, "OK");
    history.end_write(began);
    history.check(story)
}

fn begin_read(
    story: &mut Story,
    chain: &mut OneRegister,
    node: NodeId,
    staleness: Duration,
) -> u64 {
    story.message(B, node, "read");
    let (ticket, before) = (chain.read(node, staleness), chain.trace().len());
    chain.pass(SETTLE);
    let asks_tail = chain.trace()[before..].iter().any(
        |event| matches!(&event.what, TraceEventKind::Sent { about, .. } if about == "AskVersion"),
    );
    if asks_tail {
        let name = story.name(node);
        story.rule(format!(
            "The {name} has a write in flight, so it asks the tail before it answers."
        ));
    }
    show(story, chain);
    ticket
}

fn end_read(story: &mut Story, chain: &OneRegister, node: NodeId, ticket: u64) -> Option<u64> {
    let value = chain.reply(ticket)??;
    story.message(node, B, format!("value {value}"));
    Some(value)
}

fn run(story: &mut Story, chain: &mut OneRegister) {
    chain.pass(SETTLE);
    show(story, chain);
}

fn show(story: &mut Story, chain: &OneRegister) {
    story.follow_and_narrate(chain.trace(), |about, arrives| {
        about.contains("Version") || (about.starts_with("Ack") && !arrives)
    });
    for node in chain.replicas() {
        let (value, pending) = chain.state(node);
        let value = value.map_or("no value".into(), |value| format!("value {value}"));
        story.show(node, format!("{value}, writes in flight: {pending}"));
    }
}
