//! Scheduled backups on simulated nodes: single faults by script, and all of them at once by seed.

use std::collections::BTreeSet;

use quorate_contracts::{ClusterId, NodeId, Random, Time};
use quorate_controller::View;
use quorate_controller::backups::{
    Keep, Outcome, Runner, S3Access, Schedule, ScheduleRequest, Step, Target,
};
use quorate_roster::{Placement, RecordEdit, Records, Section};

use crate::cluster::{Cluster, assert_outcome};

/// The simulation begins at a midnight.
const BEGIN_S: u64 = 20_000 * 86_400;

fn schedule_request(every_s: u64) -> ScheduleRequest {
    ScheduleRequest {
        repository: "/backups".into(),
        every_s,
        at_s: None,
        keep: Keep { last: 3, ..Keep::default() },
        limit_rate: None,
        password: Some("sesame".into()),
        s3: None,
    }
}

#[derive(Default)]
struct Node {
    runner: Runner,
    token: String,
    records: Records,
    /// The number of its run, and when that will end.
    job: Option<(u64, u64)>,
    /// Until then it does nothing: it is dead or frozen.
    down_until_s: u64,
    /// Until then it runs, but neither hears nor reaches the others.
    cut_until_s: u64,
    is_impaired: bool,
}

/// Voters 1 to 3 and worker 4. A step is one second.
struct World {
    random: Random,
    now_s: u64,
    /// How far the cluster's time is ahead of the monotonic clocks.
    skew_s: u64,
    placement: Placement,
    records: Records,
    /// Proposals, each with the time at which it reaches the log.
    proposed: Vec<(u64, RecordEdit)>,
    nodes: [Node; 4],
    run_takes_s: u64,
    leaderless_until_s: u64,
    target_down_until_s: u64,
    /// The second and the node of each start.
    starts: Vec<(u64, u64)>,
    started: BTreeSet<u64>,
    stored: BTreeSet<String>,
}

impl World {
    fn new(seed: u64, schedule_request: &ScheduleRequest) -> Self {
        let mut world = Self {
            random: Random::new(seed),
            now_s: 0,
            skew_s: BEGIN_S,
            placement: Cluster::new().placement(),
            records: Records::default(),
            proposed: Vec::new(),
            nodes: Default::default(),
            run_takes_s: 10,
            leaderless_until_s: 0,
            target_down_until_s: 0,
            starts: Vec::new(),
            started: BTreeSet::new(),
            stored: BTreeSet::new(),
        };
        (1..=4).for_each(|id| world.kill(id, 0));
        world.set(schedule_request);
        world
    }

    fn unix_s(&self) -> u64 {
        self.now_s + self.skew_s
    }

    fn schedule(&self) -> Schedule {
        Schedule::read(&self.records).unwrap()
    }

    fn set(&mut self, schedule_request: &ScheduleRequest) {
        self.records.apply(schedule_request.edits(&self.records, self.unix_s()).unwrap()).unwrap();
    }

    fn request(&mut self) {
        self.records.apply(vec![self.schedule().request(&self.records, self.unix_s())]).unwrap();
    }

    fn node(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// Only the node's copy of the records survives.
    fn kill(&mut self, id: u64, for_s: u64) {
        let token = self.random.next_u64().to_string();
        let down_until_s = self.now_s + for_s;
        let records = self.node(id).records.clone();
        *self.node(id) = Node { token, records, down_until_s, ..Node::default() };
    }

    /// Proposals in flight are lost, or reach the log much later.
    fn change_leader(&mut self, for_s: u64) {
        self.leaderless_until_s = self.now_s + for_s;
        self.proposed.retain(|_| self.random.below(2) == 0);
        self.proposed.iter_mut().for_each(|(at_s, _)| *at_s += self.random.below(60));
    }

    fn run_until(&mut self, end_s: u64) {
        while self.now_s < end_s {
            (1..=4).for_each(|id| self.round(id));
            let version = self.records.version();
            let is_committed =
                |(at_s, _): &mut (u64, _)| self.leaderless_until_s.max(*at_s) <= self.now_s;
            for (_, edit) in self.proposed.extract_if(.., is_committed) {
                _ = self.records.apply(vec![edit]);
            }
            if self.records.version() != version {
                self.check();
            }
            self.now_s += 1;
        }
    }

    fn round(&mut self, id: u64) {
        let now_s = self.now_s;
        let unix_s = self.unix_s();
        let node = &mut self.nodes[id as usize - 1];
        let is_connected = node.cut_until_s <= now_s;
        if now_s < node.down_until_s {
            return;
        }
        if is_connected {
            node.records = self.records.clone();
        }
        if let Some((number, _)) = node.job.take_if(|(_, end_s)| *end_s <= now_s) {
            let backup = (self.target_down_until_s <= now_s).then(|| format!("{number} of {id}"));
            self.stored.extend(backup.clone());
            let error = backup.is_none().then(|| "the target is down".into());
            node.runner.finish(Outcome { backup, error });
        }
        let placement = &self.placement;
        let records = &node.records;
        let view =
            View { node: NodeId(id), cluster: ClusterId(7), level: 13, unix_s, placement, records };
        match node.runner.next(
            Time::from_millis(now_s * 1_000),
            view,
            &node.token,
            node.is_impaired,
        ) {
            Some(Step::Propose(edit)) if is_connected => self.proposed.push((now_s, edit)),
            Some(Step::Start) => {
                let number = number_of(records);
                assert!(self.started.insert(number), "run {number} starts twice");
                assert!(node.job.is_none() && id <= 3, "n{id} may not start a run");
                node.job = Some((number, now_s + self.run_takes_s));
                self.starts.push((now_s, id));
            }
            Some(Step::Stop) => {
                node.job = None;
                node.token = self.random.next_u64().to_string();
            }
            Some(Step::Propose(_)) | None => {}
        }
        let is_own = || Schedule::read(records).is_some_and(|it| it.accepts(&node.token));
        assert!(node.job.is_none() || is_own(), "n{id} goes on with a run that it has lost");
    }

    fn check(&self) {
        let Some(schedule) = Schedule::read(&self.records) else { return };
        assert!(self.nodes.iter().filter(|it| schedule.accepts(&it.token)).count() <= 1);
        assert!(schedule.runs.is_sorted_by(|newer, older| newer.number > older.number));
        if let Some(run) = schedule.runs.first().filter(|run| run.error.is_none()) {
            let own = format!("{} of {}", run.number, run.node.0);
            assert!(run.backup.as_ref() == Some(&own) && self.stored.contains(&own), "{run:?}");
        }
    }

    fn errors(&self) -> Vec<String> {
        self.schedule().runs.into_iter().rev().filter_map(|run| run.error).collect()
    }
}

/// The number of the run that is under way.
fn number_of(records: &Records) -> u64 {
    let record = &records.get(Section::BACKUPS, "schedule").unwrap().value;
    serde_json::from_slice::<serde_json::Value>(record).unwrap()["runs_begun"].as_u64().unwrap()
}

/// A name, a script, the second and the node of each start, and the runs' errors.
type Case<'a> = (&'a str, fn(&mut World), &'a [(u64, u64)], &'a [&'a str]);

/// Each script acts at second 5, during the first run. Runs take 10 s, and are due every 300 s.
#[test]
fn who_runs_when() {
    #[rustfmt::skip]
    let table: [Case<'_>; 11] = [
        ("nothing happens", |_| {}, &[(1, 3), (301, 3), (601, 3)], &[]),
        ("the runner dies", |it| it.kill(3, 999), &[(1, 3), (27, 2), (301, 2), (601, 2)], &["n3 stopped answering during the run"]),
        ("it is cut off", |it| it.node(3).cut_until_s = 99, &[(1, 3), (27, 2), (301, 2), (601, 2)], &["n3 stopped answering during the run"]),
        ("it restarts", |it| it.kill(3, 1), &[(1, 3), (12, 2), (301, 2), (601, 2)], &["n3 was restarted during the run"]),
        ("a short election", |it| it.change_leader(10), &[(1, 3), (301, 3), (601, 3)], &[]),
        ("it falls sick", |it| it.node(3).is_impaired = true, &[(1, 3), (303, 2), (601, 2)], &[]),
        ("all fall sick", |it| (1..=3).for_each(|id| it.node(id).is_impaired = true), &[(1, 3), (331, 3), (631, 3)], &[]),
        ("an operator asks", World::request, &[(1, 3), (14, 3), (301, 3), (601, 3)], &[]),
        ("a long run", |it| it.node(3).job = Some((1, 400)), &[(1, 3), (601, 3)], &[]),
        ("the time goes back", |it| { it.run_until(100); it.skew_s -= 3_000 }, &[(1, 3), (101, 3), (301, 3), (601, 3)], &[]),
        ("the target is down", |it| it.target_down_until_s = 100,
            &[(1, 3), (17, 2), (38, 1), (69, 3), (120, 2), (301, 2), (601, 2)], &["the target is down"; 4]),
    ];
    for (what, script, starts, errors) in table {
        let mut world = World::new(1, &schedule_request(300));
        world.run_until(5);
        script(&mut world);
        world.run_until(700);
        assert_eq!(world.starts, starts, "{what}");
        assert_eq!(world.errors(), errors, "{what}");
    }
}

#[test]
fn runs_keep_their_time_of_day_and_end_with_the_schedule() {
    let mut world =
        World::new(1, &ScheduleRequest { at_s: Some(3_700), ..schedule_request(1_800) });
    world.run_until(1_905);
    world.records.apply(Schedule::removal(&world.records)).unwrap();
    world.run_until(4_000);
    assert_eq!(world.starts, [(1, 3), (101, 3), (1_901, 3)]);
    assert!(world.stored.len() == 2 && Target::read(&world.records).is_none());
}

#[test]
fn new_keys_are_saved_at_once_if_backups_keep_the_authority() {
    let mut world = World::new(1, &schedule_request(3_600));
    for (at_s, section, key) in [
        (50, Section::KEYS, "authority"),
        (100, Section::BACKUPS, "recovery secret"),
        (200, Section::KEYS, "authority"),
    ] {
        world.run_until(at_s);
        world.records.apply(vec![world.records.put(section, key, "new")]).unwrap();
    }
    world.run_until(300);
    assert_eq!(world.starts, [(1, 3), (101, 3), (201, 3)]);
}

#[test]
fn after_any_faults_each_period_has_one_good_run() {
    const EVERY_S: u64 = 60;
    let variable = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let first = variable("SCHEDULE_SEED").unwrap_or(0);
    for seed in first..first + variable("SCHEDULE_SEEDS").unwrap_or(8) {
        let mut world = World::new(seed, &schedule_request(EVERY_S));
        while world.now_s < 600 {
            let id = 1 + world.random.below(3);
            let for_s = world.random.below(50);
            let until_s = world.now_s + for_s;
            match world.random.below(9) {
                0 | 1 => world.kill(id, for_s),
                2 => world.node(id).down_until_s = until_s,
                3 => world.node(id).cut_until_s = until_s,
                4 => world.change_leader(for_s),
                5 => world.target_down_until_s = until_s,
                6 => world.skew_s = BEGIN_S - 86_400 + world.random.below(2 * 86_400),
                7 => world.request(),
                _ => world.set(&schedule_request(EVERY_S)),
            }
            world.run_takes_s = world.random.between(1, 40);
            let end_s = world.now_s + world.random.between(1, 25);
            world.run_until(end_s);
        }
        world.run_takes_s = 10;
        world.run_until(900);
        let before = world.starts.len();
        world.run_until(900 + 3 * EVERY_S);
        let runs = world.schedule().runs;
        assert_eq!(world.starts.len() - before, 3, "seed {seed}: {runs:?}");
        assert!(runs[..3].iter().all(|run| run.error.is_none()), "seed {seed}: {runs:?}");
    }
}

#[test]
fn a_request_is_checked() {
    fn on_s3(schedule_request: &mut ScheduleRequest, endpoint: &str) {
        schedule_request.repository = "s3://bucket/prefix".into();
        let access_key = "key".into();
        let secret_key = "secret".into();
        let endpoint = endpoint.into();
        schedule_request.s3 =
            Some(S3Access { endpoint, region: None, access_key, secret_key, ca_pem: None });
    }
    type Change = fn(&mut ScheduleRequest);
    let table: [(Change, &str); 12] = [
        (|_| {}, "ok"),
        (|it| on_s3(it, "https://s3.example"), "ok"),
        (|it| on_s3(it, "s3.example"), "must start with http"),
        (|it| on_s3(it, "https://ann:secret@s3.example"), "may not hold a user"),
        (|it| it.repository = "s3://bucket".into(), "needs its server"),
        (|it| it.repository = "s3:///prefix".into(), "absolute path"),
        (|it| it.repository = "--to=file".into(), "absolute path"),
        (|it| it.repository = "/a\nb".into(), "control characters"),
        (|it| it.password = Some("a\nb".into()), "one line"),
        (|it| it.every_s = 0, "between 10 seconds"),
        (|it| it.at_s = Some(86_400), "time of day"),
        (|it| it.keep = Keep::default(), "at least one rule"),
    ];
    for (change, expected) in table {
        let mut schedule_request = schedule_request(60);
        change(&mut schedule_request);
        assert_outcome(expected, schedule_request.edits(&Records::default(), BEGIN_S), expected);
    }
}

#[test]
fn a_mistyped_password_does_not_replace_a_schedule_that_works() {
    let mut world = World::new(1, &schedule_request(300));
    let mistyped = ScheduleRequest { password: Some("sesam".into()), ..schedule_request(300) };
    assert_outcome("before the first backup", mistyped.edits(&world.records, BEGIN_S), "ok");
    world.run_until(100);
    let elsewhere = ScheduleRequest { repository: "/other".into(), ..mistyped.clone() };
    for (request, expected) in
        [(mistyped, "not the password"), (elsewhere, "ok"), (schedule_request(600), "ok")]
    {
        assert_outcome(expected, request.edits(&world.records, world.unix_s()), expected);
    }
}

#[test]
fn the_records_of_level_13_keep_their_meaning_and_workers_get_no_secret() {
    let schedule = r#"{"repository":"/backups","every_s":300,"keep":{"last":3,"daily":0,"weekly":0},"limit_rate":null,"offset_s":0,"created_unix_s":1728000000,"next_unix_s":1728000600,"requested_run":1,"keys_version":1,"runs_begun":2,"failures":0,"running":{"node":3,"started_unix_s":1728000300,"token_sha256":"DIGEST"},"last_success_unix_s":1728000011,"has_stored":true,"runs":[{"number":1,"started_unix_ms":1728000000000,"ended_unix_ms":1728000011000,"node":3,"backup":"1 of 3","error":null}]}"#;
    let target = r#"{"repository":"/backups","password":"sesame","s3":null}"#;
    let mut world = World::new(1, &schedule_request(300));
    world.run_until(305);
    let schedule =
        schedule.replace("DIGEST", &quorate_roster::users::digest(world.node(3).token.as_bytes()));
    let stored = |section, key| world.records.get(section, key).unwrap().value.clone();
    assert_eq!(stored(Section::BACKUPS, "schedule"), schedule);
    assert_eq!(stored(Section::KEYS, "backup target"), target);
    assert!(Target::read(&world.records.shared()).is_none());
}
