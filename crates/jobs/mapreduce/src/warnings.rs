//! Reports input that a task can process, but probably not as the user intended.
//!
//! A warning is a counter in the group [`GROUP`], so it reaches the user with the job's status. Its
//! details go to the attempt's log. A warning about a [`Flaw`] that the job refuses fails the attempt.

use crate::context::Context;
use crate::definition::Flaw;
use crate::error::{Error, Result, excerpt};
use crate::fields::KeyFields;
use crate::input::{self, Split};
use crate::job::{Builtin, Partitioner, Step};

/// The counter group for warnings. Each counter's name is a warning's text.
pub const GROUP: &str = "Warnings";

#[derive(Clone, Copy)]
pub(crate) enum Warning<'a> {
    NotUtf8,
    NumberInHeader,
    TotalRow,
    OtherSpace,
    NoValues,
    NoSuchField,
    NoSuchKeyField,
    NotANumber,
    /// A command before a `|` failed with this exit code.
    Pipeline(&'a str, u32),
}

impl Warning<'_> {
    /// The counter's name. It has no comma or `=`, because programs parse Hadoop's counters.
    pub(crate) fn text(self) -> String {
        match self {
            Self::NotUtf8 => "the input is not all UTF-8; name its --encoding".into(),
            Self::NumberInHeader => "a header holds a number; pass --no-header if that row is data".into(),
            Self::TotalRow => "the last row of a table looks like a total; it was read as data".into(),
            Self::OtherSpace => "a word contains a space that is not ASCII; only ASCII spaces separate words".into(),
            Self::NoValues => "no record has a TAB; --keyed leaves no text to read".into(),
            Self::NoSuchField => "no record has the field that --field names".into(),
            Self::NoSuchKeyField => {
                "no key has the field to sort or partition by; check the separator and the key's fields".into()
            }
            Self::NotANumber => "a field that is sorted as a number is not a plain decimal number".into(),
            Self::Pipeline(command, code) => {
                let command = command.replace(|c: char| c.is_control() || ",=".contains(c), " ");
                format!("`{command:.40}` in a pipeline exited with code {code}")
            }
        }
    }

    /// The flaw, its name for `--accept`, and what is wrong.
    fn flaw(self) -> Option<(Flaw, &'static str, &'static str)> {
        let missing = |problem| (Flaw::MissingField, "missing-field", problem);
        Some(match self {
            Self::NotUtf8 => (Flaw::NotUtf8, "not-utf8", "is not UTF-8: name its --encoding"),
            Self::TotalRow => (Flaw::TotalRow, "total-row", "looks like a total: remove the row"),
            Self::NotANumber => (
                Flaw::OddNumber,
                "odd-number",
                "has no plain decimal number to sort by: rewrite it",
            ),
            Self::NoValues => {
                missing("has no text after a TAB, nor has a record after it: leave out --keyed")
            }
            Self::NoSuchField => missing(
                "lacks the field, and so do the records after it: check --field and --format",
            ),
            Self::NoSuchKeyField => missing(
                "lacks the field to sort or partition by, and so do the keys after it: check the separator",
            ),
            _ => return None,
        })
    }
}

/// Fails if the job refuses this flaw of the map's input, and otherwise warns. `line` counts from the
/// start of the split. It is `None` for the output of the user's code.
pub(crate) fn report(
    context: &Context<'_>,
    warning: Warning<'_>,
    line: Option<u64>,
    details: &str,
) -> Result<()> {
    let input = &context.order.assignment.input;
    let split = Split::parse(input)?;
    let is_refused = |flaw: Flaw| {
        context.options.refused_flaws.contains(&flaw)
            && match flaw {
                // Only the first split of a file can fail the job, because a later one may be too short to
                // judge.
                Flaw::MissingField => split.range.start == 0,
                // A total row does not distort the result of `grep`, which treats each row independently.
                Flaw::TotalRow => !matches!(context.job.mapper, Step::Builtin(Builtin::Grep(_))),
                _ => true,
            }
    };
    let Some((_, name, problem)) = warning.flaw().filter(|(flaw, ..)| is_refused(*flaw)) else {
        context.warn(warning, &format!("{input} has {details}"));
        return Ok(());
    };
    let place = match line {
        Some(line) => format!("line {}", input::records_before(context, &split)? + line),
        None => "the mapper's output for a line".into(),
    };
    Err(Error::BadData(format!(
        "{place} of {} ({details}) {problem}, or pass `--accept {name}` for a result that may be wrong",
        split.path
    )))
}

/// Reports the first text that is not UTF-8.
pub(crate) struct Utf8Check<'a> {
    context: Option<&'a Context<'a>>,
    /// Whether such text changes the result. Otherwise it is only a warning.
    is_flaw: bool,
}

impl<'a> Utf8Check<'a> {
    pub(crate) fn new(context: &'a Context<'a>, is_flaw: bool) -> Self {
        Self { context: Some(context), is_flaw }
    }

    /// Returns whether the text is UTF-8.
    #[inline]
    pub(crate) fn see(&mut self, text: &[u8]) -> Result<bool> {
        let is_valid = text.is_ascii() || str::from_utf8(text).is_ok();
        if !is_valid && let Some(context) = self.context.take() {
            if self.is_flaw {
                report(context, Warning::NotUtf8, Some(context.line()), &excerpt(text))?;
            } else {
                let details = format!("{} has {}", context.order.assignment.input, excerpt(text));
                context.warn(Warning::NotUtf8, &details);
            }
        }
        Ok(is_valid)
    }
}

/// Reports if a map's keys do not have the fields by which the job sorts or partitions.
pub(crate) struct KeyCheck<'a> {
    context: &'a Context<'a>,
    /// The selections that no key has matched so far.
    unmatched: Vec<&'a KeyFields>,
    /// The sort order, until a key has an odd number.
    numeric: Option<&'a KeyFields>,
    /// The first key, and its line.
    example: Option<(String, Option<u64>)>,
}

impl<'a> KeyCheck<'a> {
    pub(crate) fn new(context: &'a Context<'a>) -> Self {
        let order = context.job.order.as_ref();
        let partitioner = &context.job.partitioner;
        let partition =
            if let Partitioner::Fields(fields) = partitioner { Some(fields) } else { None };
        Self {
            context,
            unmatched: order.into_iter().chain(partition).collect(),
            numeric: order,
            example: None,
        }
    }

    #[inline]
    pub(crate) fn see(&mut self, key: &[u8]) -> Result<()> {
        let context = self.context;
        // The line is known only for built-in mappers, because user code reads ahead of its output.
        let line = || matches!(context.job.mapper, Step::Builtin(_)).then(|| context.line());
        if !self.unmatched.is_empty() {
            self.unmatched.retain(|fields| !fields.are_all_in(key));
            self.example.get_or_insert_with(|| (excerpt(key), line()));
        }
        if let Some(number) = self.numeric.and_then(|order| order.odd_number(key)) {
            self.numeric = None;
            let details = format!("{} in the key {}", excerpt(number), excerpt(key));
            report(context, Warning::NotANumber, line(), &details)?;
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<()> {
        if self.unmatched.is_empty() {
            return Ok(());
        }
        let Some((key, line)) = self.example else {
            return Ok(());
        };
        report(self.context, Warning::NoSuchKeyField, line, &format!("the key {key}"))
    }
}
