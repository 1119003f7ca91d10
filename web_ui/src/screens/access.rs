//! The keys for S3, and the users. Neither screen ever gets a secret.

use std::time::SystemTime;

use gfs_client::fs::{User, UserKind};
use gfs_proto::text::count_of;
use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX, expiry_tag};
use crate::look::values::{moment, ms_of, name};
use crate::shell::{Failure, ListedKey};
use crate::viewer::is_internal;

/// The keys that are searched for those of expired users. The screen reads them at each refresh.
const SEARCHED_KEYS_MAX: usize = 10_000;

pub(super) async fn keys(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let skipped = parts::skipped_rows(query);
    let keys = context.shell.keys(skipped, ROWS_MAX + 1).await?;
    let create = parts::main_button(Icon::PLUS, "New key", &Link::ask("create-key"));
    Ok(html! {
        (parts::heading("Keys", "Programs that speak S3 sign their requests with a key.", create))
        div.card {
            @if keys.is_empty() {
                (parts::empty(Icon::KEY, "No keys yet", "Make a key for each program, with only the paths that it needs.", ""))
            } @else {
                table {
                    thead { tr { th { "Key" } th.grow.wide { "Rights" } th.extra { "Acts for" } th.number.extra { "Created" } th.actions { span.unseen { "Actions" } } } }
                    tbody { @for key in keys.iter().take(ROWS_MAX) { (key_row(key, context.now_ms)) } }
                }
            }
            (parts::counted_pager(&Link::to("keys"), skipped, keys.len()))
        }
    })
}

fn key_row(key: &ListedKey, now_ms: u64) -> Html {
    let ask = |action| Link::ask(action).with("key-id", &key.id);
    let rights = html! {
        @if key.has_policy { div.right { span.tag.accent { "policy" } " " code { "gfs key list" } " shows it" } }
        @for path in &key.manages { div.right { span.tag.accent { "manage" } " " (name(path)) } }
        @for path in &key.writes { div.right { span.tag.accent { "write" } " " (name(path)) } }
        @for path in &key.reads { div.right { span.tag { "read" } " " (name(path)) } }
    };
    html! {
        tr {
            td.main.tagged { span.row { (Icon::KEY) code { (name(&key.id)) } } (expiry_tag(key.expires, now_ms))
                @if key.ends_with_user { span.tag.beside { "expires with its user" } }
                div.narrow { (rights) } }
            td.grow.cut.wide { (rights) }
            td.extra { @if let Some(user) = &key.user { span.short { (name(user)) } } @else { span.muted { "itself" } } }
            td.number.extra.muted { (moment(ms_of(key.created), now_ms)) }
            td.actions {
                (parts::row_button(Icon::CLOCK, "Renew", &key.id, &ask("renew-key").with("user", key.user.as_deref().unwrap_or_default())))
                (parts::row_button(Icon::TRASH, "Remove", &key.id, &ask("remove-key")))
            }
        }
    }
}

pub(super) async fn users(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    const TEXT: &str = "People, programs and machines that have a token.";
    if context.viewer.is_in_open_cluster() {
        let text =
            "Everybody who reaches it may do everything. To get users, run this on the machine of a master:";
        let step = parts::command("gfs access prepare --data DIRECTORY");
        return Ok(
            html! { (parts::heading("Users", TEXT, "")) div.card { (parts::empty(Icon::USER, "This cluster is unsecured", text, step)) } },
        );
    }
    let mut users = context.fs.admin().list_users().await?;
    users.retain(|user| user.name.contains(query.text("find").trim()));
    let skipped = parts::skipped_rows(query).min(users.len());
    let rows = users[skipped..].iter().take(ROWS_MAX);
    let keys = match rows.clone().any(|user| has_expired(user.expires, context.now_ms)) {
        true => context.shell.keys(0, SEARCHED_KEYS_MAX).await?,
        false => Vec::new(),
    };
    Ok(html! {
        (parts::heading("Users", TEXT, parts::main_button(Icon::PLUS, "Add user", &Link::ask("add-user"))))
        div.card {
            div.toolbar { (parts::search("users", "Name", query, &[])) }
            @if users.is_empty() { p.padded.muted { "No user matches." } } @else {
                table {
                    thead { tr { th.grow { "Name" } th.wide { "Kind" } th.number.wide { "uid" } th.number.wide { "gid" } th.extra { "Further groups" } th.actions { span.unseen { "Actions" } } } }
                    tbody { @for user in rows { (user_row(context, user, &keys)) } }
                }
            }
            (parts::counted_pager(&Link::to("users").with("find", query.text("find")), skipped, users.len() - skipped))
        }
    })
}

fn has_expired(date: Option<SystemTime>, now_ms: u64) -> bool {
    date.is_some_and(|date| ms_of(date) <= now_ms)
}

/// Says whether a user's token is refused, and whether S3 still accepts keys of that user.
fn state_tag(user: &User, keys: &[ListedKey], now_ms: u64) -> Html {
    let outlives_user = |key: &&ListedKey| {
        key.user.as_ref() == Some(&user.name) && !key.ends_with_user && !has_expired(key.expires, now_ms)
    };
    let valid = keys.iter().filter(outlives_user).count() as u64;
    html! {
        @if user.is_disabled { span.tag.beside.yellow { "disabled" } }
        @else if has_expired(user.expires, now_ms) && valid > 0 { span.tag.beside.yellow { "expired, " (count_of(valid, "key")) " still valid" } }
        @else { (expiry_tag(user.expires, now_ms)) }
    }
}

fn user_row(context: &Context<'_>, user: &User, keys: &[ListedKey]) -> Html {
    let is_viewer = context.viewer.name() == Some(&user.name);
    let button = |icon, label, action| {
        parts::row_button(icon, label, &user.name, &Link::ask(action).with("user", &user.name))
    };
    let groups: Vec<String> = user.groups.iter().map(u32::to_string).collect();
    let kind = html! {
        span.tag.accent[user.kind == UserKind::Admin] { (user.kind.name()) @if user.root { ", also for root" } @if let Some(path) = &user.directory { ", only in " (name(path)) } }
    };
    html! {
        tr {
            td.grow.cut.tagged {
                span.row { (Icon::USER) (name(&user.name)) }
                @if is_viewer { span.tag.beside { "you" } }
                @if is_internal(user) { span.tag.beside title="gfs single serves S3 with this user" { "internal" } }
                (state_tag(user, keys, context.now_ms))
                div.narrow { div.right { (kind) } }
            }
            td.wide { (kind) }
            td.number.wide { (user.uid) }
            td.number.wide { (user.gid) }
            td.extra.muted { span.short { (groups.join(", ")) } }
            td.actions { @if !is_internal(user) {
                @if !is_viewer || user.expires.is_some() { (button(Icon::CLOCK, "Renew", "renew-user")) }
                @if !is_viewer {
                    @if user.is_disabled { (button(Icon::CHECK, "Enable", "enable-user")) } @else { (button(Icon::PAUSE, "Disable", "disable-user")) }
                    (button(Icon::KEY, "New token", "new-token"))
                    (button(Icon::TRASH, "Remove", "remove-user"))
                }
            } }
        }
    }
}
