//! `ACL LOG`, which lists the logins and commands that this node has denied, and `ACL GENPASS`.

use std::collections::VecDeque;

use quorate_keyspace::{Args, Command};

use super::executor::Turn;
use super::local::{Handled, is, number};

const ENTRIES_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 256;
/// A denial is merged into an equal entry that is younger than this.
const GROUP_WITHIN_MS: i64 = 60_000;
/// The reasons, in the order of [`Denials::counts`].
pub(super) const REASONS: [&str; 4] = ["auth", "command", "key", "channel"];

#[derive(Default)]
pub(super) struct Denials {
    /// The newest entry is first.
    entries: VecDeque<Entry>,
    next_id: i64,
    pub(super) counts: [u64; 4],
}

struct Entry {
    id: i64,
    /// The reason, the context, the object and the user.
    what: [Vec<u8>; 4],
    count: i64,
    client: String,
    created_ms: i64,
    updated_ms: i64,
}

impl super::Server {
    /// The entries of `ACL LOG`, the newest first: each one's id, its count, and its reason,
    /// context, object and user.
    pub fn denials(&self) -> impl Iterator<Item = (i64, i64, &[Vec<u8>; 4])> {
        self.denials.entries.iter().map(|entry| (entry.id, entry.count, &entry.what))
    }
}

impl Turn<'_> {
    /// Checks that the connection's user may run a command, and logs a denial.
    pub(super) fn check_permissions(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Handled {
        let users = self.store.keyspace().users();
        if self.ignores_users() {
            return Ok(());
        }
        let Some(denial) = users.denial(&self.connection.user, command, args) else {
            return Ok(());
        };
        // A command that has to wait for earlier replies is checked again.
        if self.connection.in_flight == 0 {
            let (reason, object) = denial.parts();
            let user = crate::Granted::name_of(&self.connection.user).to_owned();
            self.log_denial(reason, object, user.as_bytes());
        }
        users.check(&self.connection.user, command, args)
    }

    pub(super) fn log_denial(&mut self, reason: &str, object: &[u8], user: &[u8]) {
        let context = if self.connection.transaction.is_some() { "multi" } else { "toplevel" };
        let what = [reason.as_bytes(), context.as_bytes(), object, user]
            .map(|text| text[..text.len().min(NAME_BYTES_MAX)].to_vec());
        let client = self.describe(self.connection);
        let now_ms = self.server.unix_ms(self.server.now);
        let Denials { entries, next_id, counts } = &mut self.server.denials;
        REASONS.iter().zip(counts).for_each(|(known, count)| *count += u64::from(*known == reason));
        let is_same = |it: &Entry| it.what == what && now_ms - it.updated_ms <= GROUP_WITHIN_MS;
        let (id, count, created_ms) =
            match entries.iter().position(is_same).and_then(|at| entries.remove(at)) {
                Some(old) => (old.id, old.count + 1, old.created_ms),
                None => (std::mem::replace(next_id, *next_id + 1), 1, now_ms),
            };
        entries.truncate(ENTRIES_MAX - 1);
        entries.push_front(Entry { id, what, count, client, created_ms, updated_ms: now_ms });
    }

    pub(super) fn list_denials(&mut self, args: Args<'_>) -> Handled {
        let now_ms = self.server.unix_ms(self.server.now);
        let entries = &mut self.server.denials.entries;
        let reply = &mut self.connection.reply;
        let count = match args {
            [] => 10,
            [word] if is(word, "reset") => {
                entries.clear();
                return self.ok();
            }
            [count] => number::<i64>(count)?.max(0) as usize,
            _ => return Err("ERR use ACL LOG [count | RESET]".into()),
        };
        reply.array(count.min(entries.len()));
        for entry in entries.iter().take(count) {
            reply.map(10);
            reply.field("count").integer(entry.count);
            for (name, text) in ["reason", "context", "object", "username"].iter().zip(&entry.what)
            {
                reply.field(name).bulk(text);
            }
            reply.field("age-seconds").double((now_ms - entry.updated_ms) as f64 / 1_000.0);
            reply.field("client-info").bulk(entry.client.trim_end().as_bytes());
            reply.field("entry-id").integer(entry.id);
            reply.field("timestamp-created").integer(entry.created_ms);
            reply.field("timestamp-last-updated").integer(entry.updated_ms);
        }
        Ok(())
    }

    pub(super) fn generate_password(&mut self, args: Args<'_>) -> Handled {
        let bits = match args {
            [] => 256,
            [bits] => number::<i64>(bits)?,
            _ => return Err("ERR use ACL GENPASS [bits]".into()),
        };
        if !(1..=4_096).contains(&bits) {
            return Err(
                "ERR ACL GENPASS argument must be the number of bits for the output password, \
                        a positive number up to 4096"
                    .into(),
            );
        }
        let bytes = (self.server.config.secret_bytes)((bits as usize).div_ceil(4));
        let bytes = bytes.ok_or("ERR the operating system has given no random numbers")?;
        let digits = bytes.iter().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]);
        self.connection.reply.bulk(&Vec::from_iter(digits));
        Ok(())
    }
}
