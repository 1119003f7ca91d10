//! Transient faults of the disks of all servers at once, for runs with `--disk-errors`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_memory_files::{Fault, FileOperation};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::hosts::Server;

/// A fault that hits every call ends a start at its first step. Rarer ones reach the later steps.
const ONE_IN: [u64; 5] = [1, 1, 3, 10, 40];

/// Makes some operations of these chunkservers fail until their faults are ended. Returns a description.
pub(crate) fn inject(chunkservers: &[Rc<Server>], dice: &mut StdRng) -> String {
    let all = FileOperation::ALL.into_iter();
    // A failed write leads to a restart, which hides what other faults have left behind. So it is the rarer case.
    let operations: Vec<FileOperation> = match dice.random_range(0..8) {
        0 => all.collect(),
        1..=3 => all.filter(|operation| !operation.is_write_or_sync()).collect(),
        _ => FileOperation::ALL.choose(dice).into_iter().copied().collect(),
    };
    let error = Fault::ERRORS[dice.random_range(0..Fault::ERRORS.len())];
    let one_in = ONE_IN[dice.random_range(0..ONE_IN.len())];
    for server in chunkservers {
        server
            .files
            .inject(Fault::new(&operations, error).one_in(one_in).after(dice.random_range(0..one_in)));
    }
    format!("one of {one_in} calls of {operations:?} fails with {error}")
}

/// Makes the next batch of disk operations of a server wait.
pub(crate) fn hang(server: &Server, time: Duration) {
    server.knobs.stall_us.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
}

/// How many writes and syncs of a server have failed in the whole run.
pub(crate) fn count_failed_writes(server: &Server) -> u64 {
    let failures = server.files.injected_failures().into_iter();
    failures.filter(|(operation, _)| operation.is_write_or_sync()).map(|(_, count)| count).sum()
}

/// How many calls have failed on all servers, under names for the report.
pub(crate) fn count_failures<'a>(servers: impl Iterator<Item = &'a Rc<Server>>) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for (operation, count) in servers.flat_map(|server| server.files.injected_failures()) {
        *counts.entry(format!("Failed{operation:?}")).or_default() += count;
    }
    counts
}

/// Describes the disks of a chunkserver that are out of use.
pub(crate) fn failed_disks(server: &Server) -> Vec<String> {
    let store = server.store.borrow().clone();
    let failures = store.iter().flat_map(|store| store.disks()).filter_map(|disk| disk.failure);
    failures
        .map(|why| {
            format!("a disk of {} is out of use, although no write or sync failed: {why}", server.name)
        })
        .collect()
}
