//! Splits CSV text into rows and cells (RFC 4180), and finds its delimiter.

use csv_core::{ReadRecordResult, Reader, ReaderBuilder};

use super::Scanner;
use crate::definition::{Csv, Quoting};
use crate::error::{Error, IoContext, Result};
use crate::record::RECORD_BYTES_MAX;

const DELIMITERS: [u8; 4] = *b"\t;,|";
const QUOTING_HELP: &str =
    "pass `--quoting none` if quotes are text, or `--quoting csv` if they enclose cells";
const COLUMNS_MAX: usize = 1 << 16;

pub(super) struct Rows {
    pub(super) path: String,
    scanner: Scanner<'static>,
    /// `None` until the delimiter is known.
    parser: Option<Reader>,
    pub(super) delimiter: u8,
    quoting: Option<Quoting>,
    /// The number of lines that have been read.
    lines: u64,
    /// The line on which the current row starts.
    pub(super) first_line: u64,
    /// The cells of the current row, one after the other, and the end of each.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    width: usize,
}

impl Rows {
    pub(super) fn new(path: String, scanner: Scanner<'static>, settings: &Csv) -> Result<Self> {
        let bytes = Vec::new();
        let ends = Vec::new();
        let mut rows = Self {
            path,
            scanner,
            parser: None,
            delimiter: b',',
            quoting: settings.quoting,
            lines: 0,
            first_line: 0,
            bytes,
            ends,
            width: 0,
        };
        if let Some(delimiter) = settings.delimiter {
            rows.set_delimiter(delimiter);
        }
        while rows.lines < settings.skipped_lines
            && rows.scanner.line().doing("read", &rows.path)?.is_some()
        {
            rows.lines += 1;
        }
        Ok(rows)
    }

    fn set_delimiter(&mut self, delimiter: u8) {
        let has_quotes = self.quoting != Some(Quoting::None);
        self.parser = Some(ReaderBuilder::new().delimiter(delimiter).quoting(has_quotes).build());
        self.delimiter = delimiter;
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    pub(super) fn cell(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.width).map(|at| self.cell(at))
    }

    pub(super) fn error(&self, problem: &str) -> Error {
        Error::BadData(format!("line {} of {} {problem}", self.first_line, self.path))
    }

    /// Moves to the next row that is not blank. Returns `false` at the end.
    pub(super) fn advance(&mut self) -> Result<bool> {
        // DOS programs end a file with ^Z.
        let is_blank = |cell: &[u8]| matches!(cell.trim_ascii(), b"" | b"\x1a");
        while self.read_row()? {
            if !self.cells().all(is_blank) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the parser one line at a time, so a line end inside a cell is always LF.
    fn read_row(&mut self) -> Result<bool> {
        let mut length = 0;
        let mut is_open = false;
        // The fewest cells that a line of this row has if its quotes are text.
        let mut narrowest = usize::MAX;
        self.width = 0;
        while let Some(mut range) = self.scanner.line().doing("read", &self.path)? {
            self.lines += 1;
            if !is_open {
                self.first_line = self.lines;
                if self.scanner.bytes()[range.clone()].starts_with(super::BYTE_ORDER_MARK) {
                    range.start += super::BYTE_ORDER_MARK.len();
                }
                if !self.starts_row(range.clone())? {
                    continue;
                }
            }
            let line = &self.scanner.bytes()[range];
            let spans_lines = is_open;
            if self.quoting.is_none() && (spans_lines || memchr::memchr(b'"', line).is_some()) {
                if has_text_after_quote(line, self.delimiter, spans_lines) {
                    return Err(
                        self.error(&format!("has text after a closing quote: {QUOTING_HELP}"))
                    );
                }
                if self.delimiter == b'\t' && !line.trim_ascii().is_empty() {
                    narrowest = narrowest.min(1 + memchr::memchr_iter(b'\t', line).count());
                }
            }
            let parser = self.parser.as_mut().expect("a row has started");
            self.bytes.resize(self.bytes.len().max(length + line.len() + 2), 0);
            self.ends
                .resize(self.ends.len().max((self.width + line.len() + 2).min(COLUMNS_MAX)), 0);
            // An empty input would tell the parser that the file has ended.
            for piece in [line, b"\n"].into_iter().filter(|piece| !piece.is_empty()) {
                let (result, _, written, ended) = parser.read_record(
                    piece,
                    &mut self.bytes[length..],
                    &mut self.ends[self.width..],
                );
                length += written;
                self.width += ended;
                match result {
                    // Many TSV files have no quoting, so a `"` may be plain text. Refuse a quoted cell that
                    // spans lines if each of those lines could be a row.
                    ReadRecordResult::Record
                        if spans_lines && (self.width..usize::MAX).contains(&narrowest) =>
                    {
                        let problem = format!(
                            "opens a quote around lines that could be rows: {QUOTING_HELP}"
                        );
                        return Err(self.error(&problem));
                    }
                    ReadRecordResult::Record => return Ok(true),
                    ReadRecordResult::InputEmpty => is_open = true,
                    _ => return Err(self.error(&format!("has more than {COLUMNS_MAX} cells"))),
                }
            }
            if length > RECORD_BYTES_MAX {
                break;
            }
        }
        let problem = "opens a quote that is not closed: pass `--quoting none` if quotes are text";
        if is_open { Err(self.error(problem)) } else { Ok(false) }
    }

    /// Whether a line is the start of a row. Chooses the delimiter if it is not known yet.
    fn starts_row(&mut self, range: std::ops::Range<usize>) -> Result<bool> {
        let line = &self.scanner.bytes()[range];
        match *line {
            _ if line.trim_ascii().is_empty() => return Ok(false),
            // Excel names the delimiter in this way.
            [b's', b'e', b'p', b'=', delimiter] if self.lines == 1 => {
                self.set_delimiter(delimiter);
                return Ok(false);
            }
            _ if self.parser.is_some() => {}
            _ => {
                let problem = "has several possible delimiters equally often: pass --delimiter";
                self.set_delimiter(detect(line).ok_or_else(|| self.error(problem))?);
            }
        }
        Ok(true)
    }
}

/// Whether a cell goes on after its closing quote, as in `"Weird Al" sings`. The parser would drop
/// those quotes.
fn has_text_after_quote(mut rest: &[u8], delimiter: u8, mut is_quoted: bool) -> bool {
    loop {
        if !is_quoted && let Some(inside) = rest.strip_prefix(b"\"") {
            rest = inside;
            is_quoted = true;
        }
        if is_quoted {
            let Some(quote) = memchr::memchr(b'"', rest) else { return false };
            rest = &rest[quote + 1..];
            if let Some(inside) = rest.strip_prefix(b"\"") {
                rest = inside;
                continue;
            }
        }
        let end = memchr::memchr(delimiter, rest);
        if is_quoted && !matches!(rest[..end.unwrap_or(rest.len())].trim_ascii(), b"" | b"\x1a") {
            return true;
        }
        let Some(end) = end else { return false };
        rest = &rest[end + 1..];
        is_quoted = false;
    }
}

/// The most frequent delimiter outside quotes, or `None` if two are equally frequent.
fn detect(line: &[u8]) -> Option<u8> {
    let unquoted = || line.split(|byte| *byte == b'"').step_by(2).flatten();
    let mut counts = DELIMITERS.map(|it| (unquoted().filter(|byte| **byte == it).count(), it));
    counts.sort_unstable();
    match counts {
        [.., (0, _)] => Some(b','),
        [.., (second, _), (most, delimiter)] => (most > second).then_some(delimiter),
    }
}
