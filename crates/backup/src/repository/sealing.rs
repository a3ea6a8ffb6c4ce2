//! Compresses, encrypts and checksums each file of a repository.

use std::io;
use std::num::NonZero;

use quorate_contracts::{WireFormat, wire_format};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;

use crate::shell::random;
use crate::{Access, Shell, StoreKind};

const MAGIC: &[u8; 8] = b"QRTBREPO";
const ROUNDS: u32 = 600_000;
const PLAIN: u8 = 0;
const LZ4: u8 = 1;

/// The layout of a repository, which follows from the store in which it was created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Directory = 1,
    Bucket = 2,
}

impl Format {
    pub(super) fn of(store: StoreKind<'_>) -> Self {
        match store {
            StoreKind::Directory(_) => Self::Directory,
            StoreKind::Bucket(_) => Self::Bucket,
        }
    }

    /// Checks that the repository is in the kind of store that its format was designed for. Changing it in
    /// the other kind would be unsafe.
    pub(super) fn check(self, store: StoreKind<'_>, access: Access) -> io::Result<()> {
        let origin = match self {
            _ if access == Access::Read || self == Self::of(store) => return Ok(()),
            Self::Directory => "a directory",
            Self::Bucket => "a bucket",
        };
        Err(io::Error::other(format!(
            "it is a copy of a repository in {origin}, so it can only be read"
        )))
    }
}

/// The repository's random key, encrypted with a key that is derived from the password.
struct WrappedKey {
    salt: [u8; 16],
    rounds: u32,
    /// The encrypted key, its tag and its nonce.
    key: [u8; 60],
}
wire_format!(struct WrappedKey { salt, rounds, key });

/// The keys for encrypting and for naming, or `None` if the repository is not encrypted.
pub(super) struct Keys(Option<(LessSafeKey, [u8; 32])>);

pub(super) fn damaged() -> io::Error {
    io::Error::other("it is damaged")
}

fn cipher(key: [u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits"))
}

fn stretch(password: &[u8], salt: &[u8], rounds: u32) -> LessSafeKey {
    let mut key = [0; 32];
    let rounds = NonZero::new(rounds).unwrap_or(NonZero::<u32>::MIN);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, password, &mut key);
    cipher(key)
}

fn encrypt(key: &LessSafeKey, bytes: &mut Vec<u8>, shell: &dyn Shell) -> io::Result<()> {
    let nonce = random(shell)?;
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), bytes)
        .expect("a file is smaller than 64 GiB");
    bytes.extend(nonce);
    Ok(())
}

fn decrypt(key: &LessSafeKey, bytes: &mut Vec<u8>) -> Option<()> {
    let (sealed, nonce) = bytes.split_last_chunk_mut::<NONCE_LEN>()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = key.open_in_place(nonce, Aad::empty(), sealed).ok()?.len();
    bytes.truncate(length);
    Some(())
}

fn add_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

fn strip_checksum(mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let checksum = bytes.split_off(bytes.len().saturating_sub(4));
    if checksum == crc32c::crc32c(&bytes).to_be_bytes() { Ok(bytes) } else { Err(damaged()) }
}

pub(super) fn new_config(
    format: Format,
    password: Option<&[u8]>,
    shell: &dyn Shell,
) -> io::Result<Vec<u8>> {
    let wrap = |password| {
        let salt: [u8; 16] = random(shell)?;
        let mut key = random::<32>(shell)?.to_vec();
        encrypt(&stretch(password, &salt, ROUNDS), &mut key, shell)?;
        io::Result::Ok(WrappedKey {
            salt,
            rounds: ROUNDS,
            key: key.try_into().expect("it has a tag and a nonce"),
        })
    };
    let key = password.map(wrap).transpose()?.encoded();
    Ok(add_checksum([&MAGIC[..], &(format as u32).to_be_bytes(), &key].concat()))
}

/// Checks the configuration's checksum, and returns its format and the rest.
pub(super) fn check_config(file: Vec<u8>) -> io::Result<(Format, Vec<u8>)> {
    let file = strip_checksum(file)?;
    let (version, rest) =
        file.strip_prefix(MAGIC).and_then(|it| it.split_first_chunk()).ok_or_else(damaged)?;
    match u32::from_be_bytes(*version) {
        1 => Ok((Format::Directory, rest.into())),
        2 => Ok((Format::Bucket, rest.into())),
        other => Err(io::Error::other(format!("it has format {other}; use a newer build"))),
    }
}

impl Keys {
    pub(super) fn open(config: &[u8], password: Option<&[u8]>) -> io::Result<Self> {
        let wrapped = Option::<WrappedKey>::from_slice(config).map_err(|_| damaged())?;
        let (wrapped, password) = match (wrapped, password) {
            (None, None) => return Ok(Self(None)),
            (None, Some(_)) => {
                return Err(io::Error::other("it is not encrypted, so it takes no password"));
            }
            (Some(_), None) => {
                return Err(io::Error::other("it is encrypted, and needs --password-file"));
            }
            (Some(wrapped), Some(password)) => (wrapped, password),
        };
        let mut key = wrapped.key.to_vec();
        decrypt(&stretch(password, &wrapped.salt, wrapped.rounds), &mut key)
            .ok_or_else(|| io::Error::other("the password is wrong"))?;
        let derive = |purpose| blake3::derive_key(purpose, &key);
        Ok(Self(Some((
            cipher(derive("quorate backup 1 encryption")),
            derive("quorate backup 1 names"),
        ))))
    }

    /// Hashes a piece. In an encrypted repository the hash is keyed, so that it does not reveal whether the
    /// repository holds some known content.
    pub(super) fn hash(&self, bytes: &[u8]) -> [u8; 32] {
        match &self.0 {
            Some((_, key)) => blake3::keyed_hash(key, bytes).into(),
            None => blake3::hash(bytes).into(),
        }
    }

    pub(super) fn seal(&self, mut bytes: Vec<u8>, shell: &dyn Shell) -> io::Result<Vec<u8>> {
        let compressed = lz4_flex::block::compress_prepend_size(&bytes);
        if compressed.len() < bytes.len() {
            bytes = compressed;
            bytes.push(LZ4);
        } else {
            bytes.push(PLAIN);
        }
        self.0.iter().try_for_each(|(key, _)| encrypt(key, &mut bytes, shell))?;
        Ok(add_checksum(bytes))
    }

    pub(super) fn unseal(&self, file: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut bytes = strip_checksum(file)?;
        self.0.iter().try_for_each(|(key, _)| decrypt(key, &mut bytes)).ok_or_else(damaged)?;
        match bytes.pop() {
            Some(PLAIN) => Ok(bytes),
            Some(LZ4) => lz4_flex::block::decompress_size_prepended(&bytes).map_err(|_| damaged()),
            _ => Err(damaged()),
        }
    }
}
