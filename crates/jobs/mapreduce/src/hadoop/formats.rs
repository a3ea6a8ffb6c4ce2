//! The settings of a streaming job's input and output files.

use std::num::{NonZeroU16, NonZeroU64};

use super::options::Arguments;
use super::settings::Settings;
use crate::definition::{Options, Subfolders};
use crate::error::{Error, Result};
use crate::job::{Compression, Format, Job, OutputSettings};

pub(super) fn set_input(job: &mut Job, options: &mut Options, settings: &Settings) -> Result<()> {
    let supported = ["TextInputFormat", "KeyValueTextInputFormat", "NLineInputFormat"];
    match settings.class("mapreduce.job.inputformat.class", &supported)? {
        "KeyValueTextInputFormat" => job.key_separator = Some(key_separator(settings)?),
        "NLineInputFormat" => {
            let lines = settings.parse("mapreduce.input.lineinputformat.linespermap")?;
            job.format = Format::NLines(lines.map_or(1, NonZeroU64::get));
        }
        _ => {
            options.record_delimiter =
                settings.literal("textinputformat.record.delimiter").map(String::from)
        }
    }
    options.skipped_record_bytes_min =
        settings.parse("mapreduce.input.linerecordreader.line.maxlength")?;
    let folders =
        |name| settings.parse(&format!("mapreduce.input.fileinputformat.input.dir.{name}"));
    options.subfolders = match (folders("recursive")?, folders("nonrecursive.ignore.subdirs")?) {
        (None | Some(false), Some(true)) => Subfolders::Skip,
        (Some(false), _) => Subfolders::Refuse,
        _ => Subfolders::Read,
    };
    Ok(())
}

fn key_separator(settings: &Settings) -> Result<String> {
    const NAME: &str = "mapreduce.input.keyvaluelinerecordreader.key.value.separator";
    let text = settings.separator(NAME);
    let first =
        text.chars().next().ok_or_else(|| Error::Invalid(format!("{NAME} is empty")))?.to_string();
    if first != text {
        settings.warn(format!("only the first character of {NAME} counts, as in Hadoop"));
    }
    Ok(first)
}

/// `has_values` is false if the last command's lines are only keys.
pub(super) fn output(arguments: &Arguments<'_>, has_values: bool) -> Result<OutputSettings> {
    let settings = &arguments.settings;
    settings.class("mapreduce.job.outputformat.class", &["TextOutputFormat"])?;
    Ok(OutputSettings {
        path: arguments.output.unwrap_or_default().into(),
        separator: has_values
            .then(|| settings.separator("mapreduce.output.textoutputformat.separator")),
        compression: compression(settings)?,
        replication: settings.parse("dfs.replication")?.map(NonZeroU16::get),
        is_lazy: arguments.is_lazy,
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
