//! Newtypes for ids. Each type has a short display format that is used throughout the project.
//! In JSON and TOML, an id is a plain number.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id!(
    /// Identifies a server in the cluster. Ids start at 1. A removed server's id can be reused by another machine,
    /// which has a different [`Incarnation`].
    NodeId, "n"
);
id!(
    /// Identifies a Raft group. All groups on a node share the node's write-ahead log and
    /// connections.
    GroupId, "g"
);
id!(
    /// Identifies a cluster. The id is generated when the cluster's first data directory is
    /// created.
    ClusterId, "cluster-"
);
id!(
    /// Identifies a data directory. The id is generated when the directory is created. If a node
    /// rejoins with a different incarnation, it has lost its log and must not be treated as the
    /// same member.
    Incarnation, "life-"
);
id!(
    /// Identifies a server's proposal, so that the outcome can be routed to the waiting client. The
    /// upper 32 bits are randomized at startup, so that entries proposed before a restart are not
    /// mistaken for current requests.
    RequestId, "r"
);

impl Incarnation {
    /// The incarnation of a group's founding members.
    pub const FOUNDER: Self = Self(0);
}

impl GroupId {
    /// The system group, which stores the cluster's membership.
    pub const SYSTEM: Self = Self(0);
    /// The coordination service (ZooKeeper).
    pub const COORDINATION: Self = Self(1);
    /// The key/value service (etcd).
    pub const KEY_VALUE: Self = Self(2);

    /// Whether this group is created with the cluster and takes its initial members from the
    /// configuration. Other groups can be created later, and their initial members are listed in a
    /// log entry of the system group.
    pub fn begins_with_cluster(self) -> bool {
        self <= Self::KEY_VALUE
    }

    /// Whether bulk work yields to this group's writes. The writes of the files and jobs groups do not count,
    /// because they are part of bulk work, which would otherwise throttle itself.
    pub fn has_urgent_writes(self) -> bool {
        matches!(self, Self::COORDINATION | Self::KEY_VALUE)
    }
}

impl RequestId {
    /// The first id of a service. `random` must differ with each start, so that no id is reused.
    pub fn first(random: u64) -> Self {
        Self(random & !0xffff_ffff)
    }

    /// The id after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}
