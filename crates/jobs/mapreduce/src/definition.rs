//! A job's stored definition: the [`Job`], and the [`Options`] that version 2 adds to it.
//!
//! A job without options is stored as version 1. A reader refuses a version or an option that it
//! does not know, so it never ignores one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::compression::Codec;
use crate::error::{Error, Result};
use crate::job::Job;

/// Further settings of a job. Start with `Options::default()`, and pass them to
/// [`crate::plan::prepare_with`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Options {
    /// If set, the input files are tables.
    pub csv: Option<Csv>,
    /// The input's encoding, as a label of the WHATWG standard. The input is converted to UTF-8.
    pub encoding: Option<String>,
    /// The text that ends an input record, instead of a line end.
    pub record_delimiter: Option<String>,
    /// An input record is left out if it has at least this many bytes, including its delimiter.
    pub skipped_record_bytes_min: Option<u64>,
    /// What a mapper command reads. By default it reads keys only if the input format has them. In
    /// plain text, a record's key is its offset in the file.
    pub map_input: Option<Parts>,
    /// What a combiner or reducer command reads. By default it reads keys and values.
    pub reduce_input: Option<Parts>,
    /// Environment variables for map tasks. `$NAME` in a value is expanded on the worker.
    pub map_environment: BTreeMap<String, String>,
    /// The same for reduce tasks.
    pub reduce_environment: BTreeMap<String, String>,
    /// Replaces `reporter:` at the start of a command's counter lines.
    pub reporter_prefix: Option<String>,
    /// Whether an attempt fails if any command of a pipeline fails. Otherwise that is a warning.
    /// `quorate mr run` sets it, unless it gets `--no-pipefail`.
    pub pipefail: bool,
    /// The flaws of the input that fail the job. Any other is a warning. Workers before level 15 refuse
    /// a job that sets this. `quorate mr run` lists those that `--accept` does not name.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refused_flaws: BTreeSet<Flaw>,
    /// The memory that a map task asks its node for.
    pub map_memory_bytes: Option<u64>,
    /// The memory that a reduce task asks its node for.
    pub reduce_memory_bytes: Option<u64>,
    /// How folders inside an input folder are handled. Only the planner needs this.
    #[serde(skip)]
    pub subfolders: Subfolders,
    /// Whether the output has no `_SUCCESS` file. Only the planner needs this.
    #[serde(skip)]
    pub omits_success_file: bool,
    /// Whether the text format is only the default, and was not chosen by the user. The planner then refuses
    /// to read the fields of a `.csv` file as plain lines.
    #[serde(skip)]
    pub is_format_assumed: bool,
    /// Whether a header row is only assumed by default, and was not stated by the user. The planner then
    /// refuses a first row that holds a number.
    #[serde(skip)]
    pub is_header_assumed: bool,
    /// Whether `grep` matches characters instead of bytes, and `index` keeps combining marks.
    pub(crate) is_unicode: bool,
    /// Whether an input file has a codec that version 1 reads as text.
    pub(crate) has_later_codecs: bool,
    /// Whether the name of a side file contains a folder.
    pub(crate) has_nested_files: bool,
}

/// How a table is read. A mapper receives each row as one line of TAB-separated cells.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Csv {
    /// The byte between cells. By default it is detected in each file's first row.
    pub delimiter: Option<u8>,
    /// Whether the first row is data instead of the columns' names.
    pub has_no_header: bool,
    /// The number of lines before the table in each file.
    pub skipped_lines: u64,
    /// The columns to read, by name or by number from 1. If this is empty, all are read.
    pub columns: Vec<String>,
    /// What a `"` means. By default it encloses a cell, and a row fails the job if its quotes may
    /// be text. Workers before level 15 refuse a job that sets this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quoting: Option<Quoting>,
}

/// What a `"` at the start of a cell means.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Quoting {
    /// It encloses the cell, as in RFC 4180.
    Csv,
    /// It is text.
    None,
}

/// Input that a task can process, but with a result that is probably wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Flaw {
    /// The last row of a table is a total.
    TotalRow,
    /// No record at the start of a file has a field that the job needs.
    MissingField,
    /// A field that is sorted as a number is text such as `1,200`.
    OddNumber,
    /// Text that the job must understand is not UTF-8.
    NotUtf8,
}

/// The parts of a record that a command reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Parts {
    /// Only the key.
    Key,
    /// Only the value.
    Value,
    /// The key, a separator and the value.
    Both,
}

/// What happens to folders inside an input folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Subfolders {
    /// Their files are input too.
    #[default]
    Read,
    /// They are left out.
    Skip,
    /// The job is refused.
    Refuse,
}

impl Options {
    /// Whether tasks need none of these options.
    fn fit_version_1(&self) -> bool {
        let planning = Self {
            subfolders: self.subfolders,
            omits_success_file: self.omits_success_file,
            is_format_assumed: self.is_format_assumed,
            is_header_assumed: self.is_header_assumed,
            ..Self::default()
        };
        *self == planning
    }

    /// The compression of an input file.
    pub(crate) fn codec(&self, path: &str) -> Option<Codec> {
        Codec::of_name(path).filter(|codec| self.has_later_codecs || codec.is_in_version_1())
    }

    /// Whether a reader that starts in the middle of this file can find the next record.
    pub(crate) fn can_split(&self, path: &str) -> bool {
        // A delimiter that can overlap itself is ambiguous. For example, in a run of line ends, only a reader
        // that started at the beginning knows which pairs form a `\n\n`.
        let overlaps_itself = |text: &[u8]| (1..text.len()).any(|at| text.starts_with(&text[at..]));
        self.codec(path).is_none()
            && self.csv.is_none()
            && self.encoding.is_none()
            && !self.record_delimiter.as_ref().is_some_and(|it| overlaps_itself(it.as_bytes()))
    }
}

pub(crate) struct Definition {
    pub(crate) job: Job,
    pub(crate) options: Options,
}

impl Definition {
    pub(crate) fn decode(text: &str) -> Result<Self> {
        let mut fields: Map<String, Value> = serde_json::from_str(text).map_err(unreadable)?;
        if fields.get("version").and_then(Value::as_u64) != Some(2) {
            return Ok(Self { job: Job::decode(text)?, options: Options::default() });
        }
        let options = fields.remove("options").unwrap_or_default();
        Ok(Self {
            job: serde_json::from_str(&Value::Object(fields).to_string()).map_err(unreadable)?,
            options: serde_json::from_str(&options.to_string()).map_err(unreadable)?,
        })
    }

    pub(crate) fn encode(&self) -> String {
        if self.options.fit_version_1() {
            return self.job.encode();
        }
        let job = Job { version: 2, ..self.job.clone() }.encode();
        let options = serde_json::to_string(&self.options).expect("all map keys are strings");
        format!("{{\"options\":{options},{}", &job[1..])
    }
}

pub(crate) fn unreadable(cause: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("this version of Quorate cannot read the job's definition: {cause}"))
}
