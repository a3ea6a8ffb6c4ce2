//! Runs a lesson's script. The comment above each paragraph is the caption of a step.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use quorate_contracts::{EntryId, LogIndex, NodeId};
use quorate_sim::TraceEventKind;
use quorate_sim::golden::{COMMANDS, Runner, Script, parse_node, parse_number};

use super::RaftRule;
use super::facts::Facts;
use super::narrator::{Narrator, STEPS_MAX, TooLong};
use crate::stage::A;
use crate::story::{Story, Verdict};

/// The size limit of a script.
pub const SCRIPT_BYTES_MAX: usize = 64 << 10;

const MORE_COMMANDS: &str = "\
await nI INDEX              the client waits at nI for the entry at this index of nI's log
expect leader               the run is wrong unless a server leads
expect rejections N         the run is wrong after more than N rejected appends
explain RULE                a line with * says when this rule acts
grant pre-votes             the lesson grants every pre-vote, as if Raft had none
";

/// A command that cannot run.
#[derive(PartialEq, Eq, Debug)]
pub struct Mistake {
    /// Its line in the script, from 1.
    pub line: usize,
    /// What is wrong.
    pub cause: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.cause)
    }
}

/// All commands, as a comment.
pub(crate) fn commands() -> String {
    let lines = COMMANDS.lines().chain(MORE_COMMANDS.lines());
    let list: String = lines.map(|line| format!("#   {line}\n")).collect();
    format!(
        "# Run this file with `quorate lesson --file FILE [--without RULE]`. The commands:\n{list}"
    )
}

pub(crate) fn run(script: &str, defeat: Option<RaftRule>) -> Result<(Story, Verdict), Mistake> {
    let script = script.replace("\r\n", "\n").replace('\r', "\n");
    let mut narrator = Narrator::default();
    narrator.defeat = defeat;
    let narrator = Rc::new(RefCell::new(narrator));
    let runner = Runner::observed(narrator.clone());
    let mut schedule = Schedule { runner, narrator, cut: BTreeSet::new(), earlier: None };
    // The line of a setting that no cluster has used yet.
    let mut unused = None;
    let paragraphs = Script::parse(&script).paragraphs;
    for paragraph in paragraphs.iter().filter(|paragraph| !paragraph.commands.is_empty()) {
        if let Some(caption) = paragraph.caption() {
            schedule.narrator.borrow_mut().story.step(caption);
        }
        for (line, command) in &paragraph.commands {
            let mistake =
                |cause| Mistake { line: *line, cause: format!("`{command:.60}`: {cause}") };
            let command = command.to_lowercase();
            match command.split_whitespace().next() {
                Some("given" | "set") => unused = unused.or(Some(*line)),
                Some("cluster" | "reset") => unused = None,
                _ => {}
            }
            if !schedule.attempt(&command).map_err(mistake)? {
                return Ok(schedule.conclude());
            }
        }
    }
    if let Some(line) = unused {
        return Err(Mistake { line, cause: "`given` and `set` belong before `cluster`".into() });
    }
    if schedule.runner.cluster().nodes.is_empty() {
        return Err(Mistake { line: 1, cause: "no `cluster` command starts any server".into() });
    }
    Ok(schedule.conclude())
}

struct Schedule {
    runner: Runner,
    narrator: Rc<RefCell<Narrator>>,
    /// The links that the picture shows as cut.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// What went wrong in an earlier cluster of the same script.
    earlier: Option<String>,
}

impl Schedule {
    fn conclude(self) -> (Story, Verdict) {
        let Narrator { story, facts, .. } = self.narrator.take();
        (story, self.earlier.map_or_else(|| facts.check(), Err))
    }

    /// Returns false if the run ends here. After a violation, Raft's own assertions may stop a server.
    fn attempt(&mut self, command: &str) -> Result<bool, String> {
        let words: Vec<_> = command.split_whitespace().collect();
        let quiet = words.iter().take_while(|word| **word == "quietly").count();
        self.narrator.borrow_mut().story.is_quiet = quiet > 0;
        let panic = match catch_unwind(AssertUnwindSafe(|| self.execute(&words[quiet..]))) {
            Ok(result) => return result.map(|()| true),
            Err(panic) if panic.is::<TooLong>() => {
                return Err(format!("the run is too long: the servers may take {STEPS_MAX} steps"));
            }
            Err(panic) => crate::panic_text(&*panic),
        };
        let Narrator { story, facts, .. } = &mut *self.narrator.borrow_mut();
        if facts.check().is_ok() {
            return Err(format!("a server stops, because this cannot happen in Raft: {panic}"));
        }
        story.is_quiet = false;
        story.say(format!("A server's own check stops it: {panic}"));
        Ok(false)
    }

    fn execute(&mut self, words: &[&str]) -> Result<(), String> {
        match *words {
            ["status"] => self.narrator.borrow_mut().story.table(),
            ["messages", on @ ("on" | "off")] => {
                self.narrator.borrow_mut().shows_messages = on == "on";
            }
            ["grant", "pre-votes"] => self.narrator.borrow_mut().grants_pre_votes = true,
            ["await", node, index] => self.wait_for(parse_node(node)?, parse_number(index)?)?,
            ["expect", "leader"] => self.expect_leader(),
            ["expect", "rejections", most] => self.expect_rejections(parse_number(most)?),
            ["explain", rule] => {
                let rule = RaftRule::named(rule).ok_or("no Raft lesson has this rule")?;
                self.narrator.borrow_mut().explanations.rule = Some(rule);
            }
            ["settle", ..] => self.settle(words)?,
            [verb @ ("status" | "messages" | "grant" | "await" | "expect" | "explain"), ..] => {
                let all = COMMANDS.lines().chain(MORE_COMMANDS.lines());
                let forms = all.filter(|line| line.starts_with(verb));
                let forms: Vec<_> = forms.filter_map(|line| line.split("  ").next()).collect();
                return Err(format!("expected `{}`", forms.join("` or `")));
            }
            ["propose", node, ref commands @ ..] => self.propose(parse_node(node)?, commands)?,
            ["partition", ref sides @ ..] => self.partition(sides)?,
            ["cluster" | "reset", ..] => self.start_cluster(words)?,
            _ => self.pass_on(words)?,
        }
        Ok(())
    }

    /// Runs a command of the golden scripts, and tells its crashes, cuts and replies.
    fn pass_on(&mut self, words: &[&str]) -> Result<(), String> {
        self.runner.run(&words.join(" "))?;
        let (output, cluster) = (self.runner.take_replies(), self.runner.cluster());
        let mut narrator = self.narrator.borrow_mut();
        output.into_iter().for_each(|line| narrator.story.say(line));
        let down = narrator.up.iter().copied().filter(|node| cluster.raft(*node).is_err());
        Vec::from_iter(down).into_iter().for_each(|node| narrator.crashed(node));
        for &(from, to) in self.cut.symmetric_difference(&cluster.cut) {
            let cut = cluster.cut.contains(&(from, to));
            narrator.story.trace(TraceEventKind::Link { from, to, cut });
        }
        self.cut.clone_from(&cluster.cut);
        Ok(())
    }

    fn settle(&mut self, words: &[&str]) -> Result<(), String> {
        self.pass_on(words)?;
        let cluster = self.runner.cluster();
        let servers = Vec::from_iter(cluster.up().into_iter().flat_map(|node| cluster.raft(node)));
        let leader = servers.iter().copied().find(|raft| raft.is_leader());
        let mut narrator = self.narrator.borrow_mut();
        for raft in servers {
            let explanation = narrator.explanations.at_rest(raft, leader);
            narrator.narrate_rule(explanation);
        }
        Ok(())
    }

    fn start_cluster(&mut self, words: &[&str]) -> Result<(), String> {
        let facts = std::mem::take(&mut self.narrator.borrow_mut().facts);
        self.earlier = self.earlier.take().or(facts.check().err());
        self.narrator.borrow_mut().begin_cluster();
        self.pass_on(words)?;
        let cluster = self.runner.cluster();
        let known = |node: &NodeId| cluster.node(*node).map(drop);
        cluster
            .setting
            .given
            .keys()
            .try_for_each(known)
            .map_err(|it| format!("{it} for its `given`"))
    }

    fn partition(&mut self, words: &[&str]) -> Result<(), String> {
        self.pass_on(&[&["partition"], words].concat())?;
        let side = |words: &[&str]| words.iter().flat_map(|word| parse_node(word)).collect();
        self.narrator.borrow_mut().sides = words.split(|word| *word == "|").map(side).collect();
        if self.narrator.borrow().defeat == Some(RaftRule::Majority) {
            for node in self.runner.cluster().up() {
                self.runner.run(&format!("crash {node}"))?;
                self.runner.run(&format!("restart {node}"))?;
            }
        }
        Ok(())
    }

    fn propose(&mut self, node: NodeId, commands: &[&str]) -> Result<(), String> {
        if commands.is_empty() {
            return Err("expected `propose nI WORD ...`".into());
        }
        for command in commands {
            let last = self.runner.cluster().raft(node)?.last();
            self.ask(node, command);
            self.pass_on(&["propose", &node.to_string(), command])?;
            let raft = self.runner.cluster().raft(node)?;
            let mut narrator = self.narrator.borrow_mut();
            if raft.last() == last {
                let reason = if raft.is_leader() { "busy" } else { "not the leader" };
                narrator.story.message(node, A, format!("refused: {reason}"));
            } else {
                narrator.awaited.push((node, raft.last()));
                narrator.answer_client(raft);
            }
        }
        Ok(())
    }

    fn wait_for(&mut self, node: NodeId, index: u64) -> Result<(), String> {
        let raft = self.runner.cluster().raft(node)?;
        let term = raft.term_at(LogIndex(index)).ok_or("its log has no such entry")?;
        let entry = EntryId::new(LogIndex(index), term);
        self.ask(node, &format!("is {entry} safe?"));
        let mut narrator = self.narrator.borrow_mut();
        narrator.awaited.push((node, entry));
        narrator.answer_client(raft);
        Ok(())
    }

    fn ask(&self, node: NodeId, text: &str) {
        let story = &mut self.narrator.borrow_mut().story;
        story.lane(A, "client");
        story.message(A, node, text);
    }

    fn expect_leader(&mut self) {
        let cluster = self.runner.cluster();
        let servers = cluster.up().into_iter().flat_map(|node| cluster.raft(node));
        let verdict = match servers.max_by_key(|raft| (raft.is_leader(), raft.term())) {
            Some(it) if it.is_leader() => Ok(format!("{} leads term {}.", it.node(), it.term())),
            Some(it) => Err(format!("there is no leader by term {}.", it.term())),
            None => Err("all servers are down.".into()),
        };
        self.narrator.borrow_mut().facts.expectations.push(verdict);
    }

    fn expect_rejections(&mut self, most: u64) {
        let Facts { rejections, expectations, .. } = &mut self.narrator.borrow_mut().facts;
        let found = format!("rejected appends: {rejections}. Each costs a round trip.");
        expectations.push(if *rejections <= most { Ok(found) } else { Err(found) });
    }
}
