//! HPACK header compression (RFC 7541). A field that both ends already know is sent as a table
//! index. All other fields are sent as literals.
//!
//! | file | what it is |
//! | --- | --- |
//! | `table` | the static and dynamic tables |
//! | `huffman` | the Huffman code for strings |
//! | `decoder`, `encoder` | conversion between blocks and fields |
//!
//! This module does not interpret fields. The encoder never uses Huffman coding, because repeated fields are indexed
//! anyway.

mod decoder;
mod encoder;
mod huffman;
mod table;

pub(crate) use decoder::Decoder;
pub(crate) use encoder::Encoder;
use thiserror::Error;

/// The default size of the dynamic table (RFC 9113, section 6.5.2).
pub(crate) const TABLE_BYTES: usize = 4096;

/// A header block could not be decoded. This is fatal to the connection, because the two ends'
/// dynamic tables are then out of sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum HpackError {
    #[error("a block of headers ends within a field")]
    Cut,
    #[error("a number in a block of headers is too large")]
    Number,
    #[error("a header index is out of range")]
    Index,
    #[error("a string has an invalid Huffman encoding")]
    Huffman,
    #[error("a dynamic table size update is invalid")]
    TableSize,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::http2::Fields;
    use crate::http2::fields::{Field, FieldList};

    fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<(String, String)>, HpackError> {
        let mut fields = Fields::default();
        decoder.decode(block, &mut fields)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(fields.iter().map(|(name, value)| (text(name), text(value))).collect())
    }

    fn pairs(fields: &[(&str, &str)]) -> Vec<(String, String)> {
        fields.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
    }

    /// RFC 7541, C.4: three Huffman-coded requests on one connection.
    #[test]
    fn rfc_7541_request_examples_decode() {
        let mut decoder = Decoder::new();
        #[rustfmt::skip]
        let blocks: [&[u8]; 3] = [
            &[0x82, 0x86, 0x84, 0x41, 0x8c, 0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff],
            &[0x82, 0x86, 0x84, 0xbe, 0x58, 0x86, 0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf],
            &[0x82, 0x87, 0x85, 0xbf, 0x40, 0x88, 0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xa9, 0x7d, 0x7f, 0x89, 0x25, 0xa8, 0x49, 0xe9, 0x5b,
              0xb8, 0xe8, 0xb4, 0xbf],
        ];
        let first = [
            (":method", "GET"),
            (":scheme", "http"),
            (":path", "/"),
            (":authority", "www.example.com"),
        ];
        assert_eq!(decoded(&mut decoder, blocks[0]), Ok(pairs(&first)));
        let second = [&first[..], &[("cache-control", "no-cache")]].concat();
        assert_eq!(decoded(&mut decoder, blocks[1]), Ok(pairs(&second)));
        let third = [
            (":method", "GET"),
            (":scheme", "https"),
            (":path", "/index.html"),
            (":authority", "www.example.com"),
            ("custom-key", "custom-value"),
        ];
        assert_eq!(decoded(&mut decoder, blocks[2]), Ok(pairs(&third)));
    }

    /// A repeated field takes one byte, but a never-indexed field is always sent as a literal.
    #[test]
    fn repeated_fields_are_indexed_unless_marked_never_indexed() {
        let mut encoder = Encoder::new();
        let mut decoder = Decoder::new();
        let fields =
            [Field::new("content-type", b"application/grpc"), Field::once("token", b"secret")];
        let mut first = Vec::new();
        let mut second = Vec::new();
        encoder.encode((&fields).into(), &mut first);
        encoder.encode((&fields).into(), &mut second);
        let sent = pairs(&[("content-type", "application/grpc"), ("token", "secret")]);
        assert_eq!(decoded(&mut decoder, &first), Ok(sent.clone()));
        assert_eq!(decoded(&mut decoder, &second), Ok(sent));
        assert_eq!(second[0], 0x80 | 62);
        assert_eq!(second[1..], [&[0x10, 5][..], b"token", &[6], b"secret"].concat());
    }

    /// Section 4.2: a reduced table size is announced at the start of the next block.
    #[test]
    fn a_smaller_table_is_announced() {
        let mut encoder = Encoder::new();
        let mut decoder = Decoder::new();
        encoder.table_bytes_max(0);
        let mut block = Vec::new();
        encoder.encode((&[Field::new("a", b"b")]).into(), &mut block);
        assert_eq!(block[0], 0x20);
        assert_eq!(decoded(&mut decoder, &block), Ok(pairs(&[("a", "b")])));
        let mut again = Vec::new();
        encoder.encode((&[Field::new("a", b"b")]).into(), &mut again);
        assert_eq!(again, block[1..], "nothing was kept");
    }

    /// Section 4.2: after several changes, the smallest size and the final size are announced.
    #[test]
    fn a_table_that_shrinks_and_grows_announces_both_sizes() {
        for (sizes, announced) in [
            (&[0, 4096][..], &[0x20, 0x3f, 0xe1, 0x1f][..]),
            (&[20, 5, 65_536, 10], &[0x25, 0x2a]),
            (&[20, 10, 10], &[0x2a]),
            (&[65_536], &[]),
        ] {
            let mut encoder = Encoder::new();
            let mut block = Vec::new();
            sizes.iter().for_each(|size| encoder.table_bytes_max(*size));
            encoder.encode((&[Field::new(":status", b"200")]).into(), &mut block);
            assert_eq!(block, [announced, &[0x88]].concat(), "{sizes:?}");
            assert_eq!(decoded(&mut Decoder::new(), &block), Ok(pairs(&[(":status", "200")])));
        }
    }

    /// Sections 2.3.3, 5.1 and 6.3: invalid indexes, integers and table sizes are rejected.
    #[test]
    fn malformed_header_blocks_are_rejected() {
        for (block, error) in [
            (&[0x80][..], HpackError::Index),
            (&[0xbe], HpackError::Index),
            (&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f], HpackError::Number),
            (&[0x40, 5, b'a'], HpackError::Cut),
            (&[0x82, 0x20], HpackError::TableSize),
            (&[0x3f, 0xe2, 0x1f], HpackError::TableSize),
        ] {
            assert_eq!(decoded(&mut Decoder::new(), block), Err(error), "{block:x?}");
        }
    }

    /// Leaks the fields to get a static list.
    fn fixed(block: &[(String, String, bool)]) -> &'static [Field<'static>] {
        let field = |(name, value, keep): &(String, String, bool)| {
            let name = name.clone().leak();
            let value = value.clone().leak().as_bytes();
            if *keep { Field::new(name, value) } else { Field::once(name, value) }
        };
        block.iter().map(field).collect::<Vec<_>>().leak()
    }

    proptest! {
        /// Encoding and then decoding a block returns the original fields, even when fields or
        /// whole blocks are repeated.
        #[test]
        fn header_blocks_round_trip(
            blocks in prop::collection::vec(prop::collection::vec(("[a-c]{1,3}", "[ -~]{0,2}|[ -~]{200}", any::<bool>()), 0..6), 1..20),
            order in prop::collection::vec(any::<(prop::sample::Index, bool)>(), 1..60),
        ) {
            let mut encoder = Encoder::new();
            let mut decoder = Decoder::new();
            let fixed: Vec<_> = blocks.iter().map(|block| fixed(block)).collect();
            for (at, is_fixed) in order {
                let block = at.get(&blocks);
                let fields = *at.get(&fixed);
                let mut packed = Vec::new();
                encoder.encode(if is_fixed { FieldList::Fixed(fields) } else { fields.into() }, &mut packed);
                let sent: Vec<(String, String)> = block.iter().map(|(name, value, _)| (name.clone(), value.clone())).collect();
                prop_assert_eq!(decoded(&mut decoder, &packed), Ok(sent));
            }
        }

        /// The decoder terminates and uses a bounded amount of memory on any input.
        #[test]
        fn decoding_random_bytes_never_panics(block in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut fields = Fields::default();
            let _ = Decoder::new().decode(&block, &mut fields);
        }
    }
}
