//! A node's cluster time, and the offset of its host's clock from it.

use quorate_node::clock::{Clocks, Reading, Source, TOLERANCE};
use serde::{Deserialize, Serialize};

use super::Metrics;

/// A node's cluster time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockStatus {
    /// Where the time comes from.
    pub source: TimeSource,
    /// The time in Unix milliseconds.
    pub unix_ms: u64,
    /// How far the host's clock is ahead of it.
    pub host_ahead_ms: i64,
    /// How far the time has jumped ahead, if that pauses the expiry of files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jump_ms: Option<i64>,
}

/// Where a node's time comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeSource {
    /// The host's clock, because the process has no cluster time.
    #[default]
    Host,
    /// An estimate, because the voters have not agreed on the time since the host booted.
    Provisional,
    /// The last time that the voters agreed on, advanced by the monotonic clock.
    Carried,
    /// A majority of the voters currently agree on the time.
    Agreed,
}

impl TimeSource {
    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Provisional => "provisional",
            Self::Carried => "carried",
            Self::Agreed => "agreed",
        }
    }
}

impl ClockStatus {
    /// Compares the cluster's time with this host's wall clock.
    pub fn new(reading: Option<Reading>, Clocks { now, wall }: Clocks) -> Self {
        let time = reading.map_or(wall, |reading| reading.time);
        Self {
            source: match reading.map(|reading| reading.source) {
                None => TimeSource::Host,
                Some(Source::Alone | Source::Disputed) => TimeSource::Provisional,
                Some(Source::Carried) => TimeSource::Carried,
                Some(Source::Agreed) => TimeSource::Agreed,
            },
            unix_ms: time.unix_ms(now).try_into().unwrap_or(0),
            host_ahead_ms: wall.lead_ms(time),
            jump_ms: reading.and_then(|it| it.before_jump()).map(|before| time.lead_ms(before)),
        }
    }

    /// Whether the host's clock disagrees with the cluster's time.
    pub fn is_host_wrong(&self) -> bool {
        u128::from(self.host_ahead_ms.unsigned_abs()) > TOLERANCE.as_millis()
    }

    /// Whether the expiry of files is paused on this node.
    pub fn is_expiry_paused(&self) -> bool {
        self.source == TimeSource::Provisional || self.jump_ms.is_some()
    }

    pub(super) fn add_metrics(&self, metrics: &mut Metrics) {
        let help = "how far the host's clock is ahead of cluster time";
        metrics.gauge("quorate_clock_offset_seconds", help, self.host_ahead_ms as f64 / 1_000.0);
        let help = "1 while a majority of the voters agree on the time";
        metrics.gauge("quorate_clock_agreed", help, u8::from(self.source == TimeSource::Agreed));
        let help = "1 while no file expires, because the time is provisional or has jumped";
        metrics.gauge("quorate_file_expiry_paused", help, u8::from(self.is_expiry_paused()));
    }
}
