//! The outputs of an edge.

use bytes::Bytes;
use quorate_contracts::NodeId;

use crate::links::LinkId;
use crate::message::{Message, Socket};

/// An action that the driver must perform for an edge.
#[derive(Debug)]
pub enum EdgeEffect {
    /// Send a message.
    Send(LinkId, Message),
    /// Close a link.
    Close(LinkId),
    /// Try to open a link to the replica on a node.
    Dial(NodeId),
    /// Try to connect to the upstream server.
    DialUpstream,
    /// Write to a socket, and report the progress with `Edge::written`.
    Write(Socket, Bytes),
    /// Resume reading from a socket, because its `Edge::room` is no longer zero.
    Read(Socket),
    /// Close a socket's sending side. Everything has been written.
    Finish(Socket),
    /// Close a socket. Everything has been written.
    Release(Socket),
    /// Reset a socket.
    Abort(Socket),
    /// Show the guest's standard output and error.
    Print(Bytes),
}
