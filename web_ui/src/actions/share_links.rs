//! Makes and revokes share links, and turns them off and on.

use std::time::{Duration, SystemTime};

use gfs_client::fs::EntryId;
use gfs_proto::access::LINK_LIFETIME_MAX;
use gfs_proto::overview::Color;
use gfs_proto::text::count_of;
use maud::{Html, html};

use super::files::shown_entry;
use super::plan::{Plan, choice};
use crate::address::{Fields, last_name};
use crate::context::Context;
use crate::look::parts;
use crate::look::values::{moment, ms_of, name};
use crate::shell::{CommandLine, Failure, Outcome};
use crate::viewer::Viewer;

const LIFETIMES: [(&str, &str); 3] = [("3600", "1 hour"), ("86400", "1 day"), ("604800", "7 days")];
const NEEDS_LOGIN: &str = "Share links need a fixed address: run `gfs ui --login`.";

/// A share link to make. No command makes one, because only the web UI knows its address.
pub(super) struct WantedLink {
    file: EntryId,
    path: String,
    lifetime: Duration,
}

impl WantedLink {
    pub(super) async fn make(&self, context: &Context<'_>) -> Result<Outcome, Failure> {
        let sharing = context.sharing.ok_or_else(|| Failure::new(NEEDS_LOGIN))?;
        let mut share = context.fs.share(&self.path, self.lifetime).id(self.file);
        if let Viewer::RootKey(id) = &context.viewer {
            share = share.for_key(id);
        }
        Ok(Outcome::ShareLink(sharing.url(&share.await?.secret, last_name(&self.path))))
    }
}

pub(super) async fn share(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    context.sharing.ok_or_else(|| Failure::new(NEEDS_LOGIN))?;
    let (path, entry) = shown_entry(context, fields).await?;
    let seconds = fields.parsed::<u64>("seconds").unwrap_or(86_400).min(LINK_LIFETIME_MAX.as_secs());
    let lifetime = Duration::from_secs(seconds);
    let own_date = context.viewer.user().and_then(|user| user.expires);
    let plan = Plan {
        title: "Share this file?",
        verb: "Make link",
        body: html! {
            p { "Anybody with the link can download " strong { (name(path)) } " without a login." }
            (choice("Expires after", "seconds", &seconds.to_string(), &LIFETIMES))
            p.muted {
                "The link stops working permanently if it is revoked, or if the file is changed, renamed or deleted"
                @if !context.viewer.is_root_key() { ", or if you get a new token or are disabled" }
                ". It is paused while you can't read the file, or while its bucket blocks public access."
            }
        },
        effect: own_date.map(|date| token_note(date, lifetime, context.now_ms)),
        shared: Some(WantedLink { file: entry.id, path: path.to_owned(), lifetime }),
        done: format!("It downloads {path}, and is shown only this once."),
        ..Plan::default()
    };
    Ok(plan.keeping(fields, &["path", "id"]))
}

fn token_note(expires: SystemTime, lifetime: Duration, now_ms: u64) -> Html {
    let is_earlier = Duration::from_millis(ms_of(expires).saturating_sub(now_ms)) < lifetime;
    let color = if is_earlier { Color::Yellow } else { Color::Grey };
    html! {
        p.note.(color.name()) {
            (parts::sign(color))
            span {
                "Your token expires " (moment(ms_of(expires), now_ms)) "."
                @if is_earlier { " The link is paused from then on, until the token is renewed." }
            }
        }
    }
}

/// Says that the links at or below a path end, if the viewer knows of any.
pub(super) async fn ending_links(context: &Context<'_>, path: &str) -> Html {
    let text = match context.viewer.known_links(context.fs, path).await.len() {
        0 => return html! {},
        1 => "1 share link is revoked permanently.".to_owned(),
        count => format!("{} are revoked permanently.", count_of(count as u64, "share link")),
    };
    parts::note(Color::Yellow, &text)
}

pub(super) fn revoke(fields: &Fields) -> Result<Plan, Failure> {
    let (path, id): (_, String) = (fields.text("file"), fields.required("link")?);
    let body = html! {
        p { "The link " code { (name(&id)) } " to " strong { (name(path)) } " is revoked permanently, and its downloads are aborted. The file stays." }
    };
    let command = CommandLine::new("share revoke").operand(&id);
    let plan = Plan::new("Revoke this link?", "Revoke", command, format!("Revoked the link {id}."));
    Ok(Plan { body, is_destructive: true, ..plan }.keeping(fields, &["file", "link"]))
}

pub(super) async fn switch(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let command = |word| CommandLine::new("access share-links").operand(word);
    let plan = if fields.required("on")? {
        let body = html! { p { "Users can then publish the files that they can read. Earlier links don't come back." } };
        Plan {
            body,
            ..Plan::new("Turn share links on?", "Turn on", command("on"), "Share links are on.".to_owned())
        }
    } else {
        let body = html! { p { "Nobody can make a link until they are turned on again." } (ending_links(context, "/").await) };
        let plan =
            Plan::new("Turn share links off?", "Turn off", command("off"), "Share links are off.".to_owned());
        Plan { body, typed: Some("off".to_owned()), is_destructive: true, ..plan }
    };
    Ok(plan.keeping(fields, &["on"]))
}
