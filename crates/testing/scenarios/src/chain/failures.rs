//! Injects one failure at a time into a healthy chain and measures the resulting outage in virtual
//! time. The results are listed in `docs/chain.md`.

mod joins;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use super::exactly_once::{ClientId, Told};
use super::fault_profile::Weather;
use super::register::{Answer, Ask, Key, Op, Ticket};
use super::run::Run;
use super::server::{KEEPER, Request};

const TICK: Duration = Duration::from_millis(1);
const LEASE: Duration = Duration::from_millis(1_000);
/// The time allowed for recovery in addition to one lease period.
const MORE: Duration = Duration::from_millis(500);
/// A key that is never written.
const QUIET: Key = 9;

/// A test fixture with a three-node chain and a client.
struct Scene {
    run: Run,
    client: ClientId,
    number: u64,
    ticket: Ticket,
    answers: BTreeMap<Ticket, (Time, Answer)>,
}

impl Scene {
    fn new(seed: u64) -> Self {
        let run = Run::new(seed, Weather::quiet(3, LEASE));
        let client = ClientId(Default::default());
        let mut scene = Self { run, client, number: 0, ticket: 0, answers: BTreeMap::new() };
        scene.until("the chain is whole", Duration::from_secs(10), |scene| scene.run.is_whole());
        let open = scene.ask(NodeId(2), Ask::Open);
        scene.until("a client id is opened", LEASE, |scene| scene.answers.contains_key(&open));
        let Answer::Told(Told::Opened(client)) = scene.answers[&open].1 else { panic!("no id") };
        scene.client = client;
        scene
    }

    /// Returns the head, the middle node and the tail, in that order.
    fn line(&self) -> Vec<NodeId> {
        let views = self.run.setting.members().filter_map(|id| self.run.view(id));
        let newest = views.max_by_key(|view| view.epoch).expect("some node is up");
        newest.serving().map(|member| member.node).collect()
    }

    fn now(&self) -> Time {
        self.run.peers.now()
    }

    fn pass(&mut self, duration: Duration) {
        let end = self.now() + duration;
        while self.now() < end {
            self.run.step(TICK).unwrap_or_else(|failure| panic!("{failure:?}"));
            let now = self.now();
            let replies = std::mem::take(&mut self.run.replies);
            self.answers
                .extend(replies.into_iter().map(|(ticket, _, answer)| (ticket, (now, answer))));
        }
    }

    fn until(&mut self, what: &str, limit: Duration, done: impl Fn(&Self) -> bool) -> Duration {
        let began = self.now();
        while !done(self) {
            assert!(self.now().since(began) < limit, "{what}: not within {limit:?}");
            self.pass(TICK);
        }
        self.now().since(began)
    }

    fn ask(&mut self, node: NodeId, ask: Ask) -> Ticket {
        self.ticket += 1;
        self.run.peers.request(node, Request::Client((self.ticket, ask)));
        self.ticket
    }

    fn write(&mut self, node: NodeId) -> Ticket {
        self.number += 1;
        let (client, number) = (self.client, self.number);
        self.ask(node, Ask::Do { client, number, key: 1, op: Op::Append(number) })
    }

    fn read(&mut self, node: NodeId, key: Key) -> Ticket {
        self.ask(node, Ask::Read { key, staleness_max: Duration::ZERO })
    }

    fn is_answered(&self, ticket: Ticket) -> bool {
        self.answers.get(&ticket).is_some_and(|(_, answer)| *answer != Answer::Refused)
    }

    /// Reads the list that the client appends to.
    fn list(&mut self, node: NodeId) -> Vec<u64> {
        let read = self.read(node, 1);
        self.until("the list is read", LEASE, |scene| scene.is_answered(read));
        match &self.answers[&read].1 {
            Answer::Read(values) => values.clone(),
            other => panic!("{other:?}"),
        }
    }

    /// Injects a failure under load and returns two durations. The first is how long writes were
    /// unavailable. The second is the longest time that a surviving node took to read an object
    /// that is never written.
    fn outage(&mut self, fail: impl Fn(&mut Run, NodeId), victim: NodeId) -> (Duration, Duration) {
        let others: Vec<NodeId> = self.line().into_iter().filter(|node| *node != victim).collect();
        fail(&mut self.run, victim);
        let (began, mut reads) = (self.now(), Vec::new());
        let write = self.write(others[0]);
        let wrote = loop {
            reads.extend(
                others.iter().map(|node| (self.now(), self.read(*node, QUIET))).collect::<Vec<_>>(),
            );
            self.pass(Duration::from_millis(5));
            if let Some((at, _)) = self.answers.get(&write) {
                break at.since(began);
            }
            assert!(self.now().since(began) < 5 * LEASE, "{victim} fails, and writes never resume");
        };
        self.pass(Duration::from_millis(50));
        let took = |(asked, read): &(Time, Ticket)| {
            self.answers.get(read).map_or(Duration::MAX, |(at, _)| at.since(*asked))
        };
        (wrote, reads.iter().map(took).max().unwrap_or_default())
    }
}

/// If the tail misses an entry, the entry is resent even though version queries keep the link busy.
#[test]
fn lost_entries_are_sent_again_while_reads_keep_the_link_busy() {
    let mut scene = Scene::new(1);
    let [head, middle, tail] = scene.line()[..] else { panic!("three replicas serve") };
    scene.run.peers.network().cut_one_way(middle, tail);
    let write = scene.write(head);
    scene.pass(20 * TICK);
    scene.run.peers.network().heal();
    for _ in 0..50 {
        scene.read(middle, 1);
        scene.pass(5 * TICK);
    }
    assert!(scene.is_answered(write));
}

/// CR-3: after any replica dies, writes resume within one lease period plus half a second, and
/// nothing is lost. CR-6: during the outage, the surviving replicas serve reads of clean objects
/// without delay.
#[test]
fn writes_resume_after_the_death_of_the_head_the_middle_or_the_tail() {
    for seed in 1..=20 {
        for place in 0..3 {
            let mut scene = Scene::new(seed);
            let victim = scene.line()[place];
            let (writes, reads) = scene.outage(Run::crash, victim);
            assert!(writes <= LEASE + MORE, "seed {seed}, place {place}: {writes:?}");
            assert!(reads <= 2 * TICK, "seed {seed}, place {place}: a clean read took {reads:?}");
            let left = scene.line()[0];
            assert_eq!(scene.list(left), [1], "seed {seed}, place {place}");
        }
    }
}

/// CR-5, rules 1 and 2: an isolated replica serves reads of clean objects only until its lease
/// expires. The other replicas commit nothing until then.
#[test]
fn a_partitioned_replica_stops_serving_reads_before_writes_resume() {
    for place in 0..3 {
        let mut scene = Scene::new(7);
        let victim = scene.line()[place];
        let cut_off = |run: &mut Run, victim: NodeId| {
            let others = (1..=4).map(NodeId).filter(|node| *node != victim);
            others.for_each(|node| run.peers.network().cut(victim, node));
        };
        let before = scene.read(victim, QUIET);
        let (writes, _) = scene.outage(cut_off, victim);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
        let after = scene.read(victim, QUIET);
        scene.pass(3 * LEASE);
        assert!(scene.is_answered(before) && !scene.is_answered(after), "place {place}");
    }
}

/// If two neighbours lose contact but can both still reach the configuration service, the
/// downstream replica leaves the chain.
#[test]
fn writes_resume_after_the_link_between_two_neighbours_fails() {
    for place in 0..2 {
        let mut scene = Scene::new(3);
        let line = scene.line();
        let above = line[place];
        let cut = |run: &mut Run, below: NodeId| run.peers.network().cut_one_way(above, below);
        let (writes, _) = scene.outage(cut, line[place + 1]);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
    }
}

/// Rule 9: if the configuration service is unavailable, the chain serves reads and writes until its
/// leases expire. The chain resumes once the service is available again.
#[test]
fn without_the_configuration_service_the_chain_stops_with_its_leases() {
    let mut scene = Scene::new(4);
    let line = scene.line();
    scene.run.crash(KEEPER);
    let (write, read) = (scene.write(line[1]), scene.read(line[1], QUIET));
    scene.pass(LEASE / 2);
    assert!(scene.is_answered(write) && scene.is_answered(read));
    scene.pass(LEASE);
    let (write, read) = (scene.write(line[1]), scene.read(line[1], QUIET));
    scene.pass(LEASE);
    assert!(!scene.is_answered(write) && !scene.is_answered(read));
    scene.run.restart(KEEPER);
    scene.until("writes resume", LEASE, |scene| scene.is_answered(write));
    assert_eq!(scene.line(), line, "nobody was removed");
}

/// Rule 10: a replica with a slow disk leaves the chain, because it would slow down all the others.
/// It does so only if enough other replicas are serving.
#[test]
fn a_replica_with_a_slow_disk_leaves() {
    for place in 0..3 {
        let mut scene = Scene::new(5);
        let victim = scene.line()[place];
        let slow = |run: &mut Run, node| run.peers.slow_disk(node, Duration::from_secs(20));
        let (writes, _) = scene.outage(slow, victim);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
        let left = scene.line();
        assert!(left.len() == 2 && !left.contains(&victim), "place {place}: {left:?}");
    }
}

/// Rule 10: a slow replica leaves only if the others confirm that they are serving.
#[test]
fn a_replica_with_a_slow_disk_stays_if_all_other_replicas_are_down() {
    let mut scene = Scene::new(12);
    let line = scene.line();
    scene.run.peers.slow_disk(line[0], Duration::from_secs(3));
    scene.write(line[0]);
    line[1..].iter().for_each(|node| scene.run.crash(*node));
    scene.pass(2 * LEASE);
    assert_eq!(scene.line(), line[..1]);
}

/// Rule 8, CR-5: a chain of n replicas survives the loss of n - 1 of them. If all replicas crash,
/// any member of the last view can restore the chain, but a previously removed replica cannot.
#[test]
fn any_replica_of_the_last_view_brings_the_chain_back() {
    for place in 0..2 {
        let mut scene = Scene::new(6);
        let removed = scene.line()[2];
        let (writes, _) = scene.outage(Run::crash, removed);
        assert!(writes <= LEASE + MORE);
        let last_view = scene.line();
        last_view.iter().for_each(|node| scene.run.crash(*node));
        scene.run.restart(removed);
        scene.pass(5 * LEASE);
        assert_eq!(scene.line(), last_view, "{removed} misses what was written");
        scene.run.restart(last_view[place]);
        scene.until("the chain serves", 5 * LEASE, |scene| scene.line() == [last_view[place]]);
        scene.pass(LEASE);
        assert_eq!(scene.list(last_view[place]), [1]);
    }
}

/// CR-4: a joining node copies the state and becomes the tail while writes continue.
#[test]
fn a_newcomer_joins_without_stopping_writes() {
    let mut scene = Scene::new(8);
    let victim = scene.line()[0];
    scene.outage(Run::crash, victim);
    scene.run.restart(victim);
    let (mut longest, began) = (Duration::ZERO, scene.now());
    while scene.line().len() < 3 || scene.now().since(began) < LEASE {
        let head = scene.line()[0];
        let write = scene.write(head);
        let took = scene.until("a write", LEASE, |scene| scene.is_answered(write));
        longest = longest.max(took);
    }
    assert_eq!(scene.line().last(), Some(&victim));
    assert!(longest < Duration::from_millis(100), "a write took {longest:?}");
}

/// Rule 14: writes are pipelined, so a thousand writes do not need a thousand sequential round
/// trips.
#[test]
fn a_thousand_writes_are_a_thousand_updates_in_flight() {
    let mut scene = Scene::new(9);
    let head = scene.line()[0];
    let writes: Vec<Ticket> = (0..1_000).map(|_| scene.write(head)).collect();
    let last = *writes.last().expect("there are some");
    let took = scene.until("the last write", LEASE, |scene| scene.is_answered(last));
    assert!(writes.iter().all(|write| scene.is_answered(*write)));
    assert!(took < Duration::from_millis(50), "{took:?}");
    assert_eq!(scene.list(head), (1..=1_000).collect::<Vec<_>>(), "rule 13: in order");
}

/// Rule 12: the head resolves time-dependent values once, so all replicas agree.
#[test]
fn the_head_decides_what_depends_on_time() {
    let mut scene = Scene::new(11);
    let (line, client) = (scene.line(), scene.client);
    let stamp = scene.ask(line[2], Ask::Do { client, number: 1, key: 1, op: Op::Stamp(0) });
    scene.until("the stamp", LEASE, |scene| scene.is_answered(stamp));
    let seen: Vec<_> = line.iter().map(|node| scene.list(*node)).collect();
    assert!(seen[0][0] > 0 && seen.iter().all(|values| *values == seen[0]), "{seen:?}");
}

/// Rule 2: if a replica acknowledges its removal, the chain does not wait for that replica's lease
/// to expire.
#[test]
fn an_orderly_removal_stops_writes_for_milliseconds() {
    for place in 0..3 {
        let mut scene = Scene::new(10);
        let victim = scene.line()[place];
        let remove = |run: &mut Run, node| run.peers.request(node, Request::Remove(node));
        let (writes, _) = scene.outage(remove, victim);
        assert!(writes < Duration::from_millis(300), "place {place}: {writes:?}");
    }
}
