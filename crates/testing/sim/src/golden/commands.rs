//! The script commands. `commands.txt` lists them: `nI` is a server, and arguments in brackets are
//! optional.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    DiskSpace, HardState, Input, LogIndex, NodeId, Process, RequestId, Term, Time,
};
use quorate_raft::{Lease, Members, Request, RoleName};

use super::event::{self, View};
use super::{Cluster, InitialDisk, Node, Observer, Setting};

/// The help text that lists the commands.
pub const COMMANDS: &str = include_str!("commands.txt");

/// Limits that keep a faulty script from running long or using much memory.
const SERVERS_MAX: u64 = 9;
const NUMBER_MAX: u64 = 1_000_000;
const WAIT_MS_MAX: u64 = 86_400_000;
const GIVEN_ENTRIES_MAX: usize = 2_000;
const IN_FLIGHT_MAX: usize = 10_000;

/// Executes a script.
#[derive(Default)]
pub struct Runner {
    setting: Setting,
    servers: Vec<NodeId>,
    cluster: Cluster,
}

type Done = Result<(), String>;

impl Runner {
    /// Creates a runner whose clusters report to an observer.
    pub fn observed(observer: Rc<RefCell<dyn Observer>>) -> Self {
        Self {
            setting: Setting { observer: Some(observer), ..Setting::default() },
            ..Self::default()
        }
    }

    /// The current cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Clears the output, and returns those of its lines that answer a request.
    pub fn take_replies(&mut self) -> Vec<String> {
        self.cluster.output.clear();
        std::mem::take(&mut self.cluster.replies)
    }

    /// Returns and clears the output produced since the last call.
    pub fn take_output(&mut self) -> Vec<String> {
        std::mem::take(&mut self.cluster.output)
    }

    /// Executes one command.
    pub fn run(&mut self, command: &str) -> Done {
        let words: Vec<&str> = command.split_whitespace().collect();
        let (verb, rest) = words.split_first().ok_or("an empty command")?;
        self.check_arguments(verb, rest)?;
        match *verb {
            "set" => rest.iter().try_for_each(|word| self.set(word)),
            "given" => self.given(rest),
            "cluster" => self.start(rest),
            "reset" => self.reset(),
            "status" => self.status(),
            "campaign" => self.campaign(node(rest, 0)?),
            "elect" => self.elect(node(rest, 0)?),
            "quietly" => {
                let reported = self.take_output();
                self.run(&rest.join(" "))?;
                self.cluster.output = reported;
                Ok(())
            }
            "messages" => {
                self.cluster.setting.show_messages = rest == ["on"];
                Ok(())
            }
            _ => self.run_on_cluster(verb, rest),
        }
    }

    /// Rejects arguments that a command would silently ignore: extra words and unknown servers.
    fn check_arguments(&self, verb: &str, rest: &[&str]) -> Done {
        let most = match verb {
            "reset" | "status" | "settle" | "heal" | "arrive" | "double" | "count" => 0,
            "campaign" | "elect" | "timeout" | "deliver" | "hold" | "release" | "stall"
            | "resume" | "crash" | "restart" | "wipe" | "replace" => 1,
            "transfer" | "cut" | "drop" | "delay" | "lose" | "room" | "forget" | "revert" => 2,
            "rot" => 3,
            "set" | "given" | "cluster" | "quietly" | "messages" => return Ok(()),
            "propose" | "read" | "change" | "wait" | "partition" | "snapshot" => usize::MAX,
            _ => return Err("there is no such command".into()),
        };
        if self.cluster.nodes.is_empty() {
            return Err("start the servers first, as in `cluster n1 n2 n3`".into());
        }
        if let Some(extra) = rest.get(most) {
            return Err(format!("{extra}: one word too many; `;` separates commands"));
        }
        if verb == "propose" {
            return Ok(());
        }
        let named = rest.iter().flat_map(|word| parse_node(word));
        named.into_iter().try_for_each(|id| self.cluster.node(id).map(drop))
    }

    fn run_on_cluster(&mut self, verb: &str, rest: &[&str]) -> Done {
        let cluster = &mut self.cluster;
        match verb {
            "timeout" => time_out(cluster, node(rest, 0)?),
            "propose" => propose(cluster, node(rest, 0)?, &rest[1..]),
            "read" => read(cluster, node(rest, 0)?, &rest[1..]),
            "transfer" => {
                let to = rest.get(1).map(|word| parse_node(word)).transpose()?;
                cluster.request(node(rest, 0)?, Request::Transfer(to))
            }
            "change" => change(cluster, node(rest, 0)?, &rest[1..]),
            "settle" => cluster.run_until_idle(),
            "deliver" => deliver(cluster, rest),
            "wait" => {
                let servers = if rest.len() > 1 { nodes(&rest[1..])? } else { cluster.up() };
                let ms = parse_up_to(rest.first().ok_or("how long?")?, WAIT_MS_MAX)?;
                cluster.wait(Duration::from_millis(ms), &servers)
            }
            "partition" => partition(cluster, rest),
            "cut" => cut(cluster, node(rest, 0)?, node(rest, 1)?),
            "heal" => heal(cluster),
            "drop" => drop_messages(cluster, rest),
            "delay" => delay(cluster, node(rest, 0)?, node(rest, 1)?),
            "arrive" => arrive(cluster),
            "double" => double(cluster),
            "lose" => lose(cluster, node(rest, 0)?, node(rest, 1)?),
            "hold" | "release" => hold(cluster, node(rest, 0)?, verb == "hold"),
            "stall" | "resume" => {
                cluster.node_mut(node(rest, 0)?).map(|it| it.is_disk_stalled = verb == "stall")
            }
            "room" => room(cluster, node(rest, 0)?, rest.get(1).copied()),
            "crash" => cluster.crash(node(rest, 0)?),
            "restart" => restart(cluster, node(rest, 0)?),
            "rot" | "forget" | "revert" | "wipe" | "replace" => corrupt(cluster, verb, rest),
            "snapshot" => snapshot(cluster, rest),
            "count" => count(cluster),
            _ => Err("there is no such command".to_string()),
        }
    }

    fn set(&mut self, word: &str) -> Done {
        let (name, value) = word.split_once('=').ok_or("expected NAME=NUMBER")?;
        let value = parse_number(value)? as usize;
        let limits = &mut self.setting.limits;
        match name {
            "append_bytes" => limits.append_bytes = value,
            "feed_bytes" => limits.feed_bytes = value,
            "promotion_lag" => limits.promotion_lag = value as u64,
            "window_messages" => limits.window_messages = value,
            "window_bytes" => limits.window_bytes = value,
            "memory_bytes" => limits.memory_bytes = value,
            "uncommitted_bytes" => limits.uncommitted_bytes = value,
            "trailing_entries" => limits.trailing_entries = value as u64,
            "snapshot_piece_bytes" => limits.snapshot_piece_bytes = value,
            "hibernate_ms" => {
                self.setting.timing.hibernate_after = Some(Duration::from_millis(value as u64));
            }
            "reads" => limits.reads = value,
            "lease_drift_ppm" => self.setting.lease = Some(Lease::new(value as u32)),
            "lease_ms" => {
                let length_max = Duration::from_millis(value as u64);
                self.setting.lease = self.setting.lease.map(|it| Lease { length_max, ..it });
            }
            "tail_entries" => self.setting.tail_entries = value,
            _ => return Err(format!("there is no setting {name}")),
        }
        Ok(())
    }

    fn given(&mut self, rest: &[&str]) -> Done {
        let id = node(rest, 0)?;
        let mut given = InitialDisk::default();
        for word in &rest[1..] {
            let (name, value) = word.split_once('=').ok_or("expected NAME=VALUE")?;
            match name {
                "term" => given.hard_state.term = Term(parse_number(value)?),
                "vote" => given.hard_state.voted_for = Some(parse_node(value)?),
                "log" => given.terms = parse_terms(value)?,
                _ => return Err(format!("nothing is given by {name}")),
            }
        }
        // A server's term is at least the term of its last log entry.
        let HardState { term, .. } = &mut given.hard_state;
        *term = (*term).max(Term(given.terms.last().copied().unwrap_or(0)));
        self.setting.given.insert(id, given);
        Ok(())
    }

    fn start(&mut self, rest: &[&str]) -> Done {
        let mut sides = rest.split(|word| *word == "spare");
        self.setting.voters = nodes(sides.next().unwrap_or_default())?;
        self.servers = self.setting.voters.clone();
        self.servers.extend(nodes(sides.next().unwrap_or_default())?);
        let is_repeated = BTreeSet::from_iter(&self.servers).len() < self.servers.len();
        if self.setting.voters.is_empty() || is_repeated || sides.next().is_some() {
            return Err("expected each server once, as in `cluster n1 n2 n3`".into());
        }
        self.reset()
    }

    fn reset(&mut self) -> Done {
        let output = self.take_output();
        self.cluster = Cluster::start(self.setting.clone(), &self.servers);
        // Keep the earlier output and discard the startup output.
        self.cluster.output = output;
        Ok(())
    }

    fn status(&mut self) -> Done {
        let ids: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        for id in ids {
            let line = match self.cluster.raft(id) {
                Ok(raft) => {
                    let view = View::of(raft).to_string();
                    let log = event::describe_log(raft);
                    let missing = raft.missing().map_or(String::new(), |missing| {
                        let stranded = if raft.is_stranded() { ", stranded" } else { "" };
                        format!("  ({missing}{stranded})")
                    });
                    format!("{view:16}  commit {}  log {log}{missing}", raft.commit())
                }
                Err(_) => "down".to_string(),
            };
            self.cluster.log_line(id, line);
        }
        Ok(())
    }

    /// Makes `id` campaign. The other servers' clocks are advanced first, so that they stop
    /// rejecting vote requests. Each clock stops before that server's own timer fires.
    fn campaign(&mut self, id: NodeId) -> Done {
        let timeout = self.cluster.setting.timing.election_min;
        for (other, node) in &mut self.cluster.nodes {
            let Some(raft) = node.raft.as_ref().filter(|raft| *other != id && !raft.is_leader())
            else {
                continue;
            };
            let end = raft.deadline().map(|(at, _)| Time::from_nanos(at.as_nanos() - 1));
            let later = node.clock + timeout;
            node.clock = end.map_or(later, |end| later.min(end)).max(node.clock);
        }
        time_out(&mut self.cluster, id)
    }

    fn elect(&mut self, id: NodeId) -> Done {
        self.campaign(id)?;
        self.cluster.run_until_idle()?;
        match self.cluster.raft(id)?.role() {
            RoleName::Leader => Ok(()),
            role => Err(format!("{id} is {role:?}")),
        }
    }
}

fn time_out(cluster: &mut Cluster, id: NodeId) -> Done {
    let (at, _) = cluster.raft(id)?.deadline().ok_or("it has no timer")?;
    let node = cluster.node_mut(id)?;
    node.clock = node.clock.max(at);
    cluster.step(id, Input::Wake);
    cluster.work_locally();
    Ok(())
}

fn propose(cluster: &mut Cluster, id: NodeId, commands: &[&str]) -> Done {
    let commands = commands.iter().map(|word| Bytes::from((*word).to_string())).collect();
    cluster.propose(id, commands)
}

fn change(cluster: &mut Cluster, id: NodeId, rest: &[&str]) -> Done {
    let mut sides = rest.split(|word| *word == "learners");
    let voters = nodes(sides.next().unwrap_or_default())?.into_iter().collect();
    let learners = nodes(sides.next().unwrap_or_default())?.into_iter().collect();
    cluster.request(id, Request::ChangeMembers(Members { voters, learners }))
}

/// Submits the reads as one batch.
fn read(cluster: &mut Cluster, id: NodeId, numbers: &[&str]) -> Done {
    cluster.raft(id)?;
    for number in numbers {
        cluster.step(id, Input::Requested(Request::Read(RequestId(parse_number(number)?))));
    }
    cluster.work_locally();
    Ok(())
}

fn deliver(cluster: &mut Cluster, rest: &[&str]) -> Done {
    let trips = if rest.is_empty() { 1 } else { number(rest, 0)? };
    (0..trips).take_while(|_| cluster.deliver()).for_each(drop);
    Ok(())
}

fn partition(cluster: &mut Cluster, rest: &[&str]) -> Done {
    let sides: Vec<Vec<NodeId>> =
        rest.split(|word| *word == "|").map(nodes).collect::<Result<_, _>>()?;
    if sides.len() < 2 || sides.iter().any(Vec::is_empty) {
        return Err("expected servers on both sides of ` | `".into());
    }
    for (number, side) in sides.iter().enumerate() {
        for others in sides.iter().skip(number + 1) {
            for (a, b) in side.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))) {
                cluster.cut.extend([(a, b), (b, a)]);
            }
        }
    }
    Ok(())
}

fn cut(cluster: &mut Cluster, from: NodeId, to: NodeId) -> Done {
    cluster.cut.insert((from, to));
    Ok(())
}

fn heal(cluster: &mut Cluster) -> Done {
    cluster.cut = BTreeSet::new();
    Ok(())
}

fn drop_messages(cluster: &mut Cluster, rest: &[&str]) -> Done {
    if rest.is_empty() {
        cluster.in_flight.clear();
        return Ok(());
    }
    let from = node(rest, 0)?;
    let to = node(rest, 1)?;
    cluster.in_flight.retain(|m| (m.from, m.to) != (from, to));
    Ok(())
}

fn delay(cluster: &mut Cluster, from: NodeId, to: NodeId) -> Done {
    let all = std::mem::take(&mut cluster.in_flight);
    let (late, rest): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|m| (m.from, m.to) == (from, to));
    if late.is_empty() {
        return Err("nothing is on that way".to_string());
    }
    cluster.delayed.extend(late);
    cluster.in_flight = rest.into();
    Ok(())
}

fn arrive(cluster: &mut Cluster) -> Done {
    for message in std::mem::take(&mut cluster.delayed) {
        cluster.arrive(message);
    }
    cluster.work_locally();
    Ok(())
}

fn double(cluster: &mut Cluster) -> Done {
    if cluster.in_flight.len() > IN_FLIGHT_MAX {
        return Err(format!("more than {IN_FLIGHT_MAX} messages are in flight"));
    }
    cluster.in_flight.extend(cluster.in_flight.clone());
    Ok(())
}

fn lose(cluster: &mut Cluster, id: NodeId, member: NodeId) -> Done {
    cluster.raft(id)?;
    cluster.step(id, Input::MemberLost { member });
    Ok(())
}

fn hold(cluster: &mut Cluster, id: NodeId, held: bool) -> Done {
    cluster.node_mut(id)?.is_sync_held = held;
    cluster.work_locally();
    Ok(())
}

fn room(cluster: &mut Cluster, id: NodeId, room: Option<&str>) -> Done {
    let room = match room {
        Some("enough") => DiskSpace::Enough,
        Some("little") => DiskSpace::Little,
        Some("reserve") => DiskSpace::Reserve,
        _ => return Err("expected enough, little or reserve".to_string()),
    };
    cluster.raft(id)?;
    cluster.step(id, Input::DiskSpace(room));
    cluster.work_locally();
    Ok(())
}

fn restart(cluster: &mut Cluster, id: NodeId) -> Done {
    if cluster.raft(id).is_ok() {
        return Err("it is up".to_string());
    }
    cluster.restart(id);
    Ok(())
}

/// Damages durable data on a stopped server's disk.
fn corrupt(cluster: &mut Cluster, verb: &str, rest: &[&str]) -> Done {
    let id = node(rest, 0)?;
    if cluster.raft(id).is_ok() {
        return Err("it is up".to_string());
    }
    let Node { disk, is_sync_held, .. } = cluster.node_mut(id)?;
    match verb {
        "rot" => {
            let first = number(rest, 1)?;
            let last = if rest.len() > 2 { number(rest, 2)? } else { first };
            if last < first {
                return Err("the last entry comes before the first".into());
            }
            disk.rot(LogIndex(first), LogIndex(last));
        }
        "forget" | "revert" => disk.forget_from(LogIndex(number(rest, 1)?), verb == "forget"),
        _ => {
            *disk = disk.emptied();
            *is_sync_held = false;
        }
    }
    if verb == "replace" {
        cluster.node_mut(id)?.incarnation.0 += 1;
    }
    Ok(())
}

fn snapshot(cluster: &mut Cluster, rest: &[&str]) -> Done {
    let id = node(rest, 0)?;
    let mut bytes = 10;
    let mut at = cluster.raft(id)?.commit().0;
    for word in &rest[1..] {
        match word.split_once('=') {
            Some(("bytes", value)) => bytes = parse_number(value)?,
            Some(("at", value)) => at = parse_number(value)?,
            _ => return Err("expected bytes=N or at=I".to_string()),
        }
    }
    cluster.take_snapshot(id, LogIndex(at), &"s".repeat(bytes as usize))
}

fn count(cluster: &mut Cluster) -> Done {
    let counts = std::mem::take(&mut cluster.delivered);
    let parts: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    cluster.output.push(if parts.is_empty() { "no messages".into() } else { parts.join(", ") });
    Ok(())
}

fn nodes(words: &[&str]) -> Result<Vec<NodeId>, String> {
    words.iter().map(|word| parse_node(word)).collect()
}

fn node(rest: &[&str], at: usize) -> Result<NodeId, String> {
    parse_node(rest.get(at).ok_or("which server?")?)
}

/// Parses a server's name, such as `n1`.
pub fn parse_node(word: &str) -> Result<NodeId, String> {
    let id = word.strip_prefix('n').and_then(|id| id.parse().ok());
    let id = id.filter(|id| (1..=SERVERS_MAX).contains(id));
    id.map(NodeId).ok_or(format!("{word:.20} is no server: they are n1 to n{SERVERS_MAX}"))
}

fn number(rest: &[&str], at: usize) -> Result<u64, String> {
    parse_number(rest.get(at).ok_or("how many?")?)
}

/// Parses a number of at most a million.
pub fn parse_number(word: &str) -> Result<u64, String> {
    parse_up_to(word, NUMBER_MAX)
}

fn parse_up_to(word: &str, max: u64) -> Result<u64, String> {
    let number = word.parse().ok().filter(|number| *number <= max);
    number.ok_or(format!("{word:.20} is no number from 0 to {max}"))
}

/// Parses a list of terms. For example, `1,1,4*3` expands to 1 1 4 4 4.
fn parse_terms(word: &str) -> Result<Vec<u64>, String> {
    let mut terms = Vec::new();
    for part in word.split(',').filter(|part| !part.is_empty()) {
        let (term, times) = part.split_once('*').unwrap_or((part, "1"));
        terms.extend(std::iter::repeat_n(parse_number(term)?, parse_number(times)? as usize));
        if terms.len() > GIVEN_ENTRIES_MAX {
            return Err(format!("a log has at most {GIVEN_ENTRIES_MAX} entries"));
        }
    }
    if terms.first() == Some(&0) || !terms.is_sorted() {
        return Err("the terms in a log start at 1, and never fall".into());
    }
    Ok(terms)
}
