//! Restores deleted entries and older versions, or deletes entries for good.

use futures::TryStreamExt;
use gfs_client::fs::{EntryId, VersionId};
use gfs_proto::text::count_of;
use maud::html;

use super::plan::{Plan, input};
use crate::address::{Fields, last_name};
use crate::context::{Context, checked_path};
use crate::look::parts::ROWS_MAX;
use crate::look::values::name;
use crate::shell::{CommandLine, Failure};

pub(super) fn restore(fields: &Fields) -> Result<Plan, Failure> {
    let (path, id) = (checked_path(fields.text("path"))?, EntryId::from_raw(fields.required("id")?));
    let typed = fields.text("to");
    let target = if typed.is_empty() { path } else { typed };
    let command =
        CommandLine::new("undelete").operand(path).option("--id", &id.to_string()).option("--to", typed);
    let body = html! { p { strong { (name(path)) } } (input("Another path", "to", typed, "Empty for its old path. Nothing is replaced.")) };
    let lack = checked_path(target).err().map(|failure| failure.text);
    Ok(Plan { body, lack, ..Plan::new("Restore", "Restore", command, format!("Restored {target}.")) }
        .keeping(fields, &["path", "id"]))
}

pub(super) fn restore_version(fields: &Fields) -> Result<Plan, Failure> {
    let (path, version): (_, VersionId) = (checked_path(fields.text("path"))?, fields.required("version")?);
    let command = CommandLine::new("undelete").operand(path).option("--id", &version.to_string());
    let body = html! {
        p { "The version " code { (version.to_string()) } " of " strong { (name(path)) } " becomes the current one." }
        p { "If a file is there now, it becomes an older version." }
    };
    let plan =
        Plan::new("Restore this version?", "Restore", command, format!("Restored a version of {path}."));
    Ok(Plan { body, ..plan }.keeping(fields, &["path", "version"]))
}

/// Deletes only the ids that the screen has shown, and nothing that came into the trash later.
pub(super) async fn empty(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let ids: Vec<u64> = fields.all("id").filter_map(|id| id.parse().ok()).take(ROWS_MAX).collect();
    fields.required::<u64>("id")?;
    let command =
        |id: &u64| CommandLine::new("trash empty").option("--id", &EntryId::from_raw(*id).to_string());
    let (what, typed) = match fields.find("path") {
        Some(path) => (path.to_owned(), last_name(path)),
        None => (format!("the {} of the trash", count_of(ids.len() as u64, "row")), "trash"),
    };
    let plan = Plan {
        title: "Delete for good?",
        verb: "Delete for good",
        is_destructive: true,
        body: html! { p { "Nobody can restore " strong { (name(&what)) } " afterwards." } },
        commands: ids.iter().map(command).collect(),
        typed: Some(typed.to_owned()),
        done: format!("Deleted {what} for good."),
        ..Plan::default()
    };
    // This reads the whole trash, so not for each key that is typed.
    if let Some(newest_ms) = fields.parsed("deleted").filter(|_| plan.check(fields).is_ok()) {
        check_not_deleted_again(context, &ids, newest_ms).await?;
    }
    Ok(plan.keeping(fields, &["path", "id", "deleted"]))
}

/// An entry keeps its id when it is restored, changed and deleted again.
async fn check_not_deleted_again(context: &Context<'_>, ids: &[u64], newest_ms: u64) -> Result<(), Failure> {
    let mut all = context.fs.trash("/").stream();
    while let Some(trashed) = all.try_next().await? {
        if ids.contains(&trashed.entry.id.raw()) && trashed.deleted.raw() > newest_ms {
            let path = trashed.path;
            return Err(Failure::new(format!(
                "{path} was restored and deleted again meanwhile. Reload the page."
            )));
        }
    }
    Ok(())
}
