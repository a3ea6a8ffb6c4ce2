//! Reads a CSV file as records. Each row becomes one line of TAB-separated cells.
//!
//! A row that does not fit the header is an error, because its cells would end up in the wrong
//! columns.

use super::rows::Rows;
use super::{Scanner, keyed};
use crate::context::Context;
use crate::definition::Csv;
use crate::error::{Error, Result, excerpt};
use crate::job::{Builtin, Step};
use crate::record::Source;
use crate::storage::Reader;
use crate::warnings::{Utf8Check, Warning, report};

const TOTALS: [&str; 5] = ["total", "total:", "totals", "grand total", "sum"];

pub(super) struct Table<'a> {
    context: &'a Context<'a>,
    rows: Rows,
    /// The cells of the first row, and its line.
    first: Vec<Vec<u8>>,
    first_line: u64,
    has_header: bool,
    /// Whether `rows` is at a row that has not been passed on yet.
    is_pending: bool,
    /// Whether a space follows each delimiter, as people type it.
    is_spaced: bool,
    /// Whether the most recent row starts with a word such as "Total".
    is_total: bool,
    columns: Vec<usize>,
    utf8: Utf8Check<'a>,
    line: Vec<u8>,
}

impl<'a> Table<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        settings: &Csv,
        path: String,
        file: Reader,
    ) -> Result<Self> {
        let mut rows = Rows::new(path, Scanner::new(file), settings)?;
        let has_rows = rows.advance()?;
        let has_header = !settings.has_no_header;
        let mut first: Vec<_> = rows.cells().map(|cell| cell.trim_ascii().to_vec()).collect();
        let mut columns = Vec::new();
        if has_rows {
            if has_header {
                check_header(context, &rows, &first)?;
                drop_unused(&mut first);
            }
            columns = select(&rows, &first, settings)?;
        } else {
            first.clear();
        }
        Ok(Self {
            context,
            first_line: rows.first_line,
            is_spaced: rows.width() > 1 && rows.cells().skip(1).all(|cell| cell.starts_with(b" ")),
            is_pending: has_rows && !has_header,
            rows,
            first,
            has_header,
            is_total: false,
            columns,
            utf8: Utf8Check::new(context, false),
            line: Vec::new(),
        })
    }

    /// Whether the row repeats the header, as in files that were concatenated.
    fn is_header(&self) -> bool {
        self.has_header
            && self.first.len() > 1
            && self.rows.width() >= self.first.len()
            && self.rows.cells().zip(&self.first).all(|(cell, name)| cell.trim_ascii() == name)
    }

    /// Refuses the header of an appended file whose columns have another order.
    fn check_order(&self) -> Result<()> {
        let is_in_row = |name: &Vec<u8>| self.rows.cells().any(|cell| cell.trim_ascii() == name);
        if self.has_header && self.first.len() > 1 && self.first.iter().all(is_in_row) {
            return Err(self.rows.error(
                "is a header with the columns in another order: split the file there, or pass \
                 --no-header and --skip-lines if the row is data",
            ));
        }
        Ok(())
    }

    fn check_width(&self) -> Result<()> {
        let width = self.rows.width();
        let wanted = self.first.len();
        if width >= wanted
            && self.rows.cells().skip(wanted).all(|cell| cell.trim_ascii().is_empty())
        {
            return Ok(());
        }
        Err(self.rows.error(&format!(
            "has {width} cells, but line {} has {wanted} with the delimiter {:?}: correct the row, or pass \
             --delimiter, or --skip-lines if a title precedes the table",
            self.first_line,
            char::from(self.rows.delimiter),
        )))
    }

    fn join_cells(&mut self) {
        let wants_words = matches!(
            self.context.job.mapper,
            Step::Builtin(Builtin::Words(None) | Builtin::Postings)
        );
        self.line.clear();
        for &column in &self.columns {
            let cell = self.rows.cell(column);
            for &byte in if self.is_spaced { cell.trim_ascii() } else { cell } {
                match byte {
                    b'\t' | b'\n' if wants_words => self.line.push(b' '),
                    b'\t' => self.line.extend(b"\\t"),
                    b'\n' => self.line.extend(b"\\n"),
                    b'\\' if !wants_words => self.line.extend(b"\\\\"),
                    _ => self.line.push(byte),
                }
            }
            self.line.push(b'\t');
        }
        self.line.pop();
    }
}

impl Source for Table<'_> {
    fn advance(&mut self) -> Result<bool> {
        while std::mem::take(&mut self.is_pending)
            || (!self.first.is_empty() && self.rows.advance()?)
        {
            if !self.is_header() {
                self.check_width()?;
                self.check_order()?;
                self.join_cells();
                let label = self.rows.cell(0).trim_ascii();
                self.is_total =
                    TOTALS.iter().any(|word| label.eq_ignore_ascii_case(word.as_bytes()));
                self.context.set_line(self.rows.first_line);
                self.utf8.see(&self.line)?;
                return Ok(true);
            }
        }
        if self.is_total {
            report(
                self.context,
                Warning::TotalRow,
                Some(self.context.line()),
                &excerpt(&self.line),
            )?;
        }
        Ok(false)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        keyed(self.context.job, &self.line).unwrap_or((&[], &self.line))
    }
}

/// Reads the header, and returns the names of the columns that the job reads.
pub(super) fn column_names(
    settings: &Csv,
    is_header_assumed: bool,
    path: String,
    file: Reader,
) -> Result<Vec<String>> {
    let mut rows = Rows::new(path, Scanner::new(file), settings)?;
    if !rows.advance()? {
        return Ok(Vec::new());
    }
    let mut names: Vec<_> = rows.cells().map(|cell| cell.trim_ascii().to_vec()).collect();
    drop_unused(&mut names);
    let columns = select(&rows, &names, settings)?;
    let has_named_column = settings.columns.iter().any(|it| !is_number(it.as_bytes()));
    if is_header_assumed
        && !has_named_column
        && let Some(number) = names.iter().find(|name| is_number(name))
    {
        return Err(Error::Invalid(format!(
            "the first row of {} holds the number {}: pass --no-header if that row is data, or else --header",
            rows.path,
            excerpt(number),
        )));
    }
    Ok(columns.into_iter().map(|at| String::from_utf8_lossy(&names[at]).into()).collect())
}

/// Drops empty names at the end of the header. Spreadsheets also export empty columns that once had content.
fn drop_unused(names: &mut Vec<Vec<u8>>) {
    while names.pop_if(|name| name.is_empty()).is_some() {}
}

/// Checks that the first row can be a header.
fn check_header(context: &Context<'_>, rows: &Rows, names: &[Vec<u8>]) -> Result<()> {
    let named = names.iter().filter(|name| !name.is_empty()).count();
    if named == 1 && names.len() > 1 + usize::from(names[0].is_empty()) {
        return Err(rows.error("looks like a title, not a header: pass --skip-lines"));
    }
    if let Some(number) = names.iter().find(|name| is_number(name)) {
        context.warn(
            Warning::NumberInHeader,
            &format!("{} has the column {}", rows.path, excerpt(number)),
        );
    }
    Ok(())
}

fn is_number(cell: &[u8]) -> bool {
    cell.iter().any(u8::is_ascii_digit)
        && cell.iter().all(|byte| byte.is_ascii_digit() || b"+-.,".contains(byte))
}

/// The positions of the columns that the job reads.
fn select(rows: &Rows, first: &[Vec<u8>], settings: &Csv) -> Result<Vec<usize>> {
    if settings.columns.is_empty() {
        return Ok((0..first.len()).collect());
    }
    let names: Vec<_> = if settings.has_no_header {
        Vec::new()
    } else {
        first.iter().map(|it| String::from_utf8_lossy(it)).collect()
    };
    let find = |wanted: &String| {
        let matching = |fold: fn(&str) -> String| -> Vec<usize> {
            (0..names.len()).filter(|at| fold(&names[*at]) == fold(wanted.trim())).collect()
        };
        let exact = matching(str::to_owned);
        match if exact.is_empty() { matching(str::to_lowercase) } else { exact }[..] {
            [at] => Ok(at),
            [_, ..] => Err(rows.error(&format!("has several columns `{wanted}`: use a number"))),
            [] => {
                let number =
                    wanted.parse().ok().filter(|number| (1..=first.len()).contains(number));
                number.map(|number| number - 1).ok_or_else(|| {
                    let cells = excerpt(&first.join(&b", "[..]));
                    rows.error(&format!(
                        "has no column `{wanted}`, but {cells}; if a title precedes the table, pass --skip-lines"
                    ))
                })
            }
        }
    };
    settings.columns.iter().map(find).collect()
}
