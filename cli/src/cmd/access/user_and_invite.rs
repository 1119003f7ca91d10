//! `gfs user ..` and `gfs invite`

use std::ffi::CString;
use std::time::SystemTime;

use anyhow::Result;
use gfs_client::fs::{Error, Gfs, Token, User, UserKind};
use gfs_output::NewUser;
use gfs_proto::text::escape_controls;

use crate::args::{self, Invite, InvitedRole, Plain, TopSettings, UserAdd, UserName, UserRenew};
use crate::cmd::access::readable::{describe_readable, describe_shared_uid};
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, usage_error};
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::output::results::AccessResult;
use crate::values::date::to_unix_ms;
use crate::values::expiry::{expiry_suffix, show_expiry};

pub(crate) async fn run(top: &TopSettings, args: args::User) -> Result<()> {
    match args {
        args::User::Add(args) => run_connected(top, &args.settings, add, &args).await,
        args::User::List(args) => run_connected(top, &args.settings, list, &args).await,
        args::User::Renew(args) => run_connected(top, &args.settings, renew, &args).await,
        args::User::Disable(args) => run_connected(top, &args.settings, disable, &args).await,
        args::User::Enable(args) => run_connected(top, &args.settings, enable, &args).await,
        args::User::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
    }
}

pub(crate) async fn add_user(fs: &Gfs, args: &UserAdd) -> Result<(User, Token)> {
    let old = if args.replace { find(fs, &args.name).await? } else { None };
    let user = describe_user(args, old)?;
    let admin = fs.admin();
    let added = if args.replace { admin.replace_user(&user).await } else { admin.add_user(&user).await };
    let step = "--replace gives this user a new token, and revokes the old one";
    let token = added.map_err(|error| exit::advise!(error, AlreadyExists => step))?;
    Ok((user, token))
}

/// Prints only the token on stdout, so that it can go to a file.
async fn add(session: &Session, args: &UserAdd) -> Result<()> {
    let has_volumes = !session.fs.known_volumes().is_empty();
    let replaces = args.replace && has_volumes && find(&session.fs, &args.name).await?.is_some();
    let is_own = replaces && session.fs.identity().await?.user.is_some_and(|own| own.name == args.name);
    let (user, token) = add_user(&session.fs, args).await?;
    let value = UserJson { new: Some(NewUser { token: token.to_text() }), ..UserJson::new(&user) };
    if !session.json {
        let (name, rights) = (&user.name, describe_rights(&user));
        exit::print_to_stderr(&format!(
            "{name}: {rights}. The token is shown only once; `gfs login` saves it"
        ));
        // The token must be printed whatever fails here.
        if !args.replace
            && let Ok(Some(readable)) = describe_readable(&session.fs, &user).await
        {
            exit::print_to_stderr(&readable);
        }
        if !args.replace
            && let Ok(Some(shared)) = describe_shared_uid(&session.fs, &user).await
        {
            exit::print_to_stderr(&shared);
        }
    }
    session.print(&value, || token.to_text())?;
    if is_own && user.kind == UserKind::Admin {
        let fs = Gfs::connect(&session.settings.masters).patience(session.timeout).token(token).await?;
        await_end_of_old_token(&fs).await?;
    } else if replaces && !is_own {
        await_end_of_old_token(&session.fs).await?;
    }
    Ok(())
}

/// Fails if a volume may still accept a token that was replaced.
pub(crate) async fn await_end_of_old_token(fs: &Gfs) -> Result<()> {
    let step = "the new token is valid already. The volume that did not answer may still accept the old token until its masters can be reached again, but for ten minutes at most";
    fs.admin().await_volumes().await.map_err(|error| exit::with_advice(error, step))
}

pub(crate) async fn find(fs: &Gfs, name: &str) -> Result<Option<User>> {
    Ok(fs.admin().list_users().await?.into_iter().find(|user| user.name == name))
}

/// The kind that the flags ask for, if any.
fn wanted_kind(args: &UserAdd) -> Option<UserKind> {
    let kinds = [
        (args.admin, UserKind::Admin),
        (args.host, UserKind::Host),
        (args.gateway, UserKind::Gateway),
        (args.monitor, UserKind::Monitor),
        (args.backup, UserKind::Backup),
        (args.uid.is_some(), UserKind::User),
    ];
    kinds.into_iter().find_map(|(is_given, kind)| is_given.then_some(kind))
}

/// Builds the user to store. If it replaces an `old` one of the same kind, it keeps what no flag changes.
fn describe_user(args: &UserAdd, old: Option<User>) -> Result<User> {
    let kept = old.as_ref().and_then(|old| old.directory.clone()).filter(|_| !args.no_directory);
    let expires = choose_expiry(args, old.as_ref())?;
    let is_disabled = old.as_ref().is_some_and(|old| old.is_disabled);
    let mut user = describe_kind_and_ids(args, old)?;
    (user.expires, user.is_disabled) = (expires, is_disabled);
    user.directory = args.directory.as_deref().map(normalize_path).or(kept);
    if let Some(path) =
        user.directory.as_ref().filter(|_| !matches!(user.kind, UserKind::User | UserKind::Host))
    {
        let (path, kind) = (escape_controls(path), user.kind.name());
        return Err(usage_error(format!(
            "a token of the kind {kind} can't be confined to {path}: only ordinary users and hosts can be confined. Choose one of these kinds, or add --no-directory"
        )));
    }
    Ok(user)
}

fn choose_expiry(args: &UserAdd, old: Option<&User>) -> Result<Option<SystemTime>> {
    match (args.expires, old.and_then(|old| old.expires)) {
        (Some(given), _) => Ok(given.date),
        (None, Some(kept)) if kept <= SystemTime::now() => Err(usage_error(format!(
            "the token of {} has expired, and a new one would keep the same expiry date: add --expires 90d, or --expires never",
            args.name
        ))),
        (None, kept) => Ok(kept),
    }
}

fn describe_kind_and_ids(args: &UserAdd, old: Option<User>) -> Result<User> {
    let Some(mut user) = old.filter(|old| wanted_kind(args).is_none_or(|kind| kind == old.kind)) else {
        return describe_new_user(args);
    };
    user.uid = args.uid.unwrap_or(user.uid);
    user.gid = args.gid.unwrap_or(user.gid);
    if args.groups.is_some() || args.no_groups {
        user.groups = args.groups.clone().unwrap_or_default();
    }
    if args.host {
        user.root = args.root;
    }
    Ok(user)
}

/// For a plain user, ids that no flag gives come from the local account of the same name. For other kinds of users,
/// the default is root.
fn describe_new_user(args: &UserAdd) -> Result<User> {
    let kind = wanted_kind(args).unwrap_or_default();
    let account = nix::unistd::User::from_name(&args.name).ok().flatten();
    let account = account
        .filter(|account| kind == UserKind::User && args.uid.is_none_or(|uid| uid == account.uid.as_raw()));
    let uid = match (args.uid, &account) {
        (Some(uid), _) => uid,
        (None, Some(account)) => account.uid.as_raw(),
        (None, None) if kind != UserKind::User => 0,
        (None, None) => {
            return Err(usage_error(format!(
                "this machine has no account {}, so the new user's uid is unknown: add --uid N",
                args.name
            )));
        }
    };
    let gid = args.gid.or(account.as_ref().map(|account| account.gid.as_raw())).unwrap_or(uid);
    let mut user = User::new(&args.name, kind, uid, gid);
    user.root = args.root;
    user.groups = match (&args.groups, account) {
        _ if args.no_groups => Vec::new(),
        (Some(groups), _) => groups.clone(),
        (None, Some(account)) => {
            let groups = nix::unistd::getgrouplist(&CString::new(account.name)?, account.gid)?;
            groups.into_iter().map(|group| group.as_raw()).filter(|group| *group != gid).collect()
        }
        (None, None) => Vec::new(),
    };
    Ok(user)
}

async fn list(session: &Session, _: &Plain) -> Result<()> {
    let users = session.fs.admin().list_users().await?;
    let width = users.iter().map(|user| user.name.len()).max().unwrap_or_default();
    users.iter().try_for_each(|user| {
        session.print(&UserJson::new(user), || {
            format!("{:<width$}  {}", escape_controls(&user.name), describe_rights(user))
        })
    })
}

async fn renew(session: &Session, args: &UserRenew) -> Result<()> {
    let date = args.expires.date;
    session.fs.admin().renew_user(&args.name, date).await.map_err(explain_missing_user)?;
    session.print(&AccessResult::UserRenewed { user: &args.name, expires_ms: date.map(to_unix_ms) }, || {
        format!("the token of {} {}", args.name, show_expiry(date, SystemTime::now()))
    })
}

async fn disable(session: &Session, args: &UserName) -> Result<()> {
    let name = &args.name;
    session.fs.admin().disable_user(name).await.map_err(explain_missing_user)?;
    session.print(&AccessResult::UserDisabled { user: name, disabled: true }, || {
        format!("{name} is disabled: its token and S3 keys are refused, and its sessions and share links are revoked")
    })
}

async fn enable(session: &Session, args: &UserName) -> Result<()> {
    let name = &args.name;
    session.fs.admin().enable_user(name).await.map_err(explain_missing_user)?;
    session.print(&AccessResult::UserDisabled { user: name, disabled: false }, || {
        format!("{name} is enabled: its token and S3 keys are accepted again")
    })
}

pub(crate) async fn remove_user(fs: &Gfs, args: &UserName) -> Result<()> {
    // Remove the user's S3 keys, so that a later user with this name doesn't inherit them. Do that before removing
    // the user, who may be the caller. Callers that are not administrators fail at `find`, before any change.
    if find(fs, &args.name).await?.is_some() {
        gfs_gateway::keys::remove_of_user(fs, &args.name).await?;
    }
    fs.admin().remove_user(&args.name).await.map_err(explain_missing_user)
}

pub(super) fn explain_missing_user(error: Error) -> anyhow::Error {
    exit::advise!(error, NotFound => "`gfs user list` shows the users")
}

async fn remove(session: &Session, args: &UserName) -> Result<()> {
    remove_user(&session.fs, args).await?;
    session.print(&AccessResult::UserRemoved { user: &args.name, removed: true }, || {
        format!("{} is removed, and its token and S3 keys are revoked; its files stay", args.name)
    })
}

json_structs! {
    pub(crate) struct UserJson<'a> from (user: &'a User) {
        #[serde(flatten)]
        listed: gfs_output::User = gfs_output::User {
            user: Some(user.name.clone()),
            kind: Some(user.kind.name().to_owned()),
            directory: user.directory.clone(),
        },
        #[serde(flatten)]
        new: Option<NewUser> = None,
        uid: u32 = user.uid,
        gid: u32 = user.gid,
        groups: &'a [u32] = &user.groups,
        root: bool = user.root,
        expires_ms: Option<u64> = user.expires.map(to_unix_ms),
        disabled: bool = user.is_disabled,
    }
}

pub(crate) fn describe_rights(user: &User) -> String {
    let only = user.directory.as_ref().map(|path| format!("; only in {}", escape_controls(path)));
    let disabled = if user.is_disabled { "  DISABLED" } else { "" };
    describe_kind(user) + &only.unwrap_or_default() + &expiry_suffix(user.expires) + disabled
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the name of the other kinds says all")]
fn describe_kind(user: &User) -> String {
    match user.kind {
        UserKind::User => {
            let groups: Vec<String> = user.groups.iter().map(u32::to_string).collect();
            let groups =
                if groups.is_empty() { String::new() } else { format!(", groups {}", groups.join(",")) };
            format!("user with uid {}, gid {}{groups}", user.uid, user.gid)
        }
        UserKind::Admin => "administrator".to_owned(),
        UserKind::Host if user.root => "host for all its users, root too".to_owned(),
        UserKind::Host => "host for its users from uid 1000 on".to_owned(),
        UserKind::Backup => "only for backups".to_owned(),
        other => other.name().to_owned(),
    }
}

/// Prints only the invitation on stdout, so that it can go to a file.
pub(crate) async fn invite(session: &Session, args: &Invite) -> Result<()> {
    let admin = session.fs.admin();
    let (role, (invitation, lasts)) = match args.role {
        InvitedRole::Master => ("master", admin.invite_master().await?),
        InvitedRole::Chunkserver => ("chunkserver", admin.invite_chunkserver().await?),
    };
    if !session.json {
        let hours = lasts.as_secs().div_ceil(3600);
        exit::print_to_stderr(&format!(
            "for {hours} hours, `gfs {role} --invited` joins the cluster with this:"
        ));
    }
    let expires_in_ms = u64::try_from(lasts.as_millis()).ok();
    let value =
        gfs_output::Invitation { role: role.to_owned(), invitation: invitation.to_text(), expires_in_ms };
    session.print(&value, || invitation.to_text())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn user_after(line: &str, old: Option<User>) -> Result<User> {
        let cli = Cli::try_parse_from(["gfs", "user", "add"].into_iter().chain(line.split(' ')))?;
        let Command::User(args::User::Add(args)) = cli.command else { panic!("{line}") };
        describe_user(&args, old)
    }

    fn new_user(line: &str) -> Result<User> {
        user_after(line, None)
    }

    #[test]
    fn replaced_user_keeps_what_no_flag_changes() {
        let after = |first: &str, flags: &str| {
            user_after(&format!("root --replace{flags}"), new_user(&format!("root {first}")).ok()).unwrap()
        };
        let plain = "--uid 1001 --gid 100 --groups 2000,3000";
        for first in [plain, "--admin", "--gateway", "--monitor", "--host --root --groups 4"] {
            assert_eq!(after(first, ""), new_user(&format!("root {first}")).unwrap());
        }
        for (first, flags, same_as) in [
            (plain, " --uid 1001", plain),
            (plain, " --gid 7", "--uid 1001 --gid 7 --groups 2000,3000"),
            (plain, " --no-groups", "--uid 1001 --gid 100"),
            (plain, " --host", "--host"),
            ("--admin", " --uid 5", "--uid 5"),
            ("--host --root --groups 4", " --host", "--host --groups 4"),
        ] {
            assert_eq!(after(first, flags), new_user(&format!("root {same_as}")).unwrap(), "{flags}");
        }
    }

    #[test]
    fn only_its_own_flag_ends_a_confinement() {
        let after = |flags: &str| {
            let old = new_user("web --host --root --directory /sites/web/").ok();
            user_after(&format!("web --replace{flags}"), old).map(|user| user.directory)
        };
        for flags in ["", " --host", " --uid 7"] {
            assert_eq!(after(flags).unwrap().as_deref(), Some("/sites/web"), "{flags}");
        }
        assert_eq!(after(" --directory /b").unwrap().as_deref(), Some("/b"));
        assert_eq!(after(" --no-directory").unwrap(), None);
        assert!(after(" --admin").unwrap_err().to_string().contains("--no-directory"));
        assert!(new_user("a --backup --directory /b").is_err());
    }

    #[test]
    fn only_its_own_flag_changes_the_date_of_a_token() {
        let mut old = new_user("a --host --expires 90d").unwrap();
        assert!(old.expires.is_some());
        assert_eq!(user_after("a --replace --admin", Some(old.clone())).unwrap().expires, old.expires);
        old.expires = Some(SystemTime::UNIX_EPOCH);
        assert!(user_after("a --replace", Some(old.clone())).unwrap_err().to_string().contains("--expires"));
        assert_eq!(user_after("a --replace --expires never", Some(old)).unwrap().expires, None);
    }

    #[test]
    fn ids_come_from_the_flags_or_the_account() {
        let ids = |line| new_user(line).map(|user| (user.kind, user.uid, user.gid, user.groups)).unwrap();
        assert_eq!(ids("no-account --uid 1500"), (UserKind::User, 1500, 1500, vec![]));
        assert_eq!(ids("root --uid 7"), (UserKind::User, 7, 7, vec![]), "another uid is another account");
        assert_eq!(ids("root --gid 5 --groups 6,root"), (UserKind::User, 0, 5, vec![6, 0]));
        assert_eq!(ids("no-account --gateway"), (UserKind::Gateway, 0, 0, vec![]));
        assert!(new_user("no-account").unwrap_err().to_string().contains("--uid"));
        for contradiction in ["a --admin --host", "a --admin --root", "a --uid 1 --root"] {
            assert!(new_user(contradiction).is_err(), "{contradiction}");
        }
    }
}
