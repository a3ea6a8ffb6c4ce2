//! Unpacks zip and jar files with stored or deflated entries. Encryption and symbolic links are refused.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path};

use rawzip::{CompressionMethod, ZipArchive, ZipFileHeaderRecord};

use crate::context::Progress;

/// Enough for the longest name, extra field and comment of an entry.
const BUFFER_BYTES: usize = 256 << 10;

pub(crate) fn unpack(archive: File, folder: &Path, progress: &Progress) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let archive = ZipArchive::from_file(archive, &mut buffer).map_err(damaged)?;
    fs::create_dir(folder)?;
    let mut entries = archive.entries(&mut buffer);
    while let Some(entry) = entries.next_entry().map_err(damaged)? {
        progress.touch();
        // The upper bits of the attributes are the file type on Unix.
        if entry.flags().is_encrypted() || entry.external_attributes() >> 28 == 0xa {
            return Err(invalid("an entry is encrypted or a symbolic link: use tar instead"));
        }
        let name = Path::new(OsStr::from_bytes(entry.file_path().as_bytes()));
        if !name.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(invalid("an entry lies outside the archive's folder"));
        }
        if entry.is_dir() {
            fs::create_dir_all(folder.join(name))?;
        } else {
            let stored = archive.get_entry(entry.wayfinder()).map_err(damaged)?;
            extract(&entry, stored.reader(), &folder.join(name))?;
        }
    }
    Ok(())
}

fn extract(entry: &ZipFileHeaderRecord<'_>, stored: impl Read, path: &Path) -> io::Result<()> {
    let mut data = flate2::CrcReader::<Box<dyn Read>>::new(match entry.compression_method() {
        CompressionMethod::STORE => Box::new(stored),
        CompressionMethod::DEFLATE => Box::new(flate2::read::DeflateDecoder::new(stored)),
        _ => return Err(invalid("an entry uses a compression other than deflate")),
    });
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o755).open(path)?;
    io::copy(&mut data, &mut file)?;
    let is_intact = data.crc().sum() == entry.crc32();
    if is_intact { Ok(()) } else { Err(invalid("an entry fails its checksum")) }
}

fn damaged(error: rawzip::Error) -> io::Error {
    match error.into_kind() {
        rawzip::ErrorKind::IO(error) => error,
        rawzip::ErrorKind::MissingEndOfCentralDirectory => invalid("it is truncated"),
        _ => invalid("its directory is damaged"),
    }
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}
