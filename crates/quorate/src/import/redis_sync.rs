//! Downloads an RDB file from a running Redis, as a replica does.

use std::io::{self, BufRead, BufReader, Read};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::resp::{Connection, encode};
use crate::servers::Endpoints;

/// The read timeout. Redis sends an empty line each second while it prepares the file.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a reader at the start of the file. The file marks its own end, so the announced length is not needed.
pub(super) fn start(server: &Endpoints) -> io::Result<impl Read> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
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
    // With these options, the server does not have to write a file or buffer later writes. Old
    // servers reject them.
    _ = connection.call(&["REPLCONF", "capa", "eof"]).await?;
    _ = connection.call(&["REPLCONF", "rdb-only", "1"]).await?;
    connection.output.extend(encode(&["SYNC"]));
    Ok(connection)
}

fn wait<T>(runtime: &Runtime, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    runtime.block_on(async { timeout(PATIENCE, work).await? })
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
