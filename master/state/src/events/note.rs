//! Turns changes into events. A directory lists its queues in its own row, so a command that has read the directories
//! above a name needs no further row to know that nobody asks for events.

use gfs_proto::id::EntryId;
use gfs_proto::versions::{VersionId, is_hidden_name};

use crate::change::Change;
use crate::events::queues;
use crate::lookup::file_versions::VersionedName;
use crate::lookup::{events, path_permissions, path_walk, read};
use crate::schema::attributes::{FormerDirectory, SEARCH_FOR_ALL};
use crate::schema::command::EVENTS_LEVEL;
use crate::schema::events::{Event, EventDetails, EventKind, EventName};
use crate::schema::format::{self, Entry, EntryKind};
use crate::schema::reply::Rejected;
use crate::schema::table::Table;

/// The extended attributes of S3 objects whose change a webhook hears of, the weightiest first
/// (`gateway/src/mapping/stored_metadata.rs`).
const ANNOUNCED_RECORDS: [&str; 3] = ["trusted.gfs.s3", "trusted.gfs.s3.directory", "trusted.gfs.s3.tags"];
/// The attributes that each event for a webhook carries: the object may be gone when the event is sent.
const CARRIED_RECORDS: [&str; 3] = ["trusted.gfs.s3", "trusted.gfs.s3.directory", "trusted.gfs.s3.headers"];
/// Longer attributes are left out. Those that gateways write are shorter, unless an object has very long headers.
const RECORD_BYTES_MAX: usize = 4096;

/// A name in the last one of `ancestors`, which begin at the root. For a version, it may be a path whose directories are gone.
#[derive(Clone, Copy)]
pub struct Name<'a> {
    pub ancestors: &'a [Entry],
    pub name: &'a str,
}

impl Name<'_> {
    fn has_queues(&self) -> bool {
        self.ancestors.iter().any(|directory| !directory.more.event_queues.is_empty())
    }

    /// The directories with queues that hear of this name, each with its depth. A hidden name hides all below it.
    fn listeners(&self) -> Vec<(usize, &Entry)> {
        let mut below = self.name;
        let mut found = Vec::new();
        for (depth, directory) in self.ancestors.iter().enumerate().rev() {
            if is_hidden_name(below) || path_permissions::is_reserved(directory.id, below) {
                break;
            }
            if !directory.more.event_queues.is_empty() {
                found.push((depth, directory));
            }
            below = directory.name();
        }
        found
    }

    fn seen_from(&self, depth: usize, webhook: &str) -> EventName {
        let (above, directories) = self.ancestors.split_at_checked(depth).unwrap_or_default();
        let names: Vec<&str> = directories.iter().skip(1).map(Entry::name).chain([self.name]).collect();
        let path = names.join("/");
        if !webhook.is_empty() {
            return EventName { path, directories: Vec::new() };
        }
        // Guard opened_from_above: a name stays private if the way to the watched directory was closed at the time.
        let closed = above.iter().filter(|directory| directory.mode() & SEARCH_FOR_ALL != SEARCH_FOR_ALL);
        let closed = closed.map(|directory| FormerDirectory {
            id: EntryId::default(),
            // Those who could search it count as able to list it.
            mode: (directory.mode() & SEARCH_FOR_ALL) * 0o5,
            ..FormerDirectory::of(directory)
        });
        EventName { path, directories: closed.chain(directories.iter().map(FormerDirectory::of)).collect() }
    }
}

/// What has happened to an entry.
#[derive(Clone, Copy)]
struct Happening<'a> {
    kind: EventKind,
    /// `None` for a delete marker alone.
    entry: Option<&'a Entry>,
    changed_record: Option<&'a str>,
    /// The marker that was made, or the version that was removed.
    version: Option<VersionId>,
    /// The directories that an old version comes from.
    former: &'a [FormerDirectory],
}

impl<'a> Happening<'a> {
    fn new(kind: EventKind, entry: impl Into<Option<&'a Entry>>) -> Self {
        Self { kind, entry: entry.into(), changed_record: None, version: None, former: &[] }
    }

    fn version_at(&self, at: Name<'_>) -> Option<VersionId> {
        let is_version = |entry: &&Entry| {
            self.kind != (EventKind::Removed {})
                && entry.is_file()
                && VersionedName::of(at.ancestors, at.name).is_some()
        };
        let id_of =
            |file: &Entry| if file.more.has_version_id { VersionId::File(file.id) } else { VersionId::Null };
        self.version.or_else(|| self.entry.filter(is_version).map(id_of))
    }
}

/// Call this when the entry and its extended attributes are complete.
pub(crate) fn created(change: &mut Change<'_>, at: Name<'_>, entry: &Entry) -> Result<(), Rejected> {
    note_at(change, at, Happening::new(EventKind::Created {}, entry))
}

pub(crate) fn removed(change: &mut Change<'_>, at: Name<'_>, entry: &Entry) -> Result<(), Rejected> {
    note_at(change, at, Happening::new(EventKind::Removed {}, entry))
}

/// `file` has lost its name to the delete marker. Without one, only webhooks hear of the marker.
pub(crate) fn marked(
    change: &mut Change<'_>,
    at: Name<'_>,
    file: Option<&Entry>,
    marker: VersionId,
) -> Result<(), Rejected> {
    note_at(change, at, Happening { version: Some(marker), ..Happening::new(EventKind::Marked {}, file) })
}

/// `file` is `None` for a delete marker. `former` are the directories of an old version.
pub(crate) fn version_removed(
    change: &mut Change<'_>,
    at: Name<'_>,
    file: Option<&Entry>,
    version: VersionId,
    former: &[FormerDirectory],
) -> Result<(), Rejected> {
    let removal = Happening::new(EventKind::VersionRemoved {}, file);
    note_at(change, at, Happening { version: Some(version), former, ..removal })
}

/// A queue that hears of only one of the names gets a creation or a removal.
pub(crate) fn moved(
    change: &mut Change<'_>,
    from: Name<'_>,
    to: Name<'_>,
    entry: &Entry,
) -> Result<(), Rejected> {
    if !from.has_queues() && !to.has_queues() {
        return Ok(());
    }
    let (mut left, entered) = (from.listeners(), to.listeners());
    let happening = |kind| Happening::new(kind, entry);
    for (depth, directory) in entered {
        let both = left.iter().position(|(_, other)| other.id == directory.id).map(|at| left.remove(at));
        let kind = if both.is_some() { EventKind::Moved {} } else { EventKind::Created {} };
        for webhook in &directory.more.event_queues {
            let mut event = describe(change, happening(kind), (to, depth), webhook)?;
            event.more.moved_from = both.map(|(depth, _)| from.seen_from(depth, webhook));
            queues::append(change, directory.id, webhook, &event)?;
        }
    }
    left.into_iter().try_for_each(|listener| tell(change, listener, from, happening(EventKind::Removed {})))
}

/// `extended` names the extended attributes that were changed.
pub(crate) fn attributes_changed<'a>(
    change: &mut Change<'_>,
    entry: &Entry,
    extended: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), Rejected> {
    let changed_record =
        ANNOUNCED_RECORDS.into_iter().find(|record| extended.clone().any(|name| name == *record));
    note_at_each_name(
        change,
        entry,
        Happening { changed_record, ..Happening::new(EventKind::Changed {}, entry) },
    )
}

/// Call this when a change of the content is complete. The caller stores the file.
pub(crate) fn written(change: &mut Change<'_>, file: &mut Entry) -> Result<(), Rejected> {
    file.more.owes_event = false;
    note_at_each_name(change, file, Happening::new(EventKind::Written {}, &*file))
}

/// Call this while clients write a file. Its event waits until they have finished. The caller stores the file.
pub(crate) fn being_written(change: &Change<'_>, file: &mut Entry) -> Result<(), Rejected> {
    if !file.more.owes_event {
        let is_heard =
            |(ancestors, name): &(Vec<Entry>, String)| !Name { ancestors, name }.listeners().is_empty();
        file.more.owes_event = names_if_any_queue(change, file)?.iter().any(is_heard);
    }
    Ok(())
}

/// The names of an entry, each with the directories above it. Reads one row if this group has no queue.
fn names_if_any_queue(change: &Change<'_>, entry: &Entry) -> Result<Vec<(Vec<Entry>, String)>, Rejected> {
    let mut names = Vec::new();
    if change.level() < EVENTS_LEVEL || events::totals(change.view())?.is_none() {
        return Ok(names);
    }
    for (parent, name) in read::names_of(change.view(), entry)? {
        let ancestors = path_walk::directories_down_to(change.view(), parent)?;
        if ancestors.first().is_some_and(|top| top.id == EntryId::ROOT) {
            names.push((ancestors, name));
        }
    }
    Ok(names)
}

fn note_at_each_name(
    change: &mut Change<'_>,
    entry: &Entry,
    happening: Happening<'_>,
) -> Result<(), Rejected> {
    for (ancestors, name) in &names_if_any_queue(change, entry)? {
        note_at(change, Name { ancestors, name }, happening)?;
    }
    Ok(())
}

fn note_at(change: &mut Change<'_>, at: Name<'_>, happening: Happening<'_>) -> Result<(), Rejected> {
    if !at.has_queues() {
        return Ok(());
    }
    at.listeners().into_iter().try_for_each(|listener| tell(change, listener, at, happening))
}

fn tell(
    change: &mut Change<'_>,
    (depth, directory): (usize, &Entry),
    at: Name<'_>,
    happening: Happening<'_>,
) -> Result<(), Rejected> {
    // S3 knows no modes, owners or times.
    let is_for_webhooks = happening.kind != (EventKind::Changed {}) || happening.changed_record.is_some();
    // Watchers take a marker for the end of a name.
    let is_for_watchers = happening.kind != (EventKind::Marked {}) || happening.entry.is_some();
    let hears = |webhook: &&String| if webhook.is_empty() { is_for_watchers } else { is_for_webhooks };
    for webhook in directory.more.event_queues.iter().filter(hears) {
        let event = describe(change, happening, (at, depth), webhook)?;
        queues::append(change, directory.id, webhook, &event)?;
    }
    Ok(())
}

fn describe(
    change: &Change<'_>,
    happening: Happening<'_>,
    (at, depth): (Name<'_>, usize),
    webhook: &str,
) -> Result<Event, Rejected> {
    let Happening { kind, entry, changed_record, former, .. } = happening;
    let mut name = at.seen_from(depth, webhook);
    if webhook.is_empty() {
        // Guard version_escapes: the name of an old version stays as private as its directories were.
        let is_gone = |former: &&FormerDirectory| at.ancestors.iter().all(|present| present.id != former.id);
        name.directories.extend(former.iter().filter(is_gone).cloned());
    }
    let has_entries = entry.is_some_and(|entry| {
        entry.is_directory() && kind != (EventKind::Changed {}) && !read::is_empty(change.view(), entry.id)
    });
    let version = happening.version_at(at).map(|id| id.to_string());
    let mut more = EventDetails { has_entries, version, ..EventDetails::default() };
    if let Some(entry) = entry.filter(|_| !webhook.is_empty()) {
        more.changed_record = changed_record.map(str::to_owned);
        let further = changed_record.filter(|record| !CARRIED_RECORDS.contains(record));
        for record in CARRIED_RECORDS.into_iter().chain(further).filter(|_| entry.more.extended > 0) {
            let value: Option<Vec<u8>> =
                read::row(change.view(), Table::Entry, &format::extended_key(entry.id, record))?;
            let value = value.filter(|value| value.len() <= RECORD_BYTES_MAX);
            more.records.extend(value.map(|value| (record.to_owned(), value)));
        }
    }
    Ok(Event {
        kind,
        change: change.change_counter(),
        date: change.date(),
        name,
        entry: entry.map(|entry| entry.id).unwrap_or_default(),
        entry_kind: entry.map_or(EntryKind::File {}, |entry| entry.kind.clone()),
        length: entry.and_then(Entry::length),
        modified_ns: entry.map_or(0, Entry::modified_ns),
        more,
    })
}
