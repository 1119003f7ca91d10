//! `gfs locks`

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{ClusterOverview, EntryId, Gfs, ListedLock, LockList};
use gfs_proto::id::ClientId;
use gfs_proto::locks::SILENCE_SHOWN_MS;
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};

use crate::args::Locks;
use crate::connection::session::Session;
use crate::exit::{advise, print_to_stderr};
use crate::files::remote_path::{join_path, normalize_path};
use crate::output::json::{json_structs, unless_empty};
use crate::output::results::FileResult;
use crate::output::{print_json, print_line};

const HEADINGS: [&str; 6] = ["STATE", "FOR", "LOCK", "SESSION", "CLIENT", "PATH"];

pub(crate) async fn run(session: &Session, args: &Locks) -> Result<()> {
    if let Some(holder) = args.end {
        end_holder(&session.fs, holder).await?;
        let text = || format!("evicted {holder}; its locks are released in a few seconds");
        return session.print(&FileResult::SessionEnded { session: holder.raw() }, text);
    }
    let list = fetch(&session.fs, &normalize_path(args.path.as_deref().unwrap_or("/"))).await?;
    if session.json {
        list.locks.iter().try_for_each(|lock| print_json(&LockJson::new(lock)))?;
    } else if !list.locks.is_empty() {
        print_line(&as_table(&list.locks))?;
    }
    if list.is_cut {
        print_to_stderr("gfs: there are too many locks to list: `gfs locks FILE` shows those of one file");
    }
    Ok(())
}

pub(crate) async fn end_holder(fs: &Gfs, holder: ClientId) -> Result<()> {
    fs.admin().end_lock_holder(holder.raw()).await.map_err(|error| {
        advise!(error,
            NotFound => "`gfs locks` shows the sessions that hold locks",
            Denied => "stop the program that holds the lock, or ask an administrator",
        )
    })
}

async fn fetch(fs: &Gfs, path: &str) -> Result<LockList> {
    if path == "/" {
        return Ok(fs.locks(None).await?);
    }
    let entry = fs.attributes(path).await?;
    if !entry.is_directory() {
        return Ok(fs.locks(Some(entry.id)).await?);
    }
    let (mut list, below) = (fs.locks(None).await?, join_path(path, ""));
    list.locks.retain(|lock| lock.path.starts_with(&below));
    Ok(list)
}

/// The line of `gfs cluster status`, if anybody holds a lock or waits for one.
pub(crate) fn describe_counts(overview: &ClusterOverview) -> Option<String> {
    let (holders, waits) = (u64::from(overview.lock_holders), u64::from(overview.lock_waits));
    let describe =
        || format!("locks: {}, {} (`gfs locks`)", count_of(holders, "holder"), count_of(waits, "wait"));
    (holders > 0 || waits > 0).then(describe)
}

fn state_of(lock: &ListedLock) -> &'static str {
    match lock {
        ListedLock { is_waiting: true, .. } => "waiting",
        ListedLock { is_ended: true, .. } => "ended",
        _ => "held",
    }
}

fn mode_of(lock: &ListedLock) -> &'static str {
    if lock.is_exclusive { "exclusive" } else { "shared" }
}

json_structs! {
    struct LockJson<'a> from (lock: &'a ListedLock) {
        path: Option<&'a str> = unless_empty(&lock.path),
        id: u64 = lock.file,
        state: &'static str = state_of(lock),
        kind: &'a str = if lock.is_fcntl { "fcntl" } else { "flock" },
        mode: &'static str = mode_of(lock),
        start: u64 = lock.start,
        end: Option<u64> = lock.end,
        session: u64 = lock.session,
        client: &'a str = &lock.name,
        user: Option<&'a str> = unless_empty(&lock.user),
        age_ms: u64 = lock.age_ms,
        token: Option<u64> = (!lock.is_waiting).then_some(lock.token),
        silent_ms: Option<u64> = (!lock.is_waiting).then_some(lock.silent_ms),
    }
}

fn as_cells(lock: &ListedLock) -> [String; 6] {
    let rough = |ms| show_rough_duration(Duration::from_millis(ms));
    let is_silent = !lock.is_ended && lock.silent_ms >= SILENCE_SHOWN_MS;
    let silence =
        if is_silent { format!(", not responding for {}", rough(lock.silent_ms)) } else { String::new() };
    let bytes = match lock.end {
        _ if !lock.is_fcntl => String::new(),
        Some(end) => format!(", bytes {}-{}", lock.start, end.saturating_sub(1)),
        None => format!(", bytes from {}", lock.start),
    };
    let user = if lock.user.is_empty() { String::new() } else { format!(" ({})", lock.user) };
    let deleted = || format!("{} (deleted)", EntryId::from_raw(lock.file));
    [
        format!("{}{silence}", state_of(lock)),
        rough(lock.age_ms),
        format!("{}{bytes}", mode_of(lock)),
        ClientId::from_raw(lock.session).to_string(),
        escape_controls(&format!("{}{user}", lock.name)),
        if lock.path.is_empty() { deleted() } else { escape_controls(&lock.path) },
    ]
}

fn as_table(locks: &[ListedLock]) -> String {
    let rows: Vec<[String; 6]> =
        [HEADINGS.map(str::to_owned)].into_iter().chain(locks.iter().map(as_cells)).collect();
    let widths: [usize; 5] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let as_line = |[cells @ .., path]: &[String; 6]| {
        let padded: Vec<String> =
            cells.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        format!("{}  {path}", padded.join("  "))
    };
    rows.iter().map(as_line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_ranges_silence_and_escaped_names() {
        let [mut held, mut waiting] = [ListedLock::default(), ListedLock::default()];
        (held.path, held.name, held.user) =
            ("/a\nb".to_owned(), "mount \u{1b}/1".to_owned(), "ann".to_owned());
        (held.is_fcntl, held.start, held.end, held.is_exclusive) = (true, 10, Some(20), true);
        (held.session, held.age_ms, held.silent_ms) = (7, 90_000, 12_000);
        (waiting.file, waiting.session, waiting.is_waiting, waiting.name) =
            (5, 18, true, "client b/2".to_owned());
        expect_test::expect![[r"
            STATE                          FOR   LOCK                    SESSION  CLIENT                PATH
            held, not responding for 12 s  90 s  exclusive, bytes 10-19  k7       mount \u{1b}/1 (ann)  /a\nb
            waiting                        0 s   shared                  k18      client b/2            e5 (deleted)"]]
        .assert_eq(&as_table(&[held, waiting]));
    }
}
