//! Divides the service's share of the node among data, scripts and buffers.

use quorate_redis::Limits;
use quorate_runtime::budget::{Share, Sizing};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

use crate::Config;

/// The rest of the share is for a snapshot in progress, writes that overshoot `maxmemory`, a script
/// and buffers.
pub(super) const SIZING: Sizing = Sizing::PACED;
/// The descriptors for the log, for members, and for clients that are being refused.
const RESERVED_DESCRIPTORS: u64 = 96;
/// The bounds of the share that a named instance's buffers and requests follow. Beyond the upper one,
/// that share is half of the data.
const INSTANCE_SHARE_BYTES: (u64, u64) = (40_000_000, 320_000_000);
/// The memory that a process needs without any data.
const PROCESS_BYTES: u64 = 8 << 20;
/// The clients of one replica of a named instance. Only the direct ones take a descriptor.
const INSTANCE_CLIENTS: u64 = 10_000;

/// The limits of the replica's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ProcessLimits {
    /// All memory of the process.
    pub(super) memory_bytes: u64,
    pub(super) data_bytes: u64,
    reply_bytes: u64,
    script_bytes: u64,
    pub(super) input_bytes: u64,
    /// The unsent output of all clients together.
    pub(super) output_bytes: u64,
    pub(super) clients: u64,
}

impl ProcessLimits {
    pub(super) fn new(config: &Config, share: Share) -> Self {
        Self::within(config, share, getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX))
    }

    /// The limits of a named instance's replica.
    pub(super) fn for_data(data_bytes: u64) -> Self {
        let (least, most) = INSTANCE_SHARE_BYTES;
        let memory_bytes =
            (data_bytes / SIZING.percent * 100).clamp(least, most.max(data_bytes / 2));
        let granted_bytes = SIZING.grant_for(data_bytes, memory_bytes);
        let share = Share { granted_bytes, ..Share::new(memory_bytes, INSTANCE_CLIENTS as usize) };
        Self { data_bytes, ..Self::within(&Config::default(), share, u64::MAX) }
    }

    /// The memory that a named instance's replica reserves on its node.
    pub(super) fn reserved_bytes(&self) -> u64 {
        self.memory_bytes + PROCESS_BYTES
    }

    fn within(config: &Config, share: Share, open_files_max: u64) -> Self {
        let memory = share.memory_bytes;
        let defaults = Limits::default();
        let data_bytes = config.maxmemory.unwrap_or(SIZING.data_bytes(share));
        let reply_bytes =
            config.max_reply_bytes.unwrap_or((memory / 10).min(defaults.reply_bytes as u64));
        // A limit that the operator has raised must not end the process when it is reached.
        let needed = config
            .maxmemory
            .map_or(share.granted_bytes, |set| (set / SIZING.percent).saturating_mul(100));
        let room = open_files_max.saturating_sub(RESERVED_DESCRIPTORS).max(1);
        Self {
            memory_bytes: memory.max(needed).max(reply_bytes.saturating_mul(5)),
            data_bytes,
            reply_bytes,
            script_bytes: (memory / 10).min(defaults.script_bytes as u64),
            // On its way through the chain, the log and a snapshot, a request is copied ten times.
            input_bytes: memory / 20,
            output_bytes: (memory / 8).max(reply_bytes.saturating_add(reply_bytes / 4)),
            clients: (share.descriptors as u64).min(room),
        }
    }

    pub(super) fn descriptors(&self) -> u64 {
        self.clients + RESERVED_DESCRIPTORS
    }

    /// The most client sockets in a process that may open `open_files_max` files. Those beyond `clients` are
    /// open only to be sent a refusal.
    pub(super) fn sockets(&self, open_files_max: u64) -> u64 {
        self.clients.min(open_files_max.saturating_sub(RESERVED_DESCRIPTORS))
            + RESERVED_DESCRIPTORS / 6
    }

    pub(super) fn of_server(&self) -> Limits {
        Limits {
            memory_bytes: self.data_bytes as usize,
            reply_bytes: self.reply_bytes as usize,
            script_bytes: self.script_bytes as usize,
            buffer_bytes: self.input_bytes as usize,
            clients: self.clients as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Share = Share::new(170_000_000, 200);

    #[test]
    fn the_default_limits_fit_the_share() {
        let it = ProcessLimits::within(&Config::default(), SMALL, 1_024);
        let most = it.data_bytes * 5 / 4 + it.script_bytes + 2 * it.input_bytes + it.output_bytes;
        assert!(most < SMALL.memory_bytes && it.reply_bytes < it.output_bytes, "{it:?}");
        assert_eq!((it.memory_bytes, it.clients), (SMALL.memory_bytes, 200));
        assert_eq!(ProcessLimits::within(&Config::default(), SMALL, 256).descriptors(), 256);
    }

    #[test]
    fn a_replica_of_an_instance_reserves_its_data_and_its_buffers() {
        for (data_mb, reserved_mb, input_mb) in
            [(1, 48, 2), (16, 48, 2), (100, 258, 12), (500, 859, 16), (10_000, 16_436, 250)]
        {
            let it = ProcessLimits::for_data(data_mb * 1_000_000);
            assert_eq!(
                [it.reserved_bytes(), it.input_bytes].map(|it| it / 1_000_000),
                [reserved_mb, input_mb]
            );
        }
    }

    #[test]
    fn a_loan_raises_the_data_and_the_process_but_no_buffer() {
        let share = Share { granted_bytes: 370_000_000, ..SMALL };
        let [own, lent] =
            [SMALL, share].map(|it| ProcessLimits::within(&Config::default(), it, 999));
        assert_eq!(
            lent,
            ProcessLimits { memory_bytes: 370_000_000, data_bytes: 208_000_000, ..own }
        );
    }

    #[test]
    fn the_process_gets_room_for_limits_that_the_operator_has_raised() {
        let config = Config { maxmemory: Some(400_000_000), ..Config::default() };
        assert_eq!(ProcessLimits::within(&config, SMALL, 1_024).memory_bytes, 1_000_000_000);
        let config = Config { max_reply_bytes: Some(100_000_000), ..Config::default() };
        let it = ProcessLimits::within(&config, SMALL, 1_024);
        assert_eq!((it.memory_bytes, it.output_bytes), (500_000_000, 125_000_000));
    }
}
