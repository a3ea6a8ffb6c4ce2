//! The etcd client used by the key/value workload.

use quorate_cli::servers::Endpoints;

use super::grpc::{KvClient, Unanswered};
use super::keys::{Answered, Client};

pub(super) struct EtcdClient(KvClient);

impl Client for EtcdClient {
    const HAS_REVISIONS: bool = true;

    fn start_at(servers: &Endpoints, first: usize) -> Self {
        Self(KvClient::new(&servers.addresses, first).through(servers.tls.as_ref()))
    }

    fn server(&self) -> &str {
        self.0.server()
    }

    async fn get(&mut self, key: &str, serializable: bool) -> Answered<Option<i64>> {
        self.0.get(key, serializable).await
    }

    async fn put(&mut self, key: &str, value: i64) -> Answered<()> {
        self.0.put(key, value).await
    }

    async fn swap(&mut self, key: &str, from: Option<i64>, to: i64) -> Answered<bool> {
        self.0.swap(key, from, to).await
    }

    async fn transact(
        &mut self,
        reads: &[String],
        writes: &[(String, i64)],
    ) -> Answered<Vec<Option<i64>>> {
        self.0.transact(reads, writes).await
    }

    async fn clear(&mut self, place: &str, _keys: &[String]) -> Result<(), Unanswered> {
        self.0.delete_all(place).await.map(drop)
    }
}
