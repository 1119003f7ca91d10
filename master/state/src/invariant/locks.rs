//! Invariants of the locks between hosts.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::ClientId;

use super::ensure;
use crate::lookup::{locks, read};
use crate::schema::locks::{GRANTS, grant_key};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// No two sessions have locks that conflict, and the rows of holders and grants match the locks.
pub(super) fn check(view: &dyn View) -> Result<(), String> {
    let text = |error: Rejected| error.to_string();
    let mut counted: BTreeMap<ClientId, u32> = BTreeMap::new();
    let mut grants = BTreeSet::new();
    for target in locks::targets(view, usize::MAX).map_err(text)? {
        let held = locks::held_ranges(view, target).map_err(text)?;
        ensure(!held.is_empty(), || format!("{target} has a row, but no locks"))?;
        for (client, range) in &held {
            ensure(locks::obstacles(&held, *client, *range).next().is_none(), || {
                format!("{target}: {held:?} conflict")
            })?;
            *counted.entry(*client).or_default() += 1;
            grants.insert(grant_key(*client, target));
        }
    }
    let listed =
        view.scan(Table::System, &[GRANTS], &[GRANTS + 1], usize::MAX).into_iter().map(|(key, _)| key);
    ensure(listed.eq(grants), || "the grants don't match the locks".to_owned())?;
    let (all, holders) = (locks::summary(view).map_err(text)?, locks::holders(view).map_err(text)?);
    let stored = holders.iter().map(|(client, holder)| (*client, holder.ranges));
    ensure(stored.eq(counted) && holders.len() == all.holders as usize, || {
        format!("{holders:?} don't match the locks, or {all:?}")
    })?;
    ensure(holders.iter().all(|(_, holder)| (1..=all.marks_changed).contains(&holder.mark)), || {
        format!("{holders:?} have a mark that was never given out")
    })?;
    let ended =
        holders.iter().map(|(client, _)| *client).filter(|client| read::session(view, *client).is_err());
    let ended: BTreeSet<ClientId> = ended.collect();
    ensure(ended.len() == all.ended.len() && all.ended.iter().all(|client| ended.contains(client)), || {
        format!("the holders {ended:?} have no session, but {all:?}")
    })
}
