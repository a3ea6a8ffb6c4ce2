//! A MapReduce job with one slow worker.

use quorate_contracts::NodeId;
use quorate_jobs::api::{AttemptState, AttemptStatus, Policy};
use quorate_scenarios::jobs::map_attempts;

use crate::stage::N1;
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

const SLOW: NodeId = NodeId(4);

pub(crate) const STRAGGLER: Lesson = Lesson {
    name: "straggler",
    question: "Why run a task twice?",
    rule: Some(Rule {
        name: "backup-tasks",
        statement: "an idle worker runs a copy of a slow task, and the first to finish wins.",
        code: ("stragglers", "crates/jobs/core/src/scheduler/backups.rs"),
        defeat: "the job's own policy turns backup tasks off.",
    }),
    plan: Plan::Function(straggler),
};

fn straggler(story: &mut Story, variant: Variant) -> Verdict {
    story.lane(N1, "coordinator");
    (2..=SLOW.0).for_each(|node| story.lane(NodeId(node), format!("worker {}", node - 1)));
    story.step("A job has three map tasks of a second each. Worker 3 is ten times slower.");
    let mut policy = Policy::default();
    if variant == Variant::Without {
        story.defeat("The job is submitted with `backups: false`.");
        policy.map.backups = false;
    }
    let attempts = map_attempts(3, SLOW, policy).map_err(|failure| failure.what)?;
    let began = attempts.iter().map(|attempt| attempt.started_ms).min().unwrap_or(0);
    let seconds = |ms: u64| format!("{:.1} s", (ms - began) as f64 / 1e3);
    let starts = attempts.iter().map(|attempt| (attempt.started_ms, false, attempt));
    let ends = attempts.iter().filter_map(|attempt| Some((attempt.ended_ms?, true, attempt)));
    let mut events: Vec<_> = starts.chain(ends).collect();
    events.sort_by_key(|(ms, is_end, it)| (*ms, !is_end, it.state != AttemptState::Won, it.node));
    for (ms, is_end, attempt) in events {
        narrate(story, &seconds(ms), is_end, attempt);
    }
    let winners = attempts.iter().filter(|attempt| attempt.state == AttemptState::Won);
    let last = winners.max_by_key(|attempt| attempt.ended_ms).ok_or("no task finished.")?;
    let took = seconds(last.ended_ms.unwrap_or(began));
    if last.node == SLOW.0 {
        Err(format!("the job waited for its slowest worker, and the maps took {took}."))
    } else {
        Ok(format!("the job did not wait for its slowest worker, and the maps took {took}."))
    }
}

fn narrate(story: &mut Story, time: &str, is_end: bool, attempt: &AttemptStatus) {
    let (worker, task) = (NodeId(attempt.node), format!("map {}", attempt.id.task));
    let again = if attempt.is_backup { " too" } else { "" };
    if attempt.is_backup && !is_end {
        let name = story.name(worker);
        story.rule(format!("{name} is idle, so it gets a backup task for the slow {task}."));
    }
    match attempt.state {
        _ if !is_end => story.message(N1, worker, format!("run {task}{again} ({time})")),
        AttemptState::Won => story.message(worker, N1, format!("{task} is done ({time})")),
        _ => story.message(N1, worker, format!("stop {task} ({time})")),
    }
    story.show(worker, if is_end { "idle".into() } else { format!("runs {task}") });
}
