//! Draws a history as a timeline with one row per client and one bar per operation (LIN-4). The
//! timeline shows linearization points and intermediate states. If there is a violation, it also
//! shows where and why the violation occurred.
//!
//! [`Picture`] is plain data. [`Picture::to_html`] renders a self-contained page, and [`text::timeline`] renders text
//! for a terminal. This module does no checking itself.

mod html;
mod lanes;
mod points;
mod promise;
pub mod text;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::check::HistoryOf;
use crate::engine::{Problem, states_after_each};
use crate::history::{History, OpId, Operation, Outcome};
use crate::messages::{label, short};
use crate::model::Model;
use crate::verdict::{Part, Verdict};

/// The maximum number of bars. A larger timeline would be unreadable and would slow down the
/// browser.
const BARS_MAX: usize = 20_000;
/// The maximum text length. Longer text is shortened by removing its middle.
const TEXT_MAX: usize = 160;

/// The data needed to render a history as an HTML timeline.
#[derive(Clone, Debug, Serialize)]
pub struct Picture {
    title: String,
    answer: String,
    /// The weaker promise that the answer is about. Its check finds no order, so the page shows none.
    #[serde(skip_serializing_if = "Option::is_none")]
    promise: Option<&'static str>,
    /// False if the timestamps are only sequence numbers.
    timed: bool,
    /// The number of operations omitted.
    omitted: usize,
    lanes: Vec<String>,
    bars: Vec<Bar>,
    parts: Vec<Shown>,
    notes: Vec<(u64, String)>,
}

/// An operation.
#[derive(Clone, Debug, Serialize)]
struct Bar {
    lane: u32,
    from: u64,
    to: Option<u64>,
    label: String,
    part: u32,
    kind: Kind,
    /// The operation's linearization point and its position in the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    point: Option<(f64, usize)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<String>,
    /// The reason why this operation could not come next in the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    core: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stuck: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Read,
    Write,
    Unknown,
    Refused,
}

/// A part of the history and its verdict.
#[derive(Clone, Debug, Serialize)]
struct Shown {
    key: Option<String>,
    answer: String,
    operations: usize,
    initial: String,
    why: Option<String>,
    /// The time of the violation.
    breaks_at: Option<u64>,
}

impl Picture {
    /// Builds the picture of a history and its verdict.
    pub fn of<M: Model>(title: &str, model: &M, history: &HistoryOf<M>, verdict: &Verdict) -> Self {
        let chosen = chosen::<M>(history, verdict);
        let (lanes, lane_of) = lanes::of(history, &chosen);
        let begin = history.operations().iter().map(|o| o.called.0).min().unwrap_or(0);
        let mut bars = BTreeMap::new();
        for (number, part) in (0..).zip(&verdict.parts) {
            let mut findings = Findings::of(model, history, part);
            for id in part.operations.iter().filter(|id| chosen.contains_key(id)) {
                let bar = findings.bar(model, history, *id, begin);
                bars.insert(*id, Bar { lane: lane_of[id], part: number, ..bar });
            }
        }
        let notes =
            history.notes().iter().map(|note| (note.at.0.saturating_sub(begin), note.text.clone()));
        Self {
            title: title.to_owned(),
            answer: verdict.answer.to_string(),
            promise: None,
            timed: history.is_timed(),
            omitted: history.operations().len() - bars.len(),
            lanes,
            bars: bars.into_values().collect(),
            parts: verdict.parts.iter().map(|part| shown(model, history, part, begin)).collect(),
            notes: notes.collect(),
        }
    }

    /// Renders a self-contained page with light and dark themes. It can be printed, zoomed and saved as SVG.
    pub fn to_html(&self) -> String {
        html::page(self)
    }
}

/// Selects the operations to draw. If there are too many, only those leading up to the violation
/// are drawn.
fn chosen<M: Model>(history: &HistoryOf<M>, verdict: &Verdict) -> BTreeMap<OpId, ()> {
    let ids: Vec<_> = history.ids().collect();
    let end = verdict
        .breaches()
        .flat_map(|(_, breach)| breach.core.iter().flatten().chain([&breach.stuck]))
        .max()
        .map_or(ids.len(), |last| (last.index() + BARS_MAX / 10).min(ids.len()))
        .max(BARS_MAX.min(ids.len()));
    let begin = end.saturating_sub(BARS_MAX);
    let cores = verdict.breaches().flat_map(|(_, breach)| breach.core.iter().flatten());
    ids[begin..end].iter().chain(cores).map(|id| (*id, ())).collect()
}

fn shown<M: Model>(model: &M, history: &HistoryOf<M>, part: &Part, begin: u64) -> Shown {
    let breaks_at = part.breach.as_ref().and_then(|breach| history.operation(breach.stuck).ended);
    Shown {
        key: part.key.clone(),
        answer: part.answer.to_string(),
        operations: part.operations.len(),
        initial: cut(&model.describe_state(&model.initial())),
        why: part.breach.as_ref().map(|breach| breach.why.clone()),
        breaks_at: breaks_at.map(|at| at.0.saturating_sub(begin)),
    }
}

/// The check's results for the operations of one part.
struct Findings {
    placed: BTreeMap<OpId, (f64, usize, String)>,
    refused: BTreeMap<OpId, String>,
    core: BTreeSet<OpId>,
    stuck: Option<OpId>,
}

impl Findings {
    fn of<M: Model>(model: &M, history: &HistoryOf<M>, part: &Part) -> Self {
        let problem = Problem::of(history, part.order.iter().copied());
        let states = states_after_each(model, &problem);
        let points = points::spread(history, &part.order);
        let texts = states.iter().map(|state| cut(&model.describe_state(state)));
        let placed = part.order.iter().zip(points).zip(texts).enumerate();
        let refused = part.breach.iter().flat_map(|breach| breach.refused.iter().cloned());
        Self {
            placed: placed.map(|(i, ((id, point), text))| (*id, (point, i + 1, text))).collect(),
            refused: refused.collect(),
            core: part.breach.iter().flat_map(|b| b.core.iter().flatten().copied()).collect(),
            stuck: part.breach.as_ref().map(|breach| breach.stuck),
        }
    }

    fn bar<M: Model>(&mut self, model: &M, history: &HistoryOf<M>, id: OpId, begin: u64) -> Bar {
        let operation = history.operation(id);
        let placed = self.placed.remove(&id);
        Bar {
            lane: 0,
            from: operation.called.0 - begin,
            to: operation.ended.map(|ended| ended.0.saturating_sub(begin)),
            label: cut(&label(model, operation)),
            part: 0,
            kind: kind(model, operation),
            point: placed.as_ref().map(|(point, i, _)| (point - begin as f64, *i)),
            state: placed.map(|(_, _, state)| state),
            refused: self.refused.remove(&id),
            core: self.core.contains(&id),
            stuck: self.stuck == Some(id),
            server: operation.server.as_deref().map(str::to_owned),
        }
    }
}

fn kind<M: Model>(model: &M, operation: &Operation<M::Input, M::Output>) -> Kind {
    match &operation.outcome {
        Outcome::Refused => Kind::Refused,
        Outcome::Unknown => Kind::Unknown,
        Outcome::Returned(output) if model.observes(&operation.input, Some(output)) => Kind::Read,
        Outcome::Returned(_) => Kind::Write,
    }
}

fn cut(text: &str) -> String {
    short(text, TEXT_MAX)
}

/// A model-independent view of a history, used for layout.
trait AnyHistory {
    fn span(&self, id: OpId) -> (u64, Option<u64>);
}

impl<I, O> AnyHistory for History<I, O> {
    fn span(&self, id: OpId) -> (u64, Option<u64>) {
        let operation = self.operation(id);
        let is_open = !matches!(operation.outcome, Outcome::Returned(_));
        let ended = if is_open { None } else { operation.ended };
        (operation.called.0, ended.map(|ended| ended.0))
    }
}
