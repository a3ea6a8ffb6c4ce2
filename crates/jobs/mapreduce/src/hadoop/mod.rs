//! Translates a Hadoop Streaming command line into a [`Request`].
//!
//! Hadoop's standard Java classes are recognised by name. Any other class is refused. Each `-D`
//! setting is obeyed, known to be harmless, refused, or reported in a warning.

mod catalog;
mod commands;
mod formats;
mod options;
mod settings;

use std::num::{NonZeroU16, NonZeroU32};

use options::Arguments;
use quorate_jobs::api::{Policy, TaskPolicy};
use quorate_jobs::limits::SKIPS_MAX;
use settings::Settings;

use crate::definition::Options;
use crate::error::{Error, Result};
use crate::fields::KeyFields;
use crate::job::{Job, Partitioner};
use crate::plan::{Request, Splitting};

/// A parsed command line that needs no [`Options`]. [`Translation`] accepts all command lines.
#[derive(Debug)]
pub struct Streaming {
    /// The job to run. Its paths are unresolved, so they may be relative paths or URIs.
    pub request: Request,
    /// Whether the command returns as soon as the job is submitted.
    pub is_background: bool,
}

impl Streaming {
    /// Parses the arguments after `hadoop jar JAR`.
    pub fn parse(arguments: &[String]) -> Result<Self> {
        let Translation { streaming, mut options, .. } = Translation::parse(arguments)?;
        options.map_memory_bytes = None;
        options.reduce_memory_bytes = None;
        if options != Options::default() {
            return Err(Error::Invalid("these settings need `hadoop::Translation`".into()));
        }
        Ok(streaming)
    }
}

/// A parsed command line.
#[derive(Debug)]
#[non_exhaustive]
pub struct Translation {
    /// The job.
    pub streaming: Streaming,
    /// Its further settings.
    pub options: Options,
    /// The settings that have no effect, or probably not the intended one.
    pub warnings: Vec<String>,
}

impl Translation {
    /// Parses the arguments after `hadoop jar JAR`.
    pub fn parse(words: &[String]) -> Result<Self> {
        let arguments = Arguments::parse(words)?;
        if arguments.inputs.is_empty() || arguments.output.is_none() {
            return Err(Error::Invalid("-input and -output are required".into()));
        }
        let settings = &arguments.settings;
        let reduces = settings.parse("mapreduce.job.reduces")?.unwrap_or(1);
        let reduces = if arguments.reducer == Some("NONE") { 0 } else { reduces };
        let splitting = Splitting {
            bytes_min: settings.parse("mapreduce.input.fileinputformat.split.minsize")?,
            bytes_max: settings.parse("mapreduce.input.fileinputformat.split.maxsize")?,
            maps: settings.parse("mapreduce.job.maps")?,
        };
        let mut options = options(settings)?;
        let job = job(&arguments, &mut options, reduces)?;
        let policy = policy(settings)?;
        let warnings = settings.review()?;
        let request =
            Request { job, inputs: arguments.inputs, reduces: Some(reduces), splitting, policy };
        Ok(Self {
            streaming: Streaming { request, is_background: arguments.is_background },
            options,
            warnings,
        })
    }
}

fn job(arguments: &Arguments<'_>, options: &mut Options, reduces: u32) -> Result<Job> {
    let settings = &arguments.settings;
    let mut job = Job {
        name: settings.text("mapreduce.job.name").unwrap_or("streamjob").into(),
        partitioner: partitioner(settings)?,
        order: order(settings)?,
        files: arguments.files.clone(),
        environment: settings.variables()?,
        ..Job::default()
    };
    job.environment
        .extend(arguments.environment.iter().map(|&(name, value)| (name.into(), value.into())));
    if let Some(megabytes) = settings.parse::<NonZeroU16>("mapreduce.task.io.sort.mb")? {
        job.sort_bytes = u64::from(megabytes.get()) << 20;
    }
    formats::set_input(&mut job, options, settings)?;
    let has_values = commands::set_steps(&mut job, options, arguments, reduces)?;
    job.output = formats::output(arguments, has_values)?;
    Ok(job)
}

fn options(settings: &Settings) -> Result<Options> {
    let prefix = settings.text("stream.stderr.reporter.prefix");
    Ok(Options {
        map_environment: commands::environment(settings, "map")?,
        reduce_environment: commands::environment(settings, "reduce")?,
        reporter_prefix: prefix.filter(|it| *it != "reporter:").map(String::from),
        map_memory_bytes: memory(settings, "map")?,
        reduce_memory_bytes: memory(settings, "reduce")?,
        omits_success_file: settings.parse("mapreduce.fileoutputcommitter.marksuccessfuljobs")?
            == Some(false),
        ..Options::default()
    })
}

/// The memory that the job requests for a phase. Hadoop's default value, -1, means that it requests none.
fn memory(settings: &Settings, phase: &str) -> Result<Option<u64>> {
    let megabytes: Option<i32> = settings.parse(&format!("mapreduce.{phase}.memory.mb"))?;
    let resource = settings.parse(&format!("mapreduce.{phase}.resource.memory-mb"))?;
    Ok(resource
        .or(megabytes)
        .and_then(|it| u64::try_from(it).ok())
        .map(|megabytes| megabytes << 20))
}

fn key_fields(settings: &Settings, options: &str) -> Result<KeyFields> {
    KeyFields::parse(options, &settings.separator("mapreduce.map.output.key.field.separator"))
}

fn partitioner(settings: &Settings) -> Result<Partitioner> {
    let supported = ["HashPartitioner", "KeyFieldBasedPartitioner", "TotalOrderPartitioner"];
    Ok(match settings.class("mapreduce.job.partitioner.class", &supported)? {
        "KeyFieldBasedPartitioner" => {
            let leading =
                settings.text("num.key.fields.for.partition").map(|count| format!("-k1,{count}"));
            let options =
                leading.as_deref().or(settings.text("mapreduce.partition.keypartitioner.options"));
            Partitioner::Fields(key_fields(settings, options.unwrap_or_default())?)
        }
        "TotalOrderPartitioner" => Partitioner::Ranges(Vec::new()),
        _ => Partitioner::Hash,
    })
}

fn order(settings: &Settings) -> Result<Option<KeyFields>> {
    let supported = ["Text$Comparator", "KeyFieldBasedComparator"];
    if settings.class("mapreduce.job.output.key.comparator.class", &supported)? == supported[0] {
        return Ok(None);
    }
    let options = settings.text("mapreduce.partition.keycomparator.options");
    options.map(|options| key_fields(settings, options)).transpose()
}

fn policy(settings: &Settings) -> Result<Policy> {
    Ok(Policy {
        map: task_policy(settings, "map", "maxrecords")?,
        reduce: task_policy(settings, "reduce", "maxgroups")?,
        timeout_ms: settings
            .parse("mapreduce.task.timeout")?
            .unwrap_or(Policy::default().timeout_ms),
    })
}

fn task_policy(settings: &Settings, phase: &str, skip_setting: &str) -> Result<TaskPolicy> {
    let attempts = settings.parse(&format!("mapreduce.{phase}.maxattempts"))?;
    // In Hadoop, this setting limits how many good records may be skipped along with a bad one. We
    // skip only the bad record.
    let skip_width: Option<u64> =
        settings.parse(&format!("mapreduce.{phase}.skip.{skip_setting}"))?;
    Ok(TaskPolicy {
        failures_max: attempts.map_or(TaskPolicy::default().failures_max, NonZeroU32::get),
        backups: settings.parse(&format!("mapreduce.{phase}.speculative"))?.unwrap_or(true),
        skips_max: if skip_width.unwrap_or(0) > 0 { SKIPS_MAX } else { 0 },
    })
}
