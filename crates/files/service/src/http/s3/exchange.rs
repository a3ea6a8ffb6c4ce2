//! One S3 request's body, and its calls to the master and the chunkservers.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::rc::Rc;

use bytes::{Buf, Bytes};
use quorate_files::PIECE_BYTES_MAX;
use quorate_namespace::{Answer, Done, Edit, Outcome, Query};
use quorate_runtime::level::USERS_AND_OBJECTS;
use quorate_runtime::net::Reserved;
use quorate_runtime::os::unix_ms;
use quorate_s3::{
    AccessKey, Code, Digests, Download, Error, Exchange, ObjectStore, Result, Settings,
};
use quorate_webhdfs::Response;

use super::Gateway;
use crate::buffers::Buffer;
use crate::data_path::Upload;
use crate::http::api::{Api, QUEUE_TIME_MAX, RESUME_TIME_MAX, SMALL_BYTES};
use crate::http::download::Reader;
use crate::http::upload::RequestBody;

/// A parsed XML document takes about this many times the memory of its text.
const PARSED_FACTOR: usize = 3;

/// Converts the refusal of a read or of a reservation, neither of which changes anything.
pub(super) fn unavailable(refusal: Response) -> Error {
    let json = serde_json::from_slice::<serde_json::Value>(&refusal.body).unwrap_or_default();
    let message = json["RemoteException"]["message"].as_str().unwrap_or_default().to_owned();
    Error { code: Code::ServiceUnavailable, message }
}

fn settled(result: std::result::Result<Outcome, quorate_files::Error>) -> Result<Done> {
    use quorate_files::Error::{Busy, NoSpace, Shortage, TooLarge, Unknown};
    let convert = |error: quorate_files::Error| {
        let code = match error {
            Unknown => Code::InternalError,
            Busy | Shortage => Code::SlowDown,
            NoSpace => Code::InsufficientStorage,
            TooLarge => Code::EntityTooLarge,
            _ => Code::ServiceUnavailable,
        };
        Error { code, message: error.to_string() }
    };
    Ok(result.map_err(convert)??)
}

/// The namespace, as seen by one task.
pub(super) struct Names<'a> {
    api: &'a Rc<Api>,
    /// The memory of the latest answer.
    answer: Cell<Option<Reserved>>,
}

impl<'a> Names<'a> {
    pub(super) fn new(api: &'a Rc<Api>) -> Self {
        Self { api, answer: Cell::new(None) }
    }

    /// Older members can read neither the edits nor the queries.
    async fn check_level(&self) -> Result<()> {
        let message = || "S3 needs all members to run this release; finish the upgrade".into();
        let is_reached = self.api.reaches(USERS_AND_OBJECTS).await;
        is_reached
            .then_some(())
            .ok_or_else(|| Error { code: Code::ServiceUnavailable, message: message() })
    }
}

impl ObjectStore for Names<'_> {
    fn unix_ms(&self) -> i64 {
        unix_ms().cast_signed()
    }

    async fn query(&self, query: Query) -> Result<Answer> {
        self.check_level().await?;
        self.answer.take();
        let (answer, reserved) = self.api.query_reserving(query).await.map_err(unavailable)?;
        self.answer.set(reserved);
        Ok(answer?)
    }

    async fn edit(&self, edit: Edit) -> Result<Done> {
        self.check_level().await?;
        settled(self.api.apply(edit).await)
    }
}

/// A buffer that is being filled.
struct Piece {
    buffer: Buffer,
    filled: usize,
    memory: Option<Reserved>,
}

pub(super) struct Connected<'a> {
    names: Names<'a>,
    gateway: &'a Gateway,
    body: &'a mut RequestBody,
    received: u64,
    /// The memory of a document, or of the last piece of an upload.
    memory: Option<Reserved>,
    upload: Option<Upload>,
    /// The most bytes that may follow the current piece.
    expected: u64,
    piece: Option<Piece>,
    last: Bytes,
    digests: Option<Box<Digests>>,
}

/// Hashes a large piece on another thread, so that the data thread goes on serving.
async fn hash(mut digests: Box<Digests>, bytes: Bytes) -> Box<Digests> {
    let is_small = bytes.len() <= SMALL_BYTES;
    let work = move || {
        digests.update(&bytes);
        digests
    };
    if is_small {
        work()
    } else {
        tokio::task::spawn_blocking(work).await.expect("hashing cannot fail")
    }
}

impl<'a> Connected<'a> {
    pub(super) fn new(api: &'a Rc<Api>, gateway: &'a Gateway, body: &'a mut RequestBody) -> Self {
        let (memory, upload, piece, last, digests) = Default::default();
        Self {
            names: Names::new(api),
            gateway,
            body,
            received: 0,
            memory,
            upload,
            expected: 0,
            piece,
            last,
            digests,
        }
    }

    /// Returns the number of bytes received, and the memory that is reserved for the response.
    pub(super) fn end(self) -> (u64, Option<Reserved>) {
        (self.received, self.names.answer.into_inner())
    }

    fn take_upload(&mut self) -> Upload {
        self.upload
            .take()
            .unwrap_or_else(|| self.names.api.data_path.upload(self.gateway.settings.replication))
    }

    async fn new_piece(&mut self, bytes_min: usize) -> Result<Piece> {
        let length = self.expected.max(bytes_min as u64).min(PIECE_BYTES_MAX.into());
        self.expected = self.expected.saturating_sub(length);
        let wait_max = if self.upload.is_some() { RESUME_TIME_MAX } else { QUEUE_TIME_MAX };
        let mut memory =
            self.names.api.reserve(length as usize, wait_max).await.map_err(unavailable)?;
        memory.iter_mut().for_each(|memory| memory.await_client(&self.body.client));
        Ok(Piece {
            buffer: self.names.api.data_path.buffers.take(length as usize),
            filled: 0,
            memory,
        })
    }

    async fn write(&mut self, piece: Piece) -> Result<()> {
        let ((bytes, _memory), mut upload) = (piece.freeze(), self.take_upload());
        let hashing = hash(self.digests.take().unwrap_or_default(), bytes.clone());
        let (digests, written) = tokio::join!(hashing, upload.write(bytes));
        (self.digests, self.upload) = (Some(digests), Some(upload));
        let ControlFlow::Break(ended) = written else { return Ok(()) };
        settled(ended).and(settled(Err(quorate_files::Error::Interrupted))).map(drop)
    }
}

impl Piece {
    fn room(&self) -> usize {
        self.buffer.as_ref().len() - self.filled
    }

    fn freeze(mut self) -> (Bytes, Option<Reserved>) {
        self.memory.iter_mut().for_each(Reserved::client_is_done);
        (self.buffer.freeze().slice(..self.filled), self.memory)
    }
}

impl ObjectStore for Connected<'_> {
    fn unix_ms(&self) -> i64 {
        self.names.unix_ms()
    }

    fn query(&self, query: Query) -> impl Future<Output = Result<Answer>> {
        self.names.query(query)
    }

    fn edit(&self, edit: Edit) -> impl Future<Output = Result<Done>> {
        self.names.edit(edit)
    }
}

impl Exchange for Connected<'_> {
    fn settings(&self) -> &Settings {
        &self.gateway.settings
    }

    fn access_key(&self, id: &str) -> Option<AccessKey> {
        self.gateway.keys.get(id)
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(())
    }

    async fn receive(&mut self) -> Result<Option<Bytes>> {
        let broken = |_| Error {
            code: Code::IncompleteBody,
            message: "The request's body broke off".into(),
        };
        if !self.body.wait_for_bytes().await.map_err(broken)? {
            self.memory.iter_mut().for_each(Reserved::client_is_done);
            return Ok(None);
        }
        self.received += self.body.ready.len() as u64;
        Ok(Some(std::mem::take(&mut self.body.ready)))
    }

    async fn reserve(&mut self, bytes: usize) -> Result<()> {
        let bytes = (PARSED_FACTOR * bytes).min(self.names.api.budget.buffers.limit() as usize / 2);
        self.memory = self.names.api.reserve(bytes, QUEUE_TIME_MAX).await.map_err(unavailable)?;
        self.memory.iter_mut().for_each(|memory| memory.await_client(&self.body.client));
        Ok(())
    }

    fn begin(&mut self, length_max: u64, digests: Digests) {
        (self.expected, self.digests) = (length_max, Some(digests.into()));
    }

    async fn store(&mut self, mut bytes: Bytes) -> Result<()> {
        while !bytes.is_empty() {
            if let Some(full) = self.piece.take_if(|piece| piece.room() == 0) {
                Box::pin(self.write(full)).await?;
            }
            let mut piece = match self.piece.take() {
                Some(piece) => piece,
                None => self.new_piece(bytes.len()).await?,
            };
            let count = bytes.len().min(piece.room());
            bytes.copy_to_slice(&mut piece.buffer.as_mut()[piece.filled..][..count]);
            piece.filled += count;
            self.piece = Some(piece);
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<Digests> {
        (self.last, self.memory) = self.piece.take().map(Piece::freeze).unwrap_or_default();
        Ok(*hash(self.digests.take().unwrap_or_default(), self.last.clone()).await)
    }

    async fn commit(&mut self, edit: Edit) -> Result<Done> {
        if self.last.is_empty() {
            return Box::pin(self.edit(edit)).await;
        }
        self.names.check_level().await?;
        settled(self.take_upload().commit(std::mem::take(&mut self.last), edit.into()).await)
    }

    async fn digest(&self, download: Download, digests: Digests) -> Result<Digests> {
        self.names.answer.take();
        let reader = Reader::at(self.names.api, download.query, download.slice, &self.body.client);
        let (mut reader, mut digests) = (reader.await.map_err(unavailable)?, Box::new(digests));
        while let Some(bytes) = reader.next().await.map_err(unavailable)? {
            digests = hash(digests, bytes).await;
        }
        Ok(*digests)
    }
}
