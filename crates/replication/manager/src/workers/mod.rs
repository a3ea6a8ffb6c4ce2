//! Workers: nodes that hold no Raft state. A worker opens a link to each voter, registers in the
//! placement table, and receives the table's changes. Its services reach their groups through those links.
//!
//! ```text
//! worker ── Register: its row, the version of its table ──▶ voter ── proposes the row, if it is new
//!        ◀─ Update: the roster, the rows that it lacks ───          and admits the link once it is applied
//! ```
//!
//! | file | node | what it does |
//! | --- | --- | --- |
//! | here | all | the messages |
//! | `connection` | all | one end of a link |
//! | `uplinks` | worker | keeps a link to each voter, and follows the table |
//! | `admission` | voter | admits workers, and sends them the table's changes |
//! | `registering` | voter, learner | keeps the member's own row up to date |
//! | `switch` | all | finds out that the node's role has changed |

mod admission;
mod connection;
mod registering;
mod switch;
mod uplinks;

use quorate_contracts::{Incarnation, LogIndex, wire_format};
use quorate_roster::{RecordsUpdate, Registration, Roster, TableUpdate};

pub(crate) use admission::Admissions;
pub use connection::ConnectionId;
pub(crate) use connection::Connections;

/// A control message, which concerns the link itself and no service.
enum Control {
    /// The worker's first message.
    Register { registration: Box<Registration>, version: LogIndex },
    /// The voter's roster, and the changes of its table. The first one admits the link.
    Update { roster: Roster, table: Box<TableUpdate> },
    /// Why the voter does not admit the worker.
    Refused(String),
    /// A member's only message: may the node with this data directory become a worker?
    AskRelease(Incarnation),
    /// Permits the member to become a worker, on the basis of this roster. A refusal just closes the
    /// connection.
    Released(Roster),
    /// The changes of the records.
    Records(RecordsUpdate),
    /// A worker's answer to any first message: its roster. The other node may have been away while all members that
    /// it knows were replaced.
    Redirect(Roster),
}

wire_format!(enum Control {
    1 => Register { registration, version },
    2 => Update { roster, table },
    3 => Refused(reason),
    4 => AskRelease(directory),
    5 => Released(roster),
    6 => Records(update),
    7 => Redirect(roster),
});
