//! The records that several commands, or lists in them, consist of.

use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};

use super::{Address, Changes, Point};
use crate::schema::codec::{record, tagged};

record! {
    /// One part of [`ChangeAll`](super::Command::ChangeAll).
    pub struct AttributeChange {
        at: Address,
        changes: Changes,
    }
}

record! {
    /// One file of [`PublishAll`](super::Command::PublishAll).
    pub struct SmallFile {
        at: Address,
        /// The reserved id of the file; `None` to assign one.
        id: Option<EntryId>,
        length: u64,
        /// The handle of the only chunk; 0 if the file is empty.
        handle: ChunkHandle,
        /// The servers that have a whole replica of the chunk.
        members: Vec<ServerId>,
        changes: Changes,
    }
}

tagged! {
    /// The kinds of entries that a removal may remove.
    pub enum KindFilter {
        1 Any {}
        2 Directory {}
        /// Everything except directories.
        3 File {}
    }
}

record! {
    /// A replica's report about a chunk that clients may have written.
    #[derive(Copy)]
    pub struct WriteReport {
        handle: ChunkHandle,
        /// The chunk's content: the version that the replica has adopted, and the number of mutations since.
        point: Point,
        /// The chunk's committed length.
        length: u32,
    }
}

record! {
    /// A copy of the first bytes of a chunk, for a truncation, or of a chunk and more bytes, for an append.
    pub struct TruncatedCopy {
        /// The chunk that the copy replaces: compare-and-set.
        old: ChunkHandle,
        /// The version that was copied: compare-and-set.
        version: ChunkVersion,
        /// The reserved handle of the copy.
        copy: ChunkHandle,
        /// The servers that have copied the chunk: some of the confirmed members of the old chunk.
        members: Vec<ServerId>,
    }
}
