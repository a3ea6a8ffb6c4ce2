//! `SYNC`, which sends the data as an RDB file for `redis-cli --rdb`, and `SAVE` and the related commands.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::Args;
use quorate_keyspace::rdb::Export;

use super::connection::Connection;
use super::executor::{Stop, Turn};
use super::local::{Handled, SYNTAX, is};

/// A download keeps old values in memory, so a client that stops reading is disconnected.
const STALL_MAX: Duration = Duration::from_secs(60);

pub(super) const NO_REPLICAS: &str = "ERR Quorate feeds no Redis replicas; use `redis-cli --rdb`, \
    `quorate export redis` or `quorate backup`";

/// An RDB file that is being sent.
pub(super) struct Download {
    file: Export,
    /// The text that follows the file, because its length is not known beforehand.
    end_mark: String,
}

/// When this node last confirmed that the data is on disk, and its count of changes then.
#[derive(Default)]
pub(super) struct LastSave {
    pub(super) at: Time,
    pub(super) changes: u64,
}

impl Connection {
    pub(super) fn has_stalled_export(&self, now: Time) -> bool {
        self.export.is_some() && now.since(self.active_at) > STALL_MAX
    }
}

impl Turn<'_> {
    /// Succeeds once the store holds every acknowledged write, and no part of a batch.
    pub(super) fn require_whole_store(&mut self) -> Result<(), Stop> {
        if self.server.head.has_partial_batch() {
            return Err(self.wait_for_script());
        }
        self.require_fresh(|| None)
    }

    pub(super) fn configure_sync(&mut self, args: Args<'_>) -> Handled {
        let (pairs, []) = args.as_chunks() else { return Err(SYNTAX.into()) };
        for [option, value] in pairs {
            match &option.to_ascii_lowercase()[..] {
                b"rdb-only" => self.connection.wants_only_rdb = *value == b"1",
                b"capa" | b"ack" => {}
                b"rdb-filter-only" => return Err("ERR Quorate does not filter RDB files".into()),
                _ => return Err(NO_REPLICAS.into()),
            }
        }
        self.ok()
    }

    pub(super) fn start_export(&mut self) -> Handled {
        let Connection { id, wants_only_rdb, tracking, .. } = &*self.connection;
        let gets_messages = self.connection.is_subscribed() || self.server.monitors.contains(id);
        if !wants_only_rdb || gets_messages || tracking.is_some() {
            return Err(NO_REPLICAS.into());
        }
        if self.server.connections.values().any(|it| it.export.is_some()) {
            return Err("ERR this node is already sending an RDB file".into());
        }
        let random = &mut self.server.random;
        let end_mark = format!("{:020}{:020}", random.next_u64(), random.next_u64());
        self.connection.reply.bytes.extend(format!("$EOF:{end_mark}\r\n").bytes());
        let file = Export::of(self.store.keyspace());
        self.connection.export = Some(Box::new(Download { file, end_mark }));
        Ok(())
    }

    /// Writes the next slice of the file. Returns false if none is being sent.
    #[inline]
    pub(super) fn continue_export(&mut self) -> bool {
        let Connection { export: Some(download), reply, active_at, .. } = self.connection else {
            return false;
        };
        *active_at = self.server.now;
        match download.file.next() {
            Some(slice) => reply.bytes.extend_from_slice(&slice),
            None => {
                reply.bytes.extend_from_slice(download.end_mark.as_bytes());
                self.connection.export = None;
            }
        }
        true
    }

    /// Answers `SAVE` and the related commands. There is nothing to write, because every acknowledged write
    /// is in the log on disk.
    pub(super) fn save(&mut self, name: &str, args: Args<'_>) -> Handled {
        if args.len() > 1 || args.iter().any(|arg| !is(arg, "schedule")) {
            return Err(SYNTAX.into());
        }
        if !self.server.config.is_durable {
            return Err(
                "ERR only `durability = \"always\"` confirms that the data is on disk; to save \
                        a copy, use `redis-cli --rdb` or `quorate backup`"
                    .into(),
            );
        }
        let changes = self.store.keyspace().stats().changes;
        self.server.last_save = LastSave { at: self.server.now, changes };
        self.connection.reply.status(if name == "save" {
            "OK"
        } else {
            "Background saving started"
        });
        Ok(())
    }

    /// The Unix time of the last `SAVE`, or of the process's start.
    pub(super) fn last_save_s(&self) -> i64 {
        self.server.unix_ms(self.server.last_save.at) / 1_000
    }
}
