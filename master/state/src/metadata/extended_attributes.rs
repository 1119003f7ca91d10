//! Extended attributes: small values under names that the caller chooses.

use gfs_proto::id::EntryId;

use crate::change::Change;
use crate::events::note;
use crate::lookup::{frozen, path_walk, permissions, read};
use crate::schema::address::Address;
use crate::schema::codec::decode;
use crate::schema::command::OBJECT_RECORDS_LEVEL;
use crate::schema::format::{self, Entry};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::share_links::LinkCondition;
use crate::schema::table::{Table, View};

/// Maximum total size of an entry's values in bytes, as on Linux.
pub const EXTENDED_BYTES_MAX: usize = 64 * 1024;
/// Longest name in bytes, as on Linux.
pub const EXTENDED_NAME_MAX: usize = 255;
/// Maximum number of attributes of an entry. All names then fit into 64 KiB, the longest list of names on Linux.
pub(crate) const EXTENDED_COUNT_MAX: u32 = 256;
const _: () = assert!(EXTENDED_COUNT_MAX as usize * (EXTENDED_NAME_MAX + 1) <= 64 * 1024);
/// The attributes in which S3 gateways describe the content of a file (`gateway/src/mapping/stored_metadata.rs`).
pub const S3_CONTENT_ATTRIBUTES: [&str; 3] =
    ["trusted.gfs.s3", "trusted.gfs.s3.headers", "trusted.gfs.s3.parts"];

pub(crate) struct AttributeUpdate<'a> {
    pub name: &'a str,
    /// The value of the attribute; `None` removes the attribute.
    pub value: Option<&'a Vec<u8>>,
    pub must_be_new: bool,
    pub must_exist: bool,
}

pub(crate) fn set_or_remove_attribute(
    change: &mut Change<'_>,
    at: &Address,
    new: &AttributeUpdate<'_>,
) -> Result<Applied, Rejected> {
    check_name(new.name)?;
    let named = path_walk::look_up(change.view(), at)?;
    permissions::check_set_extended(change.view(), &named, new.name, at)?;
    named.check_attribute_is_mutable(new.name)?;
    let mut entry = frozen::read_changeable_entry(change.view(), &named)?;
    apply_attribute_update(change, &mut entry, new)?;
    entry.mark_attributes_changed(change.date(), change.change_counter());
    change.put_entry(&entry);
    note::attributes_changed(change, &entry, std::iter::once(new.name))?;
    Ok(Applied::Entry { entry: Entry { place: named.place, ..entry } })
}

/// Records a change of a file's content, and removes the attributes that describe the old content. A gateway can't
/// notice the change itself if the writer restores the modification time. The caller stores the entry.
pub(crate) fn mark_file_written(change: &mut Change<'_>, file: &mut Entry) -> Result<(), Rejected> {
    file.mark_content_changed(change.date(), change.change_counter());
    change.end_share_links_with(LinkCondition::Content(file.id));
    if file.more.extended == 0 || change.level() < OBJECT_RECORDS_LEVEL {
        return Ok(());
    }
    for name in S3_CONTENT_ATTRIBUTES {
        if find(change.view(), file.id, name)?.is_some() {
            let removal = AttributeUpdate { name, value: None, must_be_new: false, must_exist: false };
            apply_attribute_update(change, file, &removal)?;
        }
    }
    Ok(())
}

/// Sets several extended attributes of an entry. The caller stores the entry.
pub(crate) fn put_attributes(
    change: &mut Change<'_>,
    entry: &mut Entry,
    values: &[(String, Vec<u8>)],
) -> Result<(), Rejected> {
    for (name, value) in values {
        check_name(name)?;
        apply_attribute_update(
            change,
            entry,
            &AttributeUpdate { name, value: Some(value), must_be_new: false, must_exist: false },
        )?;
    }
    Ok(())
}

fn apply_attribute_update(
    change: &mut Change<'_>,
    entry: &mut Entry,
    new: &AttributeUpdate<'_>,
) -> Result<(), Rejected> {
    let key = format::extended_key(entry.id, new.name);
    let old: Option<Vec<u8>> = read::row(change.view(), Table::Entry, &key)?;
    if old.is_some() && new.must_be_new {
        return Err(Rejected::AttributeExists { name: new.name.to_owned() });
    }
    if old.is_none() && (new.must_exist || new.value.is_none()) {
        return Err(Rejected::NoSuchAttribute { name: new.name.to_owned() });
    }
    let count = entry.more.extended - u32::from(old.is_some()) + u32::from(new.value.is_some());
    let bytes = |value: Option<&Vec<u8>>| value.map_or(0, Vec::len);
    let total = entry.more.extended_bytes as usize - bytes(old.as_ref()) + bytes(new.value);
    if new.value.is_some() {
        Limit::ExtendedCount {}.check(count as usize, EXTENDED_COUNT_MAX as usize)?;
        Limit::ExtendedBytes {}.check(total, EXTENDED_BYTES_MAX)?;
    }
    entry.more.extended = count;
    entry.more.extended_bytes = u32::try_from(total).map_err(|_| Rejected::Damaged {})?;
    change.put_or_remove_extended(entry.id, new.name, new.value);
    Ok(())
}

fn check_name(name: &str) -> Result<(), Rejected> {
    // NUL separates the names in a listing.
    if name.is_empty() || name.contains('\0') {
        return Err(Rejected::Empty {});
    }
    Limit::ExtendedName {}.check(name.len(), EXTENDED_NAME_MAX)
}

/// The attributes of an entry, by name.
pub fn list(view: &dyn View, entry: EntryId) -> Result<Vec<(String, Vec<u8>)>, Rejected> {
    let from = format::extended_key(entry, "");
    let rows = view.scan(Table::Entry, &from, &format::extended_end_key(entry), EXTENDED_COUNT_MAX as usize);
    let one = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let name = format::parse_extended_key(key).ok_or(Rejected::Damaged {})?;
        Ok((name.to_owned(), decode(value).map_err(|_| Rejected::Damaged {})?))
    };
    rows.iter().map(one).collect()
}

/// The attributes of an entry that the view's actor may read: the one with this name, or all if the name is empty.
pub fn read_visible(view: &dyn View, at: &Address, name: &str) -> Result<Vec<(String, Vec<u8>)>, Rejected> {
    let entry = path_walk::look_up(view, at)?;
    let mut found = if name.is_empty() {
        list(view, entry.id)?
    } else {
        find(view, entry.id, name)?.map(|value| (name.to_owned(), value)).into_iter().collect()
    };
    found.retain(|(name, _)| permissions::is_attribute_visible(view, name));
    if !name.is_empty() || !found.is_empty() {
        permissions::check_read_extended(view, &entry, at)?;
    }
    Ok(found)
}

pub fn find(view: &dyn View, entry: EntryId, name: &str) -> Result<Option<Vec<u8>>, Rejected> {
    read::row(view, Table::Entry, &format::extended_key(entry, name))
}

/// Copies the extended attributes of an entry to its copy. The caller stores the copy.
pub(crate) fn copy_attributes(
    change: &mut Change<'_>,
    original: &Entry,
    copy: &mut Entry,
) -> Result<(), Rejected> {
    let attributes = attributes_to_copy(change.view(), original)?;
    put_copied_attributes(change, original, attributes, copy);
    Ok(())
}

pub(crate) fn attributes_to_copy(
    view: &dyn View,
    original: &Entry,
) -> Result<Vec<(String, Vec<u8>)>, Rejected> {
    if original.more.extended == 0 { Ok(Vec::new()) } else { list(view, original.id) }
}

pub(crate) fn put_copied_attributes(
    change: &mut Change<'_>,
    original: &Entry,
    attributes: Vec<(String, Vec<u8>)>,
    copy: &mut Entry,
) {
    if original.more.extended == 0 {
        return;
    }
    for (name, value) in attributes {
        change.put_or_remove_extended(copy.id, &name, Some(&value));
    }
    copy.more.extended = original.more.extended;
    copy.more.extended_bytes = original.more.extended_bytes;
}

/// Cost of copying the attributes of an entry, as a number of rows.
pub(crate) fn copy_cost_in_rows(entry: &Entry) -> u32 {
    entry.more.extended + entry.more.extended_bytes / 1024
}
