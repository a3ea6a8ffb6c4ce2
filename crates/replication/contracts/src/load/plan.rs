//! Chooses an import's next step from the last reply. A step without a reply is sent again.

use bytes::Bytes;

use super::{Action, ITEMS_MAX, Phase, Reply, State, Step, Verdict};

/// A batch ends at this size, so that other clients' writes do not wait long behind it.
const BATCH_BYTES: usize = 128 << 10;

/// Returns the longest prefix of `items` that fits in one step.
pub fn batch(items: &[Bytes]) -> &[Bytes] {
    let mut bytes = 0;
    let fits = |item: &&Bytes| {
        bytes += item.len();
        bytes - item.len() < BATCH_BYTES
    };
    &items[..items.iter().take(ITEMS_MAX).take_while(fits).count()]
}

/// The client-side state of an import.
#[derive(Clone, Debug)]
pub struct Import {
    id: u64,
    root: String,
    above: u64,
    items: Vec<Bytes>,
    last: Option<Bytes>,
    has_begun: bool,
    /// Why the import is being removed.
    failure: Option<String>,
}

/// What the command does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// It sends this step.
    Send(Step),
    /// The import is complete.
    Complete,
    /// It has failed for this reason, and nothing of it is left.
    Failed(String),
}

impl Import {
    /// Prepares an import. See [`Action`] for the arguments.
    pub fn new(root: &str, above: u64, items: Vec<Bytes>, last: Option<Bytes>) -> Self {
        let id = items.iter().chain(&last).fold(0, |hash: u64, item| {
            let word = u64::from(crc32c::crc32c(item)) | (item.len() as u64) << 32;
            (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
        });
        Self { id, root: root.into(), above, items, last, has_begun: false, failure: None }
    }

    /// Removes an unfinished import into `root`, and then fails with `cause`.
    pub fn aborted(root: &str, cause: &str) -> Self {
        let mut import = Self::new(root, 0, Vec::new(), None);
        import.give_up(cause);
        import
    }

    /// Makes the next steps remove what has been added.
    pub fn give_up(&mut self, cause: &str) {
        self.failure.get_or_insert_with(|| cause.into());
    }

    /// The first step. It takes effect only in a group that has never had a load.
    pub fn first(&self) -> Step {
        Step { after: 0, action: if self.failure.is_some() { Action::Clear } else { self.begin() } }
    }

    /// Handles a reply, and returns the next action.
    pub fn next(&mut self, Reply { state, verdict }: &Reply) -> Next {
        let is_own = state.id == self.id && state.root == self.root;
        match verdict {
            Verdict::Complete => return Next::Complete,
            _ if is_own && self.has_begun && state.phase == Phase::Complete => {
                return Next::Complete;
            }
            Verdict::Refused(cause) => self.give_up(cause),
            _ => {}
        }
        let action = match state.fence() {
            Some(root) if root != self.root => {
                return Next::Failed(format!("an import into {root} is unfinished"));
            }
            Some(_) if self.has_begun && !is_own => {
                return Next::Failed("another import has replaced it".into());
            }
            Some(_) if is_own && state.phase == Phase::Adding && self.failure.is_none() => {
                self.has_begun = true;
                self.after(state)
            }
            Some(_) => Action::Clear,
            None => match &self.failure {
                // An unanswered `Begin` may still be in flight. Once this step is applied, that one is stale.
                Some(_) if *verdict == Verdict::Stale => Action::Clear,
                Some(cause) => return Next::Failed(cause.clone()),
                None if self.has_begun => {
                    return Next::Failed(
                        "it was aborted, or the cluster has refused an item".into(),
                    );
                }
                None => self.begin(),
            },
        };
        Next::Send(Step { after: state.steps, action })
    }

    fn begin(&self) -> Action {
        Action::Begin { id: self.id, root: self.root.clone(), above: self.above }
    }

    fn after(&self, state: &State) -> Action {
        match self.items.get(state.count as usize..).unwrap_or_default() {
            [] => Action::End { last: self.last.clone(), above: self.above },
            rest => Action::Add(batch(rest).to_vec()),
        }
    }
}
