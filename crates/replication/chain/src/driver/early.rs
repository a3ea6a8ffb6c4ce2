//! Buffers the first messages of an epoch that this replica has not adopted yet. The members learn of a view
//! at slightly different times. Without these messages, the chain would stall until their senders retry.

use quorate_contracts::NodeId;
use quorate_views::Epoch;

use crate::{Body, Message};

/// The capacity of the buffer. Further messages are dropped, and their senders retry them.
const MESSAGES_MAX: usize = 8;

pub(super) struct EarlyMessages<M>(Vec<(NodeId, Message<M>)>);

impl<M> Default for EarlyMessages<M> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<M> EarlyMessages<M> {
    /// Buffers a copy of a message from a newer epoch than `known`, if it is of a kind that members send
    /// right after adopting a view.
    pub(super) fn keep(&mut self, known: Epoch, from: NodeId, message: &Message<M>) {
        if message.epoch <= known || self.0.len() >= MESSAGES_MAX {
            return;
        }
        let body = match message.body {
            Body::Ack { last, synced, commit, resend } => {
                Body::Ack { last, synced, commit, resend }
            }
            Body::AskVersion { number } => Body::AskVersion { number },
            Body::Forward(ref proposals) => Body::Forward(proposals.clone()),
            _ => return,
        };
        self.0.push((from, Message { epoch: message.epoch, body }));
    }

    /// Takes the messages of the epoch that the replica has adopted, and drops older ones.
    pub(super) fn take(&mut self, adopted: Epoch) -> Vec<(NodeId, Message<M>)> {
        let due = self.0.extract_if(.., |(_, message)| message.epoch <= adopted);
        due.filter(|(_, message)| message.epoch == adopted).collect()
    }
}
