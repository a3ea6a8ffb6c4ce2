//! Reads the text files that users write: configurations, secrets, scripts and histories.
//!
//! A byte order mark is not part of the text. It may announce UTF-16, which Windows tools write.
//! A file above the size limit is refused before it is read, with [`ErrorKind::FileTooLarge`].
//! A pipe has no size, and is read up to the limit.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

/// The limit for configurations, secrets and certificates.
pub const BYTES_MAX: u64 = 16 << 20;

/// Reads a text file of up to [`BYTES_MAX`]. Other content is [`ErrorKind::InvalidData`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_at_most(path, BYTES_MAX)
}

/// Like [`read`], with another limit.
pub fn read_at_most(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<String> {
    decode(bounded(File::open(path)?, bytes_max)?)
}

/// Like [`read_at_most`], for formats that allow other encodings than UTF-8: it returns any bytes.
pub fn read_bytes(file: File, bytes_max: u64) -> io::Result<Vec<u8>> {
    without_mark(bounded(file, bytes_max)?)
}

/// Reads a key that other nodes hold too. Its bytes are returned unchanged, even if they look like a byte
/// order mark.
pub fn read_key(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    bounded(File::open(path)?, BYTES_MAX)
}

/// Returns the text of a file's content.
pub fn decode(content: Vec<u8>) -> io::Result<String> {
    // UTF-16 without a byte order mark is often valid UTF-8, but contains NUL bytes, so reject those.
    let text = String::from_utf8(without_mark(content)?).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(not_text)
}

fn not_text() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "it is not UTF-8 text")
}

fn bounded(file: File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let check = |size: u64| match size > bytes_max {
        true => Err(too_large(bytes_max)),
        false => Ok(()),
    };
    let size = file.metadata()?.len();
    check(size)?;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(size as usize)?;
    check(file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64)?;
    Ok(bytes)
}

fn too_large(bytes_max: u64) -> io::Error {
    let limit = match bytes_max {
        0..0x10_0000 => format!("{bytes_max} bytes"),
        _ => format!("{} MiB", bytes_max >> 20),
    };
    io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {limit}"))
}

/// Removes the byte order mark, and converts UTF-16 to UTF-8. There may be several marks, if a tool has
/// prepended its own.
fn without_mark(mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    if let Some((encoding, _)) = Encoding::for_bom(&bytes)
        && encoding != UTF_8
    {
        let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes);
        bytes = text.ok_or_else(not_text)?.into_owned().into_bytes();
    }
    let mark = "\u{feff}".as_bytes();
    let marks = bytes.chunks(mark.len()).take_while(|it| *it == mark).count();
    bytes.drain(..marks * mark.len());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let units = || "\u{feff}a é\n".encode_utf16();
        for content in [
            "a é\n".into(),
            "\u{feff}a é\n".into(),
            "\u{feff}\u{feff}a é\n".into(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(decode(content).unwrap(), "a é\n");
        }
        for content in [&b"a\0b\0"[..], b"a \xe9", b"\xff\xfea"] {
            assert_eq!(decode(content.into()).unwrap_err().kind(), ErrorKind::InvalidData);
        }
    }

    #[test]
    fn the_limit_holds_for_files_and_streams_and_a_key_keeps_its_bytes() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("text");
        std::fs::write(&path, "\u{feff}a").unwrap();
        assert_eq!(read_at_most(&path, 4).unwrap(), "a");
        assert_eq!(read_key(&path).unwrap(), "\u{feff}a".as_bytes());
        assert_eq!(read_at_most(&path, 3).unwrap_err().to_string(), "it is larger than 3 bytes");

        // Reading this file up to its limit would exhaust the memory.
        File::create(&path).and_then(|file| file.set_len((1 << 40) + 1)).unwrap();
        let refusal = read_at_most(&path, 1 << 40).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::FileTooLarge);
        assert_eq!(read("/dev/zero").unwrap_err().to_string(), "it is larger than 16 MiB");
    }
}
