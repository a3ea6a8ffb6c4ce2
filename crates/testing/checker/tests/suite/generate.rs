//! Generates small random histories, ranging from correct to heavily corrupted, and long
//! linearizable key-value histories.

use std::collections::BTreeMap;

use quorate_checker::models::register::{Input, Output};
use quorate_checker::models::{Kv, kv};
use quorate_checker::{ClientId, History, HistoryOf, Model, Nanos, OpId, Step, Value};

/// A small deterministic random number generator.
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % end
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Generates random operations for a model.
pub(crate) trait Generate: Model {
    fn input(&self, rng: &mut Rng, number: i64) -> Self::Input;
    /// All outputs that the model could allow for this input in some state.
    fn outputs(&self, rng: &mut Rng, input: &Self::Input) -> Vec<Self::Output>;
}

type Started<M> = (OpId, <M as Model>::Input, Option<<M as Model>::Output>);

/// Generates a short random history. Each operation takes effect between its call and its return. Some results are
/// deliberately wrong.
pub(crate) fn history<M: Generate>(
    model: &M,
    rng: &mut Rng,
    operations: u64,
) -> History<M::Input, M::Output> {
    let clients = 1 + rng.below(4);
    let lies = [0, 10, 40][rng.below(3) as usize];
    let losses = [0, 10, 40][rng.below(3) as usize];
    let mut history = History::new();
    let mut state = model.initial();
    // The pending operations, with their inputs and, once they take effect, their outputs.
    let mut open: BTreeMap<u64, Started<M>> = BTreeMap::new();
    let mut time = 0;
    let mut begun = 0;
    while begun < operations || !open.is_empty() {
        time += 1;
        let client = rng.below(clients);
        let client = *open.keys().nth(client as usize).unwrap_or(&client);
        match open.get_mut(&client) {
            None if begun < operations => {
                begun += 1;
                let input = model.input(rng, begun as i64);
                let id = history.invoke(ClientId(client), Nanos(time), input.clone());
                open.insert(client, (id, input, None));
            }
            None => {}
            Some((_, input, output @ None)) if rng.chance(70) => {
                let mut possible = model.outputs(rng, input);
                let right = possible
                    .iter()
                    .position(|o| !matches!(model.step(&state, input, Some(o)), Step::Impossible));
                let Some(right) = right else {
                    // No output is allowed (for example, the lock is never released), so the operation is refused.
                    let (id, ..) = open.remove(&client).expect("it is open");
                    history.refused(id, Nanos(time));
                    continue;
                };
                if let Step::Moves(next) = model.step(&state, input, Some(&possible[right])) {
                    state = next;
                }
                let reported = if rng.chance(lies) {
                    rng.below(possible.len() as u64) as usize
                } else {
                    right
                };
                *output = Some(possible.swap_remove(reported));
            }
            Some(_) => {
                let (id, _, output) = open.remove(&client).expect("it is open");
                match output {
                    Some(output) if !rng.chance(losses) => {
                        history.returned(id, Nanos(time), output)
                    }
                    _ => history.unknown(id, Nanos(time)),
                }
            }
        }
    }
    history
}

/// Generates a linearizable key-value history. Values are either unique or drawn from a small set.
pub(crate) fn well_behaved(
    operations: i64,
    clients: u64,
    keys: u64,
    unique: bool,
) -> HistoryOf<Kv> {
    let mut rng = Rng::new(7);
    let mut history = History::new();
    let mut values = vec![Value::Nil; keys as usize];
    let mut open = vec![None; clients as usize];
    for number in 0..2 * operations as u64 {
        let client = rng.below(clients);
        match open[client as usize].take() {
            None => {
                let key = rng.below(keys) as usize;
                let value = Value::Int(if unique { number as i64 } else { rng.below(5) as i64 });
                let op = match rng.below(3) {
                    0 => Input::Write(value),
                    _ => Input::Read,
                };
                let id = history.invoke(
                    ClientId(client),
                    Nanos(number),
                    kv::Input::new(&format!("k{key}"), op.clone()),
                );
                open[client as usize] = Some((id, key, op));
            }
            Some((id, key, op)) => {
                let output = match op {
                    Input::Write(value) => {
                        values[key] = value;
                        Output::Done
                    }
                    _ => Output::Value(values[key].clone()),
                };
                history.returned(id, Nanos(number), output);
            }
        }
    }
    history
}
