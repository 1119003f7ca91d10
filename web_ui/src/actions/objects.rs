//! Changes the tags and the content type of a file.

use gfs_proto::text::escape_controls;
use maud::html;

use super::files::shown_entry;
use super::plan::{Plan, input};
use crate::address::Fields;
use crate::context::Context;
use crate::look::values::name;
use crate::shell::{CommandLine, Expected, Failure};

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
            "The tags or the type of {path} have changed meanwhile. Reload the page."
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
