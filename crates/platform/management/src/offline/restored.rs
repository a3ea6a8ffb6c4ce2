//! The intermediate state of a restored backup that has users, between `quorate restore --to` and `quorate
//! init`.
//!
//! The users need an authority and a node's address, which only `init` knows. So the restore writes
//! the services' states into a data directory that it does not seal, and that no node can open. The
//! records wait beside it in the file `restored-users`: a magic, the cluster's id, the incarnation,
//! and the records in their stored form.

use std::io;
use std::path::Path;

use quorate_contracts::{ClusterId, Incarnation, NodeId};
use quorate_runtime::cluster::records::Records;
use quorate_runtime::disk::{
    DataDir, DataDirError, RESTORED_USERS, absolute, make_private_directory, write_privately,
};
use quorate_storage::Identity;

use super::{Bootstrap, BootstrapError};
use crate::records::{decode, encode};

const MAGIC: &[u8; 8] = b"QRTUSER1";
const FIRST: NodeId = NodeId(1);

/// The contents of the file `restored-users`.
#[derive(PartialEq, Debug)]
pub struct Restored {
    /// The identity with which the data directory was written.
    pub identity: Identity,
    /// The backup's users and settings.
    pub records: Records,
}

impl Restored {
    /// Writes a node's `directory`. `fill` adds the services' states to `data_dir`, which is in it.
    pub fn write(
        directory: &Path,
        data_dir: &Path,
        cluster: ClusterId,
        records: Records,
        fill: impl FnOnce(&mut Bootstrap) -> Result<(), BootstrapError>,
    ) -> Result<(), BootstrapError> {
        let io = |error| DataDirError::Io { path: directory.to_owned(), error };
        if DataDir::is_formatted(directory) {
            return Err(DataDirError::Exists { path: directory.to_owned() }.into());
        }
        make_private_directory(directory).map_err(io)?;
        let mut bootstrap = Bootstrap::begin(cluster, &[(FIRST, data_dir.to_owned())])?;
        fill(&mut bootstrap)?;
        let restored = Self { identity: bootstrap.first_identity(), records };
        Ok(write_privately(&absolute(directory).join(RESTORED_USERS), &restored.encode())
            .map_err(io)?)
    }

    /// Reads the file in a node's directory, if there is one.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        match std::fs::read(directory.join(RESTORED_USERS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => {
                let damaged = || io::Error::other(format!("{RESTORED_USERS} is damaged"));
                Self::decode(&read?).map(Some).ok_or_else(damaged)
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let Identity { cluster, incarnation, .. } = self.identity;
        [&MAGIC[..], &cluster.0.to_be_bytes(), &incarnation.0.to_be_bytes(), &encode(&self.records)]
            .concat()
    }

    /// Decodes the file. The identity needs no checksum, because the log refuses to open with a wrong one.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (cluster, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (incarnation, records) = rest.split_first_chunk()?;
        let identity = Identity {
            cluster: ClusterId(u64::from_be_bytes(*cluster)),
            node: FIRST,
            incarnation: Incarnation(u64::from_be_bytes(*incarnation)),
        };
        Some(Self { identity, records: decode(records)? })
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::GroupId;
    use quorate_etcd::store::Store;
    use quorate_runtime::cluster::records::Section;
    use quorate_storage::StorageOptions;

    use super::super::log::Offline;
    use super::*;

    #[test]
    fn the_file_of_level_15_opens() {
        let mut bytes = b"QRTUSER1\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09".to_vec();
        bytes.extend(encode(&Records::default()));
        let identity = Identity { cluster: ClusterId(7), node: FIRST, incarnation: Incarnation(9) };
        let restored = Restored { identity, records: Records::default() };
        assert_eq!(restored.encode(), bytes);
        assert_eq!(Restored::decode(&bytes), Some(restored));
        assert_eq!(Restored::decode(&bytes[..bytes.len() - 1]), None);
    }

    #[test]
    fn the_data_opens_only_with_the_users_also_after_an_interruption() {
        let scratch = tempfile::tempdir().unwrap();
        let node = scratch.path().join("node");
        let data = node.join("data");
        let mut records = Records::default();
        records.apply(vec![records.put(Section::USERS, "ann", "{}")]).unwrap();
        let fill = |new: &mut Bootstrap| new.add(GroupId::KEY_VALUE, &mut Store::default());
        Restored::write(&node, &data, ClusterId(7), records.clone(), fill).unwrap();
        for path in [&node, &data] {
            assert!(matches!(DataDir::open(path, FIRST), Err(DataDirError::Restored { .. })));
            let formatted = DataDir::format(path, ClusterId(8), FIRST);
            assert!(matches!(formatted, Err(DataDirError::Restored { .. })));
        }

        let restored = Restored::read(&node).unwrap().unwrap();
        assert_eq!(restored.records, records);
        for _ in 0..2 {
            let mut bootstrap = Bootstrap::resume(&data, restored.identity).unwrap();
            bootstrap.add_records(&records).unwrap();
            bootstrap.seal().unwrap();
        }
        let opened = DataDir::open(&data, FIRST).unwrap();
        let (_, groups) =
            Offline::open_read_only(&opened.log(), opened.identity(), StorageOptions::default())
                .unwrap();
        let has_snapshot = |id| groups[id].snapshot.is_some();
        assert!([GroupId::SYSTEM, GroupId::KEY_VALUE].iter().all(has_snapshot));
    }
}
