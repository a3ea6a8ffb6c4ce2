//! Lessons: short runs of the real protocols, each with and without one of their rules.
//!
//! **The protocols have no switch.** They are pure, so a lesson controls every input and output. It
//! defeats a rule from outside: its client is naive, or it changes a message, a seed or a recovered
//! state, or answers the client early. No server depends on this crate.
//!
//! **One check judges both runs.** It gets what the run has observed, and not which run it was. The
//! same goes for the lines that show the rule at work.
//!
//! | file | what is in it |
//! | --- | --- |
//! | [`counter`] | an example of a service on Raft |
//! | `story`, `telling` | what a run records; its text and its trace for the player |
//! | `words` | explains the words that the lectures do not use |
//! | `stage` | simulated servers and their clients |
//! | `register` | a history of reads and writes, for the checker |
//! | `raft/` | Raft's lessons, which are the schedules in `scripts/` |
//! | `service` | the lessons that run the example |
//! | `zookeeper/`, `guests/`, `rpc`, `jobs`, `files`, `chain`, `reshard` | the other lessons |

mod chain;
pub mod counter;
mod files;
mod guests;
mod jobs;
mod raft;
mod register;
mod reshard;
mod rpc;
mod service;
mod stage;
mod story;
mod telling;
mod words;
mod zookeeper;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use raft::{Mistake, SCRIPT_BYTES_MAX};
use story::{Story, Verdict};
pub use telling::Telling;

/// The lectures and their lessons, in the order of the course.
pub const COURSE: &[(&str, &[Lesson])] = &[
    ("Threads and RPC", &[zookeeper::CRAWL, rpc::RETRY]),
    ("MapReduce", &[jobs::STRAGGLER]),
    ("GFS", &[service::TWO_COPIES, files::RECORD_APPEND]),
    ("Primary/backup", &[guests::REPLAY, guests::OUTPUT_RULE, guests::SPLIT_BRAIN]),
    ("Raft: elections", &[raft::PARTITION, raft::SPLIT_VOTE, raft::DOUBLE_VOTE, raft::ELECTION]),
    (
        "Raft: logs",
        &[raft::CATCH_UP, raft::BACKTRACK, raft::FIGURE_8, raft::POWER_LOSS, service::SNAPSHOT],
    ),
    ("Linearizability", &[service::STALE_READ]),
    (
        "ZooKeeper",
        &[zookeeper::READ_SCALING, zookeeper::SESSION, zookeeper::READY_FILE, zookeeper::COUNTER],
    ),
    ("Chain replication", &[chain::CHAIN_READ]),
    ("Sharding", &[reshard::RESHARD]),
];

/// All lessons, in the order of the course.
pub fn lessons() -> impl Iterator<Item = &'static Lesson> {
    COURSE.iter().flat_map(|(_, lessons)| *lessons)
}

/// A question, and a run that answers it.
#[derive(Clone, Copy)]
pub struct Lesson {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it answers.
    pub question: &'static str,
    /// The rule that it can defeat. A measurement has none.
    pub rule: Option<Rule>,
    plan: Plan,
}

/// A rule of a protocol.
#[derive(Clone, Copy)]
pub struct Rule {
    /// Its name after `--without`.
    pub name: &'static str,
    /// What it demands.
    pub statement: &'static str,
    /// The function that holds it, and its file.
    pub code: (&'static str, &'static str),
    /// How the lesson defeats it.
    pub defeat: &'static str,
}

/// Whether a run keeps its lesson's rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    /// The protocol runs as designed.
    With,
    /// The lesson defeats the rule.
    Without,
}

#[derive(Clone, Copy)]
enum Plan {
    Script(&'static str, raft::RaftRule),
    Function(fn(&mut Story, Variant) -> Verdict),
}

impl Lesson {
    /// Runs the lesson. A failed assertion of the protocol or the simulator is a wrong outcome.
    pub fn run(&self, variant: Variant) -> Telling {
        let (story, verdict) = match self.plan {
            Plan::Script(script, defeat) => {
                raft::run(script, (variant == Variant::Without).then_some(defeat))
                    .unwrap_or_else(|mistake| (Story::default(), Err(mistake.to_string())))
            }
            Plan::Function(run) => {
                let mut story = Story::default();
                let verdict = catch_unwind(AssertUnwindSafe(|| run(&mut story, variant)));
                (story, verdict.unwrap_or_else(|panic| Err(panic_text(&*panic))))
            }
        };
        let title = format!("{}: {}", self.name, self.question);
        Telling::new(title, self.rule, variant, story, verdict)
    }

    /// The schedule of a Raft lesson, followed by a list of all commands.
    pub fn script(&self) -> Option<String> {
        let Plan::Script(script, _) = self.plan else { return None };
        Some(format!("{script}\n{}", raft::commands()))
    }
}

/// Runs a student's schedule, with all rules or without that of a Raft lesson.
pub fn run_script(title: &str, script: &str, without: Option<&Lesson>) -> Result<Telling, Mistake> {
    let defeat = without.and_then(|lesson| match lesson.plan {
        Plan::Script(_, defeat) => Some(defeat),
        Plan::Function(_) => None,
    });
    let (story, verdict) = raft::run(script, defeat)?;
    let rule = if defeat.is_some() { without.and_then(|lesson| lesson.rule) } else { None };
    let variant = if rule.is_some() { Variant::Without } else { Variant::With };
    Ok(Telling::new(title.into(), rule, variant, story, verdict))
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref().copied()).unwrap_or_default();
    text.lines().next().unwrap_or("an assertion failed").into()
}
