//! A deterministic scheduler. Each command has a thread, but only one thread runs at a time. At each request
//! the seed decides which one continues, so the library's blocking code runs unmodified.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use quorate_contracts::Random;

use crate::checks::Checks;
use crate::cluster::Cluster;

pub(crate) const DAY_MS: u64 = 86_400_000;
const STEP_MS: u64 = 200;

/// How likely each fault is at a request, in parts per million.
#[derive(Clone, Copy, Default)]
pub(crate) struct Faults {
    pub(crate) stall_ppm: u32,
    pub(crate) crash_ppm: u32,
    pub(crate) jump_ppm: u32,
    /// The chance that a deletion which timed out, and was retried, still takes effect later.
    pub(crate) late_ppm: u32,
    /// Whether the S3 server fails now and then.
    pub(crate) is_flaky: bool,
}

/// Objects by key, each with the time when it was written.
pub(crate) type Objects = BTreeMap<String, (Vec<u8>, u64)>;

struct Thread {
    /// The thread is stalled until this step.
    stalled_until: u64,
    wake: Arc<Condvar>,
}

pub(crate) struct State {
    pub(crate) random: Random,
    pub(crate) faults: Faults,
    pub(crate) now_ms: u64,
    pub(crate) objects: Objects,
    pub(crate) late_deletions: Vec<String>,
    pub(crate) cluster: Cluster,
    pub(crate) checks: Checks,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) violation: Option<String>,
    step: u64,
    threads: BTreeMap<u64, Thread>,
    running: u64,
    last_thread: u64,
}

impl State {
    pub(crate) fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    pub(crate) fn fail(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    /// Advances the simulation by one step: moves the clock, may change the cluster's data, and may apply a
    /// delayed deletion.
    fn advance(&mut self) {
        self.step += 1;
        self.now_ms += STEP_MS;
        if self.random.chance_ppm(self.faults.jump_ppm) {
            self.now_ms +=
                [400_000, 3_600_000, 3_600_000, 8 * DAY_MS][self.random.below(4) as usize];
        }
        if self.random.chance_ppm(150_000) {
            let change = self.cluster.change(&mut self.random, self.now_ms);
            self.count(change);
        }
        if !self.late_deletions.is_empty() && self.random.chance_ppm(10_000) {
            self.objects.remove(&self.late_deletions.remove(0));
            self.count("late deletions");
            self.check();
        }
    }

    /// Chooses the thread that runs next. That is mostly the same one, if it can go on.
    fn switch(&mut self) {
        let Some(earliest) = self.threads.values().map(|it| it.stalled_until).min() else { return };
        self.step = self.step.max(earliest);
        let ready = self.threads.iter().filter(|(_, it)| it.stalled_until <= self.step);
        let ready = Vec::from_iter(ready.map(|(id, _)| *id));
        if !ready.contains(&self.running) || self.random.chance_ppm(200_000) {
            self.running = ready[self.random.below(ready.len() as u64) as usize];
            self.threads[&self.running].wake.notify_one();
        }
    }
}

pub(crate) struct World(Mutex<State>);

/// A drop guard that schedules the next thread when this one ends, even by a panic.
struct Exit<'a>(&'a World, u64);

impl Drop for Exit<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.threads.remove(&self.1);
        state.switch();
    }
}

impl World {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        let mut random = Random::new(seed);
        let mut pick = |rates: [u32; 3]| rates[random.below(3) as usize];
        let faults = Faults {
            stall_ppm: pick([10_000, 30_000, 80_000]),
            crash_ppm: pick([0, 0, 5_000]),
            jump_ppm: pick([0, 10_000, 60_000]),
            late_ppm: pick([0, 0, 200_000]),
            is_flaky: seed.is_multiple_of(4),
        };
        Arc::new(Self(Mutex::new(State {
            random,
            faults,
            now_ms: DAY_MS,
            objects: Objects::new(),
            late_deletions: Vec::new(),
            cluster: Cluster::default(),
            checks: Checks::default(),
            counts: BTreeMap::new(),
            violation: None,
            step: 0,
            threads: BTreeMap::new(),
            running: 0,
            last_thread: 0,
        })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs each function on a thread of its own, until all have returned.
    pub(crate) fn run(&self, all: &[&(dyn Fn() + Sync)]) {
        std::thread::scope(|scope| {
            for work in all {
                let id = self.add_thread();
                scope.spawn(move || self.enter(id, work));
            }
            self.state().switch();
        });
    }

    pub(crate) fn add_thread(&self) -> u64 {
        let mut state = self.state();
        state.last_thread += 1;
        let id = state.last_thread;
        state.threads.insert(id, Thread { stalled_until: 0, wake: Arc::default() });
        id
    }

    pub(crate) fn enter(&self, id: u64, work: &dyn Fn()) {
        let _exit = Exit(self, id);
        wait_for_turn(self.state(), id);
        work();
    }

    /// Lets other threads run until this one has ended.
    pub(crate) fn join(&self, id: u64) {
        self.state().threads.entry(id).and_modify(|it| it.stalled_until = 0);
        while self.state().threads.contains_key(&id) {
            self.pause(0);
        }
    }

    /// Lets other threads run, for at least this many steps unless they all stall too.
    pub(crate) fn pause(&self, steps: u64) {
        let mut state = self.state();
        state.advance();
        let id = state.running;
        let until = state.step + steps;
        state.threads.entry(id).and_modify(|it| it.stalled_until = until);
        state.switch();
        wait_for_turn(state, id);
    }

    /// The pause before a command.
    pub(crate) fn rest(&self) {
        let steps = self.state().random.below(200);
        self.pause(steps);
    }

    /// The pause before a request takes effect.
    pub(crate) fn delay(&self) {
        let mut state = self.state();
        let stall_ppm = state.faults.stall_ppm;
        let steps = if state.random.chance_ppm(stall_ppm) { state.random.below(300) } else { 0 };
        drop(state);
        self.pause(steps);
    }
}

fn wait_for_turn(state: MutexGuard<'_, State>, id: u64) {
    let wake = state.threads[&id].wake.clone();
    drop(wake.wait_while(state, |state| state.running != id));
}
