//! The file `records` in the data directory: a version byte, the records and a CRC-32C. With it, a
//! node knows its users and renews its certificates before it has reached a majority.

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_runtime::cluster::records::Records;
use quorate_runtime::disk::write_privately;

const VERSION: u8 = 1;

/// Reads the stored records. A damaged file counts as empty, because the cluster sends them again.
pub(crate) fn load(file: &Path, is_worker: bool) -> io::Result<Records> {
    let bytes = match std::fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Records::default()),
        read => read?,
    };
    let Some(records) = decode(&bytes) else {
        tracing::warn!(file = %file.display(), "ignored a damaged copy of the cluster's records");
        return Ok(Records::default());
    };
    // A member that has become a worker must not keep the authority's private keys.
    if is_worker && records != records.shared() {
        store(file, &records.shared())?;
        return Ok(records.shared());
    }
    Ok(records)
}

pub(crate) fn decode(bytes: &[u8]) -> Option<Records> {
    let (content, checksum) = bytes.split_last_chunk()?;
    if crc32c::crc32c(content) != u32::from_be_bytes(*checksum) {
        return None;
    }
    let records = content.strip_prefix(&[VERSION])?;
    Records::from_bytes(&Bytes::copy_from_slice(records)).ok()
}

pub(crate) fn encode(records: &Records) -> Vec<u8> {
    let content = [&[VERSION][..], &records.to_bytes()].concat();
    [&content[..], &crc32c::crc32c(&content).to_be_bytes()].concat()
}

pub(crate) fn store(file: &Path, records: &Records) -> io::Result<()> {
    write_privately(file, &encode(records))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::cluster::records::Section;

    #[test]
    fn a_worker_forgets_the_keys_and_a_damaged_file_is_empty() {
        let scratch = tempfile::tempdir().unwrap();
        let file = scratch.path().join("records");
        let mut records = Records::default();
        let edits = [Section::USERS, Section::KEYS].map(|it| records.put(it, "a", "b"));
        records.apply(edits.into()).unwrap();
        store(&file, &records).unwrap();
        assert_eq!(load(&file, false).unwrap(), records);
        assert_eq!(load(&file, true).unwrap(), records.shared());
        assert_eq!(load(&file, false).unwrap(), records.shared());
        let mut bytes = std::fs::read(&file).unwrap();
        assert_eq!(bytes[..14], [1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 1]);
        bytes[8] ^= 2;
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(load(&file, false).unwrap(), Records::default());
    }
}
