//! Tests call outcomes, both step by step and over a network that loses, duplicates, delays and reorders messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random, Time, WireFormat};
use quorate_node::rpc::{
    Answer, CALLS_MAX, Call, CallAction, CallId, Callee, Caller, CallerId, Failure, Incarnation,
    Message, Outcome, Repeat, Sequence, Ticket, Verdict,
};
use quorate_sim::{LinkProfile, Network, NetworkOptions};

const CALLER: NodeId = NodeId(1);
const CALLEE: NodeId = NodeId(2);
const TIMEOUT: Duration = Duration::from_secs(2);

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

/// A caller, a callee and the messages between them.
struct Pair {
    caller: Caller,
    callee: Callee,
    out: Vec<(NodeId, Message)>,
    done: Vec<(CallId, Result<Bytes, Failure>)>,
}

impl Pair {
    fn new() -> Self {
        let caller = Caller::new(CallerId(7));
        let callee = Callee::new(Incarnation(70));
        Self { caller, callee, out: Vec::new(), done: Vec::new() }
    }

    fn call(&mut self, millis: u64, repeat: Repeat) -> Result<CallId, Failure> {
        let body = Bytes::from_static(b"?");
        self.caller.call(at(millis), CALLEE, body, repeat, TIMEOUT, &mut self.out)
    }

    /// Delivers the last sent message to the callee.
    fn deliver(&mut self) -> CallAction {
        match self.out.last().cloned() {
            Some((CALLEE, Message::Call(call))) => self.callee.received(CALLER, call),
            other => panic!("no call on its way: {other:?}"),
        }
    }

    fn answered(&mut self, millis: u64, taken: &CallAction) {
        let CallAction::Answer(answer) = taken.clone() else { panic!("no answer: {taken:?}") };
        self.caller.received(at(millis), CALLEE, answer, &mut self.out, &mut self.done);
    }

    /// Starts a first call and exchanges messages until it is running.
    fn running(&mut self) -> (CallId, Ticket) {
        let call = self.call(0, Repeat::AtMostOnce).unwrap();
        let introduced = self.deliver();
        self.answered(1, &introduced);
        match self.deliver() {
            CallAction::Run { ticket, .. } => (call, ticket),
            other => panic!("not run: {other:?}"),
        }
    }
}

fn reply() -> Outcome {
    Outcome::Done(Bytes::from_static(b"!"))
}

/// RPC-3: a duplicate is ignored while the call runs, and gets the cached answer afterwards. The answer is dropped once
/// the caller acknowledges it.
#[test]
fn a_duplicate_call_gets_the_cached_reply() {
    let mut pair = Pair::new();
    let (call, ticket) = pair.running();
    assert_eq!(pair.deliver(), CallAction::Nothing);
    let (_, answer) = pair.callee.finished(ticket, reply()).unwrap();
    assert_eq!(pair.deliver(), CallAction::Answer(answer.clone()));
    assert_eq!(pair.callee.known(), 1);

    pair.answered(2, &CallAction::Answer(answer.clone()));
    pair.answered(3, &CallAction::Answer(answer));
    assert_eq!(pair.done, [(call, Ok(Bytes::from_static(b"!")))]);
    let old = pair.out.last().cloned();
    pair.call(4, Repeat::AtMostOnce).unwrap();
    assert!(matches!(pair.deliver(), CallAction::Run { .. }));
    assert_eq!(pair.callee.known(), 1);
    pair.out.extend(old);
    assert_eq!(pair.deliver(), CallAction::Nothing, "a late copy of a settled call is not run");
}

/// RPC-1: the caller can distinguish every kind of failure.
#[test]
fn unreached_timed_out_failed_and_refused_calls_get_distinct_errors() {
    let mut pair = Pair::new();
    let unheard = pair.call(0, Repeat::AtMostOnce).unwrap();
    pair.caller.wake(at(2_000), &mut pair.out, &mut pair.done);
    assert_eq!(pair.done.pop(), Some((unheard, Err(Failure::NotReached))));

    let mut pair = Pair::new();
    let (unanswered, _) = pair.running();
    pair.caller.wake(at(2_000), &mut pair.out, &mut pair.done);
    assert_eq!(pair.done.pop(), Some((unanswered, Err(Failure::TimedOut))));

    let mut pair = Pair::new();
    let (failed, ticket) = pair.running();
    let (_, answer) = pair.callee.finished(ticket, Outcome::Failed("no".into())).unwrap();
    pair.answered(2, &CallAction::Answer(answer));
    assert_eq!(pair.done.pop(), Some((failed, Err(Failure::Failed("no".into())))));

    // The callee's incarnation is known, but there is no connection, so the call is never sent.
    let mut pair = Pair::new();
    pair.running();
    let call = pair.call(3, Repeat::AtMostOnce).unwrap();
    let Some((to, Message::Call(lost))) = pair.out.last().cloned() else { panic!("a call") };
    pair.caller.not_sent(to, &lost);
    pair.caller.wake(at(2_003), &mut pair.out, &mut pair.done);
    assert_eq!(pair.done.pop(), Some((call, Err(Failure::NotReached))));

    let mut pair = Pair::new();
    for _ in 0..CALLS_MAX {
        pair.call(0, Repeat::AtMostOnce).unwrap();
    }
    assert!(matches!(pair.call(0, Repeat::AtMostOnce), Err(Failure::Refused(_))));
}

/// RPC-1, RPC-3: an overloaded callee refuses calls explicitly. A late copy of a refused call never runs, even if there
/// is capacity by then.
#[test]
fn a_call_refused_by_the_callee_never_runs() {
    let mut pair = Pair::new();
    let (call, _) = pair.running();
    let Some((_, Message::Call(first))) = pair.out.last().cloned() else { panic!("a call") };
    let other = |sequence, unacknowledged| Call {
        sequence: Sequence(sequence),
        unacknowledged: Sequence(unacknowledged),
        ..first.clone()
    };
    let many = CALLS_MAX as u64;
    for sequence in 2..=many {
        assert!(matches!(pair.callee.received(CALLER, other(sequence, 1)), CallAction::Run { .. }));
    }
    let refused = pair.callee.received(CALLER, other(many + 1, 1));
    let CallAction::Answer(answer) = refused.clone() else { panic!("not answered: {refused:?}") };
    assert_eq!((answer.sequence, &answer.verdict), (Sequence(many + 1), &Verdict::Refused));
    let message = Message::Answer(answer.clone());
    assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));

    let next = pair.callee.received(CALLER, other(many + 2, many));
    assert!(matches!(next, CallAction::Run { .. }), "there is room again");
    assert_eq!(pair.callee.received(CALLER, other(many + 1, 1)), refused);

    pair.answered(2, &CallAction::Answer(Answer { sequence: call.sequence, ..answer }));
    let outcome = pair.done.pop().expect("the caller is told");
    assert!(outcome == (call, Err(Failure::RefusedThere)) && !Failure::RefusedThere.is_unknown());
}

/// RPC-1: a refusal after a restart does not prove that the previous incarnation never ran the call.
#[test]
fn a_refusal_after_a_callee_restart_is_reported_as_restarted() {
    let mut pair = Pair::new();
    let call = pair.call(0, Repeat::Idempotent).unwrap();
    let introduced = pair.deliver();
    pair.answered(1, &introduced);
    assert!(matches!(pair.deliver(), CallAction::Run { .. }));
    pair.callee = Callee::new(Incarnation(71));
    let other_incarnation = pair.deliver();
    pair.answered(2, &other_incarnation);
    let verdict = Verdict::Refused;
    let refused = Answer { caller: CallerId(7), sequence: call.sequence, verdict };
    pair.answered(3, &CallAction::Answer(refused));
    assert_eq!(pair.done, [(call, Err(Failure::Restarted))]);
}

/// RPC-2, RPC-3: a restarted callee reruns only idempotent calls.
#[test]
fn a_restart_makes_a_call_unknown_unless_it_is_idempotent() {
    for (repeat, runs_again) in [(Repeat::AtMostOnce, false), (Repeat::Idempotent, true)] {
        let mut pair = Pair::new();
        let call = pair.call(0, repeat).unwrap();
        let introduced = pair.deliver();
        pair.answered(1, &introduced);
        assert!(matches!(pair.deliver(), CallAction::Run { .. }));

        pair.callee = Callee::new(Incarnation(71));
        let refused = pair.deliver();
        pair.answered(2, &refused);
        if runs_again {
            assert!(matches!(pair.deliver(), CallAction::Run { .. }));
        } else {
            assert_eq!(pair.done, [(call, Err(Failure::Restarted))]);
        }
    }
}

/// RPC-6: every call terminates, cancellation frees state on both sides, and a misbehaving caller cannot exceed the
/// limit.
#[test]
fn cancelled_calls_are_released_and_callee_state_is_bounded() {
    let mut pair = Pair::new();
    let (call, ticket) = pair.running();
    pair.caller.cancel(call);
    assert_eq!(pair.caller.deadline(), None);
    pair.call(5, Repeat::AtMostOnce).unwrap();
    assert!(matches!(pair.deliver(), CallAction::Run { .. }));
    assert_eq!(pair.callee.known(), 1);
    assert_eq!(pair.callee.finished(ticket, reply()), None);

    let Some((_, Message::Call(call))) = pair.out.last().cloned() else { panic!("a call") };
    for sequence in 1_000..2_000 {
        pair.callee.received(CALLER, Call { sequence: Sequence(sequence), ..call.clone() });
    }
    assert!(pair.callee.known() <= CALLS_MAX);
}

/// RPC-3, RPC-5: a late call from a caller's previous incarnation never runs, even if it was that
/// incarnation's first call. The current incarnation is unaffected.
#[test]
fn a_late_call_from_an_old_incarnation_neither_runs_nor_blocks_the_new_one() {
    for came_in_time in [true, false] {
        let mut pair = Pair::new();
        pair.call(0, Repeat::AtMostOnce).unwrap();
        let introduced = pair.deliver();
        pair.answered(1, &introduced);
        if came_in_time {
            assert!(matches!(pair.deliver(), CallAction::Run { .. }));
        }
        let Some((_, Message::Call(late))) = pair.out.last().cloned() else { panic!("a call") };

        pair.caller = Caller::new(CallerId(8));
        pair.running();
        assert_eq!(pair.callee.received(CALLER, late), CallAction::Nothing);
        pair.call(2, Repeat::AtMostOnce).unwrap();
        assert!(matches!(pair.deliver(), CallAction::Run { .. }));
    }
}

/// Of ten messages, three are lost, and two of the other seven arrive twice.
const LOSSY: LinkProfile = LinkProfile {
    delay_max: Duration::from_millis(600),
    loss_ppm: 300_000,
    duplicate_ppm: 285_714,
    ..LinkProfile::INSTANT
};

/// A network and two processes, driven by a seed.
struct World {
    random: Random,
    now: u64,
    network: Network,
    pair: Pair,
    incarnation: u64,
    /// The caller's incarnation.
    caller_incarnation: u64,
    /// In-flight messages in both directions, with their arrival times.
    in_flight: Vec<(Time, NodeId, Bytes)>,
    running: Vec<(u64, Ticket, Bytes)>,
    runs: BTreeMap<Bytes, u32>,
    /// The calls of all caller incarnations.
    asked: BTreeMap<Bytes, Repeat>,
    /// The calls of the current incarnation.
    calls: BTreeMap<CallId, Bytes>,
    settled: BTreeSet<CallId>,
    /// The number of calls that were answered.
    answered: u32,
    next: u32,
    kept_most: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let random = Random::new(seed);
        Self {
            network: Network::new(NetworkOptions::both(LOSSY), 2, &random),
            random,
            now: 0,
            pair: Pair::new(),
            incarnation: 70,
            caller_incarnation: 7,
            in_flight: Vec::new(),
            running: Vec::new(),
            runs: BTreeMap::new(),
            asked: BTreeMap::new(),
            calls: BTreeMap::new(),
            settled: BTreeSet::new(),
            answered: 0,
            next: 0,
            kept_most: 0,
        }
    }

    fn send(&mut self, to: NodeId, message: &Message) {
        let is_request = to == CALLEE;
        let from = if is_request { CALLER } else { CALLEE };
        for delay in self.network.arrivals(from, to, is_request).into_iter().flatten() {
            self.in_flight.push((at(self.now) + delay, to, message.to_bytes()));
        }
    }

    fn pass_on(&mut self) {
        for (to, message) in std::mem::take(&mut self.pair.out) {
            self.send(to, &message);
        }
    }

    fn call(&mut self) {
        self.next += 1;
        let body = Bytes::from(self.next.to_be_bytes().to_vec());
        let idempotent = self.random.chance_ppm(200_000);
        let repeat = if idempotent { Repeat::Idempotent } else { Repeat::AtMostOnce };
        self.asked.insert(body.clone(), repeat);
        let Pair { caller, out, .. } = &mut self.pair;
        match caller.call(at(self.now), CALLEE, body.clone(), repeat, TIMEOUT, out) {
            Ok(call) => drop(self.calls.insert(call, body)),
            Err(failure) => assert!(!failure.is_unknown()),
        }
    }

    fn arrives(&mut self, to: NodeId, bytes: &Bytes) {
        match (to, Message::from_bytes(bytes).unwrap()) {
            (CALLEE, Message::Call(call)) => match self.pair.callee.received(CALLER, call) {
                CallAction::Run { ticket, body, .. } => {
                    *self.runs.entry(body.clone()).or_default() += 1;
                    let until = self.now + self.random.below(300);
                    self.running.push((until, ticket, body));
                }
                CallAction::Answer(answer) => self.send(CALLER, &Message::Answer(answer)),
                CallAction::Nothing => {}
            },
            (CALLER, Message::Answer(answer)) => {
                let Pair { caller, out, done, .. } = &mut self.pair;
                caller.received(at(self.now), CALLEE, answer, out, done);
            }
            (to, message) => panic!("{message:?} to {to}"),
        }
    }

    fn finish_due(&mut self) {
        let now = self.now;
        let due: Vec<_> = self.running.extract_if(.., |(until, ..)| *until <= now).collect();
        for (_, ticket, body) in due {
            if let Some((to, answer)) = self.pair.callee.finished(ticket, Outcome::Done(body)) {
                self.send(to, &Message::Answer(answer));
            }
        }
    }

    fn restart_callee(&mut self) {
        self.incarnation += 1;
        self.pair.callee = Callee::new(Incarnation(self.incarnation));
        self.running.clear();
    }

    /// Restarts the caller while its calls remain in flight.
    fn restart_caller(&mut self) {
        self.caller_incarnation += 1;
        self.pair.caller = Caller::new(CallerId(self.caller_incarnation));
        self.pair.done.clear();
        self.calls.clear();
        self.settled.clear();
    }

    fn step(&mut self) {
        self.now += self.random.below(20);
        let now = self.now;
        let due: Vec<_> = self.in_flight.extract_if(.., |(when, ..)| *when <= at(now)).collect();
        for (_, to, bytes) in due {
            self.arrives(to, &bytes);
        }
        self.finish_due();
        let Pair { caller, out, done, .. } = &mut self.pair;
        if caller.deadline().is_some_and(|due| due <= at(now)) {
            caller.wake(at(now), out, done);
        }
        self.pass_on();
        self.check();
    }

    /// Checks the caller's results against the calls that actually ran.
    fn check(&mut self) {
        self.kept_most = self.kept_most.max(self.pair.callee.known());
        for (body, runs) in &self.runs {
            let twice = self.asked.get(body) == Some(&Repeat::Idempotent);
            assert!(*runs <= 1 || twice, "{body:?} ran {runs} times");
        }
        for (call, result) in std::mem::take(&mut self.pair.done) {
            assert!(self.settled.insert(call), "{call:?} is settled twice");
            let body = &self.calls[&call];
            let runs = self.runs.get(body).copied().unwrap_or(0);
            match result {
                Ok(answer) => {
                    assert!(answer == *body && runs >= 1, "an answer of another call");
                    self.answered += 1;
                }
                Err(failure) if failure.is_unknown() => {}
                Err(failure) => {
                    assert_eq!(runs, 0, "{failure:?} of a call that ran");
                }
            }
        }
    }
}

/// RPC-5: despite network faults and restarts on either side, the at-most-once guarantee holds and
/// every call ends with an accurate result. Calls succeed once the network recovers.
#[test]
fn call_guarantees_hold_under_message_loss_and_restarts() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        for _ in 0..600 {
            match world.random.below(400) {
                0 => world.restart_callee(),
                1..=60 => world.call(),
                61 => world.restart_caller(),
                _ => {}
            }
            world.step();
        }
        world.network.options = NetworkOptions::default();
        let until = world.now + 2 * TIMEOUT.as_millis() as u64;
        while world.now < until {
            world.step();
        }
        assert_eq!(world.pair.caller.deadline(), None, "seed {seed}: a call is never settled");
        // Make two calls, because the first may still be addressed to an old incarnation of the
        // callee.
        for _ in 0..2 {
            world.answered = 0;
            world.call();
            (0..100).for_each(|_| world.step());
        }
        assert_eq!(world.answered, 1, "seed {seed}: the caller is not served any more");
        assert!(world.kept_most <= CALLS_MAX, "seed {seed}");
        assert!(world.runs.len() > 10, "seed {seed}: hardly anything was run");
    }
}

/// RPC-7: malformed input causes an error, never a panic.
#[test]
fn truncated_messages_are_rejected_and_corrupt_ones_never_panic() {
    let mut random = Random::new(1);
    let mut pair = Pair::new();
    pair.call(0, Repeat::AtMostOnce).unwrap();
    let good = pair.out[0].1.to_bytes();
    for cut in 0..good.len() {
        assert!(Message::from_bytes(&good.slice(..cut)).is_err());
    }
    for _ in 0..10_000 {
        let mut bytes = good.to_vec();
        let at = random.below(bytes.len() as u64) as usize;
        let bits = random.below(255) as u8 + 1;
        bytes[at] ^= bits;
        let _ = Message::from_bytes(&Bytes::from(bytes));
    }
}
