//! Makes, uploads, renames and deletes files, directories and buckets.

use std::hash::{DefaultHasher, Hash, Hasher};

use futures::future::try_join_all;
use futures::{FutureExt, StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, EntryId, Usage, Version, Versioning};
use gfs_proto::overview::Color;
use gfs_proto::path::Name;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_rough_duration};
use maud::{Html, html};

use super::new_entries::{command_for_directory, commands_for_parents, is_bucket_path, new_file};
use super::plan::{Plan, input};
use super::share_links::ending_links;
use crate::address::{Fields, directory_of, join_path, last_name};
use crate::context::{Context, checked_path};
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{moment, ms_of, name};
use crate::shell::{CommandLine, Expected, Failure};

/// A directory with more entries than this is compared by its totals alone: each key that is typed repeats the search.
const COMPARED_ENTRIES_MAX: usize = 2000;

const PRIVATE_BUCKET: &str = "A new bucket is private. To share it, choose Permissions in its details.";

/// The path and the entry that an action is about. Fails if it is not the entry that the screen has shown.
pub(super) async fn shown_entry<'a>(
    context: &Context<'_>,
    fields: &'a Fields,
) -> Result<(&'a str, Attributes), Failure> {
    let path = checked_path(fields.text("path"))?;
    let id = EntryId::from_raw(fields.required("id")?);
    match context.find(path).await? {
        Some(entry) if entry.id == id => Ok((path, entry)),
        Some(_) => Err(Failure::new(format!("{path} was replaced meanwhile. Reload the page."))),
        None => Err(Failure::new(format!("{path} was moved or deleted meanwhile."))),
    }
}

/// Says what becomes of an entry that is deleted or replaced. Also returns the name to type, if it may be gone for good.
async fn fate(context: &Context<'_>, path: &str, entry: &Attributes) -> (Html, Option<String>) {
    if entry.is_file() && entry.links == 1 && context.versioning(directory_of(path)).await == Versioning::On {
        return (html! { p.muted { "It stays as an older version." } }, None);
    }
    let restorer = if context.viewer.is_root_key() { "An administrator" } else { "You" };
    let warning = match context.trash_time(path, entry).await {
        Some(time) if !time.is_zero() && entry.links > 1 && !entry.is_directory() => {
            return (html! { p.muted { "Its content stays under its other names." } }, None);
        }
        Some(time) if !time.is_zero() => {
            return (
                html! { p.muted { (restorer) " can restore it from the trash for " (show_rough_duration(time)) "." } },
                None,
            );
        }
        Some(_) => "There is no trash here: it will be gone for good.",
        None => "It is unknown whether there is a trash here: it may be gone for good.",
    };
    (parts::note(Color::Yellow, warning), Some(last_name(path).to_owned()))
}

pub(super) async fn make_directory(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (above, typed) = (checked_path(fields.text("in"))?, fields.text("name"));
    let path = join_path(above, typed);
    let lack = match Name::parse(typed) {
        _ if typed.is_empty() => Some("Type a name.".to_owned()),
        Err(reason) => Some(format!("This name can't be used: {reason}.")),
        Ok(_) => checked_path(&path).err().map(|failure| failure.text),
    };
    let body = input("Name", "name", typed, &format!("In {}", escape_controls(above)));
    let effect = is_bucket_path(context, &path)
        .then(|| html! { p.muted { "S3 sees it as a bucket. " (PRIVATE_BUCKET) } });
    let command = command_for_directory(context, above, &path).await?;
    let plan = Plan::new("New directory", "Create", command, format!("Made {path}."));
    Ok(Plan { body, lack, effect, ..plan }.keeping(fields, &["in"]))
}

pub(super) async fn upload(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let path = checked_path(fields.text("path"))?;
    let existing = context.find(path).await?;
    // Only the first request may choose the version to replace. Later ones keep what the user was asked about.
    let seen: Option<Version> =
        if fields.has("asked") { fields.parsed("seen") } else { existing.as_ref().map(Into::into) };
    let put = CommandLine::new("put").operand(format!("./{}", last_name(path))).operand(path);
    let put = put.flag_if(seen.is_some(), "--force").expecting(seen.map(Expected::Version));
    let put = put.making(new_file(context));
    let mut plan = Plan::new("Replace this file?", "Replace", put, format!("Stored {path}."))
        .keeping(fields, &["path", "parents"]);
    match existing {
        Some(entry) if !entry.is_file() => {
            return Err(Failure::new(format!("{path} exists, and is not a file.")));
        }
        Some(entry) if seen == Some(entry.version()) => {
            let (fate, typed) = fate(context, path, &entry).await;
            let size = entry.length.map(|length| format!("{}, ", show_bytes(length))).unwrap_or_default();
            let body = html! { p { strong { (name(path)) } " exists: " (size) "modified " (moment(ms_of(entry.modified), context.now_ms)) "." } (fate) (ending_links(context, path).await) };
            plan.hidden.push(("seen", entry.version().to_string()));
            return Ok(Plan { body, typed, is_destructive: true, ..plan });
        }
        None if seen.is_none() => {}
        Some(_) | None => {
            return Err(Failure::new(format!("{path} has changed meanwhile. Upload it again.")));
        }
    }
    if fields.has("parents") {
        plan.commands.splice(..0, commands_for_parents(context, path).await?);
    }
    Ok(Plan { title: "Upload", verb: "Upload", needs_no_question: true, ..plan })
}

pub(super) async fn rename(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, entry) = shown_entry(context, fields).await?;
    check_holds_no_volume(context, path, &entry, "renamed").await?;
    // An input can't show control characters: it would drop them, or let them reverse the name.
    let present = Some(last_name(path)).filter(|name| escape_controls(name) == *name);
    let typed = fields.find("to").or(present).unwrap_or_default();
    let mut target =
        if typed.starts_with('/') { typed.to_owned() } else { join_path(directory_of(path), typed) };
    if target.len() > 1 && target.ends_with('/') && !typed.is_empty() {
        target.push_str(last_name(path));
    } else if target != path
        && checked_path(&target).is_ok()
        && context.shell.check_reach(&target).await.is_ok()
        && context.fs.attributes(&target).await.is_ok_and(|there| there.is_directory())
    {
        // As in the shell.
        target = join_path(&target, last_name(path));
    }
    let lack = match typed.is_empty() || target == path {
        true => Some("Type a new name.".to_owned()),
        false => match checked_path(&target) {
            Ok(target) => crossed_border(context, &entry, target).await,
            Err(failure) => Some(failure.text),
        },
    };
    let hint = "A path moves it to another directory. Nothing is replaced.";
    let body = html! { p { strong { (name(path)) } } (input("New name", "to", typed, hint)) (ending_links(context, path).await) };
    let command = CommandLine::new("mv").operand(path).operand(&target);
    Ok(Plan { body, lack, ..Plan::new("Rename", "Rename", command, format!("Renamed to {target}.")) }
        .keeping(fields, &["path", "id"]))
}

/// Says so if a move to `target` would enter or leave a volume.
async fn crossed_border(context: &Context<'_>, entry: &Attributes, target: &str) -> Option<String> {
    if context.fs.known_volumes().is_empty() {
        return None;
    }
    let directory = context.fs.attributes(directory_of(target)).await.ok()?;
    let volume = context.volume_of(entry).or_else(|| context.volume_of(&directory))?;
    (entry.volume() != directory.volume()).then(|| {
        format!(
            "Nothing can be renamed across the border of the volume {}. Download it and upload it there, or use mv on a mount.",
            volume.path
        )
    })
}

/// Refuses at once what the masters would refuse after the user has confirmed it.
async fn check_holds_no_volume(
    context: &Context<'_>,
    path: &str,
    entry: &Attributes,
    done: &str,
) -> Result<(), Failure> {
    let volumes = if entry.is_directory() { context.fs.volumes().await? } else { Vec::new() };
    let is_within =
        |inner: &str| inner.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    match volumes.iter().find(|volume| is_within(&volume.path)) {
        Some(volume) => Err(Failure::new(format!(
            "{path} can't be {done} while {} is a volume. `gfs volume remove` removes an empty volume.",
            volume.path
        ))),
        None => Ok(()),
    }
}

pub(super) async fn delete(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, entry) = shown_entry(context, fields).await?;
    check_holds_no_volume(context, path, &entry, "deleted").await?;
    let may_count = entry.is_directory() && context.viewer.may_list(&entry);
    let below = if may_count { context.fs.usage(entry.id).await.ok() } else { None };
    // The first request notes what the user is asked about. Later ones must find the same.
    let seen = fingerprint(context, &entry, below).await?.to_string();
    if fields.has("asked") && fields.text("seen") != seen {
        return Err(Failure::new(format!(
            "{path} has changed meanwhile. Reload the page. If it keeps changing, delete it with `gfs rm`."
        )));
    }
    let what = html! {
        p {
            strong { (name(path)) }
            @if let Some(below) = below { ", with " (count_of(below.files, "file")) " of " (show_bytes(below.bytes)) }
        }
    };
    let title = if entry.is_directory() { "Delete this directory?" } else { "Delete this file?" };
    let command = CommandLine::new("rm").flag_if(entry.is_directory(), "-r");
    // Masters of an older release don't count changes.
    let expected = if entry.change > 0 { Expected::Version(entry.version()) } else { Expected::Id(entry.id) };
    let mut plan = removal(context, fields, &entry, command.expecting(Some(expected)), what).await;
    plan.hidden.push(("seen", seen));
    Ok(Plan { title, ..plan })
}

/// Deletes several entries of one directory, each with the guards of [`delete`]. A field `entry` is `ID/NAME`.
pub(super) async fn delete_selected(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let directory = checked_path(fields.text("in"))?;
    let seen: Vec<&str> = fields.all("seen").collect();
    let wrong = || Failure::new(format!("Select 1 to {ROWS_MAX} entries of one directory."));
    let mut lookups = Vec::new();
    for (index, entry) in fields.all("entry").enumerate() {
        let (id, name) =
            entry.split_once('/').filter(|(_, name)| Name::parse(name).is_ok()).ok_or_else(wrong)?;
        let one = Fields::default()
            .with("path", join_path(directory, name))
            .with("id", id)
            .with("asked", fields.text("asked"))
            .with("seen", seen.get(index).copied().unwrap_or_default());
        lookups.push(async move { delete(context, &one).boxed().await });
    }
    if !(1..=ROWS_MAX).contains(&lookups.len()) {
        return Err(wrong());
    }
    let plans = try_join_all(lookups).await?;
    let mut all = Plan {
        title: "Delete the selection?",
        verb: "Delete",
        is_destructive: true,
        body: html! { div.selected tabindex="0" role="group" aria-label="The selection" { @for plan in &plans { div { (plan.body) } } } },
        typed: plans.iter().any(|plan| plan.typed.is_some()).then(|| "delete".to_owned()),
        done: format!("Deleted {}.", count_of(plans.len() as u64, "item")),
        ..Plan::default()
    };
    for plan in plans {
        all.commands.extend(plan.commands);
        all.hidden.extend(plan.hidden.into_iter().filter(|(name, _)| *name == "seen"));
    }
    Ok(all.keeping(fields, &["in", "entry"]))
}

/// A number that changes with an entry, and with what is below it.
async fn fingerprint(
    context: &Context<'_>,
    entry: &Attributes,
    below: Option<Usage>,
) -> Result<u64, Failure> {
    let mut hasher = DefaultHasher::new();
    (entry.version(), below.map(|below| (below.files, below.directories, below.bytes))).hash(&mut hasher);
    if below.is_some_and(|below| below.files.saturating_add(below.directories) <= COMPARED_ENTRIES_MAX as u64)
    {
        // The directory itself is found, too.
        let mut found = context.fs.find(entry.id).stream().take(COMPARED_ENTRIES_MAX + 1);
        while let Some(found) = found.try_next().await? {
            found.attributes.version().hash(&mut hasher);
        }
    }
    Ok(hasher.finish())
}

pub(super) async fn delete_bucket(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, entry) = shown_entry(context, fields).await?;
    check_holds_no_volume(context, path, &entry, "deleted").await?;
    // Without `-r`, the masters refuse a bucket that is not empty, also if an object arrives at the last moment.
    let what = html! { p { strong { (name(last_name(path))) } " must be empty. To delete it with all it holds, use the screen Files." } };
    let command = CommandLine::new("rm").expecting(Some(Expected::Id(entry.id)));
    Ok(Plan { title: "Delete this bucket?", ..removal(context, fields, &entry, command, what).await })
}

async fn removal(
    context: &Context<'_>,
    fields: &Fields,
    entry: &Attributes,
    command: CommandLine,
    what: Html,
) -> Plan {
    let path = fields.text("path");
    let (fate, typed) = fate(context, path, entry).await;
    let plan = Plan::new("", "Delete", command.operand(path), format!("Deleted {path}."));
    let body = html! { (what) (fate) (ending_links(context, path).await) };
    Plan { body, typed, is_destructive: true, ..plan }.keeping(fields, &["path", "id"])
}

pub(super) async fn create_bucket(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let typed = fields.text("name").trim();
    let lack = (!context.shell.is_bucket_name(typed)).then(|| "Type a name that S3 allows.".to_owned());
    let body = html! { (input("Name", "name", typed, "3 to 63 lower-case letters, digits, dots and hyphens.")) p.muted { (PRIVATE_BUCKET) } };
    let command = command_for_directory(context, context.buckets, &join_path(context.buckets, typed)).await?;
    Ok(Plan { body, lack, ..Plan::new("New bucket", "Create", command, format!("Made the bucket {typed}.")) })
}
