//! The instance `default` on its [first chain](quorate_chain::Instance::is_first_chain).
//!
//! Its options there are the settings `redis.*`, and its memory comes from the pool. They are copied into its
//! record at its first resharding. From then on, the record has them, as for any other instance.

use std::cell::RefCell;
use std::rc::Rc;

use quorate_chain::{Cluster, DEFAULT_INSTANCE, Instance, Instances, LENGTH_DEFAULT};
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::os::unix_ms;
use serde_json::{Value, json};

use super::{Options, Stored, neighbours, with_record};
use crate::Config;
use crate::chains::{Chain, InstanceChains};
use crate::replica::Settings;

/// The settings that apply only to the first chain.
const OWN_SETTINGS: [&str; 5] = [
    "redis.durability",
    "redis.maxmemory",
    "redis.max_reply_bytes",
    "redis.min_replicas",
    "redis.replicas",
];

/// The first chain, and the settings of its process.
pub(crate) struct FirstChain {
    pub(crate) chain: Chain,
    state: RefCell<(Config, Settings)>,
}

impl FirstChain {
    pub(crate) fn new(chain: Chain, config: Config, settings: Settings) -> Rc<Self> {
        Rc::new(Self { chain, state: RefCell::new((config, settings)) })
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Config, &mut Settings)) {
        let (config, settings) = &mut *self.state.borrow_mut();
        change(config, settings);
        self.chain.set_limits(config.chain_limits(settings));
    }

    /// Keeps the process informed of its record, and of the other instances' addresses.
    pub(crate) async fn follow_records(
        self: Rc<Self>,
        chains: InstanceChains,
        mut placement: PlacementWatch,
    ) {
        let mut state = chains.watch();
        loop {
            let instances = state.borrow().instances.clone();
            let base = neighbours(&instances, &placement.borrow());
            let new = match instances.first_chain() {
                Some((key, instance)) => with_record(base, (key, instance), 0).ok(),
                None => Some(base),
            };
            let old = self.state.borrow().1.instance.clone();
            if let Some(new) = new.filter(|it| *it != old && !instances.is_first_chain_deleted()) {
                self.change(|_, settings| settings.instance = new);
            }
            tokio::select! {
                Ok(()) = state.changed() => {}
                Ok(()) = placement.changed() => {}
                else => return,
            }
        }
    }

    /// The password from the node's file, in a cluster without users.
    pub(super) fn password(&self) -> Option<String> {
        let (_, settings) = &*self.state.borrow();
        if settings.has_users {
            return None;
        }
        let password = settings.password.as_ref()?;
        Some(String::from_utf8_lossy(password).into())
    }

    /// Gives `default` a record with its present options, unless it has moved. A new record gets an unused id
    /// that is derived from `id`.
    pub(super) fn add_record(&self, id: u32, instances: &mut Instances, cluster: &Cluster<'_>) {
        if instances.has_default_moved() {
            return;
        }
        let (config, settings) = &*self.state.borrow();
        let new = Instance {
            id: instances.unused_id(id),
            replicas: LENGTH_DEFAULT,
            ..Instance::default()
        };
        let instance = instances.live.entry(DEFAULT_INSTANCE.into()).or_insert(new);
        // The chain may have been restored with the policy of an earlier cluster, which this version must exceed.
        let first = || Stored { policy_version: (unix_ms() / 1_000) as u32, ..Stored::default() };
        let stored = Stored::of(DEFAULT_INSTANCE, instance).unwrap_or_else(|_| first());
        instance.settings =
            json!(Stored { maxmemory: settings.limits.data_bytes, ..stored }).to_string();
        instance.durability = config.durability;
        instance.mirror_first_chain(cluster);
        instance.replicas = config.replicas.unwrap_or(instance.replicas);
    }

    /// Refuses a move if the new chains could not provide what the first chain does.
    pub(super) fn check_move(&self, options: &Options) -> Result<(), &'static str> {
        let (config, settings) = &*self.state.borrow();
        if !settings.has_users && settings.password.is_none() {
            return Err(
                "clients of shards must log in. Set `password_file` of `[redis]`, or use another instance",
            );
        }
        if options.maxmemory.or(config.maxmemory).is_none() {
            return Err(
                "shards reserve their memory, and `default` has no fixed limit yet. Give --maxmemory",
            );
        }
        if config.min_replicas > Some(2) {
            return Err(
                "shards acknowledge a write with two replicas, and `redis.min_replicas` demands more",
            );
        }
        Ok(())
    }

    /// The settings that stand for these options.
    pub(super) fn settings_for(options: &Options) -> impl Iterator<Item = (String, Value)> {
        let all = [
            ("redis.maxmemory", json!(options.maxmemory)),
            ("redis.replicas", json!(options.replicas)),
        ];
        all.into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(key, value)| (key.into(), value))
    }

    /// Refuses a setting that would have no effect.
    pub(crate) fn objection(instances: &Instances, key: &str, value: &Value) -> Option<String> {
        (instances.has_default_moved() && OWN_SETTINGS.contains(&key) && !value.is_null()).then(|| {
            format!("`{key}` has had no effect since `default` changed its shards; use `quorate redis set default`")
        })
    }
}
