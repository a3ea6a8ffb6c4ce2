//! Exactly-once edits. The namespace remembers the latest outcome of each recently active client.

use crate::command::{CallId, Edit, Outcome};
use crate::error::{ErrorKind, error};
use crate::schema::{self, LatestRequest};
use crate::state::Namespace;

/// The maximum number of clients to remember. The least recently active client is evicted first.
const CLIENTS_MAX: u64 = 65_536;

/// Stored error messages are truncated to this length.
const MESSAGE_BYTES_MAX: usize = 512;

impl Namespace {
    pub(crate) fn edit_once(&mut self, edit: &Edit, limit: u64, is_step: bool) -> Outcome {
        let Some(id) = edit.id else { return self.edit_within(edit, limit, is_step) };
        self.earlier_outcome(id).unwrap_or_else(|| {
            let outcome = self.edit_within(edit, limit, is_step);
            let kind = outcome.as_ref().err().map(|error| error.kind);
            if !matches!(kind, Some(ErrorKind::Fenced | ErrorKind::Unfinished)) {
                self.remember(id, outcome.clone());
            }
            outcome
        })
    }

    pub(crate) fn earlier_outcome(&self, CallId { client, sequence }: CallId) -> Option<Outcome> {
        let latest = self.store.get(&schema::clients().number(client))?.sequence;
        if sequence == latest {
            return self.store.get(&schema::outcome(client));
        }
        (sequence < latest).then(|| {
            Err(error!(
                InvalidArgument,
                "Client {client} sent request {sequence} after request {latest}"
            ))
        })
    }

    fn remember(&mut self, CallId { client, sequence }: CallId, mut outcome: Outcome) {
        if let Err(error) = &mut outcome {
            error.message.truncate(error.message.floor_char_boundary(MESSAGE_BYTES_MAX));
        }
        self.forget(client);
        self.counters.request += 1;
        let serial = self.counters.request;
        self.store.put(&schema::clients().number(client), &LatestRequest { sequence, serial });
        self.store.put(&schema::clients_by_age().number(serial), &client);
        self.store.put(&schema::outcome(client), &outcome);
        if self.store.count(&schema::clients()) > CLIENTS_MAX
            && let Some(oldest) = self.store.first(schema::clients_by_age()).map(|row| row.value())
        {
            self.forget(oldest);
        }
    }

    fn forget(&mut self, client: u64) {
        if let Some(LatestRequest { serial, .. }) =
            self.store.take(&schema::clients().number(client))
        {
            self.store.remove(&schema::clients_by_age().number(serial));
            self.store.remove(&schema::outcome(client));
        }
    }
}
