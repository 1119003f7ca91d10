//! Reads the descriptions in the headers of this server's shards, and caches them.

use std::sync::Arc;

use gfs_proto::cache::BoundedCache;
use gfs_proto::coding::ShardHandle;
use gfs_proto::id::ChunkVersion;
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result};
use parking_lot::Mutex;

use crate::codec::{CodecError, Description, ShardHeader};
use crate::state::server::Chunkserver;

/// Enough for the descriptions of a thousand chunks of 64 MiB.
const CACHE_BYTES_MAX: usize = 16 << 20;

/// Changes when another shard is stored under the same handle.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ShardIdentity {
    adopted: ChunkVersion,
    /// The first block contains the hash of the description.
    first_crc: Option<u32>,
}

#[derive(Default)]
pub(crate) struct DescriptionCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// Bounded by `bytes`.
    by_shard: BoundedCache<ShardHandle, (ShardIdentity, Arc<Description>), { usize::MAX }>,
    bytes: usize,
}

/// A description holds its fields both encoded and decoded.
fn bytes_of(description: &Description) -> usize {
    size_of::<Description>() + 2 * description.encoded().len()
}

impl DescriptionCache {
    /// Only a hint, because the shard may have been replaced since.
    pub(crate) fn last_read(&self, shard: ShardHandle) -> Option<Arc<Description>> {
        Some(self.0.lock().by_shard.get(&shard)?.1.clone())
    }

    fn find(&self, shard: ShardHandle, identity: ShardIdentity) -> Option<Arc<Description>> {
        Some(self.0.lock().by_shard.get(&shard).filter(|(cached, _)| *cached == identity)?.1.clone())
    }

    fn insert(&self, shard: ShardHandle, identity: ShardIdentity, description: Arc<Description>) {
        let Entries { by_shard, bytes } = &mut *self.0.lock();
        *bytes += bytes_of(&description);
        *bytes -=
            by_shard.insert(shard, (identity, description)).map_or(0, |(_, earlier)| bytes_of(&earlier));
        while *bytes > CACHE_BYTES_MAX
            && let Some((_, oldest)) = by_shard.remove_oldest()
        {
            *bytes -= bytes_of(&oldest);
        }
    }
}

impl Chunkserver {
    /// May wait for the disk. Fails with [`Error::Corrupt`] or [`Error::Unreadable`] if the header is damaged.
    pub(crate) fn shard_description(&self, shard: ShardHandle) -> Result<Arc<Description>> {
        let handle = shard.stored();
        let adopted = self.store.state(handle).map_err(self.to_wire_error())?.adopted;
        let content = self.store.content(handle).map_err(self.to_wire_error())?;
        let identity = ShardIdentity { adopted, first_crc: content.block_crcs.first().copied() };
        if let Some(description) = self.shared.descriptions.find(shard, identity) {
            return Ok(description);
        }
        let read = |length: u32| {
            blocking(|| self.store.read(handle, 0, length.min(content.length)))
                .map_err(self.to_wire_error())
                .inspect_err(|_| self.report_condition(handle))
        };
        let damaged = || Error::Corrupt { handle, block: 0 };
        let refuse =
            |error: CodecError| if error == CodecError::BadHeader { damaged() } else { error.into() };
        let first = read(BLOCK_BYTES)?;
        let length = ShardHeader::length(&first.data).map_err(refuse)?;
        let whole = if length > BLOCK_BYTES { read(length)? } else { first };
        let ShardHeader { index, description } = ShardHeader::decode(&whole.data).map_err(refuse)?;
        if ShardHandle::new(description.handle(), index) != shard {
            return Err(damaged());
        }
        let description = Arc::new(description);
        // The checksum comes from this read, because the shard may have been replaced just before it.
        let identity = ShardIdentity { adopted, first_crc: whole.crcs.first().copied() };
        self.shared.descriptions.insert(shard, identity, description.clone());
        Ok(description)
    }
}
