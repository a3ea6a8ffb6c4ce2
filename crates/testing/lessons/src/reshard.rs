//! A key moves to a new shard, and two clients hear of that at different times.

use quorate_contracts::NodeId;
use quorate_redis::{MoveStep, Phase};
use quorate_scenarios::chain::redis::resharding::{OneKey, Side};

use crate::register::History;
use crate::stage::{A, B};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

/// The lanes of the two shards.
const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);

pub(crate) const RESHARD: Lesson = Lesson {
    name: "reshard",
    question: "Why may the new shard not serve before the old one has stopped?",
    rule: Some(Rule {
        name: "freeze",
        statement: "the map changes only after the old shard has stopped all reads and writes.",
        code: ("advance", "crates/redis/core/src/mover/mod.rs"),
        defeat: "the lesson changes the map as soon as the copy is complete.",
    }),
    plan: Plan::Function(reshard),
};

fn reshard(story: &mut Story, variant: Variant) -> Verdict {
    let mut instance = OneKey::start();
    let (with_replica, others) = instance.nodes();
    let (&[at_a, ..], &[at_b, ..]) = (&with_replica[..], &others[..]) else {
        return Err("no shard has formed.".into());
    };
    for (id, name) in [(OLD, "old"), (NEW, "new"), (A, "A"), (B, "B")] {
        story.lane(id, name);
    }
    let mut history = History::default();
    story.step("A writes 1. The key is copied to a new shard, while the old one serves.");
    write(story, &mut history, &mut instance, (A, at_a, OLD), 1)?;
    instance.move_until(MoveStep::Comparing);
    story.message(OLD, NEW, "a copy of the keys");
    show(story, &instance);
    story.step("The map changes. B hears of that, but A and the old shard do not.");
    match variant {
        Variant::With => {
            instance.move_until(MoveStep::Ready);
            story.message(OLD, NEW, "frozen; the last writes");
        }
        Variant::Without => story.defeat("The old shard is not frozen first."),
    }
    instance.announce_switch(&[at_b]);
    write(story, &mut history, &mut instance, (B, at_b, NEW), 2)?;
    show(story, &instance);
    story.table();
    story.step("A reads, by its old map.");
    story.message(A, OLD, "read");
    instance.send(at_a, &format!("GET {}", OneKey::KEY));
    let early = instance.reply(at_a);
    match &early {
        Some(value) => story.message(OLD, A, format!("value {value}")),
        None => story.rule("The old shard is frozen, so it holds the read back."),
    }
    story.step("A and the old shard hear of the new map.");
    instance.announce_switch(&with_replica);
    show(story, &instance);
    let value = instance.reply(at_a).ok_or("the read is not answered.")?;
    if early.is_none() {
        story.message(OLD, A, "moved; this has not run");
        story.message(A, NEW, "read");
        story.message(NEW, A, format!("value {value}"));
    }
    history.read(A, value.parse().map_err(|_| format!("the read gets {value}."))?);
    history.check(story)
}

fn write(
    story: &mut Story,
    history: &mut History,
    instance: &mut OneKey,
    (client, node, shard): (NodeId, NodeId, NodeId),
    value: u64,
) -> Result<(), String> {
    story.message(client, shard, format!("write {value}"));
    let began = history.begin_write(client, value);
    instance.send(node, &format!("SET {} {value}", OneKey::KEY));
    let reply = instance.reply(node).ok_or("the write is not answered.")?;
    if reply != "OK" {
        return Err(format!("the write gets {reply}."));
    }
    story.message(shard, client, "OK");
    history.end_write(began);
    Ok(())
}

fn show(story: &mut Story, instance: &OneKey) {
    for (lane, side) in [(OLD, Side::Old), (NEW, Side::New)] {
        let Some((phase, value)) = instance.shard(side) else { continue };
        let phase = match phase {
            Phase::Serving => "serving",
            Phase::Filling => "taking the copy",
            Phase::Frozen => "frozen",
            Phase::Retired => "retired",
        };
        story.show(lane, format!("value {value}, {phase}"));
    }
}
