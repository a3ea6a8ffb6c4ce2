//! A cache of the parsed `CONFIG` values that the server needs for every command. The values
//! themselves are replicated.

use std::time::Duration;

use quorate_keyspace::Keyspace;

#[derive(Default)]
pub(super) struct Settings {
    version: Option<u64>,
    pub(super) bulk_bytes_max: usize,
    pub(super) clients_max: usize,
    pub(super) idle_max: Duration,
    pub(super) slow_us: u64,
    pub(super) slow_log_len: usize,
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
        *self = Self {
            version,
            bulk_bytes_max: number("proto-max-bulk-len") as usize,
            clients_max: number("maxclients") as usize,
            idle_max: timeout.map_or(Duration::MAX, Duration::from_secs),
            slow_us: number("slowlog-log-slower-than"),
            slow_log_len: number("slowlog-max-len") as usize,
        };
    }
}
