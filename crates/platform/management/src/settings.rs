//! The settings that are set once for the whole cluster. They override the nodes' files. Some take effect on
//! a running node, and the others when it restarts. The runtime does not know their keys.
//!
//! All values are in one record, a JSON object, so that each change is checked against all others.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_controller::joining::Shape;
use quorate_controller::stored::{self, SETTINGS as RECORD};
use quorate_roster::{MalformedRecord, Placement};
use quorate_runtime::budget::Granted;
use quorate_runtime::cluster::records::{ClusterRecords, RecordError, Records, Section};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::disk::DataDir;
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::service::Services;
use quorate_runtime::status::SettingsStatus;
use quorate_runtime::threads::tasks::spawn_essential;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::records;

const STORE_POLL: Duration = Duration::from_millis(100);
const STORE_POLLS: usize = 100;

/// Values by key, such as `files.replication`.
pub type Values = BTreeMap<String, Value>;

/// Says why the cluster's values must not change from the first to the second, if so.
pub type Check = Arc<dyn Fn(&Values, &Values) -> Result<(), String> + Send + Sync>;

/// The functions and data with which a node handles these settings.
#[derive(Clone)]
pub struct Settings {
    /// Validates a change.
    pub check: Check,
    /// Whether any of these values applies only when a node starts.
    pub need_restart: fn(&Values) -> bool,
    /// Reads a key's value as a person writes it, such as `7d`.
    pub parse: fn(key: &str, text: &str) -> Result<Value, String>,
    /// Lists all keys for the dashboard, from the cluster's values and those in effect on this node.
    pub describe: fn(&Values, &SettingsStatus) -> Value,
    /// Computes the settings that the running node must apply.
    pub update: Arc<dyn Fn(&Facts) -> Update + Send + Sync>,
}

/// The inputs to a node's settings, other than its configuration file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Facts {
    /// The cluster's values.
    pub values: Values,
    /// Whether `init --voters 1` has created the cluster.
    pub began_alone: bool,
    /// Whether `init` has created it without data.
    pub began_empty: bool,
    /// Whether the cluster is known to have only one voter.
    pub has_one_voter: bool,
}

/// The settings that a running node must apply.
pub struct Update {
    /// The values that are in effect afterwards.
    pub status: SettingsStatus,
    /// Each service's name and table.
    pub tables: Vec<(&'static str, Box<dyn Any>)>,
}

impl Facts {
    fn new(records: &Records, has_one_voter: bool) -> Result<Self, MalformedRecord> {
        let shape = Shape::read(records)?;
        let began_alone = shape.as_ref().is_some_and(|shape| shape.voters == 1);
        let began_empty = shape.is_some_and(|shape| shape.began_empty);
        Ok(Self { values: read(records)?, began_alone, began_empty, has_one_voter })
    }
}

/// The cluster's values.
pub fn read(records: &Records) -> Result<Values, MalformedRecord> {
    Ok(stored::read(records, Section::SETTINGS, RECORD)?.unwrap_or_default())
}

/// Reads the settings that a stopped node last stored. If its directory cannot be read, there are no values;
/// the node's start then reports the cause.
pub fn stored(config: &NodeConfig) -> Result<Facts, MalformedRecord> {
    let data_dir = DataDir::open(&config.data_dir, config.node).ok();
    let records = data_dir.and_then(|it| records::load(&it.records(), false).ok());
    Facts::new(&records.unwrap_or_default(), false)
}

/// Restarts a node that has just joined, if the cluster turns out to have settings that need it. The
/// node has started without records, and `file` is where it stores them.
pub(crate) async fn adopt_first(
    need_restart: fn(&Values) -> bool,
    records: ClusterRecords,
    file: PathBuf,
    restart: Rc<Notify>,
) {
    let mut watch = records.watch();
    let is_needed = |records: &Records| read(records).is_ok_and(|values| need_restart(&values));
    if !watch.wait_for(|it| it.version() > 0).await.is_ok_and(|it| is_needed(&it)) {
        return;
    }
    // Wait until the records are stored. Otherwise the node would restart without the settings again.
    for _ in 0..STORE_POLLS {
        if records::load(&file, false).is_ok_and(|it| it.version() > 0) {
            tracing::info!("restarting with the cluster's settings");
            return restart.notify_one();
        }
        tokio::time::sleep(STORE_POLL).await;
    }
}

impl Settings {
    /// Passes the services their configuration tables, initially and after each change of the settings or of
    /// the memory grants. Keeps `status` up to date.
    pub(crate) fn follow(
        &self,
        records: &ClusterRecords,
        mut placement: PlacementWatch,
        mut grants: watch::Receiver<BTreeMap<String, Granted>>,
        services: Services,
        status: watch::Sender<SettingsStatus>,
    ) {
        let update = self.update.clone();
        let mut records = records.watch();
        let mut known: Option<Facts> = None;
        let mut take_up = move |records: &Records, placement: &Placement, has_new_grants: bool| {
            let voters = placement.roster.members.values().filter(|member| member.votes);
            // While a record is malformed, the node keeps the values that it runs with.
            let facts = Facts::new(records, voters.count() == 1).ok().or_else(|| known.clone());
            let Some(facts) = facts else { return };
            if known.as_ref() == Some(&facts) && !has_new_grants {
                return;
            }
            let update = update(known.insert(facts));
            for (name, table) in &update.tables {
                services.get(name).inspect(|service| service.reconfigure(&**table));
            }
            status.send_replace(update.status);
        };
        grants.mark_unchanged();
        take_up(&records.borrow().clone(), &placement.borrow().clone(), false);
        spawn_essential("cluster settings", async move {
            loop {
                let has_new_grants = tokio::select! {
                    Ok(()) = records.changed() => false,
                    Ok(()) = placement.changed() => false,
                    Ok(()) = grants.changed() => true,
                    else => return,
                };
                take_up(&records.borrow().clone(), &placement.borrow().clone(), has_new_grants);
            }
        });
    }

    /// Applies all changes or none, and returns the new values. A null removes its key.
    pub async fn change(
        &self,
        records: &ClusterRecords,
        changes: &Values,
    ) -> Result<Values, RecordError> {
        // An unchanged value is written too, because this node's copy may be out of date.
        let plan = |records: &Records| {
            let before = read(records)?;
            let mut after = before.clone();
            after.extend(changes.clone());
            after.retain(|_, value| !value.is_null());
            (self.check)(&before, &after).map_err(RecordError::Refused)?;
            let text = serde_json::to_vec(&after).unwrap_or_default();
            Ok((vec![records.put(Section::SETTINGS, RECORD, text)], after))
        };
        records.update(plan).await
    }
}
