//! Fills the replies to `readdir` and `readdirplus`.

use std::time::Duration;

use fuser::{FileType, INodeNo, ReplyDirectory, ReplyDirectoryPlus};

use crate::attributes::conversion::placeholder_attributes;
use crate::caches::kernel_names::Caller;
use crate::fuse::reply::GENERATION;
use crate::killed::Order;
use crate::operations::readdir::OpenDirectory;
use crate::operations::tree::{KernelEntry, Tree};

/// Estimated size of an entry in an answer to `readdir`. It decides how many entries are fetched for one answer.
const NAMED_BYTES: usize = 32;
/// Estimated size of an entry in an answer to `readdirplus`, which includes the attributes.
const LISTED_BYTES: usize = 160;

/// The first two names in each directory listing, each with the position after it.
const DOTS: [(u64, &str); 2] = [(1, "."), (DOTS_END, "..")];
const DOTS_END: u64 = 2;

/// Answers `readdir` with as many entries as fit, from the position `from` on.
pub(super) async fn reply_names(
    tree: &Tree,
    caller: Caller,
    listing: &OpenDirectory,
    ino: INodeNo,
    from: u64,
    mut reply: ReplyDirectory,
) {
    for (position, name) in DOTS.into_iter().skip(usize::try_from(from).unwrap_or(usize::MAX)) {
        if reply.add(ino, position, FileType::Directory, name) {
            return reply.ok();
        }
    }
    let count = reply.remaining_capacity() / NAMED_BYTES;
    let list = tree.list(listing, from.saturating_sub(DOTS_END), count);
    tree.calls_on(listing.id)
        .run(caller, Order::Free, reply, list, |mut reply, listed| match listed {
            Ok(entries) => {
                for (KernelEntry { entry, attributes, .. }, next) in entries {
                    if reply.add(attributes.ino, next + DOTS_END, attributes.kind, &entry.name) {
                        break;
                    }
                }
                reply.ok();
            }
            Err(error) => reply.error(error),
        })
        .await;
}

/// Like [`reply_names`], for `readdirplus`.
pub(super) async fn reply_names_and_attributes(
    tree: &Tree,
    caller: Caller,
    listing: &OpenDirectory,
    ino: INodeNo,
    from: u64,
    mut reply: ReplyDirectoryPlus,
) {
    for (position, name) in DOTS.into_iter().skip(usize::try_from(from).unwrap_or(usize::MAX)) {
        // The kernel already knows the attributes of `.` and `..`.
        if reply.add(position, name, &Duration::ZERO, &placeholder_attributes(ino), GENERATION) {
            return reply.ok();
        }
    }
    let count = reply.remaining_capacity() / LISTED_BYTES;
    let list = tree.list(listing, from.saturating_sub(DOTS_END), count);
    tree.calls_on(listing.id)
        .run(caller, Order::Free, reply, list, |mut reply, listed| match listed {
            Ok(entries) => {
                for (shown, next) in entries {
                    let KernelEntry { entry, attributes, .. } = &shown;
                    let valid = tree.validity_of_listed(listing.id, &shown);
                    if reply.add(next + DOTS_END, &entry.name, &valid, attributes, GENERATION) {
                        break;
                    }
                    tree.record_listed(listing.id, &shown, valid);
                }
                reply.ok();
            }
            Err(error) => reply.error(error),
        })
        .await;
}
