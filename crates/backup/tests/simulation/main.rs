//! Runs backups, prunes and verifications at once on one bucket, while the cluster writes, compacts
//! and frees chunks. Commands stall and crash at any request, deletions arrive late, time jumps so
//! that leases and announcements expire, and the cluster's disks are rolled back.
//!
//! `BACKUP_SEEDS=1..5000` chooses the seeds. A seed always gives the same run.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the commands, and what must hold for their results |
//! | `world` | runs one thread at a time, and injects the faults |
//! | `process`, `server` | the host and the S3 server, as one command sees them |
//! | `cluster` | a real namespace, with chunks in memory |
//! | `checks` | what must hold for the bucket after each change |
//! | `damage` | scripted runs in which objects are damaged |
//! | `restoring` | restores a backup, with interruptions |
//! | `directory`, `outage` | scripted runs in a real directory, and over a real socket |

mod checks;
mod cluster;
mod damage;
mod directory;
mod outage;
mod process;
mod restoring;
mod server;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_backup::{Access, Fault, Manifest, Retention, Step, VerifyOptions, prune, verify};

use cluster::{Reader, SERVICES};
use process::Process;
use world::{DAY_MS, Faults, World};

const SEEDS: &str = "1..50";

fn back_up(process: &Process) -> Result<(), Fault> {
    back_up_in_lists(process, |id| [1, 3, usize::MAX][(id % 3) as usize])
}

/// `ranges_per_list` gets the backup's id.
fn back_up_in_lists(process: &Process, ranges_per_list: fn(u64) -> usize) -> Result<(), Fault> {
    let repository = process.open(Access::Add)?;
    let mut manifest = {
        let mut state = process.world.state();
        state.cluster.readers += 1;
        Manifest { id: state.random.next_u64(), begun_ms: state.now_ms, ..Manifest::default() }
    };
    let reader = Reader { process, backup: manifest.id };
    let taken = repository.begin(manifest.id, None).and_then(|mut backup| {
        backup.ranges_per_list = ranges_per_list(manifest.id);
        let taken = backup.take(&reader, &SERVICES.map(Step::Snapshot), &mut manifest);
        backup.end();
        taken.map_err(|failure| failure.fault)
    });
    let mut state = process.world.state();
    state.cluster.readers -= 1;
    taken?;
    state.count(if manifest.omitted.is_empty() {
        "complete backups"
    } else {
        "incomplete backups"
    });
    state.checks.acknowledged.insert(manifest.id);
    state.check();
    Ok(())
}

fn prune_old(process: &Process) -> Result<(), Fault> {
    let last = process.world.state().random.between(1, 3) as u16;
    let rules = Retention { last, daily: 0, weekly: 0 };
    let pruned = prune(&process.open(Access::Prune)?, rules, &|_| true, false)?;
    let outcome = match pruned.freed_bytes {
        _ if pruned.is_postponed => "postponed prunes",
        0 => "idle prunes",
        _ => "prunes that freed pieces",
    };
    process.world.state().count(outcome);
    Ok(())
}

fn verify_all(process: &Process) -> Result<(), Fault> {
    let found = verify(&process.open(Access::Read)?, VerifyOptions::default())?;
    let mut state = process.world.state();
    if !found.bad_pieces.is_empty() {
        state.fail(format!("No false alarm: {found:?}"));
    }
    state.count("verifications");
    Ok(())
}

type Command = fn(&Process) -> Result<(), Fault>;

/// A command fails only if it has crashed or stalled for long, or if a later backup has displaced it.
fn run(world: &Arc<World>, command: Command) {
    let process = Process::new(world);
    let result = command(&process);
    let mut state = world.state();
    match result {
        Ok(()) => {}
        Err(_) if process.has_crashed() => state.count("crashes"),
        Err(Fault::Overtaken) if state.faults.jump_ppm > 0 => state.count("overtaken backups"),
        Err(Fault::AlreadyPruned) => state.count("backups that were pruned at once"),
        Err(fault) => state.fail(format!("No needless failure: {fault:?}")),
    }
}

fn repeat(world: &Arc<World>, command: Command, times: u32) {
    for _ in 0..times {
        world.rest();
        run(world, command);
    }
}

/// After the faults, one backup and two prunes leave no piece that is not needed.
fn recover(world: &Arc<World>) {
    world.state().faults = Faults::default();
    world.state().now_ms += 8 * DAY_MS;
    for command in [back_up, prune_old, prune_old, verify_all] {
        run(world, command);
    }
    world.state().check_nothing_is_left();
}

/// Runs one seed. Returns how often each event of interest occurred, for coverage checks.
fn simulate(seed: u64) -> BTreeMap<&'static str, u64> {
    let world = &World::new(seed);
    Process::observer(world).open(Access::Add).unwrap();
    world.state().cluster.add_files((seed % 2 * 3) as u8);
    world.run(&[
        &|| repeat(world, back_up, 6),
        &|| repeat(world, back_up, 6),
        &|| repeat(world, prune_old, 8),
        &|| repeat(world, prune_old, 8),
        &|| repeat(world, verify_all, 2),
    ]);
    world.run(&[&|| recover(world)]);
    let state = world.state();
    if let Some(violation) = &state.violation {
        panic!("{violation} (seed {seed})");
    }
    state.counts.clone()
}

#[test]
fn listed_backups_stay_complete_through_all_faults() {
    let seeds = std::env::var("BACKUP_SEEDS").unwrap_or(SEEDS.into());
    let (first, last) = seeds.split_once("..").expect("BACKUP_SEEDS is FIRST..LAST");
    let seeds = first.parse().unwrap()..=last.parse().unwrap();
    let mut totals = BTreeMap::<_, u64>::new();
    for (name, count) in seeds.clone().flat_map(simulate) {
        *totals.entry(name).or_default() += count;
    }
    let expected = [
        "complete backups",
        "incomplete backups",
        "overtaken backups",
        "postponed prunes",
        "prunes that freed pieces",
        "crashes",
        "failed requests",
        "late deletions",
        "compactions",
        "rollbacks",
    ];
    let is_covered = expected.iter().all(|name| totals.contains_key(name));
    assert!(is_covered || seeds.count() < 50, "Coverage: only {totals:?}");
}

#[test]
fn a_seed_repeats_its_run() {
    for seed in 1..=3 {
        assert_eq!(simulate(seed), simulate(seed));
    }
}
