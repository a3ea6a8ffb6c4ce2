//! Runs a [`Process`] and executes its outputs. An output that depends on a disk write is held back
//! until that write is durable.

use quorate_contracts::{
    Gate, Input, LogIndex, NodeId, Output, Process, SnapshotOutput, Time, When, WriteMark,
};

/// Receives the outputs of a process. Each driver has a single implementation, which serves all
/// protocols.
pub trait OutputSink<P: Process> {
    /// Whether the sink itself holds a message until its write is durable.
    const HOLDS_MESSAGES: bool = false;

    /// Writes a record. [`GatedProcess::persisted`] must be called once it is durable.
    fn persist(&mut self, process: &P, mark: WriteMark, record: P::Record);

    /// Called when the process emits a message. The message may be held back before it is passed to
    /// [`send`](Self::send). This hook is used only for checking and tracing.
    fn made(&mut self, _process: &P, _when: When, _message: &P::Message) {}

    /// Sends a message to a member. Delivery is not guaranteed. `when` says which disk write, if
    /// any, the message had to wait for.
    fn send(&mut self, when: When, to: NodeId, message: P::Message);

    /// Replies to a local client. `when` says which disk write, if any, the reply had to wait for.
    fn reply(&mut self, when: When, reply: P::Reply);

    /// Reads log entries from disk after they have been evicted from memory. See
    /// [`Output::ReadLog`].
    fn read_log(&mut self, from: LogIndex, to: LogIndex, bytes_max: usize);

    /// Performs a snapshot file operation.
    fn snapshot(&mut self, work: SnapshotOutput);
}

/// An output that may have to wait for a disk write.
enum Leaving<P: Process> {
    Send(NodeId, P::Message),
    Reply(P::Reply),
}

impl<P: Process> Leaving<P> {
    fn leave(self, when: When, sink: &mut impl OutputSink<P>) {
        match self {
            Self::Send(to, message) => sink.send(when, to, message),
            Self::Reply(reply) => sink.reply(when, reply),
        }
    }
}

/// A process, together with the outputs that are held back until a disk write completes.
pub struct GatedProcess<P: Process> {
    process: P,
    gate: Gate<Leaving<P>>,
    /// A reusable buffer for outputs. It is empty between steps.
    out: Vec<Output<P>>,
}

impl<P: Process> GatedProcess<P> {
    /// Wraps a recovered process whose writes are durable up to `durable`.
    pub fn new(process: P, durable: WriteMark) -> Self {
        let mut gate = Gate::default();
        gate.open(durable, |_, _| {});
        Self { process, gate, out: Vec::new() }
    }

    /// The process.
    pub fn process(&self) -> &P {
        &self.process
    }

    /// The process, for changes that have no outputs.
    pub fn process_mut(&mut self) -> &mut P {
        &mut self.process
    }

    /// Passes one input to the process and executes the resulting outputs.
    pub fn step(&mut self, now: Time, input: Input<P>, sink: &mut impl OutputSink<P>) {
        let mut out = std::mem::take(&mut self.out);
        self.process.step(now, input, &mut out);
        for output in out.drain(..) {
            self.execute(output, sink);
        }
        self.out = out;
    }

    /// Releases the outputs that were waiting for `mark` to become durable, then notifies the
    /// process.
    pub fn persisted(&mut self, now: Time, mark: WriteMark, sink: &mut impl OutputSink<P>) {
        self.gate.open(mark, |held, leaving| leaving.leave(When::Durable(held), sink));
        self.step(now, Input::Persisted { mark }, sink);
    }

    fn execute<K: OutputSink<P>>(&mut self, output: Output<P>, sink: &mut K) {
        match output {
            Output::Persist { mark, record } => sink.persist(&self.process, mark, record),
            Output::Send { when, to, message } => {
                sink.made(&self.process, when, &message);
                match K::HOLDS_MESSAGES {
                    true => sink.send(when, to, message),
                    false => self.pass(when, Leaving::Send(to, message), sink),
                }
            }
            Output::Reply { when, reply } => self.pass(when, Leaving::Reply(reply), sink),
            Output::ReadLog { from, to, bytes_max } => sink.read_log(from, to, bytes_max),
            Output::Snapshot(work) => sink.snapshot(work),
        }
    }

    fn pass(&mut self, when: When, leaving: Leaving<P>, sink: &mut impl OutputSink<P>) {
        if let Some(leaving) = self.gate.pass(when, leaving) {
            leaving.leave(when, sink);
        }
    }
}
