//! Defines the options of `quorate mr run`.

mod checks;
mod request;
mod scripts;

use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};

use clap::{ArgGroup, Args, ValueEnum};
use quorate_cli::units::{self, parse_size};

const EXAMPLES: &str = "Input and output paths refer to the cluster's file system. Paths that start with `./`, `../` or `file:` are local.

Examples:
  quorate mr run wordcount --input ./book.txt --output ./counts
  quorate mr run top --field 7 --input '/logs/*.gz' --output /popular
  quorate mr run top --format csv --field city --input ./people.csv --output ./cities
  quorate mr run --mapper ./map.py --reducer ./reduce.py --input /books --output /result";

const STANDARD: &str = "Built-in jobs";
const CODE: &str = "Your own code";
const DATA: &str = "Formats and order";
const CSV: &str = "CSV input";
const TASKS: &str = "Tasks";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Standard {
    /// Count whitespace-separated words
    Wordcount,
    /// Keep the lines that match --pattern
    Grep,
    /// Sort all lines into one global order across the output files
    Sort,
    /// List the documents that contain each word
    Index,
    /// Find the most frequent words
    Top,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// One record per line
    Text,
    /// Framed records, as written by `quorate fs append --records`
    Records,
    /// A table with a header. Each row becomes one line of TAB-separated cells
    Csv,
}

#[derive(Clone, Copy, ValueEnum)]
enum Quotes {
    /// Quotes enclose cells
    Csv,
    /// Quotes are text, as in many TSV files
    None,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Accepted {
    /// Read a table's last row as data, although it looks like a total
    TotalRow,
    /// Go on although no record at the start of a file has the field
    MissingField,
    /// Sort `1,200` as 1, and other text as 0
    OddNumber,
    /// Miss or split the words that are not UTF-8
    NotUtf8,
}

#[derive(Clone, Copy, ValueEnum)]
enum Codec {
    Gzip,
    Bzip2,
}

#[derive(Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("work").required(true).args(["job", "mapper", "program"]))]
pub(super) struct Run {
    /// Built-in job to run
    job: Option<Standard>,
    /// Input files, directories or glob patterns
    #[arg(long, short, required = true, num_args = 1.., value_name = "PATH")]
    input: Vec<String>,
    /// Output directory to create
    #[arg(long, short, value_name = "PATH")]
    output: String,
    /// Job name to show in `quorate mr list`
    #[arg(long)]
    name: Option<String>,
    /// Print the job's number and return without waiting
    #[arg(long, conflicts_with = "local")]
    pub(super) detach: bool,
    /// Run the job in this process, without a cluster. Paths are local unless they start with
    /// `hdfs:`
    #[arg(long)]
    pub(super) local: bool,
    /// Number of tasks to run in parallel with --local [default: the number of cores]
    #[arg(long, requires = "local", value_name = "N")]
    pub(super) threads: Option<NonZeroUsize>,

    /// Regular expression to search for (`grep` job)
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true, required_if_eq("job", "grep"), help_heading = STANDARD)]
    pattern: Option<String>,
    /// Count only the Nth word of each line, or a CSV file's column with this number or name
    /// (`wordcount` and `top` jobs)
    #[arg(long, value_name = "N", help_heading = STANDARD)]
    field: Option<String>,
    /// Number of words to output (`top` job) [default: 10]
    #[arg(long, value_name = "N", help_heading = STANDARD)]
    limit: Option<usize>,

    /// Shell command that reads lines and prints `key TAB value` lines
    #[arg(long, value_name = "COMMAND", help_heading = CODE)]
    mapper: Option<String>,
    /// Shell command that pre-aggregates each map task's output, or `builtin:sum`
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["job", "program"], help_heading = CODE)]
    combiner: Option<String>,
    /// Shell command that reduces the sorted map output, or `builtin:sum` [default: write the
    /// sorted lines unchanged]
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["job", "program"], help_heading = CODE)]
    reducer: Option<String>,
    /// Executable written with the Rust crate quorate-mapreduce
    #[arg(long, value_name = "FILE", help_heading = CODE)]
    program: Option<String>,
    /// Local file or directory to make available in each task's working directory. Use `hdfs:PATH`
    /// if it is stored in the cluster
    #[arg(long, value_name = "PATH[#NAME]", help_heading = CODE)]
    file: Vec<String>,
    /// Like --file, but unpacks a zip or tar archive
    #[arg(long, value_name = "PATH[#NAME]", help_heading = CODE)]
    archive: Vec<String>,
    /// Set an environment variable for all tasks
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable, help_heading = CODE)]
    env: Vec<(String, String)>,
    /// Fail a task if a command before a `|` fails. This is the default
    #[arg(long, help_heading = CODE)]
    pipefail: bool,
    /// Accept the incomplete output of a pipeline in which a command before a `|` fails
    #[arg(long, conflicts_with = "pipefail", help_heading = CODE)]
    no_pipefail: bool,

    /// Record format of the input files [default: text]
    #[arg(long, value_enum, help_heading = DATA)]
    format: Option<InputFormat>,
    /// Convert the input from this encoding, such as utf-16 or windows-1252, to UTF-8
    #[arg(long, value_name = "NAME", help_heading = DATA)]
    encoding: Option<String>,
    /// Only warn about these comma-separated flaws of the input, and accept a result that may be wrong
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FLAWS", help_heading = DATA)]
    accept: Vec<Accepted>,
    /// Treat the text before a record's first TAB as its key. The `index` job uses the key as the
    /// document name
    #[arg(long, help_heading = DATA)]
    keyed: bool,
    /// Use the first N TAB-separated fields of each mapper output line as the key [default: 1]
    #[arg(long, value_name = "N", conflicts_with_all = ["job", "program"], help_heading = DATA)]
    key_fields: Option<NonZeroUsize>,
    /// Sort by these key fields, given in `sort -k` syntax such as `2,2nr` (repeatable)
    #[arg(long, value_name = "FIELDS", help_heading = DATA)]
    sort_by: Vec<String>,
    /// Assign records to reduce tasks by these key fields, such as `1,1` (repeatable)
    #[arg(long, value_name = "FIELDS", conflicts_with_all = ["job", "program", "total_order"], help_heading = DATA)]
    partition_by: Vec<String>,
    /// Field separator for --sort-by and --partition-by. It may contain escapes such as `\t` and
    /// `\001` [default: TAB]
    #[arg(long, value_name = "TEXT", value_parser = checks::separator, help_heading = DATA)]
    separator: Option<String>,
    /// Sort globally across all output files. The mapper is first run locally to sample the keys
    #[arg(long, help_heading = DATA)]
    total_order: bool,
    /// Compress the output files
    #[arg(long, value_enum, value_name = "FORMAT", help_heading = DATA)]
    compress: Option<Codec>,
    /// Number of replicas of each output file [default: the file system's replication factor]
    #[arg(long, value_name = "N", help_heading = DATA)]
    replication: Option<NonZeroU16>,

    /// Read only these comma-separated columns, by name or number
    #[arg(long, value_delimiter = ',', value_name = "COLUMNS", help_heading = CSV)]
    columns: Vec<String>,
    /// Character between cells [default: a comma, semicolon, TAB or `|`, as in the first row]
    #[arg(long, value_name = "CHARACTER", value_parser = checks::delimiter, help_heading = CSV)]
    delimiter: Option<u8>,
    /// What quotes mean [default: they enclose cells, and the job fails if they may be text]
    #[arg(long, value_enum, value_name = "STYLE", help_heading = CSV)]
    quoting: Option<Quotes>,
    /// Treat the first row as the columns' names, even if it holds a number
    #[arg(long, conflicts_with = "no_header", help_heading = CSV)]
    header: bool,
    /// Treat the first row as data
    #[arg(long, help_heading = CSV)]
    no_header: bool,
    /// Skip this many lines before the table in each file
    #[arg(long, value_name = "N", help_heading = CSV)]
    skip_lines: Option<u64>,

    /// Number of reduce tasks, each of which writes one output file. If 0, the map tasks write the
    /// output directly [default: one per 128 MiB of input]
    #[arg(long, value_name = "N", help_heading = TASKS)]
    reduces: Option<u32>,
    /// Input size per map task [default: 32M, or 16M for `sort`]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = TASKS)]
    split_size: Option<u64>,
    /// Sort buffer size per map task [default: 48M]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = TASKS)]
    sort_memory: Option<u64>,
    /// Memory per task, up to the node's limit [default: 1G]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = TASKS)]
    memory: Option<u64>,
    /// Fail the job after a task fails this many times
    #[arg(long, value_name = "N", default_value = "4", help_heading = TASKS)]
    attempts: NonZeroU32,
    /// Fail a task attempt if it reads no input and writes nothing to stdout or stderr for this
    /// long (0 disables the timeout)
    #[arg(long, help_heading = TASKS, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = units::SECONDS.parser::<u32>(..))]
    timeout: u32,
    /// Let each task skip up to N records that crash its command
    #[arg(long, value_name = "N", default_value = "0", help_heading = TASKS)]
    skip_bad_records: u32,
    /// Disable backup attempts (speculative execution) for slow tasks
    #[arg(long, help_heading = TASKS)]
    no_backups: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(name, value)| (name.into(), value.into()))
        .ok_or("expected NAME=VALUE")
}
