//! Reads a request's body, and verifies its length, its signed hash and its checksums.

use bytes::Bytes;
use quorate_contracts::hex;
use quorate_namespace::objects::{Algorithm, Digest};

use crate::auth::Signer;
use crate::checksums::{self, Digests, from_base64};
use crate::chunks::Chunks;
use crate::error::{Result, ensure, error};
use crate::host::Exchange;
use crate::request::Request;

#[derive(Default)]
pub(crate) struct Payload {
    chunks: Option<Chunks>,
    undecoded: Bytes,
    /// The length after decoding, if the client has stated it.
    pub(crate) length: Option<u64>,
    received: u64,
    md5: Option<Vec<u8>>,
    sha256: Option<String>,
    /// The checksum to compute.
    pub(crate) algorithm: Option<Algorithm>,
    checksum: Option<String>,
    /// The header of the trailer that will hold the checksum.
    trailer: Option<String>,
}

impl Payload {
    /// What the headers say about the body, apart from checksums other than MD5.
    pub(crate) fn new(request: &Request, signer: Option<Signer>) -> Result<Self> {
        let mut payload = Self::default();
        payload.set_mode(
            request.header("x-amz-content-sha256").unwrap_or("UNSIGNED-PAYLOAD"),
            signer,
        )?;
        let length = if payload.chunks.is_some() {
            "x-amz-decoded-content-length"
        } else {
            "content-length"
        };
        let md5 = |text| {
            from_base64(text)
                .filter(|it| it.len() == 16)
                .ok_or_else(|| error!(InvalidDigest, "The Content-MD5 is not valid"))
        };
        Ok(Self {
            length: request.header_number(length)?,
            md5: request.header("content-md5").map(md5).transpose()?,
            ..payload
        })
    }

    fn set_mode(&mut self, mode: &str, signer: Option<Signer>) -> Result<()> {
        match mode {
            "UNSIGNED-PAYLOAD" => {}
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => self.chunks = Some(Chunks::new(None)),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
                if signer.is_some() =>
            {
                self.chunks = Some(Chunks::new(signer));
            }
            hash if hash.len() == 64 => self.sha256 = Some(hash.to_ascii_lowercase()),
            _ => {
                return Err(error!(
                    InvalidArgument,
                    "x-amz-content-sha256 is neither a hash nor a supported mode"
                ));
            }
        }
        Ok(())
    }

    /// Also expects the checksum that the headers state or announce.
    pub(crate) fn with_checksum(mut self, request: &Request) -> Result<Self> {
        (self.algorithm, self.checksum) = checksums::stated(request)?.unzip();
        self.trailer = request.header("x-amz-trailer").map(str::to_ascii_lowercase);
        let is_possible =
            self.trailer.is_none() || (self.chunks.is_some() && self.checksum.is_none());
        ensure!(
            is_possible,
            InvalidRequest,
            "A trailer needs aws-chunked, and excludes a checksum header"
        );
        let of_trailer =
            self.trailer.as_deref().map(|name| name.trim_start_matches("x-amz-checksum-"));
        let named = of_trailer
            .or(request.header("x-amz-sdk-checksum-algorithm"))
            .or(request.header("x-amz-checksum-algorithm"));
        self.algorithm = self.algorithm.or(named.map(checksums::parse).transpose()?);
        Ok(self)
    }

    pub(crate) fn digests(&self) -> Digests {
        Digests::new(self.sha256.is_some(), self.algorithm)
    }

    /// The next decoded bytes, or `None` at the end.
    pub(crate) async fn next(&mut self, exchange: &mut impl Exchange) -> Result<Option<Bytes>> {
        if self.undecoded.is_empty() {
            // Release the connection's buffer, so that the next read can reuse it.
            self.undecoded = Bytes::new();
            let Some(bytes) = exchange.receive().await? else { return Ok(None) };
            self.undecoded = bytes;
        }
        let data = match &mut self.chunks {
            Some(chunks) => chunks.decode(&mut self.undecoded)?,
            None => std::mem::take(&mut self.undecoded),
        };
        self.received += data.len() as u64;
        ensure!(
            self.length.is_none_or(|it| self.received <= it),
            IncompleteBody,
            "The body is longer than stated"
        );
        Ok(Some(data))
    }

    /// Checks the digests of the whole body.
    pub(crate) fn verify(self, digests: Digests) -> Result<Digest> {
        let trailing =
            self.chunks.map(|chunks| chunks.finish(self.trailer.as_deref())).transpose()?;
        ensure!(
            self.length.is_none_or(|it| self.received == it),
            IncompleteBody,
            "The body is shorter than stated"
        );
        let (digest, sha256) = digests.finish();
        ensure!(
            self.sha256 == sha256.map(|it| hex(&it)),
            XAmzContentSHA256Mismatch,
            "The body does not have the signed hash"
        );
        ensure!(
            self.md5.is_none_or(|it| it == digest.etag.hash),
            BadDigest,
            "The body does not have the stated Content-MD5"
        );
        let stated = self.checksum.or(trailing.flatten());
        let own = checksums::text(&digest).map(|it| it.1);
        ensure!(
            stated.is_none() || stated == own,
            BadDigest,
            "The body does not have the stated checksum"
        );
        Ok(digest)
    }

    /// Reads a body that must fit in memory.
    pub(crate) async fn read(
        mut self,
        exchange: &mut impl Exchange,
        bytes_max: usize,
    ) -> Result<Vec<u8>> {
        let check = |length: u64| {
            ensure!(
                length <= bytes_max as u64,
                MaxMessageLengthExceeded,
                "This request's body has at most {bytes_max} bytes"
            );
            Ok(())
        };
        check(self.length.unwrap_or(0))?;
        exchange.reserve(self.length.map_or(bytes_max, |it| it as usize)).await?;
        let mut body = Vec::new();
        let mut digests = self.digests();
        while let Some(bytes) = self.next(exchange).await? {
            check(self.received)?;
            body.extend_from_slice(&bytes);
        }
        digests.update(&body);
        self.verify(digests).map(|_| body)
    }
}
