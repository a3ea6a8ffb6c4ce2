//! Reads the records of a split. If the job's input has no keys, the whole record is the value and
//! the key is empty.

mod scanner;
mod split;

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

pub(crate) use scanner::Scanner;
pub(crate) use split::{Split, stored_at};

use crate::context::{Context, Progress};
use crate::error::{Error, IoContext, Result};
use crate::fields::cut;
use crate::job::{Compression, Format, Job};
use crate::record::Source;
use crate::storage::{Reader, Records};

pub(crate) fn open<'a>(context: &Context<'a>, split: &Split) -> Result<Box<dyn Source + 'a>> {
    context.progress.begin(split.length());
    open_format(context, split.clone()).doing("read", &split.path)
}

fn open_format<'a>(
    context: &Context<'a>,
    Split { path, range }: Split,
) -> io::Result<Box<dyn Source + 'a>> {
    let (job, storage) = (context.job, context.host.storage);
    // Start one byte early to find out whether the split begins at the start of a line.
    let start = range.start.saturating_sub((job.format != Format::Records).into());
    let file = storage.open(&stored_at(job, &path), start..range.end)?;
    let file: Reader = Box::new(Metered { file, progress: context.progress.clone() });
    let (file, end) = match Compression::of(&path) {
        Some(compression) => (compression.reader(file), u64::MAX),
        None => (file, range.end),
    };
    if job.format == Format::Records {
        let records = storage.records(file, start..end)?;
        return Ok(Box::new(Framed { job, path, records, current: Vec::new() }));
    }
    let mut scanner = Scanner::new(file);
    if range.start > 0 {
        scanner.line()?;
    }
    Ok(Box::new(Text { job, path, scanner, range: start..end, line: 0..0, offset: String::new() }))
}

pub(crate) struct Metered {
    pub(crate) file: Reader,
    pub(crate) progress: Arc<Progress>,
}

impl Read for Metered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).inspect(|count| self.progress.add(*count))
    }
}

struct Text<'a> {
    job: &'a Job,
    path: String,
    scanner: Scanner<'static>,
    range: Range<u64>,
    line: Range<usize>,
    /// The line's offset, for formats that use it as the key.
    offset: String,
}

impl Text<'_> {
    /// Strips any byte order mark, and rejects file formats that cannot be read as text.
    fn check_first_line(&mut self) -> Result<()> {
        let problem = match self.scanner.bytes()[self.line.clone()] {
            [0xef, 0xbb, 0xbf, ..] => {
                self.line.start += 3;
                return Ok(());
            }
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "is UTF-16 text: convert it to UTF-8",
            [0xf5, 0x01, ..] => "holds framed records: use `--format records`",
            [0x1f, 0x8b, 0x08, ..] => "is compressed with gzip: add .gz to its name",
            [0x28, 0xb5, 0x2f, 0xfd, ..]
            | [0xfd, b'7', b'z', b'X', b'Z', ..]
            | [b'P', b'K', 3, 4, ..] => {
                "is compressed with zstd, xz or zip: unpack it, or use gzip or bzip2"
            }
            _ => return Ok(()),
        };
        Err(Error::BadData(format!("{} {problem}", self.path)))
    }
}

impl Source for Text<'_> {
    fn advance(&mut self) -> Result<bool> {
        let offset = self.range.start + self.scanner.position();
        if offset >= self.range.end {
            return Ok(false);
        }
        let Some(line) = self.scanner.line().doing("read", &self.path)? else { return Ok(false) };
        self.line = line;
        if offset == 0 {
            self.check_first_line()?;
        }
        if let Format::NLines(_) = self.job.format {
            self.offset = offset.to_string();
        }
        Ok(true)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        let line = &self.scanner.bytes()[self.line.clone()];
        keyed(self.job, line).unwrap_or((self.offset.as_bytes(), line))
    }
}

struct Framed<'a> {
    job: &'a Job,
    path: String,
    records: Records,
    current: Vec<u8>,
}

impl Source for Framed<'_> {
    fn advance(&mut self) -> Result<bool> {
        let Some(record) = self.records.next() else { return Ok(false) };
        self.current = record.doing("read", &self.path)?;
        Ok(true)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        keyed(self.job, &self.current).unwrap_or((&[], &self.current))
    }
}

fn keyed<'a>(job: &Job, record: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    job.key_separator.as_ref().map(|separator| cut(record, separator, 1))
}
