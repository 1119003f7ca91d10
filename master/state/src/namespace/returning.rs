//! The rules for an entry that returns from the trash or from an old version: its directories are made as they were, and it
//! reaches no more users than before.

use std::fmt::Display;

use gfs_proto::versions::VersionRule;

use crate::change::Change;
use crate::lookup::file_versions;
use crate::namespace::entries::{self, NewEntry};
use crate::schema::attributes::{Changes, FormerDirectory};
use crate::schema::command::UNDO_LEVEL;
use crate::schema::file_versions::refusal;
use crate::schema::format::{Entry, EntryKind};
use crate::schema::reply::Rejected;
use crate::schema::table::View;

const GROUP_SEARCHES: u32 = 0o010;
const OTHERS_SEARCH: u32 = 0o001;
const BOTH_SEARCH: u32 = GROUP_SEARCHES | OTHERS_SEARCH;

/// Former directories with the rights that they have now, or had last.
pub(crate) fn last_rights(
    view: &dyn View,
    former: &[FormerDirectory],
) -> Result<Vec<FormerDirectory>, Rejected> {
    former.iter().map(|directory| file_versions::present_or_former(view, directory)).collect()
}

/// A directory that is made in place of one that is gone.
pub(crate) struct Successor<'a> {
    pub name: &'a str,
    pub was: &'a FormerDirectory,
    pub extended: &'a [(String, Vec<u8>)],
    /// Whether it has the former path. Only there may a user make a directory that belongs to somebody else.
    pub(crate) is_in_place: bool,
}

/// Makes the directory in the last one of `ancestors`, and adds it to them.
pub(crate) fn make_again(
    change: &mut Change<'_>,
    ancestors: &mut Vec<Entry>,
    new: &Successor<'_>,
) -> Result<(), Rejected> {
    let [owner, group] = [new.was.owner, new.was.group].map(|id| Some(id).filter(|id| *id != 0));
    let changes = &Changes {
        mode: Some(new.was.mode),
        owner,
        group,
        extended: new.extended.to_vec(),
        ..Changes::default()
    };
    let mut made = entries::insert_entry(
        change,
        ancestors,
        NewEntry::without_content(new.name, EntryKind::Directory {}, changes),
    )?;
    if new.is_in_place && change.level() >= UNDO_LEVEL {
        (made.more.mode, made.more.owner, made.more.group) = (changes.mode, owner, group);
        change.put_entry(&made);
    }
    ancestors.push(made);
    Ok(())
}

/// Takes rights from an entry if its `present` directories let in users whom its `former` ones kept out. The caller stores
/// the entry.
// Guard version_escapes: another directory may have the name of a private one by now.
pub(crate) fn close_if_exposed(
    change: &Change<'_>,
    entry: &mut Entry,
    (former, present): (&[FormerDirectory], &[FormerDirectory]),
    what: impl Display,
) -> Result<(), Rejected> {
    let searchers = if change.level() >= UNDO_LEVEL {
        newly_admitted(entry, former, present)
    } else {
        former.iter().zip(present).fold(0, |opened, (was, is)| opened | (is.mode & !was.mode)) & BOTH_SEARCH
    };
    let closed_mode = entry.mode() & !(searchers * 0o7);
    if closed_mode != entry.mode() && !matches!(entry.kind, EntryKind::Symlink { .. }) {
        entry.check_is_mutable().map_err(|_| refusal(VersionRule::Private, what))?;
        entry.more.mode = Some(closed_mode);
        entry.mark_attributes_changed(change.date(), change.change_counter());
    }
    Ok(())
}

/// Which of the entry's group and others include users whom only the former directories kept out.
fn newly_admitted(entry: &Entry, former: &[FormerDirectory], present: &[FormerDirectory]) -> u32 {
    let is_among =
        |all: &[FormerDirectory], one: &FormerDirectory| all.iter().any(|other| other.id == one.id);
    let is_replaced =
        |was: &FormerDirectory| present.iter().any(|is| !is_among(former, is) && admits_no_more(is, was));
    let lost = former
        .iter()
        .filter(|was| was.mode & BOTH_SEARCH != BOTH_SEARCH && !is_among(present, was) && !is_replaced(was));
    let admitted = |was: &FormerDirectory| {
        let is_for_its_group = was.mode & GROUP_SEARCHES != 0 && was.group == entry.group_or_root();
        if is_for_its_group { OTHERS_SEARCH } else { BOTH_SEARCH }
    };
    lost.map(admitted).fold(0, |all, one| all | one)
}

/// Whether each user who may search `is` could search `was`. An owner can give itself any right, and root needs none.
fn admits_no_more(is: &FormerDirectory, was: &FormerDirectory) -> bool {
    let searchers = is.mode & BOTH_SEARCH;
    (is.owner == was.owner || is.owner == 0)
        && searchers & !was.mode == 0
        && (searchers == 0 || is.group == was.group)
}
