//! Writes a single-file backup, which is the concatenation of its parts.

use std::cell::Cell;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

use quorate_backup::{Collector, Fault, Part, PartWriter, Step};
use quorate_cli::data_dir::{create_private, unwritable};
use quorate_cli::failure::Failure;
use quorate_server::REDIS_CHAIN;

use super::RECORDS;
use super::host::Host;
use super::nodes::Cluster;
use super::options::explain;

/// The znodes come last, so their absence reveals a truncated file.
const SERVICES: [&str; 3] = [REDIS_CHAIN.name, "etcd", "zookeeper"];

struct FileWriter {
    file: File,
    /// The offset at which the last complete part ends.
    end: Cell<u64>,
}

impl PartWriter for FileWriter {
    fn write_part(&self, name: &str, body: &mut dyn Read) -> Result<Part, Fault> {
        let mut part = Part { name: name.into(), ..Part::default() };
        loop {
            let mut block = Vec::new();
            if body.take(1 << 20).read_to_end(&mut block).map_err(Fault::of_reply)? == 0 {
                self.end.set(self.end.get() + part.bytes);
                return Ok(part);
            }
            self.file
                .write_all_at(&block, self.end.get() + part.bytes)
                .map_err(Fault::Unwritable)?;
            part.bytes += block.len() as u64;
        }
    }
}

/// Writes and syncs the file. Only its owner can read it, because the cluster's ACLs do not protect the copy.
pub(super) fn collect(
    cluster: &Cluster,
    records: Option<&[u8]>,
    path: &Path,
) -> Result<(), Failure> {
    let unwritable = |error| unwritable(path, error);
    let writer = FileWriter { file: create_private(path).map_err(unwritable)?, end: 0.into() };
    let records = records.map(|bytes| Step::Bytes(RECORDS, bytes));
    let steps = Vec::from_iter(records.into_iter().chain(SERVICES.map(Step::Snapshot)));
    let collector = Collector { cluster, writer: &writer, shell: &Host::new() };
    collector.collect(&steps).map_err(|failure| match failure.fault {
        Fault::Unwritable(error) => unwritable(error),
        fault => explain(&failure.what, fault),
    })?;
    writer.file.set_len(writer.end.get()).and_then(|()| writer.file.sync_all()).map_err(unwritable)
}
