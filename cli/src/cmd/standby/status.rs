//! `gfs standby status`

use std::time::{Duration, SystemTime};

use anyhow::Result;
use gfs_proto::text::escape_controls;
use serde::Serialize;

use super::store::Store;
use crate::args::Plain;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice};
use crate::values::date::{show_date_from_ms, to_unix_ms};
use crate::values::units::show_duration;

/// The result, as printed by --json.
#[derive(Serialize)]
struct Status {
    /// `standby`, `promoting` or `primary`.
    role: &'static str,
    /// The id of the cluster whose copies these are.
    primary: Option<String>,
    /// Of the oldest directory in the last copy; `None` while a directory has no complete copy.
    age_seconds: Option<u64>,
    max_age_seconds: Option<u64>,
    is_overdue: bool,
    directories: Vec<DirectoryStatus>,
    /// The names of the complete copies, the oldest first.
    copies: Vec<String>,
}

#[derive(Serialize)]
struct DirectoryStatus {
    path: String,
    /// The moment that its last complete copy shows.
    taken_ms: Option<u64>,
}

fn show_seconds(seconds: u64) -> String {
    // Long times read better without their seconds.
    show_duration(Duration::from_secs(if seconds < 600 { seconds } else { seconds - seconds % 60 }))
}

pub(super) async fn run(session: &Session, _: &Plain) -> Result<()> {
    let store = Store(&session.fs);
    let (freshness, promotion) = (store.freshness().await?, store.promotion().await?);
    let generation = promotion.as_ref().map_or(0, |promotion| promotion.generation);
    let last = store.last_copy().await?.filter(|last| last.manifest.generation >= generation);
    let role = match (&promotion, freshness) {
        (Some(promotion), _) if promotion.finished_ms.is_none() => "promoting",
        (Some(_), None) => "primary",
        (_, Some(_)) => "standby",
        (None, None) => return Err(not_a_standby_error()),
    };
    let now_ms = to_unix_ms(SystemTime::now());
    let age_seconds =
        last.as_ref().and_then(|last| last.taken_ms()).map(|taken_ms| now_ms.saturating_sub(taken_ms) / 1000);
    let max_age_seconds = freshness.map(|freshness| freshness.age_max_ms / 1000);
    let manifest = last.map(|last| last.manifest);
    let copied = manifest
        .iter()
        .flat_map(|it| &it.directories)
        .map(|it| DirectoryStatus { path: it.path.clone(), taken_ms: Some(it.taken_ms) });
    let missing = manifest
        .iter()
        .flat_map(|it| &it.missing)
        .map(|path| DirectoryStatus { path: path.clone(), taken_ms: None });
    let status = Status {
        role,
        primary: manifest.as_ref().map(|manifest| manifest.primary.clone()),
        is_overdue: role == "standby" && age_seconds.is_none_or(|age| Some(age) > max_age_seconds),
        age_seconds,
        max_age_seconds,
        directories: copied.chain(missing).collect(),
        copies: store.copy_names().await?,
    };
    session.print_unsorted(&status, || {
        describe(&status, promotion.and_then(|promotion| promotion.finished_ms))
    })?;
    match role {
        "promoting" => Err(error_with_advice(
            exit::OTHER,
            "the promotion is unfinished",
            "run `gfs standby promote` again",
        )),
        _ if status.is_overdue => {
            let step =
                "check that `gfs standby run` is running, and read its errors: `journalctl -u gfs-standby`";
            Err(error_with_advice(
                exit::OTHER,
                "a complete copy is overdue: the standby has not received one in the expected time",
                step,
            ))
        }
        _ => Ok(()),
    }
}

pub(super) fn not_a_standby_error() -> anyhow::Error {
    let step = "give the masters of the standby with --masters; `gfs standby run` makes a cluster a standby";
    error_with_advice(exit::NOT_FOUND, "this cluster has no copy of another one", step)
}

fn describe(status: &Status, promoted_ms: Option<u64>) -> String {
    let mut lines = vec![match (status.role, status.age_seconds) {
        ("primary", _) => {
            format!("this cluster is the primary since {} UTC", show_date_from_ms(promoted_ms.unwrap_or(0)))
        }
        ("promoting", _) => "this cluster is being promoted".to_owned(),
        (_, Some(age)) => {
            let limit = show_seconds(status.max_age_seconds.unwrap_or(0));
            format!("the last complete copy is {} old, and is overdue after {limit}", show_seconds(age))
        }
        (_, None) => "this standby has no copy of all its directories yet".to_owned(),
    }];
    for DirectoryStatus { path, taken_ms } in &status.directories {
        let taken = taken_ms
            .map_or("no complete copy".to_owned(), |ms| format!("as of {} UTC", show_date_from_ms(ms)));
        lines.push(format!("  {}: {taken}", escape_controls(path)));
    }
    lines.extend(
        (!status.copies.is_empty()).then(|| format!("copies: {}", escape_controls(&status.copies.join(" ")))),
    );
    lines.join("\n")
}
