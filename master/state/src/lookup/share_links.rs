//! Finds share links. A link that has ended has no row, unless it has only expired.

use gfs_proto::access::{Fingerprint, LinkId};
use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::schema::codec::decode;
use crate::schema::reply::Rejected;
use crate::schema::share_links::{
    CONDITIONS, LINKS, LinkCondition, LinkSummary, SUMMARY, ShareLink, TURNED_OFF, end_of_hashes, link_key,
};
use crate::schema::table::{Table, View};

pub fn are_turned_off(view: &dyn View) -> bool {
    view.get(Table::System, &TURNED_OFF).is_some()
}

/// The number of stored links, with those that have expired since the last new one was made.
pub fn count(view: &dyn View) -> Result<u32, Rejected> {
    Ok(summary(view)?.count)
}

pub(crate) fn summary(view: &dyn View) -> Result<LinkSummary, Rejected> {
    Ok(read::row(view, Table::System, &SUMMARY)?.unwrap_or_default())
}

pub fn find(view: &dyn View, secret: Fingerprint) -> Result<Option<ShareLink>, Rejected> {
    read::row(view, Table::System, &link_key(secret))
}

/// The links with this id. There are several only if a client has chosen its hash to match another.
pub fn with_id(view: &dyn View, id: LinkId, limit: usize) -> Result<Vec<ShareLink>, Rejected> {
    let prefix = [&[LINKS][..], &id.0].concat();
    links_in(view, &prefix, &end_of_hashes(&prefix), limit)
}

/// The links whose hashes come after `after`.
pub fn page(view: &dyn View, after: Option<Fingerprint>, limit: usize) -> Result<Vec<ShareLink>, Rejected> {
    let from = after.map_or_else(|| vec![LINKS], |after| [link_key(after), vec![0]].concat());
    links_in(view, &from, &[LINKS + 1], limit)
}

fn links_in(view: &dyn View, from: &[u8], until: &[u8], limit: usize) -> Result<Vec<ShareLink>, Rejected> {
    let rows = view.scan(Table::System, from, until, limit);
    rows.iter().map(|(_, row)| decode(row).map_err(|_| Rejected::Damaged {})).collect()
}

pub(crate) fn with_condition(view: &dyn View, condition: LinkCondition<'_>) -> Vec<Fingerprint> {
    let prefix = condition.prefix();
    hashes_in(view, &prefix, &end_of_hashes(&prefix))
}

pub(crate) fn expired(view: &dyn View, now: UnixMs) -> Vec<Fingerprint> {
    let [first, last] = [UnixMs::default(), now].map(|date| LinkCondition::Date(date).prefix());
    hashes_in(view, &first, &end_of_hashes(&last))
}

pub(crate) fn all(view: &dyn View) -> Vec<Fingerprint> {
    hashes_in(view, &[LINKS], &[LINKS + 1])
}

fn hashes_in(view: &dyn View, from: &[u8], until: &[u8]) -> Vec<Fingerprint> {
    let rows = view.scan(Table::System, from, until, usize::MAX);
    rows.iter().filter_map(|(key, _)| key.last_chunk().copied().map(Fingerprint)).collect()
}

/// Whether the link's path still leads to its file, through the same directories.
pub(crate) fn is_in_place(view: &dyn View, link: &ShareLink) -> Result<bool, Rejected> {
    let entries = link.directories.iter().skip(1).chain([&link.file]);
    let is_whole = link.directories.len() == link.path.names().count()
        && link.directories.first() == Some(&gfs_proto::id::EntryId::ROOT);
    link.names().zip(entries).try_fold(is_whole, |is_so, ((directory, name), entry)| {
        Ok(is_so && read::child_id(view, directory, name)? == Some(*entry))
    })
}

/// Whether this group has the link's file. If not, this is the root group, and a volume has it.
pub fn has_file(view: &dyn View, link: &ShareLink) -> Result<bool, Rejected> {
    Ok(crate::lookup::volumes::group_with_range(view)?.is_none_or(|group| group.owns(link.file.raw())))
}

/// Checks that links, their conditions and their summary agree, and that no command has overlooked a link.
pub(crate) fn check_invariants(view: &dyn View) -> Result<(), String> {
    let check = || -> Result<bool, Rejected> {
        let (links, summary, now) = (page(view, None, usize::MAX)?, summary(view)?, read::clock(view)?);
        let mut wanted: Vec<_> = links.iter().flat_map(ShareLink::condition_keys).collect();
        wanted.sort();
        wanted.dedup();
        let stored = view.scan(Table::System, &[CONDITIONS], &[CONDITIONS + 1], usize::MAX);
        for link in links.iter().filter(|link| link.expires_at > now) {
            if link.expires_at > summary.until || (has_file(view, link)? && !is_in_place(view, link)?) {
                return Ok(false);
            }
        }
        Ok(stored.into_iter().map(|(key, _)| key).eq(wanted) && summary.count as usize == links.len())
    };
    match check() {
        Ok(true) => Ok(()),
        Ok(false) => Err("the share links disagree with their indexes or their files".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
