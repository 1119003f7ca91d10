//! Object locks (docs/develop/decisions/0056). Unlike permissions, these rules also bind administrators and gateways.
//!
//! A file in a locked directory is *immutable* from the command that names it. It can only become an old version, and
//! leave for the trash when nothing protects it any more.

use std::fmt::Display;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkIndex};
use gfs_proto::versions::{RetentionMode, VersionId, VersionRule, is_hidden_name};

use crate::change::Change;
use crate::events::note;
use crate::lookup::file_versions::{self, Version, VersionPath, VersionedName};
use crate::lookup::{frozen, permissions, read};
use crate::metadata::directory_sums;
use crate::namespace::entries::NameSlot;
use crate::namespace::versions::Arrival;
use crate::schema::address::Address;
use crate::schema::attributes::Changes;
use crate::schema::command::VERSIONS_LEVEL;
use crate::schema::file_versions::{ObjectLock, ProtectionChange, Retention, refusal};
use crate::schema::format::{Chunk, Entry, system};
use crate::schema::reply::{Applied, Denial, Rejected};
use crate::schema::table::Table;

/// The longest compliance retention unless an administrator sets another: ten years. Nobody can free that space.
const LONGEST_DEFAULT_MS: u64 = 3653 * 86_400_000;

/// The settings of a lock, with the longest retention filled in.
pub(crate) fn checked_settings(
    change: &Change<'_>,
    wanted: ObjectLock,
    present: Option<ObjectLock>,
    at: &Address,
) -> Result<ObjectLock, Rejected> {
    let kept = present.map_or(LONGEST_DEFAULT_MS, |present| present.longest_ms);
    let lock =
        ObjectLock { longest_ms: if wanted.longest_ms == 0 { kept } else { wanted.longest_ms }, ..wanted };
    default_retention(change, lock)
        .map_or(Ok(()), |default| check_new_retention(change, lock, default, at))?;
    Ok(lock)
}

fn default_retention(change: &Change<'_>, lock: ObjectLock) -> Option<Retention> {
    let default = lock.default?;
    Some(Retention {
        mode: default.mode,
        until: change.date().plus(Duration::from_millis(default.period_ms)),
    })
}

fn check_new_retention(
    change: &Change<'_>,
    lock: ObjectLock,
    retention: Retention,
    what: impl Display,
) -> Result<(), Rejected> {
    let until = change.date().plus(Duration::from_millis(lock.longest_ms));
    if retention.mode == RetentionMode::Compliance && retention.until > until {
        return Err(Rejected::Versions { what: what.to_string(), rule: VersionRule::TooLong, until });
    }
    if retention.until <= change.date() { Err(refusal(VersionRule::InThePast, what)) } else { Ok(()) }
}

/// Makes a file that has just got a name in a locked directory immutable, with the retention in `changes` or the default
/// one. Returns whether it has done so. The caller stores the file.
pub(crate) fn protect_if_locked(
    change: &Change<'_>,
    (ancestors, name): (&[Entry], &str),
    entry: &mut Entry,
    changes: &Changes,
) -> Result<bool, Rejected> {
    let lock = VersionedName::of(ancestors, name).and_then(|name| name.top.more.lock);
    let Some(lock) = lock.filter(|_| entry.is_file()) else {
        let rule = if lock.is_some() { VersionRule::NotANewFile } else { VersionRule::NoLock };
        return if changes.protects() { Err(refusal(rule, name)) } else { Ok(false) };
    };
    changes.retention.map_or(Ok(()), |retention| check_new_retention(change, lock, retention, name))?;
    // Guard retention_by_old_clock: the state's clock stands still while the date is unknown.
    if changes.retention.is_none() && lock.default.is_some() && change.known_date().is_none() {
        return Err(Rejected::DateUnknown {});
    }
    entry.more.is_immutable = true;
    entry.more.retention = changes.retention.or_else(|| default_retention(change, lock));
    entry.more.legal_hold = changes.legal_hold;
    Ok(true)
}

/// Makes sure that nobody can write a file any more, and that no late report changes its length. `has_final_length` says
/// that its writer has told the length.
// Guard locked_under_lease: a writer needs no command while its lease runs.
pub(crate) fn close_chunks(
    change: &mut Change<'_>,
    file: &Entry,
    has_final_length: bool,
) -> Result<(), Rejected> {
    for index in (0..file.chunk_count).map(ChunkIndex::from_raw) {
        let handle = read::file_chunk(change.view(), file.id, index)?;
        let chunk = read::chunk(change.view(), handle).map_err(|_| Rejected::Damaged {})?;
        let is_watched =
            change.view().get(Table::System, &system::watched_chunk_key(handle, file.id)).is_some();
        if chunk.lease.is_some() || chunk.pending.is_some() || (is_watched && !has_final_length) {
            return Err(Rejected::Unfinished { file: file.id, handle });
        }
        change.put_or_remove_watched_chunk(handle, file.id, None);
        // Repairs and `check_may_lose_data` go by the chunk's file.
        if chunk.file != file.id {
            change.put_chunk_without_notifying(&Chunk { file: file.id, ..chunk });
        }
    }
    Ok(())
}

/// Refuses to give up a part of an immutable file's chunk.
pub(crate) fn check_may_lose_data(change: &Change<'_>, handle: ChunkHandle) -> Result<(), Rejected> {
    if change.level() < VERSIONS_LEVEL {
        return Ok(());
    }
    let file = file_versions::immutable_file_of(change.view(), &read::chunk(change.view(), handle)?)?;
    file.map_or(Ok(()), |file| check_is_unprotected(change, &file, false, file.id))
}

/// Refuses to move an entry out of its place in a locked directory, or a tree with one. Tells how it would arrive.
pub(crate) fn check_move(
    change: &Change<'_>,
    from: &NameSlot,
    entry: &Entry,
    at: &Address,
) -> Result<Arrival, Rejected> {
    entry.check_is_mutable()?;
    if entry.is_directory() && change.level() >= VERSIONS_LEVEL {
        let is_inside = from.versioned().is_some_and(|name| name.top.more.lock.is_some());
        if is_inside || directory_sums::subtree_sums(change, entry)?.locked > 0 {
            return Err(refusal(VersionRule::HoldsLock, at));
        }
    }
    let is_hidden =
        is_hidden_name(&from.name) || from.ancestors.iter().any(|above| is_hidden_name(above.name()));
    let is_upload = is_hidden && entry.is_file() && entry.more.further_names == 0;
    Ok(if is_upload { Arrival::Uploaded } else { Arrival::Brought })
}

/// Refuses to remove a tree that has both a locked directory and content.
pub(crate) fn check_tree_removal(
    change: &Change<'_>,
    directory: &Entry,
    what: impl Display,
) -> Result<(), Rejected> {
    if change.level() < VERSIONS_LEVEL {
        return Ok(());
    }
    let sums = directory_sums::subtree_sums(change, directory)?;
    if sums.locked > 0 && sums.files + sums.versions > 0 {
        Err(refusal(VersionRule::HoldsLock, what))
    } else {
        Ok(())
    }
}

/// Refuses all changes of an immutable file's attributes, except for its tags and for more replicas.
pub(crate) fn check_changes(entry: &Entry, changes: &Changes) -> Result<(), Rejected> {
    if changes.protects() {
        return Err(refusal(VersionRule::NotANewFile, entry.id));
    }
    if !entry.more.is_immutable {
        return Ok(());
    }
    let allowed = Changes {
        replication: changes.replication.filter(|replicas| *replicas >= entry.replication),
        extended: changes.extended.clone(),
        ..Changes::default()
    };
    if *changes != allowed {
        return entry.check_is_mutable();
    }
    changes.extended.iter().try_for_each(|(name, _)| entry.check_attribute_is_mutable(name))
}

/// Refuses while a retention runs, unless it is one of governance that an administrator bypasses.
fn check_retention_yields(
    change: &Change<'_>,
    file: &Entry,
    bypasses_governance: bool,
    what: impl Display,
) -> Result<(), Rejected> {
    // Guard lock_ended_by_clock: the state's clock stays ahead once the masters' clocks were wrong.
    let is_running = |retention: &Retention| change.known_date().is_none_or(|date| date <= retention.until);
    let Some(Retention { mode, until }) = file.more.retention.filter(is_running) else { return Ok(()) };
    let rule = match mode {
        RetentionMode::Governance if bypasses_governance && change.view().actor().is_none() => return Ok(()),
        RetentionMode::Governance => VersionRule::Governance,
        RetentionMode::Compliance => VersionRule::Compliance,
    };
    Err(Rejected::Versions { what: what.to_string(), rule, until })
}

pub(crate) fn check_is_unprotected(
    change: &Change<'_>,
    file: &Entry,
    bypasses_governance: bool,
    what: impl Display,
) -> Result<(), Rejected> {
    check_retention_yields(change, file, bypasses_governance, &what)?;
    if file.more.legal_hold == Some(true) { Err(refusal(VersionRule::LegalHold, what)) } else { Ok(()) }
}

/// Changes the retention or the legal hold of a version.
pub(crate) fn retain(
    change: &mut Change<'_>,
    at: &Address,
    id: Option<VersionId>,
    wanted: ProtectionChange,
) -> Result<Applied, Rejected> {
    let view = change.view();
    let path = VersionPath::find(view, at)?;
    let locked = path.name().and_then(|name| Some((name.top, name.top.more.lock?)));
    let (top, lock) = locked.ok_or_else(|| refusal(VersionRule::NoLock, at))?;
    let mut file = match path.version(view, id, at)? {
        Version::Current(file) => file,
        Version::Old(_, marker) => {
            read::entry(view, marker.file.ok_or_else(|| refusal(VersionRule::IsMarker, at))?)?
        }
    };
    let owns_top = file_versions::acts_as_owner(view, top)?;
    permissions::require(view, at, Denial::Owner {}, |actor| actor.owns(&file) || owns_top)?;
    let ends_hold = file.more.legal_hold == Some(true) && wanted.legal_hold == Some(false);
    permissions::require(view, at, Denial::Versions {}, |_| !ends_hold || owns_top)?;
    frozen::check_not_frozen(view, file.id)?;
    if let Some(new) = wanted.retention {
        let grows = new
            .zip(file.more.retention)
            .is_some_and(|(new, old)| new.mode == old.mode && new.until >= old.until);
        if !grows {
            check_retention_yields(change, &file, wanted.bypasses_governance, at)?;
        }
        new.map_or(Ok(()), |new| check_new_retention(change, lock, new, at))?;
        file.more.retention = new;
    }
    file.more.legal_hold = wanted.legal_hold.or(file.more.legal_hold);
    // Lifecycles count a file's age from the time of its last change, so only the counter rises.
    file.more.change = change.change_counter();
    change.put_entry(&file);
    note::attributes_changed(change, &file, std::iter::empty())?;
    Ok(Applied::Entry { entry: file })
}
