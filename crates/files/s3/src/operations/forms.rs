//! Uploads from a browser's form, in `multipart/form-data` (RFC 7578). The fields come first, and
//! the file is streamed.

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use memchr::memmem::find;
use quorate_namespace::objects::{Attributes, Digest, Tags, Target};

use super::writing::{BYTES_MAX, written};
use crate::access::Action;
use crate::attributes::{self, OBJECT_TAGS_MAX, parse_tags};
use crate::auth::Verifier;
use crate::auth::policy::Fields;
use crate::call::Call;
use crate::error::{Error, Result, ensure, error};
use crate::host::Exchange;
use crate::payload::Payload;
use crate::request::{Request, encode, set_header};
use crate::response::{Body, Response, WithHeaders, quoted};
use crate::routes::Operation;
use crate::xml::Xml;

/// The limit on everything before the file.
const FIELD_BYTES_MAX: usize = 32 << 10;

fn malformed() -> Error {
    error!(
        MalformedPOSTRequest,
        "The body is not well-formed multipart/form-data with a field named file"
    )
}

/// The value of `name` in a header like `form-data; name="key"`.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut starts = header.match_indices(';').map(|(at, _)| header[at + 1..].trim_start());
    let rest = starts.find_map(|rest| rest.strip_prefix(name)?.strip_prefix('='))?;
    rest.strip_prefix('"')
        .map_or_else(|| rest.split([';', '\r']).next(), |quoted| quoted.split('"').next())
}

struct Form {
    delimiter: Vec<u8>,
    unread: BytesMut,
    /// How many more bytes the fields may have.
    room: usize,
}

impl Form {
    fn new(request: &Request) -> Result<Self> {
        let kind =
            request.header("content-type").filter(|it| it.starts_with("multipart/form-data"));
        let boundary = kind
            .and_then(|it| parameter(it, "boundary"))
            .filter(|it| it.len() <= 70)
            .ok_or_else(malformed)?;
        Ok(Self {
            delimiter: format!("\r\n--{boundary}").into(),
            unread: "\r\n".into(),
            room: FIELD_BYTES_MAX,
        })
    }

    async fn fill(&mut self, exchange: &mut impl Exchange) -> Result<()> {
        self.unread.extend_from_slice(&exchange.receive().await?.ok_or_else(malformed)?);
        Ok(())
    }

    /// Returns the text before `end`, and skips both.
    async fn text_until(&mut self, exchange: &mut impl Exchange, end: &[u8]) -> Result<String> {
        loop {
            if let Some(at) = find(&self.unread, end).filter(|at| at + end.len() <= self.room) {
                self.room -= at + end.len();
                return String::from_utf8(self.unread.split_to(at + end.len())[..at].into())
                    .map_err(|_| malformed());
            }
            ensure!(
                self.unread.len() < self.room,
                MaxMessageLengthExceeded,
                "A form's fields have at most {FIELD_BYTES_MAX} bytes"
            );
            self.fill(exchange).await?;
        }
    }

    /// Reads up to the file's content. Returns the fields and the file's name.
    async fn fields(&mut self, exchange: &mut impl Exchange) -> Result<(Fields, String)> {
        let mut fields = Fields::new();
        let delimiter = self.delimiter.clone();
        self.text_until(exchange, &delimiter).await?;
        loop {
            let head = self.text_until(exchange, b"\r\n\r\n").await?;
            let name = parameter(&head, "name").ok_or_else(malformed)?.to_ascii_lowercase();
            if name == "file" {
                return Ok((fields, parameter(&head, "filename").unwrap_or_default().into()));
            }
            let is_new =
                fields.insert(name, self.text_until(exchange, &delimiter).await?).is_none();
            ensure!(is_new, InvalidArgument, "The form has a field twice");
        }
    }

    /// The next bytes of the file, and whether they are its last.
    fn take_content(&mut self) -> (Bytes, bool) {
        let end = find(&self.unread, &self.delimiter);
        let sure = end.unwrap_or(self.unread.len().saturating_sub(self.delimiter.len()));
        (self.unread.split_to(sure).freeze(), end.is_some())
    }

    async fn store(
        mut self,
        exchange: &mut impl Exchange,
        lengths: RangeInclusive<u64>,
    ) -> Result<()> {
        let mut length = 0;
        let most = BYTES_MAX.min(*lengths.end());
        loop {
            let (bytes, is_last) = self.take_content();
            length += bytes.len() as u64;
            ensure!(length <= most, EntityTooLarge, "The file may have at most {most} bytes");
            exchange.store(bytes).await?;
            if is_last {
                ensure!(
                    length >= *lengths.start(),
                    EntityTooSmall,
                    "The file must have at least {} bytes",
                    lengths.start()
                );
                return Ok(());
            }
            self.fill(exchange).await?;
        }
    }
}

/// Replaces the variable in all fields by the last part of the file's path. The policy is checked
/// against the results.
fn insert_file_name(fields: &mut Fields, path: &str) -> Result<()> {
    const VARIABLE: &str = "${filename}";
    let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    let count: usize = fields.values().map(|value| value.matches(VARIABLE).count()).sum();
    ensure!(
        count * name.len() <= FIELD_BYTES_MAX,
        MaxMessageLengthExceeded,
        "A form's fields have at most {FIELD_BYTES_MAX} bytes"
    );
    fields.values_mut().for_each(|value| *value = value.replace(VARIABLE, name));
    Ok(())
}

/// The request that has the form's fields as its headers.
fn as_headers(fields: &Fields) -> Result<Request> {
    let acls = fields.get("acl").zip(fields.get("x-amz-acl"));
    ensure!(acls.is_none_or(|(a, b)| a == b), InvalidArgument, "The form has two ACLs");
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        let name = if name == "acl" { "x-amz-acl" } else { name };
        if attributes::STORED.contains(&name)
            || name.starts_with("x-amz-")
            || name.starts_with("if-")
            || name == "content-md5"
        {
            set_header(&mut headers, name, value)?;
        }
    }
    let request = Request { headers, ..Request::default() };
    Operation::PostObject.check_headers(&request).map(|()| request)
}

fn tags_of(fields: &Fields, request: &Request) -> Result<Tags> {
    match fields.get("tagging") {
        Some(document) => parse_tags(document.as_bytes(), OBJECT_TAGS_MAX),
        None => attributes::tags_of_request(request),
    }
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn post_object(&mut self) -> Result<Response> {
        let mut form = Form::new(&self.request)?;
        let (mut fields, file_name) = form.fields(self.exchange).await?;
        insert_file_name(&mut fields, &file_name)?;
        self.request.key = fields
            .get("key")
            .cloned()
            .ok_or_else(|| error!(InvalidArgument, "The form lacks the field key"))?;
        fields.insert("bucket".into(), self.request.bucket.clone());
        let lengths = self.authenticate_form(&fields)?;
        let headers = as_headers(&fields)?;
        let rules = self.read_rules(Action::PutObject).await?;
        let tags = tags_of(&fields, &headers)?;
        self.permit_write(&rules, Action::PutObject, &headers, &tags).await?;
        let attributes = Attributes { tags, ..attributes::of_request(&headers)? };
        let target = Target::Object { attributes, conditions: Vec::new() };
        let terms = self.terms_of_write(&headers)?;
        let payload = Payload::new(&headers, None)?.with_checksum(&headers)?;
        self.admit(&target, 0).await?;
        self.exchange.begin(
            self.request.header_number("content-length")?.unwrap_or(BYTES_MAX),
            payload.digests(),
        );
        form.store(self.exchange, lengths).await?;
        let digest = payload.verify(self.exchange.finish().await?)?;
        self.commit(target, &digest, terms).await.map(|()| self.posted(&fields, &digest))
    }

    fn authenticate_form(&mut self, fields: &Fields) -> Result<RangeInclusive<u64>> {
        let verifier = Verifier {
            keys: &|id| {
                self.exchange.access_key(id, fields.get(crate::auth::SESSION_TOKEN).map(|it| &**it))
            },
            signing_keys: &self.exchange.settings().signing_keys,
            unix_ms: self.exchange.unix_ms(),
        };
        let is_signed = ["policy", "awsaccesskeyid", "x-amz-credential"]
            .iter()
            .any(|it| fields.contains_key(*it));
        let (key, lengths) = is_signed.then(|| verifier.check_form(fields)).transpose()?.unzip();
        self.identity.key = key;
        Ok(lengths.unwrap_or(0..=BYTES_MAX))
    }

    fn posted(&self, fields: &Fields, digest: &Digest) -> Response {
        if let Some(url) = fields
            .get("success_action_redirect")
            .or(fields.get("redirect"))
            .filter(|it| !it.is_empty())
        {
            let [bucket, key, etag] =
                [&self.request.bucket, &self.request.key, &quoted(digest.etag)]
                    .map(|it| encode(it));
            let separator = if url.contains('?') { '&' } else { '?' };
            return written(303, digest).with(
                "location",
                format_args!("{url}{separator}bucket={bucket}&key={key}&etag={etag}"),
            );
        }
        let response = match fields.get("success_action_status").map(String::as_str) {
            Some("200") => written(200, digest),
            Some("201") => written(201, digest)
                .with("content-type", "application/xml")
                .map(|_| self.receipt(digest)),
            _ => written(204, digest),
        };
        response.with("location", self.location())
    }

    fn receipt(&self, digest: &Digest) -> Body {
        Body::Bytes(Xml::bare("PostResponse", |xml| {
            xml.leaf("Location", self.location());
            self.write_names(xml);
            xml.leaf("ETag", quoted(digest.etag));
        }))
    }
}
