//! Which sessions have which locks. `state/locks.rs` adds and removes them.

use gfs_proto::id::ClientId;
use gfs_proto::locks::ranges::LockMode;
use gfs_proto::locks::{LockKind, LockRange, LockTarget};

use crate::lookup::permissions::{self, DataUse};
use crate::lookup::read;
use crate::schema::codec::decode;
use crate::schema::locks::{self, HeldRanges, LastGrant, LockHolder, LockSummary};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

pub fn summary(view: &dyn View) -> Result<LockSummary, Rejected> {
    Ok(read::row(view, Table::System, &locks::SUMMARY)?.unwrap_or_default())
}

pub fn holder(view: &dyn View, client: ClientId) -> Result<Option<LockHolder>, Rejected> {
    read::row(view, Table::System, &locks::holder_key(client))
}

pub fn holders(view: &dyn View) -> Result<Vec<(ClientId, LockHolder)>, Rejected> {
    let rows = view.scan(Table::System, &[locks::HOLDERS], &[locks::HOLDERS + 1], usize::MAX);
    let parse = |(key, value): &(Vec<u8>, Vec<u8>)| Some((locks::client_of_key(key)?, decode(value).ok()?));
    rows.iter().map(|row| parse(row).ok_or(Rejected::Damaged {})).collect()
}

pub fn held_ranges(view: &dyn View, target: LockTarget) -> Result<HeldRanges, Rejected> {
    Ok(read::row(view, Table::System, &locks::target_key(target))?.unwrap_or_default())
}

/// The locks of other sessions that keep `client` from `wanted`.
pub fn obstacles(
    held: &HeldRanges,
    client: ClientId,
    wanted: LockRange,
) -> impl Iterator<Item = (ClientId, LockRange)> {
    held.iter().copied().filter(move |(owner, range)| *owner != client && range.conflicts_with(wanted))
}

pub fn last_grant(
    view: &dyn View,
    client: ClientId,
    target: LockTarget,
) -> Result<Option<LastGrant>, Rejected> {
    read::row(view, Table::System, &locks::grant_key(client, target))
}

/// The first targets on which a session has locks.
pub(crate) fn targets_of(
    view: &dyn View,
    client: ClientId,
    limit: usize,
) -> Result<Vec<LockTarget>, Rejected> {
    let from = locks::grants_prefix(client);
    targets_between(view, &from, &[&from[..], &[0xff; 10]].concat(), limit)
}

/// The first targets that have locks.
pub fn targets(view: &dyn View, limit: usize) -> Result<Vec<LockTarget>, Rejected> {
    targets_between(view, &[locks::TARGETS], &[locks::TARGETS + 1], limit)
}

fn targets_between(
    view: &dyn View,
    from: &[u8],
    until: &[u8],
    limit: usize,
) -> Result<Vec<LockTarget>, Rejected> {
    let rows = view.scan(Table::System, from, until, limit);
    rows.iter().map(|(key, _)| locks::target_of_key(key).ok_or(Rejected::Damaged {})).collect()
}

/// As on Linux, `flock` needs any open file, and `fcntl` one that is open for reading or writing, by the mode.
pub fn check_may_lock(view: &dyn View, target: LockTarget, mode: LockMode) -> Result<(), Rejected> {
    let needed = match (target.kind, mode) {
        (LockKind::Flock, _) => DataUse::Hold,
        (LockKind::Fcntl, LockMode::Shared) => DataUse::Read,
        (LockKind::Fcntl, LockMode::Exclusive) => DataUse::Write,
    };
    permissions::file_for(view, target.file, needed).map(drop)
}
