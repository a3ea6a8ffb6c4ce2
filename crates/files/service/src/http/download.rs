//! Streams responses of unbounded length: file contents and directory listings.

use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::stream::{StreamExt, try_unfold};
use hyper::header::{self, HeaderValue};
use quorate_files::webhdfs::{Checksum, Listing, Response, opened};
use quorate_files::{BLOCK_BYTES, Error, PIECE_BYTES_MAX};
use quorate_namespace::{Answer, ChunkId, Extent, Query, QueryKind, Slice};
use quorate_runtime::net::{Eviction, Reserved};
use tokio::sync::oneshot;

use super::api::{Api, HandlerResult, error_response};
use super::content::{Content, Reply, buffered_until_read, until_read};
use super::pace::{Pace, PieceAllowance};
use crate::data_path::Download;

/// Pieces up to this size are copied, and sent together.
const TINY_BYTES: usize = 4 << 10;

/// Reads a range of a file. All its extents are looked up at the start, so that the file can be
/// renamed or replaced meanwhile. If they do not fit in memory, they are read page by page.
pub(super) struct Reader {
    api: Rc<Api>,
    query: Query,
    file_id: u64,
    unread: Range<u64>,
    page: Download,
    pace: Pace,
    /// This reader's part of [`Api::extents_held`].
    extents_held: usize,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.api.extents_held.update(|held| held - self.extents_held);
    }
}

impl Reader {
    async fn open(api: &Rc<Api>, query: Query) -> HandlerResult<(Self, Slice)> {
        let mut slice = opened(&query, api.query(query.clone()).await?)?;
        let extents = std::mem::take(&mut slice.extents);
        Ok((Self::at(api, query, Slice { extents, ..slice }).await?, slice))
    }

    /// Reads a range whose first extents are known. `query` finds the range again.
    pub(super) async fn at(api: &Rc<Api>, query: Query, slice: Slice) -> HandlerResult<Self> {
        let page = api.data_path.download(Vec::new());
        let unread = slice.offset..slice.offset + slice.length;
        let pace = Pace::assuming(PIECE_BYTES_MAX);
        let file_id = slice.file_id;
        let mut reader =
            Self { api: api.clone(), query, file_id, unread, page, pace, extents_held: 0 };
        let mut extents = slice.extents;
        reader.add_pages(&mut extents).await?;
        reader.page.set(extents);
        Ok(reader)
    }

    /// Extends the first page, for as long as all readers' extents take less than a quarter of the
    /// buffers' budget.
    async fn add_pages(&mut self, extents: &mut Vec<Extent>) -> HandlerResult<()> {
        let held_max = self.api.budget.buffers.limit() as usize / 4 / size_of::<Extent>();
        let mut offset = self.unread.start + Extent::total(extents);
        while offset < self.unread.end && self.api.extents_held.get() < held_max {
            let ask = QueryKind::Read {
                offset,
                length: self.unread.end - offset,
                file_id: Some(self.file_id),
            };
            match self.api.query(Query { ask, ..self.query.clone() }).await? {
                Ok(Answer::Slice(more)) if !more.extents.is_empty() => {
                    self.extents_held += more.extents.len();
                    self.api.extents_held.update(|held| held + more.extents.len());
                    offset += Extent::total(&more.extents);
                    extents.extend(more.extents);
                }
                _ => break,
            }
        }
        Ok(())
    }

    pub(super) async fn next(&mut self) -> HandlerResult<Option<Bytes>> {
        let left = self.unread.end - self.unread.start;
        let PieceAllowance { bytes, mut memory } =
            self.pace.reserve(&self.api.budget.buffers, left);
        // Do not limit the last piece, because the download would split it at a multiple of the limit.
        let bytes_max = if bytes as u64 == left { PIECE_BYTES_MAX } else { bytes as u32 };
        while !self.unread.is_empty() {
            if self.page.bytes_left == 0 {
                self.look_up().await?;
            }
            match self.page.next(bytes_max).await {
                Ok(bytes) => {
                    self.unread.start += bytes.len() as u64;
                    // A short piece keeps a whole block or a larger buffer in memory.
                    let kept = (4 * bytes.len()).max(BLOCK_BYTES as usize);
                    memory.iter_mut().for_each(|memory| memory.shrink_to(kept));
                    return Ok(Some(memory.into_iter().fold(bytes, |bytes, it| it.attach(bytes))));
                }
                // Look up the location again and retry, because compaction may have moved the data
                // to another chunk.
                Err(Error::Unreadable(chunk)) if self.look_up().await? != chunk => {}
                Err(error) => return Err(error_response(error)),
            }
        }
        Ok(None)
    }

    /// Looks up a page of extents starting at the first unread byte, and returns the chunk that
    /// holds that byte.
    async fn look_up(&mut self) -> HandlerResult<ChunkId> {
        let offset = self.unread.start;
        let length = self.unread.end - self.unread.start;
        self.query.ask = QueryKind::Read { offset, length, file_id: Some(self.file_id) };
        let slice = opened(&self.query, self.api.query(self.query.clone()).await?)?;
        let first = slice.extents.first().map(|extent| extent.chunk);
        self.page = self.api.data_path.download(slice.extents);
        first.ok_or_else(|| Response::refused("the file was truncated while it was being read"))
    }
}

/// Hands a reader's pieces to the connection, each once the socket has taken the one before. So a
/// client holds one piece, and its speed is known.
struct Sender {
    reader: Reader,
    last: Option<SentPiece>,
}

/// A piece that the connection has been given.
struct SentPiece {
    bytes: usize,
    at: Instant,
    dropped: oneshot::Receiver<()>,
}

/// Bytes that report when they are dropped.
struct Tracked {
    bytes: Bytes,
    _alive: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Sender {
    async fn next(&mut self) -> HandlerResult<Option<Bytes>> {
        if self.reader.unread.is_empty() {
            return Ok(None);
        }
        if let Some(SentPiece { bytes, at, dropped }) = self.last.take() {
            _ = dropped.await;
            self.reader.pace.record(bytes, at.elapsed());
        }
        let Some(bytes) = self.reader.next().await? else { return Ok(None) };
        let (alive, dropped) = oneshot::channel();
        self.last = Some(SentPiece { bytes: bytes.len(), at: Instant::now(), dropped });
        if bytes.len() <= TINY_BYTES {
            return Ok(Some(Bytes::copy_from_slice(&bytes)));
        }
        Ok(Some(Bytes::from_owner(Tracked { bytes, _alive: alive })))
    }
}

pub(super) async fn content(reader: Reader) -> HandlerResult<Content> {
    let mut sender = Sender { reader, last: None };
    let first = sender.next().await?.unwrap_or_default();
    let rest = (!sender.reader.unread.is_empty()).then(|| {
        try_unfold(sender, async |mut sender| Ok(sender.next().await?.map(|bytes| (bytes, sender))))
            .boxed_local()
    });
    Ok(Content { first, rest })
}

pub(super) async fn open(api: &Rc<Api>, query: Query) -> HandlerResult<Reply> {
    let (reader, slice) = Reader::open(api, query).await?;
    let mut reply = Reply::new(content(reader).await?);
    let headers = reply.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_LENGTH, slice.length.into());
    headers.insert("x-file-id", slice.file_id.into());
    Ok(reply)
}

pub(super) async fn checksum(api: &Rc<Api>, query: Query) -> HandlerResult<Response> {
    let (mut reader, slice) = Reader::open(api, query).await?;
    let mut checksum = Checksum::new(slice.block_size);
    while let Some(bytes) = reader.next().await? {
        checksum.update(&bytes);
    }
    Ok(checksum.finish())
}

/// Lists a directory, one page at a time.
struct Lister {
    api: Rc<Api>,
    listing: Listing,
    next_page: Option<Query>,
    client: Eviction,
}

impl Lister {
    async fn next(&mut self) -> HandlerResult<Option<(Vec<u8>, Option<Reserved>)>> {
        let page = self.api.next_page(&mut self.next_page).await?;
        Ok(page.map(|(answer, reserved)| (self.listing.page(&answer), reserved)))
    }
}

pub(super) async fn list(
    api: &Rc<Api>,
    query: Query,
    user_agent: &[u8],
    client: &Eviction,
) -> HandlerResult<Reply> {
    let mut lister = Lister {
        api: api.clone(),
        listing: Listing::default(),
        next_page: Some(query),
        client: client.clone(),
    };
    let (first, reserved) = lister.next().await?.unwrap_or_default();
    let mut reply = buffered_until_read(Response::json(first), user_agent, reserved, client);
    if lister.next_page.is_some() {
        let pages = try_unfold(lister, async |mut lister| {
            let page = lister.next().await?;
            Ok(page.map(|(page, reserved)| {
                (until_read(page.into(), reserved, &lister.client), lister)
            }))
        });
        reply.body_mut().rest = Some(pages.boxed_local());
    }
    Ok(reply)
}
