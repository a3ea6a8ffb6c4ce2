//! Tests of a few timekeepers on a perfect network. The scenario `clocks` adds faults.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time, WireFormat, hex};

use super::*;

const DAY_S: i64 = 86_400;
const YEAR_S: i64 = 365 * DAY_S;
const START_S: i64 = 1_800_000_000;

#[derive(Default)]
struct Machine {
    keeper: Option<Timekeeper>,
    stored: Option<Stored>,
    boots: u128,
    error_s: i64,
}

/// Voters, whose monotonic clocks show the true time.
struct Cluster {
    now: Time,
    machines: BTreeMap<u64, Machine>,
}

impl Cluster {
    fn new(voters: u64) -> Self {
        let machines = (1..=voters).map(|id| (id, Machine::default())).collect();
        let mut cluster = Self { now: Time::ZERO, machines };
        (1..=voters).for_each(|id| cluster.start(id));
        cluster.run();
        cluster
    }

    fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    fn clocks(&self, id: u64) -> Clocks {
        let wall_s = START_S + self.machines[&id].error_s;
        Clocks { now: self.now, wall: Timeline::through(Time::ZERO, wall_s * 1_000_000) }
    }

    fn stop(&mut self, id: u64) {
        self.machine(id).keeper = None;
    }

    fn start(&mut self, id: u64) {
        let clocks = self.clocks(id);
        let machine = self.machine(id);
        let boot = Some(BootId(machine.boots));
        machine.keeper = Some(Timekeeper::new(NodeId(id), boot, id, machine.stored, clocks));
    }

    fn reboot(&mut self, id: u64) {
        self.machine(id).boots += 1;
        self.start(id);
    }

    /// Runs for ten seconds.
    fn run(&mut self) {
        let ids: Vec<u64> = self.machines.keys().copied().collect();
        for _ in 0..10 {
            self.now += Duration::from_secs(1);
            ids.iter().for_each(|id| self.wake(*id));
        }
    }

    fn wake(&mut self, id: u64) {
        let clocks = self.clocks(id);
        let voters = self.machines.keys().copied().map(NodeId).collect();
        let Some(mut keeper) = self.machine(id).keeper.take() else { return };
        for (to, ask) in keeper.wake(clocks, voters) {
            let theirs = self.clocks(to.0);
            let other = self.machine(to.0).keeper.as_mut();
            if let Some(answer) = other.and_then(|it| it.receive(theirs, NodeId(id), ask)) {
                keeper.receive(clocks, to, answer);
            }
        }
        let machine = self.machine(id);
        machine.stored = keeper.take_unstored(clocks.now).or(machine.stored);
        machine.keeper = Some(keeper);
    }

    fn confirm(&mut self, id: u64, ahead_s: i64) -> Result<(), NotConfirmed> {
        let now = self.now;
        self.machine(id).keeper.as_mut().unwrap().confirm(now, (START_S + ahead_s) * 1_000)
    }

    /// Describes a node's time, with its errors in whole days.
    fn show(&self, id: u64) -> String {
        let reading = self.machines[&id].keeper.as_ref().unwrap().reading();
        let truth = Timeline::through(Time::ZERO, START_S * 1_000_000);
        let days = |line: Timeline| line.lead_ms(truth) / 1_000 / DAY_S;
        let expiry = if reading.file_expiry().is_some() { "expire" } else { "stay" };
        let time = days(reading.time);
        format!("{:?} {time:+}, files {:+} {expiry}", reading.source, days(reading.file_date()))
    }
}

#[test]
fn one_wrong_clock_of_three_changes_nothing() {
    for error_s in [YEAR_S, -YEAR_S] {
        let mut cluster = Cluster::new(3);
        cluster.machine(1).error_s = error_s;
        cluster.run();
        assert_eq!([1, 2, 3].map(|id| cluster.show(id)), ["Agreed +0, files +0 expire"; 3]);
        cluster.stop(3);
        cluster.run();
        assert_eq!([1, 2].map(|id| cluster.show(id)), ["Carried +0, files +0 expire"; 2]);
    }
}

#[test]
fn a_restarted_node_carries_its_time_and_a_rebooted_one_takes_over_a_voters() {
    let mut cluster = Cluster::new(3);
    cluster.stop(3);
    cluster.machine(1).error_s = YEAR_S;
    cluster.start(1);
    assert_eq!(cluster.show(1), "Carried +0, files +0 expire");
    cluster.reboot(1);
    assert_eq!(cluster.show(1), "Alone +365, files +365 stay");
    cluster.run();
    assert_eq!(cluster.show(1), "Carried +0, files +0 expire");
}

#[test]
fn two_rebooted_voters_that_disagree_guess_the_right_time_and_expire_no_file() {
    for error_s in [YEAR_S, -YEAR_S] {
        let mut cluster = Cluster::new(3);
        cluster.stop(3);
        cluster.machine(1).error_s = error_s;
        cluster.reboot(1);
        cluster.reboot(2);
        cluster.run();
        assert_eq!([1, 2].map(|id| cluster.show(id)), ["Disputed +0, files +0 stay"; 2]);
    }
}

#[test]
fn a_jump_of_the_only_voter_pauses_expiry_until_its_clock_returns() {
    for (error_s, expected) in [
        (2 * DAY_S, "Agreed +2, files +2 stay"),
        (-2 * DAY_S, "Agreed -2, files +0 stay"),
        (DAY_S - 1, "Agreed +0, files +0 expire"),
    ] {
        let mut cluster = Cluster::new(1);
        cluster.machine(1).error_s = error_s;
        let restarts: [fn(&mut Cluster, u64); 3] = [|_, _| {}, Cluster::start, Cluster::reboot];
        for restart in restarts {
            restart(&mut cluster, 1);
            cluster.run();
            assert_eq!(cluster.show(1), expected);
        }
        cluster.machine(1).error_s = 0;
        cluster.run();
        assert_eq!(cluster.show(1), "Agreed +0, files +0 expire");
    }
}

#[test]
fn a_confirmation_at_one_voter_reaches_all_and_must_name_the_time() {
    let mut cluster = Cluster::new(3);
    cluster.stop(3);
    cluster.machine(1).error_s = YEAR_S;
    cluster.run();
    assert_eq!(cluster.confirm(1, YEAR_S), Err(NotConfirmed::NotAgreed));
    cluster.machine(2).error_s = YEAR_S;
    cluster.run();
    assert_eq!(cluster.confirm(1, 0), Err(NotConfirmed::OtherTime));
    assert_eq!(cluster.show(1), "Agreed +365, files +365 stay");
    assert_eq!(cluster.confirm(1, YEAR_S), Ok(()));
    cluster.start(3);
    cluster.run();
    assert_eq!([1, 2, 3].map(|id| cluster.show(id)), ["Agreed +365, files +365 expire"; 3]);
}

#[test]
fn a_node_without_a_stored_time_does_not_end_a_pause() {
    let mut cluster = Cluster::new(3);
    (1..=3).for_each(|id| cluster.machine(id).error_s = YEAR_S);
    cluster.run();
    cluster.machine(3).stored = None;
    cluster.reboot(3);
    cluster.run();
    assert_eq!([1, 2, 3].map(|id| cluster.show(id)), ["Agreed +365, files +365 stay"; 3]);
}

#[test]
fn messages_keep_their_encoding() {
    let answer = Answer { run: 1, asked_ns: 2, wall_us: 3, time_us: None, trusted_us: Some(4) };
    for (message, expected) in [
        (Message::Ask { run: 1, asked_ns: 2 }, format!("01{:016x}{:016x}", 1, 2)),
        (Message::Answer(answer), format!("02{:016x}{:016x}{:016x}0001{:016x}", 1, 2, 3, 4)),
    ] {
        assert_eq!(hex(&message.to_bytes()), expected);
        assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));
    }
}
