//! Invariants of versions and object locks.

use std::collections::BTreeMap;

use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::versions::Versioning;

use super::{decode_row, ensure};
use crate::lookup::file_versions::{self, VersionedName};
use crate::lookup::{path_walk, read};
use crate::schema::file_versions::VersionOrigin;
use crate::schema::format::{Entry, Sums, system};
use crate::schema::table::{Table, View};

/// What the file versions of each top add to its totals.
pub(super) fn sums(view: &dyn View, entries: &BTreeMap<u64, Entry>) -> Result<Vec<(EntryId, Sums)>, String> {
    let mut found = Vec::new();
    for top in entries.values().filter(|entry| entry.has_versions()) {
        let mut last_key = None;
        for row in file_versions::first_rows(view, top.id, usize::MAX) {
            let (at, file_version) =
                file_versions::decode_file_version(&row).map_err(|error| error.to_string())?;
            let is_newest = last_key.replace(at.key.clone()).as_ref() != Some(&at.key);
            ensure(file_version.old_since.is_some() || (is_newest && file_version.file.is_none()), || {
                format!("{at:?} is not the newest marker, but has no date since which it is old")
            })?;
            found.push((
                top.id,
                Sums::of_file_version(file_version.file.and_then(|id| entries.get(&id.raw()))),
            ));
        }
    }
    Ok(found)
}

/// Each directory's row of origins counts the file versions that name the directory.
pub(super) fn check_origins(view: &dyn View, entries: &BTreeMap<u64, Entry>) -> Result<(), String> {
    let start = file_versions::origins_start(view).map_err(|error| error.to_string())?;
    let mut counted: BTreeMap<Vec<u8>, (u64, u64)> = BTreeMap::new();
    for top in entries.values().filter(|entry| entry.has_versions()) {
        for row in file_versions::first_rows(view, top.id, usize::MAX) {
            let (at, file_version) =
                file_versions::decode_file_version(&row).map_err(|error| error.to_string())?;
            if start.is_none_or(|start| at.order < start.order) {
                continue;
            }
            let sums = Sums::of_file_version(file_version.file.and_then(|id| entries.get(&id.raw())));
            for directory in &file_version.directories {
                let (versions, bytes) = counted.entry(system::version_origin_key(directory.id)).or_default();
                (*versions, *bytes) = (*versions + 1, *bytes + sums.version_bytes);
            }
        }
    }
    for row in
        view.scan(Table::System, &[system::VERSION_ORIGINS], &[system::VERSION_ORIGINS + 1], usize::MAX)
    {
        let origin: VersionOrigin = decode_row(&row)?;
        let found = counted.remove(&row.0).unwrap_or_default();
        ensure(found == (origin.versions, origin.bytes), || format!("{origin:?} should count {found:?}"))?;
    }
    ensure(counted.is_empty(), || format!("no rows count the file versions {counted:?}"))
}

/// No top lies below another one. Exactly the visible files of locked directories are immutable; they have one name, and no
/// report about their chunks is expected.
pub(super) fn check(view: &dyn View, entries: &BTreeMap<u64, Entry>) -> Result<(), String> {
    for entry in entries.values() {
        let more = &entry.more;
        let (directory, name) =
            entry.file_version_key().map_or((entry.parent(), entry.name()), |at| (Some(at.top), &at.key));
        let ancestors = directory.map(|id| path_walk::directories_down_to(view, id)).transpose();
        let ancestors = ancestors.map_err(|error| error.to_string())?.unwrap_or_default();
        ensure(
            !entry.has_versions() || (entry.is_directory() && !ancestors.iter().any(Entry::has_versions)),
            || format!("{entry} can't have versions"),
        )?;
        ensure(more.lock.is_none() || more.versioning == Versioning::On, || {
            format!("{entry} is locked without versions")
        })?;
        let is_locked = !entry.is_directory()
            && VersionedName::of(&ancestors, name).is_some_and(|name| name.top.more.lock.is_some());
        ensure(more.is_immutable == is_locked, || {
            format!("{entry} must be immutable exactly if it is locked")
        })?;
        if !is_locked {
            ensure(more.retention.is_none() && more.legal_hold.is_none(), || {
                format!("{entry} can't be retained")
            })?;
            continue;
        }
        let is_watched = |index| {
            let handle = read::file_chunk(view, entry.id, ChunkIndex::from_raw(index)).unwrap_or_default();
            view.get(Table::System, &system::watched_chunk_key(handle, entry.id)).is_some()
        };
        let is_live = ancestors.first().is_some_and(|first| first.id == EntryId::ROOT);
        ensure(
            entry.is_file() && is_live && more.further_names == 0 && !(0..entry.chunk_count).any(is_watched),
            || format!("{entry} is immutable, but can be changed or lost"),
        )?;
    }
    Ok(())
}
