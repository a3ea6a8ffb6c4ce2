//! Node-side support for fault-tolerant guests. The guests themselves run in `quorate-guest` (see
//! `guest/`).
//!
//! | file | what it does |
//! | --- | --- |
//! | `record` | a guest's settings, and the view that names its primary and backup |
//! | `options`, `supervision` | durability, restarts and upgrades |
//! | `image` | the files or the state that a guest starts from |
//! | `registry` | the replicated state machine, which arbitrates between replicas |
//! | `registrar` | the service in front of the registry |
//! | `hosts`, `draining` | the nodes that host each guest; moves off nodes that are leaving |
//! | `remote` | the protocol between voters and workers |
//! | `control` | messages between a node and a guest's processes |
//! | `role` | the role that a replica reports |
//! | `codec` | the encoding of all these, and of the replicas' protocol |
//!
//! Out of scope: replication (see `guest/replication`).

mod codec;
mod control;
mod draining;
mod hosts;
mod image;
mod options;
mod record;
mod registrar;
mod registry;
mod remote;
mod role;
mod supervision;

pub use codec::Leb128;
pub use control::{
    CONTROL_BYTES_MAX, CONTROL_VERSION, Greeting, Order, Peer, ReplicaStats, Report,
};
pub use hosts::{Guests, Hosted, NodeInfo};
pub use image::{Content, Export, FILES_BYTES_MAX, Tree, TreeEntry};
pub use options::{Abi, Durability, Hash, Options, Restart};
pub use record::{EXITED_WELL, MODULE_BYTES_MAX, Record, Spec, check_name};
pub use registrar::{Notice, Registrar, Request};
pub use registry::{Action, Command, Registry, Rejection};
pub use remote::{Excerpt, Follower};
pub use role::ReplicaRole;
pub use supervision::{Condition, Control, NOT_LISTENING, Observation, Phase, Supervision};
