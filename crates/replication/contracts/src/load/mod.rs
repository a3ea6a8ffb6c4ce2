//! Loads items into a running group: an import behind a fence, or the merge of a partial restore.
//!
//! An import fences its part of the data, the *root*, adds the items in batches, and lifts the fence.
//! Meanwhile, requests for that part get a retryable error. A group has one import at a time.
//!
//! Each step names the number of steps before it, and has no effect if that is wrong. So a step can be
//! repeated or arrive late, and a command that starts again learns from the reply where to continue. `plan`
//! has the importing command's logic, and `read` the paged reads for an export.

mod plan;
mod read;

use bytes::Bytes;

pub use plan::{Import, Next, batch};
pub use read::{Page, Read, Rest, Subject};

use crate::{Progress, wire_format};

/// The maximum number of items in one step.
pub const ITEMS_MAX: usize = 1_000;

/// One entry of a load.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The [`State::steps`] that the sender has seen.
    pub after: u64,
    /// What to do.
    pub action: Action,
}

/// What a step does. Each service has its own encoding of items.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Action {
    /// Fences `root`, which must be empty, and raises the zxid or revision beyond `above`. `id` is a
    /// hash of the items.
    Begin { id: u64, root: String, above: u64 },
    /// Adds the next items.
    Add(Vec<Bytes>),
    /// Adds the item for `root` itself, if the service has one, and lifts the fence.
    End { last: Option<Bytes>, above: u64 },
    /// Deletes some items of the import. Lifts the fence once none is left.
    Clear,
    /// Adds the items that are missing, without a fence.
    Merge { items: Vec<Bytes>, overwrite: bool },
    /// The leader logs this instead of a step whose items do not fit.
    NoRoom,
}

/// The progress of the last import.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// There was none, or it has been removed.
    #[default]
    Idle,
    /// It is adding items.
    Adding,
    /// It is being removed.
    Clearing,
    /// It has ended.
    Complete,
}

/// The replicated state of a group's loads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// The number of steps that have been applied.
    pub steps: u64,
    /// The last import's phase.
    pub phase: Phase,
    /// The hash of its items.
    pub id: u64,
    /// Its destination.
    pub root: String,
    /// The number of items that it has added.
    pub count: u64,
    /// Whether it has created `root`.
    pub created_root: bool,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The step has been applied.
    Applied,
    /// The import is complete.
    Complete,
    /// A merge has been applied.
    Merged(Merged),
    /// The sender had not seen the last step.
    Stale,
    /// The items do not fit. They may once the service has borrowed memory.
    NoRoom,
    /// The step cannot succeed, for this reason.
    Refused(String),
}

/// The result of a merge.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Merged {
    /// The number of items that it has created or overwritten.
    pub written: u64,
    /// The names of the items that exist with another value.
    pub differing: Vec<String>,
}

/// The answer to a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The state after the step.
    pub state: State,
    /// Its result.
    pub verdict: Verdict,
}

wire_format!(struct Step { after, action });
wire_format!(enum Action {
    1 => Begin { id, root, above }, 2 => Add(items), 3 => End { last, above }, 4 => Clear,
    5 => Merge { items, overwrite }, 6 => NoRoom,
});
wire_format!(enum Phase { 0 => Idle, 1 => Adding, 2 => Clearing, 3 => Complete });
wire_format!(struct State { steps, phase, id, root, count, created_root });
wire_format!(enum Verdict {
    1 => Applied, 2 => Complete, 3 => Merged(merged), 4 => Stale, 5 => NoRoom, 6 => Refused(cause),
});
wire_format!(struct Merged { written, differing });
wire_format!(struct Reply { state, verdict });

/// The data of a service. Items come from outside, so a bad one must be an error.
pub trait Destination {
    /// Whether anything is stored at or below `root`.
    fn is_occupied(&self, root: &str) -> bool;
    /// Prepares an import. Returns whether it has created `root`.
    fn begin(&mut self, root: &str, above: u64) -> Result<bool, String>;
    /// Adds items below `root`. After an error, some may have been added.
    fn add(&mut self, root: &str, items: &[Bytes]) -> Result<(), String>;
    /// Completes an import.
    fn end(&mut self, root: &str, last: Option<&Bytes>, above: u64) -> Result<(), String>;
    /// Deletes up to [`ITEMS_MAX`] items of an import.
    fn clear(&mut self, import: &State) -> Progress;
    /// Adds the items that are missing. It refuses those below `fence`.
    fn merge(
        &mut self,
        items: &[Bytes],
        overwrite: bool,
        fence: Option<&str>,
    ) -> Result<Merged, String>;
}

impl Action {
    /// The items that the step adds.
    pub fn items(&self) -> &[Bytes] {
        match self {
            Self::Add(items) | Self::Merge { items, .. } => items,
            Self::End { last, .. } => last.as_slice(),
            Self::Begin { .. } | Self::Clear | Self::NoRoom => &[],
        }
    }

    /// Whether `bytes` more fit. An import leaves a tenth of the limit to the other applications.
    pub fn has_room(&self, bytes: u64, used_bytes: u64, limit_bytes: u64) -> bool {
        let is_merge = matches!(self, Self::Merge { .. });
        bytes == 0
            || used_bytes + bytes <= if is_merge { limit_bytes } else { limit_bytes / 10 * 9 }
    }
}

/// Estimates the memory of items, each of which takes `overhead_bytes` more than its encoding.
pub fn memory_bytes(items: &[Bytes], overhead_bytes: u64) -> u64 {
    items.iter().map(|item| item.len() as u64 + overhead_bytes).sum()
}

impl State {
    /// The part of the data that clients cannot use.
    #[inline]
    pub fn fence(&self) -> Option<&str> {
        matches!(self.phase, Phase::Adding | Phase::Clearing).then_some(&self.root)
    }

    /// Whether a step has ever been applied. Until then, snapshots and digests leave the state out.
    pub fn is_used(&self) -> bool {
        self.steps > 0
    }

    /// A hash of the state, which is 0 while it is unused.
    pub fn digest(&self) -> u64 {
        let words = [self.steps, self.phase as u64, self.id, self.count];
        words.iter().fold(0, |hash: u64, word| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Applies a step.
    pub fn apply(&mut self, step: &Step, data: &mut impl Destination) -> Reply {
        let mut verdict = Verdict::Stale;
        if step.after == self.steps {
            self.steps += 1;
            verdict = self.perform(&step.action, data).unwrap_or_else(Verdict::Refused);
        }
        Reply { state: self.clone(), verdict }
    }

    fn perform(&mut self, action: &Action, data: &mut impl Destination) -> Result<Verdict, String> {
        match (action, self.phase) {
            (Action::NoRoom, _) => Ok(Verdict::NoRoom),
            (Action::Merge { items, overwrite }, _) => {
                data.merge(items, *overwrite, self.fence()).map(Verdict::Merged)
            }
            (Action::Begin { id, root, above }, Phase::Idle | Phase::Complete) => {
                self.begin(*id, root, *above, data)
            }
            (Action::Add(items), Phase::Adding) => {
                self.count += items.len() as u64;
                data.add(&self.root, items).inspect_err(|_| self.phase = Phase::Clearing)?;
                Ok(Verdict::Applied)
            }
            (Action::End { last, above }, Phase::Adding) => {
                let ended = data.end(&self.root, last.as_ref(), *above);
                self.phase = if ended.is_ok() { Phase::Complete } else { Phase::Clearing };
                ended.map(|()| Verdict::Complete)
            }
            (Action::Clear, Phase::Adding | Phase::Clearing) => {
                let is_clear = data.clear(self) == Progress::Done;
                self.phase = if is_clear { Phase::Idle } else { Phase::Clearing };
                Ok(Verdict::Applied)
            }
            (Action::Clear, _) => Ok(Verdict::Applied),
            (_, phase) => Err(format!("this step does not follow the phase {phase:?}")),
        }
    }

    fn begin(
        &mut self,
        id: u64,
        root: &str,
        above: u64,
        data: &mut impl Destination,
    ) -> Result<Verdict, String> {
        if data.is_occupied(root) {
            let is_repeat = self.phase == Phase::Complete && self.id == id && self.root == root;
            return is_repeat.then_some(Verdict::Complete).ok_or(format!("{root} is not empty"));
        }
        let created_root = data.begin(root, above)?;
        let phase = Phase::Adding;
        *self = Self { steps: self.steps, phase, id, root: root.into(), count: 0, created_root };
        Ok(Verdict::Applied)
    }
}
