//! Reports where a file's data is stored. Consecutive extents in the same chunk are presented as
//! one HDFS block.

use quorate_contracts::NodeId;
use quorate_namespace::{ChunkId, Extent, Slice};

use crate::webhdfs::json::{Each, Json, json, reply};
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
}

impl Json for Location {
    fn write(&self, out: &mut Vec<u8>) {
        json!(out => r#"{"hostName":"# (self.host) r#","ipAddr":"# (self.host)
            r#","infoPort":"# (self.port) r#","ipcPort":"# (self.port) r#","xferPort":"# (self.port)
            r#","name":"# (self.name()) r#","networkLocation":"# (self.rack_path())
            r#","storageID":"# (self.node.to_string()) "}");
    }
}

struct Block {
    form: LocationsReply,
    chunk: ChunkId,
    offset: u64,
    length: u64,
    replicas: Vec<Location>,
}

impl Json for Block {
    fn write(&self, out: &mut Vec<u8>) {
        match self.form {
            LocationsReply::Located => self.write_located(out),
            _ => self.write_location(out),
        }
        json!(out => r#","storageTypes":["# (Each(self.replicas.iter().map(|_| "DISK"))) "]}");
    }
}

impl Block {
    fn write_location(&self, out: &mut Vec<u8>) {
        let replicas = || self.replicas.iter();
        json!(out => r#"{"topologyPaths":["# (Each(replicas().map(Location::topology_path)))
            r#"],"corrupt":"# (self.replicas.is_empty())
            r#","cachedHosts":[],"names":["# (Each(replicas().map(Location::name)))
            r#"],"offset":"# (self.offset) r#","hosts":["# (Each(replicas().map(|at| &at.host)))
            r#"],"length":"# (self.length));
        if self.form == LocationsReply::BlocksWithIds {
            json!(out => r#","chunk":"# (self.chunk.0)
                r#","nodes":["# (Each(replicas().map(|at| at.node.0))) "]");
        }
    }

    fn write_located(&self, out: &mut Vec<u8>) {
        json!(out => r#"{"block":{"blockId":"# (self.chunk.0)
            r#","blockPoolId":"quorate","generationStamp":1,"numBytes":"# (self.length)
            r#"},"blockToken":{"urlString":"AAAAAA"},"cachedLocations":[]"#
            r#","isCorrupt":"# (self.replicas.is_empty())
            r#","locations":["# (Each(self.replicas.iter())) r#"],"startOffset":"# (self.offset));
    }
}

impl LocationsReply {
    /// The response for a slice. `locate` returns the live replicas of a chunk.
    pub fn reply(self, slice: &Slice, locate: &dyn Fn(ChunkId) -> Vec<Location>) -> Response {
        let blocks = self.blocks(slice, locate);
        if self != Self::Located {
            return reply!(r#"{"BlockLocations":{"BlockLocation":["# (Each(blocks.iter())) "]}}");
        }
        reply!(r#"{"LocatedBlocks":{"fileLength":"# (slice.file_length)
            r#","isLastBlockComplete":"# (slice.file_length > 0)
            r#","isUnderConstruction":false,"lastLocatedBlock":"# (blocks.last())
            r#","locatedBlocks":["# (Each(blocks.iter())) "]}}")
    }

    fn blocks(self, slice: &Slice, locate: &dyn Fn(ChunkId) -> Vec<Location>) -> Vec<Block> {
        let mut blocks = Vec::new();
        let mut offset = slice.offset;
        for run in slice.extents.chunk_by(|a, b| a.chunk == b.chunk) {
            let chunk = run[0].chunk;
            let length = Extent::total(run);
            blocks.push(Block { form: self, chunk, offset, length, replicas: locate(chunk) });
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
