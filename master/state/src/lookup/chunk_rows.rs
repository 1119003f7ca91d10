//! Reads chunk rows page after page into the same memory, so that a scan allocates nothing for a row.

use gfs_proto::id::ChunkHandle;

use super::read;
use crate::schema::codec::{decode, decode_in_place};
use crate::schema::format::{self, Chunk};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// Reading this many consecutive rows costs as much as looking one up.
const ROWS_PER_LOOKUP: u64 = 16;

#[derive(Debug, Default)]
pub struct ChunkRows {
    /// Those from `len` on are kept only for their memory.
    chunks: Vec<Chunk>,
    len: usize,
}

impl ChunkRows {
    /// The result of the last read, if that has succeeded.
    pub fn as_slice(&self) -> &[Chunk] {
        &self.chunks[..self.len]
    }

    /// A chunk of the last read.
    pub fn find(&self, handle: ChunkHandle) -> Option<&Chunk> {
        let at = self.as_slice().binary_search_by_key(&handle, |chunk| chunk.handle).ok()?;
        self.chunks.get(at)
    }

    /// Reads at most `limit` chunks from `from` on. Returns the handle after the last one, if more follow.
    pub fn read_page(
        &mut self,
        view: &dyn View,
        from: ChunkHandle,
        limit: usize,
    ) -> Result<Option<ChunkHandle>, Rejected> {
        self.read_range(view, from, &format::END, limit + 1, |_| true)?;
        let more = self.len > limit;
        self.len = self.len.min(limit);
        Ok(self.as_slice().last().filter(|_| more).map(|last| ChunkHandle::from_raw(last.handle.raw() + 1)))
    }

    /// Reads those of these chunks that exist. The handles must be sorted and distinct.
    pub fn read_existing(&mut self, view: &dyn View, handles: &[ChunkHandle]) -> Result<(), Rejected> {
        if let (Some(first), Some(last)) = (handles.first(), handles.last())
            && last.raw() - first.raw() < ROWS_PER_LOOKUP * handles.len() as u64
        {
            let until = [format::chunk_key(*last), vec![0]].concat();
            let mut wanted = handles.iter().map(|handle| handle.raw()).peekable();
            return self.read_range(view, *first, &until, usize::MAX, |key| {
                let Some(raw) = key.first_chunk().copied().map(u64::from_be_bytes) else { return false };
                while wanted.next_if(|next| *next < raw).is_some() {}
                wanted.peek() == Some(&raw)
            });
        }
        self.chunks = read::existing_chunks(view, handles)?;
        self.len = self.chunks.len();
        Ok(())
    }

    fn read_range(
        &mut self,
        view: &dyn View,
        from: ChunkHandle,
        until: &[u8],
        limit: usize,
        mut is_wanted: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), Rejected> {
        self.len = 0;
        let mut outcome = Ok(());
        view.visit(Table::Chunk, &format::chunk_key(from), until, limit, &mut |key, value| {
            if outcome.is_ok() && is_wanted(key) {
                outcome = self.push(value);
            }
        });
        outcome
    }

    fn push(&mut self, value: &[u8]) -> Result<(), Rejected> {
        match self.chunks.get_mut(self.len) {
            Some(chunk) => decode_in_place(chunk, value).ok_or(Rejected::Damaged {})?,
            None => self.chunks.push(decode(value).map_err(|_| Rejected::Damaged {})?),
        }
        self.len += 1;
        Ok(())
    }
}
