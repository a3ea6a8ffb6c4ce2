//! The compact encoding of the guests' records and messages.

use quorate_contracts::{
    Encoding, Incarnation, Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format,
};
use quorate_views::{Epoch, Member, View};

/// The encoding in which 64-bit numbers and counts are LEB128. The lengths of texts and byte
/// strings take four bytes. Views and their members keep their default encoding.
#[derive(Debug)]
pub enum Leb128 {}

impl Encoding for Leb128 {
    #[inline]
    fn write_number(mut number: u64, out: &mut WireWriter) {
        while number >= 0x80 {
            out.u8(number as u8 | 0x80);
            number >>= 7;
        }
        out.u8(number as u8);
    }

    #[inline]
    fn read_number(input: &mut WireReader<'_>) -> Result<u64, Malformed> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = input.u8()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Malformed("a number is too long"))
    }

    #[inline]
    fn write_count(count: usize, out: &mut WireWriter) {
        Self::write_number(count as u64, out);
    }

    #[inline]
    fn read_count(input: &mut WireReader<'_>) -> Result<usize, Malformed> {
        Self::read_number(input).map(|count| count as usize)
    }
}

wire_format!(Leb128: struct NodeId { 0 });
wire_format!(Leb128: struct Incarnation { 0 });
wire_format!(Leb128: struct Epoch { 0 });

macro_rules! as_fixed {
    ($($type:ty),*) => {$(
        impl WireFormat<Leb128> for $type {
            fn encode(&self, out: &mut WireWriter) {
                out.put(self);
            }

            fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                input.get()
            }
        }
    )*};
}
as_fixed!(u16, Member, View);
