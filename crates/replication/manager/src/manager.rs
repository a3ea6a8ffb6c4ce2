//! The manager as a sans-IO [`Process`], and the list of a node's permanent tasks.

use std::convert::Infallible;
use std::rc::Rc;
use std::task::{Context, Waker};

use bytes::Bytes;
use quorate_contracts::{Input, Output, Process, Time, When};

use crate::effects::Effect;
use crate::inputs::{Config, Lookups, Observation};
use crate::waiting::LocalFuture;
use crate::{Completion, ConnectionId, Node};

/// The executor of a node's management tasks. A driver carries out all effects of an input, in order, before
/// the next input.
pub struct Manager {
    node: Rc<Node>,
    tasks: Vec<LocalFuture<'static>>,
}

/// An input.
pub enum Event {
    /// The node's current state. This event runs no tasks; they see the state at the next input of another
    /// kind.
    Observed(Box<Observation>),
    /// Starts a task.
    Run(Task),
    /// An effect has its result.
    Finished(Completion),
    /// A message about a link has arrived.
    Received(ConnectionId, Bytes),
    /// A link has ended.
    Closed(ConnectionId),
}

/// Work for a node. A panic in it unwinds through [`Manager::step`], unless the work catches it.
pub struct Task(Box<dyn FnOnce(Rc<Node>) -> LocalFuture<'static>>);

impl Task {
    /// Creates a task. It may await only the methods of [`Node`], because the executor has no wakers.
    pub fn new(work: impl AsyncFnOnce(&Node) + 'static) -> Self {
        Self(Box::new(move |node| Box::pin(async move { work(&node).await })))
    }
}

/// A permanent task. It may return, and it can start afresh after a panic.
#[derive(Clone, Copy)]
pub struct Duty {
    /// Its name in the node's status and log.
    pub name: &'static str,
    /// Its work.
    pub run: fn(&Node) -> LocalFuture<'_>,
}

/// The tasks that a driver starts with a node.
pub fn duties(config: &Config) -> Vec<Duty> {
    let duty = |name, run| Duty { name, run };
    let mut duties = vec![
        duty("stored records", |node| Box::pin(node.keep_records_stored())),
        duty("wait for records", |node| Box::pin(node.fall_back_to_stored_records())),
        duty("stored skips", |node| Box::pin(node.follow_skips())),
        duty("cluster level", |node| Box::pin(node.follow_level())),
        duty("claims of memory", |node| Box::pin(node.keep_memory_claimed())),
        duty("scheduled backups", |node| Box::pin(node.take_scheduled_backups())),
        duty("restart timer", |node| Box::pin(node.restart_once_agreed())),
        duty("change of role", |node| Box::pin(node.follow_role())),
    ];
    if config.is_worker {
        duties.push(duty("links to voters", |node| Box::pin(node.keep_linked())));
        duties.push(duty("stored roster", |node| Box::pin(node.keep_roster_stored())));
    } else {
        duties.extend([
            duty("controller", |node| Box::pin(node.run_controller())),
            duty("wait for members", |node| Box::pin(node.warn_if_alone())),
            duty("registration", |node| Box::pin(node.keep_registered())),
            duty("worker registration", |node| Box::pin(node.register_waiting_workers())),
        ]);
    }
    if config.is_enrolled {
        duties.push(duty("certificate renewal", |node| Box::pin(node.keep_renewed())));
        duties.push(duty("host folder", |node| Box::pin(node.keep_host_folder())));
    }
    duties
}

impl Manager {
    /// Creates the manager of a node that starts with this state. It has no tasks yet.
    pub fn new(now: Time, config: Config, lookups: Box<dyn Lookups>, state: Observation) -> Self {
        Self { node: Rc::new(Node::new(now, config, lookups, state)), tasks: Vec::new() }
    }

    /// The node, for queries that need no waiting.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Takes the node's current state and then an event, if there is one. Returns the effects.
    pub fn handle(&mut self, now: Time, state: Observation, event: Option<Event>) -> Vec<Effect> {
        let mut out = Vec::new();
        self.step(now, Input::Requested(Event::Observed(Box::new(state))), &mut out);
        self.step(now, event.map_or(Input::Wake, Input::Requested), &mut out);
        let effect = |output| match output {
            Output::Reply { reply, .. } => reply,
            _ => unreachable!("a manager has no log and no messages"),
        };
        out.into_iter().map(effect).collect()
    }

    fn run_tasks(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        let waits = &self.node.waits;
        loop {
            waits.deadline.set(None);
            self.tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            if !waits.has_progressed.take() {
                return;
            }
        }
    }
}

impl Process for Manager {
    type Message = Infallible;
    type Request = Event;
    type Reply = Effect;
    type Record = Infallible;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        self.node.waits.deadline.get().map(|at| (at, "a task of the management goes on"))
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        self.node.waits.now.set(now);
        match input {
            Input::Requested(Event::Observed(state)) => return self.node.observe(*state),
            Input::Requested(Event::Run(Task(start))) => {
                self.tasks.push(start(self.node.clone()));
                self.node.waits.has_progressed.set(true);
            }
            Input::Requested(Event::Finished(Completion(deliver))) => deliver(),
            Input::Requested(Event::Received(id, body)) => self.node.connections.receive(id, body),
            Input::Requested(Event::Closed(id)) => self.node.connections.end(id),
            _ => {}
        }
        self.run_tasks();
        let effects = self.node.take_effects().into_iter();
        out.extend(effects.map(|reply| Output::Reply { when: When::Now, reply }));
    }
}
