//! What `gfs set` shows and changes of versions and object locks.

use anyhow::Result;
use gfs_client::fs::{Attributes, Gfs, Usage, Versioning};
use gfs_proto::text::{shell_quote, show_bytes};

use crate::exit::{self, error_with_advice, usage_error};
use crate::values::entry_setting::Setting;
use crate::values::retention::{show_default_retention, show_period};

/// Makes those of the changes that are about versions and the lock.
pub(crate) async fn change(fs: &Gfs, path: &str, directory: &Attributes, changes: &[Setting]) -> Result<()> {
    let (mut versioning, mut lock) = (None, None);
    let present = directory.object_lock.unwrap_or_default();
    for setting in changes {
        let so_far = lock.unwrap_or(present);
        match *setting {
            Setting::Versions(wanted) => versioning = Some(wanted),
            Setting::Lock => lock = Some(so_far),
            Setting::Retention(default) => lock = Some(so_far.with_default(default)),
            Setting::LongestRetention(longest) => lock = Some(so_far.with_longest(longest)),
            Setting::Replication(_)
            | Setting::Code(_)
            | Setting::InheritedCode
            | Setting::After(_)
            | Setting::Racks(_)
            | Setting::Trash(_)
            | Setting::MaxBytes(_)
            | Setting::MaxEntries(_)
            | Setting::Expire(_)
            | Setting::Public(_)
            | Setting::Private(_) => {}
        }
    }
    let Some(lock) = lock else {
        if let Some(versioning) = versioning {
            fs.set_versioning(path, versioning).await?;
        }
        return Ok(());
    };
    if versioning.is_some_and(|versioning| versioning != Versioning::On) {
        return Err(usage_error("a directory with an object lock needs versioning: leave out `versions=`"));
    }
    // A lock is for good, so it must be asked for by name.
    if directory.object_lock.is_none() && !changes.contains(&Setting::Lock) {
        let step = format!("`gfs set {} lock=on` locks an empty directory permanently", shell_quote(path));
        return Err(error_with_advice(exit::USAGE, format!("{path} has no object lock of its own"), step));
    }
    Ok(fs.set_object_lock(path, lock).await.map(drop)?)
}

pub(crate) fn lines_of(entry: &Attributes, usage: &Usage) -> Vec<String> {
    let mut lines = Vec::new();
    let mut add = |label: &str, text: String| lines.push(format!("  {label:<12} {text}"));
    let source = if entry.versioning == Versioning::Off { ", by a directory above" } else { "" };
    if usage.versioning != Versioning::Off {
        add("versions", format!("{}{source}", usage.versioning));
    }
    if usage.versions > 0 {
        let (bytes, count) = (show_bytes(usage.version_bytes), usage.versions);
        add("old versions", format!("{bytes} in {count} versions and markers; they count for the limits"));
    }
    if let Some(lock) = usage.object_lock {
        add("lock", format!("on{source}"));
        let longest = lock.longest.map(|time| format!(", longest-retention {}", show_period(time)));
        add("retention", format!("{}{}", show_default_retention(lock.default), longest.unwrap_or_default()));
    }
    lines
}
