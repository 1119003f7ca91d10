//! The buckets: directories that S3 clients see, with their quotas and settings.

use futures::future::join_all;
use gfs_client::fs::{Attributes, Usage};
use gfs_proto::text::{escape_controls, show_bytes, show_count};
use maud::{Html, html};

use super::bucket_panel::{self, Known};
use super::files::{Listing, volume_mark};
use crate::address::{Fields, Link, join_path};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts;
use crate::look::values::{exact_time, name};
use crate::shell::Failure;

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let is_bucket = |entry: &Attributes| entry.is_directory() && context.shell.is_bucket_name(&entry.name);
    let listing = Listing::fetch(context, context.buckets, query, is_bucket).await?;
    let settings = join_all(listing.rows.iter().map(|(bucket, _)| async {
        context.bucket_settings(&join_path(context.buckets, &bucket.name), bucket).await
    }));
    let rows: Vec<_> = listing.rows.iter().zip(settings.await).collect();
    let (page, chosen) = (Link::to("buckets").with("after", query.text("after")), query.text("bucket"));
    let create = parts::main_button(Icon::PLUS, "New bucket", &Link::ask("create-bucket"));
    let text = html! { "Programs that speak S3 see the directories in " code { (name(context.buckets)) } " as buckets." };
    Ok(html! {
        (parts::heading("Buckets", text, create))
        div.split {
            div.card {
                @if context.viewer.knows_users() { (private_switch(context).await) }
                @if listing.rows.is_empty() {
                    (parts::empty(Icon::BUCKET, "No buckets yet", "Make a bucket, then a key for it. `gfs gateway` serves it.", ""))
                } @else {
                    table {
                        thead { tr {
                            th.grow { "Name" } th.number.wide { "Objects" } th.number { "Size" } th.wide { "Quota" }
                            th.number.extra { "Replicas" } th.number.extra { "Trash" } th.actions { span.unseen { "Actions" } }
                        } }
                        tbody { @for ((bucket, usage), settings) in &rows { (row(context, bucket, usage.as_ref(), settings, chosen, &page)) } }
                    }
                }
                (listing.pager(&Link::to("buckets"), query))
            }
            @if let Some(((bucket, usage), settings)) = rows.iter().find(|((bucket, _), _)| bucket.name == chosen) {
                (bucket_panel::show(context, &join_path(context.buckets, chosen), bucket, usage.as_ref(), settings, &page).await)
            }
        }
    })
}

/// Shows the setting `private` of the buckets' directory. A cluster that is being upgraded has none.
async fn private_switch(context: &Context<'_>) -> Html {
    let Ok(is_on) = context.fs.is_private(context.buckets).await else { return html! {} };
    let (text, label) = match is_on {
        true => ("New buckets are private.", "Turn off"),
        false => {
            ("All users can read new buckets that are made through S3 or in a shell.", "Make them private")
        }
    };
    html! { div.toolbar { span.muted { (text) } (parts::button(Icon::SHIELD, label, &Link::ask("private-buckets").with("on", !is_on))) } }
}

fn row(
    context: &Context<'_>,
    bucket: &Attributes,
    usage: Option<&Usage>,
    settings: &Known,
    chosen: &str,
    page: &Link,
) -> Html {
    let path = join_path(context.buckets, &bucket.name);
    let ask = |action| Link::ask(action).with("path", &path).with("id", bucket.id.raw());
    let known = |value: Option<String>| value.unwrap_or_else(|| "\u{2013}".to_owned());
    html! {
        tr.chosen[bucket.name == chosen] {
            td.grow.cut {
                a.row.directory href=(Link::to("files").with("path", &path)) { (Icon::BUCKET) (name(&bucket.name)) }
                @if !context.viewer.is_in_open_cluster() { (bucket_panel::readers_mark(bucket)) }
                (volume_mark(bucket))
                (bucket_panel::marks(usage, settings))
            }
            td.number.wide { (known(usage.map(|usage| show_count(usage.files)))) }
            td.number { (known(usage.map(|usage| show_bytes(usage.bytes)))) }
            td.wide { @if let Some(usage) = usage { (quota(usage)) } }
            td.number.extra { (known(usage.and_then(|usage| Some(usage.replication?.to_string())))) }
            td.number.extra { (known(usage.and_then(|usage| usage.trash).map(exact_time))) }
            td.actions {
                a.button.quiet href=(page.clone().with("bucket", &bucket.name)) data-stay title="Details" aria-label={ "Details " (escape_controls(&bucket.name)) } { (Icon::MORE) }
                (parts::row_button(Icon::SETTINGS, "Settings", &bucket.name, &ask("set")))
                (parts::row_button(Icon::TRASH, "Delete", &bucket.name, &ask("delete-bucket")))
            }
        }
    }
}

/// The limits of a directory, and how much of them is used. What was deleted counts while it is in the trash.
pub(super) fn quota(usage: &Usage) -> Html {
    html! {
        @if let Some(max) = usage.bytes_max { div.meter { (parts::gauge(usage.bytes.saturating_add(usage.trash_bytes), max)) (show_bytes(max)) } }
        @if let Some(max) = usage.entries_max {
            div.meter { (parts::gauge(usage.files + usage.directories + usage.trash_entries, max)) (show_count(max)) " entries" }
        }
        @if usage.bytes_max.is_none() && usage.entries_max.is_none() { span.muted { "none" } }
    }
}
