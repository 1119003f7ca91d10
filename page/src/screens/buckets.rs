//! The buckets: directories that S3 clients see, with their quotas and settings.

use gfs_client::fs::{Attributes, Usage};
use gfs_proto::text::{show_bytes, show_count};
use maud::{Markup, html};

use super::files::{Listing, volume_mark};
use crate::address::{Fields, Link, join_path};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts;
use crate::look::values::{exact_time, name};
use crate::shell::Failure;

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Markup, Failure> {
    let is_bucket = |entry: &Attributes| entry.is_directory() && context.shell.is_bucket_name(&entry.name);
    let listing = Listing::fetch(context, context.buckets, query, is_bucket).await?;
    let create = parts::main_button(Icon::Plus, "New bucket", &Link::ask("create-bucket"));
    let text = html! { "Programs that speak S3 see the directories in " code { (name(context.buckets)) } " as buckets." };
    Ok(html! {
        (parts::heading("Buckets", text, create))
        div.card {
            @if listing.rows.is_empty() {
                (parts::empty(Icon::Bucket, "No buckets yet", "Make a bucket, then a key for it. `gfs gateway` serves it.", ""))
            } @else {
                table {
                    thead { tr {
                        th.grow { "Name" } th.number.wide { "Objects" } th.number { "Size" } th.wide { "Quota" }
                        th.number.extra { "Replicas" } th.number.extra { "Trash" } th.actions { span.unseen { "Actions" } }
                    } }
                    tbody { @for (bucket, usage) in &listing.rows { (row(context, bucket, usage.as_ref())) } }
                }
            }
            (listing.pager(&Link::to("buckets"), query))
        }
    })
}

/// What the mode of a bucket allows to every user of the cluster. Nobody without a key or token gets anything.
fn public_right(bucket: &Attributes) -> Option<(&'static str, &'static str)> {
    match bucket.mode & 0o7 {
        0o3 | 0o7 => Some(("yellow", "all users can write")),
        0o5 => Some(("", "all users can read")),
        _ => None,
    }
}

fn row(context: &Context<'_>, bucket: &Attributes, usage: Option<&Usage>) -> Markup {
    let path = join_path(context.buckets, &bucket.name);
    let ask = |action| Link::ask(action).with("path", &path).with("id", bucket.id.raw());
    let known = |value: Option<String>| value.unwrap_or_else(|| "\u{2013}".to_owned());
    html! {
        tr {
            td.grow.cut {
                a.row.directory href=(Link::to("files").with("path", &path)) { (Icon::Bucket) (name(&bucket.name)) }
                (volume_mark(bucket))
                @if let Some((class, right)) = public_right(bucket).filter(|_| !context.viewer.is_in_open_cluster()) { span.tag.beside.(class) { (right) } }
            }
            td.number.wide { (known(usage.map(|usage| show_count(usage.files)))) }
            td.number { (known(usage.map(|usage| show_bytes(usage.bytes)))) }
            td.wide { @if let Some(usage) = usage { (quota(usage)) } }
            td.number.extra { (known(usage.and_then(|usage| Some(usage.replication?.to_string())))) }
            td.number.extra { (known(usage.and_then(|usage| usage.trash).map(exact_time))) }
            td.actions {
                (parts::row_button(Icon::Settings, "Settings", &bucket.name, &ask("set")))
                (parts::row_button(Icon::Trash, "Delete", &bucket.name, &ask("delete-bucket")))
            }
        }
    }
}

/// The limits of a directory, and how much of them is used. What was deleted counts while it is in the trash.
pub(super) fn quota(usage: &Usage) -> Markup {
    html! {
        @if let Some(max) = usage.bytes_max { div.meter { (parts::gauge(usage.bytes.saturating_add(usage.trash_bytes), max)) (show_bytes(max)) } }
        @if let Some(max) = usage.entries_max {
            div.meter { (parts::gauge(usage.files + usage.directories + usage.trash_entries, max)) (show_count(max)) " entries" }
        }
        @if usage.bytes_max.is_none() && usage.entries_max.is_none() { span.muted { "none" } }
    }
}
