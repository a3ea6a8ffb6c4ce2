//! Checks serializability by finding cycles in the dependency graph (Adya 1999; Elle, Kingsbury & Alvaro 2020).
//!
//! Transactions append unique elements to lists or write unique values. Their reads reveal when a transaction A must
//! precede a transaction B:
//!
//! | edge | meaning |
//! | --- | --- |
//! | `ww` | B wrote the version after the one that A wrote |
//! | `wr` | B read a version that A wrote |
//! | `rw` | B wrote the version after the one that A read |
//! | real time | A returned before B was called |
//!
//! A cycle is an anomaly, classified by its edges: `G0` (only `ww`), `G1c` (`ww` and `wr`),
//! `G-single` (one `rw`) or `G2` (several). If there is no cycle, the transactions are replayed in
//! topological order. If every read returns its recorded result, the history is serializable. The
//! replay can fail even for a valid history, because the graph does not order writes that were
//! never read. In that case, the checker falls back to a complete search.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::graph::Graph;
use super::{Broken, Kept, Promise};
use crate::check::{HistoryOf, check};
use crate::history::{History, Moment, OpId, Outcome};
use crate::limits::Limits;
use crate::messages::describe_operation;
use crate::model::{Model, Step};
use crate::models::Txn;
use crate::models::txn::Micro;
use crate::value::Value;
use crate::verdict::Answer;

/// Checks whether a history is serializable or strictly serializable.
pub fn serializable(history: &HistoryOf<Txn>, promise: Promise, limits: &Limits<'_>) -> Kept {
    let strict = promise == Promise::StrictSerializable;
    match Dependencies::of(history) {
        Err(GraphError::Broken(broken)) => Kept::No(vec![broken]),
        Err(GraphError::Ambiguous(why)) => by_search(history, strict, limits, why),
        Ok(dependencies) => match dependencies.anomaly(strict) {
            Some(broken) => Kept::No(vec![broken]),
            None if dependencies.order_explains(strict) => Kept::Yes,
            None => by_search(
                history,
                strict,
                limits,
                "the reads do not tell the order of all writes".to_owned(),
            ),
        },
    }
}

/// Checks the history with a complete search. For non-strict serializability, all transactions are
/// treated as concurrent.
fn by_search(history: &HistoryOf<Txn>, strict: bool, limits: &Limits<'_>, why: String) -> Kept {
    let untimed;
    let history = if strict {
        history
    } else {
        untimed = all_at_once(history);
        &untimed
    };
    let verdict = check(&Txn, history, limits);
    match verdict.answer {
        Answer::Linearizable => Kept::Yes,
        Answer::Unknown => Kept::Unknown(why),
        Answer::NotLinearizable => {
            let broken = verdict.breaches().map(|(_, breach)| Broken {
                kind: "no order",
                key: None,
                operations: breach.core.clone().unwrap_or_else(|| vec![breach.stuck]),
                why: breach.why.clone(),
            });
            Kept::No(broken.collect())
        }
    }
}

fn all_at_once(history: &HistoryOf<Txn>) -> HistoryOf<Txn> {
    let mut untimed = History::new();
    let operations = history.operations();
    let ids: Vec<_> =
        operations.iter().map(|o| untimed.invoke(o.client, o.called, o.input.clone())).collect();
    for (id, operation) in ids.into_iter().zip(operations) {
        let at = operation.ended.unwrap_or(operation.called);
        match &operation.outcome {
            Outcome::Returned(output) => untimed.returned(id, at, output.clone()),
            Outcome::Refused => untimed.refused(id, at),
            Outcome::Unknown => untimed.unknown(id, at),
        }
    }
    untimed
}

/// Why the dependency graph could not be built.
enum GraphError {
    Broken(Broken),
    Ambiguous(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EdgeKind {
    Ww,
    Wr,
    Rw,
    RealTime,
}

type Version = (Arc<str>, Value);

struct Dependencies<'h> {
    history: &'h HistoryOf<Txn>,
    /// The committed transactions, which form the nodes.
    nodes: Vec<OpId>,
    writers: BTreeMap<Version, u32>,
    /// The observed order of each list's elements.
    lists: BTreeMap<Arc<str>, Vec<Value>>,
    graph: Graph<EdgeKind>,
}

/// A transaction's externally visible reads and writes of one key.
#[derive(Default, Clone)]
struct Footprint {
    /// The value read before the first write.
    read: Option<Value>,
    /// The values written, in order.
    written: Vec<Value>,
    appends: bool,
}

impl<'h> Dependencies<'h> {
    fn of(history: &'h HistoryOf<Txn>) -> Result<Self, GraphError> {
        let mut found = Self {
            history,
            nodes: Vec::new(),
            writers: BTreeMap::new(),
            lists: BTreeMap::new(),
            graph: Graph::new(0),
        };
        found.unambiguous()?;
        found.gather_writers()?;
        let footprints = found.footprints()?;
        found.order_lists(&footprints)?;
        for (node, footprint) in (0..).zip(&footprints) {
            for (key, footprint) in footprint {
                found.link(node, key, footprint, &footprints)?;
            }
        }
        let spans: Vec<_> = (0..)
            .zip(&found.nodes)
            .map(|(node, id)| {
                let operation = history.operation(*id);
                (node, operation.call, operation.ret)
            })
            .collect();
        found.graph.real_time(&spans, EdgeKind::RealTime);
        Ok(found)
    }

    /// Checks that no value is written twice to the same key, and that no key receives both appends
    /// and plain writes.
    fn unambiguous(&self) -> Result<(), GraphError> {
        let mut versions = std::collections::BTreeSet::new();
        let mut appended: BTreeMap<&str, bool> = BTreeMap::new();
        for micro in self.history.operations().iter().flat_map(|operation| &operation.input) {
            let (Micro::Write(key, value) | Micro::Append(key, value)) = micro else { continue };
            let is_append = matches!(micro, Micro::Append(..));
            let one_kind = *appended.entry(key).or_insert(is_append) == is_append;
            if !one_kind
                || matches!(value, Value::List(_) | Value::Nil)
                || !versions.insert((key, value))
            {
                return Err(GraphError::Ambiguous(format!(
                    "{key}: written twice with {value}, or both written and appended to"
                )));
            }
        }
        Ok(())
    }

    /// Collects the committed transactions. A transaction counts as committed if it returned, or if
    /// its outcome is unknown but one of its writes was observed.
    fn gather_writers(&mut self) -> Result<(), GraphError> {
        let seen = self.seen_values();
        for id in self.history.ids() {
            let operation = self.history.operation(id);
            let writes = || {
                operation.input.iter().filter_map(|micro| match micro {
                    Micro::Write(key, value) | Micro::Append(key, value) => {
                        Some((key.clone(), value.clone()))
                    }
                    Micro::Read(_) => None,
                })
            };
            let was_seen = writes().any(|version| seen.contains(&version));
            let happened = match operation.outcome {
                Outcome::Returned(_) => true,
                Outcome::Unknown => was_seen,
                Outcome::Refused if was_seen => {
                    let why = format!(
                        "{} was refused, but somebody saw what it wrote.",
                        self.describe_operation(id)
                    );
                    return Err(GraphError::Broken(broken(
                        "G1a (aborted read)",
                        None,
                        vec![id],
                        why,
                    )));
                }
                Outcome::Refused => false,
            };
            if !happened {
                continue;
            }
            let node = self.graph.add();
            self.nodes.push(id);
            self.writers.extend(writes().map(|version| (version, node)));
        }
        Ok(())
    }

    fn seen_values(&self) -> std::collections::BTreeSet<Version> {
        let mut seen = std::collections::BTreeSet::new();
        for operation in self.history.operations() {
            let reads = operation.input.iter().filter_map(|micro| match micro {
                Micro::Read(key) => Some(key),
                _ => None,
            });
            for (key, value) in reads.zip(operation.outcome.output().into_iter().flatten()) {
                seen.insert((key.clone(), value.clone()));
                let elements = value.as_list().unwrap_or_default();
                seen.extend(elements.iter().map(|element| (key.clone(), element.clone())));
            }
        }
        seen
    }

    /// Collects each transaction's reads and writes, grouped by key. Fails if a transaction does
    /// not see its own writes.
    fn footprints(&self) -> Result<Vec<BTreeMap<Arc<str>, Footprint>>, GraphError> {
        self.nodes.iter().map(|id| self.footprint(*id)).collect()
    }

    fn footprint(&self, id: OpId) -> Result<BTreeMap<Arc<str>, Footprint>, GraphError> {
        let operation = self.history.operation(id);
        let mut reads = operation.outcome.output().into_iter().flatten();
        let mut keys: BTreeMap<Arc<str>, Footprint> = BTreeMap::new();
        for micro in &operation.input {
            let footprint = keys.entry(micro.key().clone()).or_default();
            match micro {
                Micro::Write(_, value) => footprint.written = vec![value.clone()],
                Micro::Append(_, value) => {
                    footprint.written.push(value.clone());
                    footprint.appends = true;
                }
                Micro::Read(key) => {
                    let Some(seen) = reads.next() else { continue };
                    if !footprint.sees(seen) {
                        let why = format!(
                            "{} does not see what it did itself, or saw before.",
                            self.describe_operation(id)
                        );
                        return Err(GraphError::Broken(broken(
                            "internal",
                            Some(key),
                            vec![id],
                            why,
                        )));
                    }
                }
            }
        }
        Ok(keys)
    }

    /// Finds the longest observed list for each key. All other observed lists must be prefixes of it.
    fn order_lists(
        &mut self,
        footprints: &[BTreeMap<Arc<str>, Footprint>],
    ) -> Result<(), GraphError> {
        let mut longest: BTreeMap<Arc<str>, (u32, Vec<Value>)> = BTreeMap::new();
        for (node, footprint) in (0..).zip(footprints) {
            for (key, footprint) in footprint {
                let Some(list) = footprint.read.as_ref().and_then(Value::as_list) else { continue };
                let (by, known) = longest.entry(key.clone()).or_insert((node, Vec::new()));
                let common = known.len().min(list.len());
                if known[..common] != list[..common] {
                    let operations = vec![self.nodes[*by as usize], self.nodes[node as usize]];
                    let why = format!(
                        "{} and {} saw the elements of {key} in different orders.",
                        self.describe_operation(operations[0]),
                        self.describe_operation(operations[1])
                    );
                    return Err(GraphError::Broken(broken(
                        "incompatible order",
                        Some(key),
                        operations,
                        why,
                    )));
                }
                if list.len() > known.len() {
                    *by = node;
                    *known = list.to_vec();
                }
            }
        }
        self.lists = longest.into_iter().map(|(key, (_, list))| (key, list)).collect();
        let lists = std::mem::take(&mut self.lists);
        for (key, list) in &lists {
            let writers: Vec<_> =
                list.iter().map(|e| self.writers.get(&(key.clone(), e.clone())).copied()).collect();
            for pair in writers.windows(2) {
                if let [Some(one), Some(other)] = pair {
                    self.before(*one, *other, EdgeKind::Ww);
                }
            }
        }
        self.lists = lists;
        Ok(())
    }

    fn link(
        &mut self,
        node: u32,
        key: &Arc<str>,
        footprint: &Footprint,
        all: &[BTreeMap<Arc<str>, Footprint>],
    ) -> Result<(), GraphError> {
        let version = |value: &Value| (key.clone(), value.clone());
        // An append that no read observed must come after all the appends that were observed.
        let list = self.lists.get(key).cloned().unwrap_or_default();
        let unseen = footprint.appends && !footprint.written.iter().any(|v| list.contains(v));
        if unseen
            && let Some(last) = list.last()
            && let Some(last) = self.writers.get(&version(last)).copied()
        {
            self.before(last, node, EdgeKind::Ww);
        }
        let Some(read) = &footprint.read else { return Ok(()) };
        match read {
            Value::List(seen) => self.link_list(node, key, seen, &list, all),
            Value::Nil => {
                // A read that returned an empty list must precede the first append. If that append
                // is unknown, the read must precede every write to the key.
                let first =
                    list.first().and_then(|first| self.writers.get(&version(first)).copied());
                let writers: Vec<_> = match first {
                    Some(first) => vec![first],
                    None => self
                        .writers
                        .range(version(&Value::Nil)..)
                        .take_while(|((k, _), _)| k == key)
                        .map(|(_, w)| *w)
                        .collect(),
                };
                writers.into_iter().for_each(|writer| self.before(node, writer, EdgeKind::Rw));
                Ok(())
            }
            value => self.link_value(node, key, value, footprint, all),
        }
    }

    fn link_list(
        &mut self,
        node: u32,
        key: &Arc<str>,
        seen: &[Value],
        list: &[Value],
        all: &[BTreeMap<Arc<str>, Footprint>],
    ) -> Result<(), GraphError> {
        for element in seen {
            self.writer(node, key, element)?;
        }
        if let Some(last) = seen.last() {
            let writer = self.writer(node, key, last)?;
            self.unless_intermediate(writer, node, key, last, all)?;
            self.before(writer, node, EdgeKind::Wr);
        }
        if let Some(next) = list.get(seen.len()) {
            let writer = self.writer(node, key, next)?;
            self.before(node, writer, EdgeKind::Rw);
        } else {
            // A read that returned the longest list must precede every append that was never
            // observed.
            let unseen = (0..).zip(all).filter(|(_, footprint)| {
                footprint
                    .get(key)
                    .is_some_and(|f| f.appends && !f.written.iter().any(|v| list.contains(v)))
            });
            let unseen: Vec<u32> = unseen.map(|(node, _)| node).collect();
            unseen.into_iter().for_each(|writer| self.before(node, writer, EdgeKind::Rw));
        }
        Ok(())
    }

    /// Adds the edges for a key with plain writes. The order of such a key's versions can only be
    /// inferred from read-modify-write transactions.
    fn link_value(
        &mut self,
        node: u32,
        key: &Arc<str>,
        value: &Value,
        footprint: &Footprint,
        all: &[BTreeMap<Arc<str>, Footprint>],
    ) -> Result<(), GraphError> {
        let writer = self.writer(node, key, value)?;
        self.unless_intermediate(writer, node, key, value, all)?;
        self.before(writer, node, EdgeKind::Wr);
        if !footprint.written.is_empty() {
            self.before(writer, node, EdgeKind::Ww);
            let readers = (0..).zip(all).filter(|(_, other)| {
                other.get(key).is_some_and(|f| f.read.as_ref() == Some(value))
            });
            let readers: Vec<u32> = readers.map(|(reader, _)| reader).collect();
            readers.into_iter().for_each(|reader| self.before(reader, node, EdgeKind::Rw));
        }
        Ok(())
    }

    fn writer(&self, reader: u32, key: &Arc<str>, value: &Value) -> Result<u32, GraphError> {
        self.writers.get(&(key.clone(), value.clone())).copied().ok_or_else(|| {
            let id = self.nodes[reader as usize];
            let why = format!(
                "{} saw {value} in {key}, which nobody wrote.",
                self.describe_operation(id)
            );
            GraphError::Broken(broken("garbage read", Some(key), vec![id], why))
        })
    }

    /// Rejects reads of a transaction's intermediate values.
    fn unless_intermediate(
        &self,
        writer: u32,
        reader: u32,
        key: &Arc<str>,
        value: &Value,
        all: &[BTreeMap<Arc<str>, Footprint>],
    ) -> Result<(), GraphError> {
        let last = all[writer as usize].get(key).and_then(|footprint| footprint.written.last());
        if writer == reader || last == Some(value) {
            return Ok(());
        }
        let operations = vec![self.nodes[writer as usize], self.nodes[reader as usize]];
        let why = format!(
            "{} saw the middle of {}.",
            self.describe_operation(operations[1]),
            self.describe_operation(operations[0])
        );
        Err(GraphError::Broken(broken("G1b (intermediate read)", Some(key), operations, why)))
    }

    fn before(&mut self, one: u32, other: u32, why: EdgeKind) {
        if one != other {
            self.graph.before(one, other, why);
        }
    }

    /// Finds the simplest kind of cycle in the graph.
    fn anomaly(&self, strict: bool) -> Option<Broken> {
        let plain = [
            ("G0 (write cycle)", self.graph.cycle(|why| why == EdgeKind::Ww)),
            (
                "G1c (circular information flow)",
                self.graph.cycle(|why| matches!(why, EdgeKind::Ww | EdgeKind::Wr)),
            ),
            ("G2 (anti-dependency cycle)", self.graph.cycle(|why| why != EdgeKind::RealTime)),
        ];
        let found = plain.into_iter().find_map(|(kind, cycle)| Some((kind, cycle?)));
        let with_time =
            || Some(("not in real time", strict.then(|| self.graph.cycle(|_| true)).flatten()?));
        let (kind, cycle) = found.or_else(with_time)?;
        let rws = cycle.iter().filter(|(_, why)| *why == EdgeKind::Rw).count();
        let kind = if kind.starts_with("G2") && rws == 1 { "G-single (read skew)" } else { kind };
        Some(self.describe_cycle(kind, &cycle))
    }

    fn describe_cycle(&self, kind: &'static str, cycle: &[(u32, EdgeKind)]) -> Broken {
        // Skip the auxiliary nodes that represent real time.
        let real: Vec<_> =
            cycle.iter().filter(|(node, _)| (*node as usize) < self.nodes.len()).collect();
        let operations: Vec<_> = real.iter().map(|(node, _)| self.nodes[*node as usize]).collect();
        let steps = real.iter().enumerate().map(|(i, (_, why))| {
            let [one, other] = [operations[i], operations[(i + 1) % operations.len()]]
                .map(|id| self.describe_operation(id));
            match why {
                EdgeKind::Ww => format!("({other}) wrote what came after ({one})"),
                EdgeKind::Wr => format!("({other}) saw what ({one}) wrote"),
                EdgeKind::Rw => format!("({one}) did not see what ({other}) wrote"),
                EdgeKind::RealTime => format!("({one}) was answered before ({other}) began"),
            }
        });
        broken(
            kind,
            None,
            operations.clone(),
            format!("{}.", steps.collect::<Vec<_>>().join("; but ")),
        )
    }

    /// Whether replaying the transactions in topological order reproduces their reads.
    fn order_explains(&self, strict: bool) -> bool {
        let Ok(order) = self.graph.order(&|why| strict || why != EdgeKind::RealTime) else {
            return false;
        };
        let mut state = Txn.initial();
        let transactions = order.iter().filter_map(|node| self.nodes.get(*node as usize));
        transactions.into_iter().all(|id| {
            let operation = self.history.operation(*id);
            assert!(operation.call > Moment::BEGIN);
            match Txn.step(&state, &operation.input, operation.outcome.output()) {
                Step::Impossible => return false,
                Step::Stays => {}
                Step::Moves(next) => state = next,
            }
            true
        })
    }

    fn describe_operation(&self, id: OpId) -> String {
        describe_operation(&Txn, self.history, id)
    }
}

impl Footprint {
    /// Records a read and returns whether it is consistent with the transaction's earlier operations.
    fn sees(&mut self, seen: &Value) -> bool {
        if self.appends {
            let list = seen.as_list().unwrap_or_default();
            let Some(before) = list.len().checked_sub(self.written.len()) else { return false };
            let (before, own) = list.split_at(before);
            let before = if before.is_empty() { Value::Nil } else { before.to_vec().into() };
            return own == self.written
                && self.read.get_or_insert_with(|| before.clone()) == &before;
        }
        match self.written.last() {
            Some(own) => own == seen,
            None => self.read.get_or_insert_with(|| seen.clone()) == seen,
        }
    }
}

fn broken(
    kind: &'static str,
    key: Option<&Arc<str>>,
    operations: Vec<OpId>,
    why: String,
) -> Broken {
    Broken { kind, key: key.map(|key| key.to_string()), operations, why }
}
