//! The encoding of a captured kernel. It appends to the caller's buffer, so that large files are copied only once.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{Malformed, WireReader};
use quorate_machine::Origin;

/// A part of a guest's captured state.
pub trait Saved: Sized {
    /// Appends the value.
    fn save(&self, out: &mut Vec<u8>);
    /// Reads a value that [`save`](Self::save) wrote.
    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed>;
}

/// Saves the listed fields of a struct in order. Fields after `;` are empty during a pause.
macro_rules! saved_fields {
    ($name:ident { $($field:ident),* $(; $($empty:ident),*)? }) => {
        impl $crate::saved::Saved for $name {
            fn save(&self, out: &mut Vec<u8>) {
                $($crate::saved::Saved::save(&self.$field, out);)*
            }

            fn load(input: &mut quorate_contracts::WireReader<'_>) -> Result<Self, quorate_contracts::Malformed> {
                Ok(Self {
                    $($field: $crate::saved::Saved::load(input)?,)*
                    $($($empty: Default::default(),)*)?
                })
            }
        }
    };
}
pub(crate) use saved_fields;

saved_fields!(Origin { seed, unix_ns });

impl Saved for u64 {
    fn save(&self, out: &mut Vec<u8>) {
        out.extend(self.to_be_bytes());
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.u64()
    }
}

impl Saved for bool {
    fn save(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.bool()
    }
}

impl<const N: usize> Saved for [u8; N] {
    fn save(&self, out: &mut Vec<u8>) {
        out.extend(self);
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.array()
    }
}

fn save_length(length: usize, out: &mut Vec<u8>) {
    out.extend((length as u32).to_be_bytes());
}

impl Saved for Vec<u8> {
    fn save(&self, out: &mut Vec<u8>) {
        save_length(self.len(), out);
        out.extend(self);
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.bytes().map(Self::from)
    }
}

impl Saved for VecDeque<u8> {
    fn save(&self, out: &mut Vec<u8>) {
        save_length(self.len(), out);
        out.extend(self.as_slices().0);
        out.extend(self.as_slices().1);
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Vec::<u8>::load(input).map(Self::from)
    }
}

impl Saved for String {
    fn save(&self, out: &mut Vec<u8>) {
        self.as_bytes().to_vec().save(out);
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.str().map(Self::from)
    }
}

impl<T: Saved> Saved for Option<T> {
    fn save(&self, out: &mut Vec<u8>) {
        self.is_some().save(out);
        self.iter().for_each(|value| value.save(out));
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.bool()?.then(|| T::load(input)).transpose()
    }
}

impl<T: Saved> Saved for Vec<T> {
    fn save(&self, out: &mut Vec<u8>) {
        save_length(self.len(), out);
        self.iter().for_each(|item| item.save(out));
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        (0..input.count(1)?).map(|_| T::load(input)).collect()
    }
}

impl<K: Saved + Ord, V: Saved> Saved for BTreeMap<K, V> {
    fn save(&self, out: &mut Vec<u8>) {
        save_length(self.len(), out);
        for (key, value) in self {
            key.save(out);
            value.save(out);
        }
    }

    fn load(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        (0..input.count(2)?).map(|_| Ok((K::load(input)?, V::load(input)?))).collect()
    }
}
