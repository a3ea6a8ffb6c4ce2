//! Unpacks zip and jar files with stored or deflated entries. ZIP64, encryption and symbolic links are refused.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Component, Path};

/// The fixed sizes of the end record, a central directory entry and a local file header.
const END_BYTES: u64 = 22;
const ENTRY_BYTES: u64 = 46;
const HEADER_BYTES: u64 = 30;

pub(crate) fn unpack(archive: &File, folder: &Path) -> io::Result<()> {
    let (count, mut offset) = central_directory(archive)?;
    fs::create_dir(folder)?;
    for _ in 0..count {
        let entry = Entry::read(archive, &mut offset)?;
        let name = Path::new(OsStr::from_bytes(&entry.name));
        if !name.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(invalid("an entry lies outside the archive's folder"));
        }
        if entry.name.ends_with(b"/") {
            fs::create_dir_all(folder.join(name))?;
        } else {
            entry.extract(archive, &folder.join(name))?;
        }
    }
    Ok(())
}

/// Returns the number of entries in the central directory, and the directory's offset.
fn central_directory(archive: &File) -> io::Result<(u64, u64)> {
    let length = archive.metadata()?.len();
    // Search backwards for the end record, because an archive comment may follow it.
    let tail_bytes = length.min(END_BYTES + 0xffff);
    let tail = read(archive, length - tail_bytes, tail_bytes)?;
    let end = tail.windows(END_BYTES as usize).rfind(|end| end.starts_with(b"PK\x05\x06"));
    let end = end.ok_or_else(|| invalid("it is truncated"))?;
    match (number(&end[10..12]), number(&end[16..20])) {
        (0xffff, _) | (_, 0xffff_ffff) => Err(invalid("it uses ZIP64: use tar instead")),
        directory => Ok(directory),
    }
}

struct Entry {
    name: Vec<u8>,
    method: u64,
    checksum: u64,
    stored_bytes: u64,
    header_offset: u64,
}

impl Entry {
    fn read(archive: &File, offset: &mut u64) -> io::Result<Self> {
        let fixed = read(archive, *offset, ENTRY_BYTES)?;
        let (is_encrypted, is_link) = (fixed[8] & 1 == 1, fixed[41] >> 4 == 0xa);
        if !fixed.starts_with(b"PK\x01\x02") {
            return Err(invalid("its directory is damaged"));
        } else if is_encrypted || is_link {
            return Err(invalid("an entry is encrypted or a symbolic link: use tar instead"));
        }
        let [name_bytes, extra_bytes, comment_bytes] =
            [28, 30, 32].map(|at| number(&fixed[at..at + 2]));
        let name = read(archive, *offset + ENTRY_BYTES, name_bytes)?;
        *offset += ENTRY_BYTES + name_bytes + extra_bytes + comment_bytes;
        let [checksum, stored_bytes, header_offset] =
            [16, 20, 42].map(|at| number(&fixed[at..at + 4]));
        Ok(Self { name, method: number(&fixed[10..12]), checksum, stored_bytes, header_offset })
    }

    fn extract(&self, mut archive: &File, path: &Path) -> io::Result<()> {
        let header = read(archive, self.header_offset, HEADER_BYTES)?;
        let name_and_extra = number(&header[26..28]) + number(&header[28..30]);
        archive.seek(SeekFrom::Start(self.header_offset + HEADER_BYTES + name_and_extra))?;
        let stored = archive.take(self.stored_bytes);
        let mut data = flate2::CrcReader::<Box<dyn Read>>::new(match self.method {
            0 => Box::new(stored),
            8 => Box::new(flate2::read::DeflateDecoder::new(stored)),
            _ => return Err(invalid("an entry uses a compression other than deflate")),
        });
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        io::copy(
            &mut data,
            &mut File::options().write(true).create(true).truncate(true).mode(0o755).open(path)?,
        )?;
        if u64::from(data.crc().sum()) == self.checksum {
            Ok(())
        } else {
            Err(invalid("an entry fails its checksum"))
        }
    }
}

fn read(archive: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    archive.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

fn number(little_endian: &[u8]) -> u64 {
    crate::record::first_word(little_endian)
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}
