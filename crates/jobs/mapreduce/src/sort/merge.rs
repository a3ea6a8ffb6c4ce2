//! Merges sorted runs with a loser tree. Records with equal keys are returned in run order.

use std::hint::select_unpredictable;

use super::prefix::Prefix;
use super::run::{Run, RunReader, RunWriter};
use crate::context::{Context, Progress};
use crate::error::Result;
use crate::record::Source;

/// How many runs are merged at once. Each takes a file descriptor and one block of memory.
const RUNS_MAX: usize = 128;

/// Reduces the number of runs until a single [`Merge`] can handle them, by merging as few adjacent
/// runs as possible.
pub(crate) fn narrow(context: &Context<'_>, mut runs: Vec<Run>) -> Result<Vec<Run>> {
    runs.retain(|run| run.length() > 0);
    let mut start = 0;
    while runs.len() > RUNS_MAX {
        let count = (runs.len() - RUNS_MAX + 1).min(RUNS_MAX);
        if start + count > runs.len() {
            start = 0;
        }
        let mut merge = Merge::open(&runs[start..start + count], &context.progress)?;
        runs.splice(start..start + count, [RunWriter::create(context, None)?.write(&mut merge)?]);
        start += 1;
    }
    Ok(runs)
}

/// The current record of a run.
#[derive(Clone, Copy)]
struct Head {
    prefix: Prefix,
    run: usize,
}

pub(crate) struct Merge<'a> {
    readers: Vec<RunReader<'a>>,
    /// The loser at each inner node. The root is node 1, and run `r` is the leaf `readers.len() + r`.
    losers: Vec<Head>,
    /// The run with the current record.
    winner: Option<usize>,
}

impl<'a> Merge<'a> {
    pub(crate) fn open(runs: &[Run], progress: &'a Progress) -> Result<Self> {
        let readers =
            runs.iter().map(|run| RunReader::open(run, progress)).collect::<Result<_>>()?;
        Ok(Self {
            readers,
            losers: vec![Head { prefix: Prefix::END, run: 0 }; runs.len()],
            winner: None,
        })
    }

    /// Builds the loser tree below `node`, and returns the winner of that subtree.
    fn build(&mut self, node: usize) -> Result<Head> {
        if let Some(run) = node.checked_sub(self.readers.len()) {
            return self.pull(run);
        }
        self.losers[node] = self.build(2 * node)?;
        let right = self.build(2 * node + 1)?;
        Ok(self.play(node, right))
    }

    /// Advances a run to its next record, and redoes the comparisons from its leaf up to the root.
    fn replay(&mut self, run: usize) -> Result<Head> {
        let mut head = self.pull(run)?;
        let mut node = self.readers.len() + run;
        while node > 1 {
            node /= 2;
            head = self.play(node, head);
        }
        Ok(head)
    }

    #[inline]
    fn pull(&mut self, run: usize) -> Result<Head> {
        let reader = &mut self.readers[run];
        let prefix = if reader.advance()? { Prefix::of(reader.record().0) } else { Prefix::END };
        Ok(Head { prefix, run })
    }

    #[inline]
    fn play(&mut self, node: usize, challenger: Head) -> Head {
        let holder = self.losers[node];
        let wins = if challenger.prefix == holder.prefix {
            self.wins_tie(challenger, holder)
        } else {
            challenger.prefix < holder.prefix
        };
        self.losers[node] = select_unpredictable(wins, holder, challenger);
        select_unpredictable(wins, challenger, holder)
    }

    fn wins_tie(&self, a: Head, b: Head) -> bool {
        let rank = |head: Head| (self.readers[head.run].record().0, head.run);
        if a.prefix.is_partial() { rank(a) < rank(b) } else { a.run < b.run }
    }
}

impl Source for Merge<'_> {
    fn advance(&mut self) -> Result<bool> {
        let head = match self.winner {
            Some(run) => self.replay(run)?,
            None if self.readers.is_empty() => return Ok(false),
            None => self.build(1)?,
        };
        self.winner = Some(head.run);
        Ok(head.prefix != Prefix::END)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        self.readers[self.winner.expect("the merge has started")].record()
    }
}
