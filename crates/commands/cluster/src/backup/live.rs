//! Lets the collector of `quorate_backup` read a cluster through its admin ports.

use std::io::Read;

use quorate_backup::{Fault, Instance, LiveCluster};
use quorate_cli::failure::print_message;
use quorate_contracts::{Fixed, WireFormat};
use quorate_namespace::{ChunkId, Extent};

use super::nodes::{Cluster, RequestError, successful};
use super::waiting::request_snapshot;

impl From<RequestError> for Fault {
    fn from(miss: RequestError) -> Self {
        match miss {
            RequestError::Transient(cause) => Self::Unavailable(cause),
            RequestError::Refused(status, cause) => Self::Refused(status, cause),
            RequestError::Local(failure) => Self::Unavailable(failure.cause().into()),
        }
    }
}

impl LiveCluster for Cluster {
    fn download(
        &self,
        part: &str,
        receive: &mut dyn FnMut(&mut dyn Read) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let folder = if part.contains('/') { "" } else { "services/" };
        let request = format!("GET /backup/{folder}{part}");
        self.members.retry(|node| {
            let mut response = successful(request_snapshot(node, &request))?;
            let received = if response.status == 204 { Ok(()) } else { receive(&mut response) };
            if let Err(Fault::Unavailable(cause)) = received {
                return Err(RequestError::Transient(cause));
            }
            if let Some(text) = response.header("quorate-omitted") {
                print_message(&format!("{part}: {text}"));
            }
            Ok(received)
        })?
    }

    fn item_names(&self, service: &str) -> Result<Vec<String>, Fault> {
        Ok(self.items(service)?)
    }

    fn redis_instances(&self) -> Result<Vec<Instance>, Fault> {
        let all = self.instances()?.into_iter().map(|it| Instance {
            description: it.json().to_string().into(),
            is_loading: it.is_loading(),
            shards: it.shards,
            name: it.name,
        });
        Ok(all.collect())
    }

    fn lease(&self, backup: u64, below: ChunkId) -> Result<bool, Fault> {
        let request = format!("POST /backup/files/lease/{backup}/{}", below.0);
        Ok(self.members.call(&request, &[])?.is_some())
    }

    fn mark(&self, backup: u64) -> Result<(), Fault> {
        Ok(self.members.call(&format!("POST /backup/files/mark/{backup}"), &[]).map(drop)?)
    }

    fn read(&self, ranges: &[Extent]) -> Result<Vec<u8>, Fault> {
        let request = WireFormat::<Fixed>::encoded(&ranges.to_vec());
        Ok(self.gateways.call("POST /backup/files/read", &request)?.unwrap_or_default())
    }
}
