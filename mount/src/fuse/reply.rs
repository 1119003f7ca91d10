//! Sends the results of calls to the kernel.

use std::io::IoSlice;

use bytes::Bytes;
use fuser::{Errno, Generation, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyXattr};
use gfs_proto::trace;

use crate::errno::KernelResult;
use crate::operations::tree::{KernelEntry, Tree};

/// The generation of all inodes. It never changes, because ids are never reused.
pub(super) const GENERATION: Generation = Generation(0);

pub(super) fn reply_entry(tree: &Tree, reply: ReplyEntry, shown: KernelResult<KernelEntry>) {
    match shown {
        Ok(shown) => {
            tree.record_answer(&shown);
            let validity = &shown.validity;
            reply.entry_with_ttls(&validity.attributes, &validity.name, &shown.attributes, GENERATION);
        }
        Err(error) => reply.error(error),
    }
}
/// Takes back an entry that the kernel did not get, because the caller was killed.
pub(super) fn forget_unsent(tree: &Tree, unsent: Option<KernelResult<KernelEntry>>) {
    if let Some(Ok(shown)) = unsent {
        tree.forget(shown.entry.id, 1);
    }
}
pub(super) fn reply_attributes(tree: &Tree, reply: ReplyAttr, shown: KernelResult<KernelEntry>) {
    match shown {
        Ok(shown) => {
            tree.record_answer(&shown);
            reply.attr(&shown.validity.attributes, &shown.attributes);
        }
        Err(error) => reply.error(error),
    }
}
pub(super) fn reply_data(reply: ReplyData, pieces: KernelResult<Vec<Bytes>>) {
    match pieces {
        Ok(pieces) => {
            let bytes: usize = pieces.iter().map(Bytes::len).sum();
            trace::with_timing(|timing| timing.add_bytes(bytes));
            let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
            reply.data_vectored(&slices);
        }
        Err(error) => reply.error(error),
    }
}
pub(super) fn reply_empty(reply: ReplyEmpty, outcome: KernelResult<()>) {
    match outcome {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}
pub(super) fn reply_xattr(reply: ReplyXattr, value: KernelResult<Vec<u8>>, room: u32) {
    match value.map(|value| (u32::try_from(value.len()).unwrap_or(u32::MAX), value)) {
        Ok((length, _)) if room == 0 => reply.size(length),
        Ok((length, _)) if length > room => reply.error(Errno::ERANGE),
        Ok((_, value)) => reply.data(&value),
        Err(error) => reply.error(error),
    }
}
