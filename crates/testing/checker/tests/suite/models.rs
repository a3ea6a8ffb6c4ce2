//! Operation generators for the built-in models. Most use few values to provoke conflicts; some use unique values.

use std::collections::BTreeSet;

use quorate_checker::models::{
    Kv, Lock, Queue, Register, Set, Txn, kv, lock, queue, register, set, txn,
};
use quorate_checker::{ClientId, Model, Step, Value};

use crate::generate::{Generate, Rng};

fn small(rng: &mut Rng) -> Value {
    match rng.below(4) {
        0 => Value::Nil,
        n => Value::Int(n as i64),
    }
}

fn register_outputs(input: &register::Input, values: Vec<Value>) -> Vec<register::Output> {
    match input {
        register::Input::Read => values.into_iter().map(register::Output::Value).collect(),
        register::Input::Cas(..) => {
            vec![register::Output::Swapped(true), register::Output::Swapped(false)]
        }
        _ => vec![register::Output::Done],
    }
}

fn all_small() -> Vec<Value> {
    vec![Value::Nil, Value::Int(1), Value::Int(2), Value::Int(3)]
}

impl Generate for Register {
    fn input(&self, rng: &mut Rng, _: i64) -> register::Input {
        match rng.below(7) {
            0..3 => register::Input::Read,
            3..5 => register::Input::Write(small(rng)),
            5 => register::Input::Cas(small(rng), small(rng)),
            _ => register::Input::Delete,
        }
    }
    fn outputs(&self, _: &mut Rng, input: &register::Input) -> Vec<register::Output> {
        register_outputs(input, all_small())
    }
}

impl Generate for Kv {
    fn input(&self, rng: &mut Rng, number: i64) -> kv::Input {
        kv::Input::new(["x", "y"][rng.below(2) as usize], Register::default().input(rng, number))
    }
    fn outputs(&self, rng: &mut Rng, input: &kv::Input) -> Vec<kv::Output> {
        Register::default().outputs(rng, &input.op)
    }
}

macro_rules! delegate {
    ($name:ident, $inner:expr) => {
        impl Model for $name {
            type Input = register::Input;
            type Output = register::Output;
            type State = Value;
            fn initial(&self) -> Value {
                $inner.initial()
            }
            fn step(
                &self,
                s: &Value,
                i: &register::Input,
                o: Option<&register::Output>,
            ) -> Step<Value> {
                $inner.step(s, i, o)
            }
            fn observes(&self, i: &register::Input, o: Option<&register::Output>) -> bool {
                $inner.observes(i, o)
            }
            fn describe(&self, i: &register::Input, o: Option<&register::Output>) -> String {
                $inner.describe(i, o)
            }
            fn describe_state(&self, s: &Value) -> String {
                $inner.describe_state(s)
            }
            fn access<'a>(
                &self,
                i: &'a register::Input,
                o: Option<&'a register::Output>,
            ) -> quorate_checker::Access<'a> {
                $inner.access(i, o)
            }
            fn initial_value(&self) -> Option<Value> {
                $inner.initial_value()
            }
        }
    };
}

/// A register with unique written values, which the polynomial algorithm can check.
pub(crate) struct UniqueRegister;
delegate!(UniqueRegister, Register::default());

impl Generate for UniqueRegister {
    fn input(&self, rng: &mut Rng, number: i64) -> register::Input {
        let earlier = Value::Int(1 + rng.below(number as u64) as i64);
        match rng.below(8) {
            0..4 => register::Input::Read,
            4..6 => register::Input::Write(Value::Int(number)),
            6 => register::Input::Cas(earlier, Value::Int(number)),
            _ => register::Input::Cas(Value::Nil, Value::Int(number)),
        }
    }
    fn outputs(&self, _: &mut Rng, input: &register::Input) -> Vec<register::Output> {
        match input {
            register::Input::Cas(..) => vec![register::Output::Swapped(true)],
            _ => register_outputs(
                input,
                (0..8).map(|n| if n == 0 { Value::Nil } else { Value::Int(n) }).collect(),
            ),
        }
    }
}

/// A string to which each letter is appended at most once.
pub(crate) struct GrowingText;
delegate!(GrowingText, Register { initial: "".into() });

impl Generate for GrowingText {
    fn input(&self, rng: &mut Rng, number: i64) -> register::Input {
        let letter = Value::from(["a", "b", "c", "d", "e", "f", "g", "h"][number as usize % 8]);
        match rng.below(8) {
            0..2 if number == 1 => register::Input::Write("".into()),
            0..3 => register::Input::Read,
            3 => register::Input::Write(letter),
            _ => register::Input::Append(letter),
        }
    }
    fn outputs(&self, rng: &mut Rng, input: &register::Input) -> Vec<register::Output> {
        // Generate random strings of up to three letters, to get a variety of wrong results.
        let letters = ["a", "b", "c", "d", "e", "f"];
        let mut texts: Vec<Value> = vec!["".into()];
        for length in 1..4 {
            for _ in 0..20 * length {
                let text: String = (0..length).map(|_| letters[rng.below(6) as usize]).collect();
                texts.push(text.as_str().into());
            }
        }
        register_outputs(input, texts)
    }
}

impl Generate for Queue {
    fn input(&self, rng: &mut Rng, _: i64) -> queue::Input {
        if rng.chance(50) {
            queue::Input::Enqueue(Value::Int(rng.below(3) as i64))
        } else {
            queue::Input::Dequeue
        }
    }
    fn outputs(&self, _: &mut Rng, input: &queue::Input) -> Vec<queue::Output> {
        match input {
            queue::Input::Enqueue(_) => vec![queue::Output::Done],
            queue::Input::Dequeue => [None, Some(0), Some(1), Some(2)]
                .map(|n| queue::Output::Taken(n.map(Value::Int)))
                .to_vec(),
        }
    }
}

impl Generate for Set {
    fn input(&self, rng: &mut Rng, _: i64) -> set::Input {
        let member = Value::Int(rng.below(2) as i64);
        match rng.below(if self.by_member { 5 } else { 7 }) {
            0..2 => set::Input::Add(member),
            2 => set::Input::Remove(member),
            3..5 => set::Input::Contains(member),
            _ => set::Input::Read,
        }
    }
    fn outputs(&self, rng: &mut Rng, input: &set::Input) -> Vec<set::Output> {
        let members = [vec![], vec![0], vec![1], vec![0, 1]];
        let reported = vec![set::Output::Told(true), set::Output::Told(false)];
        match input {
            set::Input::Read => members
                .map(|m| {
                    set::Output::Members(m.into_iter().map(Value::Int).collect::<BTreeSet<_>>())
                })
                .to_vec(),
            set::Input::Contains(_) => reported,
            _ if rng.chance(50) => vec![set::Output::Done],
            _ => reported,
        }
    }
}

impl Generate for Lock {
    fn input(&self, rng: &mut Rng, _: i64) -> lock::Input {
        let ask = match rng.below(5) {
            0..2 => lock::Ask::Acquire,
            2..4 => lock::Ask::Release,
            _ => lock::Ask::Use(1 + rng.below(3) as i64),
        };
        lock::Input { name: "l".into(), client: ClientId(rng.below(2)), ask }
    }
    fn outputs(&self, rng: &mut Rng, input: &lock::Input) -> Vec<lock::Output> {
        use lock::Output::{Busy, Done, Granted, Rejected};
        match input.ask {
            lock::Ask::Acquire if rng.chance(20) => vec![Granted(None), Busy],
            lock::Ask::Acquire => vec![Granted(Some(1)), Granted(Some(2)), Granted(Some(3)), Busy],
            _ => vec![Done, Rejected],
        }
    }
}

impl Generate for Txn {
    fn input(&self, rng: &mut Rng, _: i64) -> txn::Input {
        let micro = |rng: &mut Rng| {
            let key = ["x", "y"][rng.below(2) as usize].into();
            match rng.below(3) {
                0 => txn::Micro::Read(key),
                1 => txn::Micro::Write(key, Value::Int(rng.below(2) as i64)),
                _ => txn::Micro::Read(key),
            }
        };
        (0..1 + rng.below(2)).map(|_| micro(rng)).collect()
    }
    fn outputs(&self, _: &mut Rng, input: &txn::Input) -> Vec<txn::Output> {
        let reads = input.iter().filter(|micro| matches!(micro, txn::Micro::Read(_))).count();
        let values = [Value::Nil, Value::Int(0), Value::Int(1)];
        let mut all = vec![vec![]];
        for _ in 0..reads {
            all = all
                .iter()
                .flat_map(|seen: &Vec<Value>| {
                    values.iter().map(|v| seen.iter().chain([v]).cloned().collect())
                })
                .collect();
        }
        all
    }
}

/// Transactions that read lists and append unique elements.
pub(crate) struct Appends;

impl Model for Appends {
    type Input = txn::Input;
    type Output = txn::Output;
    type State = <Txn as Model>::State;
    fn initial(&self) -> Self::State {
        Txn.initial()
    }
    fn step(&self, s: &Self::State, i: &txn::Input, o: Option<&txn::Output>) -> Step<Self::State> {
        Txn.step(s, i, o)
    }
    fn describe(&self, i: &txn::Input, o: Option<&txn::Output>) -> String {
        Txn.describe(i, o)
    }
    fn describe_state(&self, s: &Self::State) -> String {
        Txn.describe_state(s)
    }
}

impl Generate for Appends {
    fn input(&self, rng: &mut Rng, number: i64) -> txn::Input {
        let micro = |rng: &mut Rng, which: i64| {
            let key = ["x", "y"][rng.below(2) as usize].into();
            match rng.below(2) {
                0 => txn::Micro::Read(key),
                _ => txn::Micro::Append(key, Value::Int(10 * number + which)),
            }
        };
        (0..1 + rng.below(2)).map(|which| micro(rng, which as i64)).collect()
    }
    /// Returns plausible read results, which are lists that contain some of the elements.
    fn outputs(&self, rng: &mut Rng, input: &txn::Input) -> Vec<txn::Output> {
        let list = |rng: &mut Rng| -> Value {
            let length = rng.below(3);
            let elements: Vec<_> = (0..length)
                .map(|_| Value::Int(10 * (1 + rng.below(4) as i64) + rng.below(2) as i64))
                .collect();
            if elements.is_empty() { Value::Nil } else { elements.into() }
        };
        let reads = input.iter().filter(|micro| matches!(micro, txn::Micro::Read(_))).count();
        (0..60).map(|_| (0..reads).map(|_| list(rng)).collect()).collect()
    }
}
