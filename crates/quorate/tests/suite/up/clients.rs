//! Clients and helpers with which the tests talk to a cluster.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use quorate_client::kv::{Kv, Options};

/// A timeout that catches hangs but is long enough for slow machines.
pub(super) const TIMEOUT: Duration = Duration::from_secs(240);

/// Runs a test's asynchronous part with a timeout.
pub(super) fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await.expect("it hangs") })
}

/// A client of etcd's API.
pub(super) fn client(servers: &[String]) -> Kv {
    let options = Options { patience: Duration::from_secs(60), ..Options::default() };
    Kv::new(servers, options).unwrap()
}

/// Sends a request, and reads until the server closes the connection.
pub(super) fn exchange(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}
