//! Connections that log in with a user's name and token.
//!
//! Clients send credentials only once they have a session, so an anonymous connection is given one. Its
//! requests are refused until it logs in. If no client ever logs in to a session, the session ends with its
//! connection.

use quorate_contracts::ServiceOutput;

use super::connection::Stage;
use super::{ConnectionId, Rights, Server, Step};
use crate::command::{Body, ErrorCode, Identity, SessionId};
use crate::wire::{Request, RequestHeader, opcode};

/// A session is expired if it is attached to this server more often than this without a login. Otherwise, a
/// user who has been removed could keep a lock by reconnecting.
const ANONYMOUS_ATTACHMENTS_MAX: u8 = 3;
/// Once the table of attachments without a login has this many entries, those of ended sessions are
/// removed.
const ANONYMOUS_SWEEP_FROM: usize = 1_024;

/// A connection that has not logged in.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Anonymous {
    has_created_its_session: bool,
}

impl Server {
    pub(super) fn is_anonymous(&self, connection: ConnectionId) -> bool {
        self.has_confined
            && self.connections.get(&connection).is_some_and(|c| c.anonymous.is_some())
    }

    pub(super) fn await_login(&mut self, connection: ConnectionId) {
        self.has_confined = true;
        self.with(connection, |c| c.anonymous = Some(Anonymous::default()));
    }

    /// Decides whether a connection may use the session that its handshake has created or attached. Counts
    /// the attachments of anonymous connections, and returns false once a session has had too many.
    pub(super) fn admit_session(
        &mut self,
        connection: ConnectionId,
        session: SessionId,
        is_new: bool,
        step: &Step,
    ) -> bool {
        if !self.is_anonymous(connection) {
            self.anonymous_attachments.remove(&session);
            return true;
        }
        self.with(connection, |c| {
            c.anonymous = Some(Anonymous { has_created_its_session: is_new })
        });
        if is_new {
            return true;
        }
        if self.anonymous_attachments.len() >= ANONYMOUS_SWEEP_FROM {
            self.anonymous_attachments.retain(|session, _| step.tree.session(*session).is_some());
        }
        let count = self.anonymous_attachments.entry(session).or_default();
        *count = count.saturating_add(1);
        *count <= ANONYMOUS_ATTACHMENTS_MAX
    }

    pub(super) fn log_in(
        &mut self,
        connection: ConnectionId,
        rights: Box<Rights>,
        subject: String,
        step: &mut Step,
    ) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        known.anonymous = None;
        known.rights = Some(rights);
        let is_super = self.config.x509_super_user.as_ref() == Some(&subject);
        known.identities.push(Identity { scheme: "x509".into(), id: subject });
        known.identities.extend(is_super.then(Identity::superuser));
        let Stage::Attached { session, .. } = known.stage else { return };
        self.anonymous_attachments.remove(&session);
        if !self.may_continue(connection, session, step.tree) {
            self.expire_session_of(connection, step);
            self.close(connection, step);
        }
    }

    pub(super) fn refuse_anonymous(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        request: &Request<'_>,
        step: &mut Step,
    ) {
        if header.opcode == opcode::CLOSE_SESSION {
            self.reply_done(connection, header, step);
            self.close(connection, step);
        } else if matches!(request, Request::SetWatches(_)) {
            // Close the connection, because clients ignore an error from `setWatches` and would miss
            // events.
            self.close(connection, step);
        } else {
            self.reply_error(connection, header, ErrorCode::NoAuth, step);
        }
    }

    /// Ends the session of a closing connection, if nobody has ever logged in to it.
    pub(super) fn end_anonymous_session(&mut self, connection: ConnectionId, step: &mut Step) {
        let anonymous = self.connections.get(&connection).and_then(|known| known.anonymous);
        if anonymous.is_some_and(|it| it.has_created_its_session) {
            self.expire_session_of(connection, step);
        }
    }

    fn expire_session_of(&mut self, connection: ConnectionId, step: &mut Step) {
        let stage = self.connections.get(&connection).map(|known| &known.stage);
        if let Some(&Stage::Attached { session, attachment }) = stage {
            let proposal = self.new_proposal(|_| Body::Expire { session, attachment });
            step.out.push(ServiceOutput::Propose(proposal));
        }
    }
}
