//! Refuses options of `quorate mr run` that the job would ignore, or that cannot work together.

use quorate_mapreduce::Error;
use quorate_mapreduce::fields::KeyFields;

use super::Standard::{Grep, Index, Sort, Top, Wordcount};
use super::{InputFormat, Run};

impl Run {
    pub(super) fn check(&self) -> Result<(), Error> {
        let is = |job| self.job == Some(job);
        let sorts = self.reduces.map_or(!is(Grep), |reduces| reduces > 0);
        let is_csv = self.format == Some(InputFormat::Csv);
        let has_mapper = self.mapper.is_some();
        let options = [
            ("pattern", self.pattern.is_some(), is(Grep)),
            ("field", self.field.is_some(), is(Wordcount) || is(Top)),
            ("limit", self.limit.is_some(), is(Top)),
            ("reducer", self.reducer.is_some(), sorts),
            ("combiner", self.combiner.is_some(), sorts),
            ("key-fields", self.key_fields.is_some(), sorts),
            ("sort-by", !self.sort_by.is_empty(), sorts && (is(Sort) || has_mapper)),
            ("partition-by", !self.partition_by.is_empty(), sorts),
            (
                "separator",
                self.separator.is_some(),
                self.sort_by.len() + self.partition_by.len() > 0,
            ),
            ("total-order", self.total_order, sorts && !is(Index)),
            ("pipefail", self.pipefail, has_mapper),
            ("no-pipefail", self.no_pipefail, has_mapper),
        ];
        if let Some((name, ..)) =
            options.iter().find(|(_, is_given, applies)| *is_given && !applies)
        {
            return Err(Error::Invalid(format!("--{name} does not apply to this job")));
        }
        let has_table_option = self.delimiter.is_some()
            || self.quoting.is_some()
            || self.header
            || self.no_header
            || self.skip_lines.is_some()
            || !self.columns.is_empty();
        let problem = match self.column() {
            _ if has_table_option && !is_csv => {
                "--delimiter, --quoting, --header, --no-header, --skip-lines and --columns need --format csv"
            }
            _ if is_csv && self.separator.is_some() && !has_mapper => {
                "the cells of a row are sorted as TAB-separated fields; name the file's separator with --delimiter"
            }
            Some(_) if !is_csv => {
                "--field takes a number from 1, or a column's name with --format csv"
            }
            Some(_) if self.keyed || !self.columns.is_empty() => {
                "with --keyed or --columns, --field takes a number"
            }
            _ => return Ok(()),
        };
        Err(Error::Invalid(problem.into()))
    }

    /// Only the key is sorted and partitioned, so a field after it would always be empty.
    pub(super) fn check_inside_key(&self, option: &str, fields: &KeyFields) -> Result<(), Error> {
        let wanted = fields.field_max();
        let key_fields = self.key_fields.map_or(1, usize::from);
        if self.separator.as_deref().is_some_and(|it| it != "\t") || wanted <= key_fields {
            return Ok(());
        }
        let remedy = match self.mapper {
            Some(_) => format!("pass --key-fields {wanted}"),
            None if self.keyed => "leave out --keyed".into(),
            None => return Ok(()),
        };
        Err(Error::Invalid(format!(
            "--{option} uses field {wanted}, but the key ends with field {key_fields}: {remedy}"
        )))
    }
}

/// Parses a separator. A shell passes `'\t'` as two characters, so the usual escapes are decoded.
pub(super) fn separator(text: &str) -> Result<String, String> {
    let mut decoded = String::new();
    let mut rest = text;
    while let Some((before, escape)) =
        rest.split_once('\\').filter(|(_, escape)| !escape.is_empty())
    {
        let code = |digits: std::ops::Range<usize>, radix| {
            let number =
                u8::from_str_radix(escape.get(digits.clone())?, radix).ok().filter(u8::is_ascii)?;
            Some((char::from(number), digits.end))
        };
        let found = match escape.as_bytes()[0] {
            b't' => Some(('\t', 1)),
            b'\\' => Some(('\\', 1)),
            b'x' => code(1..3, 16),
            b'u' => code(1..5, 16),
            _ => code(0..3, 8).or_else(|| code(0..1, 8)),
        };
        let (character, length) =
            found.ok_or(r"the escapes are \t, \\, \0, \001, \x01 and \u0001")?;
        decoded.extend(before.chars().chain([character]));
        rest = &escape[length..];
    }
    Ok(decoded + rest)
}

pub(super) fn delimiter(text: &str) -> Result<u8, String> {
    match separator(text)?.as_bytes() {
        b"tab" | b"TAB" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote".into()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        run: Run,
    }

    fn problem(options: &str) -> Option<String> {
        let line = Line::try_parse_from(format!("run -i in -o out {options}").split(' '));
        line.map_or_else(
            |error| Some(error.to_string()),
            |it| it.run.request().err().map(|it| it.to_string()),
        )
    }

    #[test]
    fn options_that_cannot_work_are_refused_with_the_remedy() {
        for (options, remedy) in [
            ("--mapper cat --sort-by 2,2nr", "--key-fields 2"),
            ("--mapper cat --sort-by 1,2", "--key-fields 2"),
            (r"--mapper cat --key-fields 2 --separator \t --partition-by 3,3", "--key-fields 3"),
            ("sort --keyed --sort-by 2,2", "leave out --keyed"),
            ("sort --sort-by 3,2", "does not select key fields"),
            ("--mapper cat --reduces 0 --partition-by 1,1", "--partition-by does not apply"),
            ("--mapper cat --reduces 0 --key-fields 2", "--key-fields does not apply"),
            ("--mapper cat --reducer builtin:max", "builtin:sum"),
            (r"sort --sort-by 2 --separator \s", "escapes"),
            ("sort --no-header", "--format csv"),
            ("sort --format csv --sort-by 2 --separator ;", "--delimiter"),
            ("top --field city", "--format csv"),
            ("top --field 0", "from 1"),
        ] {
            assert!(
                problem(options).is_some_and(|it| it.contains(remedy)),
                "{options}: {:?}",
                problem(options)
            );
        }
        for options in [
            "sort --sort-by 3,3",
            "--mapper cat --sort-by 2,2 --separator ,",
            "top --format csv --field city",
        ] {
            assert_eq!(problem(options), None, "{options}");
        }
    }

    #[test]
    fn a_separator_may_be_written_as_an_escape() {
        let cases = [
            (r"\t", "\t"),
            (r"\001", "\x01"),
            (r"a\x1fb", "a\x1fb"),
            (r"\u0001", "\x01"),
            (r"\0", "\0"),
        ];
        for (typed, meant) in cases.into_iter().chain([(r"\", r"\"), (r"\\t", r"\t"), ("→", "→")])
        {
            assert_eq!(separator(typed).as_deref(), Ok(meant));
        }
    }
}
