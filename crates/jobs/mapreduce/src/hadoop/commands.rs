//! The mapper, combiner and reducer of a streaming job, and what they read and write.

use std::collections::BTreeMap;

use super::options::Arguments;
use super::settings::{Settings, hadoop_class};
use crate::definition::{Options, Parts};
use crate::error::{Error, Result};
use crate::job::{Builtin, Command, Job, Step};
use crate::storage::LOCAL;

/// Sets the job's steps. Returns whether its output has values.
pub(super) fn set_steps(
    job: &mut Job,
    options: &mut Options,
    arguments: &Arguments<'_>,
    reduces: u32,
) -> Result<bool> {
    let settings = &arguments.settings;
    let text = arguments.mapper.filter(|text| hadoop_class(text) != Some("IdentityMapper"));
    let mapper = command(arguments, text.unwrap_or("cat"), "map")?;
    job.reducer = reducer(arguments, arguments.reducer.unwrap_or("NONE"))?;
    job.combiner = arguments.combiner.map(|text| combiner(arguments, text, &mapper)).transpose()?;
    job.mapper = Step::Command(mapper);

    let [map_input, map_output, reduce_input, reduce_output] =
        ["map.input", "map.output", "reduce.input", "reduce.output"]
            .map(|it| is_key_only(settings, it));
    let map_output = map_output?;
    let reduce_input = reduce_input?;
    let reduce_output = reduce_output?;
    let usual = if job.has_input_keys() { Parts::Both } else { Parts::Value };
    let ignores_key: Option<bool> = settings.parse("stream.map.input.ignoreKey")?;
    let parts = if map_input? {
        Some(Parts::Key)
    } else {
        ignores_key.map(|it| if it { Parts::Value } else { Parts::Both })
    };
    options.map_input = parts.filter(|parts| *parts != usual);

    let runs = |step: Option<&Step>| reduces > 0 && matches!(step, Some(Step::Command(_)));
    let has_reducer = runs(Some(&job.reducer));
    let has_combiner = runs(job.combiner.as_ref());
    options.reduce_input = (reduce_input && (has_reducer || has_combiner)).then_some(Parts::Key);
    // Hadoop gives such a reducer the value "(null)", and fails in such a combiner.
    if map_output && !reduce_input && (has_reducer || has_combiner) {
        return Err(Error::Invalid(
            "stream.map.output=keyonlytext needs stream.reduce.input=keyonlytext".into(),
        ));
    }
    if has_combiner && map_output != reduce_output {
        return Err(Error::Invalid(
            "with a combiner, stream.map.output and stream.reduce.output must be equal".into(),
        ));
    }
    let aggregates = reduces > 0 && job.reducer == Step::Builtin(Builtin::Aggregate);
    Ok(if has_reducer { !reduce_output } else { aggregates || !map_output })
}

fn is_key_only(settings: &Settings, pipe: &str) -> Result<bool> {
    let name = format!("stream.{pipe}");
    match settings.text(&name).unwrap_or("text").to_ascii_lowercase().as_str() {
        "text" => Ok(false),
        "keyonlytext" => Ok(true),
        other => Err(Error::Invalid(format!(
            "-io or {name} is {other}; Quorate supports text and keyonlytext"
        ))),
    }
}

fn reducer(arguments: &Arguments<'_>, text: &str) -> Result<Step> {
    match (text, hadoop_class(text)) {
        ("NONE", _) | (_, Some("IdentityReducer")) => Ok(Step::Builtin(Builtin::Identity)),
        _ if text.eq_ignore_ascii_case("aggregate") => Ok(Step::Builtin(Builtin::Aggregate)),
        _ => command(arguments, text, "reduce").map(Step::Command),
    }
}

/// Builds the combiner step. A combiner must preserve keys, so its output lines are split at the
/// same key boundary as its input lines.
fn combiner(arguments: &Arguments<'_>, text: &str, mapper: &Command) -> Result<Step> {
    let Step::Command(mut combiner) = reducer(arguments, text)? else {
        return Ok(Step::Builtin(Builtin::Identity));
    };
    combiner.output_separator.clone_from(&combiner.input_separator);
    let keeps_fields =
        mapper.output_separator == combiner.input_separator || mapper.key_fields == 0;
    combiner.key_fields = if keeps_fields { mapper.key_fields } else { 1 };
    Ok(Step::Command(combiner))
}

fn command(arguments: &Arguments<'_>, text: &str, phase: &str) -> Result<Command> {
    if hadoop_class(text).is_some() {
        return Err(Error::Invalid(format!(
            "Quorate cannot run the Java class {text}; use a command"
        )));
    }
    let settings = &arguments.settings;
    let key_fields = if is_key_only(settings, &format!("{phase}.output"))? {
        0
    } else {
        settings.parse(&format!("stream.num.{phase}.output.key.fields"))?.unwrap_or(1)
    };
    let mut words = split(text)?;
    if let Some(word) = words.iter().find(|word| ["|", "&&", ">", "<"].contains(&word.as_str()))
        && text.contains(&format!(" {word} "))
    {
        settings.warn(format!(
            "`{text}` runs without a shell, as in Hadoop, so `{word}` is an argument; use sh -c"
        ));
    }
    // Tutorials often refer to an uploaded script by its path on the client. That path does not
    // exist on the workers, so replace it with the side file's name.
    for word in &mut words {
        if let Some(file) =
            arguments.files.iter().find(|file| file.path.strip_prefix(LOCAL) == Some(word))
        {
            word.clone_from(&file.name);
        }
    }
    Ok(Command {
        text: text.into(),
        words,
        input_separator: settings.separator(&format!("stream.{phase}.input.field.separator")),
        output_separator: settings.separator(&format!("stream.{phase}.output.field.separator")),
        key_fields,
        ignores_exit_code: settings.parse("stream.non.zero.exit.is.failure")? == Some(false),
    })
}

/// Splits a command into words. As in Hadoop, `#` and `\` are ordinary characters, so `tr , \t`
/// gets its backslash. It escapes only a quote or a space, or what it escapes in a shell's double
/// quotes.
fn split(text: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let is_escapable = |next: &char| match quote {
            None => "'\" ".contains(*next),
            Some(quote) => quote == '"' && "\"$`\\".contains(*next),
        };
        match (c, quote) {
            ('\\', _) => word.get_or_insert_default().push(rest.next_if(is_escapable).unwrap_or(c)),
            (' ' | '\t' | '\n', None) => words.extend(word.take()),
            ('\'' | '"', None) => {
                quote = Some(c);
                word = Some(word.unwrap_or_default());
            }
            _ if quote == Some(c) => quote = None,
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    if words.is_empty() || quote.is_some() {
        return Err(Error::Invalid(format!(
            "the command `{text}` is empty or has an unclosed quote"
        )));
    }
    Ok(words)
}

/// The variables of `mapreduce.PHASE.env`, which is a list of `NAME=VALUE` or has one setting for
/// each variable.
pub(super) fn environment(settings: &Settings, phase: &str) -> Result<BTreeMap<String, String>> {
    let name = format!("mapreduce.{phase}.env");
    let (list, is_own) = match settings.text(&name) {
        Some(list) => (list, true),
        None => (settings.text("mapred.child.env").unwrap_or_default(), false),
    };
    let mut pairs = Vec::new();
    for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
        let name = if is_own { name.as_str() } else { "mapred.child.env" };
        let wrong = || Error::Invalid(format!("{name} takes NAME=VALUE,..., not `{list}`"));
        pairs.push(pair.split_once('=').ok_or_else(wrong)?);
    }
    pairs.extend(settings.below(&format!("{name}.")));
    Ok(pairs.into_iter().map(|(name, value)| (name.trim().into(), value.into())).collect())
}
