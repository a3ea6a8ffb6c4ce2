//! The Redis client used by the key/value workload. Compare-and-swap uses WATCH, and transactions
//! use MULTI.

use quorate_cli::resp::Connection;
use quorate_cli::servers::Endpoints;

use super::grpc::Unanswered;
use super::keys::{Answered, Client, answer, in_time};

/// Errors that guarantee that the command did not run.
const REFUSALS: [&str; 7] =
    ["NOREPLICAS", "MASTERDOWN", "READONLY", "LOADING", "EXECABORT", "NOAUTH", "NOPERM"];

type Values = Vec<Option<String>>;

pub(super) struct RedisClient {
    servers: Endpoints,
    /// The index of the server that got the last command.
    at: usize,
    connection: Option<Connection>,
}

impl RedisClient {
    /// Sends a command and waits for the reply. Any failure closes the connection, which discards
    /// any open transaction. The following call then connects to the next server.
    async fn call(&mut self, words: &[&str]) -> Result<Values, Unanswered> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.at += 1;
                in_time(Connection::open(&self.servers, self.at))
                    .await
                    .map_err(Unanswered::Refused)?
            }
        };
        let reply = in_time(connection.call(words)).await.map_err(Unanswered::Unknown)?;
        self.connection = reply.is_ok().then_some(connection);
        reply.map_err(|error| match REFUSALS.iter().any(|code| error.starts_with(code)) {
            true => Unanswered::Refused(error),
            false => Unanswered::Unknown(error),
        })
    }

    /// Sends a command that precedes EXEC. A failure at this stage means that the transaction had
    /// no effect.
    async fn prepare(&mut self, words: &[&str]) -> Result<Values, Unanswered> {
        self.call(words).await.map_err(|error| Unanswered::Refused(error.to_string()))
    }

    async fn execute(
        &mut self,
        reads: &[String],
        writes: &[(String, i64)],
    ) -> Result<Values, Unanswered> {
        self.prepare(&["MULTI"]).await?;
        for key in reads {
            self.prepare(&["GET", key]).await?;
        }
        for (key, value) in writes {
            self.prepare(&["SET", key, &value.to_string()]).await?;
        }
        self.call(&["EXEC"]).await
    }
}

impl Client for RedisClient {
    const HAS_REVISIONS: bool = false;

    fn start_at(servers: &Endpoints, first: usize) -> Self {
        Self { servers: servers.clone(), at: first + servers.addresses.len() - 1, connection: None }
    }

    fn server(&self) -> &str {
        self.servers.address(self.at)
    }

    async fn get(&mut self, key: &str, _serializable: bool) -> Answered<Option<i64>> {
        answer(integers(self.call(&["GET", key]).await?).next().flatten())
    }

    async fn put(&mut self, key: &str, value: i64) -> Answered<()> {
        self.call(&["SET", key, &value.to_string()]).await?;
        answer(())
    }

    async fn swap(&mut self, key: &str, from: Option<i64>, to: i64) -> Answered<bool> {
        self.prepare(&["WATCH", key]).await?;
        if integers(self.prepare(&["GET", key]).await?).ne([from]) {
            self.prepare(&["UNWATCH"]).await?;
            return answer(false);
        }
        match self.execute(&[], &[(key.into(), to)]).await?[..] {
            [None] => Err(Unanswered::Refused("the watched key has changed".into())),
            _ => answer(true),
        }
    }

    async fn transact(
        &mut self,
        reads: &[String],
        writes: &[(String, i64)],
    ) -> Answered<Vec<Option<i64>>> {
        answer(integers(self.execute(reads, writes).await?).take(reads.len()).collect())
    }

    async fn clear(&mut self, _place: &str, keys: &[String]) -> Result<(), Unanswered> {
        let words: Vec<&str> = ["DEL"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        for _ in 0..self.servers.addresses.len() {
            if self.call(&words).await.is_ok() {
                return Ok(());
            }
        }
        self.call(&words).await.map(drop)
    }
}

/// Parses the values as integers. A non-numeric value is mapped to -1. No client writes -1, so the
/// checker will report it as a violation.
fn integers(values: Values) -> impl Iterator<Item = Option<i64>> {
    values.into_iter().map(|value| value.map(|text| text.parse().unwrap_or(-1)))
}
