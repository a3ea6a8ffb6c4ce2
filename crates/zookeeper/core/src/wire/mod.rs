//! The ZooKeeper client protocol, version 0.
//!
//! A packet is an i32 length followed by that many bytes. A request begins with an xid and an
//! opcode. A reply begins with an xid, a zxid and an error code. Records use the "jute" encoding,
//! in which numbers are big-endian. Strings and buffers have an i32 length prefix, where -1 means
//! null.

pub mod framing;
mod jute;
mod reply;
mod request;

pub use jute::{BadPacket, JuteReader, JuteWriter};
pub(crate) use reply::sized_packet;
pub use reply::{ConnectResponse, ReplyHeader, multi_reply, notification, packet};
pub(crate) use reply::{multi_end, multi_error, multi_header, single_reply};
pub(crate) use request::create_flags;
pub use request::{
    ConnectRequest, MultiOp, Reconfig, Request, RequestHeader, SetWatches, opcode, xid,
};
