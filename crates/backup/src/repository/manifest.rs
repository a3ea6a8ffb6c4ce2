//! A manifest lists the pieces of one backup. A journal lists some of an unfinished one.

use quorate_contracts::{NodeId, wire_format};

use super::{PieceId, Stored};

/// The name of the part that stores the lists of ranges.
pub(super) const RANGES: &str = "ranges";
/// The part that names the pieces of those ranges, so that a prune need not read the lists.
pub(super) const CONTENTS: &str = "contents";
/// The empty part that marks a scheduled backup. It is a part rather than a new field, which lets builds
/// below level 15 list, verify and prune that backup.
pub const SCHEDULED: &str = "scheduled";

/// The description of one backup.
#[derive(Default, PartialEq, Debug)]
pub struct Manifest {
    /// A random number.
    pub id: u64,
    /// The id of the cluster.
    pub cluster: String,
    /// When the backup began, by the cluster's time.
    pub begun_ms: u64,
    /// The cluster's voters.
    pub voters: Vec<NodeId>,
    /// The bytes that the backup has added to the repository.
    pub added: u64,
    /// The data that the cluster could not provide.
    pub omitted: Vec<String>,
    /// The services' data, and the [beginning](Part::is_of_ranges) of a long list of ranges.
    pub parts: Vec<Part>,
    /// The contents of files, or the end of their list.
    pub chunks: Vec<Stored>,
}
wire_format!(struct Manifest { id, cluster, begun_ms, voters, added, omitted, parts, chunks });

/// The records, a service's snapshot, or one item of a service.
#[derive(Default, PartialEq, Debug)]
pub struct Part {
    /// `records`, `SERVICE`, `SERVICE/ITEM` or `redis/INSTANCE/SHARD`.
    pub name: String,
    /// Its size, without compression.
    pub bytes: u64,
    /// Its data, in order.
    pub pieces: Vec<PieceId>,
}
wire_format!(struct Part { name, bytes, pieces });

impl Part {
    /// Whether it is restored into a running cluster, like a guest or a Redis instance.
    pub fn is_item(&self) -> bool {
        self.name.contains('/')
    }

    /// Whether it says where the contents of files are, and is not restored by itself.
    pub fn is_of_ranges(&self) -> bool {
        [RANGES, CONTENTS].contains(&self.name.as_str())
    }
}

pub(crate) struct Journal {
    pub(crate) backup: u64,
    pub(crate) chunks: Vec<Stored>,
}
wire_format!(struct Journal { backup, chunks });

impl Manifest {
    /// The id, as operators see it.
    pub fn name(&self) -> String {
        format!("{:016x}", self.id)
    }

    /// The part with this name.
    pub fn part(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    /// Whether the cluster's schedule has taken the backup, at level 15 or above.
    pub fn is_scheduled(&self) -> bool {
        self.part(SCHEDULED).is_some()
    }

    /// The parts that are restored.
    pub fn saved_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| !part.is_of_ranges() && part.name != SCHEDULED)
    }

    /// The pieces that the backup needs, with repeats.
    pub fn pieces(&self) -> impl Iterator<Item = PieceId> {
        let of_parts = self.parts.iter().flat_map(|part| &part.pieces).copied();
        of_parts.chain(self.chunks.iter().map(|stored| stored.piece))
    }

    /// The size of the data, without compression.
    pub fn bytes(&self) -> u64 {
        let of_chunks = self.chunks.iter().map(|stored| u64::from(stored.range.length));
        let parts = self.parts.iter().filter(|part| part.name != RANGES);
        parts.map(|part| part.bytes).chain(of_chunks).sum()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::WireFormat;

    use super::*;

    #[test]
    fn the_mark_of_a_schedule_keeps_its_encoding_and_is_not_restored() {
        let before_parts = [0; 36];
        let parts = [&b"\0\0\0\x01\0\0\0\x09scheduled"[..], &[0; 12]].concat();
        let manifest =
            Manifest::from_slice(&[&before_parts[..], &parts, &[0; 4]].concat()).unwrap();
        assert!(manifest.is_scheduled());
        assert_eq!(manifest.saved_parts().count(), 0);
    }
}
