//! A single read or write, which follows the same steps as the HTTP front end.

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_files::{Error, Input, Request, Transfer};
use quorate_namespace::{Answer, Ask, Caller, Change, CreateOptions, Edit, Outcome, Query};

use super::deployment::{Deployment, Response};

const PART_BYTES: usize = 70_000;

pub(super) fn create(overwrite: bool) -> Change {
    let options = CreateOptions { overwrite, ..CreateOptions::default() };
    Change::Create { options, extents: Vec::new() }
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Ending {
    Written(Outcome),
    /// The content that was read. It is empty if the file does not exist.
    Read(Vec<u8>),
    Failed(Error),
}

pub(super) struct Operation {
    pub(super) id: u64,
    pub(super) node: NodeId,
    /// The write's namespace edit, if it has not been committed yet.
    pub(super) edit: Option<Box<Edit>>,
    pub(super) unsent: Bytes,
    received: Vec<u8>,
    length: u64,
}

impl Operation {
    pub(super) fn new(id: u64, node: NodeId) -> Self {
        Self { id, node, edit: None, unsent: Bytes::new(), received: Vec::new(), length: 0 }
    }

    pub(super) fn read(&self, site: &mut Deployment, path: &str) {
        let ask = Ask::Read { offset: 0, length: u32::MAX.into(), file_id: None };
        let query = Query { caller: Caller::superuser("u"), path: path.to_owned(), ask };
        site.request(self.node, Request::Query(self.id, query));
    }

    pub(super) fn write(&mut self, site: &mut Deployment, path: &str, change: Change, body: Bytes) {
        let (caller, path) = (Caller::superuser("u"), path.to_owned());
        self.edit = Some(Box::new(Edit { id: None, unix_ms: 0, caller, path, change }));
        self.unsent = body;
        self.send(site);
    }

    fn send(&mut self, site: &mut Deployment) {
        let (id, replication) = (Transfer(self.id), 3);
        let bytes = self.unsent.split_to(self.unsent.len().min(PART_BYTES));
        let input = match self.edit.take_if(|_| self.unsent.is_empty()) {
            Some(edit) => Input::Commit { id, replication, bytes, edit },
            None => Input::Write { id, replication, bytes },
        };
        site.input(self.node, input);
    }

    pub(super) fn receive(&mut self, site: &mut Deployment, news: Response) -> Option<Ending> {
        let id = Transfer(self.id);
        match news {
            Response::More => self.send(site),
            Response::Written(outcome) => return Some(Ending::Written(outcome)),
            Response::Failed(error) => {
                site.input(self.node, Input::Abort(id));
                return Some(Ending::Failed(error));
            }
            Response::Answered(Ok(Answer::Slice(slice))) if slice.length > 0 => {
                self.length = slice.length;
                site.input(self.node, Input::Read(id, slice.extents));
            }
            Response::Answered(_) => return Some(Ending::Read(Vec::new())),
            Response::Data(bytes) => {
                self.received.extend_from_slice(&bytes);
                if self.received.len() as u64 >= self.length {
                    return Some(Ending::Read(std::mem::take(&mut self.received)));
                }
                site.input(self.node, Input::Next(id));
            }
        }
        None
    }
}
