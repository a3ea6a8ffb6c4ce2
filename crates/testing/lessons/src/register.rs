//! The reads and writes that clients have seen, and the checker's verdict on them.

use quorate_checker::models::Register;
use quorate_checker::models::register::{Input, Output};
use quorate_checker::picture::text::timeline;
use quorate_checker::{Answer, ClientId, HistoryOf, Limits, Nanos, OpId, Value, check};
use quorate_contracts::NodeId;

use crate::stage::{A, B};
use crate::story::{LineKind, Story, Verdict};

/// The checker uses only the order of calls and returns.
#[derive(Default)]
pub(crate) struct History(HistoryOf<Register>);

impl History {
    pub(crate) fn begin_write(&mut self, client: NodeId, value: u64) -> OpId {
        self.0.invoke(client_id(client), Nanos(0), Input::Write(Value::Int(value as i64)))
    }

    pub(crate) fn end_write(&mut self, write: OpId) {
        self.0.returned(write, Nanos(0), Output::Done);
    }

    /// Records a read that overlaps no other call or return.
    pub(crate) fn read(&mut self, client: NodeId, value: u64) {
        let read = self.0.invoke(client_id(client), Nanos(0), Input::Read);
        self.0.returned(read, Nanos(0), Output::Value(Value::Int(value as i64)));
    }

    /// Draws the history, and checks it.
    pub(crate) fn check(&self, story: &mut Story) -> Verdict {
        let model = Register::default();
        story.step("The checker gets what the clients saw. Time runs from left to right.");
        for line in timeline(&model, &self.0, &Vec::from_iter(self.0.ids())) {
            story.add(LineKind::Table, with_lane_names(&line));
        }
        let verdict = check(&model, &self.0, &Limits::steps(10_000));
        let reasons: Vec<_> = verdict.breaches().map(|(_, breach)| breach.why.as_str()).collect();
        match verdict.answer {
            Answer::Linearizable => Ok("the history is linearizable.".into()),
            Answer::NotLinearizable => {
                Err(format!("not linearizable.\n{}", with_lane_names(&reasons.join("\n"))))
            }
            Answer::Unknown => Err("the checker could not decide.".into()),
        }
    }
}

fn client_id(client: NodeId) -> ClientId {
    ClientId((1 + client.0 - A.0) as _)
}

/// The checker numbers its clients, and the lessons call them A and B.
fn with_lane_names(text: &str) -> String {
    let [a, b] = [A, B].map(|client| client_id(client).to_string());
    text.replace(&a, "A").replace(&b, "B")
}
