//! Lets `quorate_backup` read and restore a cluster through its admin ports.

use std::io::{BufReader, Read};

use quorate_backup::{Fault, Instance, LiveCluster, RestoreTarget, WriteRequest};
use quorate_cli::failure::print_message;
use quorate_contracts::{Fixed, WireFormat};
use quorate_files_service::{LoadError, load_snapshot};
use quorate_http1::{Connection, Head};
use quorate_namespace::{ChunkId, Extent, Namespace};

use super::nodes::{Cluster, RequestError, successful};
use super::waiting::{self, TIMEOUT, request_snapshot};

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

impl RestoreTarget for Cluster {
    fn namespace(&self) -> Result<Namespace, Fault> {
        self.members.retry(|node| {
            let response = successful(request_snapshot(node, "GET /backup/services/files"))?;
            match load_snapshot(&mut BufReader::new(response)) {
                Ok(state) => Ok(Ok(state.namespace().clone())),
                Err(LoadError::Snapshot(error)) => Err(error.into()),
                Err(LoadError::Scratch(error)) => Ok(Err(Fault::Scratch(error))),
            }
        })?
    }

    fn write_files(&self, request: &WriteRequest<'_>) -> Result<(), Fault> {
        let exchange = |mut connection: Connection, head: Head| {
            let sent = connection.send(&head.encode_with_body(Some(request.length())));
            match sent.and_then(|()| request.stream(&mut |bytes| connection.send(bytes))) {
                Err(error) if request.is_abandoned() => Err(error),
                sent => connection.receive(sent),
            }
        };
        Ok(self.gateways.retry(|node| {
            let response = waiting::send(node, "POST /backup/files/write", TIMEOUT, &exchange);
            if request.is_abandoned() { Ok(()) } else { successful(response).map(drop) }
        })?)
    }

    fn put_item(&self, name: &str, body: &[u8]) -> Result<(), Fault> {
        Ok(self.members.call(&format!("PUT /backup/{name}"), body).map(drop)?)
    }

    fn has_item(&self, name: &str) -> bool {
        let (service, item) = name.split_once('/').unwrap_or_default();
        self.items(service).is_ok_and(|items| items.iter().any(|it| it == item))
    }
}
