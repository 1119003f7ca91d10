//! Removes the unfinished files of writers that were killed. A living writer changes its file every minute. Also
//! removes their locks for appends (`state/namespace/append_lock.rs`), which a living writer has for seconds.
//!
//! The leader searches all directories in steps, and measures the time itself. So a wrong date removes nothing, and
//! after an election or an outage each writer has the whole time again.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::Result;
use gfs_proto::id::EntryId;
use gfs_proto::path::{EXPIRING_PREFIX, FilePath, UNFINISHED_PREFIX};
use gfs_proto::time::Moment;
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::read;
use gfs_state::namespace::append_lock;
use gfs_state::schema::command::ATTRIBUTES_LEVEL;
use gfs_state::schema::format;
use gfs_state::{Address, Command, Condition, Entry, KindFilter, Table, View};
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::parts::LeaderParts;

/// How often the search takes a step.
pub(crate) const ABANDONED_PERIOD: Duration = Duration::from_secs(5);
/// A file is abandoned if it stays unchanged for this time.
const UNCHANGED_MAX: Duration = gfs_proto::limits::UNFINISHED_IDLE_MAX;
/// Number of rows that one step reads: about two for each directory.
const STEP_ROWS: usize = 2000;
/// Maximum number of watched files. Further ones wait until these are finished or removed.
const WATCHED_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct AbandonedFiles(Mutex<Search>);

#[derive(Default)]
struct Search {
    /// The key of the name at which the next step begins.
    from: Vec<u8>,
    watched: BTreeMap<EntryId, Sighting>,
}

struct Sighting {
    change: u64,
    /// When the file was first seen with this change counter.
    since: Moment,
    is_of_this_pass: bool,
}

struct UnfinishedFile {
    directory: EntryId,
    name: String,
    entry: Entry,
}

impl AbandonedFiles {
    pub(crate) fn forget(&self) {
        *self.0.lock() = Search::default();
    }

    pub(crate) async fn remove_next(&self, parts: &LeaderParts, reign: &Reign) -> Result<()> {
        let context = &parts.context;
        if are_deletions_stopped(&*context.log.view()) {
            return Ok(());
        }
        let abandoned = self.0.lock().step(&*context.log.view(), context.clock.moment())?;
        for UnfinishedFile { directory, name, entry } in abandoned {
            let Ok(path) = FilePath::root().join(&name) else { continue };
            let _block = parts.unlinks.end_and_block_leases(reign, entry.id).await?;
            let remove = Command::Remove {
                at: Address { base: directory, path, follow: false },
                recursive: false,
                only: KindFilter::File {},
                forever: true,
                condition: Condition { id: entry.id, change: entry.more.change },
            };
            match context.log.propose(remove).await? {
                Ok(_) => tracing::info!(%directory, "removed an abandoned unfinished file"),
                Err(refusal) => tracing::debug!(%directory, name, ?refusal, "kept an unfinished file"),
            }
        }
        Ok(())
    }
}

impl Search {
    /// Looks at the next directories, and returns their abandoned files.
    fn step(&mut self, view: &dyn View, now: Moment) -> Result<Vec<UnfinishedFile>> {
        let mut abandoned = Vec::new();
        // Before, entries have no change counter.
        if read::cluster_level(view)? < ATTRIBUTES_LEVEL {
            return Ok(abandoned);
        }
        let next_entry = read::counters(view)?.next_entry;
        let directory_of_locks = append_lock::directory_of_locks(view)?;
        for _ in 0..STEP_ROWS {
            let row = view.scan(Table::Name, &self.from, &[u8::MAX; 9], 1).pop();
            let Some((row, directory)) = row.and_then(|row| {
                let directory = EntryId::from_raw(u64::from_be_bytes(*row.0.first_chunk()?));
                Some((row, directory))
            }) else {
                self.from.clear();
                self.watched.retain(|_, sighting| std::mem::take(&mut sighting.is_of_this_pass));
                break;
            };
            let name = format::parse_name_key(&row.0).unwrap_or_default();
            let prefix = if directory == directory_of_locks { UNFINISHED_PREFIX } else { EXPIRING_PREFIX };
            if name.starts_with(prefix) {
                self.from = format::key_after_name(directory, name);
                let is_lock = append_lock::locked_file(name).is_some_and(|file| file < next_entry);
                if !is_lock && !name.starts_with(EXPIRING_PREFIX) {
                    continue;
                }
                let entry = read::entry_of_name_row(view, directory, &row)?;
                // Files in deleted directories end with the trash.
                if entry.is_file()
                    && self.note_and_is_abandoned(&entry, now)
                    && read::has_path(view, directory)?
                {
                    abandoned.push(UnfinishedFile { directory, name: name.to_owned(), entry });
                }
            } else if name < prefix {
                self.from = format::name_key(directory, prefix);
            } else {
                self.from = format::names_end_key(directory);
            }
        }
        Ok(abandoned)
    }

    fn note_and_is_abandoned(&mut self, file: &Entry, now: Moment) -> bool {
        let change = file.more.change;
        let known = self.watched.get(&file.id);
        let since = known.filter(|known| known.change == change).map_or(now, |known| known.since);
        if known.is_some() || self.watched.len() < WATCHED_MAX {
            self.watched.insert(file.id, Sighting { change, since, is_of_this_pass: true });
        }
        now.since(since) >= UNCHANGED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::testing::Stage;
    use gfs_state::Changes;

    #[tokio::test(start_paused = true)]
    async fn only_unfinished_files_that_nobody_touches_go() {
        let stage = Stage::new(3);
        let path = |text: &str| FilePath::parse(text).unwrap();
        let killed = path(&format!("/d/{EXPIRING_PREFIX}0000000001"));
        let lock = path(&format!("/{UNFINISHED_PREFIX}{:016x}", stage.file.raw()));
        let living = path(&format!("/d/{EXPIRING_PREFIX}0000000002"));
        let others = [path("/d/.a"), path("/.gfs-put-0123456789abcdef"), path("/d/z"), living.clone()];
        let directory = gfs_state::EntryKind::Directory {};
        let at = Address::from(&path("/d"));
        stage
            .propose(Command::Make { at, kind: directory, parents: false, changes: Changes::default() })
            .unwrap();
        for path in others.iter().chain([&killed, &lock]) {
            stage.propose(Command::Create { path: path.clone(), replication: 0 }).unwrap();
        }
        let exists = |path: &FilePath| read::stat(&*stage.view(), path).is_ok();
        let files = AbandonedFiles::default();
        for minute in 0..40 {
            files.remove_next(&stage.parts, &stage.reign).await.unwrap();
            assert_eq!([exists(&killed), exists(&lock)], [minute < 15; 2], "minute {minute}");
            assert!(others.iter().all(exists), "minute {minute}");
            let at = Address::from(&living);
            let touch = Command::Change { at, condition: Condition::default(), changes: Changes::default() };
            stage.propose(touch).unwrap();
            tokio::time::sleep(Duration::from_secs(61)).await;
        }
        assert_eq!(files.0.lock().watched.len(), 1);
    }
}
