//! Learns the cluster's feature level. A node stores it, and never lowers it.
//!
//! The controller raises the level by writing a record. A node also adopts the level of any member, because a
//! cluster that has never been upgraded may have no record.

use std::time::Duration;

use quorate_contracts::WireFormat;
use quorate_controller::levels::Level;

use crate::Node;
use crate::calls::Call;
use crate::effects::{File, Update};

/// The first and the longest delay between two polls of the members.
const ASK_AFTER: Duration = Duration::from_millis(20);
const ASK_AFTER_MAX: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

impl Node {
    /// Asks the members until the cluster has this build's level.
    pub(crate) async fn follow_level(&self) {
        let mut delay = ASK_AFTER;
        while self.level.get() < self.config.build_level {
            let changed = self.records_change();
            let mut found = Level::stored(&self.records()).map_or(0, |it| it.level);
            if found <= self.level.get() {
                found = self.highest_level().await;
            }
            let found = found.min(self.config.build_level);
            if found > self.level.get() {
                if let Err(error) = self.write(File::Level(found)).await {
                    tracing::warn!(%error, "cannot store the cluster's level; it is asked for again at the next start");
                }
                self.level.set(found);
                self.publish(Update::Level(found));
            }
            self.timeout(delay, changed).await;
            delay = (delay * 5 / 4).min(ASK_AFTER_MAX);
        }
    }

    async fn highest_level(&self) -> u32 {
        let members = self.placement().roster.members.into_keys();
        let answers = self.call_all(members, Call::Level, CALL_TIMEOUT).await;
        let levels = answers.values().filter_map(|it| <u32 as WireFormat>::from_bytes(it).ok());
        levels.max().unwrap_or(0)
    }
}
