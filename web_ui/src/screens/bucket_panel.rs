//! The side panel of a bucket: its versions, lock, public access and lifecycle.

use gfs_client::fs::{Attributes, ObjectLock, Usage, Versioning};
use gfs_proto::overview::Color;
use gfs_proto::text::{count_of, show_bytes};
use maud::{Markup, html};

use crate::address::Link;
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, fact};
use crate::look::values::{exact_time, moment, name};
use crate::shell::{BucketSettings, Failure, LifecycleRun};

/// The settings of a bucket; `None` if the viewer may not know them.
pub(super) type Known = Option<Result<BucketSettings, Failure>>;

/// The tags beside the name of a bucket.
pub(super) fn marks(usage: Option<&Usage>, settings: &Known) -> Markup {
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

pub(super) fn show(
    context: &Context<'_>,
    path: &str,
    bucket: &Attributes,
    usage: Option<&Usage>,
    settings: &Known,
    close: &Link,
) -> Markup {
    let known = settings.as_ref().and_then(|settings| settings.as_ref().ok());
    html! {
        aside #panel .card aria-label="Details" {
            (parts::panel_heading(Icon::Bucket, name(&bucket.name), close))
            dl.facts {
                @if let Some(usage) = usage {
                    (fact("Versions", usage.versioning.to_string()))
                    @if usage.versions > 0 { (fact("Older versions", format!("{}, {}", count_of(usage.versions, "version"), show_bytes(usage.version_bytes)))) }
                    (fact("Object lock", usage.object_lock.map_or_else(|| "off".to_owned(), lock_text)))
                }
                @if !context.viewer.is_in_open_cluster() {
                    (fact("Other users with a token", match bucket.mode & 0o7 { 0o3 | 0o7 => "can write", 0o5 => "can read", _ => "can't list it" }))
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
                a.button href=(Link::to("files").with("path", path)) { (Icon::Folder) "Objects" }
                (parts::button(Icon::Settings, "Settings", &Link::ask("set").with("path", path).with("id", bucket.id.raw())))
            }
        }
    }
}

fn lock_text(lock: ObjectLock) -> String {
    lock.default.map_or_else(
        || "on".to_owned(),
        |default| format!("{} for {}", default.mode, exact_time(default.period)),
    )
}

fn lifecycle(context: &Context<'_>, settings: &BucketSettings, usage: Option<&Usage>) -> Markup {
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
