//! Replies of any length: the bytes of a file, and the entries of a directory.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::stream::{StreamExt, try_unfold};
use hyper::header::{self, HeaderValue};
use quorate_files::{Input, Output};
use quorate_namespace::{Answer, Extent, Query, Slice};
use quorate_webhdfs::{Checksum, Listing, Response, opened};

use super::api::{Api, Handled, explain};
use super::content::{Content, Reply, whole};
use crate::services::files::hub::Transferring;

/// Reads a range of a file, one page of extents after another.
struct Reader {
    api: Rc<Api>,
    /// The extents of the page, until their transfer begins.
    extents: Vec<Extent>,
    next_page: Option<Query>,
    transfer: Transferring,
    left_in_page: u64,
}

impl Reader {
    async fn open(api: &Rc<Api>, query: Query) -> Handled<(Self, Slice)> {
        let answer = api.query(query.clone()).await?;
        let next_page = answer.as_ref().ok().and_then(|answer| query.next_page(answer));
        let mut slice = opened(&query, answer)?;
        Ok((Self::new(api, std::mem::take(&mut slice.extents), next_page), slice))
    }

    fn new(api: &Rc<Api>, extents: Vec<Extent>, next_page: Option<Query>) -> Self {
        let (transfer, left_in_page) = (api.hub.begin_transfer(), Extent::total(&extents));
        Self { api: api.clone(), extents, next_page, transfer, left_in_page }
    }

    async fn next(&mut self) -> Handled<Option<Bytes>> {
        while self.left_in_page == 0 {
            let Some(Answer::Slice(slice)) = self.api.next_page(&mut self.next_page).await? else {
                return Ok(None);
            };
            *self = Self::new(&self.api, slice.extents, self.next_page.take());
        }
        let extents = std::mem::take(&mut self.extents);
        let ask = |id| if extents.is_empty() { Input::Next(id) } else { Input::Read(id, extents) };
        let Output::Data(_, bytes) = self.transfer.step(ask).await else {
            unreachable!("a download gets only data")
        };
        let bytes = bytes.map_err(explain)?;
        self.left_in_page -= bytes.len() as u64;
        Ok(Some(bytes))
    }
}

pub(super) async fn open(api: &Rc<Api>, query: Query) -> Handled<Reply> {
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

pub(super) async fn checksum(api: &Rc<Api>, query: Query) -> Handled<Response> {
    let (mut reader, slice) = Reader::open(api, query).await?;
    let mut checksum = Checksum::new(slice.block_size);
    while let Some(bytes) = reader.next().await? {
        checksum.update(&bytes);
    }
    Ok(checksum.finish())
}

/// Lists a directory, one page after another.
struct Lister {
    api: Rc<Api>,
    listing: Listing,
    next_page: Option<Query>,
}

impl Lister {
    async fn next(&mut self) -> Handled<Option<Vec<u8>>> {
        Ok(self.api.next_page(&mut self.next_page).await?.map(|answer| self.listing.page(&answer)))
    }
}

pub(super) async fn list(api: &Rc<Api>, query: Query, user_agent: &[u8]) -> Handled<Reply> {
    let mut lister =
        Lister { api: api.clone(), listing: Listing::default(), next_page: Some(query) };
    let mut reply = whole(Response::json(lister.next().await?.unwrap_or_default()), user_agent);
    if lister.next_page.is_some() {
        let pages = try_unfold(lister, async |mut lister| {
            Ok(lister.next().await?.map(|page| (page.into(), lister)))
        });
        reply.body_mut().rest = Some(pages.boxed_local());
    }
    Ok(reply)
}
