//! The payload of a keepalive frame. The receiver passes the payload to its failure detector.
//!
//! ```text
//! interval 8 | delay 8 | timestamp 8 | echo 8        nanoseconds
//! ```
//!
//! If a keepalive has no payload, the receiver uses only the fixed timeout to detect failures.

use std::time::Duration;

use quorate_contracts::{Malformed, Time, WireFormat, WireReader, WireWriter};

const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Keepalive {
    /// The time until the next keepalive.
    pub(super) interval: Duration,
    /// How late the sender's timer fired.
    pub(super) delay: Duration,
    /// The time on the sender's clock when the keepalive was sent.
    pub(super) timestamp: Time,
    /// The last timestamp that the sender got from the receiver, plus the time that has passed
    /// since it arrived.
    pub(super) echo: Option<Time>,
}

impl WireFormat for Keepalive {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.interval.as_nanos() as u64);
        out.u64(self.delay.as_nanos() as u64);
        out.u64(self.timestamp.as_nanos());
        out.u64(self.echo.map_or(0, Time::as_nanos));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            interval: Duration::from_nanos(input.u64()?).clamp(INTERVAL_MIN, INTERVAL_MAX),
            delay: Duration::from_nanos(input.u64()?),
            timestamp: Time::from_nanos(input.u64()?),
            echo: Some(Time::from_nanos(input.u64()?)).filter(|echo| *echo != Time::ZERO),
        })
    }
}
