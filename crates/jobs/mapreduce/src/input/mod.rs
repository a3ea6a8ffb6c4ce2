//! Reads the records of a split. If the job's input has no keys, the whole record is the value and
//! the key is empty.
//!
//! ```text
//! file -> decompress -> refuse what is not text -> convert to UTF-8 -> lines, rows or framed records
//! ```

mod csv;
pub(crate) mod encoding;
pub(crate) mod formats;
mod rows;
mod scanner;
mod split;
mod text;

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

pub(crate) use scanner::Scanner;
pub(crate) use split::{Split, stored_at};

use crate::context::{Context, Progress};
use crate::definition::{Csv, Options};
use crate::error::{Error, IoContext, Result};
use crate::fields::cut;
use crate::job::{Format, Job};
use crate::record::{Source, each};
use crate::storage::{Entry, Reader, Records, Storage};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

pub(crate) fn open<'a>(context: &'a Context<'a>, split: &Split) -> Result<Box<dyn Source + 'a>> {
    context.progress.begin(split.length());
    context.set_line(0);
    let job = context.job;
    let path = split.path.clone();
    let is_first = split.range.start == 0;
    let (mut file, range) = open_bytes(context, split).doing("read", &path)?;
    if job.format == Format::Records {
        return Ok(Box::new(Framed::new(context, path, file, range)?));
    }
    if is_first {
        file = as_text(context.options, &path, file)?;
    }
    Ok(match &context.options.csv {
        Some(settings) => Box::new(csv::Table::new(context, settings, path, file)?),
        None => Box::new(text::Text::new(context, path, file, range, !is_first)?),
    })
}

/// Counts the records of a file that precede a split.
pub(crate) fn records_before(context: &Context<'_>, split: &Split) -> Result<u64> {
    let quiet = context.quiet();
    if split.range.start > 0 {
        let before = Split { path: split.path.clone(), range: 0..split.range.start };
        each(&mut *open(&quiet, &before)?, |_, _| Ok(()))?;
    }
    Ok(quiet.line())
}

/// The names of the columns that a job reads from a table. A file without rows has none.
pub(crate) fn column_names(
    options: &Options,
    settings: &Csv,
    storage: &dyn Storage,
    Entry { path, length, .. }: &Entry,
) -> Result<Vec<String>> {
    if *length == 0 {
        return Ok(Vec::new());
    }
    let mut file = storage.open(path, 0..*length).doing("read", path)?;
    if let Some(codec) = options.codec(path) {
        file = codec.reader(file).doing("read", path)?;
    }
    let file = as_text(options, path, file)?;
    csv::column_names(settings, options.is_header_assumed, path.clone(), file)
}

/// Opens and decompresses a split. Returns the reader's position and the end of the split.
fn open_bytes(
    context: &Context<'_>,
    Split { path, range }: &Split,
) -> io::Result<(Reader, Range<u64>)> {
    let job = context.job;
    let options = context.options;
    // Start one delimiter early to find out whether the split begins at the start of a record.
    let delimiter = options.record_delimiter.as_ref().map_or(1, String::len) as u64;
    let start =
        range.start.saturating_sub(if job.format == Format::Records { 0 } else { delimiter });
    let file = context.host.storage.open(&stored_at(job, path), start..range.end)?;
    let mut file: Reader = Box::new(Metered { file, progress: context.progress.clone() });
    if let Some(codec) = options.codec(path) {
        file = codec.reader(file)?;
    }
    Ok((file, start..if options.can_split(path) { range.end } else { u64::MAX }))
}

/// Refuses a file that is not text, and converts it to UTF-8 if its encoding is known.
fn as_text(options: &Options, path: &str, file: Reader) -> Result<Reader> {
    let (head, file) = peek(file, formats::HEAD_BYTES).doing("read", path)?;
    let has_utf16_mark = matches!(head[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
        && !head.starts_with(b"\xff\xfe\0\0");
    // Detect UTF-16 only for tables. They are never split, so a single reader sees the byte order mark and
    // converts the whole file.
    let marked = (has_utf16_mark && options.csv.is_some()).then_some("utf-16");
    let label = options.encoding.as_deref().or(marked);
    let problem = formats::binary_format(&head)
        .or_else(|| if label.is_none() { formats::other_data(&head) } else { None });
    match (problem, label) {
        (Some(problem), _) => Err(Error::BadData(format!("{path} {problem}"))),
        (None, Some(label)) => Ok(Box::new(encoding::Converted::new(file, encoding::find(label)?))),
        (None, None) => Ok(file),
    }
}

/// Returns the first bytes of a file, and a reader that still starts with them.
pub(crate) fn peek(mut file: Reader, bytes: usize) -> io::Result<(Vec<u8>, Reader)> {
    let mut head = Vec::with_capacity(bytes);
    file.by_ref().take(bytes as u64).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(io::Cursor::new(head).chain(file))))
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

struct Framed<'a> {
    context: &'a Context<'a>,
    path: String,
    records: Records,
    current: Vec<u8>,
}

impl<'a> Framed<'a> {
    fn new(
        context: &'a Context<'a>,
        path: String,
        file: Reader,
        range: Range<u64>,
    ) -> Result<Self> {
        let (head, file) = peek(file, formats::HEAD_BYTES).doing("read", &path)?;
        // The reader skips whatever is not a frame, so a text file would give no records.
        let has_frame = memchr::memmem::find(&head, b"\xf5\x01").is_some();
        if range.start == 0 && !has_frame && head.iter().any(|byte| *byte != 0) {
            return Err(Error::BadData(format!(
                "{path} does not start with a framed record: use `--format text`"
            )));
        }
        let records = context.host.storage.records(file, range).doing("read", &path)?;
        Ok(Self { context, path, records, current: Vec::new() })
    }
}

impl Source for Framed<'_> {
    fn advance(&mut self) -> Result<bool> {
        let Some(record) = self.records.next() else { return Ok(false) };
        self.context.set_line(self.context.line() + 1);
        self.current = record.doing("read", &self.path)?;
        Ok(true)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        keyed(self.context.job, &self.current).unwrap_or((&[], &self.current))
    }
}

fn keyed<'a>(job: &Job, record: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    job.key_separator.as_ref().map(|separator| cut(record, separator, 1))
}
