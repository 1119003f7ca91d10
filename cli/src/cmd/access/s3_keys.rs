//! `gfs key create`, `gfs key list`, `gfs key renew` and `gfs key remove`

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Error, Gfs};
use gfs_gateway::keys::{self, FullKey, Grant, NewKey};
use gfs_gateway::root_key;
use gfs_proto::text::escape_controls;
use serde_json::{Value, json};

use crate::args::{self, KeyCreate, KeyList, KeyRemove, KeyRenew, TopSettings};
use crate::cmd::access::policy_file::read_policy;
use crate::cmd::access::user_and_invite::explain_missing_user;
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, ErrorWithAdvice, failed_with, usage_error};
use crate::files::remote_path::normalize_path;
use crate::output::print_line;
use crate::values::date::to_unix_ms;
use crate::values::expiry::{expiry_suffix, show_expiry};

pub(crate) async fn run(top: &TopSettings, args: args::Key) -> Result<()> {
    match args {
        args::Key::Create(args) => run_connected(top, &args.settings, create, &args).await,
        args::Key::List(args) => run_connected(top, &args.settings, list, &args).await,
        args::Key::Renew(args) => run_connected(top, &args.settings, renew, &args).await,
        args::Key::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
    }
}

pub(crate) async fn create_key(fs: &Gfs, args: &KeyCreate) -> Result<FullKey> {
    let grant = |write| move |path: &String| Grant { path: normalize_path(path), write };
    let mut new = NewKey::default();
    new.grants = args.read.iter().map(grant(false)).chain(args.write.iter().map(grant(true))).collect();
    new.managed = args.manage.iter().map(|path| normalize_path(path)).collect();
    new.policy = args.policy.as_deref().map(read_policy).transpose()?;
    new.user = args.user.as_ref().map(|name| name.trim().to_owned());
    new.expires = args.expires.and_then(|expiry| expiry.date);
    if new.grants.is_empty() && new.managed.is_empty() && new.policy.is_none() {
        new.grants.push(Grant { path: "/".to_owned(), write: true });
    }
    keys::create_with(fs, new).await.map_err(explain_missing_user)
}

async fn create(session: &Session, args: &KeyCreate) -> Result<()> {
    let full = create_key(&session.fs, args).await?;
    let (mut value, key) = (as_json(&full), full.key);
    value["secret"] = key.secret.clone().into();
    session.print(&value, || {
        format!(
            "export AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}\nThis is the only time that the secret is shown.",
            key.id, key.secret
        )
    })
}

async fn list(session: &Session, _: &KeyList) -> Result<()> {
    let mut keys = keys::list_full(&session.fs);
    while let Some(key) = keys.try_next().await? {
        if session.json {
            session.print(&as_json(&key), String::new)?;
        } else {
            print_line(&escape_controls(&as_line(&key)))?;
        }
    }
    Ok(())
}

async fn renew(session: &Session, args: &KeyRenew) -> Result<()> {
    let (id, date) = (&args.key, args.expires.date);
    if date.is_some() && root_key::find(&session.fs).await?.is_some_and(|root| root.id == *id) {
        return Err(usage_error(
            "the root key can't expire, because `gfs single` would make it again: use `gfs key create --expires`",
        ));
    }
    keys::renew(&session.fs, id, date).await.map_err(|error| explain_missing_key(id, error))?;
    session.print(&json!({"key": id, "expires_ms": date.map(to_unix_ms)}), || {
        format!("the key {id} {}", show_expiry(date, SystemTime::now()))
    })
}

pub(crate) async fn remove_key(fs: &Gfs, id: &str) -> Result<()> {
    keys::remove(fs, id).await.map_err(|error| explain_missing_key(id, error))
}

async fn remove(session: &Session, args: &KeyRemove) -> Result<()> {
    for id in &args.keys {
        remove_key(&session.fs, id).await?;
        session.print(&json!({"key": id, "removed": true}), String::new)?;
    }
    Ok(())
}

fn explain_missing_key(id: &str, error: Error) -> anyhow::Error {
    if !failed_with!(error, NotFound) {
        return error.into();
    }
    let what = format!("there is no key {id:?}");
    ErrorWithAdvice { what, step: "`gfs key list` shows all keys".to_owned(), code: exit::NOT_FOUND }.into()
}

fn as_line(full: &FullKey) -> String {
    let describe = |grant: &Grant| match manages(full, grant) {
        true => format!("manage {}", grant.path),
        false => grant.to_string(),
    };
    let policy = policy_of(full).map(|policy| format!("policy {policy}"));
    let rights: Vec<String> = full.key.grants.iter().map(describe).chain(policy).collect();
    let user = full.key.user.as_ref().map(|user| format!("  as {}", user.name)).unwrap_or_default();
    format!("{}  {}{user}{}", full.key.id, rights.join(", "), expiry_suffix(full.expires))
}

fn manages(full: &FullKey, grant: &Grant) -> bool {
    grant.write && full.managed.contains(&grant.path)
}

fn policy_of(full: &FullKey) -> Option<Value> {
    full.policy.as_ref().map(|text| serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()))
}

/// A key as JSON, without its secret.
fn as_json(full: &FullKey) -> Value {
    let key = &full.key;
    let created = key.created.duration_since(UNIX_EPOCH).unwrap_or_default();
    let grants: Vec<Value> =
        key.grants.iter().map(|grant| json!({"path": grant.path, "write": grant.write})).collect();
    let user = key.user.as_ref().map(|user| &user.name);
    json!({"key": key.id, "rights": grants, "manages": full.managed, "policy": policy_of(full), "user": user,
        "created_ms": u64::try_from(created.as_millis()).ok(), "expires_ms": full.expires.map(to_unix_ms)})
}
