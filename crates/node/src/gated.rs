//! Runs any [`Process`] behind a durability gate and executes its outputs.

use quorate_contracts::{
    Gate, Input, LogIndex, NodeId, Output, Process, SnapshotOutput, Time, When, WriteMark,
};

/// The sink for a process's outputs. A driver implements it once for all protocols.
pub trait Outlet<P: Process> {
    /// Writes a record. [`Gated::persisted`] must be called once it is durable.
    fn persist(&mut self, process: &P, mark: WriteMark, record: P::Record);

    /// Called when the process emits a message. The message may reach [`send`](Self::send) later.
    /// This hook is only for checks and traces.
    fn made(&mut self, _process: &P, _when: When, _message: &P::Message) {}

    /// Sends a message to a member, without a delivery guarantee. `when` is the condition that it waited for.
    fn send(&mut self, when: When, to: NodeId, message: P::Message);

    /// Replies to a local client. `when` is the condition that the reply waited for.
    fn reply(&mut self, when: When, reply: P::Reply);

    /// Reads evicted entries from disk. See [`Output::ReadLog`].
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
    /// A reusable buffer, empty between steps.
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

    /// Steps the process and executes its outputs.
    pub fn step(&mut self, now: Time, input: Input<P>, outlet: &mut impl Outlet<P>) {
        let mut out = std::mem::take(&mut self.out);
        self.process.step(now, input, &mut out);
        for output in out.drain(..) {
            self.carry_out(output, outlet);
        }
        self.out = out;
    }

    /// Releases the outputs that waited for `mark`, then notifies the process.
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
