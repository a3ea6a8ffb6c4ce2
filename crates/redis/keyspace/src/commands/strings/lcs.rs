//! LCS: the longest common subsequence of two strings, by dynamic programming.

use crate::args::Options;
use crate::error::{Error, Result};
use crate::view::View;
use crate::{Args, Reply};

/// A run of matching bytes that is contiguous in both strings.
struct Run {
    starts: [usize; 2],
    length: usize,
}

pub(super) fn lcs(view: View, args: Args, reply: &mut Reply) -> Result {
    let string =
        |key| view.string(key).or(Err("ERR The specified keys must contain string values"));
    let a = string(args[1])?.unwrap_or_default();
    let b = string(args[2])?.unwrap_or_default();
    let request = Request::parse(&args[3..])?;
    if (a.len() + 1).saturating_mul(b.len() + 1)
        > view.keyspace.settings.limits.string_bytes / size_of::<u32>()
    {
        return Err(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len".into()
        );
    }
    view.keyspace.scratch_room().check((a.len() + 1) * (b.len() + 1) * size_of::<u32>())?;
    request.answer(a, &common_runs(a, b), reply);
    Ok(())
}

#[derive(Default)]
struct Request {
    only_length: bool,
    indexes: bool,
    with_run_lengths: bool,
    run_length_min: i64,
}

impl Request {
    fn parse(args: Args) -> Result<Self> {
        let mut request = Self::default();
        let mut options = Options::new(args);
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "len" => request.only_length = true,
                "idx" => request.indexes = true,
                "withmatchlen" => request.with_run_lengths = true,
                "minmatchlen" => request.run_length_min = options.integer()?,
                _ => return Err(Error::SYNTAX),
            }
        }
        if request.only_length && request.indexes {
            return Err("ERR If you want both the length and indexes, please just use IDX.".into());
        }
        Ok(request)
    }

    fn answer(&self, a: &[u8], runs: &[Run], reply: &mut Reply) {
        let common: Vec<u8> =
            runs.iter().rev().flat_map(|run| &a[run.starts[0]..][..run.length]).copied().collect();
        if self.indexes {
            reply.map(2);
            self.list_runs(runs, reply.field("matches"));
            reply.bulk(b"len");
        }
        if self.indexes || self.only_length {
            reply.count(common.len())
        } else {
            reply.bulk(&common)
        }
    }

    fn list_runs(&self, runs: &[Run], reply: &mut Reply) {
        let runs = runs.iter().filter(|run| run.length as i64 >= self.run_length_min);
        reply.array(runs.clone().count());
        for run in runs {
            reply.array(2 + usize::from(self.with_run_lengths));
            for start in run.starts {
                reply.array(2);
                reply.count(start);
                reply.count(start + run.length - 1);
            }
            if self.with_run_lengths {
                reply.count(run.length);
            }
        }
    }
}

/// Computes a table of the LCS length for every pair of prefixes. The table has one row per prefix
/// of `a`.
fn prefix_lengths(a: &[u8], b: &[u8]) -> Vec<u32> {
    let width = b.len() + 1;
    let mut lengths = vec![0; (a.len() + 1) * width];
    for (row, x) in (1..).zip(a) {
        for (at, y) in (row * width + 1..).zip(b) {
            lengths[at] = if x == y {
                lengths[at - width - 1] + 1
            } else {
                lengths[at - width].max(lengths[at - 1])
            };
        }
    }
    lengths
}

/// Returns the runs that make up the LCS, in reverse order.
fn common_runs(a: &[u8], b: &[u8]) -> Vec<Run> {
    let lengths = prefix_lengths(a, b);
    let width = b.len() + 1;
    let mut runs = Vec::new();
    let mut i = a.len();
    let mut j = b.len();
    while i > 0 && j > 0 {
        let length =
            a[..i].iter().rev().zip(b[..j].iter().rev()).take_while(|(x, y)| x == y).count();
        if length > 0 {
            (i, j) = (i - length, j - length);
            runs.push(Run { starts: [i, j], length });
        } else if lengths[(i - 1) * width + j] > lengths[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}
