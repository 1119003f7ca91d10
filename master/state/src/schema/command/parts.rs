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

tagged! {
    /// One step of [`GrantSteps`](super::Command::GrantSteps).
    pub enum GrantStep {
        /// As [`PrepareGrant`](super::Command::PrepareGrant), without a writer, for a chunk that has content.
        1 Prepare {
            handle: ChunkHandle,
            expected_version: ChunkVersion,
            members: Vec<ServerId>,
            base: Vec<ServerId>,
            primary: ServerId,
        }
        /// As [`ConfirmRevocation`](super::Command::ConfirmRevocation).
        2 Confirm {
            handle: ChunkHandle,
            version: ChunkVersion,
            sources: Vec<Point>,
            length: u32,
        }
    }
}

impl GrantStep {
    /// The step that does the same as a command, if there is one.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command is a step")]
    pub fn of(command: &super::Command) -> Option<Self> {
        match *command {
            super::Command::PrepareGrant {
                handle,
                expected_version,
                ref members,
                ref base,
                primary,
                writer: false,
                fresh: false,
            } => Some(Self::Prepare {
                handle,
                expected_version,
                members: members.clone(),
                base: base.clone(),
                primary,
            }),
            super::Command::ConfirmRevocation { handle, version, ref sources, length } => {
                Some(Self::Confirm { handle, version, sources: sources.clone(), length })
            }
            _ => None,
        }
    }

    pub fn handle(&self) -> ChunkHandle {
        let (Self::Prepare { handle, .. } | Self::Confirm { handle, .. }) = self;
        *handle
    }
}
