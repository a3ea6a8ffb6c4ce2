//! Divides the service's share of the node into limits.

use std::sync::Arc;

use quorate_files::webhdfs::Response;
use quorate_runtime::budget::{Budgets, Meter, Share, Sizing, Taken, Unit};
use quorate_runtime::net::{ClientMemory, Limit};

use crate::{Config, DESCRIPTOR};

pub(crate) const SIZING: Sizing = Sizing::COPIED;
/// A disk runs eight jobs at a time, each with a chunk file and its directory, and has a lock.
const DESCRIPTORS_PER_DISK: u64 = 17;
/// The data connections to and from the other members, and the listeners.
const OTHER_DESCRIPTORS: u64 = 12;
/// The least buffer of a connection. It has room for a request with two paths of the greatest length.
const CONNECTION_BYTES_MIN: u64 = 64 << 10;
const CONNECTION_BYTES_MAX: u64 = 256 << 10;
const LOCAL_TRANSFERS: u64 = 1_024;
const MIB: u64 = 1 << 20;

/// All limits of the service on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) namespace_bytes: u64,
    /// The memory for the large pieces of fast transfers, and for long listings and documents.
    buffer_bytes: u64,
    /// The memory for reading ahead, and for writes that are not durable yet.
    pub(crate) data_path_bytes: usize,
    /// The memory for the cache of small objects.
    pub(crate) small_object_bytes: usize,
    /// The size limit for a request's headers, and for each read of its body.
    pub(crate) connection_bytes: usize,
    pub(crate) send_buffer_bytes: Option<usize>,
    /// The descriptors that are reserved for chunk files and data connections, so that clients cannot use
    /// them up.
    chunk_descriptors: u64,
    connections: u64,
    /// The connection limit for the tasks of jobs. They have their own port, so that clients cannot crowd
    /// them out.
    task_connections: u64,
}

impl Limits {
    /// The most uploads, and the most downloads. Every connection can have one, and so can the calls of
    /// the node's other services.
    pub(crate) fn transfers(&self) -> usize {
        (self.connections + self.task_connections + LOCAL_TRANSFERS) as usize
    }

    fn new(config: &Config, share: Share, disks: usize) -> Self {
        let memory = share.memory_bytes;
        let or = |set: u64, derived: u64| if set == 0 { derived } else { set };
        let chunk_descriptors = OTHER_DESCRIPTORS + DESCRIPTORS_PER_DISK * disks as u64;
        let chunk_descriptors = chunk_descriptors.min(share.descriptors as u64 / 2);
        let spare = share.descriptors as u64 - chunk_descriptors;
        let most = (config.connections_max as u64).min(memory / 2 / CONNECTION_BYTES_MIN);
        Self {
            namespace_bytes: or(config.namespace_bytes_max, SIZING.data_bytes(share)),
            buffer_bytes: or(config.buffer_bytes_max, (memory / 4).max(4 * MIB)),
            data_path_bytes: (memory / 8).clamp(8 * MIB, 64 * MIB) as usize,
            small_object_bytes: (memory / 64).clamp(MIB, 32 * MIB) as usize,
            connection_bytes: (memory / 2_048).clamp(CONNECTION_BYTES_MIN, CONNECTION_BYTES_MAX)
                as usize,
            chunk_descriptors,
            send_buffer_bytes: share.send_buffer_bytes(),
            connections: most.min(spare - spare / 4).max(1),
            task_connections: most.min(spare).max(1),
        }
    }
}

/// The limits, and what enforces and reports them.
#[derive(Clone)]
pub(crate) struct Budget {
    pub(crate) limits: Limits,
    pub(crate) namespace: Meter,
    pub(crate) buffers: ClientMemory,
    pub(crate) connections: Limit,
    pub(crate) task_connections: Limit,
    _chunk_descriptors: Arc<Option<Taken>>,
}

impl Budget {
    pub(crate) fn new(config: &Config, budgets: &Budgets, disks: usize) -> Self {
        let service = DESCRIPTOR.name;
        let limits = Limits::new(config, budgets.share(service), disks);
        let connections = |name, most| {
            Limit::metered(budgets.meter(service, name, Unit::Descriptors, most), too_many(most))
        };
        // The meter's limit is the whole share, so that a reservation does not look like a shortage.
        let all = budgets.share(service).descriptors as u64;
        let reserved = budgets.meter(service, "chunk_descriptors", Unit::Descriptors, all);
        let buffers = budgets.meter(service, "buffers", Unit::Bytes, limits.buffer_bytes);
        let kept = config.is_on().then(|| reserved.try_take(limits.chunk_descriptors));
        Self {
            limits,
            namespace: budgets.meter(service, "namespace", Unit::Bytes, limits.namespace_bytes),
            buffers: ClientMemory::new(buffers, "`buffer_bytes_max` of `[files]`"),
            connections: connections("connections", limits.connections),
            task_connections: connections("task_connections", limits.task_connections),
            _chunk_descriptors: Arc::new(kept.flatten()),
        }
    }
}

/// The whole HTTP response to a client beyond the limit of connections.
fn too_many(most: u64) -> Vec<u8> {
    let Response { body, .. } = Response::unavailable(&format!(
        "this node serves at most {most} WebHDFS connections; see `connections_max` of `[files]`, and the service's share in `[budget]`"
    ));
    let head = format!(
        "HTTP/1.1 503 Too Many Connections\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(memory_bytes: u64, descriptors: usize) -> Limits {
        Limits::new(&Config::default(), Share::new(memory_bytes, descriptors), 2)
    }

    #[test]
    fn clients_cannot_take_the_descriptors_of_chunks_or_tasks() {
        let small = limits(70_000_000, 126);
        assert_eq!(
            (small.chunk_descriptors, small.connections, small.task_connections),
            (46, 60, 80)
        );
    }

    #[test]
    fn a_large_host_has_the_configured_connections_and_full_buffers() {
        let large = limits(2 << 30, 500_000);
        assert_eq!(large.connections, Config::default().connections_max as u64);
        assert_eq!((large.connection_bytes, large.data_path_bytes), (256 << 10, 64 << 20));
    }
}
