//! The file system with a few slow clients, for a cluster that runs other workloads too, and whose
//! nodes change. Every member is a chunkserver, and so is every worker that has registered the
//! service [`quorate_files::SERVICE`].
//!
//! An acknowledged write may have only two replicas, or one if there is only one chunkserver. So
//! the scenario must not destroy a second disk before the first one's chunks have been copied.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{BUILD_LEVEL, GroupId, NodeId, Random, RequestId};
use quorate_files::{
    Coding, Config, HOLDINGS, Input, Master, Removal, State, describe_loss, describe_shortfall,
    file_name,
};
use quorate_namespace::{ChunkId, Extent};
use quorate_raft::Replica;
use quorate_roster::{Departure, Registration};
use quorate_sim::{Cluster, Groups, Handle};

use super::audit;
use super::clients::Clients;
use super::deployment::{DECODED, Deployment, ENCODED, topology_of};
use super::host::Host;
use crate::Failure;
use crate::faults::plan::Action;
use crate::simulation::{Awaited, Checked, Workload};

/// The masters' group, as in a real node.
const GROUP: GroupId = GroupId(5);
/// With a tick of 20 ms, the clients begin two operations per second.
const START_PPM: u32 = 40_000;
const BODY_BYTES_MAX: u64 = 20_000;
/// The name of a fault in a plan.
pub(crate) const DAMAGE: &str = "damage a block of a file";
/// The coverage counters that a run with this fault and enough hosts must reach.
pub(crate) const COUNTS: [&str; 3] = [ENCODED, DECODED, DAMAGE];

pub(crate) type Handles = Handle<Master>;

/// Small chunks, so that every server has some. Repair, coding and cleanup begin within ten seconds.
fn config() -> Config {
    Config {
        chunk_bytes: 8_000,
        small_bytes: 2_000,
        dead_after: Duration::from_secs(10),
        lease: Duration::from_secs(10),
        timeout: Duration::from_secs(10),
        collect_after: Duration::from_secs(10),
        level: BUILD_LEVEL,
        coding: Some(Coding::Auto),
        code_after: Duration::from_secs(4),
        coded_bytes_min: 1_000,
        erase_within: Duration::from_secs(60),
        ..Config::default()
    }
}

/// Adds the masters' group. It begins once all members are [upgraded](Cluster::upgrade).
pub(crate) fn add_groups(groups: &mut Groups) -> Handles {
    groups.add(GROUP, |node, seed| {
        (State::default(), Master::new(node, config(), RequestId::first(seed)))
    })
}

/// Call it before the cluster runs. The cluster must have the system group.
pub(crate) fn new(masters: Handles, cluster: &mut Cluster, seed: u64) -> Box<dyn Workload> {
    let hosts = cluster.ids().iter().map(|_| Host::new(config(), 1)).collect();
    let random = Random::new(seed).derive("file clients");
    Box::new(Files {
        site: Deployment::new(cluster, masters, hosts, seed),
        clients: Clients::new(random, Vec::new(), START_PPM, BODY_BYTES_MAX),
        damaged: BTreeSet::new(),
        is_reading_back: false,
    })
}

struct Files {
    site: Deployment,
    clients: Clients,
    /// The chunks that have had a damaged file.
    damaged: BTreeSet<ChunkId>,
    is_reading_back: bool,
}

impl Files {
    /// Returns a node's master, unless it is in an outage. Its state is incomplete then, so it answers no
    /// queries.
    fn master<'a>(&self, cluster: &'a Cluster, node: NodeId) -> Option<&'a Replica<Master>> {
        cluster.replica(&self.site.masters, node).filter(|it| it.outage().is_none())
    }

    /// Flips a bit in a file of a chunk that can survive the loss of two hosts and has not been damaged
    /// before. The node reads the file at once, because the removal guard cannot account for undetected
    /// damage.
    fn damage(&mut self, cluster: &mut Cluster, node: NodeId, random: &mut Random) -> Option<()> {
        let (file, chunk) = self.site.pick_file(cluster, node, 0, random)?;
        let row = self.site.namespace(cluster)?.chunk(chunk).filter(|it| it.sealed)?;
        let whole = Extent { chunk, offset: 0, length: row.length };
        let is_safe =
            audit::is_as_safe_as(3, (cluster, &self.site), whole, |it| cluster.is_awake(it));
        if is_safe && self.site.serves(node) && self.damaged.insert(chunk) {
            cluster.annotate(Some(node), || format!("a bit flips in {file}"));
            cluster.count(DAMAGE);
            self.site.host(node).volumes[0].rot(&file_name(file), random.next_u64());
            self.site.drive(node, |driver, _| {
                let transfer = driver.begin_transfer(0);
                driver.input(Input::Check(transfer, Extent { chunk: file, ..whole }, node));
                driver.end_transfer(transfer);
            });
        }
        Some(())
    }

    /// Checks on the disks that every chunk is as safe as three replicas on running nodes that are not
    /// leaving. With fewer such nodes, it must be as safe as one replica on each.
    fn check_replication(&self, cluster: &Cluster) -> Result<(), String> {
        let leader = cluster.leader_of(GROUP);
        let leader = leader.filter(|it| self.site.current_master(cluster, *it).is_some());
        let mut staying = topology_of(cluster.placement(leader.ok_or("no master leads")?)).nodes;
        staying.retain(|node, info| !info.is_draining && self.site.serves(*node));
        for range in audit::committed(cluster, &self.site) {
            let stays = |node| staying.contains_key(&node);
            if !audit::is_as_safe_as(staying.len().clamp(1, 3), (cluster, &self.site), range, stays)
            {
                return Err(format!(
                    "{}, of {:?}",
                    audit::describe(cluster, &self.site, range),
                    staying.keys()
                ));
            }
        }
        Ok(())
    }
}

impl Workload for Files {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        loop {
            self.site.poll(cluster)?;
            if self.site.responses.is_empty() {
                return Ok(());
            }
            self.clients.receive(&mut self.site)?;
        }
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.poll(cluster)?;
        self.site.crashed.clear();
        self.site.count_coding(cluster);
        self.clients.gateways.clear();
        self.clients.gateways.extend(self.site.hosts.keys().filter(|it| self.site.serves(**it)));
        self.clients.tick(&mut self.site)?;
        self.poll(cluster)
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        if let Action::Custom { name: DAMAGE, node, pick } = *action {
            self.damage(cluster, node, &mut Random::new(pick));
        }
        self.poll(cluster)
    }

    /// The files are read back after the repair, so that a drained or removed node cannot serve them.
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        if let Some(awaited) = self.clients.finish() {
            return Ok(Some(awaited));
        }
        if let Err(what) = self.check_replication(cluster) {
            return Ok(Some(Failure::liveness("lost replicas are replaced", what)));
        }
        if !std::mem::replace(&mut self.is_reading_back, true) {
            self.clients.read_everything();
        }
        Ok(self.clients.finish())
    }

    fn register(&self, _: NodeId, registration: &mut Registration) {
        registration.services.insert(quorate_files::SERVICE.into());
    }

    fn holdings(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        node: NodeId,
    ) -> Vec<(&'static str, Option<u64>)> {
        let master = self.master(cluster, voter);
        let now = cluster.clock(voter);
        vec![(HOLDINGS, master.and_then(|it| it.service().holdings(now, it.machine(), node)))]
    }

    /// A real node waits at a read barrier. Here, a master that lags behind gives no answer.
    fn check_removal(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        departure: &Departure,
    ) -> Option<String> {
        let Departure { leaving, staying, .. } = departure.clone();
        let removal = Removal { leaving, staying };
        let is_current = self.site.current_master(cluster, voter).is_some();
        let master = if is_current { self.master(cluster, voter) } else { None };
        describe_loss(master.map(|it| it.service().would_lose_data(it.machine(), &removal)))
    }

    fn shortfall(&self, cluster: &Cluster, node: NodeId) -> Option<String> {
        let master = self.master(cluster, node).filter(|it| it.machine().is_used())?;
        let census = master.service().health(cluster.clock(node), master.machine()).census;
        describe_shortfall(census.missing, census.under_replicated)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Time;
    use quorate_roster::{Change, Edit, TableEdit};
    use quorate_sim::WorldOptions;

    use super::*;
    use crate::faults::plan::{TICK, restart_upgraded};
    use crate::roster::member;
    use crate::script::Script;
    use crate::simulation::{Phases, Simulation};

    type Run = Simulation<Vec<Box<dyn Workload>>>;

    const VOTER: NodeId = NodeId(1);

    fn edit(run: &mut Run, edit: TableEdit) {
        let change = Change { from: None, edit: Edit::Table(edit) };
        run.cluster.propose(VOTER, change, |_, outcome| assert!(outcome.is_ok())).unwrap();
        run.run_for(Duration::from_secs(20)).unwrap();
    }

    #[test]
    fn chunks_follow_the_placement_and_outlast_a_drain_and_a_lost_disk() {
        let mut groups = Groups::default();
        let founder = |id: NodeId| (id, member(id, true));
        groups.add_registry((1..=3).map(NodeId).map(founder).collect());
        let masters = add_groups(&mut groups);
        let options = WorldOptions { nodes: 6, workers: 3, ..WorldOptions::default() };
        let mut cluster = Cluster::new(1, options, groups);
        (1..=3).for_each(|node| restart_upgraded(&mut cluster, NodeId(node)));
        let workloads = vec![new(masters, &mut cluster, 1)];
        let phases =
            Phases { tick: TICK, storm: Duration::ZERO, recovery: Duration::from_secs(60) };
        let mut run = Simulation::new(Script::empty(1), phases, cluster, workloads);
        run.run_until(Time::from_millis(5_000)).unwrap();

        let [drained, replaced, other] = [4, 5, 6].map(NodeId);
        let register = |node: NodeId| {
            let services = (node != other).then(|| quorate_files::SERVICE.into());
            let services = services.into_iter().collect();
            (node, Registration { address: node.to_string(), services, ..Registration::default() })
        };
        edit(&mut run, TableEdit::RegisterWorkers([drained, replaced, other].map(register).into()));
        let held = |run: &Run, node| run.workload.holdings(&run.cluster, VOTER, node)[0].1;
        assert!(held(&run, drained) > Some(0) && held(&run, other) == Some(0));
        let loss = |run: &Run, leaving: &[u64], staying: &[u64]| {
            let [leaving, staying] =
                [leaving, staying].map(|it| it.iter().copied().map(NodeId).collect());
            run.workload.check_removal(
                &run.cluster,
                VOTER,
                &Departure { leaving, down: [].into(), staying },
            )
        };
        assert!(loss(&run, &[1, 2, 3, 4, 5], &[6]).is_some());
        assert_eq!(loss(&run, &[4], &[1, 2, 3, 5, 6]), None);
        // The master still receives the other nodes' heartbeats, but those nodes could be removed at the same
        // time.
        assert!(loss(&run, &[4], &[6]).is_some());

        edit(&mut run, TableEdit::Drain(drained, true));
        assert_eq!(held(&run, drained), Some(0));
        run.cluster.switch_off(drained);
        edit(&mut run, TableEdit::RemoveWorker(drained));

        run.cluster.crash(replaced, false);
        run.cluster.replace(replaced);
        let lacks = |run: &Run| run.workload.shortfall(&run.cluster, VOTER).is_some();
        assert!((0..1_000).any(|_| run.run_for(TICK).is_ok() && lacks(&run)));
        run.heal_and_recover().unwrap();
        assert_eq!(loss(&run, &[5], &[1, 2, 3, 6]), None);
    }
}
