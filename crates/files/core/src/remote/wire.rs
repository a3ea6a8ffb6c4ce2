//! The messages between a node without a master and a voter. Only builds that support workers can decode
//! them.

use std::time::Duration;

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};
use quorate_namespace::{Answer, ChunkId, Command, Done, Extent, Query};

use crate::error::Error;
use crate::health::{
    Census, CodingCensus, Health, Liveness, Obstacle, Replicas, ServerHealth, SpaceHealth,
};
use crate::heartbeat::{Heartbeat, Orders};
use crate::places::{Places, StripeMap};
use crate::removal::Removal;

/// A message for a voter's master.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ToVoter(pub(crate) Up);

/// A message from a voter's master.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FromVoter(pub(crate) Down);

impl FromVoter {
    /// Tells a worker that the file system is in use, so that it starts its data path.
    pub const START: Self = Self(Down::Start);
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Up {
    Heartbeat(Box<Heartbeat>),
    /// A question with its id. The same question may reach several voters, or one voter twice.
    Ask(u64, Question),
    Seal(ChunkId),
    /// Reports the end of a [`Down::Compact`], and whether it has moved anything.
    Compacted(bool),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Down {
    Start,
    Orders(Box<Orders>),
    Answer(u64, Result<Response, Error>),
    Compact {
        extents: Vec<Extent>,
        replication: u16,
    },
    /// Answers a heartbeat while no master serves, with the explanation for clients.
    Parked(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Question {
    Change(Versioned<Command>),
    Query(Box<Versioned<Query>>),
    Locate(Vec<ChunkId>),
    Health,
    Drain(NodeId, bool),
    Allocate { replication: u16, avoid: Vec<NodeId> },
    Sources(ChunkId),
    WouldLoseData(Removal),
}

type Refusal = Versioned<quorate_namespace::Error>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Changed(Result<Versioned<Done>, Refusal>),
    Answered(Result<Box<Versioned<Answer>>, Refusal>),
    Located(Vec<Replicas>),
    Health(Box<Health>),
    Draining(bool),
    Allocated(ChunkId, Vec<NodeId>),
    Sources(Vec<NodeId>),
    WouldLoseData(bool),
    /// This variant and the next two extend `Sources`, `Located` and `Health` with the data that level 15
    /// adds.
    Stripe(StripeMap),
    LocatedWithStripes(Vec<(Replicas, Option<StripeMap>)>),
    HealthWithSpace(Box<Health>, Box<SpaceHealth>),
}

impl Response {
    pub(crate) fn places(places: Places) -> Self {
        match places {
            Places::Replicas(nodes) => Self::Sources(nodes),
            Places::Stripe(map) => Self::Stripe(map),
        }
    }

    pub(crate) fn located(all: Vec<Replicas>) -> Self {
        if all.iter().all(|it| it.stripe.is_none()) {
            return Self::Located(all);
        }
        let split = |mut replicas: Replicas| {
            let stripe = replicas.stripe.take();
            (replicas, stripe)
        };
        Self::LocatedWithStripes(all.into_iter().map(split).collect())
    }

    pub(crate) fn health(mut health: Health) -> Self {
        match health.space.take() {
            Some(space) => Self::HealthWithSpace(Box::new(health), Box::new(space)),
            None => Self::Health(Box::new(health)),
        }
    }

    /// The inverse of [`Self::located`] and [`Self::health`].
    pub(crate) fn joined(self) -> Self {
        match self {
            Self::LocatedWithStripes(all) => Self::Located(
                all.into_iter().map(|(it, stripe)| Replicas { stripe, ..it }).collect(),
            ),
            Self::HealthWithSpace(health, space) => {
                Self::Health(Box::new(Health { space: Some(*space), ..*health }))
            }
            other => other,
        }
    }

    pub(crate) fn changed(outcome: quorate_namespace::Outcome) -> Self {
        Self::Changed(outcome.map(Versioned).map_err(Versioned))
    }

    pub(crate) fn answered(answer: Result<Answer, quorate_namespace::Error>) -> Self {
        Self::Answered(answer.map(Versioned).map(Box::new).map_err(Versioned))
    }
}

/// A value of the namespace, in the namespace's own encoding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Versioned<T>(pub(crate) T);

macro_rules! versioned {
    ($($type:ty),+) => {$(
        impl WireFormat for Versioned<$type> {
            fn encode(&self, out: &mut WireWriter) {
                out.raw(&self.0.to_versioned());
            }

            fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                <$type>::read_versioned(input).map(Self)
            }
        }
    )+};
}
versioned!(Command, Query, Done, Answer, quorate_namespace::Error);

wire_format!(struct ToVoter { 0 });
wire_format!(struct FromVoter { 0 });
wire_format!(enum Up { 1 => Heartbeat(heartbeat), 2 => Ask(id, question), 3 => Seal(chunk), 4 => Compacted(moved) });
wire_format!(enum Down {
    1 => Start, 2 => Orders(orders), 3 => Answer(id, result), 4 => Compact { extents, replication },
    5 => Parked(explanation),
});
wire_format!(enum Question {
    1 => Change(command), 2 => Query(query), 3 => Locate(chunks), 4 => Health, 5 => Drain(node, draining),
    6 => Allocate { replication, avoid }, 7 => Sources(chunk), 8 => WouldLoseData(removal),
});
wire_format!(enum Response {
    1 => Changed(outcome), 2 => Answered(answer), 3 => Located(replicas), 4 => Health(health),
    5 => Draining(is_known), 6 => Allocated(chunk, chain), 7 => Sources(nodes), 8 => WouldLoseData(loses),
    9 => Stripe(map), 10 => LocatedWithStripes(all), 11 => HealthWithSpace(health, space),
});
wire_format!(enum Error {
    1 => Unknown, 2 => NoLeader, 3 => Busy, 4 => Shortage, 5 => TooLarge, 6 => TooFewServers { needed, found },
    7 => NoSpace, 8 => Interrupted, 9 => Unreadable(chunk), 10 => FreeingSpace,
});
wire_format!(enum Liveness { 1 => Live, 2 => Stale, 3 => Dead });
wire_format!(struct Census { chunks, bytes, under_replicated, missing, misplaced, damaged, surplus, repair_bytes });
wire_format!(struct CodingCensus { stripes, backlog, backlog_bytes, growing, savings_bytes, tiny_bytes, movable });
wire_format!(enum Obstacle { 1 => NewLayout(left_ms), 2 => Voter, 3 => Servers, 4 => Full });
wire_format!(struct SpaceHealth {
    coding, layout, layout_without_racks, census, obstacle, coding_left_ms, rebalance_bytes, rebalance_left_ms,
    unerased_ms, overdue, absent
});
wire_format!(struct ServerHealth { node, rack, liveness, draining, chunks, copying, disks });

impl WireFormat for Replicas {
    fn encode(&self, out: &mut WireWriter) {
        let Self { wanted, length, intact, damaged, unreachable, stripe: _ } = self;
        out.u32(*wanted as u32);
        out.u32(*length);
        [intact, damaged, unreachable].into_iter().for_each(|nodes| out.put(nodes));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let wanted = input.u32()? as usize;
        let length = input.u32()?;
        Ok(Self {
            wanted,
            length,
            intact: input.get()?,
            damaged: input.get()?,
            unreachable: input.get()?,
            stripe: None,
        })
    }
}

impl WireFormat for Health {
    fn encode(&self, out: &mut WireWriter) {
        let Self { loading, census, repaired_bytes, repair_estimate, servers, space: _ } = self;
        out.bool(*loading);
        out.put(census);
        out.u64(*repaired_bytes);
        out.put(&repair_estimate.map(|left| left.as_millis() as u64));
        out.put(servers);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            loading: input.bool()?,
            census: input.get()?,
            repaired_bytes: input.u64()?,
            repair_estimate: input.get::<Option<u64>>()?.map(Duration::from_millis),
            servers: input.get()?,
            space: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::hex;
    use quorate_namespace::{Caller, QueryKind};

    use super::*;

    #[test]
    fn messages_keep_their_encoding() {
        let query =
            Query { caller: Caller::superuser("u"), path: "/".into(), ask: QueryKind::Status };
        for (message, expected) in [
            (
                Up::Ask(9, Question::Query(Box::new(Versioned(query)))),
                "02000000000000000902010000000701750001012f01",
            ),
            (Up::Seal(ChunkId(7)), "030000000000000007"),
        ] {
            assert_eq!(hex(&message.to_bytes()), expected);
            assert_eq!(Up::from_bytes(&message.to_bytes()), Ok(message));
        }
        for (result, expected) in [
            (Ok(Response::changed(Ok(Done::Bool(true)))), "03000000000000000901010101000000020101"),
            (Err(Error::NoLeader), "0300000000000000090002"),
        ] {
            let message = Down::Answer(9, result);
            assert_eq!(hex(&message.to_bytes()), expected);
            assert_eq!(Down::from_bytes(&message.to_bytes()), Ok(message));
        }
    }
}
