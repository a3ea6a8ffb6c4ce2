//! Finds ZooKeeper's files, decompresses them and passes them to the parser.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_zookeeper::command::Zxid;
use quorate_zookeeper::import::{Files, ImportedTree, LogRead, choose, read_log, read_subtree};

use super::report::Report;

const WHAT: &str = "read ZooKeeper's files";

/// Reads the newest intact snapshot in a directory, and replays the transactions that were logged
/// after it. Only the znodes from `top` down are kept.
pub(super) fn read(
    snapshots: &Path,
    logs: Option<&Path>,
    top: &str,
) -> Result<(ImportedTree, Report), Failure> {
    let snapshots = version_2(snapshots);
    let logs = logs.map_or_else(|| snapshots.clone(), version_2);
    let mut files = list(&snapshots)?;
    files.logs = list(&logs)?.logs;
    let mut report = Report::default();
    let (zxid, mut tree) = newest_snapshot(&snapshots, &files, top, &mut report)?;
    let is_member = snapshots.join("currentEpoch").exists();
    // Once a server has run on an export, its writes are in a log.
    let is_export = tree.is_export && !is_member && files.snapshots.len() == 1;
    let origin = match (is_export, is_member) {
        (true, _) => "exported",
        (_, true) => "from a server of an ensemble",
        _ => "from a standalone server",
    };
    print_message(&format!("source    files in ZooKeeper's format 2, {origin}"));
    let mut reached = None;
    for (_, name) in files.logs_after(zxid) {
        let path = logs.join(name);
        let bytes = std::fs::read(&path).map_err(|error| unreadable(&path, error))?;
        match read_log(zxid, &bytes, &mut tree) {
            Ok(read) => {
                reached = reached.max(read.last);
                report.lines.push(replayed(name, &read));
                lacks(&path, &read).for_each(|lack| report.lacks.add(lack, ANOTHER_LOG));
            }
            Err(bad) => {
                // Stop replaying, because later transactions may depend on those that were lost.
                report.lacks.add(format!("{}, {bad}", path.display()), ANOTHER_SERVER);
                return Ok((tree, report));
            }
        }
    }
    // Check that the logs reach the newest snapshot. Even if that snapshot is damaged, its zxid
    // shows how far the server had progressed.
    let newest =
        files.snapshots.first().filter(|(zxid, _)| !is_export && ends_before(reached, *zxid));
    if let Some((zxid, name)) = newest {
        let logs = logs.display();
        let cause = format!("{name} ends with 0x{:x}, and no log in {logs} goes so far", zxid.0);
        report.lacks.add(cause, ANOTHER_LOG);
    }
    Ok((tree, report))
}

/// Finds the `version-2` directory in which ZooKeeper keeps its files. The user may specify either
/// that directory or its parent.
fn version_2(directory: &Path) -> PathBuf {
    let below = directory.join("version-2");
    if below.is_dir() { below } else { directory.to_path_buf() }
}

const ANOTHER_LOG: &str = "is the log in a dataLogDir of its own? name it with --log-from, or the server's configuration with --zoo-cfg";
const ANOTHER_SERVER: &str = "copy the files of another server of the ensemble";

/// Whether the log ends before the snapshot's zxid. Such a log must be outdated, because a server
/// logs transactions before including them in a snapshot. A snapshot taken between two epochs is
/// exempt, because its zxid does not correspond to a transaction.
fn ends_before(log: Option<Zxid>, snapshot: Zxid) -> bool {
    log.is_none_or(|last| last < snapshot && snapshot.0 as u32 != 0)
}

fn replayed(name: &str, read: &LogRead) -> String {
    let LogRead { replayed, skipped, torn_at, .. } = read;
    let line =
        format!("replayed  {name}: {replayed} transactions, {skipped} more are in the snapshot");
    match torn_at {
        Some(at) => format!("{line}; a torn record at byte {at} was left out"),
        None => line,
    }
}

/// Describes the gaps found in a log.
fn lacks(path: &Path, read: &LogRead) -> impl Iterator<Item = String> {
    let path = path.display();
    let gap = read.gap.map(|(before, next)| {
        format!("{path} continues with 0x{:x} after 0x{:x}", next.0, before.0)
    });
    let cut = read.cut_at.map(|at| {
        format!("{path} ends in the middle of the record at byte {at}: it was not copied whole")
    });
    gap.into_iter().chain(cut)
}

fn list(directory: &Path) -> Result<Files, Failure> {
    let entries = std::fs::read_dir(directory).map_err(|error| unreadable(directory, error))?;
    Ok(choose(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok())))
}

fn unreadable(path: &Path, error: io::Error) -> Failure {
    let cause = format!("{}: {error}", path.display());
    Failure::new(Kind::Data, WHAT, cause, "give ZooKeeper's dataDir with --from")
}

/// Loads the newest intact snapshot, and reports any damaged snapshots. Falling back to an older
/// snapshot works because the logs can be replayed on top of it.
fn newest_snapshot(
    directory: &Path,
    files: &Files,
    top: &str,
    report: &mut Report,
) -> Result<(Zxid, ImportedTree), Failure> {
    let mut cause = format!("{} holds no snapshot", directory.display());
    for (zxid, name) in &files.snapshots {
        let path = directory.join(name);
        let file = std::fs::read(&path).map_err(|error| unreadable(&path, error))?;
        let content = decompressed(name, file).map_err(|error| error.to_string());
        match content
            .and_then(|bytes| read_subtree(*zxid, &bytes, top).map_err(|bad| bad.to_string()))
        {
            Ok(tree) => {
                report.lines.push(format!("read      {name}: {} znodes", tree.znodes.len()));
                return Ok((*zxid, tree));
            }
            Err(bad) => {
                cause = format!("{}, {bad}", path.display());
                report
                    .lines
                    .push(format!("damaged   {name}, {bad}: the snapshot before it is used"));
            }
        }
    }
    let help =
        "give ZooKeeper's dataDir with --from; another server of the ensemble has the same files";
    Err(Failure::new(Kind::BadInput, WHAT, cause, help))
}

/// Decompresses a snapshot. The file name determines the compression format.
fn decompressed(name: &str, file: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    match name.rsplit('.').next() {
        Some("gz") => {
            flate2::read::MultiGzDecoder::new(&file[..]).read_to_end(&mut content)?;
            Ok(content)
        }
        Some("snappy") => decode_snappy(&file),
        _ => Ok(file),
    }
}

/// Decodes the snappy-java stream format, which consists of a 16-byte header followed by
/// length-prefixed blocks.
fn decode_snappy(mut stream: &[u8]) -> io::Result<Vec<u8>> {
    const HEADER_BYTES: usize = 16;
    let bad = || io::Error::new(io::ErrorKind::InvalidData, "not a snappy stream");
    if !stream.starts_with(b"\x82SNAPPY\0") {
        return Err(bad());
    }
    stream = stream.get(HEADER_BYTES..).ok_or_else(bad)?;
    let mut content = Vec::new();
    while let Some((length, rest)) = stream.split_first_chunk() {
        let block = rest.get(..u32::from_be_bytes(*length) as usize).ok_or_else(bad)?;
        content.extend(snap::raw::Decoder::new().decompress_vec(block).map_err(io::Error::other)?);
        stream = &rest[block.len()..];
    }
    if stream.is_empty() { Ok(content) } else { Err(bad()) }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Both of ZooKeeper's compression formats decode to the same content, and a truncated stream
    /// is rejected.
    #[test]
    fn compressed_snapshots_are_read() {
        let content = b"ZKSN and so on ".repeat(5_000);
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(&content).unwrap();
        let packed = encoder.finish().unwrap();
        let mut stream = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
        for block in content.chunks(32 << 10) {
            let block = snap::raw::Encoder::new().compress_vec(block).unwrap();
            stream.extend((block.len() as u32).to_be_bytes());
            stream.extend(block);
        }
        assert!(decompressed("snapshot.1.gz", packed.clone()).unwrap() == content);
        assert!(decompressed("snapshot.2.snappy", stream.clone()).unwrap() == content);
        let cut = |bytes: &[u8]| bytes[..bytes.len() - 9].to_vec();
        assert!(decompressed("snapshot.1.gz", cut(&packed)).is_err());
        assert!(decompressed("snapshot.2.snappy", cut(&stream)).is_err());
    }

    #[test]
    fn a_log_that_ends_before_the_snapshot_is_detected() {
        let ends = |log: Option<i64>, snapshot| ends_before(log.map(Zxid), Zxid(snapshot));
        assert!(ends(None, 0) && ends(None, 7) && ends(Some(6), 7));
        assert!(!ends(Some(7), 7) && !ends(Some(9), 7));
        assert!(!ends(Some(7), 0x1_0000_0000), "a snapshot that a new leader took at once");
    }
}
