//! Which files belong to a log, in which order, and what a new one takes from the one before it.

use gfs_types::Error as Cause;

use super::bookmark::CreationOrder;
use crate::fs::{ErrorKind, Gfs, Result};
use crate::values::address::parse_path;
use crate::values::attributes::Attributes;
use crate::values::changes::Changes;
use crate::values::durations::to_epoch_ms;

/// The extended attribute with a file's place in its log: when it was made, in milliseconds. Copies keep it, but not their
/// time of creation.
pub(super) const ORDER: &str = "user.gfs.log-order";

/// A file of a log.
pub(super) struct LogFile {
    pub(super) entry: Attributes,
    pub(super) age: CreationOrder,
    /// Whether it has the log's name. It is then the newest.
    pub(super) is_current: bool,
}

/// The files whose names show that they belong to the log, oldest first.
pub(super) async fn list_files(fs: &Gfs, path: &str) -> Result<Vec<LogFile>> {
    let parsed = parse_path(path)?;
    let Some((directory, name)) = parsed.split() else {
        return Err(Cause::IsADirectory { path: path.to_owned() }.into());
    };
    let mut listed = match fs.list(directory.as_str()).prefix(name).extended(ORDER).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    listed.retain(|entry| belongs_to_log(&entry.name, name));
    // Appends follow a link with the log's name, so readers do.
    if listed.iter().any(|entry| entry.name == name && entry.is_symlink()) {
        let behind = files_behind_link(fs, path, name).await?;
        listed.retain(|entry| behind.iter().all(|other| other.id != entry.id));
        listed.extend(behind);
    }
    let files = listed.into_iter().filter(Attributes::is_file);
    let mut files: Vec<_> =
        files.map(|entry| LogFile { age: age_of(&entry), is_current: entry.name == name, entry }).collect();
    files.sort_by_key(|file| (file.is_current, file.age));
    if let [.., before, current] = &mut files[..]
        && current.age <= before.age
    {
        current.age.created_ms = before.age.created_ms.saturating_add(1);
    }
    Ok(files)
}

/// The target of a link, under the link's name, and the files that were rotated beside the target, without names.
async fn files_behind_link(fs: &Gfs, path: &str, name: &str) -> Result<Vec<Attributes>> {
    let target = match fs.attributes(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        target => target?,
    };
    let mut files = match target.parent {
        Some(directory) => match fs.list(directory).prefix(&target.name).extended(ORDER).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            listed => listed?,
        },
        None => Vec::new(),
    };
    files.retain(|entry| entry.id != target.id && belongs_to_log(&entry.name, &target.name));
    files.iter_mut().for_each(|entry| entry.name.clear());
    files.push(Attributes { name: name.to_owned(), ..target });
    Ok(files)
}

/// Whether a file belongs to the log with this name: it has the name, or was rotated.
pub(super) fn belongs_to_log(name: &str, log: &str) -> bool {
    let Some(rest) = name.strip_prefix(log) else { return false };
    let mut rest = rest.bytes();
    match rest.next() {
        None => true,
        Some(b'.' | b'-' | b'_') => rest.next().is_some_and(|digit| digit.is_ascii_digit()),
        Some(_) => false,
    }
}

/// Other programs make files without the attribute. A copy of such a file keeps its modification time.
fn age_of(entry: &Attributes) -> CreationOrder {
    let stored = entry.extended.get(ORDER).and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    CreationOrder {
        created_ms: stored.unwrap_or_else(|| to_epoch_ms(entry.created.min(entry.modified))),
        id: entry.id,
    }
}

/// What the file that follows this one gets from it.
pub(super) fn inherited_from(earlier: &Attributes) -> Changes {
    let mut changes = Changes::new().mode(earlier.mode);
    (changes.0.owner, changes.0.group, changes.0.replication) =
        (earlier.owner, earlier.group, earlier.replication);
    earlier.trash.into_iter().fold(changes, Changes::trash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_belong_to_the_log() {
        for name in ["events", "events.1", "events-2026-12-24", "events_3.old"] {
            assert!(belongs_to_log(name, "events"), "{name}");
        }
        for name in ["events-errors", "events2", "events.", "events.old", "event"] {
            assert!(!belongs_to_log(name, "events"), "{name}");
        }
    }
}
