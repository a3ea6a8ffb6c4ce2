//! A remote procedure call whose reply is lost.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_node::rpc::{
    self, CallAction, Callee, Caller, CallerId, Done, Incarnation, Message, Outcome, Repeat,
};

use crate::stage::{A, N1};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

pub(crate) const RETRY: Lesson = Lesson {
    name: "retry",
    question: "My call got no reply. Did it run?",
    rule: Some(Rule {
        name: "call-id",
        statement: "a retry keeps its id, and the server answers it from its saved replies.",
        code: ("take", "crates/replication/node/src/rpc/callee.rs"),
        defeat: "the client gives up, and makes a new call with a new id.",
    }),
    plan: Plan::Function(retry),
};

fn retry(story: &mut Story, variant: Variant) -> Verdict {
    story.lane(N1, "server");
    story.lane(A, "client");
    let (caller, callee) = (Caller::new(CallerId(1)), Callee::new(Incarnation(1)));
    let mut pair = Pair { story, caller, callee, now: Time::ZERO, value: 0, done: Vec::new() };
    pair.story.step("The client increments a counter. The server does it, but its reply is lost.");
    let (first, calls) = pair.call();
    pair.deliver(calls, false);
    pair.story.table();
    pair.story.step("The client cannot tell a lost call from a lost reply, so it tries again.");
    pair.now = pair.caller.deadline().ok_or("the call has no timeout.")?;
    let mut calls = Vec::new();
    if variant == Variant::With {
        pair.caller.wake(pair.now, &mut calls, &mut pair.done);
    } else {
        pair.story.defeat("The client cancels the call, and makes a new one.");
        pair.caller.cancel(first);
        calls = pair.call().1;
    }
    pair.deliver(calls, true);
    pair.story.table();
    pair.done.pop().ok_or("the client got no reply.")?.1.map_err(|error| format!("{error:?}"))?;
    check_one_increment(pair.value)
}

pub(crate) fn check_one_increment(value: u64) -> Verdict {
    let found = format!("after one increment, the counter is {value}.");
    if value == 1 { Ok(found) } else { Err(found) }
}

type Calls = Vec<(quorate_contracts::NodeId, Message)>;

struct Pair<'a> {
    story: &'a mut Story,
    caller: Caller,
    callee: Callee,
    now: Time,
    value: u64,
    done: Vec<Done>,
}

impl Pair<'_> {
    fn call(&mut self) -> (rpc::CallId, Calls) {
        let (mut calls, timeout) = (Vec::new(), Duration::from_secs(60));
        let id =
            self.caller.call(self.now, N1, Bytes::new(), Repeat::AtMostOnce, timeout, &mut calls);
        (id.expect("few calls are waiting"), calls)
    }

    /// The first exchange only tells the caller the callee's incarnation, and is not narrated.
    fn deliver(&mut self, mut calls: Calls, reply_arrives: bool) {
        while let Some((_, Message::Call(call))) = calls.pop() {
            let id = call.sequence.0;
            self.story.is_quiet = call.incarnation == Incarnation::UNKNOWN;
            self.story.message(A, N1, format!("call {id}: add 1"));
            let Some(answer) = self.execute(call) else { continue };
            if let rpc::Verdict::Run(Outcome::Done(value)) = &answer.verdict {
                let text = format!("reply {id}: {}", String::from_utf8_lossy(value));
                if !reply_arrives {
                    return self.story.lost_message(N1, A, text);
                }
                self.story.message(N1, A, text);
            }
            self.caller.received(self.now, N1, answer, &mut calls, &mut self.done);
        }
    }

    fn execute(&mut self, call: rpc::Call) -> Option<rpc::Answer> {
        self.story.show(N1, format!("value {}", self.value));
        match self.callee.received(A, call) {
            CallAction::Run { ticket, .. } => {
                self.value += 1;
                self.story.act(N1, "run", "the call");
                self.story.show(N1, format!("value {}", self.value));
                let outcome = Outcome::Done(format!("value {}", self.value).into());
                self.callee.finished(ticket, outcome).map(|(_, answer)| answer)
            }
            CallAction::Answer(answer) => {
                self.story.rule("The server knows the id, and does not run the call again.");
                Some(answer)
            }
            CallAction::Nothing => None,
        }
    }
}
