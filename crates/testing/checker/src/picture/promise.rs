//! The picture of a promise that is weaker than linearizability.

use super::Picture;
use crate::check::HistoryOf;
use crate::engine::Engine;
use crate::model::Model;
use crate::promises::{Broken, Kept, Promise};
use crate::verdict::{Answer, Breach, Part, Verdict};

impl Picture {
    /// Builds the picture of a history, and marks the operations of the promise's first violation.
    pub fn of_promise<M: Model>(
        title: &str,
        model: &M,
        history: &HistoryOf<M>,
        promise: Promise,
        kept: &Kept,
    ) -> Self {
        let (answer, breach) = match kept {
            Kept::Yes => (Answer::Linearizable, None),
            Kept::No(broken) => (Answer::NotLinearizable, broken.first().and_then(breach)),
            Kept::Unknown(_) => (Answer::Unknown, None),
        };
        let operations = history.ids().collect();
        let part = Part {
            key: None,
            answer,
            engine: Engine::Search,
            operations,
            order: Vec::new(),
            breach,
        };
        let verdict = Verdict { answer, parts: vec![part], steps: 0 };
        Self { promise: Some(promise.name()), ..Self::of(title, model, history, &verdict) }
    }
}

/// The operation that was called last completes the violation.
fn breach(broken: &Broken) -> Option<Breach> {
    let stuck = *broken.operations.iter().max()?;
    let core = Some(broken.operations.clone());
    Some(Breach { stuck, core, why: broken.why.clone(), refused: Vec::new() })
}
