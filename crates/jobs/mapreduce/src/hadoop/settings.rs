//! Hadoop's `-D` settings, under their current and older names.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::{Error, Result};
use crate::steps::variable_name;

const RENAMED: [(&str, &str); 24] = [
    (
        "key.value.separator.in.input.line",
        "mapreduce.input.keyvaluelinerecordreader.key.value.separator",
    ),
    ("map.output.key.field.separator", "mapreduce.map.output.key.field.separator"),
    ("io.sort.mb", "mapreduce.task.io.sort.mb"),
    ("mapred.job.name", "mapreduce.job.name"),
    ("mapred.line.input.format.linespermap", "mapreduce.input.lineinputformat.linespermap"),
    ("mapred.map.max.attempts", "mapreduce.map.maxattempts"),
    ("mapred.map.tasks", "mapreduce.job.maps"),
    ("mapred.map.tasks.speculative.execution", "mapreduce.map.speculative"),
    ("mapred.max.split.size", "mapreduce.input.fileinputformat.split.maxsize"),
    ("mapred.min.split.size", "mapreduce.input.fileinputformat.split.minsize"),
    ("mapred.output.compress", "mapreduce.output.fileoutputformat.compress"),
    ("mapred.output.compression.codec", "mapreduce.output.fileoutputformat.compress.codec"),
    ("mapred.output.key.comparator.class", "mapreduce.job.output.key.comparator.class"),
    ("mapred.partitioner.class", "mapreduce.job.partitioner.class"),
    ("mapred.reduce.max.attempts", "mapreduce.reduce.maxattempts"),
    ("mapred.reduce.tasks", "mapreduce.job.reduces"),
    ("mapred.reduce.tasks.speculative.execution", "mapreduce.reduce.speculative"),
    ("mapred.skip.map.max.skip.records", "mapreduce.map.skip.maxrecords"),
    ("mapred.skip.reduce.max.skip.groups", "mapreduce.reduce.skip.maxgroups"),
    ("mapred.task.timeout", "mapreduce.task.timeout"),
    ("mapred.text.key.comparator.options", "mapreduce.partition.keycomparator.options"),
    ("mapred.text.key.partitioner.options", "mapreduce.partition.keypartitioner.options"),
    ("mapred.textoutputformat.separator", "mapreduce.output.textoutputformat.separator"),
    ("mapred.input.format.class", "mapreduce.job.inputformat.class"),
];

#[derive(Default)]
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Stores a setting. If Hadoop has renamed it, the value is stored under both names.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let renamed = RENAMED.into_iter().find(|(old, new)| name == *old || name == *new);
        let (old, new) = renamed.unwrap_or((name, name));
        self.0.extend([old, new].map(|name| (name.into(), value.into())));
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn separator(&self, name: &str) -> String {
        self.text(name).unwrap_or("\t").into()
    }

    /// Parses a setting as a number or boolean.
    pub(super) fn parse<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            let value = text.trim().to_ascii_lowercase().parse();
            value.map_err(|_| Error::Invalid(format!("`{text}` is not a valid value for {name}")))
        };
        self.text(name).map(parse).transpose()
    }

    /// Returns the unqualified name of the Java class in a setting. Defaults to the first class in
    /// `supported`.
    pub(super) fn class(&self, name: &str, supported: &[&'static str]) -> Result<&'static str> {
        let class = self.text(name).unwrap_or(supported[0]);
        let simple = hadoop_class(class).unwrap_or(class);
        supported.iter().copied().find(|known| *known == simple).ok_or_else(|| {
            Error::Invalid(format!(
                "Quorate cannot run the Java class {class}; it supports {}",
                supported.join(", ")
            ))
        })
    }

    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(name, value)| (variable_name(name), value.clone())).collect()
    }
}

/// Returns the unqualified name of a class, if it is one of Hadoop's own.
pub(super) fn hadoop_class(name: &str) -> Option<&str> {
    name.strip_prefix("org.apache.hadoop.")?.rsplit('.').next()
}
