//! A healthy chain and a client that appends numbers to a list, for scripted runs. A violation is
//! reported by a panic whose message starts with the property's name.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_views::View;

use super::exactly_once::{CallResult, ClientId};
use super::node::Command;
use super::register::{Answer, Key, Op, RegisterRequest, Ticket};
use super::run::Run;
use super::server::{MAIN, Request};

pub(super) const TICK: Duration = Duration::from_millis(1);
pub(super) const LEASE: Duration = Duration::from_millis(1_000);
/// The key of the list.
pub(super) const LIST: Key = 1;

pub(super) struct Fixture {
    pub(super) run: Run,
    /// The client's id on each chain.
    pub(super) clients: Vec<ClientId>,
    /// The last number that was appended.
    pub(super) number: u64,
    pub(super) ticket: Ticket,
    pub(super) answers: BTreeMap<Ticket, (Time, Answer)>,
}

impl Fixture {
    pub(super) fn on(run: Run) -> Self {
        Self { run, clients: Vec::new(), number: 0, ticket: 0, answers: BTreeMap::new() }
    }

    /// Waits until all nodes serve all chains, and registers the client anew.
    pub(super) fn open(&mut self) {
        self.clients.clear();
        for chain in 0..self.run.profile.chains {
            self.until("the chain heals", 20 * LEASE, |fixture| fixture.is_whole(chain));
            let open = self.ask(chain, NodeId(2), RegisterRequest::Open);
            match self.answer(open) {
                Answer::Completed(CallResult::Opened(client)) => self.clients.push(client),
                other => panic!("{other:?}"),
            }
        }
    }

    /// The newest view of a chain that any replica has.
    pub(super) fn view(&self, chain: usize) -> &View {
        let replicas =
            self.run.setting.members().filter_map(|id| self.run.node(id)?.replica(chain));
        replicas.map(|it| it.view()).max_by_key(|view| view.epoch).expect("some node is up")
    }

    /// Whether all nodes serve a chain in its newest view.
    pub(super) fn is_whole(&self, chain: usize) -> bool {
        let status = |id| Some(self.run.node(id)?.replica(chain)?.status());
        let mut statuses = self.run.setting.members().map(status);
        statuses.all(|it| it.is_some_and(|it| it.serving && it.epoch == self.view(chain).epoch))
    }

    /// Whether any replica of the main chain serves.
    pub(super) fn serves(&self) -> bool {
        self.run.setting.members().filter_map(|id| self.run.status(id)).any(|it| it.serving)
    }

    /// Returns the serving nodes of the main chain, from head to tail.
    pub(super) fn line(&self) -> Vec<NodeId> {
        self.view(MAIN).serving().map(|member| member.node).collect()
    }

    pub(super) fn now(&self) -> Time {
        self.run.peers.now()
    }

    pub(super) fn pass(&mut self, duration: Duration) {
        let end = self.now() + duration;
        while self.now() < end {
            self.run.step(TICK).unwrap_or_else(|it| panic!("{}: {}", it.property, it.what));
            let now = self.now();
            let replies = std::mem::take(&mut self.run.replies);
            self.answers
                .extend(replies.into_iter().map(|(ticket, _, answer)| (ticket, (now, answer))));
        }
    }

    pub(super) fn until(
        &mut self,
        what: &str,
        limit: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> Duration {
        let began = self.now();
        while !done(self) {
            assert!(self.now().since(began) < limit, "{what}: not within {limit:?}");
            self.pass(TICK);
        }
        self.now().since(began)
    }

    pub(super) fn ask(&mut self, chain: usize, node: NodeId, ask: RegisterRequest) -> Ticket {
        self.ticket += 1;
        self.run.peers.request(node, Request::Replica(chain, Command::Client((self.ticket, ask))));
        self.ticket
    }

    /// Appends the next number to a chain's list.
    pub(super) fn append(&mut self, chain: usize, node: NodeId) -> Ticket {
        self.number += 1;
        let client = self.clients[chain];
        let number = self.number;
        self.ask(
            chain,
            node,
            RegisterRequest::Do { client, number, key: LIST, op: Op::Append(number) },
        )
    }

    pub(super) fn write(&mut self, node: NodeId) -> Ticket {
        self.append(MAIN, node)
    }

    pub(super) fn read(&mut self, node: NodeId, key: Key) -> Ticket {
        self.ask(MAIN, node, RegisterRequest::Read { key, staleness_max: Duration::ZERO })
    }

    pub(super) fn is_answered(&self, ticket: Ticket) -> bool {
        self.answers.get(&ticket).is_some_and(|(_, answer)| *answer != Answer::Refused)
    }

    /// Waits for an answer.
    fn answer(&mut self, ticket: Ticket) -> Answer {
        self.until("every call is answered", LEASE, |fixture| fixture.is_answered(ticket));
        self.answers[&ticket].1.clone()
    }

    /// Reads the main chain's list.
    pub(super) fn list(&mut self, node: NodeId) -> Vec<u64> {
        let read = self.read(node, LIST);
        match self.answer(read) {
            Answer::Read(values) => values,
            other => panic!("{other:?}"),
        }
    }
}
