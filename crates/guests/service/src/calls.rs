//! Answers the API's calls on a member, and passes the registry's changes on to the supervisors. This
//! runs on the control thread, so the guests stay supervised while the registry's group is stalled.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use quorate_admin::ApiError;
use quorate_contracts::{NodeId, RequestId};
use quorate_guests::{Action, Export, Guests, Hash, Rejection, Request, Spec};
use quorate_raft::Outage;
use quorate_runtime::catalog::query::{PendingQuery, Query};
use quorate_runtime::service::Departure;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::{mpsc, oneshot};

use super::adapter::RegistryEvent;
use super::api::{Call, Consent, GuestCall, Reply, Transfer, refusal, respond};
use super::local_guests::{Guest, LocalGuests};
use super::routes::Accepted;
use super::source::Source;
use super::supervisors::Supervisors;
use super::{backups, exports, kept_files, modules};

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks how many replicas are on a node.
pub(super) struct Holdings(pub(super) NodeId);

impl Query for Holdings {
    type Answer = u64;
}

/// Asks for the guests that would lose their last replica.
pub(super) struct Losses(pub(super) Departure);

impl Query for Losses {
    type Answer = Vec<String>;
}

/// The state that the calls in progress share.
#[derive(Default)]
pub(super) struct Shared {
    guests: RefCell<Guests>,
    outage: Cell<Option<Outage>>,
    /// How often an outage has begun or changed.
    pub(super) outage_count: Cell<u64>,
    waiting: RefCell<BTreeMap<RequestId, oneshot::Sender<Result<(), Rejection>>>>,
}

impl Shared {
    /// Waits until this node knows every acknowledged change.
    pub(super) async fn catch_up(&self, local_guests: &LocalGuests) -> Result<(), ApiError> {
        let outcome = self.outcome(local_guests.request(Request::CatchUp)).await;
        outcome.unwrap_or(Err(Rejection::Unavailable)).map_err(|it| rejected(&it))
    }

    /// Finds a guest by a linearizable read.
    pub(super) async fn current(
        &self,
        local_guests: &LocalGuests,
        name: &str,
    ) -> Result<Rc<Guest>, ApiError> {
        self.catch_up(local_guests).await?;
        local_guests.guest(name).ok_or(rejected(&Rejection::Unknown))
    }

    pub(super) async fn outcome(&self, id: RequestId) -> Result<Result<(), Rejection>, ApiError> {
        let (sender, outcome) = oneshot::channel();
        self.waiting.borrow_mut().insert(id, sender);
        let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, outcome).await;
        self.waiting.borrow_mut().remove(&id);
        let outcome = outcome.ok().and_then(Result::ok);
        outcome.ok_or_else(|| match self.outage.get() {
            Some(outage) => {
                refusal(504, &format!("the outcome is unknown: {outage}")).with_code(outage.code())
            }
            None => refusal(504, "no majority confirmed the change in time"),
        })
    }

    fn losses(&self, departure: &Departure) -> Vec<String> {
        let guests = self.guests.borrow();
        let lost = guests.iter().filter(|(_, guest)| {
            let holders = guest.record.view.serving().map(|it| it.node);
            guest.record.has_replicas() && departure.takes_last_of(holders)
        });
        lost.map(|(name, _)| name.clone()).collect()
    }

    fn replicas_on(&self, node: NodeId) -> usize {
        let guests = self.guests.borrow();
        let running = guests.values().filter(|guest| guest.record.has_replicas());
        running.flat_map(|it| &it.record.view.members).filter(|it| it.node == node).count()
    }
}

/// Handles the events of the registry's group, until the node stops.
pub(super) async fn serve(
    local_guests: Rc<LocalGuests>,
    mut events: mpsc::UnboundedReceiver<RegistryEvent>,
) {
    let supervisors = Supervisors::new(local_guests.clone());
    let shared = Rc::default();
    let mut member = Member { local_guests, is_open: false, supervisors, shared };
    while let Some(event) = events.recv().await {
        member.handle(event);
    }
}

struct Member {
    local_guests: Rc<LocalGuests>,
    /// Whether guests may start. This is false while the node replays its log, because the log may
    /// mention guests that were removed long ago.
    is_open: bool,
    supervisors: Supervisors,
    shared: Rc<Shared>,
}

impl Member {
    fn handle(&mut self, event: RegistryEvent) {
        match event {
            RegistryEvent::Guests(guests) => {
                self.shared.guests.replace(guests);
                self.follow();
            }
            RegistryEvent::Outcome(id, outcome) => {
                _ = self.shared.waiting.borrow_mut().remove(&id).map(|it| it.send(outcome))
            }
            RegistryEvent::NewLeader => self.end_lost_requests(),
            RegistryEvent::Open => {
                self.is_open = self.local_guests.config.listen.is_some();
                self.follow();
            }
            RegistryEvent::Outage(outage) => {
                self.shared.outage.set(outage);
                if outage.is_some() {
                    self.shared.outage_count.update(|count| count + 1);
                    self.shared.waiting.borrow_mut().clear();
                }
            }
            RegistryEvent::Query(pending) => self.query(pending),
        }
    }

    /// Fails the requests that the new leader's log lacks, so that their clients retry at once.
    fn end_lost_requests(&self) {
        let earlier: Vec<RequestId> = self.shared.waiting.borrow().keys().copied().collect();
        if earlier.is_empty() {
            return;
        }
        let local_guests = self.local_guests.clone();
        let shared = self.shared.clone();
        spawn_local(async move {
            if shared.catch_up(&local_guests).await.is_ok() {
                shared.waiting.borrow_mut().retain(|id, _| !earlier.contains(id));
            }
        });
    }

    fn follow(&mut self) {
        if self.is_open {
            self.supervisors.follow(&self.shared.guests.borrow());
        }
    }

    fn query(&self, mut pending: PendingQuery) {
        if let Some((call, caller)) = pending.take::<GuestCall>() {
            return self.call(call, caller);
        }
        let local_guests = self.local_guests.clone();
        let shared = self.shared.clone();
        spawn_local(async move {
            if shared.outage.get().is_none() && shared.catch_up(&local_guests).await.is_ok() {
                pending.answer(|Holdings(node)| Some(shared.replicas_on(node) as u64));
            }
            // Without a leader, answer from the last known views.
            pending.answer(|Losses(departure)| Some(shared.losses(&departure)));
        });
    }

    fn call(&self, GuestCall(name, call): GuestCall, caller: oneshot::Sender<Reply>) {
        let is_local = matches!(call, Call::Logs(_)) && self.local_guests.guest(&name).is_some();
        if !is_local && let Some(outage) = self.shared.outage.get() {
            let error = refusal(503, &outage.to_string()).with_code(outage.code());
            return drop(caller.send(Err(error)));
        }
        if !self.is_open && !matches!(call, Call::Names) {
            if self.local_guests.config.listen.is_some() {
                _ = caller.send(Err(rejected(&Rejection::Unavailable)));
            }
            return;
        }
        let local_guests = self.local_guests.clone();
        let shared = self.shared.clone();
        spawn_local(async move {
            _ = caller.send(execute(&local_guests, &shared, &name, call).await);
        });
    }
}

async fn execute(
    local_guests: &Rc<LocalGuests>,
    shared: &Rc<Shared>,
    name: &str,
    call: Call,
) -> Reply {
    let action = match call {
        Call::Names => {
            shared.catch_up(local_guests).await?;
            return Ok(respond(Vec::from_iter(shared.guests.borrow().keys())));
        }
        Call::Logs(offset) => {
            let guest = local_guests.guest(name).ok_or(rejected(&Rejection::Unknown))?;
            return Ok(respond(guest.logs(offset)));
        }
        Call::Memory(answer) => {
            _ = answer.send(local_guests.budget.modules.clone());
            return Ok(Response::default());
        }
        Call::Transfer(what, consent, answer) => {
            let local_guests = local_guests.clone();
            let shared = shared.clone();
            let name = name.to_owned();
            spawn_local(async move {
                _ = answer.send(transfer(&local_guests, &shared, &name, what, consent).await);
            });
            return Ok(Response::default());
        }
        Call::Act(Action::Move(Some(to))) if local_guests.address_of(to).is_none() => {
            return Err(refusal(409, &format!("{to} is not a member or a worker")));
        }
        Call::Act(Action::Move(Some(to))) if local_guests.placement.borrow().is_draining(to) => {
            return Err(refusal(409, &format!("{to} is draining")));
        }
        Call::Act(action) => action,
    };
    commit(local_guests, shared, name, action, None).await
}

async fn transfer(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    what: Transfer,
    consent: Consent,
) -> Reply {
    match what {
        Transfer::Run(spec, files, _taken) => {
            run(local_guests, shared, name, spec, files, consent).await
        }
        Transfer::Stop => {
            if !consent.discards_files {
                kept_files::check_stop(local_guests, shared, name).await?;
            }
            commit(local_guests, shared, name, Action::Remove, None).await
        }
        Transfer::Upgrade(id, hash, module, _taken) => {
            let guest = shared.current(local_guests, name).await?;
            if guest.record.borrow().spec.options.is_none() {
                return Err(rejected(&Rejection::Unsupervised));
            }
            modules::check_room(local_guests, module.len() as u64).await.map_err(cannot_store)?;
            store(guest.path_of(hash), hash, module).await?;
            commit(local_guests, shared, name, Action::Upgrade(id, hash), None).await
        }
        Transfer::Files(path) => {
            let record = shared.current(local_guests, name).await?.record.borrow().clone();
            if !record.has_replicas() {
                return Err(rejected(&Rejection::Ended));
            }
            match exports::request(local_guests, shared, name, &record, Export::Files(path)).await?
            {
                (_, 0) => Err(refusal(404, "the guest has no such file or directory")),
                image => Ok(exports::respond(vec![image])),
            }
        }
        Transfer::Save => backups::save(local_guests, shared, name).await,
        Transfer::Restore(body) => {
            backups::restore(local_guests, shared, name, body, consent).await?;
            Ok(respond(Accepted { epoch: None }))
        }
    }
}

async fn run(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    spec: Spec,
    files: Vec<(Hash, Bytes)>,
    consent: Consent,
) -> Reply {
    admit(local_guests, name, files.iter().map(|it| it.1.len() as u64).sum()).await?;
    local_guests
        .config
        .certificate(&spec)
        .map_err(|cause| refusal(501, &format!("on {}, {cause}", local_guests.node())))?;
    if !consent.discards_files {
        kept_files::check_run(local_guests, shared, name, &spec).await?;
    }
    let directory = local_guests.directory_of(name, &spec);
    for (hash, bytes) in files {
        store(directory.join(spec.file_name(hash)), hash, bytes).await?;
    }
    commit(local_guests, shared, name, Action::Create(spec), Some(directory)).await
}

async fn store(path: PathBuf, hash: Hash, bytes: Bytes) -> Result<Hash, ApiError> {
    let length = bytes.len() as u64;
    modules::store(path, &mut Source::body(bytes), length, Some(hash)).await.map_err(cannot_store)
}

pub(super) fn cannot_store(error: io::Error) -> ApiError {
    let is_bad = matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
    refusal(if is_bad { 400 } else { 507 }, &format!("cannot store the module: {error}"))
}

/// Checks that this node can take a new guest with files of this size.
pub(super) async fn admit(
    local_guests: &LocalGuests,
    name: &str,
    bytes: u64,
) -> Result<(), ApiError> {
    // A retry must succeed although the guest's own processes have used up the free memory.
    if local_guests.guest(name).is_none_or(|it| it.record.borrow().ended.is_some()) {
        drop(local_guests.budget.admit().map_err(|cause| refusal(507, &cause))?);
        modules::check_room(local_guests, bytes).await.map_err(cannot_store)?;
    }
    let found = local_guests.config.find_program().map(drop);
    found.map_err(|error| refusal(501, &format!("on {}, {error}", local_guests.node())))
}

async fn commit(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    action: Action,
    stored_in: Option<PathBuf>,
) -> Reply {
    if let Err(rejection) = shared.outcome(local_guests.propose(name, action)).await? {
        // While the cluster is unavailable, an earlier attempt may still create the guest.
        let is_used = |it: &_| local_guests.guest(name).is_some_and(|guest| guest.directory == *it);
        let unused = stored_in.filter(|it| rejection != Rejection::Unavailable && !is_used(it));
        unused.into_iter().for_each(modules::delete);
        return Err(rejected(&rejection));
    }
    // The node has just applied an entry that it proposed, so its list of guests is up to date.
    modules::sweep(local_guests);
    Ok(respond(Accepted { epoch: local_guests.guest(name).map(|guest| guest.status().epoch) }))
}

pub(super) fn rejected(rejection: &Rejection) -> ApiError {
    let code = match rejection {
        Rejection::Unknown => 404,
        Rejection::Unavailable => 503,
        _ => 409,
    };
    refusal(code, &rejection.to_string())
}
