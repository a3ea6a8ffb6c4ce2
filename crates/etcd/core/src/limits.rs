//! The limits under which a command is applied.
//!
//! The leader writes its limits into the log entry of each client request. Every replica therefore makes
//! the same decision, whatever its own settings are. The decision is made when the entry is applied, so it
//! takes all earlier entries into account. An entry without limits is never refused for its cost.
//!
//! ```text
//! 2 or 3 | quota 8 | data memory 8 | reply memory 8 | keys 8 | a command
//! ```

use quorate_contracts::WireWriter;

/// The first byte of an entry with limits. A plain command starts with 1.
const MARK: u8 = 2;
/// The first byte of an entry whose limits do not count the keys of a plain deletion.
const MARK_ANY_DELETION: u8 = 3;

/// Limits on the size of the store and on the cost of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The maximum of [`Store::bytes`](crate::store::Store::bytes).
    pub quota_bytes: u64,
    /// The maximum of [`Store::memory_bytes`](crate::store::Store::memory_bytes).
    pub data_memory_bytes: u64,
    /// The memory limit for one reply. The same limit applies to all unsent replies of a server together.
    pub reply_memory_bytes: u64,
    /// The number of keys that one request may examine. Writing or deleting a key counts four
    /// times, and each KiB that is copied counts once.
    pub request_keys_max: u64,
    /// Whether a deletion may have any number of keys, if it is outside of a transaction and does
    /// not return them. Only entries from before level 3 forbid that.
    pub allows_any_deletion: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            quota_bytes: 2 << 30,
            data_memory_bytes: 8 << 30,
            reply_memory_bytes: 1 << 30,
            request_keys_max: 1_000_000,
            allows_any_deletion: true,
        }
    }
}

impl Limits {
    /// Appends the limits to `out`. The command must follow.
    pub fn encode(&self, out: &mut WireWriter) {
        out.u8(if self.allows_any_deletion { MARK_ANY_DELETION } else { MARK });
        out.u64(self.quota_bytes);
        out.u64(self.data_memory_bytes);
        out.u64(self.reply_memory_bytes);
        out.u64(self.request_keys_max);
    }

    /// Splits an entry into its limits and its command.
    pub fn split(entry: &[u8]) -> (Option<Self>, &[u8]) {
        let Some(([mark @ (MARK | MARK_ANY_DELETION), numbers @ ..], command)) =
            entry.split_first_chunk::<33>()
        else {
            return (None, entry);
        };
        let number = |at: usize| u64::from_be_bytes(numbers.as_chunks().0[at]);
        let limits = Self {
            quota_bytes: number(0),
            data_memory_bytes: number(1),
            reply_memory_bytes: number(2),
            request_keys_max: number(3),
            allows_any_deletion: *mark == MARK_ANY_DELETION,
        };
        (Some(limits), command)
    }

    /// The memory for the duplicate table. It is separate from the data's, so that a full store can
    /// still register the client that deletes from it.
    pub fn client_memory_bytes(&self) -> u64 {
        self.data_memory_bytes / 4
    }
}
