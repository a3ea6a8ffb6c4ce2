//! A client connection. It pipelines commands, splits the outgoing bytes at arbitrary positions,
//! and matches each reply to its call.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_checker::Value;
use quorate_contracts::{NodeId, Random, Time};
use quorate_redis::ConnectionId;

use super::commands::{Command, Key};
use super::record::{Call, Record, numbers};
use super::resp;
use crate::Failure;

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) node: NodeId,
    pub(super) calls: VecDeque<Call>,
    /// The commands that still have to be sent to complete a compare-and-set.
    pub(super) follow_up: Vec<Command>,
    pub(super) is_broken: bool,
    pub(super) is_at_router: bool,
    /// If the connection has subscribed, it must receive every message with this number or a higher
    /// one.
    pub(super) subscribed_from: Option<i64>,
    pub(super) sent_at: Time,
    pub(super) timeout: Duration,
    unsent: BytesMut,
    is_watching: bool,
    sent_pushes: BTreeSet<i64>,
    answered_pushes: Vec<(Key, i64)>,
    messages: Vec<i64>,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, node: NodeId, now: Time, timeout: Duration) -> Self {
        Self {
            id,
            node,
            calls: VecDeque::new(),
            follow_up: Vec::new(),
            is_broken: false,
            is_at_router: false,
            subscribed_from: None,
            sent_at: now,
            timeout,
            unsent: BytesMut::new(),
            is_watching: false,
            sent_pushes: BTreeSet::new(),
            answered_pushes: Vec::new(),
            messages: Vec::new(),
        }
    }

    pub(super) fn send(&mut self, now: Time, client: usize, call: Call) {
        let text = call.command.text(client, call.number, self.is_at_router);
        self.unsent.extend_from_slice(resp::encode(&text).as_bytes());
        if matches!(call.command, Command::Push(_)) {
            self.sent_pushes.insert(call.number);
        }
        self.sent_at = now;
        self.calls.push_back(call);
    }

    /// Takes the next bytes to deliver to the server. One time in three, the data is split at a
    /// random position.
    pub(super) fn take_piece(&mut self, random: &mut Random) -> Option<Bytes> {
        let length = Some(self.unsent.len()).filter(|length| *length > 0)?;
        let end = 1 + random.below(3 * length as u64) as usize;
        Some(self.unsent.split_to(end.min(length)).freeze())
    }

    pub(super) fn receive(
        &mut self,
        now: Time,
        reply: Value,
        record: &mut Record,
    ) -> Result<(), Failure> {
        if self.subscribed_from.is_some() {
            let message = numbers(&reply).next().expect("a message is a number");
            record.check_message(&self.messages, message)?;
            self.messages.push(message);
            return Ok(());
        }
        let call = self.calls.pop_front().expect("every reply has a call");
        let follows_watch = std::mem::take(&mut self.is_watching);
        if is_stopped(&reply) {
            record.refuse(now, &call);
            return Ok(());
        }
        if is_refusal(&reply) {
            // After a failed login, a router refuses all further commands.
            self.is_broken |=
                matches!(&call.command, Command::Unpredictable(text) if text.starts_with("AUTH"));
            self.refuse(now, call, record);
            return Ok(());
        }
        match call.command {
            Command::Watch(_) => self.is_watching = true,
            Command::Get(key) if follows_watch => {
                self.follow_up =
                    vec![Command::Multi, Command::Queued(key), Command::Exec(key, reply.clone())];
            }
            Command::Push(key) => self.answered_pushes.push((key, call.number)),
            Command::Range(key) => self.check_order(key, &reply)?,
            Command::Subscribe => self.subscribed_from = Some(record.last_number + 1),
            _ => {}
        }
        record.finish(now, &call, reply)
    }

    fn refuse(&mut self, now: Time, call: Call, record: &mut Record) {
        if matches!(call.command, Command::PushOnce(_)) {
            // Retry on another node, because an earlier attempt may already have been executed.
            self.calls.push_front(call);
            self.is_broken = true;
        } else {
            record.refuse(now, &call);
        }
    }

    /// Checks that a read sees this connection's earlier pushes in the order they were sent. It
    /// must not see any push that the connection sent after the read.
    fn check_order(&self, key: Key, list: &Value) -> Result<(), Failure> {
        let seen: Vec<_> = numbers(list).filter(|it| self.sent_pushes.contains(it)).collect();
        let pushed: Vec<_> =
            self.answered_pushes.iter().filter(|it| it.0 == key).map(|it| it.1).collect();
        if seen == pushed {
            return Ok(());
        }
        Err(Failure::safety("pipeline order", format!("{key}: pushed {pushed:?}, read {seen:?}")))
    }

    pub(super) fn is_idle(&self, record: &Record) -> bool {
        let has_all =
            |from: i64| record.published.range(from..).all(|it| self.messages.contains(it));
        self.calls.iter().all(|call| call.command == Command::Consume)
            && self.subscribed_from.is_none_or(has_all)
    }
}

fn is_refusal(reply: &Value) -> bool {
    let codes = ["-MASTERDOWN", "-BUSY", "-EXECABORT", "-CLUSTERDOWN", "-NOAUTH"];
    matches!(reply, Value::Text(text)
        if text.contains("NOREPLICAS") || codes.iter().any(|code| text.starts_with(code)))
}

/// Whether the call's script was stopped, which is its final outcome.
fn is_stopped(reply: &Value) -> bool {
    match reply {
        Value::Text(text) => text.starts_with("-ERR Script"),
        Value::List(results) => results.iter().any(is_stopped),
        _ => false,
    }
}
