//! A cache of decoded header blocks. Peers send the same short blocks repeatedly, and a block
//! decodes to the same fields as long as the dynamic table is unchanged.

use std::sync::Arc;

use crate::http2::fields::Fields;
use crate::http2::recent::Recent;

/// The number of blocks to cache. This is enough for the few methods that a client calls, or for a
/// server's headers and trailers.
const BLOCKS_MAX: usize = 4;
/// The maximum compressed size of a cached block. Longer blocks are not cached, because they are
/// unlikely to repeat.
const PACKED_BYTES_MAX: usize = 30;
/// The maximum decoded size of a cached block.
const FIELDS_BYTES_MAX: usize = 1 << 10;

/// A block's role, which determines its validation rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Request,
    Response,
    Trailers,
}

/// Blocks that have been decoded and validated.
#[derive(Default)]
pub(crate) struct BlockCache {
    blocks: Recent<DecodedBlock, BLOCKS_MAX>,
    /// The value of the dynamic table's change counter when these blocks were cached.
    changes: u64,
}

struct DecodedBlock {
    role: Role,
    length: u8,
    packed: [u8; PACKED_BYTES_MAX],
    fields: Arc<Fields>,
}

impl BlockCache {
    /// Looks up a block's fields in the cache. An entry is used only if it was validated for the
    /// same role and the dynamic table has not changed since.
    pub(crate) fn find(&self, role: Role, packed: &[u8], changes: u64) -> Option<Arc<Fields>> {
        if self.changes != changes {
            return None;
        }
        let same = |known: &&DecodedBlock| {
            known.role == role && known.packed[..known.length.into()] == *packed
        };
        self.blocks.iter().find(same).map(|known| known.fields.clone())
    }

    /// Caches a validated block. Do not call this for a block that changed the dynamic table.
    pub(crate) fn remember(
        &mut self,
        role: Role,
        block: &[u8],
        fields: &Arc<Fields>,
        changes: u64,
    ) {
        if block.len() > PACKED_BYTES_MAX || fields.cost() > FIELDS_BYTES_MAX {
            return;
        }
        if std::mem::replace(&mut self.changes, changes) != changes {
            self.blocks.clear();
        }
        let mut packed = [0; PACKED_BYTES_MAX];
        packed[..block.len()].copy_from_slice(block);
        self.blocks.push(DecodedBlock {
            role,
            length: block.len() as u8,
            packed,
            fields: fields.clone(),
        });
    }
}
