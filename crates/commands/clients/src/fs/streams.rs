//! The subcommands that stream file contents to stdout or from stdin: `cat`, `tail` and `append`.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use quorate_cli::failure::print_message;
use quorate_cli::terminal::Progress;
use quorate_client::files::{APPEND_BYTES_MAX, Error, Files, Reader, Result, Status};

use super::session::{at, invalid};

const PIECE_BYTES: usize = 256 << 10;
const POLL: Duration = Duration::from_millis(100);

/// Whether the reader of stdout has exited, as happens with `| head`.
pub(crate) fn is_broken_pipe(error: &Error) -> bool {
    matches!(error, Error::Local(cause) if cause.kind() == ErrorKind::BrokenPipe)
}

/// Copies a stream in large blocks, and returns the number of bytes copied.
pub(super) fn pump(
    from: &mut dyn Read,
    to: &mut dyn Write,
    progress: &Progress,
) -> io::Result<u64> {
    let mut buffer = vec![0; PIECE_BYTES];
    let mut length = 0;
    while let count @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..count])?;
        progress.advance(count);
        length += count as u64;
    }
    Ok(length)
}

/// Copies a stream to stdout, without line buffering.
pub(crate) fn print(from: &mut dyn Read) -> Result<u64> {
    let mut stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    Ok(pump(from, &mut stdout, &Progress::default())?)
}

/// Opens a file for reading from `offset` up to the length recorded in `file`.
pub(crate) fn open(files: &Files, file: &Status, offset: u64) -> Result<Reader> {
    if file.is_directory {
        return Err(invalid(&file.path, "Is a directory"));
    }
    files.open_same(file, offset..file.length)
}

pub(super) fn print_records(files: &Files, file: &Status) -> Result<()> {
    let mut records = files.records(&file.path, 0..file.length)?.peekable();
    if file.length > 0 && records.peek().is_none() {
        return Err(invalid(&file.path, "Has no framed records; read it without --records"));
    }
    let mut stdout = BufWriter::with_capacity(PIECE_BYTES, io::stdout().lock());
    for record in records {
        stdout.write_all(&record?.data)?;
        stdout.write_all(b"\n")?;
    }
    Ok(stdout.flush()?)
}

/// Returns the offset at which the last `lines` lines of a file begin.
pub(super) fn start_of_last(files: &Files, file: &Status, mut lines: usize) -> Result<u64> {
    if lines == 0 {
        return Ok(file.length);
    }
    // Skip the last byte, because a trailing newline does not start another line.
    let mut end = file.length.saturating_sub(1);
    while end > 0 {
        let start = end.saturating_sub(PIECE_BYTES as u64);
        let mut piece = Vec::new();
        files.open_same(file, start..end)?.read_to_end(&mut piece)?;
        for (at, _) in piece.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            lines -= 1;
            if lines == 0 {
                return Ok(start + at as u64 + 1);
            }
        }
        end = start;
    }
    Ok(0)
}

/// Prints a file from an offset. With `follow`, keeps printing new data even if the file is
/// rotated.
pub(crate) fn tail(files: &Files, mut file: Status, mut offset: u64, follow: bool) -> Result<()> {
    offset += print(&mut open(files, &file, offset)?)?;
    if !follow {
        return Ok(());
    }
    loop {
        std::thread::sleep(POLL);
        let Some(now) = files.find(&file.path)? else { continue };
        if now.id != file.id || now.length < offset {
            print_message(&format!(
                "{} was replaced or truncated; following it from the start",
                now.path
            ));
            offset = 0;
        }
        file = now;
        if file.length > offset {
            match open(files, &file, offset).and_then(|mut reader| print(&mut reader)) {
                Err(error) if error.is_not_found() => {}
                printed => offset += printed?,
            }
        }
    }
}

/// Appends a local file atomically, and returns its length.
pub(crate) fn append_file(files: &Files, from: &str, path: &str) -> Result<u64> {
    let mut file = File::open(from).map_err(at(from))?;
    let found = file.metadata()?;
    if !found.is_file() {
        return Err(invalid(from, "Is not a regular file"));
    }
    files.create_if_missing(path)?;
    files.append_from(path, &mut file).map(|()| found.len())
}

/// Appends data from stdin as it arrives, and returns the number of bytes appended. A line is split
/// only if it is too large for a single append.
pub(crate) fn append_lines(files: &Files, path: &str) -> Result<u64> {
    files.create_if_missing(path)?;
    read_lines(&mut io::stdin(), &mut |lines| files.append_record(path, lines).map(drop))
}

/// Appends each line of stdin as a framed record, without its line ending.
pub(super) fn append_records(files: &Files, path: &str) -> Result<u64> {
    let mut writer = files.record_writer(path)?;
    read_lines(&mut io::stdin(), &mut |lines| {
        for line in lines.strip_suffix(b"\n").unwrap_or(lines).split(|&byte| byte == b'\n') {
            writer.push(line.strip_suffix(b"\r").unwrap_or(line))?;
        }
        writer.flush()
    })
}

/// After each read, passes all complete lines to `take`. Lines from a slow source are therefore
/// delivered promptly, while lines from a fast source are batched.
fn read_lines(from: &mut dyn Read, take: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<u64> {
    let mut buffer = vec![0; APPEND_BYTES_MAX];
    let mut held = 0;
    let mut length = 0;
    loop {
        let count = from.read(&mut buffer[held..])?;
        let filled = held + count;
        let complete = match buffer[held..filled].iter().rposition(|&byte| byte == b'\n') {
            Some(at) => held + at + 1,
            None if count == 0 || filled == buffer.len() => filled,
            None => 0,
        };
        if complete > 0 {
            take(&buffer[..complete])?;
            buffer.copy_within(complete..filled, 0);
        }
        held = filled - complete;
        length += count as u64;
        if count == 0 {
            return Ok(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_arrives_in_pieces_is_passed_on_whole() {
        let mut source = b"a\nb".chain(&b"c"[..]).chain(&b"\nd\ne"[..]);
        let mut batches = Vec::new();
        let length = read_lines(&mut source, &mut |lines| {
            batches.push(String::from_utf8_lossy(lines).into_owned());
            Ok(())
        });
        assert_eq!(length.unwrap(), 8);
        assert_eq!(batches, ["a\n", "bc\nd\n", "e"]);
    }
}
