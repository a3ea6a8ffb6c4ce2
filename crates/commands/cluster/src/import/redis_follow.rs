//! `import redis --follow`: replicates the source's writes until the operator cuts over.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, BufRead, stdin};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_keyspace::Replayed;

use super::complete::Completeness;
use super::redis_source::{End, Source};
use super::redis_writes::{Logged, Writes};

/// The maximum number of commands that are read before their writes are flushed to the destination.
const ROUND_COMMANDS: usize = 20_000;
/// How long the source must receive no writes before the cut-over.
const QUIET_TIME: Duration = Duration::from_millis(200);

/// Where the writes go.
pub(crate) trait Destination {
    /// Applies a write now, or at the next flush.
    fn write(&mut self, write: &Replayed) -> Result<(), Failure>;
    /// Returns the number of keys after all writes, including those that have expired.
    fn flush(&mut self) -> Result<u64, Failure>;
    /// Describes the state in which a failure leaves the destination.
    fn leftover(&self) -> &'static str;
}

enum Arrival {
    /// The number of a server, the offset after its command, and the command.
    Command(usize, u64, Logged),
    Lost(usize, io::Error),
    /// A line was entered on stdin, or stdin was closed.
    Entered(bool),
}

/// Receives the servers' writes on background threads, so that the servers do not have to buffer them during
/// the initial load.
pub(super) struct Follower {
    sender: Sender<Arrival>,
    arrivals: Receiver<Arrival>,
    /// The position in each server's stream.
    offsets: Vec<u64>,
}

impl Follower {
    pub(super) fn start(streams: Vec<Writes<impl BufRead + Send + 'static>>) -> Self {
        let (sender, arrivals) = channel();
        let offsets = streams.iter().map(|writes| writes.offset).collect();
        for (server, writes) in streams.into_iter().enumerate() {
            let to = sender.clone();
            std::thread::spawn(move || {
                receive(server, writes, &to)
                    .map_err(|it| to.send(Arrival::Lost(server, it)).is_ok())
            });
        }
        Self { sender, arrivals, offsets }
    }

    /// Replicates writes to `to`. Returns once `to` has every write that was made before Enter was pressed,
    /// provided that no later write has arrived.
    pub(super) fn follow(
        self,
        source: &Source,
        completeness: Completeness,
        to: &mut dyn Destination,
    ) -> Result<(), Failure> {
        let mut run = Run { follower: self, source, to, late: VecDeque::new() };
        let mut state = format!("copied {} keys, and following", run.to.flush()?);
        loop {
            print_message(&format!("{state}; stop the server's writers, then press Enter"));
            let sender = run.follower.sender.clone();
            std::thread::spawn(move || {
                let has_line = stdin().read_line(&mut String::new()).is_ok_and(|bytes| bytes > 0);
                sender.send(Arrival::Entered(has_line)).is_ok()
            });
            run.catch_up(completeness)?;
            match run.late_write() {
                Some(write) if !completeness.allows_loss() => {
                    state = format!("the source still takes writes, such as {write}");
                }
                _ => return Ok(()),
            }
        }
    }
}

struct Run<'a> {
    follower: Follower,
    source: &'a Source,
    to: &'a mut dyn Destination,
    /// The commands that arrived after their server's cut-over position.
    late: VecDeque<Arrival>,
}

impl Run<'_> {
    /// Replicates writes until Enter is pressed, and then up to each server's position at that moment.
    fn catch_up(&mut self, completeness: Completeness) -> Result<(), Failure> {
        let mut ends: Vec<End> = Vec::new();
        let mut round = std::mem::take(&mut self.late);
        loop {
            for arrival in round.drain(..) {
                let offsets = &self.follower.offsets;
                match arrival {
                    Arrival::Command(server, ..) | Arrival::Lost(server, _)
                        if ends.get(server).is_some_and(|end| offsets[server] >= end.offset) =>
                    {
                        self.late.push_back(arrival);
                    }
                    Arrival::Command(server, offset, command) => {
                        self.follower.offsets[server] = offset;
                        self.pass_on(server, &command)?;
                    }
                    Arrival::Lost(server, error) => {
                        let help = "is the server running, and is its `client-output-buffer-limit replica` high enough?";
                        return Err(self.failure(server, Kind::Unreachable, error, help));
                    }
                    Arrival::Entered(true) => ends = self.source.ends(completeness)?,
                    Arrival::Entered(false) => {
                        let help = "run it in a terminal, or send it a line to cut over";
                        let cause = "the standard input has ended";
                        return Err(self.failure(0, Kind::BadInput, cause, help));
                    }
                }
            }
            let keys = self.to.flush()?;
            let Follower { offsets, arrivals, .. } = &self.follower;
            if !ends.is_empty() && ends.iter().zip(offsets).all(|(end, at)| *at >= end.offset) {
                return self.compare_counts(keys, &ends);
            }
            round.extend(arrivals.recv());
            round.extend(arrivals.try_iter().take(ROUND_COMMANDS));
        }
    }

    fn pass_on(&mut self, server: usize, command: &Logged) -> Result<(), Failure> {
        let Some(mut write) = command.as_write() else { return Ok(()) };
        if let Err(cause) = admit(command, &mut write, self.source.is_cluster()) {
            let cause = format!("{}: {cause}", write.summary());
            let help = "import while the source gets no such command";
            return Err(self.failure(server, Kind::BadInput, cause, help));
        }
        self.to.write(&write)
    }

    fn compare_counts(&self, keys: u64, ends: &[End]) -> Result<(), Failure> {
        match ends.iter().map(|end| end.keys).sum::<Option<u64>>() {
            Some(expected) if expected != keys => {
                let cause = format!("the source has {expected} keys, but the copy has {keys}");
                let help = "stop its writers, and leave out --follow";
                Err(self.failure(0, Kind::BadInput, cause, help))
            }
            _ => Ok(()),
        }
    }

    /// Describes a write that the cut-over would lose. Deletions are ignored, because keys keep expiring on
    /// the source.
    fn late_write(&mut self) -> Option<String> {
        std::thread::sleep(QUIET_TIME);
        self.late.extend(self.follower.arrivals.try_iter());
        let mut writes = self.late.iter().filter_map(|arrival| match arrival {
            Arrival::Command(.., command) => command.as_write(),
            _ => None,
        });
        let write = writes.find(|it| !matches!(it.args[0], b"del" | b"unlink" | b"hdel"))?;
        Some(write.summary())
    }

    fn failure(&self, server: usize, kind: Kind, cause: impl Display, help: &str) -> Failure {
        let what = format!("follow {}", self.source.servers[server].endpoints.address(0));
        Failure::new(kind, what, cause, format!("{help}; {}", self.to.leftover()))
    }
}

fn receive(
    server: usize,
    mut writes: Writes<impl BufRead>,
    to: &Sender<Arrival>,
) -> io::Result<()> {
    loop {
        // Empty lines only keep the connection alive, and have no offset.
        while writes.input.fill_buf()?.starts_with(b"\n") {
            writes.input.consume(1);
        }
        let command = writes.next_command()?;
        let arrival = Arrival::Command(server, writes.offset, command);
        to.send(arrival).map_err(|_| io::ErrorKind::BrokenPipe)?;
    }
}

/// Refuses a write that would not have the same effect here. The streams of a cluster's primaries
/// have no common order, and all go to one destination.
fn admit(logged: &Logged, write: &mut Replayed, is_cluster: bool) -> Result<(), String> {
    let command = write.command()?;
    match command.name {
        _ if command.runs_script() => {
            Err("the source sends scripts instead of their writes".into())
        }
        _ if !is_cluster => Ok(()),
        "restore" if logged.words[0] == b"restore-asking" => Err("a slot is being migrated".into()),
        // Clients load a library on every primary, so it arrives once from each.
        "function|load" => {
            write.args.insert(2, b"REPLACE");
            Ok(())
        }
        "flushall" | "flushdb" | "function|flush" | "function|delete" | "function|restore" => {
            Err("it concerns only one primary of the cluster".into())
        }
        _ => Ok(()),
    }
}
