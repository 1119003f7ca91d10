//! Makes and removes keys for S3, users and tokens.

use gfs_client::fs::{User, UserKind};
use maud::{Markup, html};

use super::plan::{Plan, choice, input};
use crate::address::Fields;
use crate::context::{Context, checked_path};
use crate::look::values::name;
use crate::shell::{CommandLine, Failure};

const KINDS: [(&str, &str); 5] = [
    ("user", "User: may do what owners and modes allow"),
    ("admin", "Administrator: may do everything"),
    ("monitor", "Monitor: sees the state, but no files"),
    ("gateway", "Gateway: serves S3"),
    ("host", "Host: a machine whose mount serves its users"),
];

fn expiry_input(fields: &Fields, if_empty: &str) -> Markup {
    input("Expires", "expires", fields.text("expires"), &format!("Such as 90d, or a date. {if_empty}"))
}

fn with_expiry(command: CommandLine, fields: &Fields) -> CommandLine {
    command.option("--expires", fields.text("expires").trim())
}

async fn plain_users(context: &Context<'_>) -> Result<Vec<User>, Failure> {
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
        (expiry_input(fields, "Empty for never."))
    };
    let command = with_expiry(command.option("--user", fields.text("user")), fields);
    Ok(Plan {
        body,
        lack: wrong.or(lack),
        ..Plan::new("New key", "Create", command, "The key is made.".to_owned())
    })
}

pub(super) fn remove_key(fields: &Fields) -> Result<Plan, Failure> {
    let id: String = fields.required("key-id")?;
    let body = html! { p { "Programs that use it are refused within a few seconds." } };
    let plan = Plan::new(
        "Remove this key?",
        "Remove",
        CommandLine::new("key remove").operand(&id),
        format!("Removed the key {id}."),
    );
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
        div.fields.of-users {
            (input("uid", "uid", uid, "Owns the user's files."))
            (input("gid", "gid", gid, "Usually the uid."))
            (input("Further groups", "groups", groups, "Such as 100,2000."))
        }
        (expiry_input(fields, "Empty for never."))
    };
    let command = with_expiry(command, fields);
    Ok(Plan { body, lack, warning, ..Plan::new("Add a user", "Add", command, format!("{user} is added.")) })
}

/// The name of the user whom an action is about, and the field that notes who that was when the dialog opened.
async fn other_user(
    context: &Context<'_>,
    fields: &Fields,
) -> Result<(String, (&'static str, String)), Failure> {
    let user: String = fields.required("user")?;
    if context.viewer.name() == Some(&user) {
        return Err(Failure::new(format!(
            "You are {user}, and would lock yourself out. Use the shell for that."
        )));
    }
    // `user add --replace` would make a user who is missing.
    let found = context.fs.admin().list_users().await?.into_iter().find(|known| known.name == user);
    let found = found.ok_or_else(|| Failure::new(format!("{user} was removed meanwhile.")))?;
    let seen = format!("{} {} {} {:?} {}", found.kind.name(), found.uid, found.gid, found.groups, found.root);
    let seen = found.directory.map_or(seen.clone(), |path| format!("{seen} {path}"));
    if fields.has("asked") && fields.text("seen") != seen {
        return Err(Failure::new(format!("{user} has got other rights meanwhile. Look at the users again.")));
    }
    Ok((user, ("seen", seen)))
}

pub(super) async fn new_token(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! {
        p { "The present token of " strong { (name(&user)) } " ends at once, wherever it is used." }
        (expiry_input(fields, "Empty keeps the present date."))
    };
    let command = with_expiry(CommandLine::new("user add").operand(&user).flag_if(true, "--replace"), fields);
    let plan = Plan::new("Make a new token?", "New token", command, format!("{user} has a new token."));
    Ok(Plan { body, hidden: vec![seen], typed: Some(user), is_destructive: true, ..plan }
        .keeping(fields, &["user"]))
}

pub(super) async fn remove_user(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (user, seen) = other_user(context, fields).await?;
    let body = html! { p { "The token and the keys of " strong { (name(&user)) } " end. The files stay." } };
    let plan = Plan::new(
        "Remove this user?",
        "Remove",
        CommandLine::new("user remove").operand(&user),
        format!("Removed {user}."),
    );
    Ok(Plan { body, hidden: vec![seen], typed: Some(user), is_destructive: true, ..plan }
        .keeping(fields, &["user"]))
}
