//! A table that version 2 of the kernel adds to the saved state.

use std::collections::BTreeMap;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

const MARKER: u8 = 2;

/// An empty table takes no bytes, so version 1 keeps its encoding. A small count must follow it,
/// whose first byte cannot be mistaken for the marker.
pub(crate) struct Added<T>(pub(crate) BTreeMap<u64, T>);

impl<T> Default for Added<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: WireFormat> WireFormat for Added<T> {
    fn encode(&self, out: &mut WireWriter) {
        if !self.0.is_empty() {
            out.u8(MARKER);
            out.put(&self.0);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        if input.skip_if(MARKER) { input.get().map(Self) } else { Ok(Self::default()) }
    }
}
