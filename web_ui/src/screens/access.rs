//! The keys for S3, and the users. Neither screen ever gets a secret.

use std::time::SystemTime;

use gfs_client::fs::{User, UserKind};
use gfs_proto::access::expiry::{WARNING_PERIOD, to_system_time};
use maud::{Markup, html};

use crate::address::{Fields, Link};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{moment, ms_of, name};
use crate::shell::{Failure, ListedKey};

pub(super) async fn keys(context: &Context<'_>, query: &Fields) -> Result<Markup, Failure> {
    let skipped = parts::skipped_rows(query);
    let keys = context.shell.keys(skipped, ROWS_MAX + 1).await?;
    let create = parts::main_button(Icon::Plus, "New key", &Link::ask("create-key"));
    Ok(html! {
        (parts::heading("Keys", "Programs that speak S3 sign their requests with a key.", create))
        div.card {
            @if keys.is_empty() {
                (parts::empty(Icon::Key, "No keys yet", "Make a key for each program, with only the paths that it needs.", ""))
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

fn expiry_tag(expires: Option<SystemTime>, now_ms: u64) -> Markup {
    let now = to_system_time(now_ms);
    html! {
        @if let Some(date) = expires {
            span.tag.beside.yellow[date <= now + WARNING_PERIOD] {
                @if date <= now { "expired " } @else { "expires " }
                (moment(ms_of(date), now_ms))
            }
        }
    }
}

fn key_row(key: &ListedKey, now_ms: u64) -> Markup {
    let rights = html! {
        @if key.has_policy { div.right { span.tag.accent { "policy" } " " code { "gfs key list" } " shows it" } }
        @for path in &key.manages { div.right { span.tag.accent { "manage" } " " (name(path)) } }
        @for path in &key.writes { div.right { span.tag.accent { "write" } " " (name(path)) } }
        @for path in &key.reads { div.right { span.tag { "read" } " " (name(path)) } }
    };
    html! {
        tr {
            td.main { span.row { (Icon::Key) code { (name(&key.id)) } } (expiry_tag(key.expires, now_ms)) div.narrow { (rights) } }
            td.grow.cut.wide { (rights) }
            td.extra { @if let Some(user) = &key.user { span.short { (name(user)) } } @else { span.muted { "itself" } } }
            td.number.extra.muted { (moment(ms_of(key.created), now_ms)) }
            td.actions { (parts::row_button(Icon::Trash, "Remove", &key.id, &Link::ask("remove-key").with("key-id", &key.id))) }
        }
    }
}

pub(super) async fn users(context: &Context<'_>, query: &Fields) -> Result<Markup, Failure> {
    const TEXT: &str = "People, programs and machines that have a token.";
    if context.viewer.is_in_open_cluster() {
        let text =
            "Everybody who reaches it may do everything. To get users, run this on the machine of a master:";
        let step = parts::command("gfs access prepare --data DIRECTORY");
        return Ok(
            html! { (parts::heading("Users", TEXT, "")) div.card { (parts::empty(Icon::User, "This cluster is unsecured", text, step)) } },
        );
    }
    let mut users = context.fs.admin().list_users().await?;
    users.retain(|user| user.name.contains(query.text("find").trim()));
    let skipped = parts::skipped_rows(query).min(users.len());
    Ok(html! {
        (parts::heading("Users", TEXT, parts::main_button(Icon::Plus, "Add user", &Link::ask("add-user"))))
        div.card {
            div.toolbar { (parts::search("users", "Name", query, &[])) }
            @if users.is_empty() { p.padded.muted { "No user matches." } } @else {
                table {
                    thead { tr { th.grow { "Name" } th { "Kind" } th.number.wide { "uid" } th.number.wide { "gid" } th.extra { "Further groups" } th.actions { span.unseen { "Actions" } } } }
                    tbody { @for user in users[skipped..].iter().take(ROWS_MAX) { (user_row(user, context.viewer.name() == Some(&user.name), context.now_ms)) } }
                }
            }
            (parts::counted_pager(&Link::to("users").with("find", query.text("find")), skipped, users.len() - skipped))
        }
    })
}

fn user_row(user: &User, is_viewer: bool, now_ms: u64) -> Markup {
    let ask = |action| Link::ask(action).with("user", &user.name);
    let groups: Vec<String> = user.groups.iter().map(u32::to_string).collect();
    html! {
        tr {
            td.grow.cut { span.row { (Icon::User) (name(&user.name)) } @if is_viewer { span.tag.beside { "you" } } (expiry_tag(user.expires, now_ms)) }
            td { span.tag.accent[user.kind == UserKind::Admin] { (user.kind.name()) @if user.root { ", also for root" } @if let Some(path) = &user.directory { ", only in " (name(path)) } } }
            td.number.wide { (user.uid) }
            td.number.wide { (user.gid) }
            td.extra.muted { span.short { (groups.join(", ")) } }
            td.actions { @if !is_viewer {
                (parts::row_button(Icon::Key, "New token", &user.name, &ask("new-token")))
                (parts::row_button(Icon::Trash, "Remove", &user.name, &ask("remove-user")))
            } }
        }
    }
}
