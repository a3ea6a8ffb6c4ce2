//! Simulation scenarios for all of Quorate's systems. Each scenario combines a workload, a set of
//! faults and a model of the correct behaviour.
//!
//! | scenario | what it simulates |
//! | --- | --- |
//! | [`raft`] | a [`ledger`] of unique values on three to seven servers, under all faults |
//! | [`roster`] | three groups that follow one member list under faults |
//! | [`cluster`] | all of a node but jobs and guests, while an operator changes the cluster under faults |
//! | [`management`] | the nodes' management: joins, roles, restarts, upgrades and rotations overlap under faults |
//! | [`labs`] | every test of the MIT 6.824 Raft labs, under its own name |
//! | [`zk`] | the coordination service, with checks of its client guarantees |
//! | [`regressions`] | bugs reported in other Raft implementations |
//! | [`kv`] | the key/value service with Clerks and watchers, under all faults |
//! | [`kv::locks`] | its locks and elections, with clients that cancel, repeat and expire |
//! | [`loads`] | imports into a running ZooKeeper or etcd, which compete, are killed and are aborted |
//! | [`chain`] | chain replication: clients at every node, while members and views change |
//! | [`chain::redis`] | the Redis server on a chain, under the same faults |
//! | [`chain::on_views`] | a chain whose views and leases come from the `views` Raft group on the same hosts |
//! | [`divergence`], [`chain::divergence`] | replicas whose state changes silently are noticed and rebuilt |
//! | [`isolation`] | one group panics, stalls and is parked, while its neighbours continue |
//! | [`files`] | the file system: masters, chunkservers and their disks, under all faults |
//! | [`files::stripes`] | the conversion of a chunk into a stripe, with a fault at each step |
//! | [`pages`] | one store of pages against a model, with a crash after every disk operation |
//! | [`namespace`] | masters with different caches, whose pages are damaged or find no room |
//! | [`views`] | the configuration service on Raft: no node acts on an obsolete view |
//! | [`clocks`] | cluster time, under wrong and jumping wall clocks |
//! | [`jobs`] | MapReduce jobs under all faults, MIT 6.824 lab 1, and the paper's experiments |
//! | [`all_services`] | the system group, coordination and key/value on the same servers, with one log for all |
//! | [`kv::labs`] | every test of MIT 6.824 lab 3, under its own name |
//!
//! A run is fully determined by its seed. A failure produces a [`Report`] with a command that replays it. Scenarios
//! that plan their faults in advance first shrink the failure, within the budget of [`RunOptions::shrink_runs`]. The
//! short catalogue tests and the scripted scenarios of [`chain`] are not shrunk.
//!
//! If the checker cannot decide a history, the run does not pass. It produces a [`Report`] of kind
//! [`FailureKind::Undecided`], unless another check finds a violation.
//!
//! Out of scope: code that serves clients.

mod agreement;
pub mod all_services;
pub mod chain;
mod check_history;
pub mod clocks;
pub mod cluster;
pub mod divergence;
mod faults;
pub mod files;
pub mod isolation;
pub mod jobs;
pub mod kv;
pub mod labs;
pub mod ledger;
pub mod loads;
pub mod management;
pub mod namespace;
pub mod pages;
pub mod raft;
pub mod regressions;
mod report;
pub mod roster;
mod script;
mod shrink;
mod shrinking;
mod simulation;
pub mod views;
pub mod zk;

pub use quorate_sim::{Coverage, CoveragePoint, TraceEvent, TraceHash};
pub use report::{CHECKER_STEPS, Failure, FailureKind, Report, RunOptions, Shrunk, Summary, Test};

pub(crate) use report::guarded;
#[cfg(test)]
pub(crate) use report::{must_pass, passed};

/// Runs one seed of a scenario.
pub type Scenario = fn(u64, &RunOptions) -> Result<Summary, Box<Report>>;

/// Finds a scenario by its name on the command line. Catalogues of [`Test`]s are not included.
pub fn by_name(name: &str) -> Option<Scenario> {
    Some(match name {
        all_services::NAME => all_services::run,
        chain::NAME => chain::run,
        chain::divergence::NAME => chain::divergence::run,
        chain::durability::NAME => chain::durability::run,
        chain::instances::NAME => chain::instances::run,
        chain::on_views::NAME => chain::on_views::run,
        chain::outage::NAME => chain::outage::run,
        chain::placed::NAME => chain::placed::run,
        chain::redis::GATEWAY_NAME => chain::redis::run_with_gateways,
        chain::redis::NAME => chain::redis::run,
        chain::redis::resharding::NAME => chain::redis::resharding::run,
        chain::shared_lease::NAME => chain::shared_lease::run,
        chain::supervised::NAME => chain::supervised::run,
        clocks::NAME => clocks::run,
        cluster::NAME => cluster::run,
        divergence::NAME => divergence::run,
        files::NAME => files::run,
        files::CODED => files::run_with_stripes,
        files::stripes::NAME => files::stripes::run,
        files::OBJECTS => files::run_with_objects,
        files::WORKERS => files::run_with_workers,
        isolation::NAME => isolation::run,
        jobs::NAME => jobs::run,
        jobs::ON_WORKERS => jobs::run_on_workers,
        kv::NAME => kv::run,
        kv::locks::NAME => kv::locks::run,
        loads::NAME => loads::run,
        management::NAME => management::run,
        namespace::NAME => namespace::run,
        pages::NAME => pages::run,
        raft::NAME => raft::run,
        roster::NAME => roster::run,
        roster::UPGRADE => roster::run_upgrade,
        roster::replacement::NAME => roster::replacement::run,
        views::NAME => views::run,
        zk::NAME => zk::run,
        zk::READY_FILE => zk::run_ready_file,
        _ => return None,
    })
}
