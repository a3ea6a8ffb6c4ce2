//! Where the bytes of a chunk are, as a master tells a reader.

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};
use quorate_namespace::{Extent, Stripe};

use crate::config::CHUNK_BYTES_MAX;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Places {
    /// The servers from which to fetch the chunk, in order of preference.
    Replicas(Vec<NodeId>),
    Stripe(StripeMap),
}

/// A stripe, and the best server for each of its fragments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StripeMap {
    /// The stripe.
    pub stripe: Stripe,
    /// One element for each fragment, which is `None` if no server has reported it.
    pub holders: Vec<Option<Holder>>,
}

/// A server that has reported a fragment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The server.
    pub node: NodeId,
    /// Whether the server is live, and has intact bytes. Other servers are a reader's last resort.
    pub is_ready: bool,
}

impl StripeMap {
    /// The whole fragment that a server holds.
    pub fn fragment_on(&self, node: NodeId) -> Option<Extent> {
        let index = self.holders.iter().position(|it| it.is_some_and(|it| it.node == node))?;
        let length = self.stripe.fragment_bytes();
        Some(Extent { chunk: self.stripe.fragment(index), offset: 0, length })
    }

    /// The live servers that hold the data fragments.
    pub fn data_hosts(&self) -> impl Iterator<Item = NodeId> {
        let holders = self.holders[..self.stripe.layout.data.into()].iter().flatten();
        holders.filter(|it| it.is_ready).map(|it| it.node)
    }

    /// Finds the start of a range of the chunk or of a fragment. Returns the position of the fragment, and the part
    /// of the range that lies in it.
    pub(crate) fn find(&self, range: Extent) -> Option<(usize, Extent)> {
        let stripe = &self.stripe;
        let fragment_bytes = stripe.fragment_bytes();
        let (index, offset) = match stripe.index_of(range.chunk) {
            Some(index) if range.offset < fragment_bytes => (index, range.offset),
            None if range.chunk == stripe.chunk && range.offset < stripe.length => {
                ((range.offset / fragment_bytes) as usize, range.offset % fragment_bytes)
            }
            _ => return None,
        };
        let length = range.length.min(fragment_bytes - offset);
        Some((index, Extent { chunk: stripe.fragment(index), offset, length }))
    }
}

wire_format!(struct Holder { node, is_ready });

impl WireFormat for StripeMap {
    fn encode(&self, out: &mut WireWriter) {
        out.put(&self.stripe);
        out.put(&self.holders);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let map = Self { stripe: input.get()?, holders: input.get()? };
        let Stripe { layout, length, first, .. } = map.stripe;
        let is_valid = layout.is_valid()
            && map.holders.len() == layout.width()
            && (1..=CHUNK_BYTES_MAX).contains(&length)
            && first.0.checked_add(layout.width() as u64).is_some();
        is_valid.then_some(map).ok_or(Malformed("an impossible stripe"))
    }
}
