//! Creates and deletes directories. No path is created twice, so a late request cannot affect the result of
//! another.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::Random;
use quorate_files::{Error, Reply, Request, Ticket};
use quorate_namespace::{Caller, Change, Done, Edit, ErrorKind, Namespace, Query, QueryKind};

use crate::Failure;
use crate::pages::require;

const SURVIVE: &str = "acknowledged edits survive";

/// A directory is known by the ticket of its creation.
#[derive(Default)]
pub(super) struct Clients {
    last_ticket: Ticket,
    /// The directory of each unanswered deletion.
    deleting: BTreeMap<Ticket, Ticket>,
    pub(super) present: BTreeSet<Ticket>,
    absent: BTreeSet<Ticket>,
    pub(super) counts: Counts,
}

#[derive(Default, Debug)]
pub(super) struct Counts {
    pub(super) created: u64,
    pub(super) deleted: u64,
    pub(super) refused_by_limit: u64,
    pub(super) refused_by_log: u64,
}

fn path(directory: Ticket) -> String {
    format!("/{}/{:040}", directory % 3, Random::new(directory).next_u64())
}

impl Clients {
    pub(super) fn create(&mut self) -> Request {
        self.edit(self.last_ticket + 1, Change::MakeDirectory { mode: 0o755.into() })
    }

    pub(super) fn delete(&mut self) -> Option<Request> {
        let directory = self.present.pop_first()?;
        self.deleting.insert(self.last_ticket + 1, directory);
        Some(self.edit(directory, Change::Delete { recursive: false, keep_ms: 0 }))
    }

    fn edit(&mut self, directory: Ticket, change: Change) -> Request {
        self.last_ticket += 1;
        let caller = Caller::superuser("u");
        let edit = Edit { id: None, unix_ms: 0, caller, path: path(directory), change };
        Request::Change(self.last_ticket, edit.into())
    }

    pub(super) fn receive(&mut self, reply: Reply) -> Result<(), Failure> {
        let Reply::Changed(ticket, outcome) = reply else {
            let is_full = matches!(reply, Reply::Failed(_, Error::NoSpace));
            self.counts.refused_by_log += u64::from(is_full);
            return Ok(());
        };
        match (self.deleting.remove(&ticket), outcome) {
            (None, Ok(_)) => {
                self.present.insert(ticket);
                self.counts.created += 1;
            }
            (None, Err(error)) if error.kind == ErrorKind::MemoryFull => {
                self.absent.insert(ticket);
                self.counts.refused_by_limit += 1;
            }
            (Some(directory), Ok(Done::Bool(true))) => {
                self.absent.insert(directory);
                self.counts.deleted += 1;
            }
            (_, other) => return Err(Failure::safety(SURVIVE, format!("an edit gets {other:?}"))),
        }
        Ok(())
    }

    pub(super) fn check(&self, names: &Namespace) -> Result<(), Failure> {
        let exists = |directory: &Ticket| {
            let caller = Caller::superuser("u");
            names.query(&Query { caller, path: path(*directory), ask: QueryKind::Status }).is_ok()
        };
        require(self.present.iter().all(exists), SURVIVE, "a directory is gone")?;
        require(!self.absent.iter().any(exists), SURVIVE, "a deleted or refused directory exists")
    }
}
