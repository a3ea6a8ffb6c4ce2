//! A cache of the parsed `CONFIG` values that the server needs for every command. The values
//! themselves are replicated.

use std::time::Duration;

use quorate_keyspace::Keyspace;

/// A timeout that no script reaches, but that cannot overflow a clock.
const NEVER_MS: u64 = 1 << 40;

#[derive(Default)]
pub(super) struct Settings {
    version: Option<u64>,
    pub(super) bulk_bytes_max: usize,
    pub(super) clients_max: usize,
    pub(super) idle_max: Duration,
    /// How long a script may run before other clients get `BUSY`, and before it is stopped.
    pub(super) busy_after: Duration,
    pub(super) script_timeout: Duration,
    pub(super) slow_us: u64,
    pub(super) slow_log_len: usize,
    /// The duration from which a command counts for `LATENCY`.
    pub(super) spike_us: u64,
}

impl Settings {
    pub(super) fn refresh(&mut self, keyspace: &Keyspace) {
        let version = Some(keyspace.settings_version());
        if self.version == version {
            return;
        }
        // A negative value means "no limit".
        let number =
            |name| keyspace.setting(name).and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
        let timeout = Some(number("timeout")).filter(|seconds| *seconds > 0);
        // As in Redis, 0 turns a threshold off.
        let milliseconds = |name| match number(name) {
            ms @ 1..=NEVER_MS => Duration::from_millis(ms),
            _ => Duration::from_millis(NEVER_MS),
        };
        *self = Self {
            version,
            bulk_bytes_max: number("proto-max-bulk-len") as usize,
            clients_max: number("maxclients") as usize,
            idle_max: timeout.map_or(Duration::MAX, Duration::from_secs),
            busy_after: milliseconds("busy-reply-threshold"),
            script_timeout: milliseconds("script-timeout"),
            slow_us: number("slowlog-log-slower-than"),
            spike_us: milliseconds("latency-monitor-threshold").as_micros() as u64,
            slow_log_len: number("slowlog-max-len") as usize,
        };
    }
}
