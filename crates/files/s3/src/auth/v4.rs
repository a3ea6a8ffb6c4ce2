//! AWS Signature Version 4.

use http::request::Parts;
use quorate_contracts::hex;
use ring::digest::{SHA256, digest};
use ring::hmac::{self, Key};

use super::signing_keys::{SigningKeys, derive};
use super::{Identity, SKEW_MS_MAX, Verifier, check_signature, is_amz};
use crate::dates;
use crate::error::{Result, ensure, error};
use crate::request::{Request, decode, encode, encode_path, set_header};

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD: &str = "x-amz-content-sha256";
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// The longest life of a presigned URL: a week.
pub const LINK_SECONDS_MAX: i64 = 604_800;

/// Signs with one secret, for one time and region.
pub(crate) struct Signer {
    key: Key,
    /// The time and the scope, as two lines.
    context: String,
    /// The signature of the request or of the latest chunk.
    previous: String,
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// Splits `ID/DATE/REGION/s3/aws4_request` into the id and the scope.
pub(super) fn split_credential(credential: &str) -> Option<(&str, &str)> {
    split_credential_for("/s3/aws4_request", credential)
}

fn split_credential_for<'a>(end: &str, credential: &'a str) -> Option<(&'a str, &'a str)> {
    let (at, _) = credential.rmatch_indices('/').nth(3)?;
    credential.ends_with(end).then(|| (&credential[..at], &credential[at + 1..]))
}

impl Signer {
    pub(super) fn new(key: Key, time: &str, scope: &str) -> Self {
        Self { key, context: format!("{time}\n{scope}"), previous: String::new() }
    }

    pub(super) fn sign(&self, text: &str) -> String {
        hex(hmac::sign(&self.key, text.as_bytes()).as_ref())
    }

    fn sign_request(&self, canonical: &[u8]) -> String {
        self.sign(&format!("{ALGORITHM}\n{}\n{}", self.context, sha256(canonical)))
    }

    pub(crate) fn check_chunk(&mut self, hash: &[u8], signature: &str) -> Result<()> {
        self.check_next("PAYLOAD", &format!("{}\n{}", sha256(b""), hex(hash)), signature)
    }

    pub(crate) fn check_trailer(&mut self, trailer: &str, signature: &str) -> Result<()> {
        self.check_next("TRAILER", &sha256(trailer.as_bytes()), signature)
    }

    fn check_next(&mut self, kind: &str, hashes: &str, signature: &str) -> Result<()> {
        self.previous = self
            .sign(&format!("{ALGORITHM}-{kind}\n{}\n{}\n{hashes}", self.context, self.previous));
        check_signature(signature, [self.previous.clone()])
    }
}

fn canonical_query(request: &Request) -> String {
    let signed = request.parameters.iter().filter(|(name, _)| name != "X-Amz-Signature");
    let mut pairs = Vec::from_iter(signed.map(|(name, value)| [encode(name), encode(value)]));
    pairs.sort();
    Vec::from_iter(pairs.iter().map(|pair| pair.join("="))).join("&")
}

/// Appends a header's line, with its values joined and their spaces collapsed.
fn push_canonical_header(request: &Request, name: &str, text: &mut Vec<u8>) {
    text.extend_from_slice(name.as_bytes());
    text.push(b':');
    for (i, value) in request.headers.get_all(name).iter().enumerate() {
        text.extend((i > 0).then_some(b','));
        let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
        for (i, word) in words.enumerate() {
            text.extend((i > 0).then_some(b' '));
            text.extend_from_slice(word);
        }
    }
    text.push(b'\n');
}

fn canonical_request(request: &Request, path: &str, headers: &str, payload: &str) -> Vec<u8> {
    let mut text = Vec::with_capacity(512);
    for line in [request.method.as_str(), path, &canonical_query(request)] {
        text.extend_from_slice(line.as_bytes());
        text.push(b'\n');
    }
    headers.split(';').for_each(|name| push_canonical_header(request, name, &mut text));
    ["\n", headers, "\n", payload].iter().for_each(|it| text.extend_from_slice(it.as_bytes()));
    text
}

/// Signs a request as a client does, without covering its body. It must have a `host` header.
pub fn sign(
    head: &mut Parts,
    id: &str,
    secret: &str,
    region: &str,
    unix_ms: i64,
    keys: &SigningKeys,
) -> Result<()> {
    let time = dates::compact(unix_ms);
    set_header(&mut head.headers, "x-amz-date", &time)?;
    let payload = head.headers.entry(PAYLOAD).or_insert(http::HeaderValue::from_static(UNSIGNED));
    let payload = payload.to_str().unwrap_or_default().to_owned();
    let request = Request::parse(head.clone(), &[])?;
    let names =
        std::collections::BTreeSet::from_iter(request.headers.keys().map(|name| name.as_str()));
    let names = Vec::from_iter(names).join(";");
    let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
    let signature = Signer::new(keys.get(id, secret, &scope), &time, &scope)
        .sign_request(&canonical_request(&request, &request.path, &names, &payload));
    let value = format!(
        "{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
    );
    set_header(&mut head.headers, "authorization", &value)
}

/// Returns the query of a URL with which anyone can download an object for some seconds.
pub fn presign(
    host: &str,
    path: &str,
    id: &str,
    secret: &str,
    region: &str,
    unix_ms: i64,
    seconds: u32,
) -> String {
    let time = dates::compact(unix_ms);
    let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
    let credential = encode(&format!("{id}/{scope}"));
    let query = format!(
        "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&X-Amz-Date={time}&X-Amz-Expires={seconds}&X-Amz-SignedHeaders=host"
    );
    let canonical = format!("GET\n{path}\n{query}\nhost:{host}\n\nhost\n{UNSIGNED}");
    let signature =
        Signer::new(derive(secret, &scope), &time, &scope).sign_request(canonical.as_bytes());
    format!("{query}&X-Amz-Signature={signature}")
}

/// What a client says about its signature.
struct Claim<'a> {
    id: &'a str,
    scope: &'a str,
    headers: &'a str,
    signature: &'a str,
}

impl<'a> Claim<'a> {
    fn of(field: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        Self::with_scope(split_credential(field("Credential")?)?, field)
    }

    fn with_scope(
        (id, scope): (&'a str, &'a str),
        field: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<Self> {
        Some(Self { id, scope, headers: field("SignedHeaders")?, signature: field("Signature")? })
    }

    /// Checks that the signature covers the relevant headers. The holder of a presigned URL must not be able
    /// to add headers that change its meaning.
    fn check_coverage(&self, request: &Request) -> Result<()> {
        let present = request.headers.keys().map(|name| name.as_str());
        for name in present.filter(|name| is_amz(name) && *name != PAYLOAD).chain(["host"]) {
            ensure!(
                self.headers.split(';').any(|it| it == name),
                AccessDenied,
                "The header {name} is not signed"
            );
        }
        let is_sorted = self.headers.split(';').is_sorted_by(|a, b| a < b);
        ensure!(is_sorted, AuthorizationHeaderMalformed, "The signed headers are not sorted");
        Ok(())
    }
}

fn field_of<'a>(fields: &'a str, name: &str) -> Option<&'a str> {
    fields.split(',').find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='))
}

impl Verifier<'_> {
    pub(super) fn v4_header(self, request: &Request, fields: &str) -> Result<Identity> {
        self.v4_claim(request, Claim::of(|name| field_of(fields, name)), request.header(PAYLOAD))
    }

    /// A call of STS is signed for that service, and always with its body.
    pub(crate) fn identify_for_sts(self, request: &Request, body: &[u8]) -> Result<Identity> {
        let fields = request.header("authorization").and_then(|it| it.strip_prefix(ALGORITHM));
        let fields = fields
            .ok_or_else(|| error!(AccessDenied, "This call must be signed with {ALGORITHM}"))?;
        let scope = field_of(fields, "Credential")
            .and_then(|it| split_credential_for("/sts/aws4_request", it));
        let claim = scope.and_then(|scope| Claim::with_scope(scope, |name| field_of(fields, name)));
        self.v4_claim(request, claim, Some(&sha256(body)))
    }

    fn v4_claim(
        self,
        request: &Request,
        claim: Option<Claim<'_>>,
        payload: Option<&str>,
    ) -> Result<Identity> {
        let claim = claim.ok_or_else(|| {
            error!(AuthorizationHeaderMalformed, "The authorization header is malformed")
        })?;
        let time = request.header("x-amz-date").or(request.header("date"));
        let signed_ms = self.check_skew(
            time.and_then(|it| dates::parse_iso(it).or_else(|| dates::parse_http(it))),
        )?;
        let payload =
            payload.ok_or_else(|| error!(InvalidRequest, "The header {PAYLOAD} is missing"))?;
        self.v4(request, &claim, signed_ms, payload)
    }

    pub(super) fn v4_url(self, request: &mut Request) -> Result<Identity> {
        let field = |name: &str| request.parameter(&format!("X-Amz-{name}"));
        let lifetime = field("Date")
            .and_then(dates::parse_iso)
            .zip(field("Expires").and_then(|it| it.parse::<i64>().ok()));
        let claim = if field("Algorithm") == Some(ALGORITHM) { Claim::of(field) } else { None };
        let Some((claim, (signed_ms, seconds))) = claim.zip(lifetime) else {
            return Err(error!(
                AuthorizationQueryParametersError,
                "The URL's X-Amz-* parameters are malformed"
            ));
        };
        ensure!(
            (0..=LINK_SECONDS_MAX).contains(&seconds),
            AccessDenied,
            "X-Amz-Expires must be at most a week"
        );
        let valid = signed_ms - SKEW_MS_MAX.cast_signed()..signed_ms + 1_000 * seconds;
        ensure!(
            valid.contains(&self.unix_ms),
            AccessDenied,
            "Request has expired, or is not valid yet"
        );
        let is_signed = claim.headers.split(';').any(|name| name == PAYLOAD);
        let signed_header = if is_signed { request.header(PAYLOAD) } else { None };
        let payload = field("Content-Sha256").or(signed_header);
        let identity = self.v4(request, &claim, signed_ms, payload.unwrap_or(UNSIGNED))?;
        // The JavaScript SDK signs the checksum of an empty body into each URL for an upload.
        request
            .parameters
            .retain(|(name, value)| name != "x-amz-checksum-crc32" || value != "AAAAAA==");
        request.adopt_parameters(is_amz).map(|()| identity)
    }

    /// Some clients sign the path as they send it, and not in its canonical encoding.
    fn v4(
        self,
        request: &Request,
        claim: &Claim<'_>,
        signed_ms: i64,
        payload: &str,
    ) -> Result<Identity> {
        let key = self.key(claim.id)?;
        let time = dates::compact(signed_ms);
        ensure!(
            claim.scope.starts_with(&time[..8]),
            AuthorizationHeaderMalformed,
            "The credential has another date"
        );
        claim.check_coverage(request)?;
        let signing_key = self.signing_keys.get(claim.id, &key.secret, claim.scope);
        let signer = Signer::new(signing_key, &time, claim.scope);
        let decoded = decode(&request.path)?;
        let paths = [encode_path(&decoded), request.path.as_str().into()];
        let ours = paths.iter().map(|path| {
            signer.sign_request(&canonical_request(request, path, claim.headers, payload))
        });
        check_signature(claim.signature, ours)?;
        Ok(Identity {
            key: Some(key),
            signer: Some(Signer { previous: claim.signature.into(), ..signer }),
        })
    }
}
