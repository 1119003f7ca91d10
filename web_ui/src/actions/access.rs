//! Makes, renews and removes keys for S3, users and tokens, and disables users.

use gfs_client::fs::{User, UserKind};
use maud::{Html, html};

use super::plan::{Plan, choice, input};
use crate::address::Fields;
use crate::context::{Context, checked_path};
use crate::look::values::name;
use crate::shell::{CommandLine, Failure};
use crate::viewer::is_internal;

const KINDS: [(&str, &str); 5] = [
    ("user", "User: may do what owners and modes allow"),
    ("admin", "Administrator: may do everything"),
    ("monitor", "Monitor: sees the state, but no files"),
    ("gateway", "Gateway: serves S3"),
    ("host", "Host: a machine whose mount serves its users"),
];

fn expiry_input(fields: &Fields, if_empty: &str) -> Html {
    input("Expires", "expires", fields.text("expires"), &format!("Such as 90d, or a date. {if_empty}"))
}

fn with_expiry(command: CommandLine, fields: &Fields) -> CommandLine {
    command.option("--expires", fields.text("expires").trim())
}

pub(super) async fn plain_users(context: &Context<'_>) -> Result<Vec<User>, Failure> {
    let users =
        if context.viewer.knows_users() { context.fs.admin().list_users().await? } else { Vec::new() };
    Ok(users.into_iter().filter(|user| user.kind == UserKind::User).collect())
}

pub(super) async fn create_key(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let mut command = CommandLine::new("key create");
    // Without a path, the command would let the key write everything.
    let mut lack = Some("Give the key at least one path.".to_owned());
    let mut wrong = None;
    for right in ["read", "write"] {
        for path in fields.text(right).lines().map(str::trim).filter(|path| !path.is_empty()) {
            let path = if path == "/" { path } else { path.trim_end_matches('/') };
            wrong = wrong.or(checked_path(path).err().map(|failure| failure.text));
            (command, lack) = (command.option(&format!("--{right}"), path), None);
        }
    }
    let users = plain_users(context).await?;
    let names = users.iter().map(|user| (user.name.as_str(), user.name.as_str()));
    let options: Vec<(&str, &str)> =
        [("", "Itself: only the paths count")].into_iter().chain(names).collect();
    let example = crate::address::join_path(context.buckets, "bucket");
    let body = html! {
        @for (right, label) in [("read", "May read"), ("write", "May read and write")] {
            label.field { span { (label) } textarea name=(right) rows="2" spellcheck="false" autocapitalize="off" { (fields.text(right)) } small { "One path on each line, such as " (name(&example)) } }
        }
        @if !users.is_empty() { (choice("Acts for", "user", fields.text("user"), &options)) }
        (expiry_input(fields, if users.is_empty() { "Empty for never." } else { "If empty, a user's key expires with its user, and other keys never expire." }))
    };
    let follows_user = fields.has("user") && fields.text("expires").trim().is_empty();
    let command = with_expiry(command.option("--user", fields.text("user")), fields);
    let command = command.flag_if(follows_user, "--expires=with-user");
    let plan = Plan::new("New key", "Create", command, "The key is made.".to_owned());
    Ok(Plan { body, lack: wrong.or(lack), ..plan })
}

/// The dialog that gives a token or key a new date.
fn renewal(title: &'static str, command: CommandLine, subject: &str, fields: &Fields, more: &str) -> Plan {
    let typed = fields.find("expires").unwrap_or("90d").trim();
    let body = html! {
        p { "The secret of " strong { (name(subject)) } " stays the same. If it has expired, it becomes valid again." }
        (input("Expires", "expires", typed, &format!("Such as 90d from now, a date, or never. {more}")))
    };
    let lack = typed.is_empty().then(|| "Type when it expires.".to_owned());
    let command = command.operand(subject).option("--expires", typed);
    Plan { body, lack, ..Plan::new(title, "Renew", command, format!("Renewed {subject}.")) }
}

pub(super) fn renew_key(fields: &Fields) -> Result<Plan, Failure> {
    let id: String = fields.required("key-id")?;
    let more = if fields.has("user") { "Type with-user to let it expire with its user." } else { "" };
    let plan = renewal("Renew this key", CommandLine::new("key renew"), &id, fields, more);
    Ok(plan.keeping(fields, &["key-id", "user"]))
}

pub(super) fn remove_key(fields: &Fields) -> Result<Plan, Failure> {
    let id: String = fields.required("key-id")?;
    let body = html! { p { "Programs that use it are refused within a few seconds." } };
    let command = CommandLine::new("key remove").operand(&id);
    let plan = Plan::new("Remove this key?", "Remove", command, format!("Removed the key {id}."));
    Ok(Plan { body, typed: Some(id), is_destructive: true, ..plan }.keeping(fields, &["key-id"]))
}

pub(super) async fn add_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let [user, uid, gid, groups] = ["name", "uid", "gid", "groups"].map(|field| fields.text(field).trim());
    let kind =
        KINDS.iter().map(|(kind, _)| *kind).find(|kind| *kind == fields.text("kind")).unwrap_or("user");
    let mut command =
        CommandLine::new("user add").operand(user).flag_if(kind != "user", &format!("--{kind}"));
    let mut lack = user.is_empty().then(|| "Type a name.".to_owned());
    let mut warning = None;
    if kind == "user" {
        // Without `--uid`, the command would take the ids of an account on this machine.
        command =
            command.option("--uid", uid).option("--gid", gid).option("--groups", &groups.replace(' ', ""));
        match uid.parse::<u32>() {
            Err(_) => lack = lack.or(Some("Type the uid, as a number.".to_owned())),
            Ok(uid) => {
                let other = plain_users(context)
                    .await?
                    .into_iter()
                    .find(|other| other.uid == uid && other.name != user);
                warning = other.map(|other| {
                    format!("{} has the uid {uid} too. Both will own the same files.", other.name)
                });
            }
        }
    }
    let body = html! {
        (input("Name", "name", user, ""))
        (choice("Kind", "kind", kind, &KINDS))
        div.fields.three.of-users {
            (input("uid", "uid", uid, "Owns the user's files."))
            (input("gid", "gid", gid, "Usually the uid."))
            (input("Further groups", "groups", groups, "Such as 100,2000."))
        }
        (expiry_input(fields, "Empty for never."))
    };
    let command = with_expiry(command, fields);
    Ok(Plan { body, lack, warning, ..Plan::new("Add a user", "Add", command, format!("{user} is added.")) })
}

/// The user whom an action is about.
async fn named_user(context: &Context<'_>, fields: &Fields) -> Result<User, Failure> {
    let user: String = fields.required("user")?;
    match context.fs.admin().list_users().await?.into_iter().find(|known| known.name == user) {
        Some(found) if is_internal(&found) => Err(Failure::new(format!(
            "The user {user} can't be changed here: `gfs single` serves S3 as this user, and manages its token itself."
        ))),
        Some(found) => Ok(found),
        None => Err(Failure::new(format!("{user} was removed meanwhile."))),
    }
}

/// The name of the user whom an action is about, and the field that notes who that was when the dialog opened.
async fn other_user(
    context: &Context<'_>,
    fields: &Fields,
) -> Result<(String, (&'static str, String)), Failure> {
    let user: String = fields.required("user")?;
    if context.viewer.name() == Some(&user) {
        return Err(Failure::new(format!(
            "You are logged in as {user}, and would lock yourself out with this change. To make it anyway, use the command line."
        )));
    }
    // `user add --replace` would make a user who is missing.
    let found = named_user(context, fields).await?;
    let seen = format!("{} {} {} {:?} {}", found.kind.name(), found.uid, found.gid, found.groups, found.root);
    let seen = found.directory.map_or(seen.clone(), |path| format!("{seen} {path}"));
    if fields.has("asked") && fields.text("seen") != seen {
        return Err(Failure::new(format!("{user} was given other rights meanwhile. Reload the page.")));
    }
    Ok((user, ("seen", seen)))
}

pub(super) async fn new_token(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! {
        p { "The present token of " strong { (name(&user)) } " is revoked at once, wherever it is used. So are the user's share links." }
        (expiry_input(fields, "Empty keeps the present date."))
    };
    let command = with_expiry(CommandLine::new("user add").operand(&user).flag_if(true, "--replace"), fields);
    let plan = Plan::new("Make a new token?", "New token", command, format!("{user} has a new token."));
    Ok(Plan { body, hidden: vec![seen], typed: Some(user), is_destructive: true, ..plan }
        .keeping(fields, &["user"]))
}

pub(super) async fn renew_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let user = named_user(context, fields).await?;
    Ok(renewal("Renew this token", CommandLine::new("user renew"), &user.name, fields, "")
        .keeping(fields, &["user"]))
}

pub(super) async fn disable_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! {
        p { "The token and the keys of " strong { (name(&user)) } " are refused until you enable the user again. The files stay." }
        p.muted { "The user's sessions and share links are revoked permanently." }
    };
    let command = CommandLine::new("user disable").operand(&user);
    let plan = Plan::new("Disable this user?", "Disable", command, format!("Disabled {user}."));
    Ok(Plan { body, hidden: vec![seen], is_destructive: true, ..plan }.keeping(fields, &["user"]))
}

pub(super) async fn enable_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! { p { "The token and the keys of " strong { (name(&user)) } " are accepted again, unless they have expired." } };
    let command = CommandLine::new("user enable").operand(&user);
    let plan = Plan::new("Enable this user?", "Enable", command, format!("Enabled {user}."));
    Ok(Plan { body, hidden: vec![seen], ..plan }.keeping(fields, &["user"]))
}

pub(super) async fn remove_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! { p { "The token, the keys and the share links of " strong { (name(&user)) } " are revoked. The files stay." } };
    let command = CommandLine::new("user remove").operand(&user);
    let plan = Plan::new("Remove this user?", "Remove", command, format!("Removed {user}."));
    Ok(Plan { body, hidden: vec![seen], typed: Some(user), is_destructive: true, ..plan }
        .keeping(fields, &["user"]))
}
