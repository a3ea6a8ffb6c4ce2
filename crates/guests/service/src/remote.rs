//! The guest service on a worker. It hosts the guests that the leader lists, and sends their
//! replicas' commands to a voter.

use std::rc::Rc;

use quorate_guests::{Follower, Request};
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::groups::{RemoteGroup, name_voter};
use quorate_runtime::members::{Link, LinkEvent};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_essential;
use tokio::sync::Notify;

use super::api::{Call, GuestCall, refusal, respond};
use super::local_guests::{GROUP, LocalGuests};
use super::supervisors::Supervisors;
use super::{messages, modules};

/// Starts to follow the registry. The queue of `local_guests` must notify `waker`.
pub(super) fn start(node: &mut StartContext<'_>, local_guests: Rc<LocalGuests>, waker: Rc<Notify>) {
    let for_queue = waker.clone();
    let events = RequestQueue::new(move || for_queue.notify_one());
    let for_link = events.clone();
    let link = node.open_link(GROUP, move |event| for_link.push(event));
    spawn_essential(
        "guests of a worker",
        follow(local_guests.clone(), link.clone(), events, waker),
    );
    node.groups.add_remote(GROUP, RemoteGuests { local_guests, link });
}

async fn follow(
    local_guests: Rc<LocalGuests>,
    link: Link,
    events: RequestQueue<LinkEvent>,
    waker: Rc<Notify>,
) {
    let mut follower = Follower::default();
    let mut supervisors = Supervisors::new(local_guests.clone());
    loop {
        waker.notified().await;
        for event in events.take() {
            match event {
                LinkEvent::Connected(voter) => follower.set_linked(voter, true),
                LinkEvent::Lost(voter) => follower.set_linked(voter, false),
                LinkEvent::Message(voter, body) => {
                    if let Some(excerpt) = messages::decode(voter, &body, || link.close(voter))
                        && let Some(guests) = follower.receive(voter, excerpt)
                        && local_guests.config.listen.is_some()
                    {
                        supervisors.follow(&guests);
                        modules::sweep(&local_guests);
                    }
                }
            }
        }
        for request in local_guests.queue.take() {
            if let (Request::Propose(_, command), Some(voter)) = (request, follower.voter()) {
                link.send(voter, &messages::encode(&command));
            }
        }
    }
}

struct RemoteGuests {
    local_guests: Rc<LocalGuests>,
    link: Link,
}

impl RemoteGroup for RemoteGuests {
    fn report(&self, status: &mut NodeStatus) {
        status.services.set(self.local_guests.status());
    }

    fn query(&mut self, mut pending: PendingQuery) {
        pending.answer(|GuestCall(name, call)| {
            Some(match (call, self.local_guests.guest(&name)) {
                (Call::Logs(offset), Some(guest)) => Ok(respond(guest.logs(offset))),
                _ => {
                    let voter = name_voter(&self.local_guests.placement.borrow(), &self.link);
                    let cause = "this node is a worker, and does not hold the registry of guests";
                    Err(refusal(421, &format!("{cause}; ask {voter}")))
                }
            })
        });
    }
}
