//! Reports where a file's data is stored. Consecutive extents in the same chunk are presented as
//! one HDFS block.

use quorate_contracts::NodeId;
use quorate_namespace::{ChunkId, Extent, Slice};
use serde::Serialize;

use crate::webhdfs::json::{object, reply};
use crate::webhdfs::operation::LocationsReply;
use crate::webhdfs::response::Response;

/// A chunkserver that holds a replica.
#[derive(Clone, Debug)]
pub struct Location {
    /// The server's member id.
    pub node: NodeId,
    /// The server's host name or IP address.
    pub host: String,
    /// A port that distinguishes the server from other nodes on that host.
    pub port: u16,
    /// The server's rack, or empty.
    pub rack: String,
}

impl Location {
    fn name(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn rack_path(&self) -> String {
        let rack = self.rack.trim_matches('/');
        format!("/{}", if rack.is_empty() { "default-rack" } else { rack })
    }

    fn topology_path(&self) -> String {
        format!("{}/{}", self.rack_path(), self.name())
    }

    fn to_json(&self) -> impl Serialize {
        object!(
            hostName: &self.host, ipAddr: &self.host,
            infoPort: self.port, ipcPort: self.port, xferPort: self.port,
            name: self.name(), networkLocation: self.rack_path(), storageID: self.node.to_string(),
        )
    }
}

struct Block {
    chunk: ChunkId,
    offset: u64,
    length: u64,
    replicas: Vec<Location>,
}

impl Block {
    fn each<'a, T>(&'a self, field: impl Fn(&'a Location) -> T) -> Vec<T> {
        self.replicas.iter().map(field).collect()
    }

    fn location(&self, has_ids: bool) -> impl Serialize {
        let ids = has_ids.then(|| object!(chunk: self.chunk.0, nodes: self.each(|at| at.node.0)));
        object!(
            topologyPaths: self.each(Location::topology_path), corrupt: self.replicas.is_empty(),
            cachedHosts: [(); 0], names: self.each(Location::name), offset: self.offset,
            hosts: self.each(|at| &at.host), length: self.length,
            #[serde(flatten)] ids: ids,
            storageTypes: self.each(|_| "DISK"),
        )
    }

    fn located(&self) -> impl Serialize {
        object!(
            block: object!(
                blockId: self.chunk.0, blockPoolId: "quorate", generationStamp: 1, numBytes: self.length,
            ),
            blockToken: object!(urlString: "AAAAAA"), cachedLocations: [(); 0],
            isCorrupt: self.replicas.is_empty(), locations: self.each(Location::to_json),
            startOffset: self.offset, storageTypes: self.each(|_| "DISK"),
        )
    }
}

impl LocationsReply {
    /// The response for a slice. `locate` returns the live replicas of a chunk.
    pub fn reply(self, slice: &Slice, locate: &dyn Fn(ChunkId) -> Vec<Location>) -> Response {
        let blocks = Self::blocks(slice, locate);
        if self != Self::Located {
            let all = blocks.iter().map(|block| block.location(self == Self::BlocksWithIds));
            return reply!(BlockLocations: object!(BlockLocation: Vec::from_iter(all)));
        }
        reply!(LocatedBlocks: object!(
            fileLength: slice.file_length, isLastBlockComplete: slice.file_length > 0,
            isUnderConstruction: false, lastLocatedBlock: blocks.last().map(Block::located),
            locatedBlocks: Vec::from_iter(blocks.iter().map(Block::located)),
        ))
    }

    fn blocks(slice: &Slice, locate: &dyn Fn(ChunkId) -> Vec<Location>) -> Vec<Block> {
        let mut blocks = Vec::new();
        let mut offset = slice.offset;
        for run in slice.extents.chunk_by(|a, b| a.chunk == b.chunk) {
            let chunk = run[0].chunk;
            let length = Extent::total(run);
            blocks.push(Block { chunk, offset, length, replicas: locate(chunk) });
            offset += length;
        }
        // Hadoop fails unless the blocks cover the whole range. If the extents did not fit in one
        // page, extend the last block to the end of the range.
        if let Some(last) = blocks.last_mut() {
            last.length = slice.offset + slice.length - last.offset;
        }
        blocks
    }
}
