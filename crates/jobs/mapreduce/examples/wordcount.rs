//! Counts words. Run it with `--input PATH --output PATH`, and add `--local` to run without a cluster.

use quorate_mapreduce::{Emitter, MapReduce, Outcome, Output, Record};

struct WordCount;

impl MapReduce for WordCount {
    type Key = String;
    type Value = u64;

    const COMBINE: Option<fn(&mut u64, u64)> = Some(|sum, count| *sum += count);

    fn map(&mut self, record: Record<'_>, out: &mut Emitter<'_, Self>) -> Outcome {
        record.text().split_ascii_whitespace().try_for_each(|word| out.emit(word, 1))
    }

    fn reduce(
        &mut self,
        word: String,
        counts: impl Iterator<Item = u64>,
        out: &mut Output<'_>,
    ) -> Outcome {
        out.count("Words", "distinct", 1);
        out.write(word, counts.sum::<u64>())
    }
}

fn main() -> std::process::ExitCode {
    quorate_mapreduce::main(WordCount)
}
