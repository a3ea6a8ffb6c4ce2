//! Converts a chunk into a stripe, with a fault at a chosen step. Random faults rarely hit these moments.
//!
//! Each seed runs one trial on three voters without disks, and six or seven workers. The layout is 4+2.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random};
use quorate_files::{Config, Removal, Request, Volume, file_name};
use quorate_namespace::{Change, ChunkId, Command, Extent, Slice, Stripe, StripeState};
use quorate_sim::WorldOptions;

use super::audit;
use super::case::{Case, DONE, N1};
use super::deployment::coding_config;
use super::host::Host;
use super::model::noise;
use super::operation::{Ending, Operation, create};
use super::stock::ID;
use crate::report::ensure;
use crate::simulation::Checked;
use crate::{Failure, Report, RunOptions, Summary, guarded};

/// The scenario's name.
pub const NAME: &str = "stripes";

const VOTERS: u64 = 3;
const LENGTH: usize = 199_999;
const WHOLE: Extent = Extent { chunk: ChunkId(1), offset: 0, length: LENGTH as u32 };
const WAIT_MS_MAX: u64 = 60_000;

/// A name, the number of workers, and the steps.
type Trial = (&'static str, u64, fn(&mut Case, &mut Random) -> Checked);

const TRIALS: [Trial; 11] = [
    ("a crash after the ids are reserved", 7, |case, random| crash_at(case, random, Moment::Begun)),
    ("a crash while fragments are written", 7, |case, random| {
        crash_at(case, random, Moment::Writing)
    }),
    ("a crash while they are read back", 7, |case, random| crash_at(case, random, Moment::Written)),
    ("a crash after the commit", 7, |case, random| crash_at(case, random, Moment::Committed)),
    ("a crash while the copies are deleted", 7, |case, random| {
        crash_at(case, random, Moment::Deleting)
    }),
    ("a voter misses the commit", 7, |case, _| lag_voter(case).map(drop)),
    ("a new fragment is lost", 6, |case, _| lose_fragment(case, false)),
    ("a host has two fragments", 6, |case, _| lose_fragment(case, true)),
    ("a backup reads a deleted stripe", 7, read_for_backup),
    ("a fragment has wrong bytes with right checksums", 7, forge_fragment),
    ("hosts are to be removed", 7, ask_guard),
];

/// Runs the trial of a seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let (name, workers, trial) = TRIALS[(seed % TRIALS.len() as u64) as usize];
    let config = Config { coding: "4+2".parse().ok(), ..coding_config() };
    let mut case = Case::create(
        seed,
        hosts(workers, &config),
        WorldOptions { trace: options.trace, ..WorldOptions::production() },
    );
    let outcome = guarded(|| {
        case.wait(3_000);
        case.put("/a", LENGTH);
        trial(&mut case, &mut Random::new(seed).derive("trial"))
    });
    match outcome {
        Ok(()) => Ok(Summary::of(seed, &case.cluster)),
        Err(failure) => {
            Err(Box::new(Report::of(NAME.into(), seed, name.into(), failure, &case.cluster)))
        }
    }
}

pub(super) fn hosts(workers: u64, config: &Config) -> Vec<Host> {
    let voters = (0..VOTERS).map(|_| Host::new(config.clone(), 0));
    voters.chain((0..workers).map(|_| Host::worker(config.clone(), 1))).collect()
}

/// The five steps of a conversion.
#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    Begun,
    Writing,
    Written,
    Committed,
    Deleting,
}

impl Case {
    /// The newest stripe of the first chunk.
    fn stripe(&self) -> Option<Stripe> {
        self.site.namespace(&self.cluster)?.stripes_of(WHOLE.chunk).last()
    }

    fn has_reached(&self, moment: Moment) -> bool {
        let Some(stripe) = self.stripe() else { return false };
        let is_held = |range| !audit::holders(&self.site, range).is_empty();
        let mut fragments = audit::fragments(&stripe).into_iter();
        match moment {
            Moment::Begun => true,
            Moment::Writing => fragments.any(|it| is_held(Extent { length: 1, ..it })),
            Moment::Written => fragments.all(is_held),
            Moment::Committed => stripe.state == StripeState::Current,
            Moment::Deleting => audit::holders(&self.site, WHOLE).len() < 3,
        }
    }

    /// Runs until the first chunk's conversion has reached a step, and returns its stripe.
    pub(super) fn run_to(&mut self, moment: Moment) -> Result<Stripe, Failure> {
        for _ in 0..WAIT_MS_MAX {
            if let Some(stripe) = self.stripe()
                && self.has_reached(moment)
            {
                return Ok(stripe);
            }
            self.wait(1);
        }
        Err(Failure::liveness(
            "a sealed chunk becomes a stripe",
            format!("{moment:?} is not reached"),
        ))
    }

    /// Runs until nothing is left to repair, convert or delete.
    pub(super) fn run_until_tidy(&mut self) -> Checked {
        let mut tidy = Ok(());
        for _ in 0..WAIT_MS_MAX / 3_000 {
            self.wait(3_000);
            tidy = audit::check_no_leftovers(&self.cluster, &mut self.site, N1);
            if tidy.is_ok() {
                break;
            }
        }
        tidy.map_err(|what| Failure::liveness("a conversion leaves nothing behind", what))
    }

    /// Checks for some seconds that the first chunk is as safe on the running hosts as this many copies.
    fn watch(&mut self, copies: usize, property: &str) -> Checked {
        (0..100).try_for_each(|_| {
            self.wait(100);
            let Self { cluster, site, .. } = self;
            let is_safe =
                audit::is_as_safe_as(copies, (cluster, site), WHOLE, |it| cluster.is_up(it));
            ensure(is_safe, property, || audit::describe(cluster, site, WHOLE))
        })
    }

    fn check_content(&mut self) -> Checked {
        let found = self.get("/a");
        ensure(found == Ending::Read(noise(LENGTH).into()), "every byte reads right", || {
            "/a differs".into()
        })
    }

    pub(super) fn holder(&self, stripe: &Stripe, index: usize) -> NodeId {
        audit::holders(&self.site, audit::fragments(stripe)[index])[0]
    }

    fn file(&mut self, node: NodeId, id: ChunkId) -> Option<Bytes> {
        self.site.host(node).volumes[0].content(&file_name(id))
    }

    /// Stores a chunk file under an id while its host is off, or deletes that file.
    fn plant(&mut self, node: NodeId, id: ChunkId, file: Option<Bytes>) -> Checked {
        self.cluster.crash(node, true);
        self.site.poll(&mut self.cluster)?;
        let volume = &mut self.site.host(node).volumes[0];
        let name = file_name(id);
        let changed = match file.map(Vec::from) {
            None => volume.remove(&name),
            Some(mut file) => {
                file[ID].copy_from_slice(&id.0.to_be_bytes());
                let written =
                    volume.create(&name).and_then(|()| volume.write(&name, 0, &[file.into()]));
                written.and_then(|()| volume.sync(&name))
            }
        };
        changed.and_then(|()| volume.sync_directory()).expect("the disk works");
        self.cluster.restart(node);
        Ok(())
    }

    fn propose(&mut self, command: Command) {
        self.site.request(N1, 0, |ticket| Request::Change(ticket, command));
        self.wait(500);
    }
}

/// Cuts the power of all hosts, of the leader or of a holder of the chunk.
fn crash_at(case: &mut Case, random: &mut Random, moment: Moment) -> Checked {
    let holders = audit::holders(&case.site, WHOLE);
    case.run_to(moment)?;
    let victims = match random.below(4) {
        0 => case.cluster.ids(),
        1 => Vec::from_iter(case.cluster.leader()),
        2 => holders,
        _ => vec![holders[random.below(3) as usize]],
    };
    victims.iter().for_each(|node| case.cluster.crash(*node, random.chance_ppm(500_000)));
    case.wait(random.between(1, 1_000));
    victims.iter().for_each(|node| case.cluster.restart(*node));
    case.watch(3, "enough durable replicas")?;
    case.run_until_tidy()?;
    case.run_to(Moment::Deleting)?;
    case.check_content()
}

/// Stops a follower before the stripe is committed, and returns the follower and the stripe. The chunk's
/// replicas must be kept, because a recovery from that follower would need them.
fn lag_voter(case: &mut Case) -> Result<(NodeId, Stripe), Failure> {
    case.run_to(Moment::Writing)?;
    let voter = [2, 3].map(NodeId).into_iter().find(|it| case.cluster.leader() != Some(*it));
    let voter = voter.expect("only one leads");
    case.cluster.crash(voter, true);
    let stripe = case.run_to(Moment::Committed)?;
    case.wait(5_000);
    let copies = audit::holders(&case.site, WHOLE);
    ensure(copies.len() == 3, "every voter has the commit first", || {
        format!("the copies are on {copies:?}")
    })?;
    Ok((voter, stripe))
}

/// Removes a fragment's host while the chunk's replicas still exist. No other host is free, and the layout
/// does not change.
fn lose_fragment(case: &mut Case, has_duplicate: bool) -> Checked {
    let (voter, stripe) = lag_voter(case)?;
    case.site.tune(&mut case.cluster, |config| config.code_after = Duration::from_secs(3_600));
    let copies = audit::holders(&case.site, WHOLE);
    let index = (0..6)
        .find(|it| !copies.contains(&case.holder(&stripe, *it)))
        .expect("six hosts have fragments");
    let lost = case.holder(&stripe, index);
    if has_duplicate {
        let file = case.file(lost, stripe.fragment(index));
        case.plant(copies[0], stripe.fragment(index), file)?;
    }
    case.cluster.crash(lost, false);
    case.wait(2_000);
    case.cluster.restart(voter);
    case.watch(3, "the old form outlasts an incomplete new one")?;
    case.cluster.restart(lost);
    case.run_until_tidy()?;
    case.check_content()
}

/// The backup's lease is older than the fragments' ids.
fn read_for_backup(case: &mut Case, _: &mut Random) -> Checked {
    case.propose(Command::Lease { backup: 1, until_ms: i64::MAX, below: ChunkId(2) });
    case.run_until_tidy()?;
    case.run_to(Moment::Deleting)?;
    assert_eq!(case.write(1, "/a", Change::Delete { recursive: false, keep_ms: 0 }, 0), DONE);
    case.wait(10_000);
    let mut read = Operation::new(u64::MAX, N1);
    read.download(
        &mut case.site,
        Slice { length: LENGTH as u64, extents: vec![WHOLE], ..Slice::default() },
    );
    let is_read = case.drive(&mut [read], WAIT_MS_MAX) == [Ending::Read(noise(LENGTH).into())];
    ensure(is_read, "a backup can read what it has leased", || "the fragments are gone".into())?;
    case.propose(Command::Lease { backup: 1, until_ms: 0, below: ChunkId(0) });
    case.run_until_tidy()
}

/// Two fragments are lost, and one of the four others belongs to another stripe.
fn forge_fragment(case: &mut Case, random: &mut Random) -> Checked {
    let other = case.begin(1, "/b", create(true), vec![7; LENGTH].into());
    assert_eq!(case.drive(&mut [other], WAIT_MS_MAX), [DONE]);
    case.run_until_tidy()?;
    let stripe = case.run_to(Moment::Deleting)?;
    let other = audit::committed(&case.cluster, &case.site)[1].chunk;
    let other =
        audit::current_stripe(&case.cluster, &case.site, other).expect("all chunks are coded");
    let first = random.below(6) as usize;
    let [forged, lost, also_lost] = [0, 1, 2].map(|offset| (first + offset) % 6);
    let holders = Vec::from_iter((0..6).map(|index| case.holder(&stripe, index)));
    let original = case.file(holders[forged], stripe.fragment(forged));
    let wrong = case.file(case.holder(&other, 0), other.first);
    case.plant(holders[forged], stripe.fragment(forged), wrong)?;
    for index in [lost, also_lost] {
        case.plant(holders[index], stripe.fragment(index), None)?;
    }
    case.wait(10_000);
    let rebuilt = audit::fragments(&stripe)
        .into_iter()
        .filter(|it| !audit::holders(&case.site, *it).is_empty());
    ensure(rebuilt.count() == 4, "a rebuilt fragment matches its hash", || {
        audit::describe(&case.cluster, &case.site, WHOLE)
    })?;
    case.plant(holders[forged], stripe.fragment(forged), original)?;
    case.run_until_tidy()?;
    case.check_content()
}

/// The removal guard must allow any two hosts to leave, and three only if one of them has no fragment.
fn ask_guard(case: &mut Case, random: &mut Random) -> Checked {
    case.run_until_tidy()?;
    let stripe = case.run_to(Moment::Deleting)?;
    let first = random.below(6) as usize;
    for (count, is_lost) in [(2, false), (3, true)] {
        let leaving = (first..first + count).map(|index| case.holder(&stripe, index % 6)).collect();
        let removal =
            Removal { staying: &case.cluster.ids().into_iter().collect() - &leaving, leaving };
        let master = case.site.current_master(&case.cluster, N1).expect("the cluster is idle");
        let answer = master.service().would_lose_data(master.machine(), &removal);
        ensure(answer == is_lost, "the guard knows what a stripe can lose", || {
            format!("{removal:?}: {answer}")
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    /// Runs each trial once. Use `quorate sim stripes` to run more.
    #[test]
    fn no_fault_during_a_conversion_loses_data_or_leaves_a_fragment() {
        crate::must_pass(super::run, 1..=super::TRIALS.len() as u64);
    }
}
