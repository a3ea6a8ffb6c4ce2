//! The settings that are set once for the whole cluster. They override the nodes' files, and each
//! node takes them up when it starts. The runtime does not know their keys.
//!
//! All values are in one record, a JSON object, so that each change is checked against all others.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::disk::DataDir;
use quorate_runtime::records::{ClusterRecords, RecordError, Records, Section};
use quorate_runtime::status::SettingsStatus;
use serde_json::Value;
use tokio::sync::Notify;

use crate::records;

const RECORD: &str = "config";
const STORE_POLL: Duration = Duration::from_millis(100);
const STORE_POLLS: usize = 100;

/// Values by key, such as `files.replication`.
pub type Values = BTreeMap<String, Value>;

/// Says why the cluster's values must not change from the first to the second, if so.
pub type Check = Arc<dyn Fn(&Values, &Values) -> Result<(), String> + Send + Sync>;

/// What a node knows about these settings.
#[derive(Clone)]
pub struct Settings {
    /// The values that the node runs with.
    pub status: SettingsStatus,
    /// Judges a change.
    pub check: Check,
}

/// The cluster's values.
pub fn read(records: &Records) -> Values {
    let record = records.get(Section::SETTINGS, RECORD);
    record.and_then(|record| serde_json::from_slice(&record.value).ok()).unwrap_or_default()
}

/// The values that a stopped node has last seen. If its directory cannot be read, there are none;
/// the node's start then reports the cause.
pub fn stored(config: &NodeConfig) -> Values {
    let data_dir = DataDir::open(&config.data_dir, NodeId(config.node)).ok();
    let records = data_dir.and_then(|it| records::load(&it.records(), false).ok());
    records.map(|records| read(&records)).unwrap_or_default()
}

/// Restarts a node that has just joined, if the cluster turns out to have settings. The node has
/// started without records, and `file` is where it stores them.
pub(crate) async fn adopt_first(records: ClusterRecords, file: PathBuf, restart: Rc<Notify>) {
    let mut watch = records.watch();
    if !watch.wait_for(|it| it.version() > 0).await.is_ok_and(|it| !read(&it).is_empty()) {
        return;
    }
    // Without the file, the next start would be the same as this one.
    for _ in 0..STORE_POLLS {
        if records::load(&file, false).is_ok_and(|it| it.version() > 0) {
            tracing::info!("restarting with the cluster's settings");
            return restart.notify_one();
        }
        tokio::time::sleep(STORE_POLL).await;
    }
}

impl Settings {
    /// Applies all changes or none, and returns the new values. A null removes its key.
    pub async fn change(
        &self,
        records: &ClusterRecords,
        changes: &Values,
    ) -> Result<Values, RecordError> {
        // An unchanged value is written too, because this node's copy may be out of date.
        let plan = |records: &Records| {
            let before = read(records);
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
