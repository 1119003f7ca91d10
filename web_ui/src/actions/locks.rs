//! Ends a holder of locks.

use std::collections::BTreeSet;

use gfs_proto::id::ClientId;
use gfs_proto::text::count_of;
use maud::html;

use super::plan::Plan;
use crate::address::Fields;
use crate::context::{Context, is_reserved};
use crate::look::values::{locked_path, name};
use crate::shell::{CommandLine, Failure};

/// How many of the holder's files the dialog names.
const PATHS_MAX: usize = 3;

pub(super) async fn end_holder(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let session = ClientId::from_raw(fields.required("session")?);
    let mut held = context.fs.locks(None).await?.locks;
    held.retain(|lock| lock.session == session.raw() && !lock.is_waiting && !is_reserved(&lock.path));
    let holder = held.first().map_or_else(|| session.to_string(), |lock| lock.name.clone());
    let paths: BTreeSet<String> = held.iter().map(locked_path).collect();
    let body = html! {
        p {
            strong { (name(&holder)) } " loses all its locks, and what it has not saved. On a mount, programs can change "
            "nothing until those with locks have unlocked or closed their files."
        }
        @if !paths.is_empty() {
            p {
                "It has locked "
                @for (index, path) in paths.iter().take(PATHS_MAX).enumerate() { @if index > 0 { ", " } strong { (name(path)) } }
                @if paths.len() > PATHS_MAX { " and " (count_of((paths.len() - PATHS_MAX) as u64, "other file")) }
                "."
            }
        }
    };
    let command = CommandLine::new("locks").option("--end", &session.to_string());
    let done = format!("Evicted {holder}. Its locks are released in a few seconds.");
    let plan = Plan::new("Evict this holder?", "Evict the holder", command, done);
    Ok(Plan { body, is_destructive: true, typed: Some(session.to_string()), ..plan }
        .keeping(fields, &["session"]))
}
