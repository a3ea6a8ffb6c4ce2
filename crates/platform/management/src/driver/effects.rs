//! Carries out the manager's calls, proposals, writes of files and backups.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, WireFormat};
use quorate_manager::calls::Call;
use quorate_manager::effects::{Effect, File, Update};
use quorate_manager::enrolment::EnrolError::Unavailable;
use quorate_manager::enrolment::{EnrolError, RenewRequest, Renewed};
use quorate_roster::{Change, Edit, NotChanged, Roster};
use quorate_runtime::disk::StoredLevel;
use quorate_runtime::groups::Incoming;
use quorate_runtime::members::Move;
use quorate_runtime::threads::tasks::spawn_blocking;

use super::{ManagerDriver, Parts};
use crate::addresses::AddressFiles;
use crate::calls::{MemberRequest, lead};
use crate::enrolment::{TlsFolder, admin_addresses, host_folder};
use crate::level::{HOLD_FILE, level_in};
use crate::{backups, records, skip_file};

impl ManagerDriver {
    pub(super) fn perform(self: &Rc<Self>, effect: Effect) {
        match effect {
            Effect::Call(to, call, timeout, done) => {
                self.finish(done, async move |node| node.call(to, call, timeout).await);
            }
            Effect::Renew(voter, request, done) => {
                self.finish(done, async move |node| node.renew(voter, request).await);
            }
            Effect::Propose(change, done) => {
                self.finish(done, async |node| node.propose(change).await);
            }
            Effect::CatchUp(done) => {
                self.finish(done, async |node| node.membership.catch_up().await);
            }
            Effect::TransferLeadership(group, to, done) => {
                self.finish(done, async move |node| _ = lead(&node.client.inbox, group, to).await);
            }
            Effect::Query(query) => self.answer(query),
            Effect::Publish(update) => self.node.publish(update),
            Effect::Write(file, done) => _ = self.finish(done, async |node| node.write(file).await),
            Effect::Sign(signature) => self.sign(signature),
            Effect::Link(id, action) => self.act_on_link(id, action),
            Effect::RunBackup(records, token, done) => {
                let run =
                    self.finish(done, async move |node| node.backups.run(&records, token).await);
                self.backup.set(Some(run));
            }
            Effect::ResetBackup(done) => {
                let run = self.backup.take();
                self.finish(done, async |node| {
                    // Dropping a run kills its process.
                    if let Some(run) = run {
                        run.abort();
                        _ = run.await;
                    }
                    node.backups.clean().await;
                    backups::new_token()
                });
            }
            Effect::Restart => self.node.restart.notify_one(),
            Effect::SwitchRole(roster) => _ = self.node.new_role.send_replace(Some(roster)),
        }
    }
}

impl Parts {
    async fn call(&self, to: NodeId, call: Call, timeout: Duration) -> Option<Bytes> {
        let ask = async |request| self.client.ask(to, request, timeout).await.ok()?.ok();
        match call {
            Call::Roles(request) => ask(MemberRequest::Roles(request.to_bytes())).await,
            Call::Records(body) => ask(MemberRequest::Records(body)).await,
            Call::AddressOf(member) => ask(MemberRequest::AddressOf(member)).await,
            Call::Level => {
                let level = level_in(&ask(MemberRequest::Status).await?)?;
                Some(<u32 as WireFormat>::to_bytes(&level))
            }
        }
    }

    async fn renew(&self, voter: NodeId, request: RenewRequest) -> Result<Renewed, EnrolError> {
        let address = self.admin_addresses().into_iter().find(|(id, _)| *id == voter);
        let (_, address) =
            address.ok_or_else(|| Unavailable(format!("{voter} has never started")))?;
        let folder = self.enrolment().0.clone();
        blocking(move || folder.renew_at(&address, &request)).await
    }

    async fn propose(&self, change: Change) -> Result<Roster, NotChanged> {
        match change.edit {
            Edit::Records(_) | Edit::Table(_) => self.membership.commit(change).await,
            _ => self.membership.carry_out(change).await,
        }
    }

    fn publish(&self, update: Update) {
        let known = &self.client.members;
        match update {
            Update::Roster(roster) => known.list(&roster),
            Update::Table(table) => known.place(table),
            Update::Records(records) => known.offer_records(records),
            Update::RecordsAreUsable => known.use_records(),
            Update::Level(level) => {
                self.client.inbox.push(Incoming::Level(level));
                self.level.send_replace(level);
            }
            Update::Skips(group, skips) => self.client.inbox.push(Incoming::Skip(group, skips)),
            Update::Move(member, from, to) => {
                self.connector.moves().update(|moves| moves.insert(member, Move { from, to }));
            }
            Update::Refusals(refusals) => _ = self.refusals.replace(refusals),
        }
    }

    async fn write(&self, file: File) -> io::Result<()> {
        let data_dir = &self.data_dir;
        let root = data_dir.path().to_owned();
        let write: Box<dyn FnOnce() -> io::Result<()> + Send> = match file {
            File::Roster(roster) => {
                return data_dir.remember_roster(&roster).map_err(io::Error::other);
            }
            File::Records(new) => {
                let path = data_dir.records();
                Box::new(move || records::store(&path, &new))
            }
            File::Level(level) => {
                let stored = StoredLevel { level, is_migrated: data_dir.is_migrated() };
                Box::new(move || stored.write(&root).map_err(io::Error::other))
            }
            File::NoHold => Box::new(move || std::fs::remove_file(root.join(HOLD_FILE))),
            File::Skips(skips) => {
                let path = data_dir.skips();
                Box::new(move || skip_file::write(&path, &skips))
            }
            File::Certificates(new) => {
                let folder = self.enrolment().0.clone();
                Box::new(move || folder.write(&new))
            }
            File::Announced(claim) => {
                let files = self.enrolment().1.clone();
                Box::new(move || files.set_announced(claim.as_ref()))
            }
            File::HostFolder(files) => {
                let directory = self.enrolment().0.node_directory();
                Box::new(move || match files {
                    Some(files) => host_folder::replace(&directory, &files),
                    None => host_folder::remove(&directory),
                })
            }
        };
        blocking(write).await
    }

    pub(super) fn enrolment(&self) -> &(TlsFolder, AddressFiles) {
        self.enrolment.as_ref().expect("only an enrolled node's manager asks for its certificates")
    }

    /// The voters' admin addresses, this node's first.
    pub(super) fn admin_addresses(&self) -> Vec<(NodeId, String)> {
        admin_addresses(&self.client.members.placement(), self.client.own, self.connector.moves())
    }
}

/// Runs a function on a thread of the pool, and passes its panic on.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = spawn_blocking(work).await;
    result.unwrap_or_else(|error| std::panic::resume_unwind(Box::new(error.to_string())))
}
