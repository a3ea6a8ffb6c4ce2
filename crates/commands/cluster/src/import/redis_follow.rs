//! `import redis --follow`: applies the source's writes to the copy until the operator cuts over.
//! An instance gets them too, so that it lacks little by then.

use std::io::{self, stdin};
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::resp::number;
use quorate_cli::servers::Endpoints;
use quorate_server::unix_ms;

use super::redis::{IF_UNSUPPORTED, RedisData, count_keys};
use super::redis_sync::{Source, last_offset};
use crate::instance::{Changes, Filled};

/// The most commands after which the instance gets their changes.
const ROUND_COMMANDS: usize = 20_000;

enum Arrival {
    /// A command, and the offset after it.
    Command(Vec<Vec<u8>>, u64),
    Lost(io::Error),
    /// The standard input has a line, or has ended.
    Entered(bool),
}

/// The source's writes. A thread receives them, so that the source need not keep them during a load.
pub(super) struct Writes {
    server: Endpoints,
    offset: u64,
    arrivals: Receiver<Arrival>,
    sender: Sender<Arrival>,
}

fn receive(mut source: Source, to: &Sender<Arrival>) -> io::Result<()> {
    source.end_file()?;
    loop {
        if let Some(command) = source.next_command()? {
            to.send(Arrival::Command(command, source.offset))
                .map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
}

impl Writes {
    /// The source's file must have been read.
    pub(super) fn start(server: Endpoints, source: Source) -> Self {
        let (sender, arrivals) = channel();
        let offset = source.offset;
        let to = sender.clone();
        std::thread::spawn(move || {
            receive(source, &to).map_err(|it| to.send(Arrival::Lost(it)).is_ok())
        });
        Self { server, offset, arrivals, sender }
    }

    /// Returns once `data` and `instance` have every write that the server had made when Enter was pressed.
    pub(super) fn follow(
        mut self,
        data: &mut RedisData,
        mut instance: Option<&mut Filled>,
    ) -> Result<(), Failure> {
        let what = format!("follow {}", self.server.address(0));
        let left =
            if instance.is_some() { "the instance stays closed" } else { "nothing was written" };
        let lost = |error: io::Error| {
            let help = format!(
                "is the server running, and is its `client-output-buffer-limit replica` high enough? {left}"
            );
            Failure::new(Kind::Unreachable, &what, error, help)
        };
        let keys = count_keys(&data.store);
        print_message(&format!(
            "copied {keys} keys, and following; stop the server's writers, then press Enter"
        ));
        std::thread::spawn(move || {
            let has_line = stdin().read_line(&mut String::new()).is_ok_and(|bytes| bytes > 0);
            self.sender.send(Arrival::Entered(has_line)).is_ok()
        });
        let is_forwarded = instance.is_some();
        data.store.keyspace().report_changes(is_forwarded);
        let mut send = |changes: &mut Changes, data: &RedisData| match &mut instance {
            Some(instance) => instance.forward(std::mem::take(changes), data.store.keyspace()),
            None => Ok(()),
        };
        let mut changes = Changes::default();
        let mut db = 0;
        let mut end = None;
        while end.is_none_or(|end| self.offset < end) {
            let first = self.arrivals.recv().map_err(|it| lost(io::Error::other(it)))?;
            for arrival in [first].into_iter().chain(self.arrivals.try_iter().take(ROUND_COMMANDS))
            {
                let command = match arrival {
                    Arrival::Command(command, offset) => {
                        self.offset = offset;
                        command
                    }
                    Arrival::Entered(true) => {
                        end = Some(last_offset(&self.server).map_err(lost)?);
                        continue;
                    }
                    Arrival::Entered(false) => {
                        let help =
                            format!("run it in a terminal, or send it a line to cut over; {left}");
                        let cause = "the standard input has ended";
                        return Err(Failure::new(Kind::BadInput, &what, cause, help));
                    }
                    Arrival::Lost(_) if end.is_some_and(|end| self.offset >= end) => break,
                    Arrival::Lost(error) => return Err(lost(error)),
                };
                let args: Vec<_> = command.iter().map(Vec::as_slice).collect();
                if args.first().is_some_and(|name| Changes::is_barrier(name)) {
                    send(&mut changes, data)?;
                }
                apply(data, &mut db, &args).map_err(|error| {
                    let start = args[..args.len().min(2)].join(&b' ');
                    let cause = format!("\"{}\": {error}", start.escape_ascii());
                    Failure::new(Kind::BadInput, &what, cause, IF_UNSUPPORTED)
                })?;
                if is_forwarded {
                    changes.add(data, db, &args);
                }
            }
            send(&mut changes, data)?;
        }
        Ok(())
    }
}

fn apply(data: &mut RedisData, db: &mut usize, args: &[&[u8]]) -> Result<(), String> {
    match (&args.first().copied().unwrap_or_default().to_ascii_lowercase()[..], args) {
        // The server reports an offset only between transactions.
        (b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish", _) => Ok(()),
        (b"select", [_, index]) => {
            number(index).map(|index| *db = index).ok_or("no database".into())
        }
        // These record the present time. Other commands carry any time that they need.
        (b"xclaim" | b"xgroup" | b"xreadgroup", _) => {
            let past_ms = std::mem::replace(&mut data.now_ms, unix_ms().cast_signed());
            let result = data.execute(*db, args);
            data.now_ms = past_ms;
            result
        }
        _ => data.execute(*db, args),
    }
}
