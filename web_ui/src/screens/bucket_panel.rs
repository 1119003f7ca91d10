//! The side panel of a bucket: its permissions, versions, lock, public access and lifecycle.

use gfs_client::fs::{Attributes, ObjectLock, Usage, Versioning};
use gfs_proto::overview::Color;
use gfs_proto::text::{count_of, show_bytes};
use maud::{Html, html};

use super::share_links;
use crate::address::Link;
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, fact};
use crate::look::values::{exact_time, moment, name, show_mode};
use crate::shell::{BucketSettings, Failure, LifecycleRun};

/// The settings of a bucket; `None` if the viewer may not know them.
pub(super) type Known = Option<Result<BucketSettings, Failure>>;

/// The tags beside the name of a bucket.
pub(super) fn marks(usage: Option<&Usage>, settings: &Known) -> Html {
    let has_problem = |settings: &BucketSettings| settings.runs.iter().any(|run| run.problem.is_some());
    html! {
        @match settings {
            Some(Ok(settings)) => {
                @if settings.public != "off" { span.tag.beside.yellow { "public" } }
                @if has_problem(settings) { span.tag.beside.yellow { "lifecycle fails" } }
                @else if !settings.rules.is_empty() { span.tag.beside { "lifecycle" } }
            }
            Some(Err(_)) => { span.tag.beside.yellow { "settings unknown" } }
            None => {}
        }
        @if usage.is_some_and(|usage| usage.object_lock.is_some()) { span.tag.beside.accent { "locked" } }
        @else if usage.is_some_and(|usage| usage.versioning == Versioning::On) { span.tag.beside { "versions" } }
    }
}

/// The tag that says which other users get into a bucket. A private bucket has none.
pub(super) fn readers_mark(bucket: &Attributes) -> Html {
    html! {
        @if let Some(rights) = rights_in(bucket.mode) { span.tag.beside.yellow { "all users " (rights) } }
        @else if let (Some(rights), Some(group @ 1..)) = (rights_in(bucket.mode >> 3), bucket.group) { span.tag.beside { "group " (group) " " (rights) } }
    }
}

/// What the last three bits of a mode allow in a bucket.
fn rights_in(mode: u32) -> Option<&'static str> {
    match mode & 0o7 {
        0o3 | 0o7 => Some("can write"),
        0o5 => Some("can read"),
        0o1 => Some("can read known names"),
        _ => None,
    }
}

pub(super) async fn show(
    context: &Context<'_>,
    path: &str,
    bucket: &Attributes,
    usage: Option<&Usage>,
    settings: &Known,
    close: &Link,
) -> Html {
    let known = settings.as_ref().and_then(|settings| settings.as_ref().ok());
    let about = |link: Link| link.with("path", path).with("id", bucket.id.raw());
    html! {
        aside #panel .card aria-label="Details" {
            (parts::panel_heading(Icon::BUCKET, name(&bucket.name), close))
            dl.facts {
                @if let Some(usage) = usage {
                    (fact("Versions", usage.versioning.to_string()))
                    @if usage.versions > 0 { (fact("Older versions", format!("{}, {}", count_of(usage.versions, "version"), show_bytes(usage.version_bytes)))) }
                    (fact("Object lock", usage.object_lock.map_or_else(|| "off".to_owned(), lock_text)))
                }
                (fact("Owner, group", format!("{}, {}", bucket.owner.unwrap_or(0), bucket.group.unwrap_or(0))))
                (fact("Mode", html! { code { (show_mode(bucket.mode)) } }))
                @if !context.viewer.is_in_open_cluster() {
                    (fact("Other users with a token", rights_in(bucket.mode).unwrap_or("can't enter it")))
                }
                @if let Some(known) = known {
                    (fact("Public access", match known.public.as_str() { "read" => "anybody can read", "custom" => "by its policy", other => other }))
                    @if known.rules.is_empty() { (fact("Lifecycle", "none")) }
                }
            }
            @match settings {
                Some(Ok(settings)) if !settings.rules.is_empty() => (lifecycle(context, settings, usage)),
                Some(Ok(_)) => {}
                Some(Err(failure)) => (parts::note(Color::Yellow, &failure.text)),
                None => (parts::note(Color::Grey, "Only administrators see its public access and lifecycle here.")),
            }
            div.buttons {
                a.button href=(Link::to("files").with("path", path)) { (Icon::FOLDER) "Objects" }
                (parts::button(Icon::SETTINGS, "Settings", &about(Link::ask("set"))))
                (parts::access_buttons(&context.viewer, about))
            }
            (share_links::of_entry(context, path).await)
        }
    }
}

fn lock_text(lock: ObjectLock) -> String {
    lock.default.map_or_else(
        || "on".to_owned(),
        |default| format!("{} for {}", default.mode, exact_time(default.period)),
    )
}

fn lifecycle(context: &Context<'_>, settings: &BucketSettings, usage: Option<&Usage>) -> Html {
    let run = |run: &LifecycleRun| {
        html! {
            (fact(if run.has_ended { "Last run" } else { "Running since" }, html! { (moment(run.began_ms, context.now_ms)) ": " (run.removed) }))
        }
    };
    html! {
        section.part {
            h3 { "Lifecycle" }
            ul { @for rule in &settings.rules { li { div { strong { (name(&rule.id)) } p.muted { (name(&rule.text)) } } } } }
            dl.facts {
                @for one in &settings.runs { (run(one)) }
                @if settings.runs.is_empty() { (fact("Last run", "none yet: it needs a gateway")) }
            }
            @for problem in settings.runs.iter().filter_map(|run| run.problem.as_ref()) { (parts::note(Color::Yellow, problem)) }
            @if usage.is_some_and(|usage| usage.trash.is_some_and(|time| time.is_zero())) {
                (parts::note(Color::Yellow, "This bucket has no trash, so what expires can't be restored."))
            }
        }
    }
}
