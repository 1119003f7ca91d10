//! `gfs watch`

use std::collections::VecDeque;
use std::io::ErrorKind as IoErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{ErrorKind, Event, EventBookmark, EventKind, Events, Kind};
use gfs_proto::text::escape_controls;

use crate::args::Watch;
use crate::connection::session::Session;
use crate::exit::{USAGE, error_with_advice};
use crate::files::entry_json::kind_name;
use crate::files::local_temp_file::TemporaryFile;
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::process::stop_signal::StopSignal;
use crate::values::date::{show_date, to_unix_ms};

/// The pause before the masters are asked again after they were unavailable.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How many of its latest bookmark files a watcher recognises. The events of earlier ones are read by then.
const OWN_FILES_MAX: usize = 64;

pub(crate) async fn run(session: &Session, args: &Watch) -> Result<()> {
    let after = match &args.bookmark {
        Some(file) => read_bookmark(file).await?,
        None => args.after.as_deref().map(str::parse).transpose()?,
    };
    let watch = session.fs.watch(normalize_path(&args.directory));
    let mut events = after.into_iter().fold(watch, |watch, after| watch.after(after)).await?;
    let mut stop = StopSignal::listen()?;
    let mut saved = None;
    let (mut left, mut own_files) = (args.count.unwrap_or(u64::MAX), VecDeque::new());
    while left > 0 {
        if events.ready() == 0 {
            note_own_file(args, &mut own_files).await;
            save_bookmark(args, &events, &mut saved).await?;
            note_own_file(args, &mut own_files).await;
        }
        let is_saved = saved.as_ref() == Some(&events.bookmark());
        let event = tokio::select! {
            biased;
            () = stop.wait() => None,
            event = next_event(&mut events, args) => event?,
        };
        let Some(event) = event else { break };
        let name = args.bookmark.as_deref().and_then(Path::file_name);
        if own_files.contains(&event.id.raw()) && Path::new(&event.path).file_name() == name {
            // Saving the bookmark for this would cause the next such event.
            if is_saved {
                saved = Some(events.bookmark());
            }
            continue;
        }
        print_event(session, &event, &events.bookmark())?;
        left -= 1;
    }
    save_bookmark(args, &events, &mut saved).await
}

/// The bookmark may lie in the watched directory, on a mount. Its inode number is then its id in the events.
async fn note_own_file(args: &Watch, own_files: &mut VecDeque<u64>) {
    let Some(file) = &args.bookmark else { return };
    if let Ok(inode) = tokio::fs::metadata(file).await.map(|found| found.ino())
        && !own_files.contains(&inode)
    {
        own_files.push_front(inode);
        own_files.truncate(OWN_FILES_MAX);
    }
}

/// A watcher that waits outlasts the time without masters.
async fn next_event(events: &mut Events, args: &Watch) -> Result<Option<Event>> {
    while !args.no_wait
        && let Err(error) = events.wait().await
    {
        if error.kind() != ErrorKind::Unavailable {
            return Err(error.into());
        }
        tracing::warn!(%error, "can't read changes; retrying");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(events.next().await?)
}

json_structs! {
    struct EventJson<'a> from (event: &'a Event, bookmark: &'a EventBookmark) {
        event: &'static str = event.kind.name(),
        path: &'a str = &event.path,
        moved_from: Option<&'a str> = event.moved_from.as_deref(),
        kind: &'static str = kind_name(event.entry_kind),
        id: u64 = event.id.raw(),
        bytes: Option<u64> = event.length,
        has_entries: bool = event.has_entries,
        version: Option<&'a str> = event.version.as_deref(),
        time_ms: u64 = to_unix_ms(event.time),
        bookmark: &'a EventBookmark = bookmark,
    }
}

fn print_event(session: &Session, event: &Event, bookmark: &EventBookmark) -> Result<()> {
    session.print(&EventJson::new(event, bookmark), || {
        let slash = if event.entry_kind == Kind::Directory { "/" } else { "" };
        let show = |path: &str| format!("{}{slash}", escape_controls(path.trim_end_matches('/')));
        let from = event.moved_from.as_deref().map(|from| format!("{} -> ", show(from))).unwrap_or_default();
        let note = match &event.version {
            _ if event.kind == EventKind::Gap => {
                "  (changes are missing here: list the directory)".to_owned()
            }
            Some(version) => format!("  ({})", escape_controls(version)),
            None => String::new(),
        };
        format!("{}  {:<7}  {from}{}{note}", show_date(event.time), event.kind.name(), show(&event.path))
    })
}

async fn read_bookmark(file: &Path) -> Result<Option<EventBookmark>> {
    let bytes = match tokio::fs::read(file).await {
        Err(error) if error.kind() == IoErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| file.display().to_string())?,
    };
    if bytes.is_empty() {
        return Ok(None);
    }
    String::from_utf8_lossy(&bytes).parse().map(Some).map_err(|error| {
        error_with_advice(
            USAGE,
            format!("{}: {error}", file.display()),
            "give the name of a new bookmark file, to watch for changes from now on",
        )
    })
}

/// Call this only when all events before the bookmark are printed. After a crash, the next run repeats some.
async fn save_bookmark(args: &Watch, events: &Events, saved: &mut Option<EventBookmark>) -> Result<()> {
    let bookmark = events.bookmark();
    let Some(file) = args.bookmark.as_deref().filter(|_| saved.as_ref() != Some(&bookmark)) else {
        return Ok(());
    };
    let written = TemporaryFile::replace(file, 0o666, &format!("{bookmark}\n")).await;
    written.with_context(|| format!("can't save the bookmark in {}", file.display()))?;
    *saved = Some(bookmark);
    Ok(())
}
