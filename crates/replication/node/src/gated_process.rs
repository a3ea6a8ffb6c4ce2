//! Runs a [`Process`] and executes its outputs. An output that depends on a disk write is held back
//! until that write is durable.

use quorate_contracts::{
    Gate, Input, LogIndex, NodeId, Output, Process, SnapshotOutput, Time, When, WriteMark,
};

/// Receives the outputs of a process. Each driver has a single implementation, which serves all
/// protocols.
pub trait Outlet<P: Process> {
    /// Writes a record. [`Gated::persisted`] must be called once it is durable.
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
    fn leave(self, when: When, outlet: &mut impl Outlet<P>) {
        match self {
            Self::Send(to, message) => outlet.send(when, to, message),
            Self::Reply(reply) => outlet.reply(when, reply),
        }
    }
}

/// A process, together with the outputs that are held back until a disk write completes.
pub struct Gated<P: Process> {
    process: P,
    gate: Gate<Leaving<P>>,
    /// A reusable buffer for outputs. It is empty between steps.
    out: Vec<Output<P>>,
}

impl<P: Process> Gated<P> {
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

    /// Passes one input to the process and executes the resulting outputs.
    pub fn step(&mut self, now: Time, input: Input<P>, outlet: &mut impl Outlet<P>) {
        let mut out = std::mem::take(&mut self.out);
        self.process.step(now, input, &mut out);
        for output in out.drain(..) {
            self.carry_out(output, outlet);
        }
        self.out = out;
    }

    /// Releases the outputs that were waiting for `mark` to become durable, then notifies the
    /// process.
    pub fn persisted(&mut self, now: Time, mark: WriteMark, outlet: &mut impl Outlet<P>) {
        self.gate.open(mark, |held, leaving| leaving.leave(When::Durable(held), outlet));
        self.step(now, Input::Persisted { mark }, outlet);
    }

    fn carry_out(&mut self, output: Output<P>, outlet: &mut impl Outlet<P>) {
        match output {
            Output::Persist { mark, record } => outlet.persist(&self.process, mark, record),
            Output::Send { when, to, message } => {
                outlet.made(&self.process, when, &message);
                self.pass(when, Leaving::Send(to, message), outlet);
            }
            Output::Reply { when, reply } => self.pass(when, Leaving::Reply(reply), outlet),
            Output::ReadLog { from, to, bytes_max } => outlet.read_log(from, to, bytes_max),
            Output::Snapshot(work) => outlet.snapshot(work),
        }
    }

    fn pass(&mut self, when: When, leaving: Leaving<P>, outlet: &mut impl Outlet<P>) {
        if let Some(leaving) = self.gate.pass(when, leaving) {
            leaving.leave(when, outlet);
        }
    }
}
