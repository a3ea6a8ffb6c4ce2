//! Streams responses of unbounded length: file contents and directory listings.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::stream::{StreamExt, try_unfold};
use hyper::header::{self, HeaderValue};
use quorate_files::Error;
use quorate_namespace::{Ask, ChunkId, Query, Slice};
use quorate_webhdfs::{Checksum, Listing, Response, opened};

use super::api::{Api, HandlerResult, error_response};
use super::content::{Content, Reply, buffered};
use crate::data_path::Download;

/// Reads a range of a file, one page of extents at a time.
struct Reader {
    api: Rc<Api>,
    query: Query,
    file_id: u64,
    unread: Range<u64>,
    page: Download,
}

impl Reader {
    async fn open(api: &Rc<Api>, query: Query) -> HandlerResult<(Self, Slice)> {
        let mut slice = opened(&query, api.query(query.clone()).await?)?;
        let page = api.data_path.download(std::mem::take(&mut slice.extents));
        let unread = slice.offset..slice.offset + slice.length;
        Ok((Self { api: api.clone(), query, file_id: slice.file_id, unread, page }, slice))
    }

    async fn next(&mut self) -> HandlerResult<Option<Bytes>> {
        while !self.unread.is_empty() {
            if self.page.bytes_left == 0 {
                self.look_up().await?;
            }
            match self.page.next().await {
                Ok(bytes) => {
                    self.unread.start += bytes.len() as u64;
                    return Ok(Some(bytes));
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
        let (offset, length) = (self.unread.start, self.unread.end - self.unread.start);
        self.query.ask = Ask::Read { offset, length, file_id: Some(self.file_id) };
        let slice = opened(&self.query, self.api.query(self.query.clone()).await?)?;
        let first = slice.extents.first().map(|extent| extent.chunk);
        self.page = self.api.data_path.download(slice.extents);
        first.ok_or_else(|| Response::refused("the file was truncated while it was being read"))
    }
}

pub(super) async fn open(api: &Rc<Api>, query: Query) -> HandlerResult<Reply> {
    let (mut reader, slice) = Reader::open(api, query).await?;
    let first = reader.next().await?.unwrap_or_default();
    let rest = ((first.len() as u64) < slice.length).then(|| {
        try_unfold(reader, async |mut reader| Ok(reader.next().await?.map(|bytes| (bytes, reader))))
            .boxed_local()
    });
    let mut reply = Reply::new(Content { first, rest });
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
}

impl Lister {
    async fn next(&mut self) -> HandlerResult<Option<Vec<u8>>> {
        Ok(self.api.next_page(&mut self.next_page).await?.map(|answer| self.listing.page(&answer)))
    }
}

pub(super) async fn list(api: &Rc<Api>, query: Query, user_agent: &[u8]) -> HandlerResult<Reply> {
    let mut lister =
        Lister { api: api.clone(), listing: Listing::default(), next_page: Some(query) };
    let mut reply = buffered(Response::json(lister.next().await?.unwrap_or_default()), user_agent);
    if lister.next_page.is_some() {
        let pages = try_unfold(lister, async |mut lister| {
            Ok(lister.next().await?.map(|page| (page.into(), lister)))
        });
        reply.body_mut().rest = Some(pages.boxed_local());
    }
    Ok(reply)
}
