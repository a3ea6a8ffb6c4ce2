//! The S3 client used by the key/value workload. Compare-and-swap uses `If-Match` and `If-None-Match`.

use quorate_cli::s3::{Connection, Credentials, Reply};
use quorate_cli::servers::Endpoints;

use super::grpc::Unanswered;
use super::keys::{Answered, Client, answer, in_time};

const BUCKET: &str = "quorate-verify";

pub(super) struct S3Client {
    connection: Connection,
    servers: usize,
}

impl S3Client {
    /// Returns a success, a missing key or a failed condition. After a broken connection, the
    /// following call goes to the next server.
    async fn call(
        &mut self,
        method: &str,
        key: &str,
        header: Option<(&str, &str)>,
        body: &str,
    ) -> Result<Reply, Unanswered> {
        let path = format!("/{BUCKET}/{key}");
        let connection = &mut self.connection;
        let result = match in_time(connection.open()).await {
            Ok(()) => in_time(connection.call(method, &path, header, body.to_owned()))
                .await
                .map_err(Unanswered::Unknown),
            Err(error) => Err(Unanswered::Refused(error)),
        };
        match result.inspect_err(|_| connection.at += 1)? {
            reply if matches!(reply.status, 404 | 412) && !reply.text.contains("NoSuchBucket") => {
                Ok(reply)
            }
            reply if reply.status >= 500 => {
                reply.success().map_err(|it| Unanswered::Unknown(it.to_string()))
            }
            reply => reply.success().map_err(|it| Unanswered::Refused(it.to_string())),
        }
    }

    /// A value that is not a number becomes -1, which no client writes.
    async fn read(&mut self, key: &str) -> Result<(Option<i64>, String), Unanswered> {
        let reply = self
            .call("GET", key, None, "")
            .await
            .map_err(|it| Unanswered::Refused(it.to_string()))?;
        Ok(((reply.status == 200).then(|| reply.text.parse().unwrap_or(-1)), reply.etag))
    }

    async fn delete_all(&mut self, keys: &[String]) -> Result<(), Unanswered> {
        let created = in_time(self.connection.ensure_bucket(BUCKET)).await;
        created.inspect_err(|_| self.connection.at += 1).map_err(Unanswered::Refused)?;
        for key in keys {
            self.call("DELETE", key, None, "").await?;
        }
        Ok(())
    }
}

impl Client for S3Client {
    const HAS_REVISIONS: bool = false;
    const HAS_TRANSACTIONS: bool = false;

    fn start_at(servers: &Endpoints, first: usize) -> Self {
        let credentials = Credentials::from_environment().unwrap_or_default();
        Self {
            connection: Connection::new(servers, first, credentials),
            servers: servers.addresses.len(),
        }
    }

    fn server(&self) -> &str {
        self.connection.server()
    }

    async fn get(&mut self, key: &str, _serializable: bool) -> Answered<Option<i64>> {
        answer(self.read(key).await?.0)
    }

    async fn put(&mut self, key: &str, value: i64) -> Answered<()> {
        self.call("PUT", key, None, &value.to_string()).await?;
        answer(())
    }

    async fn swap(&mut self, key: &str, from: Option<i64>, to: i64) -> Answered<bool> {
        let (found, etag) = self.read(key).await?;
        let condition = if from.is_some() { ("if-match", &*etag) } else { ("if-none-match", "*") };
        answer(
            found == from
                && self.call("PUT", key, Some(condition), &to.to_string()).await?.status == 200,
        )
    }

    async fn transact(&mut self, _: &[String], _: &[(String, i64)]) -> Answered<Vec<Option<i64>>> {
        Err(Unanswered::Refused("S3 has no transactions".into()))
    }

    async fn clear(&mut self, _place: &str, keys: &[String]) -> Result<(), Unanswered> {
        for _ in 0..self.servers {
            if self.delete_all(keys).await.is_ok() {
                return Ok(());
            }
        }
        self.delete_all(keys).await
    }
}
