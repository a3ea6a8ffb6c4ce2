//! The front end of the registry's Raft group. It passes changes on to the supervisors and to the
//! workers, and answers API calls.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, RequestId};
use quorate_guests::{Action, Guests, Notice, Registrar, Rejection, Request};
use quorate_node::ClientAdapter;
use quorate_raft::Replica;
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::groups::Inspect;
use quorate_runtime::members::{Link, LinkEvent};
use quorate_runtime::query::PendingQuery;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use super::api::{Call, refusal, take_call};
use super::local_guests::LocalGuests;
use super::supervisors::Supervisors;
use super::{messages, modules};

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(4);

/// What the adapter shares with the calls in progress.
#[derive(Default)]
struct Shared {
    guests: RefCell<Guests>,
    waiting: RefCell<BTreeMap<RequestId, oneshot::Sender<Result<(), Rejection>>>>,
}

impl Shared {
    async fn outcome(&self, id: RequestId) -> Result<Result<(), Rejection>, Value> {
        let (sender, outcome) = oneshot::channel();
        self.waiting.borrow_mut().insert(id, sender);
        let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, outcome).await;
        self.waiting.borrow_mut().remove(&id);
        let outcome = outcome.ok().and_then(Result::ok);
        outcome.ok_or_else(|| refusal(504, "no majority confirmed the change in time"))
    }

    fn replicas_on(&self, node: NodeId) -> usize {
        let guests = self.guests.borrow();
        let running = guests.values().filter(|guest| guest.record.ended.is_none());
        running.flat_map(|it| &it.record.view.members).filter(|it| it.node == node).count()
    }
}

pub(super) struct GuestsAdapter {
    local_guests: Rc<LocalGuests>,
    link: Link,
    link_events: RequestQueue<LinkEvent>,
    /// Whether guests may start. This is false while the node replays its log, because the log may
    /// mention guests that were removed long ago.
    is_open: bool,
    supervisors: Supervisors,
    shared: Rc<Shared>,
}

impl GuestsAdapter {
    pub(super) fn new(
        local_guests: Rc<LocalGuests>,
        link: Link,
        link_events: RequestQueue<LinkEvent>,
    ) -> Self {
        let (supervisors, shared) = (Supervisors::new(local_guests.clone()), Rc::default());
        Self { local_guests, link, link_events, is_open: false, supervisors, shared }
    }

    fn follow(&mut self) {
        if self.is_open {
            self.supervisors.follow(&self.shared.guests.borrow());
        }
    }
}

impl ClientAdapter<Registrar> for GuestsAdapter {
    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.local_guests.queue.take());
        requests.extend(self.link_events.take().into_iter().filter_map(|event| match event {
            LinkEvent::Connected(worker) => Some(Request::Linked(worker, true)),
            LinkEvent::Lost(worker) => Some(Request::Linked(worker, false)),
            LinkEvent::Message(worker, body) => {
                messages::decode(&self.link, worker, &body).map(Request::Forwarded)
            }
        }));
    }

    fn reply(&mut self, notice: Notice) {
        match notice {
            Notice::Guests(guests) => {
                self.shared.guests.replace(guests);
                self.follow();
            }
            Notice::Outcome(id, outcome) => {
                _ = self.shared.waiting.borrow_mut().remove(&id).map(|it| it.send(outcome))
            }
            Notice::Send(worker, excerpt) => messages::send(&self.link, worker, &excerpt),
        }
    }

    fn open(&mut self) {
        self.is_open = self.local_guests.config.listen.is_some();
        self.follow();
    }
}

impl Inspect<Registrar> for GuestsAdapter {
    fn report(&self, replica: &Replica<Registrar>, status: &mut NodeStatus) {
        status.services.set(self.local_guests.status());
        if !self.shared.guests.borrow().is_empty() {
            status.groups.push(GroupStatus::new("guests", &replica.status()));
        }
    }

    fn query(&mut self, _: &Replica<Registrar>, mut pending: PendingQuery) {
        let Some((name, call)) = take_call(&mut pending) else { return };
        if !self.is_open && !matches!(call, Call::Holdings(_)) {
            return pending.answer(
                self.local_guests.config.listen.map(|_| rejected(&Rejection::Unavailable)),
            );
        }
        let (local_guests, shared) = (self.local_guests.clone(), self.shared.clone());
        spawn_local(async move {
            let (Ok(value) | Err(value)) = execute(&local_guests, &shared, &name, call).await;
            pending.answer(Some(value));
        });
    }
}

async fn execute(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    call: Call,
) -> Result<Value, Value> {
    let cannot_store = |error| refusal(507, &format!("cannot store the module: {error}"));
    let mut stored_in = None;
    let action = match call {
        Call::Logs(offset) => {
            let guest = local_guests.guest(name).ok_or(rejected(&Rejection::Unknown))?;
            return Ok(guest.logs(offset));
        }
        Call::Holdings(node) => {
            shared
                .outcome(local_guests.request(Request::CatchUp))
                .await?
                .map_err(|it| rejected(&it))?;
            return Ok(shared.replicas_on(node).into());
        }
        Call::Memory(answer) => {
            _ = answer.send(local_guests.budget.modules.clone());
            return Ok(json!({}));
        }
        Call::Run(spec, module, _taken) => {
            // A retry must succeed although the guest's own processes have taken the room.
            if local_guests.guest(name).is_none_or(|it| it.record.borrow().ended.is_some()) {
                drop(local_guests.budget.admit().map_err(|cause| refusal(507, &cause))?);
                modules::check_room(local_guests, module.len()).await.map_err(cannot_store)?;
            }
            local_guests
                .config
                .find_program()
                .map_err(|error| refusal(501, &format!("on {}, {error}", local_guests.node())))?;
            let stored =
                modules::store(local_guests.directory_of(name, &spec), spec.module, module).await;
            stored.map_err(cannot_store)?;
            stored_in = Some(local_guests.directory_of(name, &spec));
            Action::Create(spec)
        }
        Call::Act(Action::Move(Some(to))) if local_guests.address_of(to).is_none() => {
            return Err(refusal(409, &format!("{to} is not a member or a worker")));
        }
        Call::Act(Action::Move(Some(to))) if local_guests.placement.borrow().is_draining(to) => {
            return Err(refusal(409, &format!("{to} is draining")));
        }
        Call::Act(action) => action,
    };
    if let Err(rejection) = shared.outcome(local_guests.propose(name, action)).await? {
        // While the cluster is unavailable, an earlier attempt may still create the guest.
        let is_used = |it: &_| local_guests.guest(name).is_some_and(|guest| guest.directory == *it);
        let unused = stored_in.filter(|it| rejection != Rejection::Unavailable && !is_used(it));
        unused.into_iter().for_each(modules::delete);
        return Err(rejected(&rejection));
    }
    // The node has just applied an entry that it proposed, so its list of guests is up to date.
    modules::sweep(local_guests);
    Ok(json!({ "epoch": local_guests.guest(name).map(|guest| guest.status().epoch) }))
}

fn rejected(rejection: &Rejection) -> Value {
    let code = match rejection {
        Rejection::Unknown => 404,
        Rejection::Unavailable => 503,
        _ => 409,
    };
    refusal(code, &rejection.to_string())
}
