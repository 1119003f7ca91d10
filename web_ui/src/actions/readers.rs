//! The dialog that answers "Who can read this?". It is no part of a side panel, because those are refreshed all the time.

use gfs_proto::overview::Color;
use gfs_proto::text::show_count;
use maud::{Html, html};

use super::dialog::message;
use super::files::shown_entry;
use crate::address::Fields;
use crate::context::Context;
use crate::look::parts;
use crate::look::values::name;
use crate::shell::{CommandLine, Failure, Readers};

/// A longer list is of no use in a dialog. The command prints all of it.
const READERS_MAX: usize = 200;

pub(super) async fn show(context: &Context<'_>, fields: &Fields) -> Result<Html, Failure> {
    if !context.viewer.knows_users() {
        return Err(Failure::new("Only administrators see who can read a file."));
    }
    let (path, entry) = shown_entry(context, fields).await?;
    let Readers { rows: mut readers, notes } = context.shell.readers(context.buckets, path).await?;
    readers.sort_by_key(|reader| !reader.is_anonymous);
    let root = if context.buckets == "/" { "" } else { context.buckets };
    let command = CommandLine::new("access who").operand(path).option("--root", root);
    let body = html! {
        p { "These can " (if entry.is_directory() { "list " } else { "read " }) strong { (name(path)) } " now." }
        div.part.readers tabindex="0" role="group" aria-label="The readers" {
            ul { @for reader in readers.iter().take(READERS_MAX) {
                li { div {
                    strong { (name(&reader.name)) } span.tag.beside.yellow[reader.is_anonymous] { (reader.kind) }
                    @if reader.is_conditional { span.tag.beside { "only if" } }
                    p.muted { (name(&reader.reason)) }
                } }
            } }
            @if readers.len() > READERS_MAX { p.muted { "The command shows " (show_count((readers.len() - READERS_MAX) as u64)) " more." } }
        }
        @for note in &notes { (parts::note(Color::Grey, note)) }
        div #preview { div.field { span { "The same in a shell" } (parts::command(&command.to_string())) } }
    };
    Ok(message("Who can read this?", body))
}
