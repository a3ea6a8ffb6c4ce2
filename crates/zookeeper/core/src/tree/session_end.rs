//! Ends a session. Its ephemeral znodes are deleted in path order and in one transaction, but in
//! slices, so that a session with many does not delay heartbeats.

use super::cost::ephemeral_weight;
use super::{CommandStamp, Tree};
use crate::command::{Event, Outcome, SessionId};

/// The weight of the ephemeral znodes in one slice.
const SLICE_WEIGHT: u64 = 2_000;

/// A session that is closing or expiring.
#[derive(Clone, Copy, Debug)]
pub(super) struct SessionEnd {
    at: CommandStamp,
    session: SessionId,
    expired: bool,
}

/// A command that needs further slices.
#[derive(Debug)]
pub(super) struct Unfinished {
    pub(super) outcome: Outcome,
    /// The tree's digest before the command.
    pub(super) digest: u64,
}

impl Tree {
    pub(super) fn begin_session_end(
        &mut self,
        at: CommandStamp,
        session: SessionId,
        expired: bool,
    ) {
        self.session_end = Some(SessionEnd { at, session, expired });
    }

    /// Performs one slice, if a session is ending. Returns whether no work remains.
    pub(super) fn continue_session_end(&mut self, events: &mut Vec<Event>) -> bool {
        let Some(SessionEnd { at, session: id, expired }) = self.session_end else { return true };
        let mut weight = 0;
        while let Some(path) = self.sessions.get(&id).and_then(|it| it.ephemerals.first().cloned())
        {
            if weight >= SLICE_WEIGHT {
                return false;
            }
            weight += ephemeral_weight(&path);
            self.perform_delete(at, &path, events);
        }
        self.save_original_session(id);
        if let Some(session) = self.sessions.remove(&id) {
            self.creations.remove(&session.creation);
            self.digest = self.digest.wrapping_sub(session.digest(id));
        }
        events.push(Event::SessionEnded { session: id, expired });
        self.session_end = None;
        true
    }
}
