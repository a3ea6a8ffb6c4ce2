//! One S3 request's body, and its calls to the master and the chunkservers.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::ControlFlow;
use std::rc::Rc;

use bytes::Bytes;
use quorate_contracts::Feature;
use quorate_files::PIECE_BYTES_MAX;
use quorate_files::webhdfs::Response;
use quorate_namespace::{Answer, Done, Edit, Outcome, Query};
use quorate_runtime::cluster::access;
use quorate_runtime::net::Reserved;
use quorate_runtime::os::{file_expiry_ms, unix_ms};
use quorate_s3::{
    AccessKey, Code, Digests, Download, Error, Exchange, ObjectStore, Refusal, Result, Settings,
    Step,
};

use super::Gateway;
use super::hashing::Hashing;
use crate::data_path::Upload;
use crate::http::access::Peer;
use crate::http::api::Api;
use crate::http::download::Reader;
use crate::http::pieces::{Piece, Pieces};
use crate::http::request_body::{Broken, RequestBody};

/// A parsed XML document takes about this many times the memory of its text.
const PARSED_FACTOR: usize = 3;

/// Converts the refusal of a read or of a reservation, neither of which changes anything.
pub(super) fn unavailable(refusal: Response) -> Error {
    Error { code: Code::ServiceUnavailable, message: refusal.error.unwrap_or_default().into() }
}

fn to_s3_error(error: quorate_files::Error) -> Error {
    use quorate_files::Error::{Busy, FreeingSpace, NoSpace, Shortage, TooLarge, Unknown};
    let code = match error {
        Unknown => Code::InternalError,
        Busy | Shortage | FreeingSpace => Code::SlowDown,
        NoSpace => Code::InsufficientStorage,
        TooLarge => Code::EntityTooLarge,
        _ => Code::ServiceUnavailable,
    };
    Error { code, message: error.to_string() }
}

fn to_s3_result(result: std::result::Result<Outcome, quorate_files::Error>) -> Result<Done> {
    Ok(result.map_err(to_s3_error)??)
}

/// A client for the namespace's queries and edits, which one task uses.
pub(super) struct NamespaceClient<'a> {
    api: &'a Rc<Api>,
    /// The memory of the latest answer.
    answer: Cell<Option<Reserved>>,
}

impl<'a> NamespaceClient<'a> {
    pub(super) fn new(api: &'a Rc<Api>) -> Self {
        Self { api, answer: Cell::new(None) }
    }
}

impl ObjectStore for NamespaceClient<'_> {
    fn unix_ms(&self) -> i64 {
        unix_ms().cast_signed()
    }

    fn is_time_agreed(&self) -> bool {
        file_expiry_ms().is_some()
    }

    async fn query(&self, query: Query) -> Result<Answer> {
        self.api.check_outage().map_err(unavailable)?;
        self.answer.take();
        let (answer, reserved) = self.api.query_reserving(query).await.map_err(unavailable)?;
        self.answer.set(reserved);
        Ok(answer?)
    }

    async fn edit(&self, edit: Edit) -> Result<Done> {
        self.api.check_outage().map_err(unavailable)?;
        to_s3_result(self.api.apply(edit).await)
    }
}

/// The memory of a body that is read as a whole.
#[derive(Default)]
struct Document {
    memory: Option<Reserved>,
    bytes: usize,
    /// The most memory that the body can need. It is 0 for an upload.
    bytes_max: usize,
}

pub(super) struct RequestIo<'a> {
    names: NamespaceClient<'a>,
    gateway: &'a Gateway,
    peer: &'a Peer,
    body: &'a mut RequestBody,
    received: u64,
    document: Document,
    upload: Option<Upload>,
    pieces: Pieces,
    /// The last piece, which is sent with the commit. If it is the whole body, the commit can be repeated.
    last: Option<Piece>,
    hashing: Hashing,
}

impl<'a> RequestIo<'a> {
    pub(super) fn new(
        api: &'a Rc<Api>,
        gateway: &'a Gateway,
        peer: &'a Peer,
        body: &'a mut RequestBody,
    ) -> Self {
        Self {
            names: NamespaceClient::new(api),
            gateway,
            peer,
            body,
            received: 0,
            document: Document::default(),
            upload: None,
            pieces: Pieces::new(0, PIECE_BYTES_MAX),
            last: None,
            hashing: Hashing::Idle(None),
        }
    }

    /// Returns the number of bytes received, and the memory that is reserved for the response.
    pub(super) fn end(self) -> (u64, Option<Reserved>) {
        (self.received, self.names.answer.into_inner())
    }

    fn take_upload(&mut self) -> Upload {
        self.upload.take().unwrap_or_else(|| {
            self.names.api.data_path.upload(self.gateway.settings.replication.get())
        })
    }

    /// Waits for the client's next bytes, and meanwhile writes a piece that is overdue. Returns false
    /// at the end of the body.
    async fn wait_for_bytes(&mut self) -> Result<bool> {
        loop {
            match self.pieces.wait(self.body.wait_for_bytes()).await {
                Ok(result) => return result.map_err(incomplete),
                Err(overdue) => Box::pin(self.write(overdue)).await?,
            }
        }
    }

    /// Reserves memory for the part of a document that has arrived, and for its parsed form.
    async fn charge_document(&mut self) -> Result<()> {
        let Document { memory, bytes, bytes_max } = &mut self.document;
        let needed = (PARSED_FACTOR * (self.received as usize).next_power_of_two()).min(*bytes_max);
        if needed > *bytes {
            *bytes = needed;
            Box::pin(self.names.api.grow(memory, needed, *bytes_max)).await.map_err(unavailable)?;
            memory.iter_mut().for_each(|memory| memory.await_client(&self.body.client));
        }
        Ok(())
    }

    async fn write(&mut self, piece: Piece) -> Result<()> {
        let mut upload = self.take_upload();
        let writing = upload.write(piece.bytes.clone());
        let reserved = piece.into_reserved_bytes();
        let ((), written) = tokio::join!(self.hashing.add(reserved.clone()), writing);
        self.upload = Some(upload);
        let ControlFlow::Break(ended) = written else { return Ok(()) };
        to_s3_result(ended)?;
        Err(to_s3_error(quorate_files::Error::Interrupted))
    }
}

/// The path that the object has as a file.
fn path_of(Step { bucket, key, .. }: &Step<'_>) -> String {
    ["/", bucket, if key.is_empty() { "" } else { "/" }, key].concat()
}

/// Converts the failure of a request's body. A stall becomes `RequestTimeout`, because clients retry after
/// that code.
fn incomplete(cause: Broken) -> Error {
    let (code, message) = match cause {
        Broken::Stalled => {
            (Code::RequestTimeout, "The request's body stalled, or arrived at less than 1 kB/s")
        }
        Broken::Disconnected => (Code::IncompleteBody, "The request's body broke off"),
    };
    Error { code, message: message.into() }
}

impl ObjectStore for RequestIo<'_> {
    fn unix_ms(&self) -> i64 {
        self.names.unix_ms()
    }

    fn is_time_agreed(&self) -> bool {
        self.names.is_time_agreed()
    }

    fn query(&self, query: Query) -> impl Future<Output = Result<Answer>> {
        self.names.query(query)
    }

    fn edit(&self, edit: Edit) -> impl Future<Output = Result<Done>> {
        self.names.edit(edit)
    }
}

impl Exchange for RequestIo<'_> {
    fn settings(&self) -> &Settings {
        &self.gateway.settings
    }

    fn access_key(&self, id: &str, token: Option<&str>) -> Result<AccessKey> {
        self.peer
            .substitute_key
            .clone()
            .map_or_else(|| self.gateway.access_key(self.peer, id, token), Ok)
    }

    async fn open_session(
        &self,
        request: quorate_s3::SessionRequest<'_>,
    ) -> Result<quorate_s3::Session> {
        self.gateway.open_session(self.peer, request).await
    }

    fn client_address(&self) -> IpAddr {
        self.peer.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into())
    }

    fn has(&self, feature: Feature) -> bool {
        self.names.api.has(feature)
    }

    fn has_tls(&self) -> bool {
        self.peer.has_tls
    }

    fn note_refusal(&self, refusal: Refusal<'_>) {
        if let Some(login) = &*self.peer.login.borrow() {
            self.gateway.keys.note_refusal(login, refusal);
        }
    }

    fn note_request(&self, step: Step<'_>) {
        self.peer.update_entry(|entry| {
            entry.is_failed_login |=
                step.user.is_none() && step.error.is_some_and(Error::is_failed_login);
            let line = &mut entry.line;
            line.action = step.operation.into();
            // Fill in only missing fields. Only a form upload has any, because its key and user are not
            // known at the first call.
            if line.user.is_empty() || line.path.is_empty() {
                line.path = path_of(&step).into();
            }
            if line.user.is_empty() {
                match (&*self.peer.login.borrow(), step.user) {
                    (Some(login), user) if user.is_some() || entry.is_failed_login => {
                        line.set_login(login)
                    }
                    (_, user) => line.user = user.unwrap_or_default().to_owned().into(),
                }
            }
            if let Some(error) = step.error
                && line.detail.is_empty()
            {
                line.detail = format!("{:?}", error.code).into();
            }
        });
    }

    fn note_part(&self, step: Step<'_>) {
        let outcome = access::Outcome::of_status(step.error.map_or(200, |it| it.code.status()));
        let detail = step.error.map(|it| format!("{:?}", it.code)).unwrap_or_default();
        self.peer
            .update_entry(|it| it.record_part(step.operation, &path_of(&step), outcome, &detail));
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(())
    }

    async fn receive(&mut self) -> Result<Option<Bytes>> {
        if !self.wait_for_bytes().await? {
            self.document.memory.iter_mut().for_each(Reserved::client_is_done);
            return Ok(None);
        }
        self.received += self.body.ready.len() as u64;
        self.charge_document().await?;
        Ok(Some(std::mem::take(&mut self.body.ready)))
    }

    /// The memory is reserved as the body arrives.
    async fn reserve(&mut self, bytes: usize) -> Result<()> {
        let half = self.names.api.budget.buffers.limit() as usize / 2;
        self.document.bytes_max = (PARSED_FACTOR * bytes).min(half);
        Ok(())
    }

    fn begin(&mut self, length_max: u64, digests: Digests) {
        self.pieces = Pieces::new(length_max, PIECE_BYTES_MAX);
        self.hashing = Hashing::new(digests);
    }

    async fn store(&mut self, mut bytes: Bytes) -> Result<()> {
        while let Some(full) = self.pieces.fill(self.names.api, &mut bytes) {
            Box::pin(self.write(full)).await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<Digests> {
        let last = self.last.insert(self.pieces.finish());
        self.hashing.add(last.bytes.clone()).await;
        Ok(*self.hashing.finish().await)
    }

    async fn commit(&mut self, edit: Edit) -> Result<Done> {
        let Some(last) = self.last.take() else {
            let message = "The bucket's policy has changed during the upload; try again".into();
            return Err(Error { code: Code::ServiceUnavailable, message });
        };
        let is_whole = self.upload.is_none();
        let result = if is_whole && last.bytes.is_empty() {
            Box::pin(self.edit(edit)).await
        } else {
            self.names.api.check_outage().map_err(unavailable)?;
            to_s3_result(self.take_upload().commit(last.bytes.clone(), edit.into()).await)
        };
        self.last = (is_whole && result.is_err()).then_some(last);
        result
    }

    async fn digest(&self, download: Download, digests: Digests) -> Result<Digests> {
        self.names.answer.take();
        let reader = Reader::at(self.names.api, download.query, download.slice);
        let mut reader = reader.await.map_err(unavailable)?;
        let mut hashing = Hashing::new(digests);
        while let Some(bytes) = reader.next().await.map_err(unavailable)? {
            hashing.add(bytes).await;
        }
        Ok(*hashing.finish().await)
    }
}
