//! `gfs ls`

use std::cell::Cell;
use std::cmp::Reverse;

use anyhow::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{At, Attributes, Error, Gfs};
use gfs_proto::text::escape_controls;
use tokio_util::task::AbortOnDropHandle;

use crate::args::Ls;
use crate::cmd::listing::entry_table::EntryTable;
use crate::cmd::versions;
use crate::connection::reachability::{are_servers_reachable, is_leader_reachable};
use crate::connection::session::Session;
use crate::exit::{self, failed_with, usage_error};
use crate::files::entry_json::{entry_as_json, fill_in_length, include_latest_writes};
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, join_path, normalize_path};
use crate::output::print_line;

/// Number of directories whose first entries are fetched in advance, while another directory is printed.
const DIRECTORIES_AHEAD: usize = 16;
/// Number of entries printed at a time, with aligned columns.
const ROWS: usize = 1000;
/// Maximum number of entries of a directory that can be sorted, because all of them are kept in memory.
const SORTED_MAX: usize = 1_000_000;

pub(crate) async fn run(session: &Session, args: &Ls) -> Result<()> {
    if args.versions {
        return versions::list::run(session, args).await;
    }
    let paths = expand_patterns(&session.fs, &args.paths, PathUse::Look).await?;
    let no_lengths = Cell::new(false);
    let mut listing = Listing {
        session,
        args,
        outcome: PathTally::default(),
        no_lengths: &no_lengths,
        table: EntryTable::new(args.human_readable),
    };
    let several = paths.len() > 1;
    let directories = listing.print_files_and_collect_dirs(paths).await?;
    for path in directories {
        if listing.outcome.is_given_up() {
            break;
        }
        if several && !args.recursive && !session.json {
            print_line(&format!("{}:", escape_controls(&path)))?;
        }
        let Err(error) = listing.print_tree(&path).await else { continue };
        if !several || exit::is_closed_pipe(&error) {
            return Err(error);
        }
        listing.outcome.report_and_check_given_up(&session.fs, &path, &error).await;
    }
    listing.outcome.into_result()
}

/// An entry to list, and whether its length could be read.
struct ListedEntry {
    path: String,
    entry: Attributes,
    measured: Result<(), Error>,
}

struct PendingDirectory {
    path: String,
    /// The directory's entries, if they are being fetched.
    entries: Option<AbortOnDropHandle<Entries>>,
}

type Entries = BoxStream<'static, Result<Attributes, Error>>;

impl PendingDirectory {
    fn new(path: String) -> Self {
        Self { path, entries: None }
    }

    fn start_prefetch(&mut self, fs: &Gfs) {
        if self.entries.is_some() {
            return;
        }
        let mut entries = fs.list(&self.path).stream();
        let fetched = async move {
            let first = entries.next().await;
            stream::iter(first).chain(entries).boxed()
        };
        self.entries = Some(AbortOnDropHandle::new(tokio::spawn(gfs_proto::trace::inherit(fetched))));
    }
}

struct Listing<'a> {
    session: &'a Session,
    args: &'a Ls,
    outcome: PathTally,
    /// Set when no chunkserver answers. No more lengths are requested then, because each request would wait
    /// for the whole time limit.
    no_lengths: &'a Cell<bool>,
    table: EntryTable,
}

impl Listing<'_> {
    /// Shows the files that the arguments name. Returns the directories: their content is listed later.
    async fn print_files_and_collect_dirs(&mut self, paths: Vec<Result<String>>) -> Result<Vec<String>> {
        let count = paths.len();
        let session = self.session;
        let mut items = Vec::new();
        let mut directories = Vec::new();
        let lookups = paths.into_iter().map(|path| self.look_up_argument(path));
        let mut lookups = stream::iter(lookups).buffered(REQUESTS_AT_A_TIME);
        let mut failed = Vec::new();
        while let Some((path, looked)) = lookups.next().await {
            match looked {
                Ok(entry) if entry.is_directory() && !self.args.directory => directories.push(path),
                Ok(entry) => items.push(ListedEntry { path, entry, measured: Ok(()) }),
                Err(error) if count == 1 => return Err(error),
                Err(error) => {
                    let is_unavailable = exit::code_of(&error) == exit::UNAVAILABLE;
                    failed.push((path, error));
                    if is_unavailable && !is_leader_reachable(&session.fs).await {
                        directories.clear();
                        break;
                    }
                }
            }
        }
        let given_up = lookups.next().await.is_some();
        drop(lookups);
        for (path, error) in failed {
            self.outcome.report_failure(&path, &error);
        }
        if given_up {
            self.outcome.mark_rest_skipped();
        }
        for item in &mut items {
            if self.args.long && !self.no_lengths.get() {
                item.measured = fill_in_length(&session.fs, &mut item.entry).await;
                self.stop_measuring_if_unreachable(&item.measured).await;
            }
        }
        self.sort(&mut items);
        self.print_and_collect_subdirs(items, true)?;
        Ok(directories)
    }

    /// Looks up an argument. A link to a directory means the directory, except with `-l` and `-d`, as for `ls`.
    async fn look_up_argument(&self, path: Result<String>) -> (String, Result<Attributes>) {
        let path = match path {
            Ok(path) => path,
            Err(error) => return (String::new(), Err(error)),
        };
        let fs = &self.session.fs;
        let mut entry = match fs.attributes(At::from(&path).itself()).await {
            Ok(entry) => entry,
            Err(error) => return (path, Err(error.into())),
        };
        if self.args.long {
            include_latest_writes(fs, &mut entry).await;
        }
        let with_slash = |given: &String| given.ends_with('/') && normalize_path(given) == path;
        let follows = !self.args.directory && (!self.args.long || self.args.paths.iter().any(with_slash));
        let target = if follows && entry.is_symlink() {
            fs.attributes(At::from(&path).followed()).await.ok().filter(Attributes::is_directory)
        } else {
            None
        };
        (path, Ok(target.unwrap_or(entry)))
    }

    /// Lists a directory. With `-R`, also lists everything below it.
    async fn print_tree(&mut self, top: &str) -> Result<()> {
        // Directories to list, depth first, so that a wide tree needs little memory.
        let mut waiting = vec![PendingDirectory::new(top.to_owned())];
        loop {
            let next = waiting.iter_mut().rev().take(DIRECTORIES_AHEAD);
            next.for_each(|directory| directory.start_prefetch(&self.session.fs));
            let Some(PendingDirectory { path, entries: Some(entries) }) = waiting.pop() else {
                return Ok(());
            };
            match self.print_directory(&path, entries.await?).await {
                Ok(below) => {
                    let fetched = waiting.len().saturating_sub(DIRECTORIES_AHEAD);
                    // Reversed, because the next directory is taken from the end.
                    waiting.extend(below.into_iter().rev().map(PendingDirectory::new));
                    // The new subdirectories are listed first. Drop the fetched entries of directories whose
                    // turn comes later, to save memory. They are fetched again then.
                    let next = waiting.len().saturating_sub(DIRECTORIES_AHEAD).max(fetched);
                    waiting[fetched..next].iter_mut().for_each(|directory| directory.entries = None);
                }
                // The directory was removed since its parent was listed.
                Err(error) if path != top && exit::code_of(&error) == exit::NOT_FOUND => {}
                Err(error) if path == top || exit::is_closed_pipe(&error) => return Err(error),
                Err(error) => {
                    if self.outcome.report_and_check_given_up(&self.session.fs, &path, &error).await {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Lists a directory. Returns its subdirectories if they are to be listed, too.
    async fn print_directory(&mut self, directory: &str, entries: Entries) -> Result<Vec<String>> {
        let is_sorted = self.args.by_time || self.args.by_size || self.args.reverse;
        let fs = &self.session.fs;
        let long = self.args.long;
        let no_lengths = self.no_lengths;
        let items = entries.map_ok(|entry| {
            let path = join_path(directory, &entry.name);
            async move { Ok(item_with_length(fs, path, entry, long && !no_lengths.get()).await) }
        });
        let mut items = items.try_buffered(REQUESTS_AT_A_TIME);
        let mut rows = Vec::new();
        let mut below = Vec::new();
        while let Some(item) = items.try_next().await? {
            // The entry was removed after its name was read.
            if item.measured.as_ref().is_err_and(|error| failed_with!(error, NotFound)) {
                continue;
            }
            self.stop_measuring_if_unreachable(&item.measured).await;
            rows.push(item);
            if is_sorted && rows.len() > SORTED_MAX {
                let what = format!("{directory} has more than {SORTED_MAX} entries");
                return Err(usage_error(format!("{what}: list it without -t, -S and -r, or use `gfs find`")));
            }
            if !is_sorted && rows.len() == ROWS {
                below.extend(self.print_and_collect_subdirs(std::mem::take(&mut rows), false)?);
            }
        }
        self.sort(&mut rows);
        below.extend(self.print_and_collect_subdirs(rows, false)?);
        Ok(below)
    }

    fn sort(&self, items: &mut [ListedEntry]) {
        if self.args.by_time {
            items.sort_by_key(|item| Reverse(item.entry.modified));
        } else if self.args.by_size {
            items.sort_by_key(|item| Reverse(item.entry.length.unwrap_or(0)));
        }
        if self.args.reverse {
            items.reverse();
        }
    }

    /// Prints entries. Returns the directories among them if their content is to be listed, too.
    fn print_and_collect_subdirs(&mut self, items: Vec<ListedEntry>, by_path: bool) -> Result<Vec<String>> {
        let mut below = Vec::new();
        for ListedEntry { path, entry, measured } in items {
            if self.session.json {
                self.session.print_unsorted(&entry_as_json(&path, &entry, self.args.long), String::new)?;
            } else {
                let name = if by_path || self.args.recursive { &path } else { base_name(&path) };
                let slash = if entry.is_directory() && name != "/" { "/" } else { "" };
                self.table.add_entry(&format!("{name}{slash}"), &entry, self.args.long);
            }
            if let Err(error) = measured {
                self.table.print()?;
                self.outcome.report_failure(&path, &error.named(&path).into());
            } else {
                self.outcome.count_success();
            }
            if self.args.recursive && entry.is_directory() {
                below.push(path);
            }
        }
        self.table.print()?;
        Ok(below)
    }

    async fn stop_measuring_if_unreachable(&self, measured: &Result<(), Error>) {
        let is_unavailable = |error: &Error| exit::code_of(&error.clone().into()) == exit::UNAVAILABLE;
        if measured.as_ref().is_err_and(is_unavailable)
            && !self.no_lengths.get()
            && !are_servers_reachable(&self.session.fs).await
        {
            exit::print_to_stderr(
                "gfs: no chunkserver answers: the lengths of further files are not requested",
            );
            self.no_lengths.set(true);
        }
    }
}

/// Adds the length to an entry if `long` is set and the masters don't know the length.
async fn item_with_length(fs: &Gfs, path: String, mut entry: Attributes, long: bool) -> ListedEntry {
    let measured = if long { fill_in_length(fs, &mut entry).await } else { Ok(()) };
    ListedEntry { path, entry, measured }
}
