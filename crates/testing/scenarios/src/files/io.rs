//! The simulator's side of the data driver. It records the driver's requests, and the deployment decides
//! whether and when they are executed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_files::{DataIo, DiskJob, Error, Message, Output, Reply, Request, ToVoter};
use quorate_namespace::{Answer, Outcome};

/// A response or progress notification for a client's operation.
#[derive(Debug)]
pub(super) enum Response {
    More,
    Written(Outcome),
    Answered(Result<Answer, quorate_namespace::Error>),
    Data(Bytes),
    Failed(Error),
}

/// A connection that carries messages in one direction. Each end may close without the other end
/// noticing.
#[derive(Default)]
pub(super) struct Connection {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) has_writer: Cell<bool>,
    pub(super) has_reader: Cell<bool>,
    /// Whether the writer's backlog is above any limit.
    pub(super) is_congested: Cell<bool>,
    /// The latest scheduled arrival, used to keep messages in order.
    pub(super) last_arrival: Cell<Time>,
}

pub(super) struct Writer(Rc<Connection>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.has_writer.set(false);
    }
}

pub(super) struct Reader(Rc<Connection>);

impl Reader {
    pub(super) fn new(connection: Rc<Connection>) -> Self {
        connection.has_reader.set(true);
        Self(connection)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.has_reader.set(false);
    }
}

pub(super) enum Effect {
    Connect { connection: Rc<Connection>, address: String, delay: Duration },
    Write(Rc<Connection>, Message),
    Disk(DiskJob),
    Master(Vec<Request>),
    Voter(NodeId, ToVoter),
    Respond(u64, Response),
    Warn(String),
}

#[derive(Default)]
pub(super) struct SimIo {
    pub(super) node: NodeId,
    pub(super) effects: Vec<Effect>,
}

/// Callers and clients are the ids of operations.
impl DataIo for SimIo {
    type Reader = Reader;
    type Writer = Writer;
    type Caller = u64;
    type Client = u64;

    fn connect(&mut self, to: NodeId, address: &str, delay: Duration) -> Writer {
        let from = self.node;
        let has_writer = true.into();
        let address = address.to_owned();
        let connection = Rc::new(Connection { from, to, has_writer, ..Connection::default() });
        self.effects.push(Effect::Connect { connection: connection.clone(), address, delay });
        Writer(connection)
    }

    fn backlog(&self, writer: &Writer) -> usize {
        if writer.0.is_congested.get() { usize::MAX } else { 0 }
    }

    fn write(&mut self, writer: &Writer, message: Message) {
        assert!(!writer.0.is_congested.get(), "a backlog grows without limit");
        self.effects.push(Effect::Write(writer.0.clone(), message));
    }

    fn start_job(&mut self, job: DiskJob) {
        self.effects.push(Effect::Disk(job));
    }

    fn send_to_master(&mut self, batch: Vec<Request>) {
        self.effects.push(Effect::Master(batch));
    }

    fn send_to_voter(&mut self, voter: NodeId, message: ToVoter) {
        self.effects.push(Effect::Voter(voter, message));
    }

    fn reply(&mut self, caller: u64, reply: Reply) {
        let response = match reply {
            Reply::Changed(_, outcome) => Response::Written(outcome),
            Reply::Answered(_, answer) => Response::Answered(answer),
            Reply::Failed(_, error) => Response::Failed(error),
            Reply::Draining(..) => return,
            other => panic!("no operation asked for {other:?}"),
        };
        self.effects.push(Effect::Respond(caller, response));
    }

    fn deliver(&mut self, client: &u64, output: Output) {
        let response = match output {
            Output::More(_) => Response::More,
            Output::Written(_, result) => result.map_or_else(Response::Failed, Response::Written),
            Output::Data(_, result) => result.map_or_else(Response::Failed, Response::Data),
            other => panic!("{other:?} is not for a client"),
        };
        self.effects.push(Effect::Respond(*client, response));
    }

    fn warn(&mut self, text: String) {
        self.effects.push(Effect::Warn(text));
    }
}
