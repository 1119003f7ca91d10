//! Appends to a file whose last chunk with data is sealed (docs/develop/protocol.md, Appends without padding). As in a truncation, the
//! leader freezes the end of the file, and one command replaces its chunks by copies. Here the copies are longer.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId};
use gfs_proto::size::ByteOffset;
use gfs_proto::{Error, Result, pb};
use gfs_state::Command;
use gfs_state::chunks::truncate::TAIL_CHUNKS_MAX;
use gfs_state::lookup::read;
use gfs_state::namespace::append_lock;
use gfs_state::schema::command::TruncatedCopy;

use super::truncate::Truncations;
use crate::cluster::Reign;
use crate::leader::grants::freeze::FrozenChunks;
use crate::leader::leases::copy_on_write::ChunkPosition;
use crate::leader::shared::interfaces::{ClientRequest, CommandOutcome};

#[derive(Clone, Debug)]
pub(crate) struct AppendAcross {
    pub(crate) request: ClientRequest,
    pub(crate) file: EntryId,
    /// The length of the file, as the client has seen it.
    pub(crate) offset: u64,
    /// The chunks that get the bytes, each with the data that the client has pushed to its servers.
    pub(crate) parts: Vec<(ChunkHandle, pb::WriteMeta)>,
}

impl AppendAcross {
    fn command(
        &self,
        copies: Vec<TruncatedCopy>,
        frozen: &FrozenChunks,
        handles: &[ChunkHandle],
    ) -> Result<Command> {
        let length = self.parts.iter().fold(self.offset, |end, (_, part)| end + u64::from(part.length));
        Ok(Command::AppendAcross { file: self.file, length, copies, frozen: frozen.versions_of(handles)? })
    }

    /// Makes the client look at the end of the file again.
    fn changed(&self) -> Error {
        Error::Changed { what: format!("the end of {}", self.file) }
    }
}

impl Truncations {
    /// Answers as [`Self::truncate_file`] does. After [`Error::Changed`] the chunks tell whether an earlier attempt has succeeded.
    pub(crate) async fn append_across(
        self: &Arc<Self>,
        reign: &Reign,
        append: AppendAcross,
    ) -> Result<CommandOutcome> {
        let (request, file) = (append.request, append.file);
        let (truncations, own_reign) = (self.clone(), reign.clone());
        let work = async move { truncations.freeze_and_append(&own_reign, &append).await };
        self.run_once(reign, request, file, work.boxed()).await
    }

    async fn freeze_and_append(&self, reign: &Reign, append: &AppendAcross) -> Result<CommandOutcome> {
        let file = append.file;
        let (first, within) = self.check_parts(append)?;
        let _block = self.writers.block_leases(BTreeSet::from([file]));
        let handles = loop {
            let count = read::file_by_id(&*self.context.log.view(), file)?.chunk_count;
            if count.saturating_sub(first.raw()) <= TAIL_CHUNKS_MAX + 1 {
                break self.handles_from(file, first)?;
            }
            self.remove_empty_chunks(reign, append, ChunkIndex::from_raw(count - TAIL_CHUNKS_MAX)).await?;
        };
        let frozen = self.freeze_end(reign, append, &handles, within).await?;
        if within == 0 {
            self.check_ends_at_border(reign, append, first).await?;
        }
        let mut copies = Vec::with_capacity(append.parts.len());
        let places = [(first, within), (first.next(), 0)];
        for ((handle, part), (index, length)) in append.parts.iter().zip(places) {
            let position = ChunkPosition { file, index };
            match self.copy_first_bytes(reign, *handle, &frozen, length, position, Some(part)).await {
                Ok(copy) => copies.push(copy),
                Err(error) => {
                    copies.iter().for_each(|made| self.copies.release_handle(made.copy));
                    // The members may be others than those that got the data.
                    let lacks_data =
                        matches!(error, Error::NotEnoughServers { .. } | Error::NoReplica { .. });
                    return Err(if lacks_data { append.changed() } else { error });
                }
            }
        }
        let command = append.command(copies.clone(), &frozen, &handles)?;
        self.propose_with_copies(reign, Some(append.request), command, &copies).await
    }

    /// Refuses what would fail anyway, before readers and writers are disturbed. Returns where the append begins.
    fn check_parts(&self, append: &AppendAcross) -> Result<(ChunkIndex, u32)> {
        let view = self.context.log.view();
        let chunk_bytes = read::settings(&*view)?.chunk_bytes;
        let place = chunk_bytes.locate(ByteOffset::from_raw(append.offset)).filter(|(_, within)| {
            let room = chunk_bytes.raw() - within;
            append.parts.iter().all(|(_, part)| (1..=chunk_bytes.record_bytes_max()).contains(&part.length))
                && match &append.parts[..] {
                    [(_, only)] => only.length <= room,
                    [(_, head), _] => head.length == room,
                    _ => false,
                }
        });
        let (first, within) = place
            .ok_or_else(|| Error::bad_argument("the parts of an append that spans chunks don't match the chunks at the end of the file; this is a bug in the sender"))?;
        let chunks = read::file_chunks(&*view, append.file, first, append.parts.len())?;
        if !chunks.iter().map(|(_, chunk)| chunk.handle).eq(append.parts.iter().map(|(handle, _)| *handle)) {
            return Err(append.changed());
        }
        append_lock::check_not_locked(
            &*view,
            append.file,
            self.context.clock.wall().max(read::clock(&*view)?),
        )?;
        Ok((first, within))
    }

    fn handles_from(&self, file: EntryId, first: ChunkIndex) -> Result<Vec<ChunkHandle>> {
        let view = self.context.log.view();
        let indexes = (first.raw()..read::file_by_id(&*view, file)?.chunk_count).map(ChunkIndex::from_raw);
        Ok(indexes.map(|index| read::file_chunk(&*view, file, index)).collect::<Result<_, _>>()?)
    }

    /// Freezes the last chunks of a file, and checks that the first one has this length, and that the others are empty.
    // Guard crossing_unchecked: another client may have written since this one has seen the length.
    async fn freeze_end(
        &self,
        reign: &Reign,
        append: &AppendAcross,
        handles: &[ChunkHandle],
        length: u32,
    ) -> Result<FrozenChunks> {
        let frozen = self.grants.freeze_chunks(reign, handles.iter().copied()).await?;
        for (handle, expected) in handles.iter().zip([length].into_iter().chain(std::iter::repeat(0))) {
            if frozen.content_of(*handle)?.length != expected
                || self.context.chunk(*handle)?.coded().is_some()
            {
                return Err(append.changed());
            }
        }
        Ok(frozen)
    }

    /// The file may have been truncated before the client has added the empty chunk at `index`. No truncation can follow while
    /// that chunk is frozen.
    async fn check_ends_at_border(
        &self,
        reign: &Reign,
        append: &AppendAcross,
        index: ChunkIndex,
    ) -> Result<()> {
        let Some(before) = index.raw().checked_sub(1).map(ChunkIndex::from_raw) else { return Ok(()) };
        let (handle, chunk_bytes) = {
            let view = self.context.log.view();
            if read::file_by_id(&*view, append.file)?.length() == Some(append.offset) {
                return Ok(());
            }
            (read::file_chunk(&*view, append.file, before)?, read::settings(&*view)?.chunk_bytes)
        };
        self.freeze_end(reign, append, &[handle], chunk_bytes.raw()).await.map(drop)
    }

    /// An interrupted writer can leave more empty chunks than one command removes.
    async fn remove_empty_chunks(
        &self,
        reign: &Reign,
        append: &AppendAcross,
        first: ChunkIndex,
    ) -> Result<()> {
        let file = append.file;
        let handles = self.handles_from(file, first)?;
        let frozen = self.freeze_end(reign, append, &handles, 0).await?;
        let length =
            read::file_by_id(&*self.context.log.view(), file)?.length().ok_or_else(|| append.changed())?;
        let command =
            Command::TruncateFrozen { file, length, cut: None, frozen: frozen.versions_of(&handles)? };
        Ok(self.context.log.propose(command).await?.map(drop)?)
    }
}
