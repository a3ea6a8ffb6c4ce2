//! The value of a key: a string, or one of the collections.

use quorate_contracts::{Malformed, WireReader, WireWriter};

use crate::heap::Heap;
use crate::parts::{Frame, Parts};
use crate::types::{Hash, List, Set, SortedSet, Stream};
use crate::undo::Undoable;

/// Any value type other than a string.
pub(crate) trait Collection: Clone + Default + Heap + Parts + Undoable {
    /// The name that OBJECT ENCODING returns.
    fn encoding(&self) -> &'static str;

    /// Estimates the heap usage in bytes, in constant time. The result must depend on the contents,
    /// not on allocated capacity.
    fn memory(&self) -> usize;

    /// Whether the collection's key must be deleted. This is true for every empty collection except
    /// a stream.
    fn is_exhausted(&self) -> bool;
}

/// A collection as a variant of [`Value`].
pub(crate) trait Variant: Collection + Into<Value> {
    fn of(value: ValueRef<'_>) -> Option<&Self>;
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
}

pub(crate) const STRING_TAG: u8 = 0;

/// Defines [`Value`] and [`ValueRef`]. Each collection is listed with its Rust type, its snapshot
/// tag and the name that TYPE reports.
macro_rules! values {
    ($($kind:ident = $tag:literal, $name:literal;)*) => {
        #[derive(Clone)]
        pub(crate) enum Value {
            String(Vec<u8>),
            $($kind(Box<$kind>),)*
        }

        /// A borrowed value. Short strings are not stored as a [`Value`], so readers get this instead.
        #[derive(Clone, Copy)]
        pub(crate) enum ValueRef<'a> {
            String(&'a [u8]),
            $($kind(&'a $kind),)*
        }

        impl Value {
            pub(crate) fn borrowed(&self) -> ValueRef<'_> {
                match self {
                    Self::String(bytes) => ValueRef::String(bytes),
                    $(Self::$kind(value) => ValueRef::$kind(value),)*
                }
            }

            pub(crate) fn encoding(&self) -> &'static str {
                match self {
                    Self::String(_) => "raw",
                    $(Self::$kind(value) => Collection::encoding(&**value),)*
                }
            }

            pub(crate) fn memory(&self) -> usize {
                match self {
                    Self::String(bytes) => bytes.len(),
                    $(Self::$kind(value) => Collection::memory(&**value),)*
                }
            }

            pub(crate) fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
                match input.u8()? {
                    STRING_TAG => Ok(Self::String(input.bytes()?.to_vec())),
                    $($tag => Ok($kind::decode_head(input)?.into()),)*
                    _ => Err(Malformed("unknown type of value")),
                }
            }

            pub(crate) fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
                match self {
                    Self::String(_) => Err(Malformed("a string has parts")),
                    $(Self::$kind(value) => value.decode_part(input),)*
                }
            }
        }

        /// See [`Heap`].
        impl Value {
            pub(crate) fn shed(&mut self) -> bool {
                match self {
                    Self::String(_) => false,
                    $(Self::$kind(value) => value.shed(),)*
                }
            }

            pub(crate) fn relocate(&mut self, part: usize) -> bool {
                match self {
                    Self::String(_) => false,
                    $(Self::$kind(value) => value.relocate(part),)*
                }
            }
        }

        /// See [`Undoable`]. The changes to a string are recorded by its database.
        impl Value {
            pub(crate) fn can_record(&self) -> bool {
                match self {
                    Self::String(_) => true,
                    $(Self::$kind(value) => value.can_record(),)*
                }
            }

            pub(crate) fn record(&mut self) {
                self.undoable().into_iter().for_each(Undoable::record);
            }

            pub(crate) fn keep_changes(&mut self) {
                self.undoable().into_iter().for_each(Undoable::keep_changes);
            }

            pub(crate) fn undo(&mut self) {
                self.undoable().into_iter().for_each(Undoable::undo);
            }

            fn undoable(&mut self) -> Option<&mut dyn Undoable> {
                match self {
                    Self::String(_) => None,
                    $(Self::$kind(value) => Some(&mut **value),)*
                }
            }
        }

        impl ValueRef<'_> {
            pub(crate) fn journal_bytes(self) -> usize {
                match self {
                    Self::String(_) => 0,
                    $(Self::$kind(value) => value.journal_bytes(),)*
                }
            }

            pub(crate) fn type_name(self) -> &'static str {
                match self {
                    Self::String(_) => "string",
                    $(Self::$kind(_) => $name,)*
                }
            }

            pub(crate) fn is_exhausted(self) -> bool {
                match self {
                    Self::String(_) => false,
                    $(Self::$kind(value) => value.is_exhausted(),)*
                }
            }

            /// The byte that begins the head.
            pub(crate) fn tag(self) -> u8 {
                match self {
                    Self::String(_) => STRING_TAG,
                    $(Self::$kind(_) => $tag,)*
                }
            }

            /// A string is encoded entirely in the head and has no parts.
            pub(crate) fn encode_head(self, out: &mut WireWriter) {
                match self {
                    Self::String(bytes) => { out.u8(STRING_TAG); out.bytes(bytes) }
                    $(Self::$kind(value) => { out.u8($tag); value.encode_head(out) })*
                }
            }

            pub(crate) fn encode_parts(self, cursor: usize, frame: &mut Frame) -> Option<usize> {
                match self {
                    Self::String(_) => None,
                    $(Self::$kind(value) => value.encode_parts(cursor, frame),)*
                }
            }
        }

        $(impl From<$kind> for Value {
            fn from(value: $kind) -> Self {
                Self::$kind(Box::new(value))
            }
        }

        impl Variant for $kind {
            fn of(value: ValueRef<'_>) -> Option<&Self> {
                if let ValueRef::$kind(value) = value { Some(value) } else { None }
            }

            fn of_mut(value: &mut Value) -> Option<&mut Self> {
                if let Value::$kind(value) = value { Some(value) } else { None }
            }
        })*
    };
}

values! {
    List = 1, "list";
    Set = 2, "set";
    Hash = 3, "hash";
    SortedSet = 4, "zset";
    Stream = 5, "stream";
}

impl<'a> ValueRef<'a> {
    pub(crate) fn as_string(self) -> Option<&'a [u8]> {
        if let Self::String(bytes) = self { Some(bytes) } else { None }
    }

    /// Whether blocking commands can wait for a value of this type.
    pub(crate) fn can_be_awaited(self) -> bool {
        !matches!(self, Self::String(_) | Self::Set(_) | Self::Hash(_))
    }
}
