//! `Observe`: streams each new leader, and each value that the leader proclaims.

use bytes::Bytes;

use super::{Action, Input, Step, queue};
use crate::grpc::Status;
use crate::messages::mvccpb::KeyValue;
use crate::messages::v3electionpb::LeaderResponse;
use crate::server::Context;

pub(super) struct Observer {
    name: Bytes,
    last_sent: Option<KeyValue>,
    /// The revision of the last read.
    seen: i64,
}

impl Observer {
    pub(super) fn new(name: Bytes) -> Self {
        Self { name, last_sent: None, seen: 0 }
    }

    pub(super) fn step(&mut self, context: &Context, input: Input) -> Result<Step, Status> {
        Ok(match input {
            Input::Answer(answer) => {
                let (kv, header) = queue::found(*answer?)?;
                self.seen = header.revision;
                if kv.is_none() || kv == self.last_sent {
                    return Ok(self.watch(context));
                }
                self.last_sent.clone_from(&kv);
                Action::Send(LeaderResponse { header: Some(header), kv }).into()
            }
            Input::Sent => self.watch(context),
            // Any event may change the leader or its value.
            Input::Watched(response) => match queue::has_changed(*response?)? {
                true => Step::call(context, queue::first(&self.name)),
                false => Action::Wait.into(),
            },
            Input::Cancelled => Action::End.into(),
        })
    }

    fn watch(&self, context: &Context) -> Step {
        Action::Watch(context.clone(), queue::watch_all(&self.name, self.seen)).into()
    }
}
