//! Downloads an RDB file from a running Redis server by acting as a replica.

use std::io::{self, BufRead, BufReader, Read};
use std::time::Duration;

use quorate_cli::resp::{Connection, encode};
use quorate_cli::servers::Endpoints;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The read timeout. Redis sends an empty line each second while it prepares the file.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the download and returns a reader positioned at the start of the RDB file. The length
/// announced by the server is ignored, because the file has its own end marker.
pub(super) fn start(server: &Endpoints) -> io::Result<impl Read> {
    let runtime = quorate_cli::process::runtime()?;
    let connection = wait(&runtime, request(server))?;
    let mut source = BufReader::new(Download { connection, runtime });
    let mut line = String::new();
    while line.trim().is_empty() {
        source.read_line(&mut line)?;
    }
    match line.trim() {
        length if length.starts_with('$') => Ok(source),
        error => Err(io::Error::other(error.trim_start_matches('-'))),
    }
}

async fn request(server: &Endpoints) -> io::Result<Connection> {
    let mut connection = Connection::open(server, 0).await?;
    // These options spare the server from writing a file and buffering later writes. Error replies
    // are ignored, because old servers do not support the options.
    _ = connection.call(&["REPLCONF", "capa", "eof"]).await?;
    _ = connection.call(&["REPLCONF", "rdb-only", "1"]).await?;
    connection.output.extend(encode(&["SYNC"]));
    Ok(connection)
}

fn wait<T>(runtime: &Runtime, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    runtime.block_on(async { timeout(TIMEOUT, work).await? })
}

struct Download {
    connection: Connection,
    runtime: Runtime,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        wait(&self.runtime, self.connection.read_raw(buffer))
    }
}
