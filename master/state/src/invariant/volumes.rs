//! The invariants of volumes: stand-ins match the list, and ids stay in their group's range.

use std::collections::BTreeMap;

use gfs_proto::volume::Group;

use super::ensure;
use crate::lookup::{read, volumes};
use crate::schema::attributes::SEARCH_FOR_ALL;
use crate::schema::format::{Counters, Entry};
use crate::schema::reply::Rejected;
use crate::schema::table::View;

pub(super) fn check(
    view: &dyn View,
    entries: &BTreeMap<u64, Entry>,
    counters: &Counters,
) -> Result<(), String> {
    let text = |error: Rejected| error.to_string();
    let list = volumes::volume_list(view).map_err(text)?;
    let own = volumes::own_volume(view).map_err(text)?;
    let range = volumes::group_with_range(view).map_err(text)?;
    let next = [counters.next_entry.raw(), counters.next_chunk.raw()];
    ensure(range.is_none_or(|group| next.iter().all(|id| group.owns(*id))), || {
        format!("{counters:?} have left the range of {range:?}")
    })?;
    let mut below: BTreeMap<u64, u32> = BTreeMap::new();
    for row in list.in_tree() {
        let stub = row.group.top_directory();
        let path = read::path_of(view, stub).map_err(text)?;
        ensure(path.as_deref() == Some(row.path.as_str()), || format!("{row:?} has its stub at {path:?}"))?;
        ensure(read::is_empty(view, stub), || format!("the stub of {} has names", row.path))?;
        let parent = |id: &u64| Some(entries.get(id)?.parent()?.raw());
        std::iter::successors(parent(&stub.raw()), parent).for_each(|id| *below.entry(id).or_default() += 1);
    }
    for (id, entry) in entries {
        let count = below.get(id).copied().unwrap_or(0);
        ensure(entry.more.volumes_below == count, || format!("{entry} has {count} volumes below it"))?;
        ensure(count == 0 || entry.mode() & SEARCH_FOR_ALL == SEARCH_FOR_ALL, || {
            format!("{entry} is above a volume, but not everybody may search it")
        })?;
        let is_retired = own.as_ref().is_some_and(|own| own.is_retired);
        let expected = match range {
            Some(_) if is_retired => Some(Group::ROOT),
            Some(group) if !group.owns(*id) => Some(Group::of_id(*id)),
            Some(_) | None => None,
        };
        ensure(entry.more.stands_for == expected, || format!("{entry} must stand for {expected:?}"))?;
        let is_listed = list.in_tree().any(|row| row.group.top_directory() == entry.id);
        ensure(entry.is_stub() == is_listed, || format!("{entry} and the list of volumes disagree"))?;
    }
    let Some(own) = own else { return Ok(()) };
    let copies = entries.values().filter(|entry| !own.group.owns(entry.id.raw()));
    ensure(copies.clone().count() == own.path.names().count(), || {
        "a copy is missing, or too many".to_owned()
    })?;
    ensure(copies.into_iter().all(|copy| copy.more.subdirectories == 1), || {
        "a copy has other names".to_owned()
    })
}
