//! `gfs ls --versions`

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Attributes, Cause, FileVersion, VersionId};
use gfs_proto::text::escape_controls;

use crate::args::Ls;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{self, IfFound, failed_with};
use crate::files::entry_json::{fill_in_length, kind_name};
use crate::files::for_each_path::{PathTally, for_each_path};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, join_path, normalize_path};
use crate::output::json::json_structs;
use crate::output::results::FileResult;
use crate::values::date::{show_date, to_unix_ms};
use crate::values::retention::{protection_in_words, retention_as_json};
use crate::values::units::show_bytes_short;

/// A line of the list: a current entry, an old version or a delete marker.
struct Row {
    id: VersionId,
    /// `None` for a marker.
    entry: Option<Attributes>,
    modified: SystemTime,
    old_since: Option<SystemTime>,
}

impl From<FileVersion> for Row {
    fn from(FileVersion { id, file, modified, old_since, .. }: FileVersion) -> Self {
        Self { id, entry: file, modified, old_since }
    }
}
impl From<Attributes> for Row {
    fn from(entry: Attributes) -> Self {
        Self { id: entry.version_id, modified: entry.modified, old_since: None, entry: Some(entry) }
    }
}

pub(crate) async fn run(session: &Session, args: &Ls) -> Result<()> {
    let mut paths = Vec::new();
    for argument in &args.paths {
        // The name of a deleted file may look like a pattern.
        let found = expand_patterns(&session.fs, std::slice::from_ref(argument), PathUse::Look).await?;
        match &found[..] {
            [Err(error)] if exit::code_of(error) == exit::NOT_FOUND => {
                paths.push(Ok(normalize_path(argument)))
            }
            _ => paths.extend(found),
        }
    }
    let listing = Listing { session, args, shows_paths: args.recursive || paths.len() > 1 };
    for_each_path(paths, leader_probe(&session.fs), async |path| listing.print_argument(path).await).await
}

struct Listing<'a> {
    session: &'a Session,
    args: &'a Ls,
    /// Whether entries of directories are shown by their paths instead of their names.
    shows_paths: bool,
}

json_structs! {
    struct VersionJson<'a> from (path: &'a str, row: &Row) {
        path: &'a str = path,
        kind: &'static str = row.entry.as_ref().map_or("marker", |entry| kind_name(entry.kind)),
        version: String = row.id.to_string(),
        latest: bool = row.old_since.is_none(),
        bytes: Option<u64> = row.entry.as_ref().and_then(|entry| entry.length),
        modified_ms: u64 = to_unix_ms(row.modified),
        old_since_ms: Option<u64> = row.old_since.map(to_unix_ms),
        retention: Option<gfs_output::Retention> =
            row.entry.as_ref().and_then(|entry| entry.retention).map(retention_as_json),
        legal_hold: bool = row.entry.as_ref().is_some_and(|entry| entry.legal_hold == Some(true)),
    }
}

impl Listing<'_> {
    async fn print_argument(&self, path: &str) -> Result<()> {
        let fs = &self.session.fs;
        let entry = match fs.attributes(path).await {
            Err(error) if failed_with!(error, NotADirectory) => None,
            found => found.if_found()?,
        };
        if entry.as_ref().is_some_and(Attributes::is_directory) {
            return self.print_tree(path).await;
        }
        let versions = fs.versions(path).await?;
        let has_versions = !versions.is_empty();
        for version in versions {
            self.print(path, path, version.into()).await?;
        }
        match entry {
            Some(_) if has_versions => Ok(()),
            Some(entry) => self.print(path, path, entry.into()).await,
            None if !fs.old_versions(path).page_size(1).page().await?.versions.is_empty() => {
                self.print_tree(path).await
            }
            None if has_versions => Ok(()),
            None => Err(Cause::NotFound { what: path.to_owned() }.into()),
        }
    }

    async fn print_tree(&self, top: &str) -> Result<()> {
        let mut outcome = PathTally::default();
        let mut waiting = vec![top.to_owned()];
        while let Some(directory) = waiting.pop() {
            match self.print_directory(&directory).await {
                Ok(below) => {
                    outcome.count_success();
                    let paths = below.iter().map(|name| join_path(&directory, name));
                    if self.args.recursive {
                        waiting.extend(paths.rev());
                    } else {
                        paths.into_iter().try_for_each(|path| self.print_subdirectory(&path))?;
                    }
                }
                Err(error) if directory == top || exit::is_closed_pipe(&error) => return Err(error),
                Err(error) => {
                    if outcome.report_and_check_given_up(&self.session.fs, &directory, &error).await {
                        break;
                    }
                }
            }
        }
        outcome.into_result()
    }

    /// Merges the current entries of a directory with its old versions. Returns the names of its subdirectories, and of
    /// removed ones that still have versions.
    async fn print_directory(&self, directory: &str) -> Result<BTreeSet<String>> {
        let fs = &self.session.fs;
        let mut entries = fs.list(directory).stream().fuse();
        let mut next = match entries.try_next().await {
            Err(error) if failed_with!(error, NotFound | NotADirectory) => {
                entries = stream::empty().boxed().fuse();
                None
            }
            first => first?,
        };
        let (mut below, mut former) = (BTreeSet::new(), BTreeSet::new());
        let mut print_entries_up_to = async |last: Option<&str>| -> Result<()> {
            while let Some(entry) = next.take_if(|entry| last.is_none_or(|last| *entry.name <= *last)) {
                if entry.is_directory() {
                    below.insert(entry.name);
                } else {
                    self.print_in(directory, &entry.name.clone(), entry.into()).await?;
                }
                next = entries.try_next().await?;
            }
            Ok(())
        };
        let mut list = fs.old_versions(directory).delimiter("/");
        loop {
            let mut page = list.clone().page().await?;
            list = match (page.versions.last(), page.common_prefixes.last()) {
                (Some(last), prefix) if prefix.is_none_or(|prefix| *prefix < last.key) => {
                    list.after_order(&last.key, last.order)
                }
                (_, Some(prefix)) => list.after(prefix, None),
                (_, None) => break,
            };
            former.extend(page.common_prefixes.iter().map(|prefix| prefix.trim_end_matches('/').to_owned()));
            for version in std::mem::take(&mut page.versions) {
                print_entries_up_to(Some(&version.key)).await?;
                self.print_in(directory, &version.key.clone(), version.into()).await?;
            }
            if !page.more {
                break;
            }
        }
        print_entries_up_to(None).await?;
        below.append(&mut former);
        Ok(below)
    }

    fn shown<'p>(&self, path: &'p str) -> &'p str {
        if self.shows_paths { path } else { base_name(path) }
    }

    fn print_subdirectory(&self, path: &str) -> Result<()> {
        let text = || as_line(["-", "-", "-", "-"], &format!("{}/", self.shown(path)));
        self.session.print(&FileResult::Directory { path, kind: "directory" }, text)
    }

    async fn print_in(&self, directory: &str, name: &str, row: Row) -> Result<()> {
        let path = join_path(directory, name);
        self.print(&path, self.shown(&path), row).await
    }

    async fn print(&self, path: &str, name: &str, mut row: Row) -> Result<()> {
        if let Some(entry) = &mut row.entry {
            // A file that was removed meanwhile is shown without a length.
            fill_in_length(&self.session.fs, entry).await.if_found()?;
        }
        let entry = row.entry.as_ref();
        let length = entry.and_then(|entry| entry.length);
        self.session.print(&VersionJson::new(path, &row), || {
            let state = match (entry, row.old_since) {
                (Some(_), None) => "current",
                (Some(_), Some(_)) => "old",
                (None, None) => "deleted",
                (None, Some(_)) => "marker",
            };
            let show = |bytes: u64| {
                if self.args.human_readable { show_bytes_short(bytes) } else { bytes.to_string() }
            };
            let size = length.map_or_else(|| "-".to_owned(), show);
            let note = entry.and_then(protection_in_words).map(|words| format!("  ({words})"));
            let name = format!("{name}{}", note.unwrap_or_default());
            as_line([&row.id.to_string(), state, &show_date(row.modified), &size], &name)
        })
    }
}

fn as_line([id, state, date, size]: [&str; 4], name: &str) -> String {
    format!("{id:<9} {state:<7} {date:<19} {size:>11} {}", escape_controls(name))
}
