//! `gfs key create`, `gfs key list`, `gfs key change`, `gfs key renew` and `gfs key remove`

use std::path::Path;
use std::time::SystemTime;

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Error, Gfs};
use gfs_gateway::keys::{self, FullKey, Grant, NewKey};
use gfs_gateway::root_key;
use gfs_output::{ListedKey, Right};
use gfs_proto::text::escape_controls;
use serde_json::Value;

use crate::args::{
    self, KeyChange, KeyCreate, KeyRemove, KeyRenew, KeyRights, KeySecret, Plain, TopSettings,
};
use crate::cmd::access::policy_file::{read_policy, read_secret};
use crate::cmd::access::user_and_invite::explain_missing_user;
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, failed_with, usage_error};
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::output::results::AccessResult;
use crate::values::date::to_unix_ms;
use crate::values::expiry::{KeyExpiry, expiry_suffix, show_expiry};

const WITH_USER: &str = "expires with its user";

pub(crate) async fn run(top: &TopSettings, args: args::Key) -> Result<()> {
    match args {
        args::Key::Create(args) => run_connected(top, &args.settings, create, &args).await,
        args::Key::List(args) => run_connected(top, &args.settings, list, &args).await,
        args::Key::Change(args) => run_connected(top, &args.settings, change, &args).await,
        args::Key::Renew(args) => run_connected(top, &args.settings, renew, &args).await,
        args::Key::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
    }
}

/// `None` if no flag gives a right.
fn rights_of(args: &KeyRights) -> Result<Option<NewKey>> {
    let grant = |write| move |path: &String| Grant { path: normalize_path(path), write };
    let mut new = NewKey::default();
    new.grants = args.read.iter().map(grant(false)).chain(args.write.iter().map(grant(true))).collect();
    new.managed = args.manage.iter().map(|path| normalize_path(path)).collect();
    new.policy = args.policy.as_deref().map(read_policy).transpose()?;
    Ok(Some(new).filter(|new| !new.grants.is_empty() || !new.managed.is_empty() || new.policy.is_some()))
}

/// `None` if no flag gives a secret. Errors name neither the variable nor the file: it may be the secret, typed by mistake.
fn secret_of(args: &KeySecret, rights: &KeyRights) -> Result<Option<String>> {
    if let Some(name) = &args.secret_env {
        let unset = || {
            usage_error(
                "--secret-env takes the name of an environment variable, but no variable of this name is set: export it first",
            )
        };
        return Ok(Some(std::env::var(name).map_err(|_| unset())?.trim().to_owned()));
    }
    let Some(file) = args.secret_file.as_deref() else { return Ok(None) };
    let is_input = file == Path::new("-");
    if is_input && rights.policy.as_deref() == Some(file) {
        return Err(usage_error(
            "the policy and the secret can't both come from the standard input: put one into a file",
        ));
    }
    if !is_input && !file.exists() {
        return Err(usage_error(
            "--secret-file names no file that exists: give a file that contains the secret, or - for the standard input",
        ));
    }
    read_secret(file).map(Some)
}

pub(crate) async fn create_key(fs: &Gfs, args: &KeyCreate) -> Result<FullKey> {
    let secret = secret_of(&args.secret, &args.rights)?;
    let mut new = rights_of(&args.rights)?.unwrap_or_else(|| {
        let mut everything = NewKey::default();
        everything.grants.push(Grant { path: "/".to_owned(), write: true });
        everything
    });
    new.user = args.user.as_ref().map(|name| name.trim().to_owned());
    new.expires = args.expires.and_then(KeyExpiry::date);
    new.ends_with_user = args.expires == Some(KeyExpiry::WithUser);
    if args.id.is_none() && secret.is_none() {
        return keys::create_with(fs, new).await.map_err(explain_missing_user);
    }
    let id = args.id.as_ref().map_or_else(keys::random_id, |id| id.trim().to_owned());
    match keys::create_with_id(fs, &id, &secret.unwrap_or_else(keys::random_secret), new).await {
        Err(error) if failed_with!(error, AlreadyExists) => Err(exit::with_advice(
            error,
            "to give the existing key other rights or another secret, use `gfs key change`",
        )),
        made => made.map_err(explain_missing_user),
    }
}

async fn create(session: &Session, args: &KeyCreate) -> Result<()> {
    let full = create_key(&session.fs, args).await?;
    let (mut value, key) = (KeyJson::new(&full), &full.key);
    if args.secret.secret_file.is_some() || args.secret.secret_env.is_some() {
        session.print(&value, || format!("made the key {}", escape_controls(&as_line(&full))))?;
    } else {
        value.new = Some(gfs_output::NewKey { key: key.id.clone(), secret: key.secret.clone() });
        session.print(&value, || {
            format!(
                "export AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}\nThis is the only time that the secret is shown.",
                key.id, key.secret
            )
        })?;
    }
    warn_if_outlasts_user(&session.fs, &full).await;
    Ok(())
}

async fn warn_if_outlasts_user(fs: &Gfs, full: &FullKey) {
    let Some(user) = full.key.user.as_ref().filter(|_| !full.ends_with_user) else { return };
    // The key is made, so a failure of this lookup must not fail the command.
    let users = fs.admin().list_users().await.unwrap_or_default();
    let date = users.iter().find(|listed| listed.name == user.name).and_then(|listed| listed.expires);
    if date.is_some_and(|date| full.expires.is_none_or(|own| own > date)) {
        exit::print_to_stderr(&format!(
            "warning: the key stays valid after the token of {} has expired: `gfs key renew {} --expires with-user` \
             ends both together",
            user.name, full.key.id
        ));
    }
}

async fn change(session: &Session, args: &KeyChange) -> Result<()> {
    let (id, secret) = (&args.key, secret_of(&args.secret, &args.rights)?);
    let rights = rights_of(&args.rights)?;
    if secret.is_none() && rights.is_none() {
        return Err(usage_error(
            "nothing to change: give --read, --write, --manage, --policy, --secret-file or --secret-env",
        ));
    }
    let changed = keys::change(&session.fs, id, secret.as_deref(), rights).await;
    let full = changed.map_err(|error| explain_missing_key(id, error))?.full;
    session.print(&KeyJson::new(&full), || escape_controls(&as_line(&full)))
}

async fn list(session: &Session, _: &Plain) -> Result<()> {
    let mut keys = keys::list_full(&session.fs);
    while let Some(key) = keys.try_next().await? {
        session.print(&KeyJson::new(&key), || escape_controls(&as_line(&key)))?;
    }
    Ok(())
}

pub(crate) async fn renew_key(fs: &Gfs, args: &KeyRenew) -> Result<()> {
    let (id, date) = (&args.key, args.expires.date());
    if date.is_some() && root_key::find(fs).await?.is_some_and(|root| root.id == *id) {
        return Err(usage_error(
            "the root key can't expire, because `gfs single` would create it again: for a key that expires, use `gfs key create --expires`",
        ));
    }
    let renewed = match args.expires {
        KeyExpiry::Own(_) => keys::renew(fs, id, date).await,
        KeyExpiry::WithUser => keys::renew_with_user(fs, id).await,
    };
    renewed.map_err(|error| explain_missing_key(id, error))
}

async fn renew(session: &Session, args: &KeyRenew) -> Result<()> {
    renew_key(&session.fs, args).await?;
    let (id, date, ends_with_user) = (&args.key, args.expires.date(), args.expires == KeyExpiry::WithUser);
    session.print(
        &AccessResult::KeyRenewed { key: id, expires_ms: date.map(to_unix_ms), ends_with_user },
        || {
            let when =
                if ends_with_user { WITH_USER.to_owned() } else { show_expiry(date, SystemTime::now()) };
            format!("the key {id} {when}")
        },
    )
}

pub(crate) async fn remove_key(fs: &Gfs, id: &str) -> Result<()> {
    keys::remove(fs, id).await.map_err(|error| explain_missing_key(id, error))
}

async fn remove(session: &Session, args: &KeyRemove) -> Result<()> {
    for id in &args.keys {
        remove_key(&session.fs, id).await?;
        session.print(&AccessResult::KeyRemoved { key: id, removed: true }, String::new)?;
    }
    Ok(())
}

fn explain_missing_key(id: &str, error: Error) -> anyhow::Error {
    if !failed_with!(error, NotFound) {
        return error.into();
    }
    exit::error_with_advice(
        exit::NOT_FOUND,
        format!("there is no key {id:?}"),
        "`gfs key list` shows all keys",
    )
}

fn as_line(full: &FullKey) -> String {
    let describe = |grant: &Grant| match manages(full, grant) {
        true => format!("manage {}", grant.path),
        false => grant.to_string(),
    };
    let policy = policy_of(full).map(|policy| format!("policy {policy}"));
    let rights: Vec<String> = full.key.grants.iter().map(describe).chain(policy).collect();
    let user = full.key.user.as_ref().map(|user| format!("  as {}", user.name)).unwrap_or_default();
    let expiry = if full.ends_with_user { format!("; {WITH_USER}") } else { expiry_suffix(full.expires) };
    format!("{}  {}{user}{expiry}", full.key.id, rights.join(", "))
}

fn manages(full: &FullKey, grant: &Grant) -> bool {
    grant.write && full.managed.contains(&grant.path)
}

fn policy_of(full: &FullKey) -> Option<Value> {
    full.policy.as_ref().map(|text| serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()))
}

json_structs! {
    /// A key as JSON, without its secret.
    struct KeyJson<'a> from (full: &'a FullKey) {
        #[serde(flatten)]
        listed: ListedKey =
            ListedKey { key: full.key.id.clone(), rights: full.key.grants.iter().map(right_of).collect() },
        #[serde(flatten)]
        new: Option<gfs_output::NewKey> = None,
        manages: &'a [String] = &full.managed,
        policy: Option<Value> = policy_of(full),
        user: Option<&'a String> = full.key.user.as_ref().map(|user| &user.name),
        created_ms: u64 = to_unix_ms(full.key.created),
        expires_ms: Option<u64> = full.expires.map(to_unix_ms),
        ends_with_user: bool = full.ends_with_user,
    }
}

fn right_of(grant: &Grant) -> Right {
    Right { path: grant.path.clone(), write: grant.write }
}
