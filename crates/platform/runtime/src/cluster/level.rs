//! The cluster's feature level: the newest version of the message and log formats that every member
//! understands. During a rolling upgrade, each node behaves like the oldest build in the cluster.

use quorate_contracts::Feature;
use tokio::sync::watch;

/// The cluster's level, as far as this node knows it.
#[derive(Clone, Debug)]
pub struct ClusterLevel(watch::Receiver<u32>);

impl ClusterLevel {
    /// Wraps a watch channel, whose value must never decrease.
    pub fn new(level: watch::Receiver<u32>) -> Self {
        Self(level)
    }

    /// The level.
    pub fn get(&self) -> u32 {
        *self.0.borrow()
    }

    /// Whether the cluster has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_on(self.get())
    }

    /// Waits until the cluster has a feature.
    pub async fn reached(&self, feature: Feature) {
        self.risen_above(feature.level() - 1).await;
    }

    /// Waits until the level is higher than this one.
    pub async fn risen_above(&self, level: u32) {
        if self.0.clone().wait_for(|it| *it > level).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
