//! The chunk access tokens that come with the locations of chunks (docs/develop/protocol.md, Chunk access tokens).

use gfs_types::access::chunk_token::ChunkTokens;
use gfs_types::id::EntryId;
use gfs_types::{Result, pb};

use crate::state::core::Core;
use crate::state::file_state::FileState;
use crate::state::location_cache::ListedChunk;
use crate::values::entry::{Chunk, ReadDetails};

impl Core {
    /// Caches the access tokens of chunks that are listed for the caller, who may then read single replicas of them.
    pub(crate) fn remember_listed_chunks(&self, file: EntryId, details: ReadDetails) {
        for (handle, passes) in details.tokens {
            self.cache.put_listed_chunk(handle, ListedChunk { file: Some(file), passes }, self.now());
        }
    }

    /// Asks the masters for new chunk access tokens to read a chunk that was listed for the caller. Without `file`, the
    /// chunk is looked up by its handle, which only an administrator may do.
    #[gfs_transport::boxed]
    pub(crate) async fn renew_listed_chunk_tokens(
        &self,
        chunk: &Chunk,
        file: Option<EntryId>,
    ) -> Result<ChunkTokens> {
        let passes = match file {
            Some(file) => {
                let located =
                    self.locate_chunks(&FileState::new(file, 0), chunk.index, self.timeout()).await?;
                located.details.tokens_of(chunk.handle)
            }
            None => {
                let request = pb::InspectChunkRequest { handle: chunk.handle.raw(), only_reports: false };
                self.masters.ask_leader(self.timeout(), rpc!(inspect_chunk(request))).await?.passes.into()
            }
        };
        self.cache.put_listed_chunk(chunk.handle, ListedChunk { file, passes: passes.clone() }, self.now());
        Ok(passes)
    }
}
