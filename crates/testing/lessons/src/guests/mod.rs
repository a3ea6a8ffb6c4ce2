//! The lessons of primary/backup replication, after VM-FT.

mod pair;

use pair::{A, B, Pair};
use quorate_contracts::NodeId;

use crate::stage::{N1, N2};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

const REQUEST_MS: u64 = 150;
const FAILOVER_MS: u64 = 2_500;

pub(crate) const REPLAY: Lesson = Lesson {
    name: "replay",
    question: "Why does the primary log the time?",
    rule: Some(Rule {
        name: "logged-clock",
        statement: "the backup takes every input from the log, even the time.",
        code: ("replay", "guest/replication/src/backup.rs"),
        defeat: "the guest on the backup reads its own host's clock.",
    }),
    plan: Plan::Function(replay),
};

fn replay(story: &mut Story, variant: Variant) -> Verdict {
    let mut pair = Pair::start(story, &[(A, "client")], true);
    pair.story
        .step("The guest notes when a request arrives. The backup replays it a little later.");
    if variant == Variant::Without {
        pair.story.defeat("The backup's guest ignores the time in the log entry.");
    }
    pair.increment(A);
    for _ in 0..REQUEST_MS {
        let own_clock_ms = (variant == Variant::Without).then_some(pair.network.now_ms);
        pair.guest(N2).into_iter().for_each(|backup| backup.own_clock_ms = own_clock_ms);
        pair.run(1);
    }
    let stamps = [N1, N2].map(|node| pair.guest(node).map(|guest| guest.stamp_ms));
    if let [Some(primary), Some(backup)] = stamps
        && primary == backup
    {
        pair.story.rule(format!(
            "n2 has taken the time {backup} ms from the log, not from its own clock."
        ));
    }
    pair.story.table();
    pair.story.step("A later log entry carries a digest of the primary's state.");
    pair.increment(A);
    pair.run(REQUEST_MS);
    match stamps {
        [Some(primary), Some(backup)] if primary == backup => {
            Ok(format!("both replicas noted {primary} ms."))
        }
        [Some(primary), Some(backup)] => {
            Err(format!("the primary noted {primary} ms, and the backup {backup} ms."))
        }
        _ => Err("a replica has halted.".into()),
    }
}

pub(crate) const OUTPUT_RULE: Lesson = Lesson {
    name: "output-rule",
    question: "When may a primary answer?",
    rule: Some(Rule {
        name: "held-output",
        statement: "output waits until the backup has the log entry that produced it.",
        code: ("flush", "guest/replication/src/primary/mod.rs"),
        defeat: "the lesson passes the guest's output straight on to the client.",
    }),
    plan: Plan::Function(output_rule),
};

fn output_rule(story: &mut Story, variant: Variant) -> Verdict {
    let mut pair = Pair::start(story, &[(A, "A"), (B, "B")], false);
    pair.story.step("The link to the backup fails, just as A increments the guest's counter.");
    pair.cut(N1, N2);
    pair.increment(A);
    pair.run(REQUEST_MS);
    if variant == Variant::Without {
        let count = pair.guest(N1).ok_or("the primary has halted.")?.count;
        pair.story.defeat("The lesson takes the guest's output, and does not wait for the backup.");
        pair.story.arrow(N1, A, "output", true);
        pair.answer(A, count);
    }
    if pair.answers.is_empty() {
        pair.story.rule("n1 holds the answer back: n2 has not acknowledged the log entry.");
    }
    pair.story.table();
    pair.story.step("The primary's host fails, and A's connection with it. The backup takes over.");
    pair.crash(N1);
    pair.disconnect(A);
    pair.run(FAILOVER_MS);
    pair.story.step("B increments the counter.");
    pair.increment(B);
    pair.run(REQUEST_MS);
    check_answers(&pair.answers, pair.story)
}

pub(crate) const SPLIT_BRAIN: Lesson = Lesson {
    name: "split-brain",
    question: "Is the other replica dead, or cut off?",
    rule: Some(Rule {
        name: "one-arbiter",
        statement: "a replica goes on alone only if it wins a test-and-set at one arbiter.",
        code: ("change", "crates/guests/core/src/registry.rs"),
        defeat: "the lesson gives each replica an arbiter of its own.",
    }),
    plan: Plan::Function(split_brain),
};

fn split_brain(story: &mut Story, variant: Variant) -> Verdict {
    let mut pair = Pair::start(story, &[(A, "A"), (B, "B")], false);
    pair.story.step("The network separates n1 and A from n2 and B. Each replica misses the other.");
    [(N1, N2), (A, N2), (B, N1)].into_iter().for_each(|(one, other)| pair.cut(one, other));
    if variant == Variant::Without {
        pair.story.defeat("n2 gets its own copy of the arbiter.");
        pair.split_arbiter();
    }
    pair.hold_announcements();
    pair.run(FAILOVER_MS);
    pair.story.table();
    pair.story.step("Both clients increment the guest's counter.");
    for client in [A, B] {
        pair.increment(client);
        pair.run(REQUEST_MS);
    }
    check_answers(&pair.answers, pair.story)
}

/// One counter never gives two increments the same answer.
fn check_answers(answers: &[(NodeId, u64)], story: &Story) -> Verdict {
    match *answers {
        [] => Err("no client got an answer.".into()),
        [(_, first), (_, second)] if first == second => {
            Err(format!("two increments both got the answer {first}."))
        }
        [(client, count)] => Ok(format!(
            "{} got the answer {count}. The other client got none, so nothing contradicts it.",
            story.name(client)
        )),
        _ => Ok("each increment got another answer.".into()),
    }
}
