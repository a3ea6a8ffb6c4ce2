//! A single read or write, which follows the same steps as the HTTP front end.

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_files::{Error, Input, Request, Transfer};
use quorate_namespace::objects::ObjectAnswer;
use quorate_namespace::{
    Answer, Caller, Change, CreateOptions, Edit, Outcome, Query, QueryKind, Slice,
};

use super::deployment::Deployment;
use super::io::Response;

const PART_BYTES: usize = 70_000;
const SLOW_PIECE_BYTES: u32 = 9_001;

pub(super) fn create(overwrite: bool) -> Change {
    let options = CreateOptions { overwrite, ..CreateOptions::default() };
    Change::Create { options, extents: Vec::new() }
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Ending {
    Written(Outcome),
    /// The content that was read. It is empty if the file does not exist.
    Read(Vec<u8>),
    Answered(ObjectAnswer),
    Failed(Error),
}

pub(super) struct Operation {
    pub(super) id: u64,
    pub(super) node: NodeId,
    /// The write's namespace edit, if it has not been committed yet.
    pub(super) edit: Option<Box<Edit>>,
    pub(super) unsent: Bytes,
    /// The transfer, with the generation of the process that it belongs to.
    transfer: Option<(Transfer, u64)>,
    received: Vec<u8>,
    length: u64,
}

impl Operation {
    pub(super) fn new(id: u64, node: NodeId) -> Self {
        let (edit, unsent, transfer, received) = Default::default();
        Self { id, node, edit, unsent, transfer, received, length: 0 }
    }

    pub(super) fn read(&self, site: &mut Deployment, path: &str) {
        self.ask(site, path, QueryKind::Read { offset: 0, length: u32::MAX.into(), file_id: None });
    }

    /// Sends an edit that has no bytes.
    pub(super) fn change(&self, site: &mut Deployment, path: &str, change: Change) {
        let edit = Edit {
            id: None,
            unix_ms: 0,
            caller: Caller::superuser("u"),
            path: path.into(),
            change,
        };
        site.request(self.node, self.id, |ticket| Request::Change(ticket, edit.into()));
    }

    pub(super) fn download(&mut self, site: &mut Deployment, slice: Slice) {
        self.length = slice.length;
        self.begin_transfer(site);
        self.input(site, |id| Input::Read(id, slice.extents, u32::MAX));
    }

    pub(super) fn ask(&self, site: &mut Deployment, path: &str, ask: QueryKind) {
        let query = Query { caller: Caller::superuser("u"), path: path.to_owned(), ask };
        site.request(self.node, self.id, |ticket| Request::Query(ticket, query));
    }

    /// Reads a range from one server's replica.
    #[cfg(test)]
    pub(super) fn check(
        &mut self,
        site: &mut Deployment,
        range: quorate_namespace::Extent,
        server: NodeId,
    ) {
        self.length = range.length.into();
        self.begin_transfer(site);
        self.input(site, |id| Input::Check(id, range, server));
    }

    pub(super) fn write(&mut self, site: &mut Deployment, path: &str, change: Change, body: Bytes) {
        let caller = Caller::superuser("u");
        let path = path.to_owned();
        self.edit = Some(Box::new(Edit { id: None, unix_ms: 0, caller, path, change }));
        self.unsent = body;
        self.begin_transfer(site);
        self.send(site);
    }

    fn begin_transfer(&mut self, site: &mut Deployment) {
        let transfer = site.drive(self.node, |driver, _| driver.begin_transfer(self.id));
        self.transfer = transfer.zip(Some(site.host(self.node).generation));
    }

    /// Returns the transfer, unless its node has restarted.
    fn transfer(&self, site: &Deployment) -> Option<Transfer> {
        let (id, generation) = self.transfer?;
        (site.hosts[&self.node].generation == generation).then_some(id)
    }

    fn input(&self, site: &mut Deployment, input: impl FnOnce(Transfer) -> Input) {
        if let Some(id) = self.transfer(site) {
            site.input(self.node, input(id));
        }
    }

    fn send(&mut self, site: &mut Deployment) {
        let bytes = self.unsent.split_to(self.unsent.len().min(PART_BYTES));
        let replication = 3;
        let edit = self.edit.take_if(|_| self.unsent.is_empty());
        self.input(site, |id| match edit {
            Some(edit) => Input::Commit { id, replication, bytes, edit },
            None => Input::Write { id, replication, bytes },
        });
    }

    pub(super) fn receive(&mut self, site: &mut Deployment, response: Response) -> Option<Ending> {
        let ending = self.advance(site, response)?;
        if let Some(id) = self.transfer(site) {
            site.drive(self.node, |driver, _| driver.end_transfer(id));
        }
        self.transfer = None;
        Some(ending)
    }

    fn advance(&mut self, site: &mut Deployment, response: Response) -> Option<Ending> {
        match response {
            Response::More => self.send(site),
            Response::Written(outcome) => return Some(Ending::Written(outcome)),
            Response::Failed(error) => return Some(Ending::Failed(error)),
            Response::Answered(Ok(Answer::Slice(slice))) if slice.length > 0 => {
                self.download(site, slice)
            }
            Response::Answered(Ok(Answer::Object(answer))) => {
                return Some(Ending::Answered(answer));
            }
            Response::Answered(_) => return Some(Ending::Read(Vec::new())),
            Response::Data(bytes) => {
                self.received.extend_from_slice(&bytes);
                if self.received.len() as u64 >= self.length {
                    return Some(Ending::Read(std::mem::take(&mut self.received)));
                }
                // Every fourth reader changes between large and small pieces, as slow clients do.
                let is_slow = self.id.is_multiple_of(4) && self.received.len().is_multiple_of(2);
                let bytes_max = if is_slow { SLOW_PIECE_BYTES } else { u32::MAX };
                self.input(site, |id| Input::Next(id, bytes_max));
            }
        }
        None
    }
}
