//! Handles ZooKeeper's reconfig request (ZK-18). Membership is managed by the node, so this service
//! only validates the request and passes it to the driver. The service replies once
//! `/zookeeper/config` contains the new configuration.

use quorate_contracts::{RequestId, Time};

use super::{ClientReply, ConnectionId, Server, Step};
use crate::command::{ErrorCode, Identity};
use crate::ensemble::{EnsembleEdit, Reconfiguration, ServerLine, config_version};
use crate::tree::{CONFIG, Tree, permits, perms};
use crate::wire::{Reconfig, ReplyHeader, RequestHeader, packet};

/// A reconfig in progress. It blocks the other requests on its connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reconfiguring {
    id: RequestId,
    header: RequestHeader,
    arrived: Time,
    /// The resulting configuration version. This is `Some` while the server waits for that version
    /// to be published.
    version: Option<i64>,
}

/// Validates a reconfig request. The checks run in the same order as in ZooKeeper.
fn validate_reconfig(
    wanted: &Reconfig<'_>,
    identities: &[Identity],
    tree: &Tree,
) -> Result<Reconfiguration, ErrorCode> {
    let config = tree.znode(CONFIG).ok_or(ErrorCode::NoNode)?;
    let from_version = (wanted.from_version != -1).then_some(wanted.from_version);
    if from_version.is_some_and(|version| version != config_version(config.data())) {
        return Err(ErrorCode::BadVersion);
    }
    let edit = edit(wanted).ok_or(ErrorCode::BadArguments)?;
    if !permits(config.acl(), identities, perms::WRITE) {
        return Err(ErrorCode::NoAuth);
    }
    Ok(Reconfiguration { from_version, edit })
}

fn edit(wanted: &Reconfig<'_>) -> Option<EnsembleEdit> {
    let lines = |text: Option<&str>| -> Option<Vec<ServerLine>> {
        let lines = text.unwrap_or_default().split([',', '\n']).map(str::trim);
        lines.filter(|line| !line.is_empty()).map(ServerLine::parse).collect()
    };
    if let Some(members) = wanted.members {
        // Skip the version line, which a full configuration may include.
        let members = members.lines().filter(|line| !line.starts_with("version="));
        let members: Vec<&str> = members.collect();
        return lines(Some(&members.join("\n"))).map(EnsembleEdit::Replace);
    }
    let leaving = wanted.leaving.unwrap_or_default().split(',').map(str::trim);
    let leaving = leaving.filter(|id| !id.is_empty()).map(|id| id.parse().ok());
    Some(EnsembleEdit::Merge {
        joining: lines(wanted.joining)?,
        leaving: leaving.collect::<Option<_>>()?,
    })
}

impl Server {
    pub(super) fn reconfigure(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        arrived: Time,
        wanted: &Reconfig<'_>,
        step: &mut Step,
    ) {
        let judged = if !self.config.reconfig_enabled {
            Err(ErrorCode::ReconfigDisabled)
        } else if self.voters == 1 {
            // A standalone ZooKeeper returns the same error.
            Err(ErrorCode::Unimplemented)
        } else {
            validate_reconfig(wanted, self.identities(connection), step.tree)
        };
        match judged {
            Err(error) => self.reply_error(connection, header, error, step),
            Ok(wanted) => {
                let id = self.new_request();
                self.reconfiguring.insert(id, connection);
                let reconfiguring = Reconfiguring { id, header, arrived, version: None };
                self.with(connection, |c| c.begin_reconfiguring(reconfiguring));
                step.reply(ClientReply::Reconfigure { id, wanted });
            }
        }
    }

    /// Handles the driver's result for a reconfig.
    pub(super) fn handle_reconfigured(
        &mut self,
        id: RequestId,
        outcome: Result<i64, ErrorCode>,
        step: &mut Step,
    ) {
        match outcome {
            Ok(version) => {
                let connection = self.reconfiguring.get(&id).copied();
                let known = connection.and_then(|id| self.connections.get_mut(&id));
                if let Some(pending) = known.and_then(|known| known.reconfiguring.as_mut()) {
                    pending.version = Some(version);
                }
                self.answer_reconfigured(step);
            }
            Err(error) => self.end_reconfiguring(id, error as i32, step),
        }
    }

    /// Replies to each reconfig request once its new configuration has been published.
    pub(super) fn answer_reconfigured(&mut self, step: &mut Step) {
        if self.reconfiguring.is_empty() {
            return;
        }
        let published = config_version(step.tree.znode(CONFIG).and_then(|znode| znode.data()));
        let is_done = |connection: &ConnectionId| {
            let pending = self.connections.get(connection).and_then(|c| c.reconfiguring);
            pending.and_then(|pending| pending.version).is_some_and(|made| made <= published)
        };
        let done = self.reconfiguring.iter().filter(|(_, connection)| is_done(connection));
        let done: Vec<RequestId> = done.map(|(id, _)| *id).collect();
        done.into_iter().for_each(|id| self.end_reconfiguring(id, 0, step));
    }

    fn end_reconfiguring(&mut self, id: RequestId, error: i32, step: &mut Step) {
        let Some(connection) = self.reconfiguring.remove(&id) else { return };
        let Some(known) = self.connections.get_mut(&connection) else { return };
        let Some(pending) = known.reconfiguring.take_if(|pending| pending.id == id) else { return };
        let header = ReplyHeader { xid: pending.header.xid, zxid: step.tree.last_zxid(), error };
        let reply = packet(header, |body| {
            if let Some(config) = step.tree.znode(CONFIG) {
                body.buffer(config.data());
                body.stat(&config.stat());
            }
        });
        self.account(step.now, connection, pending.header, pending.arrived, step.tree);
        self.write(connection, reply, step);
        self.answer_waiting_reads(connection, step);
        self.resume_reading(connection, step);
    }
}
