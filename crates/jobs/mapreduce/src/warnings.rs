//! Reports input that a task can process, but probably not as the user intended.
//!
//! A warning is a counter in the group [`GROUP`], so it reaches the user with the job's status. Its
//! details go to the attempt's log.

use crate::context::Context;
use crate::error::excerpt;
use crate::fields::KeyFields;
use crate::job::Partitioner;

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
}

/// Warns about the first text that is not UTF-8.
pub(crate) struct Utf8Check<'a>(Option<&'a Context<'a>>);

impl<'a> Utf8Check<'a> {
    pub(crate) fn new(context: &'a Context<'a>) -> Self {
        Self(Some(context))
    }

    /// Returns whether the text is UTF-8.
    #[inline]
    pub(crate) fn see(&mut self, text: &[u8]) -> bool {
        let is_valid = text.is_ascii() || str::from_utf8(text).is_ok();
        if !is_valid && let Some(context) = self.0.take() {
            context.warn(
                Warning::NotUtf8,
                &format!("{} has {}", context.order.assignment.input, excerpt(text)),
            );
        }
        is_valid
    }
}

/// Warns if a map's keys do not have the fields by which the job sorts or partitions.
pub(crate) struct KeyCheck<'a> {
    context: &'a Context<'a>,
    /// The selections that no key has matched so far.
    unmatched: Vec<&'a KeyFields>,
    /// The sort order, until a key has an odd number.
    numeric: Option<&'a KeyFields>,
    example: Option<String>,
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
    pub(crate) fn see(&mut self, key: &[u8]) {
        if !self.unmatched.is_empty() {
            self.unmatched.retain(|fields| !fields.are_all_in(key));
            self.example.get_or_insert_with(|| excerpt(key));
        }
        if let Some(number) = self.numeric.and_then(|order| order.odd_number(key)) {
            self.context.warn(
                Warning::NotANumber,
                &format!("{} in the key {}", excerpt(number), excerpt(key)),
            );
            self.numeric = None;
        }
    }

    pub(crate) fn finish(self) {
        if let Some(key) = self.example.filter(|_| !self.unmatched.is_empty()) {
            self.context.warn(Warning::NoSuchKeyField, &format!("the first key is {key}"));
        }
    }
}
