//! `quorate sim`: runs scenarios in the simulator.

mod campaign;
mod catalogue;
mod files;
mod scale;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, print_result};
use quorate_scenarios::{
    CHECKER_STEPS, CoveragePoint, RunOptions, all_services, chain, clocks, divergence, isolation,
    jobs, kv, labs, loads, management, namespace, pages, raft, regressions, roster, views, zk,
};

use campaign::{Campaign, Scenario, Seeds, Total};
use catalogue::Catalogue;
use files::TraceFiles;

/// Run a scenario in the simulator. Exits with 1 if a guarantee is violated, and with 2 if a run
/// is undecided
///
/// The first failing seed is rerun to save its trace, an HTML replay and the client history under
/// target/sim. The report shows the exact directory.
///
/// A run is undecided if the checker reaches its limit on the client history. Repeat it with a
/// higher --checker-steps.
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
#[command(after_help = "Examples:
  quorate sim raft --seed 7
  quorate sim raft --seed 7 --html storm.html      generate an HTML replay
  quorate sim raft --seed 7 --trace storm.jsonl
  quorate sim zk --seeds 100
  quorate sim zk --seed 7 --history seen.jsonl && quorate check seen.jsonl --html seen.html
  quorate sim raft --nodes 5 --seeds 1000
  quorate sim raft --seed 1 --seeds 1000 --situations --json")]
#[command(mut_subcommands(with_example))]
pub enum Sim {
    /// Test a whole cluster with ZooKeeper, etcd, Redis and files, while an operator changes it under
    /// faults
    Cluster(ScenarioOptions),
    /// Test Raft under crashes, partitions, message loss, slow disks and clock faults
    Raft(Members),
    /// Test membership changes across multiple Raft groups under faults
    Roster(ScenarioOptions),
    /// Test the replacement of dead voters by workers under faults
    Replacement(ScenarioOptions),
    /// Test the nodes' management: joins, roles, restarts, upgrades and rotations overlap under faults
    Management(ScenarioOptions),
    /// Test a rolling upgrade that adds a Raft group
    Upgrade(ScenarioOptions),
    /// Test ZooKeeper's consistency guarantees under faults
    Zk(Recorded),
    /// Test that ZooKeeper's "ready" znode pattern gives readers a consistent configuration under
    /// faults
    ReadyFile(Recorded),
    /// Test the key-value service under faults for linearizability, exactly-once writes and
    /// gap-free watches
    Kv(Recorded),
    /// Test etcd's locks and elections under faults, checking mutual exclusion, fairness and cleanup
    KvLocks(ScenarioOptions),
    /// Test the chain configuration service under faults, checking that no node acts on an expired
    /// view
    Views(ScenarioOptions),
    /// Test imports into a running ZooKeeper or etcd under faults, checking that each is whole or absent
    Loads(ScenarioOptions),
    /// Test cluster time under wrong and jumping wall clocks, checking that no file expires early
    Clocks(ScenarioOptions),
    /// Test the file system under faults for consistency, durable replicas and eventual repair
    Files(ScenarioOptions),
    /// Test the file system on workers, whose links to the voters also fail
    FilesWorkers(ScenarioOptions),
    /// Test the file system while its chunks become stripes, and change their layout
    FilesCoded(ScenarioOptions),
    /// Test each safety rule of erasure coding, with the fault that it guards against
    Stripes(ScenarioOptions),
    /// Test that conditional writes, copies and listings of S3 objects are linearizable under faults
    S3(ScenarioOptions),
    /// Test the repair of a lost rack in a large cluster, and measure its control traffic
    FilesScale(scale::Scale),
    /// Test the store of pages against a model, with a crash after every disk operation
    Pages(ScenarioOptions),
    /// Test masters with different caches, whose pages are damaged or find no room
    Namespace(ScenarioOptions),
    /// Test chain replication under faults for linearizability, exactly-once writes and eventual
    /// repair
    Chain(Recorded),
    /// Test chain replication together with the Raft group that grants its leases, on the same
    /// hosts
    ChainViews(Recorded),
    /// Test a chain whose replicas move between voters and workers, and replace dead ones
    ChainPlacement(Recorded),
    /// Test that nodes restart the replicas of a chain whose processes die, hang or do not start
    ChainSupervision(Recorded),
    /// Test what a chain promises in each durability mode, after graceful shutdowns and in backups
    ChainDurability(ScenarioOptions),
    /// Test that a chain keeps every acknowledged write, or waits, after a total outage has damaged disks
    ChainOutage(ScenarioOptions),
    /// Test that a Raft group notices and rebuilds replicas whose state changes silently
    Divergence(ScenarioOptions),
    /// Test that a Raft group panics, stalls and is parked without harm to its neighbours
    Isolation(ScenarioOptions),
    /// Test that a chain notices and rebuilds replicas whose state changes silently
    ChainDivergence(ScenarioOptions),
    /// Test chains that share their nodes' leases, while one replica stalls, ends or is busy
    ChainSharedLease(ScenarioOptions),
    /// Test named instances, whose chains are placed, moved and deleted on shared nodes under faults
    ChainInstances(ScenarioOptions),
    /// Test Redis under faults with pipelines, transactions, retries, blocking pops and Pub/Sub
    Redis(Recorded),
    /// Test Redis clients at gateways, whose connections move between replicas under faults
    RedisGateway(Recorded),
    /// Test changes of a Redis instance's number of shards while clients use it
    RedisReshard(ScenarioOptions),
    /// Test the membership, coordination and key-value services on a shared log under faults
    Together(ScenarioOptions),
    /// Test that MapReduce jobs produce correct output and counters under faults
    Jobs(ScenarioOptions),
    /// Test the same with workers that hold no Raft state, and whose links and racks fail
    JobsWorkers(ScenarioOptions),
    /// Run the tests from MIT 6.824 lab 1 (MapReduce) and the experiments from the MapReduce paper
    JobsLab(Catalogue),
    /// Run the public tests from the MIT 6.824 Raft labs (2A to 2D) with their original limits
    Lab(Catalogue),
    /// Run the public tests from the MIT 6.824 key-value labs (3A and 3B)
    KvLab(Catalogue),
    /// Run regression tests for bugs reported in other Raft implementations
    Regression(Catalogue),
}

/// Gives a scenario an example, unless it has its own.
fn with_example(scenario: clap::Command) -> clap::Command {
    if scenario.get_after_help().is_some() {
        return scenario;
    }
    let example = format!("Example:\n  quorate sim {} --seed 7", scenario.get_name());
    scenario.after_help(example)
}

/// Seeds to run
#[derive(Args)]
pub(crate) struct SeedArgs {
    /// Starting seed. Runs with the same seed are identical
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,

    /// Number of consecutive seeds to run
    #[arg(long, value_name = "N", default_value_t = 1)]
    seeds: u64,

    /// Number of parallel runs [default: one per core]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,

    /// Maximum number of search steps for checking a client history. A run that needs more is
    /// undecided
    #[arg(
        long,
        value_name = "N",
        default_value_t = CHECKER_STEPS,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    checker_steps: u64,

    /// Print JSON; the last line is the summary
    #[arg(long)]
    json: bool,
}

impl SeedArgs {
    fn seeds(&self) -> Seeds {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Seeds { first: self.seed, count: self.seeds, threads: self.threads.unwrap_or(cores) }
    }
}

/// Options for a run that injects faults and then lets the cluster recover
#[derive(Args)]
pub(crate) struct ScenarioOptions {
    #[command(flatten)]
    seeds: SeedArgs,

    #[command(flatten)]
    files: TraceFiles,

    /// Maximum number of extra runs for shrinking the first failure (0 disables shrinking)
    #[arg(long, value_name = "N", default_value_t = 400)]
    shrink: u32,

    /// Show how often each fault, operation and coverage point of Raft occurred [default: list the
    /// missed coverage points if there are several seeds]
    #[arg(long)]
    situations: bool,
}

impl Sim {
    /// Runs the command. Failure reports name `commit` as the source of this build.
    pub fn run(self, commit: Option<&'static str>) -> Result<Done, Failure> {
        campaign::COMMIT.get_or_init(|| commit);
        match self {
            Self::Raft(Members { recorded, nodes }) => {
                let scenario = |seed, options: &RunOptions| raft::run_over(nodes, seed, options);
                recorded.storm.run_with(raft::NAME, recorded.history.as_deref(), &scenario)
            }
            Self::Cluster(storm) => storm.run(quorate_scenarios::cluster::NAME),
            Self::Roster(storm) => storm.run(roster::NAME),
            Self::Replacement(storm) => storm.run(roster::replacement::NAME),
            Self::Management(storm) => storm.run(management::NAME),
            Self::Upgrade(storm) => storm.run(roster::UPGRADE),
            Self::Zk(recorded) => recorded.run(zk::NAME),
            Self::ReadyFile(recorded) => recorded.run(zk::READY_FILE),
            Self::Kv(recorded) => recorded.run(kv::NAME),
            Self::KvLocks(storm) => storm.run(kv::locks::NAME),
            Self::Files(storm) => storm.run(quorate_scenarios::files::NAME),
            Self::FilesWorkers(storm) => storm.run(quorate_scenarios::files::WORKERS),
            Self::FilesCoded(storm) => storm.run(quorate_scenarios::files::CODED),
            Self::Stripes(storm) => storm.run(quorate_scenarios::files::stripes::NAME),
            Self::S3(storm) => storm.run(quorate_scenarios::files::OBJECTS),
            Self::FilesScale(scale) => scale.run(),
            Self::Pages(storm) => storm.run(pages::NAME),
            Self::Namespace(storm) => storm.run(namespace::NAME),
            Self::Views(storm) => storm.run(views::NAME),
            Self::Loads(storm) => storm.run(loads::NAME),
            Self::Clocks(storm) => storm.run(clocks::NAME),
            Self::Chain(recorded) => recorded.run(chain::NAME),
            Self::ChainViews(recorded) => recorded.run(chain::on_views::NAME),
            Self::ChainPlacement(recorded) => recorded.run(chain::placed::NAME),
            Self::ChainSupervision(recorded) => recorded.run(chain::supervised::NAME),
            Self::ChainDurability(storm) => storm.run(chain::durability::NAME),
            Self::ChainOutage(storm) => storm.run(chain::outage::NAME),
            Self::Divergence(storm) => storm.run(divergence::NAME),
            Self::Isolation(storm) => storm.run(isolation::NAME),
            Self::ChainDivergence(storm) => storm.run(chain::divergence::NAME),
            Self::ChainInstances(storm) => storm.run(chain::instances::NAME),
            Self::ChainSharedLease(storm) => storm.run(chain::shared_lease::NAME),
            Self::Redis(recorded) => recorded.run(chain::redis::NAME),
            Self::RedisGateway(recorded) => recorded.run(chain::redis::GATEWAY_NAME),
            Self::RedisReshard(storm) => storm.run(chain::redis::resharding::NAME),
            Self::Together(storm) => storm.run(all_services::NAME),
            Self::Jobs(storm) => storm.run(jobs::NAME),
            Self::JobsWorkers(storm) => storm.run(jobs::ON_WORKERS),
            Self::JobsLab(tests) => tests.run(jobs::labs::NAME, jobs::labs::CATALOGUE),
            Self::KvLab(tests) => tests.run(kv::labs::NAME, kv::labs::CATALOGUE),
            Self::Lab(tests) => tests.run(labs::NAME, labs::CATALOGUE),
            Self::Regression(tests) => tests.run(regressions::NAME, regressions::CATALOGUE),
        }
    }
}

/// A run that records the clients' history
#[derive(Args)]
pub(crate) struct Recorded {
    #[command(flatten)]
    storm: ScenarioOptions,

    /// Save the client history for `quorate check` (see docs/testing/histories.md). Uses the first failing
    /// seed, or the first seed if all pass
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

/// A run with a given number of servers
#[derive(Args)]
pub(crate) struct Members {
    #[command(flatten)]
    recorded: Recorded,

    /// Number of servers [default: 3 to 7, depending on the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
}

fn scenario(name: &str) -> quorate_scenarios::Scenario {
    quorate_scenarios::by_name(name).expect("every scenario is listed")
}

impl Recorded {
    fn run(&self, name: &str) -> Result<Done, Failure> {
        self.storm.run_with(name, self.history.as_deref(), &scenario(name))
    }
}

impl ScenarioOptions {
    fn run(&self, name: &str) -> Result<Done, Failure> {
        self.run_with(name, None, &scenario(name))
    }

    fn run_with(
        &self,
        name: &str,
        history: Option<&Path>,
        scenario: &Scenario<'_>,
    ) -> Result<Done, Failure> {
        let first = self.seeds.seed;
        let folder = files::FOLDER.into();
        let trace = self.files.are_wanted();
        let shrink_runs = self.shrink;
        let checker_steps = self.seeds.checker_steps;
        let options = RunOptions { trace, history: history.is_some(), shrink_runs, checker_steps };
        let campaign =
            Campaign { seeds: self.seeds.seeds(), options, json: self.seeds.json, folder };
        let total = campaign.run(scenario);
        let title = format!("{name}, seed {}", total.failed.unwrap_or(first));
        self.files.write(&title, &total.trace)?;
        if let Some(file) = history {
            files::write_history(file, total.history.as_deref().unwrap_or_default())?;
        }
        if self.seeds.json {
            print_result(&total.to_json(name, first).to_string());
        } else {
            self.print_total(&total);
        }
        Ok(total.done())
    }

    fn print_total(&self, total: &Total) {
        let first = self.seeds.seed;
        let seeds = match total.seeds {
            0 => "no seeds".to_string(),
            1 => format!("seed {first}"),
            count => format!("seeds {first} to {}", first + (count - 1)),
        };
        print_result(&format!(
            "{seeds}: {}\n{} events in {:.1} s ({:.0} per CPU second), {:.0} s of virtual time\n\
             {} elections, {} entries committed; trace hash {}",
            total.verdict(),
            total.events,
            total.seconds,
            total.events_per_cpu_second(),
            total.virtual_ms as f64 / 1e3,
            total.elections,
            total.committed,
            total.hash,
        ));
        total.print_first_undecided();
        if self.situations || total.seeds > 1 && total.situations.has_requirements() {
            for (name, count) in total.situations.named_counts() {
                print_result(&format!("{count:>12}  {name}"));
            }
        }
        if self.situations {
            for situation in CoveragePoint::ALL {
                let count = total.situations.count(*situation);
                print_result(&format!("{count:>12}  {}", situation.name()));
            }
        } else if total.seeds > 1 && total.elections > 0 {
            // One seed misses most situations, and a scenario without Raft misses all.
            for situation in total.situations.never() {
                print_result(&format!("never reached: {}", situation.name()));
            }
        }
    }
}
