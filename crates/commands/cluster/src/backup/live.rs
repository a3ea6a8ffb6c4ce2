//! Lets `quorate_backup` read and restore a cluster through its admin ports.

use std::io::{self, BufReader, Read};

use axum::http::Method;
use quorate_backup::{Fault, Instance, LiveCluster, RestoreTarget, WriteRequest};
use quorate_cli::failure::print_message;
use quorate_contracts::admin::Call;
use quorate_contracts::{Fixed, WireFormat};
use quorate_files_service::{LoadError, load_snapshot};
use quorate_http1::{Client, Head};
use quorate_management::api;
use quorate_namespace::{ChunkId, Extent, Namespace};
use quorate_server::REDIS_CHAIN;
use quorate_server::{WEB, files_api, find_route};
use serde::de::IgnoredAny;
use serde_json::json;

use super::FILES;
use super::nodes::Cluster;
use super::waiting::{self, TIMEOUT};

/// Builds the admin call for a part of a backup. A part's name is the path of its route, which may belong to
/// any service.
fn call_for<R>(method: Method, part: &str) -> Result<Call<R>, Fault> {
    let path = format!("/backup/{part}");
    let unknown = || Fault::Refused(404, format!("no service has the part {part}"));
    let without_query = path.split('?').next().unwrap_or_default();
    let mut call = Call::new(*find_route(&method, without_query, WEB).ok_or_else(unknown)?);
    call.request.target = path.into();
    Ok(call)
}

impl LiveCluster for Cluster {
    fn download(
        &self,
        part: &str,
        receive: &mut dyn FnMut(&mut dyn Read) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let call =
            if part.contains('/') { call_for(Method::GET, part)? } else { api::SNAPSHOT.at(part) };
        // Once the `default` instance has moved off its original chain, it is saved with the named instances
        // instead.
        let is_obsolete =
            || part == REDIS_CHAIN.name && self.has_default_moved().is_ok_and(|it| it);
        if is_obsolete() {
            return Ok(());
        }
        let downloaded = self.members.download(call, |mut response| {
            let received = if response.status == 204 { Ok(()) } else { receive(&mut response) };
            if let Err(Fault::Unavailable(cause)) = received {
                return Err(io::Error::other(cause));
            }
            if let Some(text) = response.header("quorate-omitted") {
                print_message(&format!("{part}: {text}"));
            }
            Ok(received)
        });
        if downloaded.is_err() && is_obsolete() { Ok(()) } else { downloaded? }
    }

    fn item_names(&self, service: &str) -> Result<Vec<String>, Fault> {
        self.members.ask(call_for(Method::GET, service)?)
    }

    fn redis_instances(&self) -> Result<Vec<Instance>, Fault> {
        let all = self.instances()?.into_iter().map(|it| Instance {
            description: json!(it).to_string().into(),
            is_loading: it.is_loading(),
            shards: it.shards,
            query: quorate_server::redis_api::switches_query(it.switches),
            name: it.name,
        });
        Ok(all.collect())
    }

    fn lease(&self, backup: u64, below: ChunkId) -> Result<bool, Fault> {
        Ok(self.members.call(files_api::LEASE.at(backup).at(below.0))?.is_some())
    }

    fn mark(&self, backup: u64) -> Result<(), Fault> {
        self.members.call(files_api::MARK.at(backup)).map(drop)
    }

    fn read(&self, ranges: &[Extent]) -> Result<Vec<u8>, Fault> {
        let request = WireFormat::<Fixed>::encoded(&ranges.to_vec());
        Ok(self.gateways.call(files_api::READ.body(request))?.unwrap_or_default())
    }
}

impl RestoreTarget for Cluster {
    fn namespace(&self) -> Result<Namespace, Fault> {
        self.members.download(api::SNAPSHOT.at(FILES), |response| {
            match load_snapshot(&mut BufReader::new(response)) {
                Ok(state) => Ok(Ok(state.namespace().clone())),
                Err(LoadError::Snapshot(error)) => Err(error),
                Err(LoadError::Scratch(error)) => Ok(Err(Fault::Scratch(error))),
            }
        })?
    }

    fn write_files(&self, request: &WriteRequest<'_>) -> Result<(), Fault> {
        let exchange = |client: Client, head: Head| {
            client.stream(head, Some(request.length()), &mut request.body())
        };
        let write = files_api::WRITE.request;
        self.gateways.retry(&write, |node| {
            let response = waiting::send(node, &write, TIMEOUT, &exchange);
            if request.is_abandoned() { Ok(()) } else { response.map(drop) }
        })
    }

    fn put_item(&self, name: &str, query: &str, body: &[u8]) -> Result<(), Fault> {
        let call = call_for(Method::PUT, name)?.query(query).body(body.into());
        self.members.ask::<IgnoredAny>(call).map(drop)
    }

    fn has_item(&self, name: &str) -> bool {
        let (service, item) = name.split_once('/').unwrap_or_default();
        self.item_names(service).is_ok_and(|items| items.iter().any(|it| it == item))
    }
}
