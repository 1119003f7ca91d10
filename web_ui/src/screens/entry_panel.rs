//! The side panel of a file or directory. Only raster images and text get a preview. Of the extended attributes it shows only tags
//! and the content type, because others hold secrets.

use std::time::Duration;

use gfs_client::fs::{Attributes, Versioning};
use gfs_proto::overview::Color;
use gfs_proto::text::{escape_controls, show_bytes, show_count};
use maud::{Html, html};

use super::{share_links, versions};
use crate::address::{Link, join_path};
use crate::context::{Context, checked_path};
use crate::look::icons::Icon;
use crate::look::parts::{self, fact};
use crate::look::values::{moment, ms_of, name, show_mode};

/// The beginning of a file that is read for its preview.
const TEXT_BYTES_MAX: u64 = 8 << 10;
/// Larger images get no preview: the browser would load them whole.
pub(crate) const IMAGE_BYTES_MAX: u64 = 32 << 20;
/// The panel is shown without a preview if the file's servers take longer.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(2);

/// The type of a raster image, from its first bytes. Its name proves nothing.
pub(crate) fn image_type(start: &[u8]) -> Option<&'static str> {
    match start {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', b'7' | b'9', b'a', ..] => Some("image/gif"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => None,
    }
}

pub(super) fn icon_of(entry: &Attributes) -> Icon {
    match entry {
        _ if entry.is_directory() => Icon::FOLDER,
        _ if entry.is_symlink() => Icon::LINK,
        _ => Icon::FILE,
    }
}

/// The panel of the entry `chosen` in a directory. Empty if none is chosen, or if it has gone without a version.
pub(super) async fn show(context: &Context<'_>, directory: &str, chosen: &str, close: &Link) -> Html {
    let path = join_path(directory, chosen);
    if chosen.is_empty() || chosen.contains('/') || checked_path(&path).is_err() {
        return html! {};
    }
    let Ok(entry) = context.find(&path).await else { return html! {} };
    let has_versions = context.versioning(directory).await != Versioning::Off;
    let older = if has_versions { versions::older_ones(context, &path).await } else { Ok(Vec::new()) };
    let Some(entry) = entry else {
        return html! {
            @if older.as_ref().is_ok_and(|older| !older.is_empty()) {
                aside #panel .card aria-label="Details" {
                    (parts::panel_heading(Icon::RESTORE, name(chosen), close))
                    (versions::list(context, &path, &older))
                }
            }
        };
    };
    let about = |link: Link| link.with("path", &path).with("id", entry.id.raw());
    let metadata = if entry.is_file() { context.shell.object_metadata(&path).await.ok() } else { None };
    let id = |id: Option<u32>| id.map_or_else(|| "not set".to_owned(), |id| id.to_string());
    html! {
        aside #panel .card aria-label="Details" {
            (parts::panel_heading(icon_of(&entry), name(chosen), close))
            @if entry.is_file() { (preview(context, &entry, &about(Link::to("image"))).await) }
            dl.facts {
                @if entry.is_symlink() { (fact("Leads to", html! { a href=(Link::to("files").with("path", &path)) { (name(&entry.target)) } })) }
                @if let Some(length) = entry.length.filter(|_| entry.is_file()) {
                    (fact("Size", html! { span title={ (show_count(length)) " bytes" } { (show_bytes(length)) } }))
                    (fact("Chunks", entry.chunk_count))
                }
                @if let Some(metadata) = &metadata {
                    (fact("Content type", name(&metadata.content_type)))
                    @if !metadata.tags.is_empty() { (fact("Tags", html! { @for (key, value) in &metadata.tags { " " span.tag { (name(key)) "=" (name(value)) } } })) }
                }
                @if let Some(replicas) = entry.replication { (fact("Replicas", replicas)) }
                @if entry.chunk_count > 0 { (coding_facts(context, &entry).await) }
                (fact("Modified", moment(ms_of(entry.modified), context.now_ms)))
                (fact("Created", moment(ms_of(entry.created), context.now_ms)))
                (fact("Owner, group", format!("{}, {}", id(entry.owner), id(entry.group))))
                (fact("Mode", html! { code { (show_mode(entry.mode)) } }))
                (versions::lock_facts(context, &entry))
                (fact("Id", html! { code { (entry.id.to_string()) } }))
            }
            div.buttons {
                @if entry.is_file() { a.button.primary href=(about(Link::to("download"))) download { (Icon::DOWNLOAD) "Download" } }
                @if entry.is_file() && context.sharing.is_some() { (parts::button(Icon::LINK, "Share", &about(Link::ask("share")))) }
                @if metadata.is_some() { (parts::button(Icon::TAG, "Tags and type", &about(Link::ask("tag")))) }
                @if !entry.is_symlink() && context.has_settings(&path) { (parts::button(Icon::SETTINGS, "Settings", &about(Link::ask("set")))) }
                (parts::button(Icon::RENAME, "Rename", &about(Link::ask("rename"))))
                (parts::button(Icon::TRASH, "Delete", &about(Link::ask("delete"))))
                @if !entry.is_symlink() { (parts::access_buttons(&context.viewer, about)) }
            }
            @if !entry.is_symlink() { (share_links::of_entry(context, &path).await) }
            (versions::list(context, &path, &older))
        }
    }
}

/// How many chunks of a file are coded, and why the first of the others waits. Of a long file, only the first page counts.
async fn coding_facts(context: &Context<'_>, file: &Attributes) -> Html {
    let Ok(page) = context.fs.admin().explain(file.id, 0).await else { return html! {} };
    let coded: Vec<_> = page.chunks.iter().filter(|chunk| !chunk.code.is_empty()).collect();
    let saved: u64 =
        coded.iter().map(|chunk| chunk.replicated_bytes.saturating_sub(chunk.stored_bytes)).sum();
    let of = if page.chunks.len() < page.chunk_count as usize { "of the first" } else { "of" };
    let waiting = page.chunks.iter().find(|chunk| !chunk.coding.is_empty());
    html! {
        @if let Some(first) = coded.first() {
            (fact("Coded chunks", format!("{} {of} {}, as {}", coded.len(), page.chunks.len(), first.code)))
            (fact("Saved", show_bytes(saved)))
        }
        @if let Some(chunk) = waiting { (fact("Not converted", format!("Chunk {}: {}", chunk.index, chunk.coding_text))) }
    }
}

async fn preview(context: &Context<'_>, entry: &Attributes, image: &Link) -> Html {
    let read = async { context.fs.open(entry.id).await?.read_at(0, TEXT_BYTES_MAX).await };
    let start = match tokio::time::timeout(PREVIEW_TIMEOUT, read).await {
        Ok(Ok(start)) => start,
        Ok(Err(error)) => return parts::note(Color::Grey, &format!("No preview: {error}")),
        Err(_) => return parts::note(Color::Grey, "No preview: the servers of this file don't answer."),
    };
    if image_type(&start).is_some() && entry.length.is_some_and(|length| length <= IMAGE_BYTES_MAX) {
        return html! { img.preview src=(image.clone().with("change", entry.change)) alt="Preview"; };
    }
    html! { @if let Some(text) = as_text(&start) { pre.preview tabindex="0" role="group" aria-label="The beginning of the file" { (text) } } }
}

/// The beginning of a file, if it is text. Its last character may be cut.
fn as_text(start: &[u8]) -> Option<String> {
    let text = start.utf8_chunks().next()?.valid();
    let lines = text.lines().map(|line| escape_controls(&line.replace('\t', "    ")));
    (start.len() - text.len() < 4 && !text.is_empty() && !text.contains('\0'))
        .then(|| lines.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_raster_images_and_text_get_previews() {
        assert_eq!(image_type(b"\x89PNG\r\n"), Some("image/png"));
        assert_eq!(image_type(b"<svg xmlns="), None);
        assert_eq!(as_text(b"a\tb\r\n\x1b[2J\xe4\xb8").as_deref(), Some("a    b\n\\u{1b}[2J"));
        assert_eq!([as_text(b"a\0b"), as_text(b"a\xff more"), as_text(b"")], [None, None, None]);
    }
}
