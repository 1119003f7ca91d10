//! Changes the owner, group and mode of an entry, and whether new buckets are private.

use gfs_client::fs::{Attributes, User};
use maud::{Html, html};

use super::access::plain_users;
use super::files::shown_entry;
use super::plan::{Plan, input};
use crate::address::Fields;
use crate::context::Context;
use crate::look::parts::fact;
use crate::look::values::{name, show_mode};
use crate::shell::{CommandLine, Expected, Failure, SET_GID, STICKY};

const MODE_MAX: u32 = 0o7777;
const OTHERS_WRITE: u32 = 0o2;

/// What is typed into a field, if it differs from what the dialog has first shown. So the changes of others stay.
struct Field<'a> {
    shown: &'a str,
    typed: &'a str,
}

impl<'a> Field<'a> {
    fn of(fields: &'a Fields, name: &str, present: &'a str) -> Self {
        let shown = fields.find(&format!("old-{name}")).unwrap_or(present);
        Self { shown, typed: fields.find(name).unwrap_or(shown).trim() }
    }

    /// The new value, if there is one. `lack` says what to type instead of a wrong one.
    fn changed(&self, parse: impl Fn(&str) -> Option<u32>, lack: &str) -> Result<Option<u32>, String> {
        if self.typed == self.shown { Ok(None) } else { parse(self.typed).map(Some).ok_or(lack.to_owned()) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Wanted {
    owner: Option<u32>,
    group: Option<u32>,
    mode: Option<u32>,
}

impl Wanted {
    /// The commands get numbers: they would look names up among the accounts of the web UI's machine.
    fn parse([owner, group, mode]: &[Field<'_>; 3], users: &[User]) -> Result<Self, String> {
        let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id != u32::MAX);
        let uid = |text: &str| id(text).or_else(|| Some(users.iter().find(|user| user.name == text)?.uid));
        let octal = |text: &str| {
            let is_whole = text.len() >= 3 && !text.starts_with('+');
            u32::from_str_radix(text, 8).ok().filter(|mode| is_whole && *mode <= MODE_MAX)
        };
        Ok(Self {
            owner: owner.changed(uid, "Type the owner's uid, as a number.")?,
            group: group.changed(id, "Type the group's gid, as a number.")?,
            mode: mode.changed(octal, "Type the mode as three or four digits from 0 to 7, such as 750.")?,
        })
    }

    /// `chown` comes first, because it takes the set-uid and set-gid bits from a file.
    fn commands(self, path: &str, entry: &Attributes) -> Vec<CommandLine> {
        let chown = CommandLine::chown(self.owner, self.group);
        let chmod = self.mode.map(|mode| CommandLine::new("chmod").operand(format!("{mode:03o}")));
        let about = |command: CommandLine| command.operand(path).expecting(Some(Expected::Id(entry.id)));
        chown.into_iter().chain(chmod).map(about).collect()
    }
}

pub(super) async fn change(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, entry) = shown_entry(context, fields).await?;
    let number = |id: Option<u32>| id.unwrap_or(0).to_string();
    let present = [number(entry.owner), number(entry.group), format!("{:03o}", entry.mode)];
    let typed = [
        Field::of(fields, "owner", &present[0]),
        Field::of(fields, "group", &present[1]),
        Field::of(fields, "mode", &present[2]),
    ];
    let users = plain_users(context).await?;
    let parsed = Wanted::parse(&typed, &users);
    let wanted = parsed.clone().unwrap_or_default();
    let commands = wanted.commands(path, &entry);
    let mode = wanted.mode.unwrap_or(entry.mode);
    let [owner, group, typed_mode] = &typed;
    let examples = if entry.is_directory() { "2770 for a team." } else { "Such as 640." };
    let body = html! {
        p { strong { (name(path)) } }
        div.fields.three {
            (input("Owner", "owner", owner.typed, if users.is_empty() { "A uid." } else { "A uid, or a user's name." }))
            (input("Group", "group", group.typed, "A gid."))
            (input("Mode", "mode", typed_mode.typed, examples))
        }
    };
    let shown = ["old-owner", "old-group", "old-mode"].into_iter().zip(&typed);
    let plan = Plan {
        title: "Permissions",
        verb: "Save",
        body,
        hidden: shown.map(|(name, field)| (name, field.shown.to_owned())).collect(),
        effect: Some(in_words(mode, entry.is_directory())),
        lack: parsed
            .err()
            .or_else(|| commands.is_empty().then(|| "Change the owner, group or mode.".to_owned())),
        commands,
        warning: (mode & !entry.mode & OTHERS_WRITE != 0)
            .then(|| "Every user who reaches it can then change it.".to_owned()),
        done: format!("Changed the permissions of {path}."),
        ..Plan::default()
    };
    Ok(plan.keeping(fields, &["path", "id"]))
}

/// What a mode allows.
fn in_words(mode: u32, is_directory: bool) -> Html {
    let rights = |shift: u32| match (mode >> shift & 0o7, is_directory) {
        (0o7, true) | (0o6 | 0o7, false) => "can read and write",
        (0o5, true) | (0o4 | 0o5, false) => "can read",
        (0o2 | 0o3, false) => "can only write",
        (0o3, true) => "can write, but not list",
        (0o1, true) => "can enter, but not list",
        (0o4 | 0o6, true) => "can see only names",
        _ => "no access",
    };
    html! {
        dl.facts.effect {
            (fact("Mode", html! { code { (show_mode(mode)) } }))
            (fact("Owner", rights(6)))
            (fact("Group", rights(3)))
            (fact("Other users", rights(0)))
            @if is_directory && mode & SET_GID != 0 { (fact("Set-gid", "new entries get this group")) }
            @if is_directory && mode & STICKY != 0 { (fact("Sticky", "users delete only their own entries")) }
        }
    }
}

pub(super) async fn private_buckets(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (path, is_on) = (context.buckets, fields.required::<bool>("on")?);
    let command =
        CommandLine::new("set").operand(path).operand(if is_on { "private=on" } else { "private=off" });
    let command = command.expecting(Some(Expected::Id(context.fs.attributes(path).await?.id)));
    let (title, verb, effect) = match is_on {
        true => ("Make new buckets private?", "Turn on", "is hidden from other users"),
        false => ("Stop making new buckets private?", "Turn off", "can usually be read by all users"),
    };
    let body = html! {
        p { "What is made in " code { (name(path)) } " through S3, a mount or a shell " (effect) " from then on." }
        p.muted { "Existing buckets keep their modes. Buckets from the web UI are always private." }
    };
    let done = if is_on { "New buckets are private." } else { "Only buckets from the web UI are private." };
    Ok(Plan { body, ..Plan::new(title, verb, command, done.to_owned()) }.keeping(fields, &["on"]))
}

/// For the fuzz target: a form is refused, or has ids and a mode that `chown` and `chmod` take.
#[cfg(test)]
pub(crate) fn fuzz_permissions(fields: &Fields) {
    let typed = ["owner", "group", "mode"].map(|name| Field::of(fields, name, "0"));
    if let Ok(Wanted { owner, group, mode }) = Wanted::parse(&typed, &[]) {
        assert!(![owner, group].contains(&Some(u32::MAX)) && mode <= Some(MODE_MAX));
    }
}
