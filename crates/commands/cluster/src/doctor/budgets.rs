//! Reports the node's resources, and each service's share of them. If the node is not running, the limits of
//! the current process are used.

use quorate_cli::terminal::bytes;
use quorate_server::{Plan, ServeConfig};

use super::{Findings, admin, running};

/// The smallest amount of memory with which all services are tested together.
const MEMORY_BYTES_FEW: u64 = 500_000_000;

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let pid = running(config);
    let nodes_per_host = config.budget.nodes_per_host.unwrap_or(1);
    let mut found = describe(&config.plan(pid), nodes_per_host);
    if pid.is_some()
        && let Some(Ok(status)) = config.own_address().map(admin::status_of)
    {
        let free =
            status.capacities.iter().map(|it| format!("{} {}", it.service, bytes(it.free_bytes)));
        let free = Vec::from_iter(free).join(", ");
        if !free.is_empty() {
            found.ok(format!("memory is left for any one of: {free}"));
        }
    }
    found
}

fn describe(plan: &Plan, nodes_per_host: u64) -> Findings {
    let mut found = Findings::about("budgets");
    let has = plan.resources;
    let shared = match nodes_per_host {
        1 => String::new(),
        nodes => format!(" with {nodes} nodes on the host"),
    };
    let disk = has.disk_bytes.map_or(String::new(), |it| format!(", a disk of {}", bytes(it)));
    let what = format!(
        "the node has {} of memory (from {}{shared}), {} descriptors{disk}",
        bytes(has.memory_bytes),
        has.memory_source,
        has.descriptors,
    );
    if has.memory_bytes < MEMORY_BYTES_FEW / 2 {
        found.warn(what, format!("give it {} MB or more", MEMORY_BYTES_FEW / 1_000_000));
    } else {
        found.ok(what);
    }
    let shares = [("reserve", plan.reserve)].into_iter().chain(plan.shares());
    let shares: Vec<_> = shares
        .map(|(name, it)| format!("{name} {} and {}", bytes(it.memory_bytes), it.descriptors))
        .collect();
    found.ok(format!("memory and descriptors: {}", shares.join(", ")));
    let alone =
        |(name, _)| Some(format!("{name} {}", bytes(plan.data_bytes(name, plan.most(name))?)));
    let alone = Vec::from_iter(plan.shares().filter_map(alone));
    if !alone.is_empty() {
        found.ok(format!("a service that is used alone holds: {}", alone.join(", ")));
    }
    for warning in &plan.warnings {
        found.warn(warning, "lower it; see docs/running/budgets.md");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    #[test]
    fn the_shares_are_listed_and_an_oversized_one_is_reported() {
        let mut config = ServeConfig::default();
        config.budget.memory_bytes = Some(512 << 20);
        config.budget.shares.entry("etcd".into()).or_default().memory_bytes = Some(500 << 20);
        let found = describe(&config.plan(None), 1).all;
        assert!(found[0].cause.contains("512 M of memory (from `memory_bytes`"), "{found:?}");
        assert!(found[1].cause.contains("etcd 500 M") && !found[1].cause.contains("redis"));
        assert_eq!(found.last().unwrap().severity, Severity::Warning);
    }
}
