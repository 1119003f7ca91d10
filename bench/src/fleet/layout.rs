//! The files and chunks with which a fleet begins. They follow from their numbers, so the masters and the servers agree
//! without a list. Servers are numbered from 0 here.

use std::ops::Range;

use gfs_master::state::generated_files::GeneratedFile;
use gfs_proto::coding::{Code, SHARDS_MAX};
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::size::BLOCK_BYTES;

pub(super) const CHUNK_BYTES: u32 = 64 << 20;
pub(super) const RACK_SERVERS: usize = 40;
/// The length of all files on real servers.
const SMALL_BYTES: u32 = 100;
const DIRECTORY_FILES: u32 = 1000;
const REPLICAS: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) servers: usize,
    pub(super) chunks: u32,
    /// At most `chunks`.
    pub(super) files: u32,
    /// Whether each file is one small chunk that was written once.
    pub(super) is_small: bool,
    pub(super) code: Option<Code>,
}

/// About how long a shard is, with its header.
pub(super) fn shard_length(chunk_length: u32, data_shards: u32) -> u32 {
    chunk_length / data_shards.max(1) + BLOCK_BYTES
}

/// The finalizer of SplitMix64.
fn mix(chunk: u32, salt: u32) -> u32 {
    let mut bits = (u64::from(chunk) << 16 | u64::from(salt)).wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (bits >> 32) as u32
}

/// `value * times / by`, for a result that fits.
fn scale(value: u32, times: u32, by: u32) -> u32 {
    u32::try_from(u64::from(value) * u64::from(times) / u64::from(by)).unwrap_or(u32::MAX)
}

impl Layout {
    pub(super) fn replication(&self) -> usize {
        REPLICAS.min(self.code.map_or(self.servers, |code| usize::from(code.parity()) + 1))
    }

    fn members_per_chunk(&self) -> usize {
        self.code.map_or(self.replication(), |code| code.shards().into())
    }

    /// The number of all replicas or shards.
    pub(super) fn replicas(&self) -> u64 {
        u64::from(self.chunks) * self.members_per_chunk() as u64
    }

    /// `None` in a cluster with too few racks for the replicas of a chunk.
    pub(super) fn rack(&self, server: usize) -> Option<usize> {
        let racks = self.servers / RACK_SERVERS;
        (racks >= REPLICAS).then(|| server % racks)
    }

    /// The servers that have the chunk, spread evenly over the racks.
    pub(super) fn members(&self, chunk: u32) -> impl Iterator<Item = usize> + use<> {
        let place = |server| self.rack(server).unwrap_or(server);
        let (mut members, mut found) = ([0; SHARDS_MAX as usize], 0);
        let places = if self.rack(0).is_some() { self.servers / RACK_SERVERS } else { self.servers };
        for server in (2..u32::MAX).map(|salt| mix(chunk, salt) as usize % self.servers) {
            let of_this_round = &members[found - found % places..found];
            if !members[..found].contains(&server)
                && of_this_round.iter().all(|member| place(*member) != place(server))
            {
                members[found] = server;
                found += 1;
            }
            if found == self.members_per_chunk() {
                break;
            }
        }
        members.into_iter().take(found)
    }

    /// The chunks of each server, in their order: one list of replicas, or one list for each shard index.
    pub(super) fn chunks_of_servers(&self) -> Vec<Vec<Vec<u32>>> {
        let lists = self.code.map_or(1, |code| usize::from(code.shards()));
        let mut all = vec![vec![Vec::new(); lists]; self.servers];
        for chunk in 0..self.chunks {
            self.members(chunk)
                .enumerate()
                .for_each(|(index, server)| all[server][index % lists].push(chunk));
        }
        all
    }

    pub(super) fn version(&self, chunk: u32) -> u64 {
        if self.is_small { 1 } else { 1 + u64::from(self.code.is_some()) + u64::from(mix(chunk, 0) % 6) }
    }

    /// Only the last chunk of a file is not full.
    pub(super) fn length(&self, chunk: u32) -> u32 {
        let next_file = (u64::from(chunk + 1) * u64::from(self.files)).div_ceil(self.chunks.into());
        let is_last = self.chunks_of_file(u32::try_from(next_file).unwrap_or(0)).start == chunk + 1;
        match (self.is_small, is_last) {
            (true, _) => SMALL_BYTES,
            (false, true) => 1 + mix(chunk, 1) % CHUNK_BYTES,
            (false, false) => CHUNK_BYTES,
        }
    }

    pub(super) fn chunks_of_file(&self, file: u32) -> Range<u32> {
        scale(file, self.chunks, self.files)..scale(file + 1, self.chunks, self.files)
    }

    pub(super) fn path(file: u32) -> String {
        format!("/files/{}/{}", file / DIRECTORY_FILES, file % DIRECTORY_FILES)
    }

    pub(super) fn directories(self, ids: Vec<ServerId>) -> impl Iterator<Item = Vec<GeneratedFile>> {
        (0..self.files).step_by(DIRECTORY_FILES as usize).map(move |first| {
            let describe = |chunk| {
                let members = self.members(chunk).map(|server| ids[server]).collect();
                (ChunkVersion::from_raw(self.version(chunk)), members)
            };
            let file = |file| GeneratedFile {
                length: self.chunks_of_file(file).map(|chunk| u64::from(self.length(chunk))).sum(),
                chunks: self.chunks_of_file(file).map(describe).collect(),
                code: self.code,
            };
            (first..self.files.min(first + DIRECTORY_FILES)).map(file).collect()
        })
    }
}
