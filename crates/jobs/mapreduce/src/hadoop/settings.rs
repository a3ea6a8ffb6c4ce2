//! Hadoop's `-D` settings, under their current and older names.
//!
//! Each lookup is recorded. [`Settings::review`] can therefore tell which settings the job ignores.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::catalog::{self, RENAMED, Verdict};
use crate::error::{Error, Result};
use crate::steps::variable_name;

#[derive(Default)]
pub(super) struct Settings {
    /// The values by their current names.
    values: BTreeMap<String, String>,
    /// The name under which the user gave each setting.
    spellings: BTreeMap<String, String>,
    asked: RefCell<BTreeSet<String>>,
    warnings: RefCell<Vec<String>>,
}

impl Settings {
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let name = name.trim();
        let current = RENAMED.iter().find(|(old, _)| name == *old).map_or(name, |(_, new)| new);
        self.values.insert(current.into(), value.into());
        self.spellings.insert(current.into(), name.into());
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.asked.borrow_mut().insert(name.into());
        self.values.get(name).map(String::as_str)
    }

    /// The settings whose names start with `prefix`, without it.
    pub(super) fn below(&self, prefix: &str) -> Vec<(&str, &str)> {
        self.values
            .keys()
            .filter_map(|name| Some((name.strip_prefix(prefix)?, self.text(name)?)))
            .collect()
    }

    /// Reads a separator or delimiter. As in Hadoop, it has no escapes.
    pub(super) fn literal(&self, name: &str) -> Option<&str> {
        let text = self.text(name)?;
        if text.len() > 1 && text.starts_with('\\') {
            self.warn(format!(
                "{name} is the characters `{text}`, as in Hadoop; for a control character, write $'{text}' in bash"
            ));
        }
        Some(text)
    }

    pub(super) fn separator(&self, name: &str) -> String {
        self.literal(name).unwrap_or("\t").into()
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
        let class = self.text(name).unwrap_or(supported[0]).trim();
        let simple = hadoop_class(class).unwrap_or(class);
        supported.iter().copied().find(|known| *known == simple).ok_or_else(|| {
            Error::Invalid(format!(
                "Quorate cannot run the Java class {class}; for {name}, it supports {}",
                supported.join(", ")
            ))
        })
    }

    /// All settings as environment variables, under their current and older names.
    pub(super) fn variables(&self) -> Result<BTreeMap<String, String>> {
        let limit: i64 = self.parse("stream.jobconf.truncate.limit")?.unwrap_or(-1);
        let older = RENAMED.iter().filter_map(|(old, new)| Some((*old, self.values.get(*new)?)));
        let all = self.values.iter().map(|(name, value)| (name.as_str(), value)).chain(older);
        let truncated =
            |value: &str| value.chars().take(limit.try_into().unwrap_or(usize::MAX)).collect();
        Ok(all.map(|(name, value)| (variable_name(name), truncated(value))).collect())
    }

    pub(super) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.borrow_mut();
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Judges the settings that were never looked up, and returns all warnings.
    pub(super) fn review(&self) -> Result<Vec<String>> {
        let asked = self.asked.borrow();
        for (name, value) in self.values.iter().filter(|(name, _)| !asked.contains(*name)) {
            let verdict = catalog::judge(name, value);
            let given = &self.spellings[name];
            let known = asked.iter().map(String::as_str).chain(RENAMED.iter().map(|(old, _)| *old));
            let distance =
                |other: &str| strsim::levenshtein(&given.to_lowercase(), &other.to_lowercase());
            let similar =
                known.filter(|it| it != given && distance(it) <= 2).min_by_key(|it| distance(it));
            match (verdict, similar) {
                (Verdict::Refused(reason), _) => {
                    return Err(Error::Invalid(format!(
                        "the setting {given}={value} is not supported: {reason}"
                    )));
                }
                (Verdict::Harmless, _) | (Verdict::Foreign, None) => {}
                (_, Some(similar)) => {
                    self.warn(format!("the setting {given} has no effect; did you mean {similar}?"))
                }
                (Verdict::Unknown, None) => {
                    self.warn(format!("the setting {given} has no effect{}", hint(name)))
                }
            }
        }
        Ok(self.warnings.take())
    }
}

fn hint(name: &str) -> &'static str {
    match name {
        "mapreduce.partition.keycomparator.options" => {
            " without -D mapreduce.job.output.key.comparator.class=KeyFieldBasedComparator"
        }
        "mapreduce.partition.keypartitioner.options" | "num.key.fields.for.partition" => {
            " without -partitioner KeyFieldBasedPartitioner"
        }
        "mapreduce.output.fileoutputformat.compress.codec" => {
            " without -D mapreduce.output.fileoutputformat.compress=true"
        }
        _ => ": Quorate does not know it, or it does not apply to this job",
    }
}

/// Returns the unqualified name of a class, if it is one of Hadoop's own.
pub(super) fn hadoop_class(name: &str) -> Option<&str> {
    name.strip_prefix("org.apache.hadoop.")?.rsplit('.').next()
}
