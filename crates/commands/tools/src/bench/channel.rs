//! gRPC calls of the load generators. They are not retried and do not fail over.

use std::io;

use bytes::Bytes;
use prost::Message;
use quorate_cli::servers::Endpoints;
use quorate_client::kv::{CallError, Connection, StreamEvent};

/// Connects a client to its assigned server.
pub(super) async fn connect(servers: &Endpoints, client: usize) -> io::Result<Connection> {
    Connection::connect(servers.address(client), servers.tls.clone()).await
}

/// Opens `count` connections, spread across the servers.
pub(super) async fn connect_all(servers: &Endpoints, count: usize) -> io::Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for client in 0..count {
        connections.push(connect(servers, client).await?);
    }
    Ok(connections)
}

/// Makes a unary call. No other call may use the connection until this one completes.
pub(super) async fn call(
    connection: &mut Connection,
    method: &'static str,
    request: &impl Message,
) -> io::Result<Bytes> {
    let full = || io::Error::other("the server accepts no calls");
    let own = connection.begin(method, request, true).ok_or_else(full)?;
    let mut answer = None;
    loop {
        match connection.next().await? {
            StreamEvent::Message(stream, message) if stream == own => answer = Some(message),
            StreamEvent::End(stream, outcome) if stream == own => {
                outcome.map_err(failed)?;
                return answer.ok_or_else(|| io::Error::other("no answer"));
            }
            _ => {} // from a cancelled call
        }
    }
}

/// Describes a failed call.
pub(super) fn failed(error: CallError) -> io::Error {
    io::Error::other(match error {
        CallError::Refused(status) => format!("refused: {status} (code {})", status.code as u8),
        CallError::NotSent(cause) | CallError::Lost(cause) => cause,
    })
}
