//! Calls a Rust job's map or reduce function on the records received from the task process.

use std::io::{self, Read, Write};

use super::api::{Emitter, MapReduce, Outcome, Output, Record};
use super::encoding::Decode;
use crate::input::Scanner;
use crate::record::Span;

pub(super) fn map(
    mut job: impl MapReduce,
    file: &str,
    input: impl Read + Send,
    pipe: &mut dyn Write,
) -> Outcome {
    let mut input = Scanner::new(input);
    let mut out = Emitter::new(pipe);
    while let Some(span) = input.record()? {
        let (key, value) = span.of(input.bytes());
        job.map(Record { file, key, value }, &mut out)?;
    }
    out.finish()
}

pub(super) fn reduce(
    mut job: impl MapReduce,
    input: impl Read + Send,
    pipe: &mut dyn Write,
) -> Outcome {
    let mut input = Scanner::new(input);
    let mut out = Output::new(pipe);
    let mut groups = Groups { next: input.record(), input, key: Vec::new() };
    while let Ok(Some(span)) = &groups.next {
        span.of(groups.input.bytes()).0.clone_into(&mut groups.key);
        job.reduce(decode(&groups.key)?, std::iter::from_fn(|| groups.value()), &mut out)?;
        // Skip the values that the job did not read.
        while groups.value::<()>().is_some() {}
    }
    groups.next?;
    out.flush()
}

struct Groups<'a> {
    input: Scanner<'a>,
    /// A read error is stored here until the job's function returns, because the iterator over
    /// values cannot report errors.
    next: io::Result<Option<Span>>,
    key: Vec<u8>,
}

impl Groups<'_> {
    /// The next value of the current key.
    fn value<V: Decode>(&mut self) -> Option<V> {
        let (key, value) = self.next.as_ref().ok()?.as_ref()?.of(self.input.bytes());
        if key != self.key {
            return None;
        }
        let value = decode(value).map_err(|error| self.next = Err(error)).ok()?;
        self.next = self.input.record();
        Some(value)
    }
}

fn decode<T: Decode>(mut bytes: &[u8]) -> io::Result<T> {
    let mismatch = || {
        io::Error::other(format!("{} cannot decode what it encoded", std::any::type_name::<T>()))
    };
    T::decode(&mut bytes, true).ok_or_else(mismatch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::encode;

    /// A job that outputs the first word of each length.
    struct First;

    impl MapReduce for First {
        type Key = u32;
        type Value = String;

        fn map(&mut self, record: Record<'_>, out: &mut Emitter<'_, Self>) -> Outcome {
            record
                .text()
                .split(' ')
                .try_for_each(|word| out.emit(&(word.len() as u32), word.into()))
        }

        fn reduce(
            &mut self,
            length: u32,
            mut words: impl Iterator<Item = String>,
            out: &mut Output<'_>,
        ) -> Outcome {
            out.write(length, words.next().ok_or("no value")?)
        }
    }

    /// MR-1
    #[test]
    fn a_reduce_sees_each_key_once_even_if_it_leaves_values_unread() {
        let [mut input, mut mapped, mut reduced, mut expected] = [const { Vec::new() }; 4];
        encode(b"", b"a b cc dd ee fff", &mut input);
        map(First, "", input.as_slice(), &mut mapped).unwrap();
        reduce(First, mapped.as_slice(), &mut reduced).unwrap();
        for line in ["1\ta", "2\tcc", "3\tfff"] {
            encode(line.as_bytes(), b"", &mut expected);
        }
        assert_eq!(reduced, expected);
        assert!(reduce(First, &mapped[..mapped.len() - 1], &mut reduced).is_err());
    }
}
