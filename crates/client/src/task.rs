//! The I/O driver for [`Session`]: one task with a socket and a timer. It contains no protocol logic.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate_contracts::Time;
use quorate_zookeeper::wire::framing::{Frame, Framer};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::call::Call;
use crate::failure::Failure;
use crate::session::{CallId, Event, Input, Output, Session, State, WatchId};
use crate::stream::Stream;
use crate::{Tls, is_distrust};

/// A command from the handle to the task.
pub(crate) enum Command {
    /// A request, with channels for its reply and its watch event.
    Call(Call, Answer, Option<Fired>),
    /// Close the session.
    Close(Answer),
}

pub(crate) type Answer = oneshot::Sender<Result<Bytes, Failure>>;
pub(crate) type Fired = (WatchId, oneshot::Sender<Event>);

/// The task stops reading its channel when this many requests are outstanding.
const OUTSTANDING_MAX: usize = 8192;
const READ_BYTES: usize = 64 * 1024;

type Dialing = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

/// A client's background task.
pub(crate) struct Task {
    session: Session,
    servers: Vec<String>,
    tls: Option<Tls>,
    origin: Instant,
    packet_bytes_max: usize,
    link: ServerConnection,
    last_call: u64,
    answers: BTreeMap<CallId, Answer>,
    watches: BTreeMap<WatchId, oneshot::Sender<Event>>,
    state: watch::Sender<State>,
    outputs: Vec<Output>,
    /// The number of watches that have fired.
    pub(crate) notifications: Arc<AtomicU64>,
    /// The highest zxid that a server has sent.
    pub(crate) last_zxid: Arc<AtomicU64>,
    /// The session timeout that the server has granted.
    pub(crate) timeout_ms: Arc<AtomicU64>,
    /// The first certificate error.
    pub(crate) distrust: Arc<OnceLock<String>>,
    /// Whether all client handles have been dropped.
    abandoned: bool,
}

/// The state of the connection to a server.
enum ServerConnection {
    Down,
    Dialing(Dialing),
    Up { stream: Stream, framer: Framer, input: BytesMut, unsent: BytesMut },
}

/// The event that woke the task.
enum Woken {
    Wake,
    Command(Option<Command>),
    Dialed(io::Result<Stream>),
    Readable,
    Writable,
}

impl Task {
    pub(crate) fn new(
        session: Session,
        servers: Vec<String>,
        tls: Option<Tls>,
        packet_bytes_max: usize,
        state: watch::Sender<State>,
    ) -> Self {
        Self {
            session,
            servers,
            tls,
            origin: Instant::now(),
            packet_bytes_max,
            link: ServerConnection::Down,
            last_call: 0,
            answers: BTreeMap::new(),
            watches: BTreeMap::new(),
            state,
            outputs: Vec::new(),
            notifications: Arc::default(),
            last_zxid: Arc::default(),
            timeout_ms: Arc::default(),
            distrust: Arc::default(),
            abandoned: false,
        }
    }

    /// Runs until the session has ended and all handles are dropped.
    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        self.step(Input::Wake);
        while !(self.abandoned && self.session.is_over()) {
            match self.next_event(&mut commands).await {
                Woken::Wake => self.step(Input::Wake),
                Woken::Command(command) => self.on_commands(command, &mut commands),
                Woken::Dialed(Ok(stream)) => self.on_dialed(stream),
                Woken::Dialed(Err(error)) => self.on_failed(&error),
                Woken::Readable => self.on_readable(),
                Woken::Writable => {}
            }
            self.flush();
        }
    }

    async fn next_event(&mut self, commands: &mut mpsc::Receiver<Command>) -> Woken {
        let listening = !self.abandoned && self.session.outstanding() < OUTSTANDING_MAX;
        let deadline =
            self.session.deadline().map(|(time, _)| self.origin + time.since(Time::ZERO));
        let wake = async {
            match deadline {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = self.link.ready() => event,
            command = commands.recv(), if listening => Woken::Command(command),
            () = wake => Woken::Wake,
        }
    }

    /// Drains the command queue, so that all pending requests go out in a single write.
    fn on_commands(&mut self, first: Option<Command>, commands: &mut mpsc::Receiver<Command>) {
        let Some(first) = first else {
            self.abandoned = true;
            return self.take(Command::Close(oneshot::channel().0));
        };
        self.take(first);
        while self.session.outstanding() < OUTSTANDING_MAX {
            match commands.try_recv() {
                Ok(command) => self.take(command),
                Err(_) => return,
            }
        }
    }

    fn take(&mut self, command: Command) {
        match command {
            Command::Call(call, answer, watch) => {
                let id = self.next_call(answer);
                self.watches.extend(watch);
                self.step(Input::Call(id, call));
            }
            Command::Close(answer) => {
                let id = self.next_call(answer);
                self.step(Input::Close(id));
            }
        }
    }

    fn next_call(&mut self, answer: Answer) -> CallId {
        self.last_call += 1;
        self.answers.insert(CallId(self.last_call), answer);
        CallId(self.last_call)
    }

    fn on_dialed(&mut self, stream: Stream) {
        self.link = ServerConnection::Up {
            stream,
            framer: Framer::new(self.packet_bytes_max),
            input: BytesMut::new(),
            unsent: BytesMut::new(),
        };
        self.step(Input::Connected);
    }

    fn on_down(&mut self) {
        self.link = ServerConnection::Down;
        self.step(Input::Disconnected);
    }

    /// Handles a failed connection attempt or an error on an open connection.
    fn on_failed(&mut self, error: &io::Error) {
        if !is_distrust(error) {
            return self.on_down();
        }
        let _ = self.distrust.set(error.to_string()); // keep only the first error
        self.link = ServerConnection::Down;
        self.step(Input::Distrusted);
    }

    fn on_readable(&mut self) {
        loop {
            match self.link.read() {
                Ok(true) => self.on_bytes(),
                Ok(false) => return,
                Err(error) => return self.on_failed(&error),
            }
            if !self.link.may_hold_more() {
                return;
            }
        }
    }

    fn on_bytes(&mut self) {
        loop {
            let ServerConnection::Up { framer, input, .. } = &mut self.link else { return };
            match framer.next(input) {
                Ok(Some(Frame::Packet(packet))) => self.step(Input::Received(packet)),
                Ok(None) => return,
                // Servers never send four-letter words, so the peer is not speaking ZooKeeper's protocol.
                Ok(Some(Frame::FourLetterWord(_))) | Err(_) => return self.on_down(),
            }
        }
    }

    fn step(&mut self, input: Input) {
        let now =
            Time::from_nanos(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX));
        let mut outputs = std::mem::take(&mut self.outputs);
        self.session.step(now, input, &mut outputs);
        self.last_zxid.store(self.session.seen.0.cast_unsigned(), Ordering::Relaxed);
        outputs.drain(..).for_each(|output| self.perform(output));
        self.outputs = outputs;
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Connect(server) => {
                let address = self.servers[server.0].clone();
                self.link =
                    ServerConnection::Dialing(Box::pin(Stream::dial(address, self.tls.clone())));
            }
            Output::Disconnect => self.disconnect(),
            Output::Send(packet) => {
                if let ServerConnection::Up { unsent, .. } = &mut self.link {
                    unsent.extend_from_slice(&packet);
                }
            }
            Output::Answer(id, result) => {
                if let Some(answer) = self.answers.remove(&id) {
                    let _ = answer.send(result); // the caller may have dropped the request
                }
            }
            Output::Fired(id, event) => {
                self.notifications.fetch_add(1, Ordering::Relaxed);
                if let Some(fired) = self.watches.remove(&id) {
                    let _ = fired.send(event);
                }
            }
            Output::State(state) => {
                self.timeout_ms.store(self.session.timeout.as_millis() as u64, Ordering::Relaxed);
                self.state.send_replace(state);
            }
        }
    }

    /// Disconnects after a best-effort flush.
    fn disconnect(&mut self) {
        self.flush_unsent().ok();
        self.link = ServerConnection::Down;
    }

    fn flush(&mut self) {
        if self.flush_unsent().is_err() {
            self.on_down();
        }
    }

    fn flush_unsent(&mut self) -> io::Result<()> {
        let ServerConnection::Up { stream, unsent, .. } = &mut self.link else { return Ok(()) };
        while !unsent.is_empty() {
            match stream.try_write(unsent) {
                Ok(written) => unsent.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        match stream.try_flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }
}

impl ServerConnection {
    async fn ready(&mut self) -> Woken {
        match self {
            Self::Down => std::future::pending().await,
            Self::Dialing(dialing) => Woken::Dialed(dialing.await),
            Self::Up { stream, unsent, .. } => tokio::select! {
                _ = stream.readable() => Woken::Readable,
                _ = stream.writable(), if !unsent.is_empty() || stream.has_unflushed_output() => Woken::Writable,
            },
        }
    }

    fn may_hold_more(&self) -> bool {
        matches!(self, Self::Up { stream, .. } if stream.may_hold_more())
    }

    /// Reads from the socket without blocking, and returns whether any bytes arrived. An error
    /// means that the connection has ended.
    fn read(&mut self) -> io::Result<bool> {
        let Self::Up { stream, input, .. } = self else { return Ok(false) };
        input.reserve(READ_BYTES);
        match stream.try_read(input) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// How long a handle waits for its session to close. The session's own timeout is slightly shorter.
pub(crate) const LINGER: Duration = Duration::from_secs(3);
