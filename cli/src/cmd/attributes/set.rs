//! `gfs set`: replication, erasure code, time in the trash, versions, and the limits of a directory.

use anyhow::{Result, bail};
use futures::StreamExt;
use gfs_client::fs::{At, Attributes, Changes, EntryId, Gfs, Usage, Versioning};
use gfs_output::Quota;
use gfs_proto::text::{escape_controls, shell_quote, show_bytes};
use gfs_proto::time::to_millis;

use crate::args::Set;
use crate::cmd::attributes::recursive_change::change;
use crate::cmd::attributes::{bucket, coding, kept_data};
use crate::cmd::versions::settings as versions;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{print_to_stderr, usage_error};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::output::json::json_structs;
use crate::output::results::OldVersions;
use crate::values::entry_setting::Setting;
use crate::values::retention::lock_as_json;
use crate::values::units::show_duration;

/// How many entries are examined for a note.
const EXAMINED_MAX: usize = 1000;

pub(crate) async fn run(session: &Session, args: &Set) -> Result<()> {
    let fs = &session.fs;
    if args.recursive && args.changes.is_empty() {
        return Err(usage_error("-R needs something to change, such as replication=2"));
    }
    let has = |is: fn(Setting) -> bool| args.changes.iter().copied().any(is);
    let needs_no_recursion = [
        (has(Setting::is_limit), "a limit already covers everything below the directory"),
        (has(Setting::is_of_bucket), "the settings expire and public already cover the whole bucket"),
        (has(Setting::is_of_versions), "versions and a lock already cover everything below the directory"),
        (has(Setting::is_of_coding), "an erasure code already covers the files below the directory"),
        (
            has(|it| matches!(it, Setting::Private(_))),
            "a private directory already hides everything below it",
        ),
    ];
    if let Some((_, reason)) = needs_no_recursion.iter().find(|(is_given, _)| args.recursive && *is_given) {
        return Err(usage_error(format!("{reason}: leave out -R")));
    }
    let purpose = if args.changes.is_empty() { PathUse::Look } else { PathUse::Change };
    let paths = expand_patterns(fs, std::slice::from_ref(&args.path), purpose).await?;
    for_each_path(paths, leader_probe(fs), async |path| {
        if args.changes.is_empty() {
            let entry = fs.attributes(path).await?;
            let usage = fs.own_usage(path).await?;
            let bucket = bucket::Report::read(fs, path, &entry).await;
            let (mut value, mut text) =
                (SettingsJson::new(path, &entry, &usage, &bucket), as_text(path, &entry, &usage));
            if entry.is_directory() && fs.is_private(path).await.unwrap_or(false) {
                value.private = Some(true);
                text.push_str("\n  private      on: other users can't access new entries in it");
            }
            return session.print(&value, || bucket.add_to_text(text, &usage));
        }
        let top = fs.attributes(path).await?;
        if !top.is_directory() && has(Setting::is_limit) {
            return Err(usage_error(format!("{path} is not a directory: only directories have quotas")));
        }
        if change_privacy(fs, path, &args.changes).await? == Some(true) && !session.json {
            note_open_entries(fs, path).await;
        }
        coding::change(fs, path, &top, &args.changes).await?;
        versions::change(fs, path, &top, &args.changes).await?;
        bucket::change(fs, path, &top, &args.changes).await?;
        if let Some(note) = bucket::note_after(fs, path, &top, &args.changes).await {
            print_to_stderr(&format!("gfs: {note}"));
        }
        change(session, At::from(path), args.recursive, |entry| {
            // Guard volume_inherits_nothing: without a setting of its own, a volume would fall back to the default.
            changes_of(args, entry, entry.id == top.id || entry.is_volume_top()).map(Into::into)
        })
        .await?;
        for note in coding::notes_after(fs, &top, &args.changes).await.unwrap_or_default() {
            print_to_stderr(&format!("gfs: {note}"));
        }
        if !args.recursive {
            note_volumes_below(fs, &top).await;
        } else if top.is_directory() && has(|it| matches!(it, Setting::Replication(_))) {
            kept_data::set_replication(session, path).await?;
        }
        Ok(())
    })
    .await
}

/// Returns the new value, if the settings have one.
async fn change_privacy(fs: &Gfs, path: &str, settings: &[Setting]) -> Result<Option<bool>> {
    let wanted = settings
        .iter()
        .rev()
        .find_map(|one| if let Setting::Private(is_on) = one { Some(*is_on) } else { None });
    if let Some(is_private) = wanted {
        fs.set_private(path, is_private).await?;
    }
    Ok(wanted)
}

/// Says that `private=on` has not closed the entries that exist.
async fn note_open_entries(fs: &Gfs, path: &str) {
    let is_open = |entry: &Attributes| entry.mode & 0o007 != 0 && !entry.is_symlink() && entry.name != ".gfs";
    let entries =
        fs.list(path).stream().take(EXAMINED_MAX).filter_map(|entry| async { entry.ok().filter(is_open) });
    if let Some(open) = std::pin::pin!(entries).next().await {
        let word = shell_quote(&format!("{}/{}", path.trim_end_matches('/'), open.name)).to_string();
        print_to_stderr(&format!(
            "gfs: existing entries stay open to other users: `gfs chmod o= {word}` makes one private"
        ));
    }
}

/// Says that the settings of a directory don't apply to the volumes below it.
async fn note_volumes_below(fs: &Gfs, directory: &Attributes) {
    if fs.known_volumes().is_empty() || !directory.is_directory() || directory.volume() != 0 {
        return;
    }
    // The change is made, so an error here must not fail the command.
    for volume in fs.volumes_below(directory).await.unwrap_or_default() {
        let (path, word) = (escape_controls(&volume.path), shell_quote(&volume.path));
        print_to_stderr(&format!(
            "gfs: this change does not apply to the volume {path}: `gfs set {word} ..` changes that one"
        ));
    }
}

/// Changes the settings of the entry with this id.
pub(crate) async fn change_one(fs: &Gfs, args: &Set, id: EntryId) -> Result<()> {
    let entry = fs.attributes(&args.path).await?;
    if entry.id != id {
        bail!("{} was replaced meanwhile by another file or directory: try again", args.path);
    }
    change_privacy(fs, &args.path, &args.changes).await?;
    coding::change(fs, &args.path, &entry, &args.changes).await?;
    versions::change(fs, &args.path, &entry, &args.changes).await?;
    bucket::change(fs, &args.path, &entry, &args.changes).await?;
    if let Some(changes) = changes_of(args, &entry, true) {
        fs.change(&entry, changes).await.map_err(|error| error.named(&args.path))?;
    }
    Ok(())
}

/// What has to change at an entry, if anything.
fn changes_of(args: &Set, entry: &Attributes, is_top: bool) -> Option<Changes> {
    let add = |changes, setting: &Setting| add_setting(changes, *setting, entry, is_top);
    Some(args.changes.iter().fold(Changes::new(), add)).filter(|changes| !changes.is_empty())
}

/// Adds a setting to the changes of an entry, unless the entry has that value already. With `-R`, entries
/// below the named directory lose their own setting and inherit the directory's. Replication is the
/// exception: each file gets the number as its own.
fn add_setting(changes: Changes, setting: Setting, entry: &Attributes, is_top: bool) -> Changes {
    match setting {
        Setting::Replication(count) => {
            let own = count.filter(|_| is_top || entry.is_file());
            if own == entry.replication { changes } else { changes.replication(own) }
        }
        Setting::Trash(time) => {
            let own = time.filter(|_| is_top);
            if own == entry.trash { changes } else { changes.trash(own) }
        }
        Setting::MaxBytes(bytes) => changes.bytes_max(bytes),
        Setting::MaxEntries(entries) => changes.entries_max(entries),
        Setting::Expire(_)
        | Setting::Code(_)
        | Setting::InheritedCode
        | Setting::After(_)
        | Setting::Racks(_)
        | Setting::Public(_)
        | Setting::Private(_)
        | Setting::Versions(_)
        | Setting::Lock
        | Setting::Retention(_)
        | Setting::LongestRetention(_) => changes,
    }
}

json_structs! {
    struct SettingsJson<'a>
    from (path: &'a str, entry: &Attributes, usage: &Usage, bucket: &'a bucket::Report) {
        path: &'a str = path,
        replication: Option<u32> = entry.replication,
        trash_ms: Option<u64> = entry.trash.map(to_millis),
        coding: Option<coding::CodingJson> = usage.coding.map(|rule| coding::CodingJson::new(entry, rule)),
        #[serde(flatten)]
        quota: Quota = Quota { max_bytes: usage.bytes_max, bytes: usage.bytes },
        max_entries: Option<u64> = usage.entries_max,
        entries: u64 = usage.files + usage.directories,
        trash_bytes: u64 = usage.trash_bytes,
        trash_entries: u64 = usage.trash_entries,
        #[serde(skip_serializing_if = "Option::is_none")]
        versions: Option<String> =
            (usage.versioning != Versioning::Off).then(|| usage.versioning.to_string()),
        #[serde(skip_serializing_if = "Option::is_none")]
        lock: Option<gfs_output::Lock> = usage.object_lock.map(lock_as_json),
        #[serde(flatten)]
        old_versions: Option<OldVersions> = OldVersions::of(usage),
        #[serde(skip_serializing_if = "Option::is_none")]
        private: Option<bool> = None,
        #[serde(skip_serializing_if = "Option::is_none")]
        bucket: Option<bucket::BucketJson<'a>> = bucket.as_json(),
    }
}

fn as_text(path: &str, entry: &Attributes, usage: &Usage) -> String {
    let or = |value: Option<String>, nothing: &str| value.unwrap_or_else(|| nothing.to_owned());
    let mut lines = vec![
        format!("{}:", escape_controls(path)),
        format!("  replication  {}", or(entry.replication.map(|count| count.to_string()), "default")),
        format!("  trash        {}", or(entry.trash.map(show_duration), "default")),
    ];
    lines.extend(coding::line_of(entry, usage));
    if entry.is_directory() {
        let bytes = or(usage.bytes_max.map(show_bytes), "none");
        let entries = or(usage.entries_max.map(|entries| entries.to_string()), "none");
        lines.push(format!("  max-bytes    {bytes}, {} used", show_bytes(usage.bytes)));
        lines.push(format!("  max-entries  {entries}, {} used", usage.files + usage.directories));
    }
    if usage.trash_entries > 0 {
        let (bytes, entries) = (show_bytes(usage.trash_bytes), usage.trash_entries);
        lines.push(format!(
            "  deleted      {bytes} in {entries} entries; they count for users until `gfs trash empty`"
        ));
    }
    lines.extend(versions::lines_of(entry, usage));
    lines.join("\n")
}
