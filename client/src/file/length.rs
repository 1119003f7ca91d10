//! The length of a file: how clients learn it from the masters, and how writers report it to them.

use std::time::Duration;

use gfs_types::id::ChunkIndex;
use gfs_types::size::ByteOffset;
use gfs_types::{Error, Result, pb};

use crate::chunk::leases::{CUTS_MAX, LocatedChunks};
use crate::chunk::read_failover::{AcknowledgedBytes, Patience, Piece, PieceReply, read_piece};
use crate::file::open_file::OpenFile;
use crate::state::core::Core;
use crate::state::file_state::{FileEnd, FileState, WrittenChunk};
use crate::state::master_group::Capability;
use crate::values::attributes::Attributes;

/// How long a writer waits for the masters to store the file's length. If they don't answer, they learn the
/// length later from the chunkservers' heartbeats.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum LengthAtMasters {
    /// The file has exactly this length: no client can be writing it.
    Exact(u64),
    /// The masters don't know the exact length: ask the last chunk. Contains the chunk locations from their reply.
    Inexact(LocatedChunks),
    /// The masters were not asked, or are too old to know lengths.
    Unknown,
}

impl Core {
    /// Asks the masters for a file's length, unless this client is writing the file, the masters are too old, or their
    /// answer may be stale. In those cases the caller must ask the last chunk.
    async fn maybe_ask_masters_for_length(&self, file: &FileState) -> Result<LengthAtMasters> {
        let last = ChunkIndex::from_raw(file.chunk_count().saturating_sub(1));
        let may_be_old = !self.options.max_staleness.is_zero();
        let is_older = self.masters.lacks(Capability::Files);
        if may_be_old || is_older || self.cache.lease(file.id, last, self.now()).is_some() {
            return Ok(LengthAtMasters::Unknown);
        }
        let at = pb::Address { base: file.id.raw(), path: "/".to_owned(), follow: false };
        let looked = match self.masters.look_up_address(at, 1, Duration::ZERO).await {
            Err(Error::NotUpgraded { .. }) => return Ok(LengthAtMasters::Unknown),
            looked => looked?,
        };
        self.remember_lookup(file, &looked);
        let attributes = looked.attributes;
        Ok(match attributes.length.filter(|_| attributes.settled) {
            Some(length) => LengthAtMasters::Exact(length),
            None => LengthAtMasters::Inexact(LocatedChunks {
                chunks: looked.chunks,
                details: looked.details,
                chunk_count: attributes.chunk_count,
            }),
        })
    }
}

/// The exact length of a file. The masters know it if no client can be writing the file. Otherwise, the
/// length is the end of the last chunk that contains data.
async fn exact_length(core: &Core, file: &FileState) -> Result<u64> {
    match length_despite_truncations(core, file).await {
        // A user who may not read the file can't ask its chunks. The leader asks them instead.
        Err(denied @ Error::Denied { .. }) => {
            let at = pb::Address { base: file.id.raw(), path: "/".to_owned(), follow: false };
            let request = pb::LookRequest { at: Some(at), exact: true, ..pb::LookRequest::default() };
            let looked = core.masters.send_look_request(request, Duration::ZERO).await?;
            core.remember_lookup(file, &looked);
            Ok(looked.attributes.length.ok_or(denied)?.max(file.known_end().length))
        }
        length => length,
    }
}

async fn length_despite_truncations(core: &Core, file: &FileState) -> Result<u64> {
    for _ in 0..CUTS_MAX {
        match length_from_masters_or_chunks(core, file).await {
            // Another client has cut off the last chunk. Counting the chunks fails if the whole file is gone.
            Err(Error::NotFound { .. }) => core.refresh_chunk_count(file, core.timeout()).await?,
            length => return length,
        }
    }
    length_from_masters_or_chunks(core, file).await
}

async fn length_from_masters_or_chunks(core: &Core, file: &FileState) -> Result<u64> {
    let at_masters = core.maybe_ask_masters_for_length(file).await?;
    let seen = file.known_end();
    let located = match at_masters {
        // Ignore a length that is less than this client has written or read: it is outdated.
        LengthAtMasters::Exact(length) if length >= seen.length => return Ok(length),
        LengthAtMasters::Inexact(located) => located,
        LengthAtMasters::Exact(_) | LengthAtMasters::Unknown => {
            let guess = file.chunk_count().saturating_sub(1);
            core.locate_chunks(file, ChunkIndex::from_raw(guess), core.timeout()).await?
        }
    };
    end_of_data(core, file, seen, located.chunk_count, Some(located)).await
}

/// The end of the last of `chunk_count` chunks that contains data. With `located`, the masters' latest answer, no chunk
/// is read from a location that was cached before that answer.
async fn end_of_data(
    core: &Core,
    file: &FileState,
    seen: FileEnd,
    chunk_count: u32,
    located: Option<LocatedChunks>,
) -> Result<u64> {
    let mut length = search_end_backwards(core, file, seen, chunk_count, located).await?;
    // Guard length_from_two_moments: an append across this border may have come after the look at the next chunk.
    for _ in 0..CUTS_MAX {
        let Some((next, 0)) = core.chunk_bytes.locate(ByteOffset::from_raw(length)).filter(|_| length > 0)
        else {
            break;
        };
        let located = core.locate_chunks(file, ChunkIndex::from_raw(next.raw() - 1), core.timeout()).await?;
        if located.chunk_count <= next.raw() {
            break;
        }
        let again =
            search_end_backwards(core, file, file.known_end(), located.chunk_count, Some(located)).await?;
        if std::mem::replace(&mut length, again) == again {
            break;
        }
    }
    Ok(length)
}

async fn search_end_backwards(
    core: &Core,
    file: &FileState,
    seen: FileEnd,
    chunk_count: u32,
    mut located: Option<LocatedChunks>,
) -> Result<u64> {
    for index in (0..chunk_count).rev().map(ChunkIndex::from_raw) {
        if located.as_ref().is_some_and(|located| located.chunks.iter().all(|chunk| chunk.index != index)) {
            located = Some(core.locate_chunks(file, index, core.timeout()).await?);
        }
        if let Some(length) = end_of_data_in_chunk(core, file, seen, index).await? {
            return Ok(length);
        }
    }
    Ok(0)
}

/// The offset in the file at which the data of a chunk ends; `None` if the chunk is empty.
async fn end_of_data_in_chunk(
    core: &Core,
    file: &FileState,
    seen: FileEnd,
    index: ChunkIndex,
) -> Result<Option<u64>> {
    let nothing = Piece { index, within: 0, length: 0 };
    let known = AcknowledgedBytes::from_end(core, seen, index);
    let PieceReply { committed_length, handle, .. } =
        read_piece(core, file, nothing, known, Patience::Usual).await?;
    if committed_length == 0 {
        return Ok(None);
    }
    let length = core.chunk_bytes.start_of(index).raw() + u64::from(committed_length);
    file.update_end(FileEnd { length, index, handle });
    Ok(Some(length))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Finished,
    GoesOn,
}

impl OpenFile {
    /// The exact current length of the file in bytes: the end of the acknowledged data.
    #[gfs_transport::boxed]
    pub(crate) async fn len(&self) -> Result<u64> {
        exact_length(&self.core, &self.state).await
    }

    /// A length that covers all writes that were acknowledged before the lookup that has just returned `seen`. It
    /// needs no second lookup, which would fail if another user has replaced the file since.
    #[gfs_transport::boxed]
    pub(crate) async fn len_at_open(&self, seen: &Attributes) -> Result<u64> {
        // `settled` means that no client can be writing the file.
        if let Some(length) = seen.length.filter(|_| seen.settled) {
            return Ok(length);
        }
        match end_of_data(&self.core, &self.state, self.state.known_end(), seen.chunk_count, None).await {
            // Another client has truncated the file, or deleted it.
            Err(Error::NotFound { .. }) => self.len().await,
            length => length,
        }
    }

    /// Reports the length of the written data to the masters, so that the file's attributes are exact. A
    /// failure is no error, because the data is safe anyway.
    pub(crate) async fn try_report_length(&self) -> Option<Attributes> {
        let reported = self.report_length_within(REPORT_TIMEOUT, Writing::Finished).await;
        reported.inspect_err(|error| tracing::debug!(file = %self.id(), %error, "can't report the file's length to the masters")).ok()?
    }
    /// Waits until the masters know the length of the written data, and returns the file's new attributes. `None` if
    /// there was nothing to report, or the masters are of an older release.
    #[gfs_transport::boxed]
    pub(crate) async fn report_length(&self) -> Result<Option<Attributes>> {
        self.report_length_within(self.core.timeout(), Writing::Finished).await
    }

    /// Like [`OpenFile::report_length`], but causes no event, and the next report repeats this one.
    #[gfs_transport::boxed]
    pub(crate) async fn report_progress(&self) -> Result<Option<Attributes>> {
        self.report_length_within(self.core.timeout(), Writing::GoesOn).await
    }

    async fn report_length_within(&self, timeout: Duration, writing: Writing) -> Result<Option<Attributes>> {
        if self.core.masters.lacks(Capability::Files) {
            return Ok(None);
        }
        // Copy the unreported writes, and clear them only after the report: this call may be cancelled.
        let unreported = *self.state.unreported.lock();
        let mut attributes = None;
        for written in unreported.chunks() {
            match self.report_chunk_length(written, timeout, writing).await {
                Ok(reported) => attributes = Some(reported),
                // The file was truncated, or the masters are too old to know lengths.
                Err(Error::NoSuchChunk { .. } | Error::NotUpgraded { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if writing == Writing::Finished {
            self.state.unreported.lock().mark_reported(unreported);
        }
        Ok(attributes)
    }
    #[gfs_transport::boxed]
    async fn report_chunk_length(
        &self,
        written: WrittenChunk,
        timeout: Duration,
        writing: Writing,
    ) -> Result<Attributes> {
        let request = pb::SettleRequest {
            request: None,
            file: self.id().raw(),
            index: written.index.raw(),
            handle: written.handle.raw(),
            length: written.length,
            is_unfinished: writing == Writing::GoesOn,
        };
        let call = change_rpc!(files.settle(request));
        let timeout = timeout.min(self.core.timeout());
        let reply = self.core.masters.change_via_files_service(timeout, call).await?;
        self.core.masters.attributes_from_reply(reply)
    }
}
