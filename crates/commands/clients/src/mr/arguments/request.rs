//! Converts the options of `quorate mr run` to a job description.

use std::num::NonZeroUsize;
use std::path::Path;

use quorate_jobs::api::{Policy, TaskPolicy};
use quorate_mapreduce::fields::KeyFields;
use quorate_mapreduce::job::{
    Builtin, Command, Compression, Csv, Flaw, Format, Job, Options, Partitioner, Quoting, SideFile,
    Step,
};
use quorate_mapreduce::plan::{Request, Splitting};
use quorate_mapreduce::{Error, standard};

use super::{Accepted, Codec, InputFormat, Quotes, Run, Standard, scripts};

impl Run {
    pub(in crate::mr) fn request(&self) -> Result<Request, Error> {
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

    pub(in crate::mr) fn options(&self) -> Options {
        let mut csv = Csv::default();
        csv.delimiter = self.delimiter;
        csv.quoting = self.quoting.map(|quotes| match quotes {
            Quotes::Csv => Quoting::Csv,
            Quotes::None => Quoting::None,
        });
        csv.has_no_header = self.no_header;
        csv.skipped_lines = self.skip_lines.unwrap_or(0);
        csv.columns = self.columns.iter().chain(self.column()).cloned().collect();
        let mut options = Options::default();
        options.csv = (self.format == Some(InputFormat::Csv)).then_some(csv);
        options.is_format_assumed = self.format.is_none();
        options.is_header_assumed = !self.header;
        options.encoding.clone_from(&self.encoding);
        let mut commands = [&self.mapper, &self.combiner, &self.reducer].into_iter().flatten();
        options.pipefail = !self.no_pipefail && commands.any(|it| it.contains('|'));
        let flaws = [
            (Accepted::TotalRow, Flaw::TotalRow),
            (Accepted::MissingField, Flaw::MissingField),
            (Accepted::OddNumber, Flaw::OddNumber),
            (Accepted::NotUtf8, Flaw::NotUtf8),
        ];
        let refused = flaws.into_iter().filter(|(name, _)| !self.accept.contains(name));
        options.refused_flaws = refused.map(|(_, flaw)| flaw).collect();
        options.map_memory_bytes = self.memory;
        options.reduce_memory_bytes = self.memory;
        options
    }

    /// The value of `--field`, if it is not a position.
    pub(super) fn column(&self) -> Option<&String> {
        self.field.as_ref().filter(|text| text.parse::<NonZeroUsize>().is_err())
    }

    fn standard(&self, job: Standard) -> Request {
        // If `--field` is a column name, the job reads only that column, so its position is 1.
        let field = self.field.as_ref().map(|text| text.parse().unwrap_or(1));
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
            if self.format == Some(InputFormat::Records) { Format::Records } else { Format::Text };
        job.key_separator = self.keyed.then(|| "\t".into());
        job.order = self.fields("sort-by", &self.sort_by)?;
        if let Some(fields) = self.fields("partition-by", &self.partition_by)? {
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

    fn fields(&self, option: &str, keys: &[String]) -> Result<Option<KeyFields>, Error> {
        if keys.is_empty() {
            return Ok(None);
        }
        let separator = self.separator.as_deref().unwrap_or("\t");
        let fields = KeyFields::parse(&format!("-k{}", keys.join(" -k")), separator)?;
        self.check_inside_key(option, &fields)?;
        Ok(Some(fields))
    }
}

/// Builds a step that runs a shell command, and ships the local scripts that it names.
fn command(text: &str, key_fields: usize, files: &mut Vec<SideFile>) -> Result<Step, Error> {
    if text.starts_with("builtin:") {
        return Err(Error::Invalid(format!(
            "`{text}` cannot run here; a combiner or reducer may be builtin:sum"
        )));
    }
    let command = Command::shell(&scripts::ship(text, Path::new("."), files))?;
    Ok(Step::Command(Command { text: text.into(), key_fields, ..command }))
}
