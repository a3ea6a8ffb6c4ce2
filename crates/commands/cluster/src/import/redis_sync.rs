//! Downloads an RDB file from a running Redis server by acting as a replica, and then receives its
//! writes.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::time::{Duration, Instant};

use quorate_cli::admin::user_token;
use quorate_cli::resp::{Connection, encode, number};
use quorate_cli::servers::Endpoints;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The read timeout. Redis sends an empty line each second while it prepares the file, and a `PING`
/// every ten seconds after it.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a command before the caller may do something else.
const POLL: Duration = Duration::from_millis(20);
/// Redis drops a replica that is silent for a minute.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);

/// A server's file, followed by its writes.
pub(super) struct Source {
    input: BufReader<Download>,
    /// The length of the text that follows the file.
    end_mark_bytes: usize,
    /// The position in the server's stream of writes.
    pub(super) offset: u64,
}

/// Starts the download and returns a reader positioned at the start of the RDB file. The length
/// announced by the server is ignored, because the file has its own end marker.
pub(super) fn start(server: &Endpoints, follows: bool) -> io::Result<Source> {
    let runtime = quorate_cli::process::runtime()?;
    let connection = wait(&runtime, TIMEOUT, request(server, follows))?;
    let download =
        Download { connection, runtime, wait_max: TIMEOUT, heard_at: Instant::now(), report: None };
    let mut input = BufReader::with_capacity(64 << 10, download);
    let mut offset = 0;
    loop {
        let mut line = String::new();
        input.read_line(&mut line)?;
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            ["+FULLRESYNC", _, start] => offset = start.parse().map_err(io::Error::other)?,
            [length] if length.starts_with('$') => {
                let end_mark_bytes = length.strip_prefix("$EOF:").map_or(0, str::len);
                return Ok(Source { input, end_mark_bytes, offset });
            }
            _ => return Err(io::Error::other(line.trim().trim_start_matches('-'))),
        }
    }
}

/// A user's `env` puts that user's token into the variable for the source's password.
async fn connect(server: &Endpoints) -> io::Result<Connection> {
    let is_token = std::env::var("REDISCLI_AUTH").is_ok_and(|it| Some(&*it) == user_token());
    match is_token && server.tls.is_none() {
        true => Connection::dial(server, 0).await,
        false => Connection::open(server, 0).await,
    }
}

async fn request(server: &Endpoints, follows: bool) -> io::Result<Connection> {
    let mut connection = connect(server).await?;
    // These options spare the server from writing a file and buffering later writes. Error replies
    // are ignored, because old servers do not support the options.
    _ = connection.call(&["REPLCONF", "capa", "eof"]).await?;
    // Valkey sends hash fields with deadlines only to a replica of version 9.
    _ = connection.call(&["REPLCONF", "version", "9.0.0"]).await?;
    if follows {
        connection.output.extend(encode(&["PSYNC", "?", "-1"]));
    } else {
        _ = connection.call(&["REPLCONF", "rdb-only", "1"]).await?;
        connection.output.extend(encode(&["SYNC"]));
    }
    Ok(connection)
}

/// Asks a server for the position at which its stream of writes ends.
pub(super) fn last_offset(server: &Endpoints) -> io::Result<u64> {
    let ask = async { connect(server).await?.call(&["INFO", "replication"]).await };
    let reply = wait(&quorate_cli::process::runtime()?, TIMEOUT, ask)?.map_err(io::Error::other)?;
    let mut lines = reply.iter().flatten().flat_map(|text| text.lines());
    let offset = lines.find_map(|line| line.strip_prefix("master_repl_offset:")?.parse().ok());
    offset.ok_or_else(|| io::Error::other("INFO shows no master_repl_offset"))
}

fn wait<T>(
    runtime: &Runtime,
    wait_max: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async { timeout(wait_max, work).await? })
}

impl Source {
    /// Must be called after the file has been read, before the first command.
    pub(super) fn end_file(&mut self) -> io::Result<()> {
        self.input.read_exact(&mut vec![0; self.end_mark_bytes])?;
        self.input.get_mut().report = Some((self.offset, Instant::now()));
        Ok(())
    }

    /// Returns the next command, or `None` if none has begun to arrive after a short wait.
    pub(super) fn next_command(&mut self) -> io::Result<Option<Vec<Vec<u8>>>> {
        let download = self.input.get_mut();
        download.report.iter_mut().for_each(|(offset, _)| *offset = self.offset);
        download.wait_max = POLL;
        let arrived = self.input.fill_buf().map(|bytes| bytes.first().copied());
        let download = self.input.get_mut();
        download.wait_max = TIMEOUT;
        match arrived {
            Err(error)
                if error.kind() == ErrorKind::TimedOut && download.heard_at.elapsed() < TIMEOUT =>
            {
                return Ok(None);
            }
            Ok(Some(b'\n')) => {
                self.input.consume(1);
                return Ok(None);
            }
            other => _ = other?,
        }
        read_command(&mut self.input, &mut self.offset).map(Some)
    }
}

/// Reads a command of a replication stream or an append-only file, and adds its size to `offset`.
pub(super) fn read_command(input: &mut impl BufRead, offset: &mut u64) -> io::Result<Vec<Vec<u8>>> {
    let count = read_header(input, offset, b'*')?;
    (0..count).map(|_| read_argument(input, offset)).collect()
}

fn read_header(input: &mut impl BufRead, offset: &mut u64, kind: u8) -> io::Result<usize> {
    let mut line = Vec::new();
    *offset += input.take(32).read_until(b'\n', &mut line)? as u64;
    let length = line.strip_prefix(&[kind]).and_then(|it| number(it.strip_suffix(b"\r\n")?));
    length.ok_or_else(|| io::Error::other("this is not a whole command"))
}

fn read_argument(input: &mut impl BufRead, offset: &mut u64) -> io::Result<Vec<u8>> {
    let length = read_header(input, offset, b'$')?;
    let mut bytes = Vec::new();
    *offset += input.take((length as u64).saturating_add(2)).read_to_end(&mut bytes)? as u64;
    if bytes.get(length..) != Some(b"\r\n") {
        return Err(io::Error::other("this is not a whole command"));
    }
    bytes.truncate(length);
    Ok(bytes)
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

struct Download {
    connection: Connection,
    runtime: Runtime,
    wait_max: Duration,
    heard_at: Instant,
    /// The offset to acknowledge, and when to do so next.
    report: Option<(u64, Instant)>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some((offset, at)) = self.report.as_mut().filter(|(_, at)| *at <= Instant::now()) {
            self.connection.output.extend(encode(&["REPLCONF", "ACK", &offset.to_string()]));
            *at = Instant::now() + ACKNOWLEDGE_EVERY;
        }
        let length = wait(&self.runtime, self.wait_max, self.connection.read_raw(buffer))?;
        self.heard_at = Instant::now();
        Ok(length)
    }
}
