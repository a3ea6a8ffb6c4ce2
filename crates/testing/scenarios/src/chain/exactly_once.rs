//! A wrapper that adds exactly-once calls to a state machine, so that the registers' clients can
//! retry their writes. The Redis server has its own deduplication, which [`redis`](super::redis)
//! tests.
//!
//! A client first registers to obtain an id. It then makes one call at a time, and numbers its
//! calls starting at 1. Each client's last result is part of the replicated state and its
//! snapshots, so any replica can answer a retry.
//!
//! When the client table is full, the least recently active client is evicted. Further calls from
//! that client are refused, so that no call can run twice.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, Progress, Snapshottable, StateMachine, WireFormat,
    WireReader, WireWriter,
};

/// The maximum number of clients in the table.
const CLIENTS_MAX: usize = 10_000;

/// A client's id, which is the index of the log entry that registered the client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct ClientId(pub(super) LogIndex);

/// A call as it is stored in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call<'a> {
    /// A new client requests an id.
    Open,
    /// A command.
    Do {
        /// The caller.
        client: ClientId,
        /// The call's sequence number, starting at 1.
        number: u64,
        /// The command for the inner state machine.
        command: &'a [u8],
    },
}

/// The result of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CallResult<O> {
    /// The new client's id.
    Opened(ClientId),
    /// The call's result, whether the call ran just now or earlier.
    Done(O),
    /// The outcome is unknown, because the client was evicted or has made later calls.
    Forgotten,
}

#[derive(Clone, Debug)]
struct Client<O> {
    number: u64,
    /// The result of the client's last call, or `None` before its first call.
    result: Option<O>,
    called_at: LogIndex,
}

/// The client table and the wrapped state machine.
pub(super) struct ExactlyOnce<M: StateMachine> {
    inner: M,
    clients: BTreeMap<ClientId, Client<M::Outcome>>,
    /// The same clients, least recently active first.
    by_call: BTreeMap<LogIndex, ClientId>,
    /// The encoded client table, captured when the current snapshot started.
    pending_snapshot: Option<Bytes>,
    restored_table: bool,
}

impl<M: StateMachine> Default for ExactlyOnce<M> {
    fn default() -> Self {
        Self {
            inner: M::default(),
            clients: BTreeMap::new(),
            by_call: BTreeMap::new(),
            pending_snapshot: None,
            restored_table: false,
        }
    }
}

impl<M: StateMachine> ExactlyOnce<M> {
    /// The wrapped state machine.
    pub(super) fn inner(&self) -> &M {
        &self.inner
    }

    fn open(&mut self, at: LogIndex) -> ClientId {
        if self.clients.len() >= CLIENTS_MAX
            && let Some((_, oldest)) = self.by_call.pop_first()
        {
            self.clients.remove(&oldest);
        }
        let id = ClientId(at);
        self.clients.insert(id, Client { number: 0, result: None, called_at: at });
        self.by_call.insert(at, id);
        id
    }
}

impl<M: StateMachine> StateMachine for ExactlyOnce<M>
where
    M::Outcome: Clone + WireFormat,
{
    type Outcome = CallResult<M::Outcome>;
    type Event = M::Event;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<M::Event>) -> Self::Outcome {
        let call = Call::decode(command)
            .unwrap_or_else(|error| panic!("entry {at} is no numbered call: {error}"));
        let Call::Do { client: id, number, command } = call else {
            return CallResult::Opened(self.open(at));
        };
        let Some(client) = self.clients.get_mut(&id) else { return CallResult::Forgotten };
        self.by_call.remove(&client.called_at);
        client.called_at = at;
        self.by_call.insert(at, id);
        if number > client.number {
            let result = self.inner.apply(at, command, events);
            client.number = number;
            client.result = Some(result);
        }
        match client.result.clone() {
            Some(result) if number == client.number => CallResult::Done(result),
            _ => CallResult::Forgotten,
        }
    }

    fn digest(&self) -> u64 {
        self.inner.digest() ^ u64::from(crc32c::crc32c(&self.table()))
    }
}

impl<M: StateMachine> Snapshottable for ExactlyOnce<M>
where
    M::Outcome: Clone + WireFormat,
{
    fn begin_snapshot(&mut self) {
        self.pending_snapshot = Some(self.table());
        self.inner.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        if let Some(table) = self.pending_snapshot.take() {
            let length = u32::try_from(table.len()).expect("the table is bounded");
            out.extend_from_slice(&length.to_be_bytes());
            out.extend_from_slice(&table);
            return Progress::More;
        }
        self.inner.snapshot_slice(bytes, out)
    }

    fn restore_slice(
        &mut self,
        from: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        if self.restored_table {
            let progress = self.inner.restore_slice(from, bytes)?;
            self.restored_table = progress == Progress::More;
            return Ok(progress);
        }
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let mut table = Vec::new();
        let length = u64::from(u32::from_be_bytes(length));
        if from.take(length).read_to_end(&mut table)? as u64 != length {
            return Err(BadSnapshot::Malformed("the table of clients ends early"));
        }
        self.fill(&table.into()).map_err(|Malformed(what)| BadSnapshot::Malformed(what))?;
        self.restored_table = true;
        Ok(Progress::More)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.inner.snapshot_bytes_estimate() + 40 * self.clients.len() as u64
    }
}

impl<M: StateMachine> ExactlyOnce<M>
where
    M::Outcome: Clone + WireFormat,
{
    fn table(&self) -> Bytes {
        let mut out = WireWriter::default();
        out.u32(self.clients.len() as u32);
        for (id, Client { number, result, called_at }) in &self.clients {
            out.u64(id.0.0);
            out.u64(*number);
            out.u64(called_at.0);
            out.bool(result.is_some());
            result.iter().for_each(|result| result.encode(&mut out));
        }
        out.finish()
    }

    fn fill(&mut self, table: &Bytes) -> Result<(), Malformed> {
        const CLIENT_BYTES_MIN: usize = 25;
        let mut input = WireReader::new(table);
        for _ in 0..input.count(CLIENT_BYTES_MIN)? {
            let id = ClientId(LogIndex(input.u64()?));
            let number = input.u64()?;
            let called_at = LogIndex(input.u64()?);
            let result = if input.bool()? { Some(M::Outcome::decode(&mut input)?) } else { None };
            self.clients.insert(id, Client { number, result, called_at });
            self.by_call.insert(called_at, id);
        }
        Ok(())
    }
}

impl<'a> Call<'a> {
    /// Appends the encoded call to `out`.
    pub(super) fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Open => out.u8(1),
            Self::Do { client, number, command } => {
                out.u8(2);
                out.u64(client.0.0);
                out.u64(*number);
                out.raw(command);
            }
        }
    }

    /// Decodes a call that fills the whole buffer.
    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut input = WireReader::from_slice(bytes);
        match input.u8()? {
            1 => Ok(Self::Open),
            2 => {
                let client = ClientId(LogIndex(input.u64()?));
                let number = input.u64()?;
                Ok(Self::Do { client, number, command: input.rest() })
            }
            _ => Err(Malformed("unknown call")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    /// A state machine that keeps a running sum.
    #[derive(Default)]
    struct Sum(u64);

    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    struct Total(u64);

    impl WireFormat for Total {
        fn encode(&self, out: &mut WireWriter) {
            out.u64(self.0);
        }
        fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
            input.u64().map(Self)
        }
    }

    impl StateMachine for Sum {
        type Outcome = Total;
        type Event = Infallible;
        fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> Total {
            self.0 += u64::from(command[0]);
            Total(self.0)
        }
        fn digest(&self) -> u64 {
            self.0
        }
    }

    impl Snapshottable for Sum {
        fn begin_snapshot(&mut self) {}
        fn snapshot_slice(&mut self, _: usize, out: &mut Vec<u8>) -> Progress {
            out.extend_from_slice(&self.0.to_be_bytes());
            Progress::Done
        }
        fn restore_slice(
            &mut self,
            from: &mut dyn Read,
            _: usize,
        ) -> Result<Progress, BadSnapshot> {
            let mut bytes = [0; 8];
            from.read_exact(&mut bytes)?;
            self.0 = u64::from_be_bytes(bytes);
            Ok(Progress::Done)
        }
        fn snapshot_bytes_estimate(&self) -> u64 {
            8
        }
    }

    fn apply(once: &mut ExactlyOnce<Sum>, at: u64, call: &Call<'_>) -> CallResult<Total> {
        let mut bytes = WireWriter::default();
        call.encode(&mut bytes);
        once.apply(LogIndex(at), &bytes.finish(), &mut Vec::new())
    }

    /// A retry is answered from the client table, even after a restore from a snapshot.
    /// Outdated calls and calls from unknown clients are refused.
    #[test]
    fn a_retried_call_is_applied_once() {
        let mut once = ExactlyOnce::<Sum>::default();
        let CallResult::Opened(client) = apply(&mut once, 1, &Call::Open) else {
            panic!("it was opened")
        };
        let add = |number| Call::Do { client, number, command: &[5] };
        assert_eq!(apply(&mut once, 2, &add(1)), CallResult::Done(Total(5)));
        assert_eq!(apply(&mut once, 3, &add(2)), CallResult::Done(Total(10)));
        let mut bytes = Vec::new();
        once.begin_snapshot();
        while once.snapshot_slice(1, &mut bytes) == Progress::More {}
        let mut restored = ExactlyOnce::<Sum>::restore(&mut &bytes[..]).expect("it reads");
        assert_eq!(restored.digest(), once.digest());
        for once in [&mut once, &mut restored] {
            assert_eq!(apply(once, 4, &add(2)), CallResult::Done(Total(10)), "again");
            assert_eq!(apply(once, 5, &add(1)), CallResult::Forgotten, "late");
            let stranger = Call::Do { client: ClientId(LogIndex(9)), number: 1, command: &[5] };
            assert_eq!(apply(once, 6, &stranger), CallResult::Forgotten);
            assert_eq!(once.inner().0, 10);
        }
    }

    /// The least recently active client is evicted first.
    #[test]
    fn a_full_client_table_evicts_the_least_recently_active_client() {
        let mut once = ExactlyOnce::<Sum>::default();
        let open = |once: &mut ExactlyOnce<Sum>, at| match apply(once, at, &Call::Open) {
            CallResult::Opened(client) => client,
            other => panic!("{other:?}"),
        };
        let first = open(&mut once, 1);
        let second = open(&mut once, 2);
        let add = |client| Call::Do { client, number: 1, command: &[5] };
        apply(&mut once, 3, &add(first));
        (0..CLIENTS_MAX as u64 - 1).for_each(|more| _ = open(&mut once, 4 + more));
        assert_eq!(apply(&mut once, 20_000, &add(second)), CallResult::Forgotten);
        assert_eq!(apply(&mut once, 20_001, &add(first)), CallResult::Done(Total(5)));
    }
}
