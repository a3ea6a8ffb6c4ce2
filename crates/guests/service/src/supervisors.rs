//! Keeps one supervisor running for each guest that this node hosts.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_guests::{Guests, Hosted};
use quorate_runtime::threads::tasks::keep_running;
use tokio::task::JoinHandle;

use super::local_guests::{Guest, LocalGuests};
use super::modules;
use super::supervisor::supervise;

pub(super) struct Supervisors {
    local_guests: Rc<LocalGuests>,
    tasks: BTreeMap<String, JoinHandle<()>>,
}

impl Supervisors {
    pub(super) fn new(local_guests: Rc<LocalGuests>) -> Self {
        Self { local_guests, tasks: BTreeMap::new() }
    }

    /// Stops the guests that are not listed, and starts or updates the others.
    pub(super) fn follow(&mut self, listed: &Guests) {
        let mut guests = self.local_guests.guests.borrow_mut();
        let is_gone = |name: &String, guest: &mut Rc<Guest>| {
            listed.get(name).is_none_or(|it| it.record.spec.id != guest.record.borrow().spec.id)
        };
        for (name, guest) in guests.extract_if(.., is_gone) {
            self.tasks.remove(&name).iter().for_each(JoinHandle::abort);
            modules::delete(guest.directory.clone());
        }
        for (name, Hosted { record, hosts }) in listed {
            let guest = guests.entry(name.clone()).or_insert_with(|| {
                let directory = self.local_guests.directory_of(name, &record.spec);
                let guest = Guest::new(name.clone(), directory, record.clone());
                let local_guests = self.local_guests.clone();
                let own = guest.clone();
                let start = move || supervise(local_guests.clone(), own.clone());
                let supervisor = keep_running("a guest's supervisor", start);
                self.tasks.insert(name.clone(), supervisor);
                guest
            });
            let has_new_hosts = guest.hosts.replace(hosts.clone()) != *hosts;
            let is_changed = *guest.record.borrow() != *record;
            if is_changed || has_new_hosts {
                guest.record.send_replace(record.clone());
            }
            if is_changed {
                let it = guest.status();
                tracing::info!(
                    guest = name,
                    epoch = it.epoch,
                    primary = it.primary.map(|node| node.0),
                    backup = it.backup.map(|node| node.0),
                    ended = it.ended,
                    "a guest has changed"
                );
            }
        }
    }
}
