//! Parses Hadoop Streaming's command line. Unlike Hadoop, it accepts the options in any order.

use super::settings::Settings;
use crate::error::{Error, Result};
use crate::job::SideFile;
use crate::storage::LOCAL;

#[derive(Default)]
pub(super) struct Arguments<'a> {
    pub(super) settings: Settings,
    pub(super) inputs: Vec<String>,
    pub(super) output: Option<&'a str>,
    pub(super) mapper: Option<&'a str>,
    pub(super) combiner: Option<&'a str>,
    pub(super) reducer: Option<&'a str>,
    pub(super) files: Vec<SideFile>,
    pub(super) environment: Vec<(&'a str, &'a str)>,
    pub(super) is_lazy: bool,
    pub(super) is_background: bool,
}

impl<'a> Arguments<'a> {
    pub(super) fn parse(arguments: &'a [String]) -> Result<Self> {
        let mut options = Self::default();
        let mut words = arguments.iter().peekable();
        while let Some(word) = words.next() {
            match word.trim_start_matches('-') {
                _ if !word.starts_with('-') => {
                    return Err(Error::Invalid(format!(
                        "unexpected argument `{word}`; quote a command with spaces"
                    )));
                }
                "lazyOutput" => options.is_lazy = true,
                "background" => options.is_background = true,
                "verbose" => {}
                name if name.len() > 1 && name.starts_with('D') => options.set("D", &name[1..])?,
                name => {
                    let missing = || Error::Invalid(format!("{word} needs a value"));
                    options.set(name, words.next().ok_or_else(missing)?)?;
                    let takes_several = matches!(name, "input" | "file");
                    while let Some(value) =
                        words.next_if(|word| takes_several && !word.starts_with('-'))
                    {
                        options.set(name, value)?;
                    }
                }
            }
        }
        options.add_listed_settings();
        Ok(options)
    }

    /// Adds the inputs and files that are given as settings.
    fn add_listed_settings(&mut self) {
        let list = |name| -> Vec<String> {
            listed(self.settings.text(name).unwrap_or_default())
                .map(|path| path.trim().into())
                .collect()
        };
        let inputs = list("mapreduce.input.fileinputformat.inputdir");
        let files = [
            (list("mapreduce.job.cache.files"), list("tmpfiles"), false),
            (list("mapreduce.job.cache.archives"), list("tmparchives"), true),
        ];
        self.inputs.splice(0..0, inputs);
        for (stored, local, is_archive) in files {
            stored.iter().for_each(|path| self.ship(path, is_archive));
            local.iter().for_each(|path| self.ship(&local_by_default(path), is_archive));
        }
    }

    fn set(&mut self, name: &str, value: &'a str) -> Result<()> {
        let pair = || {
            value
                .split_once('=')
                .ok_or_else(|| Error::Invalid(format!("-{name} takes NAME=VALUE, not `{value}`")))
        };
        match name {
            "input" => self.inputs.extend(listed(value).map(String::from)),
            "output" => self.output = Some(value),
            "mapper" => self.mapper = Some(value),
            "combiner" => self.combiner = Some(value),
            "reducer" => self.reducer = Some(value),
            "file" | "files" | "archives" => listed(value)
                .for_each(|path| self.ship(&local_by_default(path), name == "archives")),
            "cacheFile" | "cacheArchive" => {
                listed(value).for_each(|path| self.ship(path, name == "cacheArchive"))
            }
            "cmdenv" => self.environment.push(pair()?),
            "D" | "jobconf" => pair().map(|(name, value)| self.settings.set(name, value))?,
            "numReduceTasks" => self.settings.set("mapreduce.job.reduces", value),
            "partitioner" | "inputformat" | "outputformat" => {
                self.settings.set(&format!("mapreduce.job.{name}.class"), value)
            }
            "libjars" => {}
            "io" => ["map.input", "map.output", "reduce.input", "reduce.output"]
                .iter()
                .for_each(|pipe| self.settings.set(&format!("stream.{pipe}"), value)),
            _ => return Err(Error::Invalid(format!("the option -{name} is not supported"))),
        }
        Ok(())
    }

    fn ship(&mut self, path: &str, is_archive: bool) {
        let file = SideFile::new(path, is_archive);
        if !self.files.contains(&file) {
            self.files.push(file);
        }
    }
}

fn local_by_default(path: &str) -> String {
    if path.contains(":/") { path.into() } else { format!("{LOCAL}{path}") }
}

/// Splits a comma-separated list of paths, ignoring commas inside glob braces.
fn listed(paths: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let separates = move |c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    };
    paths.split(separates).filter(|path| !path.is_empty())
}
