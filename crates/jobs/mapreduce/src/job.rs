//! The definition of a job, which is sent to every task as JSON.
//!
//! Unknown fields are refused, so an older worker fails instead of ignoring a setting.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use crate::compression::Compression;
use crate::definition::unreadable;
pub use crate::definition::{Csv, Flaw, Options, Parts, Quoting, Subfolders};
use crate::error::{Error, Result};
use crate::fields::KeyFields;

const VERSION: u32 = 1;

/// What the tasks of a job do.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Job {
    /// The version of this format.
    pub version: u32,
    /// The name shown in job listings.
    pub name: String,
    /// How input files are split into records.
    pub format: Format,
    /// If set, an input record's key is the text before this separator.
    pub key_separator: Option<String>,
    /// Turns input records into keys and values.
    pub mapper: Step,
    /// An optional step that pre-aggregates map output. It may run any number of times.
    pub combiner: Option<Step>,
    /// Turns sorted keys and values into output.
    pub reducer: Step,
    /// Assigns keys to reduce tasks.
    pub partitioner: Partitioner,
    /// The custom sort order, if any. Bytewise comparison is the default, and is also used to break
    /// ties.
    pub order: Option<KeyFields>,
    /// The size of a map's sort buffer.
    pub sort_bytes: u64,
    /// Files for each task's working folder.
    pub files: Vec<SideFile>,
    /// Environment variables for commands.
    pub environment: BTreeMap<String, String>,
    /// Where and how the result is written.
    pub output: OutputSettings,
    /// The folder for uploaded files and each attempt's output. Set when the job is planned.
    pub temporary: String,
    /// The file id of the staging folder, used to recognise this job's output. Set when the job is
    /// planned.
    pub staging_id: u64,
}

impl Default for Job {
    fn default() -> Self {
        Self {
            version: VERSION,
            name: String::new(),
            format: Format::Text,
            key_separator: None,
            mapper: Step::Builtin(Builtin::Lines),
            combiner: None,
            reducer: Step::Builtin(Builtin::Identity),
            partitioner: Partitioner::Hash,
            order: None,
            sort_bytes: 48 << 20,
            files: Vec::new(),
            environment: BTreeMap::new(),
            output: OutputSettings::default(),
            temporary: String::new(),
            staging_id: 0,
        }
    }
}

impl Job {
    /// Parses a definition that has no [`Options`].
    pub fn decode(text: &str) -> Result<Self> {
        let cause = match serde_json::from_str::<Self>(text) {
            Ok(job) if job.version == VERSION => return Ok(job),
            Ok(job) => format!("it has version {}", job.version),
            Err(error) => error.to_string(),
        };
        Err(unreadable(cause))
    }

    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).expect("all map keys are strings")
    }

    pub(crate) fn has_input_keys(&self) -> bool {
        self.key_separator.is_some() || matches!(self.format, Format::NLines(_))
    }

    pub(crate) fn staging(&self) -> String {
        format!("{}/staging", self.temporary)
    }
}

/// How input files are split into records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Lines that end with LF, CRLF or CR.
    Text,
    /// Each map task gets this many lines. A line's key is its offset in the file.
    NLines(u64),
    /// The framed records of a record-append file.
    Records,
}

/// A mapper, combiner or reducer.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Runs inside the task's process.
    Builtin(Builtin),
    /// Reads and writes lines, as in Hadoop Streaming.
    Command(Command),
    /// The name of a side file containing a Rust program that calls [`crate::main`].
    Program(String),
}

/// The steps of the standard jobs.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Builtin {
    /// Emits each record as a key.
    Lines,
    /// Like `Lines`, but emits only the records that match this regular expression.
    Grep(String),
    /// Counts words. If a 1-based position is given, only the word at that position in each record
    /// is counted.
    Words(Option<usize>),
    /// Counts the occurrences of each word per document, using `word TAB document` as the key.
    Postings,
    /// Passes keys and values through unchanged.
    Identity,
    /// Adds the integer values of each key.
    Sum,
    /// Sums the values of each key, and keeps the N keys with the largest sums.
    Top(usize),
    /// Joins the postings of each word.
    Index,
    /// Hadoop's `aggregate` reducer.
    Aggregate,
}

/// An executable that reads and writes lines.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The command as the user wrote it.
    pub text: String,
    /// The executable and its arguments.
    pub words: Vec<String>,
    /// Separates key and value in the command's input.
    pub input_separator: String,
    /// Separates the fields of the command's output.
    pub output_separator: String,
    /// The number of output fields that form the key. If it is 0, the whole line is the key.
    pub key_fields: usize,
    /// Whether any exit code counts as success.
    pub ignores_exit_code: bool,
}

impl Command {
    /// Splits a command into words using shell quoting rules, without performing any expansion.
    pub fn direct(text: &str) -> Result<Self> {
        let words = shlex::split(text).filter(|words| !words.is_empty());
        let wrong =
            || Error::Invalid(format!("the command `{text}` is empty or has an unclosed quote"));
        Ok(Self {
            text: text.to_owned(),
            words: words.ok_or_else(wrong)?,
            input_separator: "\t".into(),
            output_separator: "\t".into(),
            key_fields: 1,
            ignores_exit_code: false,
        })
    }

    /// Parses a command that may use shell syntax. A command without such syntax is run directly,
    /// which gives better error messages.
    pub fn shell(text: &str) -> Result<Self> {
        let mut command = Self::direct(text)?;
        let is_builtin = ["exit", "exec", ".", ":"].contains(&command.words[0].as_str());
        if is_builtin || text.contains(|c| "|&;<>()$`*?[~=!\n".contains(c)) {
            command.words = vec!["/bin/sh".into(), "-c".into(), text.into()];
        }
        Ok(command)
    }
}

/// Assigns keys to reduce tasks.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Partitioner {
    /// Partitions by Hadoop's hash of the key.
    Hash,
    /// Partitions by Hadoop's hash of selected key fields.
    Fields(KeyFields),
    /// Partitions by key range, so that the output is sorted across files. The planner chooses the
    /// boundaries by sampling the input.
    Ranges(Vec<Vec<u8>>),
}

/// A file or folder that is made available in each task's working folder.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SideFile {
    /// Where the file is stored.
    pub path: String,
    /// The file's name in the working folder. It may be a relative path.
    pub name: String,
    /// Whether the file is an archive to unpack into a folder called `name`.
    pub is_archive: bool,
}

impl SideFile {
    /// Parses `PATH` or `PATH#NAME`.
    pub fn new(text: &str, is_archive: bool) -> Self {
        let unnamed = (text, crate::storage::name(text));
        let (path, name) = text.rsplit_once('#').unwrap_or(unnamed);
        Self { path: path.into(), name: name.into(), is_archive }
    }
}

/// Where and how the result is written.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutputSettings {
    /// The output folder, which must not exist yet.
    pub path: String,
    /// The separator written after every key. The default is a TAB, which is omitted if the value
    /// is empty.
    pub separator: Option<String>,
    /// The compression to apply to each output file.
    pub compression: Option<Compression>,
    /// The replication factor, or `None` for the file system's default.
    pub replication: Option<u16>,
    /// Whether to skip creating a file for a task that has no output.
    pub is_lazy: bool,
}
