//! Handles an applied entry by sending replies, publishing messages and waking blocked clients.

use quorate_contracts::RequestId;
use quorate_keyspace::Event;

use super::connection::Wait;
use super::executor::Turn;
use super::pipeline::Pending;
use super::{Outputs, Port, Server};
use crate::Store;
use crate::store::{Ending, Results};

impl Server {
    /// If this node proposed the batch, delivers each result to the connection that is waiting for
    /// it.
    pub(super) fn deliver(
        &mut self,
        id: Option<RequestId>,
        results: Results,
        store: &Store,
        out: &mut Outputs,
    ) {
        let Some(batch) = id.and_then(|id| self.pipeline.complete(self.now, id)) else { return };
        assert_eq!(batch.pending.len(), results.endings.len(), "each operation has one result");
        let took_us = self.now.since(batch.proposed_at.unwrap_or(self.now)).as_micros() as u64;
        self.log_slow_batch(batch.proposal.command(), took_us);
        let mut replies = &results.replies[..];
        let mut all = batch
            .pending
            .into_iter()
            .zip(results.endings)
            .map(|((id, pending), (bytes, ending))| {
                let reply;
                (reply, replies) = replies.split_at(bytes);
                (id, pending, reply, ending)
            })
            .peekable();
        while let Some(&(id, ..)) = all.peek() {
            let mut of_connection = std::iter::from_fn(|| all.next_if(|next| next.0 == id));
            Turn::with(self, id, store, out, |turn| {
                for (_, pending, reply, ending) in &mut of_connection {
                    let start = turn.connection.reply.bytes.len();
                    turn.finish(pending, reply, ending, took_us);
                    turn.connection.mute_from(start);
                }
                turn.track_applied_reads();
            });
            // If the connection has closed, its results are discarded. Any wave of retries that was
            // waiting for one of them must still start.
            for (_, pending, ..) in of_connection {
                if let Pending::Blocking(wave) = pending {
                    self.waiters.continue_wave(wave, false);
                }
            }
            self.update(id, |_| {});
        }
    }

    pub(super) fn react_to(&mut self, events: &[Event], store: &Store) {
        for event in events {
            match event {
                Event::Ready { db, key } => {
                    self.waiters.start_wave(*db, key);
                    self.remote_waiters.note_element(*db, key);
                }
                Event::Swapped => {
                    self.waiters.start_all_waves();
                    self.invalidate_all();
                }
                Event::Changed { key, writer } => self.invalidate(key, *writer),
                Event::Message { channel, payload, sharded } => {
                    self.publish(Port::Data, (channel, payload), *sharded, store);
                }
            }
        }
        self.send_broadcasts();
        if self.run_waves(store) {
            // In Redis, a pushed element goes to a blocked client before the pushing client can
            // read it. To get the same behavior, make the connections that were just answered run
            // their next reads after the blocked clients' retries.
            let batch = Some(self.pipeline.open_number());
            for id in &self.runnable {
                self.connections.entry(*id).and_modify(|it| it.reads_after_batch = batch);
            }
        }
    }
}

impl Turn<'_> {
    fn finish(&mut self, pending: Pending, reply: &[u8], ending: Ending, took_us: u64) {
        match pending {
            Pending::Nothing => return,
            Pending::Blocking(wave) if matches!(ending, Ending::Fenced) => {
                self.server.waiters.continue_wave(wave, false);
                self.connection.close();
            }
            _ if matches!(ending, Ending::Fenced) => self.connection.close(),
            Pending::Resumption => self.finish_resuming(reply, ending),
            Pending::Reply(command) => {
                self.server.statistics.count_call(command, took_us, reply);
                self.connection.reply.bytes.extend_from_slice(reply);
                self.connection.relay.iter_mut().for_each(|relay| relay.finish_logged());
            }
            Pending::Confirmation => self.connection.unconfirmed -= 1,
            Pending::Transaction(commands) => self.finish_transaction(&commands, reply, ending),
            Pending::Blocking(wave) => {
                let is_blocked = matches!(ending, Ending::Blocked(_));
                self.finish_attempt(reply, ending);
                self.server.waiters.continue_wave(wave, is_blocked);
            }
        }
        self.connection.relay.iter_mut().for_each(|relay| relay.kept_bytes += reply.len());
        self.connection.active_at = self.server.now;
        self.connection.last_result = (self.server.remote_waiters.batches, self.server.now);
        self.connection.in_flight -= 1;
        if self.connection.in_flight == 0 {
            self.connection.resume(Wait::Results);
            self.connection.fed_keys.clear();
        }
    }
}
