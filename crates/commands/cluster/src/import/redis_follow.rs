//! `import redis --follow`: passes the source's writes on until the operator cuts over.

use std::io::{self, BufRead, stdin};
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_keyspace::Replayed;

use super::complete::Completeness;
use super::redis_source::{End, Source};
use super::redis_writes::{Logged, Writes};

/// The most commands that are taken before the destination gets their writes.
const ROUND_COMMANDS: usize = 20_000;

/// Where the writes go.
pub(crate) trait Destination {
    /// Applies a write now, or at the next flush.
    fn write(&mut self, write: &Replayed) -> Result<(), Failure>;
    /// Returns the number of keys after all writes, including those that have expired.
    fn flush(&mut self) -> Result<u64, Failure>;
    /// Says what is left after a failure.
    fn leftover(&self) -> &'static str;
}

enum Arrival {
    /// The number of a server, the offset after its command, and the command.
    Command(usize, u64, Logged),
    Lost(usize, io::Error),
    /// The standard input has a line, or has ended.
    Entered(bool),
}

/// Threads receive the servers' writes, so that the servers need not keep them during the load.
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

    /// Returns the number of keys, once `to` has every write that was made before Enter was pressed.
    pub(super) fn follow(
        self,
        source: &Source,
        completeness: Completeness,
        to: &mut dyn Destination,
    ) -> Result<u64, Failure> {
        let Self { sender, arrivals, mut offsets } = self;
        let left = to.leftover();
        let failure = |server: usize, kind, cause: String, help: &str| {
            let what = format!("follow {}", source.servers[server].endpoints.address(0));
            Failure::new(kind, what, cause, format!("{help}; {left}"))
        };
        let mut keys = to.flush()?;
        print_message(&format!(
            "copied {keys} keys, and following; stop the server's writers, then press Enter"
        ));
        std::thread::spawn(move || {
            let has_line = stdin().read_line(&mut String::new()).is_ok_and(|bytes| bytes > 0);
            sender.send(Arrival::Entered(has_line)).is_ok()
        });
        let mut ends: Vec<End> = Vec::new();
        while ends.is_empty() || ends.iter().zip(&offsets).any(|(end, at)| *at < end.offset) {
            let first = arrivals.recv().expect("a thread reports its end");
            for arrival in [first].into_iter().chain(arrivals.try_iter().take(ROUND_COMMANDS)) {
                match arrival {
                    Arrival::Command(server, ..) | Arrival::Lost(server, _)
                        if ends.get(server).is_some_and(|end| offsets[server] >= end.offset) => {}
                    Arrival::Command(server, offset, command) => {
                        offsets[server] = offset;
                        let Some(mut write) = command.as_write() else { continue };
                        if let Err(cause) = admit(&command, &mut write, source.is_cluster()) {
                            let cause = format!("{}: {cause}", write.summary());
                            let help = "import while the source gets no such command";
                            return Err(failure(server, Kind::BadInput, cause, help));
                        }
                        to.write(&write)?;
                    }
                    Arrival::Lost(server, error) => {
                        let help = "is the server running, and is its `client-output-buffer-limit replica` high enough?";
                        return Err(failure(server, Kind::Unreachable, error.to_string(), help));
                    }
                    Arrival::Entered(true) => ends = source.ends(completeness)?,
                    Arrival::Entered(false) => {
                        let help = "run it in a terminal, or send it a line to cut over";
                        let cause = "the standard input has ended".into();
                        return Err(failure(0, Kind::BadInput, cause, help));
                    }
                }
            }
            keys = to.flush()?;
        }
        match ends.iter().map(|end| end.keys).sum::<Option<u64>>() {
            Some(expected) if expected != keys => {
                let cause = format!("the source has {expected} keys, but the copy has {keys}");
                Err(failure(0, Kind::BadInput, cause, "stop its writers, and leave out --follow"))
            }
            _ => Ok(keys),
        }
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
        // Clients load a library at every primary.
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
