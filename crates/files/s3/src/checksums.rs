//! The hashes and checksums of bodies.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use fast_md5::Md5;
use quorate_namespace::objects::{Algorithm, Checksum, Digest, Etag};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use crate::error::{Result, error};
use crate::request::Request;
use crate::response::{Response, WithHeaders};
use crate::xml::Xml;

pub(crate) const ALGORITHMS: [Algorithm; 5] =
    [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

pub(crate) fn md5(bytes: &[u8]) -> [u8; 16] {
    fast_md5::digest(bytes)
}

pub(crate) fn name(algorithm: Algorithm) -> &'static str {
    ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"][algorithm as usize]
}

pub(crate) fn header(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::Crc32 => "x-amz-checksum-crc32",
        Algorithm::Crc32c => "x-amz-checksum-crc32c",
        Algorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
        Algorithm::Sha1 => "x-amz-checksum-sha1",
        Algorithm::Sha256 => "x-amz-checksum-sha256",
    }
}

pub(crate) fn element(algorithm: Algorithm) -> String {
    format!("Checksum{}", name(algorithm))
}

pub(crate) fn kind(checksum: &Checksum) -> &'static str {
    if checksum.is_composite { "COMPOSITE" } else { "FULL_OBJECT" }
}

pub(crate) fn parse(text: &str) -> Result<Algorithm> {
    let found = ALGORITHMS.into_iter().find(|it| name(*it).eq_ignore_ascii_case(text));
    found.ok_or_else(|| error!(NotImplemented, "The checksum algorithm {text} is not supported"))
}

/// The checksum that a request's headers state.
pub(crate) fn stated(request: &Request) -> Result<Option<(Algorithm, String)>> {
    let mut all =
        ALGORITHMS.into_iter().filter_map(|it| Some((it, request.header(header(it))?.to_owned())));
    match (all.next(), all.next(), request.header("x-amz-checksum-md5")) {
        (.., Some(_)) => {
            Err(error!(NotImplemented, "Use Content-MD5 instead of x-amz-checksum-md5"))
        }
        (first, None, _) => Ok(first),
        _ => Err(error!(InvalidRequest, "A request may have only one x-amz-checksum-* header")),
    }
}

/// An object's checksum as clients see it. A composite one ends with the number of parts.
pub(crate) fn text(digest: &Digest) -> Option<(Algorithm, String)> {
    let Checksum { algorithm, is_composite, value } = digest.checksum.as_ref()?;
    let count = if *is_composite { format!("-{}", digest.etag.parts) } else { String::new() };
    Some((*algorithm, base64(value) + &count))
}

pub(crate) fn add_headers(response: Response, digest: &Digest) -> Response {
    let Some((algorithm, text)) = text(digest) else { return response };
    response
        .with(header(algorithm), text)
        .with_some("x-amz-checksum-type", digest.checksum.as_ref().map(kind))
}

impl Xml {
    pub(crate) fn checksum(&mut self, digest: &Digest) {
        text(digest).into_iter().for_each(|(algorithm, text)| self.leaf(&element(algorithm), text));
    }

    pub(crate) fn checksum_kind(&mut self, checksum: Option<&Checksum>) {
        self.optional("ChecksumAlgorithm", checksum.map(|it| name(it.algorithm)));
        self.optional("ChecksumType", checksum.map(kind));
    }
}

enum ChecksumState {
    /// A CRC, and its size in bytes.
    Crc(Box<crc_fast::Digest>, usize),
    Sha(Box<Context>),
}

impl ChecksumState {
    fn new(algorithm: Algorithm) -> Self {
        let crc = |algorithm, bytes| Self::Crc(crc_fast::Digest::new(algorithm).into(), bytes);
        match algorithm {
            Algorithm::Crc32 => crc(CrcAlgorithm::Crc32IsoHdlc, 4),
            Algorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi, 4),
            Algorithm::Crc64Nvme => crc(CrcAlgorithm::Crc64Nvme, 8),
            Algorithm::Sha1 => Self::Sha(Context::new(&SHA1_FOR_LEGACY_USE_ONLY).into()),
            Algorithm::Sha256 => Self::Sha(Context::new(&SHA256).into()),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(digest, _) => digest.update(bytes),
            Self::Sha(context) => context.update(bytes),
        }
    }

    fn finish(self) -> Bytes {
        match self {
            Self::Crc(digest, bytes) => {
                digest.finalize().to_be_bytes()[8 - bytes..].to_vec().into()
            }
            Self::Sha(context) => context.finish().as_ref().to_vec().into(),
        }
    }
}

/// Everything that is computed over a body. It can move to another thread.
pub struct Digests {
    md5: Md5,
    /// The hash that the signature covers.
    sha256: Option<ChecksumState>,
    checksum: Option<(Algorithm, ChecksumState)>,
}

impl Default for Digests {
    fn default() -> Self {
        Self::new(false, None)
    }
}

impl Digests {
    pub(crate) fn new(is_signed: bool, algorithm: Option<Algorithm>) -> Self {
        let sha256 = is_signed.then(|| ChecksumState::new(Algorithm::Sha256));
        Self { md5: Md5::new(), sha256, checksum: algorithm.map(|it| (it, ChecksumState::new(it))) }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        let hashers = self.sha256.iter_mut().chain(self.checksum.iter_mut().map(|(_, it)| it));
        hashers.for_each(|checksum_state| checksum_state.update(bytes));
    }

    /// Returns what describes an object, and the signed hash.
    pub(crate) fn finish(self) -> (Digest, Option<Bytes>) {
        let checksum = self.checksum.map(|(algorithm, it)| Checksum {
            algorithm,
            is_composite: false,
            value: it.finish(),
        });
        let etag = Etag { hash: self.md5.finalize(), parts: 0 };
        (Digest { etag, checksum, parts: None }, self.sha256.map(ChecksumState::finish))
    }
}

pub(crate) fn sum(algorithm: Algorithm, bytes: &[u8]) -> Bytes {
    let mut checksum_state = ChecksumState::new(algorithm);
    checksum_state.update(bytes);
    checksum_state.finish()
}

/// Arithmetic on polynomials modulo that of a CRC. The highest bit is the constant term.
#[derive(Clone, Copy)]
pub(crate) struct Field {
    polynomial: u64,
    bits: u32,
}

impl Field {
    pub(crate) fn of(algorithm: Algorithm) -> Option<Self> {
        match algorithm {
            Algorithm::Crc32 => Some(Self { polynomial: 0xedb8_8320, bits: 32 }),
            Algorithm::Crc32c => Some(Self { polynomial: 0x82f6_3b78, bits: 32 }),
            Algorithm::Crc64Nvme => Some(Self { polynomial: 0x9a6c_9329_ac4b_c9b5, bits: 64 }),
            Algorithm::Sha1 | Algorithm::Sha256 => None,
        }
    }

    fn multiply(self, a: u64, mut b: u64) -> u64 {
        (0..self.bits).rev().fold(0, |product, bit| {
            let term = b * (a >> bit & 1);
            b = (b >> 1) ^ (self.polynomial * (b & 1));
            product ^ term
        })
    }

    /// The factor by which appending this many bytes multiplies a CRC.
    fn shift(self, bytes: u64) -> u64 {
        let one = 1 << (self.bits - 1);
        let byte = 1 << (self.bits - 9);
        let step = |power, bit: u32| {
            self.multiply(
                self.multiply(power, power),
                if bytes >> bit & 1 == 1 { byte } else { one },
            )
        };
        (0..u64::BITS - bytes.leading_zeros()).rev().fold(one, step)
    }

    /// The CRC of a whole, from the CRC and the length of each part.
    pub(crate) fn combine<'a>(self, parts: impl Iterator<Item = (&'a [u8], u64)>) -> Bytes {
        let mut whole = 0;
        let mut known = (0, self.shift(0));
        for (crc, length) in parts {
            known = if known.0 == length { known } else { (length, self.shift(length)) };
            whole = self.multiply(known.1, whole)
                ^ crc.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        }
        Bytes::copy_from_slice(&whole.to_be_bytes()[8 - self.bits as usize / 8..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etags_agree_with_another_md5_however_the_body_is_split() {
        let random = &mut quorate_contracts::Random::new(1);
        for length in (0..300).chain([100_003]) {
            let body = Vec::from_iter((0..length).map(|_| random.next_u64() as u8));
            let mut digests = Digests::default();
            body.chunks(random.between(1, 200) as usize).for_each(|piece| digests.update(piece));
            let expected = <::md5::Md5 as ::md5::Digest>::digest(&body);
            assert_eq!(digests.finish().0.etag.hash[..], expected[..], "{length} bytes");
        }
    }

    #[test]
    fn crcs_have_their_check_values_and_combine() {
        for (algorithm, check) in
            ALGORITHMS.into_iter().zip(["cbf43926", "e3069283", "ae8b14860a799888"])
        {
            assert_eq!(quorate_contracts::hex(&sum(algorithm, b"123456789")), check);
            let parts = ["12", "34", "", "56789"]
                .map(|it| (sum(algorithm, it.as_bytes()), it.len() as u64));
            let combined =
                Field::of(algorithm).unwrap().combine(parts.iter().map(|it| (&it.0[..], it.1)));
            assert_eq!(quorate_contracts::hex(&combined), check);
        }
    }
}
