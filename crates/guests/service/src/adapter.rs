//! The front end of the registry's Raft group. It runs a supervisor for each guest, and answers API
//! calls.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::RequestId;
use quorate_guests::{Action, Notice, Record, Registrar, Rejection, Request};
use quorate_node::ClientAdapter;
use quorate_raft::Replica;
use quorate_roster::Roster;
use quorate_runtime::groups::Inspect;
use quorate_runtime::query::{PendingQuery, Query};
use quorate_runtime::status::{GroupStatus, NodeStatus};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};

use super::api::{Call, refusal};
use super::local_guests::{Guest, LocalGuests};
use super::modules;
use super::status::Status;
use super::supervisor::supervise;

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(4);

type Waiting = Rc<RefCell<BTreeMap<RequestId, oneshot::Sender<Result<(), Rejection>>>>>;

pub(super) struct GuestsAdapter {
    local_guests: Rc<LocalGuests>,
    /// Whether guests may start. This is false while the node replays its log, because the log may
    /// mention guests that were removed long ago.
    is_open: bool,
    records: BTreeMap<String, Record>,
    supervisors: BTreeMap<String, JoinHandle<()>>,
    waiting: Waiting,
}

impl GuestsAdapter {
    pub(super) fn new(local_guests: Rc<LocalGuests>) -> Self {
        let (is_open, records, supervisors, waiting) = Default::default();
        Self { local_guests, is_open, records, supervisors, waiting }
    }

    fn follow(&mut self) {
        let mut guests = self.local_guests.guests.borrow_mut();
        let is_gone = |name: &String, guest: &mut Rc<Guest>| {
            self.records.get(name).is_none_or(|record| record.spec != guest.record.borrow().spec)
        };
        for (name, guest) in guests.extract_if(.., is_gone) {
            self.supervisors.remove(&name).iter().for_each(JoinHandle::abort);
            modules::delete(guest.directory.clone());
        }
        for (name, record) in self.records.iter().filter(|_| self.is_open) {
            let guest = guests.entry(name.clone()).or_insert_with(|| {
                let directory = self.local_guests.directory_of(name, &record.spec);
                let guest = Guest::new(name.clone(), directory, record.clone());
                let supervisor = spawn_local(supervise(self.local_guests.clone(), guest.clone()));
                self.supervisors.insert(name.clone(), supervisor);
                guest
            });
            if guest.record.send_replace(record.clone()) != *record {
                let it = guest.status();
                tracing::info!(
                    guest = name,
                    epoch = it.epoch,
                    primary = it.primary,
                    backup = it.backup,
                    ended = it.ended,
                    "a guest has changed"
                );
            }
        }
    }
}

impl ClientAdapter<Registrar> for GuestsAdapter {
    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.local_guests.queue.take());
    }

    fn reply(&mut self, notice: Notice) {
        match notice {
            Notice::Records(records) => {
                self.records = records;
                self.follow();
            }
            Notice::Outcome(id, outcome) => {
                _ = self.waiting.borrow_mut().remove(&id).map(|it| it.send(outcome))
            }
        }
    }

    fn open(&mut self) {
        self.is_open = self.local_guests.config.listen.is_some();
        self.follow();
    }

    fn members(&mut self, roster: &Roster) {
        self.local_guests.set_members(roster);
        self.follow();
    }
}

impl Inspect<Registrar> for GuestsAdapter {
    fn report(&self, replica: &Replica<Registrar>, status: &mut NodeStatus) {
        let all = self.local_guests.guests.borrow().values().map(|guest| guest.status()).collect();
        status.services.set(Status { listen: self.local_guests.config.listen, all });
        if !self.records.is_empty() {
            status.groups.push(GroupStatus::new("guests", &replica.status()));
        }
    }

    fn query(&mut self, _: &Replica<Registrar>, mut pending: PendingQuery) {
        let Query::Own(call) = std::mem::replace(&mut pending.query, Query::Clients) else {
            return;
        };
        let Ok(call) = call.downcast::<(String, Call)>() else { return };
        if !self.is_open {
            return pending.answer(
                self.local_guests.config.listen.map(|_| rejected(&Rejection::Unavailable)),
            );
        }
        let (local_guests, waiting, (name, call)) =
            (self.local_guests.clone(), self.waiting.clone(), *call);
        spawn_local(async move {
            let (Ok(value) | Err(value)) = execute(&local_guests, &waiting, &name, call).await;
            pending.answer(Some(value));
        });
    }
}

async fn execute(
    local_guests: &LocalGuests,
    waiting: &Waiting,
    name: &str,
    call: Call,
) -> Result<Value, Value> {
    let cannot_store = |error| refusal(507, &format!("cannot store the module: {error}"));
    let mut stored_in = None;
    let action = match call {
        Call::Logs(offset) => {
            let guest = local_guests.guest(name).ok_or(rejected(&Rejection::Unknown))?;
            let (text, next) = guest.printed(offset);
            return Ok(json!({ "text": text, "next": next, "ended": guest.status().ended }));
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
        Call::Act(Action::Move(Some(to))) if !local_guests.nodes().contains(&to) => {
            return Err(refusal(409, &format!("{to} is not a member")));
        }
        Call::Act(action) => action,
    };
    let (id, (sender, outcome)) = (local_guests.propose(name, action), oneshot::channel());
    waiting.borrow_mut().insert(id, sender);
    let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, outcome).await;
    waiting.borrow_mut().remove(&id);
    let Ok(Ok(outcome)) = outcome else {
        return Err(refusal(504, "no majority confirmed the change in time"));
    };
    if let Err(rejection) = outcome {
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
