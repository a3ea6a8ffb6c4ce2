//! Defines the options of `quorate mr run` and converts them to a job description.

use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::path::Path;

use clap::{ArgGroup, Args, ValueEnum};
use quorate_cli::servers::listed_address;
use quorate_jobs::api::{Policy, TaskPolicy};
use quorate_mapreduce::fields::KeyFields;
use quorate_mapreduce::job::{
    Builtin, Command, Compression, Format, Job, Partitioner, SideFile, Step,
};
use quorate_mapreduce::plan::{Request, Splitting};
use quorate_mapreduce::{Error, standard};

use crate::fs::text::parse_size;

const EXAMPLES: &str = "Input and output paths refer to the cluster's file system. Paths that start with `./`, `../` or `file:` are local.

Examples:
  quorate mr run wordcount --input ./book.txt --output ./counts
  quorate mr run top --field 7 --input '/logs/*.gz' --output /popular
  quorate mr run --mapper ./map.py --reducer ./reduce.py --input /books --output /result";

const STANDARD: &str = "Built-in jobs";
const CODE: &str = "Your own code";
const DATA: &str = "Formats and order";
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
    /// Comma-separated WebHDFS addresses [default: same as `quorate fs`]
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT", value_parser = listed_address)]
    pub(super) servers: Vec<String>,
    /// Connect to WebHDFS over TLS
    #[arg(long)]
    pub(super) tls: bool,

    /// Regular expression to search for, matched against raw bytes (`grep` job)
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true, required_if_eq("job", "grep"), help_heading = STANDARD)]
    pattern: Option<String>,
    /// Count only the Nth word of each line (`wordcount` and `top` jobs)
    #[arg(long, value_name = "N", help_heading = STANDARD)]
    field: Option<NonZeroUsize>,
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

    /// Record format of the input files
    #[arg(long, value_enum, default_value = "text", help_heading = DATA)]
    format: InputFormat,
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
    /// Field separator for --sort-by and --partition-by [default: TAB]
    #[arg(long, value_name = "TEXT", help_heading = DATA)]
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
    /// Fail the job after a task fails this many times
    #[arg(long, value_name = "N", default_value = "4", help_heading = TASKS)]
    attempts: NonZeroU32,
    /// Fail a task attempt if it reads no input, writes no output and reports no status for this
    /// many seconds (0 disables the timeout)
    #[arg(long, value_name = "SECONDS", default_value = "600", help_heading = TASKS)]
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

impl Run {
    pub(super) fn request(&self) -> Result<Request, Error> {
        self.check()?;
        let Request { mut job, reduces, .. } =
            self.job.map(|job| self.standard(job)).unwrap_or_default();
        self.add_code(&mut job)?;
        self.set_formats(&mut job)?;
        job.name = self.name.clone().unwrap_or(job.name);
        job.sort_bytes = self.sort_memory.unwrap_or(job.sort_bytes);
        let task = TaskPolicy {
            failures_max: self.attempts.get(),
            backups: !self.no_backups,
            skips_max: self.skip_bad_records,
        };
        Ok(Request {
            job,
            inputs: self.input.clone(),
            reduces: self.reduces.or(reduces),
            splitting: Splitting {
                bytes_min: self.split_size,
                bytes_max: self.split_size,
                maps: None,
            },
            policy: Policy { map: task, reduce: task, timeout_ms: u64::from(self.timeout) * 1000 },
        })
    }

    /// Rejects options that the job would ignore or that would cause incorrect results.
    fn check(&self) -> Result<(), Error> {
        use Standard::{Grep, Index, Sort, Top, Wordcount};
        let is = |job| self.job == Some(job);
        let sorts = self.reduces.map_or(!is(Grep), |reduces| reduces > 0);
        let options = [
            ("pattern", self.pattern.is_some(), is(Grep)),
            ("field", self.field.is_some(), is(Wordcount) || is(Top)),
            ("limit", self.limit.is_some(), is(Top)),
            ("reducer", self.reducer.is_some(), sorts),
            ("combiner", self.combiner.is_some(), sorts),
            ("sort-by", !self.sort_by.is_empty(), sorts && (is(Sort) || self.mapper.is_some())),
            (
                "separator",
                self.separator.is_some(),
                self.sort_by.len() + self.partition_by.len() > 0,
            ),
            ("total-order", self.total_order, sorts && !is(Index)),
        ];
        match options.iter().find(|(_, is_given, applies)| *is_given && !applies) {
            Some((name, ..)) => Err(Error::Invalid(format!("--{name} does not apply to this job"))),
            None => Ok(()),
        }
    }

    fn standard(&self, job: Standard) -> Request {
        let field = self.field.map(usize::from);
        match job {
            Standard::Wordcount => standard::wordcount(field),
            Standard::Grep => standard::grep(self.pattern.as_deref().unwrap_or_default()),
            Standard::Sort => standard::sort(),
            Standard::Index => standard::index(),
            Standard::Top => standard::top(field, self.limit.unwrap_or(10)),
        }
    }

    fn add_code(&self, job: &mut Job) -> Result<(), Error> {
        job.environment.extend(self.env.clone());
        job.files.extend(self.file.iter().map(|path| SideFile::new(path, false)));
        job.files.extend(self.archive.iter().map(|path| SideFile::new(path, true)));
        if let Some(program) = self.program.as_ref().map(|path| SideFile::new(path, false)) {
            job.name.clone_from(&program.name);
            job.mapper = Step::Program(program.name.clone());
            job.reducer = job.mapper.clone();
            job.files.push(program);
        }
        // The output lines of the final step are written unchanged, so there is no need to split
        // them into a key and a value.
        let key_fields =
            if self.reduces == Some(0) { 0 } else { self.key_fields.map_or(1, usize::from) };
        if let Some(mapper) = &self.mapper {
            job.name = format!("{mapper:.30}");
            job.mapper = command(mapper, key_fields, &mut job.files)?;
        }
        let mut reducing = |text: &Option<String>, key_fields| match text.as_deref() {
            Some("builtin:sum") => Ok(Some(Step::Builtin(Builtin::Sum))),
            text => text.map(|text| command(text, key_fields, &mut job.files)).transpose(),
        };
        job.combiner = reducing(&self.combiner, key_fields)?.or(job.combiner.take());
        if let Some(reducer) = reducing(&self.reducer, 0)? {
            job.reducer = reducer;
        }
        Ok(())
    }

    fn set_formats(&self, job: &mut Job) -> Result<(), Error> {
        job.format =
            if self.format == InputFormat::Records { Format::Records } else { Format::Text };
        job.key_separator = self.keyed.then(|| "\t".into());
        job.order = self.fields(&self.sort_by)?;
        if let Some(fields) = self.fields(&self.partition_by)? {
            job.partitioner = Partitioner::Fields(fields);
        } else if self.total_order {
            job.partitioner = Partitioner::Ranges(Vec::new());
        }
        job.output.path.clone_from(&self.output);
        job.output.replication = self.replication.map(u16::from);
        job.output.compression = self.compress.map(|codec| match codec {
            Codec::Gzip => Compression::Gzip,
            Codec::Bzip2 => Compression::Bzip2,
        });
        Ok(())
    }

    fn fields(&self, keys: &[String]) -> Result<Option<KeyFields>, Error> {
        let parse = || {
            KeyFields::parse(
                &format!("-k{}", keys.join(" -k")),
                self.separator.as_deref().unwrap_or("\t"),
            )
        };
        (!keys.is_empty()).then(parse).transpose()
    }
}

/// Builds a step that runs a shell command. If the command refers to a file in the current
/// directory, as in `./map.sh` or `python3 map.py`, that file is shipped with the job.
fn command(text: &str, key_fields: usize, files: &mut Vec<SideFile>) -> Result<Step, Error> {
    let words = Command::direct(text)?.words;
    let scripts = words.iter().take(2).map(String::as_str).filter(|word| word.contains('.'));
    for name in words.iter().filter_map(|word| word.strip_prefix("./")).chain(scripts) {
        if !name.contains('/')
            && Path::new(name).is_file()
            && files.iter().all(|file| file.name != name)
        {
            files.push(SideFile { path: name.into(), name: name.into(), is_archive: false });
        }
    }
    Ok(Step::Command(Command { key_fields, ..Command::shell(text)? }))
}
