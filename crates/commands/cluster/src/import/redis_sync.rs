//! Downloads an RDB file from a running Redis server by acting as a replica, and then receives its
//! writes.

use std::env;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_cli::admin::user_token;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::resp::{Connection, encode};
use quorate_cli::servers::{Endpoints, next_step};
use quorate_client::is_distrust;
use quorate_files_service::temporary_file;
use quorate_keyspace::rdb::Reader;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::redis_writes::Writes;

/// The read timeout. Redis sends an empty line each second while it prepares the file, and a `PING`
/// every ten seconds after it.
const TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Redis begins to send writes after an acknowledgement, and drops a replica that is silent for a minute.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_millis(100);

/// Returns a temporary file with the server's data. If `follows` is set, also returns the stream of later
/// writes.
pub(super) fn download(
    server: &Endpoints,
    follows: bool,
) -> io::Result<(File, Writes<BufReader<Download>>)> {
    let runtime = quorate_cli::process::runtime()?;
    let connection = wait(&runtime, TIMEOUT, request(server, follows))?;
    let download = Download { connection, runtime, acknowledge_at: None };
    let mut input = BufReader::with_capacity(64 << 10, download);
    let mut offset = 0;
    let mut file = temporary_file()?;
    loop {
        let mut line = String::new();
        input.read_line(&mut line)?;
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            ["+FULLRESYNC", _, start] => offset = start.parse().map_err(io::Error::other)?,
            [header] if header.starts_with('$') => {
                break save(&mut input, &header[1..], &mut file)?;
            }
            _ => return Err(io::Error::other(line.trim().trim_start_matches('-'))),
        }
    }
    input.get_mut().acknowledge_at = Some(Instant::now());
    file.rewind()?;
    // A replica passes on the stream of its primary, which does not begin with `SELECT`.
    let mut reader = Reader::new(BufReader::new(&file));
    reader.next();
    let db = reader.stream_db().unwrap_or(0);
    drop(reader);
    Ok((file, Writes { input, offset, db }))
}

/// The header has the file's length, or a mark that follows the file. Nothing follows the mark until
/// the first acknowledgement.
fn save(input: &mut impl BufRead, header: &str, file: &mut File) -> io::Result<()> {
    let Some(mark) = header.strip_prefix("EOF:") else {
        return io::copy(&mut input.take(header.parse().map_err(io::Error::other)?), file)
            .map(drop);
    };
    let mut unwritten = Vec::new();
    while unwritten != mark.as_bytes() {
        let length = unwritten.write(input.fill_buf()?)?;
        input.consume(length);
        file.write_all(unwritten.drain(..unwritten.len().saturating_sub(mark.len())).as_slice())?;
    }
    Ok(())
}

/// Whether `REDISCLI_AUTH` holds a Quorate token, as it does after a user's `env` file is sourced. The token
/// must not be sent to the source as its password, even if this import uses no cluster.
fn is_password_a_token() -> bool {
    let Ok(password) = env::var("REDISCLI_AUTH") else { return false };
    let in_folder = |folder| fs::read_to_string(Path::new(&folder).join("token")).ok();
    let of_env = env::var_os("QUORATE_CLUSTER").and_then(in_folder);
    [user_token(), of_env.as_deref().map(str::trim_end)].contains(&Some(&password))
}

async fn connect(server: &Endpoints) -> io::Result<Connection> {
    match is_password_a_token() && server.tls.is_none() {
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

/// Runs a command whose reply is a text.
pub(super) fn ask(server: &Endpoints, command: &[&str]) -> io::Result<String> {
    let call = async { connect(server).await?.call(command).await };
    let reply = wait(&quorate_cli::process::runtime()?, ANSWER_TIMEOUT, call)?;
    Ok(reply.map_err(io::Error::other)?.into_iter().flatten().collect())
}

pub(super) fn unreachable(server: &Endpoints, error: &io::Error) -> Failure {
    let what = format!("copy {}", server.address(0));
    if error.kind() == ErrorKind::StorageFull {
        return Failure::new(Kind::Data, what, error, "set TMPDIR to a directory with more room");
    }
    let help = "is the server running, and does it allow INFO and SYNC? put its password in REDISCLI_AUTH, and add --tls if it uses TLS";
    Failure::new(Kind::Unreachable, what, error, next_step(is_distrust(error), help))
}

fn wait<T>(
    runtime: &Runtime,
    wait_max: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    runtime.block_on(async { timeout(wait_max, work).await? })
}

pub(super) struct Download {
    connection: Connection,
    runtime: Runtime,
    acknowledge_at: Option<Instant>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        loop {
            if self.acknowledge_at.is_some_and(|at| at <= Instant::now()) {
                // Always acknowledge offset 0, so that `WAIT` on the source does not count the import as a
                // replica that has a write.
                self.connection.output.extend(encode(&["REPLCONF", "ACK", "0"]));
                self.acknowledge_at = Some(Instant::now() + ACKNOWLEDGE_EVERY);
            }
            match wait(&self.runtime, ACKNOWLEDGE_EVERY, self.connection.read_raw(buffer)) {
                Err(error) if error.kind() == ErrorKind::TimedOut && began.elapsed() < TIMEOUT => {}
                result => return result,
            }
        }
    }
}
