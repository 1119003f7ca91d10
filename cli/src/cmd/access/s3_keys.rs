//! `gfs key create`, `gfs key list` and `gfs key remove`

use std::time::UNIX_EPOCH;

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Error, Gfs};
use gfs_gateway::keys::{self, Grant, Key};
use gfs_proto::text::escape_controls;
use serde_json::{Value, json};

use crate::args::{self, KeyCreate, KeyList, KeyRemove, TopSettings};
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, ErrorWithAdvice, failed_with};
use crate::files::remote_path::normalize_path;
use crate::output::print_line;

pub(crate) async fn run(top: &TopSettings, args: args::Key) -> Result<()> {
    match args {
        args::Key::Create(args) => run_connected(top, &args.settings, create, &args).await,
        args::Key::List(args) => run_connected(top, &args.settings, list, &args).await,
        args::Key::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
    }
}

pub(crate) async fn create_key(fs: &Gfs, args: &KeyCreate) -> Result<Key> {
    let grant = |write| move |path: &String| Grant { path: normalize_path(path), write };
    let grants = args.read.iter().map(grant(false)).chain(args.write.iter().map(grant(true)));
    let mut grants: Vec<Grant> = grants.collect();
    if grants.is_empty() {
        grants.push(Grant { path: "/".to_owned(), write: true });
    }
    match &args.user {
        Some(name) => keys::create_for_user(fs, grants, name.trim()).await.map_err(explain_missing_user),
        None => Ok(keys::create(fs, grants).await?),
    }
}

async fn create(session: &Session, args: &KeyCreate) -> Result<()> {
    let key = create_key(&session.fs, args).await?;
    let mut value = as_json(&key);
    value["secret"] = key.secret.clone().into();
    session.print(&value, || {
        format!(
            "export AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}\nThis is the only time that the secret is shown.",
            key.id, key.secret
        )
    })
}

async fn list(session: &Session, _: &KeyList) -> Result<()> {
    let mut keys = keys::list(&session.fs);
    while let Some(key) = keys.try_next().await? {
        if session.json {
            session.print(&as_json(&key), String::new)?;
        } else {
            let grants: Vec<String> =
                key.grants.iter().map(|grant| escape_controls(&grant.to_string())).collect();
            let user =
                key.user.map(|user| format!("  as {}", escape_controls(&user.name))).unwrap_or_default();
            print_line(&format!("{}  {}{user}", key.id, grants.join(", ")))?;
        }
    }
    Ok(())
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

fn explain_missing_user(error: Error) -> anyhow::Error {
    match failed_with!(error, NotFound) {
        true => exit::with_advice(error, "`gfs user list` shows the users"),
        false => error.into(),
    }
}

fn explain_missing_key(id: &str, error: Error) -> anyhow::Error {
    if !failed_with!(error, NotFound) {
        return error.into();
    }
    let what = format!("there is no key {id:?}");
    ErrorWithAdvice { what, step: "`gfs key list` shows all keys".to_owned(), code: exit::NOT_FOUND }.into()
}

/// A key as JSON, without its secret.
fn as_json(key: &Key) -> Value {
    let created = key.created.duration_since(UNIX_EPOCH).unwrap_or_default();
    let grants: Vec<Value> =
        key.grants.iter().map(|grant| json!({"path": grant.path, "write": grant.write})).collect();
    let user = key.user.as_ref().map(|user| &user.name);
    json!({"key": key.id, "rights": grants, "user": user, "created_ms": u64::try_from(created.as_millis()).ok()})
}
