//! Checks a coordination service's session guarantees (LIN-5), one key at a time.
//!
//! The graph has a node for each value written to the key. Edges are derived from the real-time
//! order and from the order in which a client observed the writes. For example, under monotonic
//! reads, seeing *a* and then *b* implies that *a* was written first. If the write of *b* completed
//! before the write of *a* began, the graph has a cycle.

use std::collections::BTreeMap;

use super::graph::Graph;
use super::positions::Describer;
use super::{Broken, Kept, Promise, positions};
use crate::check::{HistoryOf, split};
use crate::history::{ClientId, OpId, Outcome};
use crate::messages::describe_operation;
use crate::model::{Access, Model};
use crate::value::Value;

/// Checks that a promise holds for every client. The model must implement [`Model::access`]; for transactions, use
/// [`serializable`](super::serializable).
pub fn keeps<M: Model>(model: &M, history: &HistoryOf<M>, promise: Promise) -> Kept {
    let mut broken = Vec::new();
    let mut unknown = None;
    for (key, ids) in split(model, history) {
        match Key::read(model, history, &ids) {
            Ok(part) => broken.extend(part.broken(promise).map(|broken| Broken { key, ..broken })),
            Err(reason) => unknown = unknown.or(Some(reason)),
        }
    }
    if promise == Promise::SessionOrder {
        broken.extend(positions::broken(model, history));
    }
    match unknown {
        _ if !broken.is_empty() => Kept::No(broken),
        Some(reason) => Kept::Unknown(reason),
        None => Kept::Yes,
    }
}

/// Why one write comes before another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EdgeKind {
    /// The first value is the initial value.
    Initial,
    /// The first write returned before the second was called.
    RealTime,
    /// The second write is a compare-and-set that observed the first.
    Swap,
    /// A single client wrote or read the two values in this order. The fields identify its two
    /// operations.
    Client(OpId, OpId),
}

/// The history of one key.
struct Key<'h, M: Model> {
    describer: Describer<'h, M>,
    /// The operation that wrote each value, or `None` for the initial value.
    writers: Vec<Option<OpId>>,
    events: Vec<Event>,
    swaps: Vec<(u32, u32)>,
    /// Operations that saw a value that was never written.
    phantoms: Vec<OpId>,
}

/// An operation with the values it read and wrote.
#[derive(Clone, Copy)]
struct Event {
    id: OpId,
    saw: Option<u32>,
    wrote: Option<u32>,
}

impl<'h, M: Model> Key<'h, M> {
    fn read(model: &'h M, history: &'h HistoryOf<M>, ids: &[OpId]) -> Result<Self, String> {
        let initial =
            model.initial_value().ok_or("this model has no values that are read and written")?;
        let mut key = Self {
            describer: Describer { model, history },
            writers: vec![None],
            events: Vec::new(),
            swaps: Vec::new(),
            phantoms: Vec::new(),
        };
        let mut values: BTreeMap<&Value, u32> = BTreeMap::from([(&initial, 0)]);
        let happened = ids.iter().filter(|id| history.operation(**id).outcome != Outcome::Refused);
        for id in happened.clone() {
            let (Access::Writes(value) | Access::Swaps(_, value)) = key.describer.access(*id)
            else {
                continue;
            };
            if values.insert(value, key.new_value(*id)).is_some() {
                return Err(format!(
                    "{value} was written twice, or was there from the beginning: reads do not tell which"
                ));
            }
        }
        for id in happened {
            let number = |value: &Value| values.get(value).copied();
            let (saw, wrote) = match key.describer.access(*id) {
                Access::Reads(value) => (number(value), None),
                Access::Writes(value) => (None, number(value)),
                Access::Swaps(from, to) if history.operation(*id).outcome.output().is_some() => {
                    key.swaps.extend(number(from).zip(number(to)));
                    (number(from), number(to))
                }
                Access::Swaps(_, to) => (None, number(to)),
                Access::Nothing => continue,
                // Skip failed comparisons, because they do not affect these guarantees.
                Access::Other if key.observes(*id) => continue,
                Access::Other | Access::Appends(_) => {
                    return Err(format!(
                        "{}: appends and deletes are not understood here",
                        describe_operation(model, history, *id)
                    ));
                }
            };
            match (saw, key.describer.access(*id)) {
                (None, Access::Reads(_)) => key.phantoms.push(*id),
                (None, Access::Swaps(..)) if history.operation(*id).outcome.output().is_some() => {
                    key.phantoms.push(*id);
                }
                _ => {}
            }
            key.events.push(Event { id: *id, saw, wrote });
        }
        Ok(key)
    }

    fn observes(&self, id: OpId) -> bool {
        let operation = self.describer.operation(id);
        self.describer.model.observes(&operation.input, operation.outcome.output())
    }

    fn new_value(&mut self, writer: OpId) -> u32 {
        self.writers.push(Some(writer));
        u32::try_from(self.writers.len() - 1).expect("there are fewer values than operations")
    }

    fn broken(&self, promise: Promise) -> Option<Broken> {
        let mut graph = self.order_of_writes();
        if promise == Promise::LinearizableWrites {
            return self
                .read_of_unwritten_value()
                .or_else(|| self.seen_before_written())
                .or_else(|| self.cycle(&graph, promise));
        }
        // Skip this check if the writes have no valid order, because no read can then be called
        // stale.
        if graph.order(&|_| true).is_err() {
            return None;
        }
        for (one, other, first, second) in self.client_order(promise) {
            graph.before(one, other, EdgeKind::Client(first, second));
        }
        self.cycle(&graph, promise)
    }

    fn order_of_writes(&self) -> Graph<EdgeKind> {
        let mut graph = Graph::new(self.writers.len());
        let writes =
            (0..).zip(&self.writers).filter_map(|(value, writer)| Some((value, (*writer)?)));
        let spans: Vec<_> = writes
            .map(|(value, writer)| {
                let operation = self.describer.operation(writer);
                (value, operation.call, operation.ret)
            })
            .collect();
        spans.iter().for_each(|(value, ..)| graph.before(0, *value, EdgeKind::Initial));
        self.swaps.iter().for_each(|(from, to)| graph.before(*from, *to, EdgeKind::Swap));
        graph.real_time(&spans, EdgeKind::RealTime);
        graph
    }

    fn read_of_unwritten_value(&self) -> Option<Broken> {
        let id = *self.phantoms.first()?;
        let why = format!("nobody ever wrote what {} saw.", self.describer.describe_operation(id));
        Some(Broken { kind: "out of the air", key: None, operations: vec![id], why })
    }

    fn seen_before_written(&self) -> Option<Broken> {
        let early = self.events.iter().find_map(|event| {
            let writer = self.writers[event.saw? as usize]?;
            self.describer
                .operation(event.id)
                .precedes(self.describer.operation(writer))
                .then_some((event.id, writer))
        });
        early.map(|(read, write)| Broken {
            kind: "seen before it was written",
            key: None,
            operations: vec![read, write],
            why: format!(
                "{} was answered before {} began.",
                self.describer.describe_operation(read),
                self.describer.describe_operation(write)
            ),
        })
    }

    /// Returns the edges that the promise adds to the graph. Each edge consists of two values and
    /// the two client operations that establish their order.
    fn client_order(&self, promise: Promise) -> Vec<(u32, u32, OpId, OpId)> {
        let mut clients: BTreeMap<ClientId, Vec<Event>> = BTreeMap::new();
        for event in &self.events {
            clients.entry(self.describer.operation(event.id).client).or_default().push(*event);
        }
        let mut found = Vec::new();
        for events in clients.values() {
            let mut known = Known::default();
            for event in events {
                for (before, first) in known.constraints_for(self, event, promise) {
                    let after = event.saw.or(event.wrote).unwrap_or(before);
                    if after != before {
                        found.push((before, after, first, event.id));
                    }
                }
                known.remember(event);
            }
        }
        found
    }

    fn cycle(&self, graph: &Graph<EdgeKind>, promise: Promise) -> Option<Broken> {
        let cycle = graph.cycle(|_| true)?;
        let writers = cycle.iter().filter_map(|(node, _)| *self.writers.get(*node as usize)?);
        let mut operations: Vec<_> = writers.collect();
        for (_, why) in &cycle {
            if let EdgeKind::Client(first, second) = why {
                operations.extend([*first, *second]);
            }
        }
        operations.sort_unstable();
        operations.dedup();
        Some(Broken { kind: promise.name(), key: None, operations, why: self.words(&cycle) })
    }

    fn words(&self, cycle: &[(u32, EdgeKind)]) -> String {
        let mut sentences: Vec<String> = Vec::new();
        // Collapse consecutive real-time edges into a single edge between two writes.
        let real: Vec<_> =
            cycle.iter().filter(|(node, _)| (*node as usize) < self.writers.len()).collect();
        for (i, (node, why)) in real.iter().enumerate() {
            let next = real[(i + 1) % real.len()].0;
            let [one, other] = [*node, next].map(|value| self.value(value));
            sentences.push(match why {
                EdgeKind::Initial => format!("{one} comes before {other}"),
                EdgeKind::RealTime => format!("{one} was done before {other} began"),
                EdgeKind::Swap => format!("{other} found {one}"),
                EdgeKind::Client(first, second) => {
                    format!(
                        "{}, then {}",
                        self.describer.describe_operation(*first),
                        self.describer.describe_operation(*second)
                    )
                }
            });
        }
        format!("{}.", sentences.join("; but "))
    }

    fn value(&self, value: u32) -> String {
        self.writers[value as usize].map_or("the initial value".to_owned(), |writer| {
            self.describer.describe_operation(writer)
        })
    }
}

/// The last values that a client read and wrote, with the corresponding operations.
#[derive(Default)]
struct Known {
    saw: Option<(u32, OpId)>,
    wrote: Option<(u32, OpId)>,
}

impl Known {
    /// Returns the previously seen values that constrain this event. The event must not read or
    /// write a value that is older than any of them.
    fn constraints_for<M: Model>(
        &self,
        key: &Key<'_, M>,
        event: &Event,
        promise: Promise,
    ) -> Vec<(u32, OpId)> {
        let is_read = event.saw.is_some();
        let waited = |known: &(u32, OpId)| {
            key.describer.operation(known.1).precedes(key.describer.operation(event.id))
        };
        let moved = |known: &(u32, OpId)| {
            let [before, now] =
                [known.1, event.id].map(|id| key.describer.operation(id).server.as_deref());
            before.is_some() && now.is_some() && before != now
        };
        let saw = self.saw.into_iter();
        let wrote = self.wrote.into_iter();
        match promise {
            Promise::MonotonicReads if is_read => saw.filter(waited).collect(),
            Promise::ReadYourWrites if is_read => wrote.filter(waited).collect(),
            Promise::SessionOrder if is_read => {
                saw.chain(wrote).filter(|known| waited(known) && moved(known)).collect()
            }
            Promise::Fifo => saw
                .chain(wrote)
                .filter(|known| key.describer.operation(known.1).outcome.output().is_some())
                .collect(),
            _ => Vec::new(),
        }
    }

    fn remember(&mut self, event: &Event) {
        self.saw = event.saw.map(|value| (value, event.id)).or(self.saw);
        self.wrote = event.wrote.map(|value| (value, event.id)).or(self.wrote);
    }
}
