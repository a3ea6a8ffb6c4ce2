//! Divides a node's resources into a reserve for the node itself and a share for each service.

use super::demand::part;
use super::{MemorySource, Resources, Sizing};
use crate::config::{BudgetConfig, ShareConfig};

/// The memory that is divided by `Weights::memory`. The rest is divided by `Weights::more_memory`.
const FIRST_MEMORY_BYTES: u64 = 1 << 30;
const RESERVE_MEMORY_PERCENT: u64 = 15;
/// The memory that an idle node needs.
const RESERVE_MEMORY_BYTES_MIN: u64 = 32 << 20;
/// A service's floor, the memory that it never lends, is a quarter of its share. This minimum keeps the floor
/// large enough to start a task or a guest.
const FLOOR_BYTES_MIN: u64 = 32_000_000;
/// At most this many descriptors are divided by weight. The rest form a pool that any service may use.
const DIVIDED_DESCRIPTORS: u64 = 4_096;
/// The descriptors that an idle node needs in a cluster of five, with a few administrators connected.
const RESERVE_DESCRIPTORS_MIN: u64 = 104;
const RESERVE_DESCRIPTORS_MAX: u64 = 2_048;

/// The size of a service's share, relative to those of the other enabled services.
#[derive(Clone, Copy, Debug)]
pub struct Weights {
    /// The weight for dividing the first GiB of memory.
    pub memory: u64,
    /// The weight for dividing the memory beyond the first GiB. It is separate because a service that runs
    /// programs has little use for a small share.
    pub more_memory: u64,
    /// The weight for dividing file descriptors.
    pub descriptors: u64,
    /// The weight for dividing disk space, if the configuration limits it.
    pub disk: u64,
}

impl Weights {
    /// The weights of an average service.
    pub const DEFAULT: Self = Self { memory: 15, more_memory: 15, descriptors: 15, disk: 15 };
}

/// A service that needs a share.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// The service's name.
    pub service: &'static str,
    /// Its weights.
    pub weights: Weights,
    /// The formula for its data limit, if the service can borrow memory for its data.
    pub sizing: Option<Sizing>,
    /// Whether it is enabled on this node. If not, it takes nothing from the others.
    pub is_on: bool,
}

/// The resources that one service may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Share {
    /// The memory for everything that it holds, including snapshots in progress and buffers.
    pub memory_bytes: u64,
    /// `memory_bytes` plus the memory that the service has borrowed, or minus the memory that it has lent.
    /// Only the data limit depends on this value.
    pub granted_bytes: u64,
    /// Connections and open files. Count them with meters of `Unit::Descriptors`, because a large
    /// share includes descriptors that other services may take first.
    pub descriptors: usize,
    /// Disk space. If it is `None`, only the free space limits the service.
    pub disk_bytes: Option<u64>,
}

impl Share {
    /// A share without loans, and without a limit on the disk.
    pub const fn new(memory_bytes: u64, descriptors: usize) -> Self {
        Self { memory_bytes, granted_bytes: memory_bytes, descriptors, disk_bytes: None }
    }

    /// The cap on the kernel's send buffer for each client, if the share is small enough to need one. These
    /// buffers count towards a cgroup's memory limit, and clients that stop reading fill them.
    pub fn send_buffer_bytes(&self) -> Option<usize> {
        (self.memory_bytes < 256 << 20).then_some(128 << 10)
    }
}

/// How a node's resources are divided.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The node's total resources, after the configuration's overrides.
    pub resources: Resources,
    /// The resources set aside for the consensus log, member connections and the admin port.
    pub reserve: Share,
    /// Warnings about settings that assign more resources than the node has.
    pub warnings: Vec<String>,
    /// The descriptors that any service without a configured number may use.
    pub(super) common_descriptors: usize,
    shares: Vec<Allocation>,
    config: BudgetConfig,
}

#[derive(Clone, Debug)]
struct Allocation {
    claim: Claim,
    share: Share,
    /// The descriptors that no other service can take.
    own_descriptors: usize,
}

impl Plan {
    /// Applies the configured overrides to the detected resources, and divides the result.
    pub fn new(config: &BudgetConfig, found: Resources, claims: &[Claim]) -> Self {
        let resources = overridden(config, found);
        let memory = resources.memory_bytes;
        let descriptors = resources.descriptors as u64;
        let reserve_memory =
            (memory / 100 * RESERVE_MEMORY_PERCENT).max(RESERVE_MEMORY_BYTES_MIN).min(memory / 2);
        let reserve_descriptors = (RESERVE_DESCRIPTORS_MIN + descriptors / 8)
            .min(RESERVE_DESCRIPTORS_MAX)
            .min(descriptors / 4 * 3);
        let mut division = Division { config, claims, warnings: excess(config, found) };
        let memories = division.memory(memory - reserve_memory);
        let (own, common) = division.descriptors(descriptors - reserve_descriptors);
        let disks = config.disk_bytes.map(|bytes| {
            division.divide(("disk_bytes", |it| it.disk_bytes), bytes, |weights| weights.disk)
        });
        let allot = |(at, claim): (usize, &Claim)| {
            let set = config.share(claim.service);
            let share = Share {
                memory_bytes: memories[at],
                granted_bytes: memories[at],
                descriptors: set.descriptors.unwrap_or(own[at] + common) as usize,
                disk_bytes: disks.as_ref().map(|disks| disks[at]).or(set.disk_bytes),
            };
            Allocation { claim: *claim, share, own_descriptors: own[at] as usize }
        };
        Self {
            resources,
            reserve: Share::new(reserve_memory, reserve_descriptors as usize),
            common_descriptors: common as usize,
            shares: claims.iter().enumerate().map(allot).collect(),
            warnings: division.warnings,
            config: config.clone(),
        }
    }

    /// The shares of the enabled services.
    pub fn shares(&self) -> impl Iterator<Item = (&'static str, Share)> {
        self.shares.iter().filter(|it| it.claim.is_on).map(|it| (it.claim.service, it.share))
    }

    /// A service's share. Any other name gets the reserve.
    pub fn share(&self, service: &str) -> Share {
        self.allotted(service).map_or(self.reserve, |it| it.share)
    }

    /// Computes the plan of another node that has the same configuration, but its own memory size and enabled
    /// services.
    pub fn for_node(&self, memory_bytes: u64, is_on: impl Fn(&str) -> bool) -> Self {
        let config = BudgetConfig { memory_bytes: Some(memory_bytes), ..self.config.clone() };
        let claim = |it: &Allocation| Claim { is_on: is_on(it.claim.service), ..it.claim };
        Self::new(&config, self.resources, &Vec::from_iter(self.shares.iter().map(claim)))
    }

    /// The memory that a service never lends. A configured share is neither lent nor exceeded.
    pub fn floor(&self, service: &str) -> u64 {
        let share = self.share(service).memory_bytes;
        let floor = (share / 4).max(FLOOR_BYTES_MIN).min(share);
        self.config.share(service).memory_bytes.unwrap_or(floor)
    }

    /// The most memory that a service can get, which is when all others have lent everything above their
    /// floors.
    pub fn most(&self, service: &str) -> u64 {
        let others = self.shares().filter(|(other, _)| *other != service);
        let lent: u64 = others.map(|(other, it)| it.memory_bytes - self.floor(other)).sum();
        let borrows =
            self.sizing(service).is_some() && self.config.share(service).memory_bytes.is_none();
        self.share(service).memory_bytes + if borrows { lent } else { 0 }
    }

    /// See [`Claim::sizing`].
    pub fn sizing(&self, service: &str) -> Option<Sizing> {
        self.allotted(service)?.claim.sizing
    }

    /// The limit on a service's data with this grant, if it has one.
    pub fn data_bytes(&self, service: &str, granted_bytes: u64) -> Option<u64> {
        Some(self.sizing(service)?.data_bytes(Share { granted_bytes, ..self.share(service) }))
    }

    /// The descriptors of the reserve that are left for connections to the node's own ports.
    pub(super) fn own_port_descriptors(&self) -> u64 {
        (self.reserve.descriptors as u64).saturating_sub(RESERVE_DESCRIPTORS_MIN)
    }

    pub(super) fn own_descriptors(&self, service: &str) -> Option<usize> {
        self.allotted(service).map(|it| it.own_descriptors)
    }

    fn allotted(&self, service: &str) -> Option<&Allocation> {
        self.shares.iter().find(|it| it.claim.service == service)
    }
}

fn overridden(config: &BudgetConfig, mut resources: Resources) -> Resources {
    if let Some(bytes) = config.memory_bytes {
        resources.memory_bytes = bytes;
        resources.memory_source = MemorySource::Configuration;
    }
    // The configuration can only lower the limit. The kernel would refuse more descriptors anyway, and the
    // log could be the one that gets none.
    let descriptors = config.descriptors.map_or(usize::MAX, |count| count as usize);
    Resources { descriptors: descriptors.min(resources.descriptors), ..resources }
}

/// Returns a warning for each configured total that exceeds the detected resources.
fn excess(config: &BudgetConfig, found: Resources) -> Vec<String> {
    let totals = [
        ("memory_bytes", config.memory_bytes, Some(found.memory_bytes)),
        ("descriptors", config.descriptors, Some(found.descriptors as u64)),
        ("disk_bytes", config.disk_bytes, found.disk_bytes),
    ];
    let describe = |(key, set, found): (&str, Option<u64>, Option<u64>)| {
        let (set, found) = set.zip(found).filter(|(set, found)| set > found)?;
        Some(format!("`{key}` of `[budget]` is {set}, but the node has only {found}"))
    };
    totals.into_iter().filter_map(describe).collect()
}

/// A key of a service's table in `[budget]`, and the function that reads it.
type Key = (&'static str, fn(ShareConfig) -> Option<u64>);

struct Division<'a> {
    config: &'a BudgetConfig,
    claims: &'a [Claim],
    warnings: Vec<String>,
}

impl Division<'_> {
    fn memory(&mut self, available: u64) -> Vec<u64> {
        // Each weight is what the service would get if all services were on, in KiB.
        let first = available.min(FIRST_MEMORY_BYTES);
        let sum = |of: fn(Weights) -> u64| self.claims.iter().map(|it| of(it.weights)).sum::<u64>();
        let of_first = sum(|it| it.memory);
        let of_more = sum(|it| it.more_memory);
        self.divide(("memory_bytes", |it| it.memory_bytes), available, |weights| {
            let more = part(available - first, weights.more_memory, of_more);
            (part(first, weights.memory, of_first) + more) >> 10
        })
    }

    /// Returns each service's own descriptors, and the number of common ones.
    fn descriptors(&mut self, available: u64) -> (Vec<u64>, u64) {
        let key: Key = ("descriptors", |it| it.descriptors);
        let divided = available.min(self.configured(key).saturating_add(DIVIDED_DESCRIPTORS));
        (self.divide(key, divided, |weights| weights.descriptors), available - divided)
    }

    /// The sum of the configured shares of the services that are on.
    fn configured(&self, (_, read): Key) -> u64 {
        let on = self.claims.iter().filter(|claim| claim.is_on);
        on.filter_map(|claim| read(self.config.share(claim.service))).fold(0, u64::saturating_add)
    }

    /// Gives each service its configured share, and divides the rest by weight.
    fn divide(&mut self, key: Key, available: u64, weight: impl Fn(Weights) -> u64) -> Vec<u64> {
        let set = |claim: &Claim| key.1(self.config.share(claim.service));
        let others = self.claims.iter().filter(|claim| claim.is_on && set(claim).is_none());
        let weights: u64 = others.map(|claim| weight(claim.weights)).sum();
        // Keep some for the services without a configured share, or they could not even start.
        let least = if weights == 0 { 0 } else { available / 16 };
        let configured = self.configured(key);
        if configured > available - least {
            self.warnings.push(format!(
                "the services' `{}` in `[budget]` add up to {configured}, but at most {} are left for them",
                key.0,
                available - least
            ));
        }
        let rest = available.saturating_sub(configured).max(least);
        let share = |claim: &Claim| {
            let own = weight(claim.weights);
            match claim.is_on {
                true => part(rest, own, weights),
                false => part(rest.max(available / 16), own, weights + own),
            }
        };
        self.claims.iter().map(|claim| set(claim).unwrap_or_else(|| share(claim).max(1))).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    pub(in crate::budget) fn small_host() -> Resources {
        Resources {
            memory_bytes: 500 * MB,
            memory_source: MemorySource::Cgroup,
            descriptors: 1_024,
            disk_bytes: Some(10_000 * MB),
        }
    }

    /// Plans for the services `a`, `b` and `off`. `a` weighs three times as much as the others.
    fn plan(config: &str, found: Resources) -> Plan {
        let claim = |service, weight, is_on| {
            let weights =
                Weights { memory: weight, more_memory: 1, descriptors: weight, disk: weight };
            Claim { service, weights, sizing: Some(Sizing::COPIED), is_on }
        };
        let claims = [claim("a", 3, true), claim("b", 1, true), claim("off", 1, false)];
        Plan::new(&toml::from_str(config).unwrap(), found, &claims)
    }

    fn memory_mb(plan: &Plan) -> [u64; 3] {
        ["a", "b", "off"].map(|service| plan.share(service).memory_bytes / MB)
    }

    #[test]
    fn the_services_that_are_on_divide_what_the_reserve_leaves() {
        let plan = plan("", small_host());
        assert_eq!((plan.reserve.memory_bytes, plan.reserve.descriptors), (75 * MB, 232));
        assert_eq!(memory_mb(&plan)[..2], [318, 106]);
        assert!(memory_mb(&plan)[2] > 80);
        assert_eq!(plan.shares().map(|(_, it)| it.descriptors).collect::<Vec<_>>(), [594, 198]);
        assert_eq!((plan.share("a").disk_bytes, plan.warnings.len()), (None, 0));
    }

    #[test]
    fn the_shares_never_exceed_what_the_node_has() {
        for (memory_bytes, descriptors) in [(50 * MB, 64), (500 * MB, 256), (1 << 42, 4_096)] {
            let plan = plan("", Resources { memory_bytes, descriptors, ..small_host() });
            let all = || plan.shares().map(|(_, share)| share).chain([plan.reserve]);
            assert!(all().map(|it| it.memory_bytes).sum::<u64>() <= memory_bytes);
            assert!(all().map(|it| it.descriptors).sum::<usize>() <= descriptors);
            assert!(all().all(|it| it.descriptors >= 4));
        }
    }

    #[test]
    fn a_configured_share_leaves_the_rest_to_the_others() {
        let config = "memory_bytes = 400_000_000\ndisk_bytes = 4_000\na.memory_bytes = 100_000_000";
        let plan = plan(config, small_host());
        assert_eq!(memory_mb(&plan)[..2], [100, 240]);
        assert_eq!((plan.share("a").disk_bytes, plan.warnings.len()), (Some(3_000), 0));
    }

    #[test]
    fn a_service_can_borrow_down_to_the_floors_but_no_configured_share() {
        let bounds = |plan: &Plan| ["a", "b"].map(|it| [plan.floor(it) / MB, plan.most(it) / MB]);
        assert_eq!(bounds(&plan("", small_host())), [[79, 392], [32, 345]]);
        let fixed = plan("a.memory_bytes = 100_000_000", small_host());
        assert_eq!(bounds(&fixed), [[100, 100], [81, 325]]);
        assert_eq!(bounds(&fixed.for_node(1_000 * MB, |it| it != "off"))[1], [187, 750]);
    }

    #[test]
    fn promises_beyond_what_the_node_has_are_reported() {
        let plan = plan("descriptors = 5_000\na.memory_bytes = 450_000_000", small_host());
        assert_eq!(plan.resources.descriptors, 1_024);
        assert_eq!(memory_mb(&plan)[..2], [450, 26]);
        assert!(plan.warnings[0].contains("`descriptors` of `[budget]` is 5000"));
        assert!(plan.warnings[1].contains("`memory_bytes` in `[budget]` add up to 450000000"));
    }
}
