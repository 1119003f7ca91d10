//! Shares a file, and changes its tags and content type.

use std::time::Duration;

use gfs_proto::text::escape_controls;
use maud::html;

use super::files::shown_entry;
use super::plan::{Plan, choice, input};
use crate::address::Fields;
use crate::context::{Context, SharedFile};
use crate::look::values::name;
use crate::shell::{CommandLine, Expected, Failure};

/// A week, as for the presigned URLs of S3.
const LINK_SECONDS_MAX: u64 = 7 * 86_400;
const LINK_LIFETIMES: [(&str, &str); 3] = [("3600", "1 hour"), ("86400", "1 day"), ("604800", "7 days")];

pub(super) async fn share(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    if context.sharing.is_none() {
        return Err(Failure::new("Share links need a fixed address: run `gfs ui --login`."));
    }
    let (path, entry) = shown_entry(context, fields).await?;
    // Tell the user, and not the receiver, that the file can't be read.
    context.fs.open_to_read(path).await?;
    let seconds = fields.parsed::<u64>("seconds").unwrap_or(86_400).min(LINK_SECONDS_MAX);
    let plan = Plan {
        title: "Share this file?",
        verb: "Make link",
        body: html! {
            p { "Anybody with the link can download " strong { (name(path)) } " without a login." }
            (choice("Expires after", "seconds", &seconds.to_string(), &LINK_LIFETIMES))
            p.muted { "The link ends earlier if the file is renamed or replaced, if you lose your access, or if the web UI restarts." }
        },
        shared: Some(SharedFile {
            path: path.to_owned(),
            id: entry.id,
            lifetime: Duration::from_secs(seconds),
        }),
        done: format!("It downloads {path}, and is shown only this once."),
        ..Plan::default()
    };
    Ok(plan.keeping(fields, &["path", "id"]))
}

/// The command names only what the user has changed: a line of text can't show every tag exactly.
pub(super) async fn tag(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, entry) = shown_entry(context, fields).await?;
    let stored = context.shell.object_metadata(path).await?;
    let lines: Vec<String> =
        stored.tags.iter().map(|(key, value)| escape_controls(format!("{key}={value}").trim())).collect();
    let shown = lines.join("\n");
    let seen = format!("{}\n{shown}", stored.content_type);
    if fields.has("asked") && fields.text("seen") != seen {
        return Err(Failure::new(format!(
            "The tags or the type of {path} have changed meanwhile. Look at them again."
        )));
    }
    let (text, content_type) =
        (fields.find("tags").unwrap_or(&shown), fields.find("type").unwrap_or(&stored.content_type).trim());
    let typed: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let added: Vec<&str> =
        typed.iter().copied().filter(|line| !lines.iter().any(|old| old == line)).collect();
    let unchanged = CommandLine::new("tag").operand(path).expecting(Some(Expected::Id(entry.id)));
    let mut command = added.iter().copied().fold(unchanged.clone(), CommandLine::operand);
    for (key, line) in stored.tags.keys().zip(&lines) {
        let is_replaced = added.iter().any(|new| new.split('=').next() == Some(key.as_str()));
        if !typed.contains(&line.as_str()) && !is_replaced {
            command = command.option("--remove", key);
        }
    }
    if content_type != stored.content_type {
        command = command.option("--content-type", content_type);
    }
    let body = html! {
        p { strong { (name(path)) } }
        (input("Content type", "type", content_type, "S3 clients get it with the file."))
        label.field { span { "Tags" } textarea name="tags" rows="4" spellcheck="false" { (text) } small { "One NAME=VALUE on each line; at most ten." } }
    };
    let lack = (command == unchanged).then(|| "Change the type or a tag.".to_owned());
    let plan = Plan::new("Tags and content type", "Save", command, format!("Changed {path}."));
    Ok(Plan { body, lack, hidden: vec![("seen", seen)], ..plan }.keeping(fields, &["path", "id"]))
}
