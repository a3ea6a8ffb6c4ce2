//! Translates a Hadoop Streaming command line into a [`Request`].
//!
//! Hadoop's standard Java classes are recognised by name. Any other class is refused.

mod options;
mod settings;

use std::num::{NonZeroU16, NonZeroU32, NonZeroU64};

use options::Options;
use quorate_jobs::api::{Policy, TaskPolicy};
use quorate_jobs::limits::SKIPS_MAX;
use settings::{Settings, hadoop_class};

use crate::error::{Error, Result};
use crate::fields::KeyFields;
use crate::job::{Builtin, Command, Compression, Format, Job, OutputSettings, Partitioner, Step};
use crate::plan::{Request, Splitting};
use crate::storage::LOCAL;

/// A parsed command line.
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
        let options = Options::parse(arguments)?;
        if options.inputs.is_empty() || options.output.is_none() {
            return Err(Error::Invalid("-input and -output are required".into()));
        }
        let settings = &options.settings;
        let reduces = if options.reducer == Some("NONE") {
            0
        } else {
            settings.parse("mapreduce.job.reduces")?.unwrap_or(1)
        };
        let splitting = Splitting {
            bytes_min: settings.parse("mapreduce.input.fileinputformat.split.minsize")?,
            bytes_max: settings.parse("mapreduce.input.fileinputformat.split.maxsize")?,
            maps: settings.parse("mapreduce.job.maps")?,
        };
        let (job, policy) = (job(&options)?, policy(settings)?);
        let request =
            Request { job, inputs: options.inputs, reduces: Some(reduces), splitting, policy };
        Ok(Self { request, is_background: options.is_background })
    }
}

fn job(options: &Options<'_>) -> Result<Job> {
    let settings = &options.settings;
    let mut job = Job {
        name: settings.text("mapreduce.job.name").unwrap_or("streamjob").into(),
        mapper: mapper(options)?,
        combiner: options.combiner.map(|text| combiner(options, text)).transpose()?,
        reducer: reducer(options, options.reducer.unwrap_or("NONE"))?,
        partitioner: partitioner(settings)?,
        order: order(settings)?,
        files: options.files.clone(),
        environment: settings.variables(),
        output: output(options)?,
        ..Job::default()
    };
    job.environment
        .extend(options.environment.iter().map(|&(name, value)| (name.into(), value.into())));
    if let Some(megabytes) = settings.parse::<NonZeroU16>("mapreduce.task.io.sort.mb")? {
        job.sort_bytes = u64::from(megabytes.get()) << 20;
    }
    set_input_format(&mut job, settings)?;
    Ok(job)
}

fn set_input_format(job: &mut Job, settings: &Settings) -> Result<()> {
    let supported = ["TextInputFormat", "KeyValueTextInputFormat", "NLineInputFormat"];
    match settings.class("mapreduce.job.inputformat.class", &supported)? {
        "KeyValueTextInputFormat" => {
            job.key_separator = Some(
                settings.separator("mapreduce.input.keyvaluelinerecordreader.key.value.separator"),
            );
        }
        "NLineInputFormat" => {
            let lines = settings.parse("mapreduce.input.lineinputformat.linespermap")?;
            job.format = Format::NLines(lines.map_or(1, NonZeroU64::get));
        }
        _ => {}
    }
    Ok(())
}

fn mapper(options: &Options<'_>) -> Result<Step> {
    let text = options.mapper.filter(|text| hadoop_class(text) != Some("IdentityMapper"));
    command(options, text.unwrap_or("cat"), "map")
}

fn reducer(options: &Options<'_>, text: &str) -> Result<Step> {
    match (text, hadoop_class(text)) {
        ("NONE", _) | (_, Some("IdentityReducer")) => Ok(Step::Builtin(Builtin::Identity)),
        ("aggregate", _) => Ok(Step::Builtin(Builtin::Aggregate)),
        _ => command(options, text, "reduce"),
    }
}

/// Builds the combiner step. A combiner must preserve keys, so its output lines are split at the
/// same key boundary as its input lines.
fn combiner(options: &Options<'_>, text: &str) -> Result<Step> {
    match (reducer(options, text)?, mapper(options)?) {
        (Step::Command(mut combiner), Step::Command(mapper)) => {
            combiner.output_separator.clone_from(&combiner.input_separator);
            combiner.key_fields = if mapper.output_separator == combiner.input_separator {
                mapper.key_fields
            } else {
                1
            };
            Ok(Step::Command(combiner))
        }
        _ => Ok(Step::Builtin(Builtin::Identity)),
    }
}

fn command(options: &Options<'_>, text: &str, phase: &str) -> Result<Step> {
    if hadoop_class(text).is_some() {
        return Err(Error::Invalid(format!(
            "Quorate cannot run the Java class {text}; use a command"
        )));
    }
    let settings = &options.settings;
    let mut command = Command {
        input_separator: settings.separator(&format!("stream.{phase}.input.field.separator")),
        output_separator: settings.separator(&format!("stream.{phase}.output.field.separator")),
        key_fields: settings.parse(&format!("stream.num.{phase}.output.key.fields"))?.unwrap_or(1),
        ignores_exit_code: settings.parse("stream.non.zero.exit.is.failure")? == Some(false),
        ..Command::direct(text)?
    };
    // Tutorials often refer to an uploaded script by its path on the client. That path does not
    // exist on the workers, so replace it with the side file's name.
    for word in &mut command.words {
        if let Some(file) =
            options.files.iter().find(|file| file.path.strip_prefix(LOCAL) == Some(word))
        {
            word.clone_from(&file.name);
        }
    }
    Ok(Step::Command(command))
}

fn key_fields(settings: &Settings, options: &str) -> Result<KeyFields> {
    KeyFields::parse(options, &settings.separator("mapreduce.map.output.key.field.separator"))
}

fn partitioner(settings: &Settings) -> Result<Partitioner> {
    let supported = ["HashPartitioner", "KeyFieldBasedPartitioner", "TotalOrderPartitioner"];
    let leading = settings.text("num.key.fields.for.partition").map(|count| format!("-k1,{count}"));
    let options =
        leading.as_deref().or(settings.text("mapreduce.partition.keypartitioner.options"));
    Ok(match settings.class("mapreduce.job.partitioner.class", &supported)? {
        "KeyFieldBasedPartitioner" => {
            Partitioner::Fields(key_fields(settings, options.unwrap_or_default())?)
        }
        "TotalOrderPartitioner" => Partitioner::Ranges(Vec::new()),
        _ => Partitioner::Hash,
    })
}

fn order(settings: &Settings) -> Result<Option<KeyFields>> {
    let class = settings.class(
        "mapreduce.job.output.key.comparator.class",
        &["Text$Comparator", "KeyFieldBasedComparator"],
    )?;
    let options = settings.text("mapreduce.partition.keycomparator.options");
    options
        .filter(|_| class == "KeyFieldBasedComparator")
        .map(|options| key_fields(settings, options))
        .transpose()
}

fn output(options: &Options<'_>) -> Result<OutputSettings> {
    let settings = &options.settings;
    settings.class("mapreduce.job.outputformat.class", &["TextOutputFormat"])?;
    Ok(OutputSettings {
        path: options.output.unwrap_or_default().into(),
        separator: Some(settings.separator("mapreduce.output.textoutputformat.separator")),
        compression: compression(settings)?,
        replication: settings.parse("dfs.replication")?.map(NonZeroU16::get),
        is_lazy: options.is_lazy,
    })
}

fn compression(settings: &Settings) -> Result<Option<Compression>> {
    if settings.parse("mapreduce.output.fileoutputformat.compress")? != Some(true) {
        return Ok(None);
    }
    let supported = ["DefaultCodec", "DeflateCodec", "GzipCodec", "BZip2Codec"];
    Ok(Some(
        match settings.class("mapreduce.output.fileoutputformat.compress.codec", &supported)? {
            "GzipCodec" => Compression::Gzip,
            "BZip2Codec" => Compression::Bzip2,
            _ => Compression::Zlib,
        },
    ))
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
