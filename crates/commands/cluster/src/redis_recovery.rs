//! `quorate redis recover`: restarts an instance's chains if they are waiting for replicas that are
//! permanently lost. Each chain continues from the longest log on any running node, even if that node is a
//! former member.

use std::time::{Duration, Instant};

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::request::{self, WithJson};
use quorate_cli::target::Survey;
use quorate_contracts::Feature;
use quorate_runtime::status::names;
use quorate_server::ServicesStatus;
use quorate_server::health::{ChainOutage, IdleReplica};
use quorate_server::redis_api::{self as api, RecoverRequest};
use serde_json::{Value, json};

/// How long a replica may take to load its data and to serve, and how often the nodes are asked.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);
const CHECK: &str = "quorate status";

type Cluster = Survey<ServicesStatus>;

/// Returns what to print, as JSON and as text.
pub(crate) fn recover(
    mut cluster: Cluster,
    instance: &str,
    accept_loss: bool,
) -> Result<(Value, String), Failure> {
    let what = format!("recover {instance}");
    let mut chains = chains_of(&cluster, instance, &what)?;
    chains.retain(|chain| ChainOutage::find(cluster.nodes(), chain).is_some());
    if chains.is_empty() {
        return Ok((json!({ "recovered": [] }), format!("{instance} needs no recovery")));
    }
    let outages = chains.iter().filter_map(|chain| ChainOutage::find(cluster.nodes(), chain));
    let plans = outages.map(|outage| describe(&outage, &what)).collect::<Result<Vec<_>, _>>()?;
    if !accept_loss {
        let help = "nothing was changed; start the absent nodes, or pass --accept-loss";
        return Err(Failure::new(Kind::Refused, what, plans.join("; "), help));
    }
    let deadline = Instant::now() + TIMEOUT;
    // A view change cancels a recovery order, so the order is repeated until the chain serves.
    while send_orders(&cluster, &chains, &what)? {
        if Instant::now() >= deadline {
            let help = format!("it may still be loading its data: check with `{CHECK}`");
            return Err(Failure::new(Kind::Unknown, what, "it does not serve yet", help));
        }
        std::thread::sleep(POLL);
        cluster = Cluster::take(&cluster.admins()).unwrap_or(cluster);
    }
    Ok((json!({ "recovered": chains }), format!("{instance} serves again")))
}

fn chains_of(cluster: &Cluster, instance: &str, what: &str) -> Result<Vec<String>, Failure> {
    let instances = request::ask(&cluster.voter(), what, api::LIST, CHECK)?;
    let found = instances.into_iter().find(|it| it.name == instance).ok_or_else(|| {
        Failure::new(Kind::Refused, what, "there is no such instance", "see `quorate redis list`")
    })?;
    Ok(found.shards.into_iter().map(|shard| shard.chain).collect())
}

/// Chooses the replica with the longest log. Ties go to the lowest id, so that repeated orders go to the same
/// node.
fn best<'a>(outage: &'a ChainOutage<'a>, what: &str) -> Result<&'a IdleReplica<'a>, Failure> {
    let chain = &outage.view.name;
    let refuse = |cause: String, help: &str| Err(Failure::new(Kind::Refused, what, cause, help));
    for IdleReplica { node, epoch, .. } in outage.replicas.values() {
        if !Feature::SixthRelease.is_on(node.build_level) {
            let cause = format!("{} runs an older build, which does not report its log", node.id);
            return refuse(cause, "upgrade that node, or stop it");
        }
        if *epoch == 0 {
            let cause = format!("the replica of {chain} on {} has not started yet", node.id);
            return refuse(cause, "try again, or stop that node");
        }
    }
    match outage.replicas.values().rev().max_by_key(|it| it.last_entry) {
        Some(replica) => Ok(replica),
        None => refuse(
            format!("no running node has a replica of {chain}"),
            "start one; `quorate node remove --force` for each of its nodes restarts it empty",
        ),
    }
}

/// Describes the data that a recovery would keep and lose.
fn describe(outage: &ChainOutage<'_>, what: &str) -> Result<String, Failure> {
    let IdleReplica { node, last_entry, .. } = best(outage, what)?;
    let start = match last_entry.index {
        0 => format!("start empty on {}", node.id),
        index => format!("continue from entry {index} on {}", node.id),
    };
    let loss = match &outage.absent()[..] {
        [] => "any later writes".into(),
        absent => format!("any later writes on {}", names(absent)),
    };
    Ok(format!("{} would {start}, and lose {loss}", outage.view.name))
}

/// Orders the recovery of each chain that is still down. Returns whether any chain is.
fn send_orders(cluster: &Cluster, chains: &[String], what: &str) -> Result<bool, Failure> {
    let find = |chain: &String| ChainOutage::find(cluster.nodes(), chain);
    let outages = Vec::from_iter(chains.iter().filter_map(find));
    for outage in &outages {
        // A replica may restart meanwhile, and an earlier order may have taken effect.
        let Ok(replica) = best(outage, what) else { continue };
        let node = replica.node.id;
        let admin = cluster.admin_of(node).ok_or_else(|| {
            let cause = format!("this machine cannot reach the admin port of {node}");
            Failure::new(Kind::Unreachable, what, cause, "run this on that node's host")
        })?;
        let epoch = outage.view.epoch;
        let idle = outage.replicas.iter().filter(|(_, it)| it.epoch == epoch);
        let idle = idle.map(|(id, _)| *id).collect();
        let call = api::RECOVER.at(&outage.view.name).json(&RecoverRequest { epoch, idle });
        request::ask(&admin, what, call, CHECK)?;
    }
    Ok(!outages.is_empty())
}
