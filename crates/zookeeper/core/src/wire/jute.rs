//! The jute encoding.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::command::{AclEntry, Identity, Stat};

/// The error for a malformed packet. The connection that sent the packet is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("malformed packet: {0}")]
pub struct BadPacket(pub &'static str);

/// Decodes the values in a packet, one after another.
#[derive(Clone, Debug)]
pub struct JuteReader<'a> {
    input: &'a [u8],
}

impl<'a> JuteReader<'a> {
    /// Creates a reader positioned at the start of a packet.
    pub fn new(input: &'a [u8]) -> Self {
        Self { input }
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], BadPacket> {
        let (taken, rest) = self.input.split_at_checked(bytes).ok_or(BadPacket("it ends early"))?;
        self.input = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BadPacket> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Reads a one-byte boolean. Any nonzero value is true.
    pub fn bool(&mut self) -> Result<bool, BadPacket> {
        Ok(self.array::<1>()?[0] != 0)
    }

    /// Reads a 32-bit integer.
    pub fn int(&mut self) -> Result<i32, BadPacket> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    pub fn long(&mut self) -> Result<i64, BadPacket> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a byte string, which may be null.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, BadPacket> {
        match self.int()? {
            -1 => Ok(None),
            length => {
                let bytes = usize::try_from(length).map_err(|_| BadPacket("a negative length"))?;
                self.take(bytes).map(Some)
            }
        }
    }

    /// Reads a string, which may be null.
    pub fn nullable_str(&mut self) -> Result<Option<&'a str>, BadPacket> {
        self.buffer()?
            .map(std::str::from_utf8)
            .transpose()
            .map_err(|_| BadPacket("text that is not UTF-8"))
    }

    /// Reads a string, treating null as empty.
    pub fn str(&mut self) -> Result<&'a str, BadPacket> {
        Ok(self.nullable_str()?.unwrap_or_default())
    }

    /// Reads an item count, treating -1 (null) as zero. The remaining input must have at least
    /// `item_bytes_min` bytes per item, so a malicious count cannot cause a large allocation.
    pub fn count(&mut self, item_bytes_min: usize) -> Result<usize, BadPacket> {
        let count = usize::try_from(self.int()?.max(0)).unwrap_or(0);
        if count.saturating_mul(item_bytes_min) > self.input.len() {
            return Err(BadPacket("more items announced than bytes left"));
        }
        Ok(count)
    }

    /// Reads a list of strings.
    pub fn strs(&mut self) -> Result<Vec<&'a str>, BadPacket> {
        (0..self.count(4)?).map(|_| self.str()).collect()
    }

    /// Reads an access control list.
    pub fn acl(&mut self) -> Result<Vec<AclEntry>, BadPacket> {
        let entry = |input: &mut Self| {
            let perms = input.int()?;
            let scheme = input.str()?.to_string();
            let id = input.str()?.to_string();
            Ok(AclEntry { perms, identity: Identity { scheme, id } })
        };
        (0..self.count(12)?).map(|_| entry(self)).collect()
    }

    /// Reads a Stat.
    pub fn stat(&mut self) -> Result<Stat, BadPacket> {
        use crate::command::Zxid;
        Ok(Stat {
            czxid: Zxid(self.long()?),
            mzxid: Zxid(self.long()?),
            ctime: self.long()?,
            mtime: self.long()?,
            version: self.int()?,
            cversion: self.int()?,
            aversion: self.int()?,
            ephemeral_owner: self.long()?,
            data_length: self.int()?,
            num_children: self.int()?,
            pzxid: Zxid(self.long()?),
        })
    }

    /// How many bytes are left.
    pub fn left(&self) -> usize {
        self.input.len()
    }

    /// Whether the whole packet has been read.
    pub fn is_empty(&self) -> bool {
        self.input.is_empty()
    }
}

/// Builds a length-prefixed packet.
#[derive(Debug)]
pub struct JuteWriter {
    out: BytesMut,
}

impl JuteWriter {
    /// Creates an empty packet with the given capacity in bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        let mut out = BytesMut::with_capacity(bytes + 4);
        out.put_i32(0);
        Self { out }
    }

    /// Writes a one-byte boolean.
    pub fn bool(&mut self, value: bool) {
        self.out.put_u8(u8::from(value));
    }

    /// Writes a 32-bit integer.
    pub fn int(&mut self, value: i32) {
        self.out.put_i32(value);
    }

    /// Writes a 64-bit integer.
    pub fn long(&mut self, value: i64) {
        self.out.put_i64(value);
    }

    /// Writes a byte string, or null for `None`.
    pub fn buffer(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.int(-1),
            Some(bytes) => {
                self.int(i32::try_from(bytes.len()).expect("a packet is far below 2 GiB"));
                self.out.put_slice(bytes);
            }
        }
    }

    /// Writes a string.
    pub fn str(&mut self, value: &str) {
        self.buffer(Some(value.as_bytes()));
    }

    /// Writes the number of items that follow.
    pub fn count(&mut self, count: usize) {
        self.int(i32::try_from(count).expect("a packet holds far fewer items"));
    }

    /// Writes an access control list.
    pub fn acl(&mut self, acl: &[AclEntry]) {
        self.count(acl.len());
        for entry in acl {
            self.int(entry.perms);
            self.str(&entry.identity.scheme);
            self.str(&entry.identity.id);
        }
    }

    /// Writes a Stat.
    pub fn stat(&mut self, stat: &Stat) {
        self.long(stat.czxid.0);
        self.long(stat.mzxid.0);
        self.long(stat.ctime);
        self.long(stat.mtime);
        self.int(stat.version);
        self.int(stat.cversion);
        self.int(stat.aversion);
        self.long(stat.ephemeral_owner);
        self.int(stat.data_length);
        self.int(stat.num_children);
        self.long(stat.pzxid.0);
    }

    /// The size so far, including the length prefix.
    pub(crate) fn len(&self) -> usize {
        self.out.len()
    }

    /// Returns the packet with its length prefix.
    pub fn finish(mut self) -> Bytes {
        let length = i32::try_from(self.out.len() - 4).expect("a packet is far below 2 GiB");
        self.out[..4].copy_from_slice(&length.to_be_bytes());
        self.out.freeze()
    }
}
