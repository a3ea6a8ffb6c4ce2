//! Direct clients: those that name their instance before the TLS handshake, by its own port or by the
//! host name `INSTANCE.direct.DOMAIN`.
//!
//! A TLS session cannot move to another process. So once the node has done the handshake to read a
//! login, it must relay that client. A direct client needs no such handshake, and the node passes its
//! socket to the replica's process. The connection ends when that process does.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_chain::Instances;
use quorate_redis::DEFAULT_INSTANCE;
use quorate_runtime::error::ServeError;
use quorate_runtime::net::Port;

use crate::instances::Stored;

/// Redis' usual port.
pub(crate) const USUAL_PORT: u16 = 6379;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The instance that a TLS client's server name stands for.
pub(crate) fn instance_of_host(host: &str) -> Option<&str> {
    let mut labels = host.split('.');
    let instance = labels.next()?;
    (labels.next()? == "direct").then_some(instance)
}

/// Each instance that has a port of its own, with that port.
pub(crate) fn ports(instances: &Instances) -> BTreeSet<(String, u16)> {
    let port = |(name, instance): (&String, _)| {
        Some((name.clone(), Stored::of(name, instance).ok()?.port?))
    };
    instances.current().filter_map(port).collect()
}

/// Whether an instance's replica can serve a client without the node. A sharded instance needs the node's
/// router, and only the node can keep clients out during an import or a restore.
pub(crate) fn is_possible(name: &str, instances: &Instances) -> bool {
    match instances.get(name) {
        Ok(Some(instance)) => {
            Stored::of(name, instance).is_ok_and(|it| !it.has_slots(instance) && !it.is_loading)
        }
        Ok(None) => name == DEFAULT_INSTANCE,
        Err(_) => false,
    }
}

/// The name of the chain of an instance without shards, unless that is the service's first chain.
pub(crate) fn chain_of(name: &str, instances: &Instances) -> Option<String> {
    let instance = instances.live.get(name).filter(|it| !it.is_first_chain(name))?;
    Some(instance.chain(name, 0))
}

/// Where a node with this Redis address serves an instance's port. Nodes that share a host have shifted their
/// Redis ports, so each shifts the instance's port by the same offset.
fn address(listen: SocketAddr, port: u16) -> Option<SocketAddr> {
    let shifted = u32::from(port) + u32::from(listen.port());
    let number = u16::try_from(shifted.checked_sub(USUAL_PORT.into())?).ok()?;
    (number > 0).then(|| SocketAddr::new(listen.ip(), number))
}

/// Opens an instance's port on the node with this Redis address.
pub(crate) fn bind(listen: SocketAddr, port: u16) -> Result<Port, String> {
    let address = address(listen, port).ok_or_else(|| {
        format!("port {port} is out of range on a node that serves Redis at {listen}")
    })?;
    Port::bind(address, "Redis clients").map_err(|error| match error {
        ServeError::Listen { error, .. } => format!("cannot listen on {address}: {error}"),
        other => other.to_string(),
    })
}

/// Like [`bind`], but waits until the port is free.
pub(crate) async fn bind_when_free(listen: SocketAddr, instance: &str, port: u16) -> Port {
    let mut is_logged = false;
    loop {
        match bind(listen, port) {
            Ok(bound) => return bound,
            Err(cause) if !is_logged => tracing::error!(
                instance,
                cause,
                "cannot open the port of a Redis instance; trying again"
            ),
            Err(_) => {}
        }
        is_logged = true;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_second_label_makes_a_host_direct() {
        assert_eq!(instance_of_host("cache.direct.example.com"), Some("cache"));
        assert_eq!(instance_of_host("cache.direct"), Some("cache"));
        for other in
            ["cache.example.com", "direct.example.com", "a.cache.direct.example.com", "cache"]
        {
            assert_eq!(instance_of_host(other), None, "{other}");
        }
    }

    #[test]
    fn a_node_shifts_an_instances_port_like_its_redis_port() {
        let port_at =
            |listen: u16, port| address(([127, 0, 0, 1], listen).into(), port).map(|it| it.port());
        assert_eq!(port_at(6379, 6400), Some(6400));
        assert_eq!(port_at(6381, 6400), Some(6402));
        assert_eq!(port_at(6380, 65535), None);
        assert_eq!(port_at(379, 6000), None);
    }
}
