//! The settings that format 2 of the registry adds to a guest.

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};

use crate::Leb128;

/// The SHA-256 of a module or an image.
pub type Hash = [u8; 32];

/// The settings of a supervised guest, whose files outlive its program.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// The behaviour of the guest's kernel.
    pub abi: Abi,
    /// When the replicas sync their log.
    pub durability: Durability,
    /// When the program starts again.
    pub restart: Restart,
    /// The hash and the size of the image from which the guest starts.
    pub image: Option<(Hash, u64)>,
    /// The name of the certificate with which edges terminate TLS.
    pub tls: Option<String>,
    /// Whether each connection begins with a PROXY header that gives the client's address.
    pub proxy_protocol: bool,
}

wire_format!(Leb128: struct Options { abi, durability, restart, image, tls, proxy_protocol });

/// A version of everything that a guest can observe. A guest keeps its version for life, so that its
/// replicas and recordings agree across builds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Abi {
    /// The first version.
    #[default]
    V1,
    /// Adds `/tmp`, symbolic links, WASI's rules for paths, a clock that advances during a
    /// computation, a `memory.grow` that can fail, and capture in a blocking write.
    V2,
}

wire_format!(Leb128: enum Abi { 1 => V1, 2 => V2 });

/// In a saved kernel, version 1 has no marker, and the next byte is 0.
impl WireFormat for Abi {
    fn encode(&self, out: &mut WireWriter) {
        if *self == Self::V2 {
            out.u8(2);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(if input.skip_if(2) { Self::V2 } else { Self::V1 })
    }
}

/// How much a guest loses if both replicas fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// Nothing that a client has seen.
    Always,
    /// About its last second.
    Everysec,
    /// Everything.
    #[default]
    Memory,
}

wire_format!(Leb128: enum Durability { 1 => Always, 2 => Everysec, 3 => Memory });

impl Durability {
    /// The value of `--durability`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Everysec => "everysec",
            Self::Memory => "memory",
        }
    }
}

/// When a program that has ended starts again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Restart {
    /// Never.
    #[default]
    No,
    /// Unless it exited with code 0.
    OnFailure,
    /// After every end.
    Always,
}

wire_format!(Leb128: enum Restart { 1 => No, 2 => OnFailure, 3 => Always });
