//! Responses.

use std::fmt::Display;

use http::{HeaderName, HeaderValue, StatusCode};
use quorate_namespace::objects::Etag;
use quorate_namespace::{Caller, Query, QueryKind, Slice};

use crate::xml::Xml;

/// Room for this many headers saves growing their table twice.
const USUAL_HEADERS: usize = 12;

/// The answer to a request.
pub type Response = http::Response<Body>;

/// The body of a response.
#[derive(Debug)]
pub enum Body {
    /// These bytes.
    Bytes(Vec<u8>),
    /// A range of an object.
    Object(Box<Download>),
}

/// A range of a file whose first extents are known.
#[derive(Debug)]
pub struct Download {
    /// The query that finds the range again.
    pub query: Query,
    /// The range.
    pub slice: Slice,
}

impl Download {
    pub(crate) fn new(path: String, slice: Slice) -> Self {
        let ask = QueryKind::Read {
            offset: slice.offset,
            length: slice.length,
            file_id: Some(slice.file_id),
        };
        Self { query: Query { caller: Caller::superuser(""), path, ask }, slice }
    }
}

pub(crate) fn empty(status: u16) -> Response {
    let mut response = Response::new(Body::Bytes(Vec::new()));
    response.headers_mut().reserve(USUAL_HEADERS);
    *response.status_mut() = StatusCode::from_u16(status).expect("S3 has valid statuses");
    response
}

pub(crate) fn xml_bytes(status: u16, bytes: Vec<u8>) -> Response {
    empty(status).map(|_| Body::Bytes(bytes)).with("content-type", "application/xml")
}

pub(crate) fn document(root: &str, content: impl FnOnce(&mut Xml)) -> Response {
    xml_bytes(200, Xml::document(root, content))
}

pub(crate) fn quoted(etag: Etag) -> String {
    format!("\"{etag}\"")
}

/// Adds headers. One that HTTP cannot carry is left out, since files may have any attributes.
pub(crate) trait WithHeaders: Sized {
    fn with_bytes(self, name: &str, value: &[u8]) -> Self;

    fn with(self, name: &str, value: impl Display) -> Self {
        self.with_bytes(name, value.to_string().as_bytes())
    }

    fn with_some(self, name: &str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |response, value| response.with(name, value))
    }
}

impl WithHeaders for Response {
    fn with_bytes(mut self, name: &str, value: &[u8]) -> Self {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value))
        {
            self.headers_mut().insert(name, value);
        }
        self
    }
}
