//! Tests the restore of a chain after a total outage (CR-12). All nodes lose power right after an
//! acknowledged write. Each disk returns intact, with damage in its last batch, or empty. The nodes
//! start in a random order, up to twice the restore's wait apart, and some restart once more.
//!
//! | the nodes that have returned | the chain must |
//! | --- | --- |
//! | one with an intact disk | serve after the wait, with every acknowledged write |
//! | all, and not all are empty | serve |
//! | any others | not serve, until an operator recovers it from the longest log |

use std::time::Duration;

use quorate_contracts::{NodeId, Random};

use super::fixture::{Fixture, LEASE};
use super::setting::Setting;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-outage";

const OUTAGES: usize = 2;
const RESTORE_WAIT: Duration = Duration::from_millis(1_500);
/// The time limit for a restorable chain to resume serving.
const RESTORE_MAX: Duration = Duration::from_secs(4);

/// The state of a disk after an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Condition {
    Intact,
    Torn,
    Lost,
}

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut random = Random::new(seed).derive("script");
    let mut setting = Setting::quiet(random.between(2, 4));
    setting.config.restore_wait = RESTORE_WAIT;
    // A replica sets a damaged log aside only if every write needs at least two replicas.
    setting.config.writes_min = 2;
    super::fixture::run_script(NAME, seed, setting, options, |fixture| {
        let mut script = Script { fixture, random, kept: Vec::new() };
        (0..OUTAGES).for_each(|_| script.outage());
    })
}

struct Script<'a> {
    fixture: &'a mut Fixture,
    random: Random,
    /// The numbers that the list must begin with.
    kept: Vec<u64>,
}

impl Script<'_> {
    fn outage(&mut self) {
        let mut absent = self.fixture.line();
        for _ in 0..self.random.between(2, 4) {
            self.write(absent[0]);
        }
        let is_unsynced = self.random.chance_ppm(500_000);
        if is_unsynced {
            // Some disks get a write that is not acknowledged, so an intact log may be the shorter one.
            self.fixture.write(absent[0]);
            self.fixture.pass(Duration::from_millis(self.random.between(1, 3)));
        }
        absent.iter().for_each(|node| self.fixture.crash(*node));
        self.fixture.hosts_mut().invariants.forget_applied();
        let mut returned = Vec::new();
        while !absent.is_empty() {
            let node = absent.swap_remove(self.random.below(absent.len() as u64) as usize);
            returned.push(self.bring_back(node, is_unsynced));
            if self.check_availability(&mut returned, absent.is_empty(), is_unsynced) {
                break;
            }
        }
        absent.iter().for_each(|node| self.fixture.restart(*node));
        self.fixture.open();
        self.check_data(&returned);
    }

    fn write(&mut self, node: NodeId) {
        let write = self.fixture.write(node);
        self.fixture.until("every call is answered", LEASE, |fixture| fixture.is_answered(write));
        self.kept.push(self.fixture.number);
    }

    /// Draws the state of a node's disk after the outage, and starts the node.
    fn bring_back(&mut self, node: NodeId, is_unsynced: bool) -> Condition {
        use Condition::{Intact, Lost, Torn};
        let condition = [Intact, Torn, Torn, Lost][self.random.below(4) as usize];
        let incarnation = self.fixture.volume(node).incarnation;
        match condition {
            Intact => {}
            Torn => {
                // A write that was cut short and has also lost its header leaves no trace.
                let is_in_header = !is_unsynced && self.random.chance_ppm(500_000);
                self.fixture.volume(node).damage_last_batch(is_in_header);
            }
            Lost => self.fixture.volume(node).wipe(),
        }
        self.fixture.restart(node);
        if self.random.chance_ppm(300_000) {
            self.fixture.pass(LEASE / 2);
            self.fixture.crash(node);
            self.fixture.restart(node);
        }
        // A replica discards its log if a later write proves that the damaged batch was durable.
        if self.fixture.volume(node).incarnation == incarnation { condition } else { Lost }
    }

    /// Returns whether the chain serves. With an unsynced write, the outage itself may have torn a
    /// disk that was spared damage, or the damage may have hit the remains of that write.
    fn check_availability(
        &mut self,
        disks: &mut Vec<Condition>,
        is_all: bool,
        is_unsynced: bool,
    ) -> bool {
        let has_intact = disks.contains(&Condition::Intact);
        let has_files = disks.iter().any(|it| *it != Condition::Lost);
        if (has_intact && !is_unsynced) || (is_all && has_files) {
            self.fixture.until("the chain is restored", RESTORE_MAX, Fixture::serves);
            return true;
        }
        self.fixture.pass(2 * RESTORE_WAIT);
        if self.fixture.serves() {
            assert!(
                has_intact || is_unsynced,
                "doubtful disks wait: the chain serves from {disks:?}"
            );
            // A chain that serves without waiting must have every acknowledged write, as if a disk were
            // intact.
            disks.push(Condition::Intact);
            return true;
        }
        let gives_up = is_all || self.random.chance_ppm(200_000);
        if gives_up {
            self.fixture.recover();
            self.fixture.until("an operator can recover the chain", RESTORE_MAX, Fixture::serves);
        }
        gives_up
    }

    /// A torn disk may lack the last write, and lost disks have none.
    fn check_data(&mut self, disks: &[Condition]) {
        if disks.iter().all(|it| *it == Condition::Lost) {
            self.kept.clear();
        } else if !disks.contains(&Condition::Intact) {
            self.kept.pop();
        }
        let nodes = self.fixture.line();
        let list = self.fixture.list(nodes[0]);
        let kept = &self.kept;
        assert!(list.starts_with(kept), "acknowledged writes survive: {list:?} lacks {kept:?}");
        for node in nodes {
            assert!(self.fixture.list(node) == list, "one history: {node} differs from {list:?}");
        }
        self.kept = list;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-12: runs a sample of seeds.
    #[test]
    fn a_restore_keeps_every_acknowledged_write_or_waits() {
        crate::must_pass(run, 1..=60);
    }
}
