//! Primary/backup replication of a deterministic guest, after VM-FT (Scales, Nelson and Venkitachalam, 2010).
//!
//! ```text
//!   client ──TCP── edge ──input──▶ primary ──log──▶ backup
//!                   ▲ ▲──output──── gate ◀───ack───── │
//!                   └─────── small output, relayed ───┘
//! ```
//!
//! 1. The log has one entry for each turn of the guest. The entries up to a turn determine its output.
//! 2. Output reaches an edge only after the backup holds those entries (the Output Rule). Either it
//!    waits in the gate for an acknowledgement, or it is sent after the entry and the backup relays
//!    it.
//! 3. A replica goes live alone only when the registry's view says so. A backup first executes its whole log.
//! 4. A new backup joins the view only when it holds the entries for all output that was released
//!    without its acknowledgement.
//! 5. Both ends keep a stream's bytes until the other end has confirmed them. In each epoch they
//!    resume from a byte offset.
//! 6. With the durability `always`, output also waits until every replica in the view has synced
//!    those entries. A backup joins the view only when its checkpoint is synced.
//! 7. Only a node in the view recovers the guest from its disk, and it wins a new epoch first.
//!
//! Rules 2 to 5 are asserted in release builds too, before output is released, a role changes or
//! bytes are confirmed. No message from an edge can fail an assertion.
//!
//! Safety does not depend on clocks. Timeouts only decide when a replica asks for a new view.
//!
//! | file | what it does |
//! | --- | --- |
//! | `replica` | the roles, and changes between them |
//! | `primary/` | recorder, edges' sessions, output gate, flow control, new backups |
//! | `backup` | log buffer, replayer, divergence detection |
//! | `journal`, `spare` | the log and checkpoints on disk; the decision to recover from them |
//! | `streams` | the replicated state of connections |
//! | `edge/` | carries clients' connections to the current primary |
//! | `message`, `links`, `retained` | the wire format, failure detection, unconfirmed bytes |
//! | `context` | the state that all roles of a replica share |

mod backup;
mod context;
mod edge;
mod journal;
mod links;
mod message;
mod primary;
mod replica;
mod retained;
mod spare;
mod streams;

pub use context::{Effect, Poll};
pub use edge::{Edge, EdgeEffect};
pub use journal::{Batch, Checkpoint, Stored, Write};
pub use links::{LinkEvent, LinkId, TICK};
pub use message::{EdgeId, Message, Socket};
pub use quorate_views::Epoch;
pub use replica::Replica;
pub use streams::CONNECTIONS_MAX;
