//! Checks the chunks of all files, or of those below a directory, for `gfs fsck`. Scans the chunks, not the
//! names, so that a million empty files cost nothing. Only the files of a small directory are listed first.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::time::Moment;
use gfs_proto::{Result, pb};
use gfs_state::lookup::{read, small_trees};
use gfs_state::metadata::directory_sums::{directories_down_to, inherited_replication};
use gfs_state::schema::file_versions::{Edition, EditionKey};
use gfs_state::schema::format;
use gfs_state::{Chunk, Entry, Place, Rejected, Table, TrashRecord, View};

use super::AdminService;
use super::fsck::is_healthy_and_undamaged;
use super::servers::PAGE_TIME;
use crate::cluster::Cluster;

/// Number of chunks that are checked in one step. A step locks the soft state, so heartbeats wait for it.
const STEP_CHUNKS: usize = 1024;
/// A call ends early when it has found this many chunks to report.
const FOUND_MAX: usize = 1000;

pub(super) struct SurveyScope {
    /// The directory whose files are checked; `None` for all files that have a path.
    top: Option<EntryId>,
    /// Directories that were looked up already, and whether their files are checked.
    known: BTreeMap<EntryId, bool>,
}

impl SurveyScope {
    /// The files below a directory; 0 means all.
    pub(super) fn below(top: EntryId) -> Self {
        Self { top: Some(top).filter(|top| *top > EntryId::ROOT), known: BTreeMap::new() }
    }

    pub(super) fn contains_file(&mut self, view: &dyn View, file: &Entry) -> Result<bool, Rejected> {
        Ok(self.top == Some(file.id) || self.name_in_scope(view, file)?.is_some())
    }

    /// Whether a directory is `top` or below it.
    fn contains_directory(&mut self, view: &dyn View, directory: EntryId) -> Result<bool, Rejected> {
        let mut path_to_root = Vec::new();
        let mut at = directory;
        let belongs = loop {
            if let Some(known) = self.known.get(&at) {
                break *known;
            }
            path_to_root.push(at);
            if self.top == Some(at) {
                break true;
            }
            match read::entry(view, at).map_err(|_| Rejected::Damaged {})?.parent() {
                Some(parent) if path_to_root.len() < read::CLIMB_MAX => at = parent,
                Some(_) => break false,
                // `at` has no parent: it is the root, or in the trash.
                None => break self.top.is_none() && at == EntryId::ROOT,
            }
        };
        self.known.extend(path_to_root.into_iter().map(|directory| (directory, belongs)));
        Ok(belongs)
    }

    /// A name that the file has in one of the checked directories; `None` if it has none there.
    fn name_in_scope(&mut self, view: &dyn View, entry: &Entry) -> Result<Option<FileName>, Rejected> {
        let file = entry.id;
        let former = entry.file_version_key().map(|at| (at.top, format!("{} (version {file})", at.key)));
        for (directory, name) in read::names_of(view, entry)?.into_iter().chain(former) {
            if self.contains_directory(view, directory)? {
                return Ok(Some(FileName { directory, name }));
            }
        }
        Ok(None)
    }
}

struct FileName {
    directory: EntryId,
    name: String,
}

impl FileName {
    fn path(&self, view: &dyn View) -> Result<String, Rejected> {
        let directory = read::path_of(view, self.directory)?.unwrap_or_default();
        Ok(format!("{}/{}", directory.trim_end_matches('/'), self.name))
    }
}

struct Finding {
    path: String,
    index: ChunkIndex,
    chunk: Chunk,
    is_misplaced: bool,
}

/// The progress of one call of `survey_chunks`.
struct Survey {
    scope: SurveyScope,
    from: Option<(EntryId, ChunkIndex)>,
    /// No other file can be in the scope. `None` if there are many.
    files: Option<BTreeSet<EntryId>>,
    checked: u64,
    short_versions: u64,
    short_deleted: u64,
    found: Vec<Finding>,
}

impl Survey {
    /// Counts an old version or a deleted file that has fewer replicas than its directory asks for.
    fn count_if_short(&mut self, view: &dyn View, file: &Entry) -> Result<(), Rejected> {
        let former: Vec<EntryId> = match file.file_version_key() {
            Some(at) => {
                let kept: Option<Edition> = read::row(view, Table::Entry, &at.row_key())?;
                let below = kept.into_iter().flat_map(|kept| kept.directories).map(|it| it.id);
                [at.top].into_iter().chain(below).collect()
            }
            None => file.more.deleted_from.iter().map(|it| it.id).collect(),
        };
        let Some(directory) = former.into_iter().rev().find(|id| read::entry(view, *id).is_ok()) else {
            return Ok(());
        };
        if !self.scope.contains_directory(view, directory)? {
            return Ok(());
        }
        let ancestors = directories_down_to(view, directory)?;
        if file.replication >= inherited_replication(view, &ancestors)? {
            return Ok(());
        }
        match file.file_version_key() {
            Some(at) if !has_as_few_as_current(view, at, file)? => self.short_versions += 1,
            Some(_) => {}
            None => self.short_deleted += 1,
        }
        Ok(())
    }

    fn check_next_chunks(&mut self, cluster: &Cluster, view: &dyn View, now: Moment) -> Result<(), Rejected> {
        let Some(from) = self.from else { return Ok(()) };
        let mut rows = match &self.files {
            Some(files) => small_trees::chunks_of(view, files, from, STEP_CHUNKS)?,
            None => read::chunks_of_files(view, from, STEP_CHUNKS)?,
        };
        let last = rows.last().filter(|_| rows.len() == STEP_CHUNKS);
        self.from = last.map(|((file, index), _)| (*file, ChunkIndex::from_raw(index.raw() + 1)));
        let mut files: Vec<read::FileChunk> = rows.iter().map(|(place, _)| *place).collect();
        files.dedup_by_key(|(file, _)| *file);
        let entries = read::referenced_entries(view, files.iter().map(|(file, _)| *file))?;
        let (mut names, mut deleted) = (BTreeMap::new(), BTreeMap::new());
        for ((file, first), entry) in files.into_iter().zip(&entries) {
            if let Some(name) = self.scope.name_in_scope(view, entry)? {
                names.insert(file, name);
            } else if self.scope.top.is_none() {
                deleted.insert(file, entry);
            }
            if first.raw() == 0 {
                self.count_if_short(view, entry)?;
            }
        }
        // A deleted file can still be restored, so a rebuild is not done while one lacks a replica. One that is lost doesn't count:
        // deleting it is how an operator gives it up.
        let is_rebuilding = |handle| cluster.counted.weak().get(handle).is_some_and(|weak| weak.live > 0);
        let mut in_trash = BTreeMap::new();
        for ((file, _), _) in rows.iter().filter(|(_, handle)| is_rebuilding(*handle)) {
            if let Some(entry) = deleted.remove(file) {
                in_trash.extend(path_in_trash(view, entry)?.map(|path| (*file, path)));
            }
        }
        rows.retain(|((file, _), handle)| {
            names.contains_key(file) || (in_trash.contains_key(file) && is_rebuilding(*handle))
        });
        let keys: Vec<_> = rows.iter().map(|(_, handle)| format::chunk_key(*handle)).collect();
        let chunks: Vec<Chunk> = read::referenced_rows(view, Table::Chunk, &keys)?;
        for (((file, index), handle), chunk) in rows.into_iter().zip(chunks) {
            self.checked += 1;
            let is_misplaced = cluster.misplaced.chunks().contains_key(&handle);
            if is_misplaced || !cluster.is_healthy(&chunk, now) {
                let path =
                    in_trash.get(&file).map_or_else(|| names[&file].path(view), |path| Ok(path.clone()))?;
                self.found.push(Finding { path, index, chunk, is_misplaced });
            }
        }
        Ok(())
    }
}

/// What the file is called, if it or a directory above it can be restored.
fn path_in_trash(view: &dyn View, file: &Entry) -> Result<Option<String>, Rejected> {
    let (mut names, mut at) = (Vec::new(), file.clone());
    while names.len() < read::CLIMB_MAX {
        let (parent, name) = match (at.file_version_key(), at.parent()) {
            (Some(version), _) => (version.top, version.key.clone()),
            (None, Some(parent)) => (parent, at.name().to_owned()),
            (None, None) => break,
        };
        names.push(name);
        at = read::entry(view, parent)?;
    }
    let Place::Trash { collect_at } = at.place else { return Ok(None) };
    let trashed: Option<TrashRecord> = read::row(view, Table::Trash, &format::trash_key(collect_at, at.id))?;
    let is_restorable = at.is_restorable(read::clock(view)?);
    let Some(trashed) = trashed.filter(|trashed| is_restorable && !trashed.path.is_empty()) else {
        return Ok(None);
    };
    names.push(trashed.path);
    names.reverse();
    Ok(Some(format!("{} (in the trash)", names.join("/"))))
}

/// Whether the current file of an old version's path has no more replicas than it: somebody wants that number.
fn has_as_few_as_current(view: &dyn View, at: &EditionKey, old: &Entry) -> Result<bool, Rejected> {
    let mut id = at.top;
    for name in at.key.split('/') {
        let Some(child) = read::child_id(view, id, name)? else { return Ok(false) };
        id = child;
    }
    Ok(read::entry(view, id)?.replication <= old.replication)
}

impl AdminService {
    /// Checks the chunks from the request's cursor on, and returns the unhealthy or misplaced ones.
    pub(super) async fn survey_chunks(&self, request: pb::SurveyRequest) -> Result<pb::SurveyReply> {
        self.context.require_leadership()?;
        let ((), rev) = self.context.read_state(None, |_| Ok(())).await?;
        let counted = self.context.soft.has_all_reports()?;
        let after = request.after.unwrap_or_default();
        let from = (EntryId::from_raw(after.file), ChunkIndex::from_raw(after.index));
        let scope = SurveyScope::below(EntryId::from_raw(request.directory));
        let files_below = |top| small_trees::files_ever_below(&self.context.view(), top);
        let files = scope.top.map(files_below).transpose()?.flatten();
        let mut survey = Survey {
            scope,
            files,
            from: Some(from),
            checked: 0,
            short_versions: 0,
            short_deleted: 0,
            found: Vec::new(),
        };
        let began = self.context.moment();
        while survey.from.is_some() && survey.found.len() < FOUND_MAX {
            self.context.soft.with(|cluster, view, now| survey.check_next_chunks(cluster, view, now))?;
            if self.context.moment().since(began) >= PAGE_TIME {
                break;
            }
            tokio::task::yield_now().await;
        }
        let cursor =
            |(file, index): (EntryId, ChunkIndex)| pb::SurveyCursor { file: file.raw(), index: index.raw() };
        Ok(pb::SurveyReply {
            chunks: survey.found.into_iter().filter_map(|found| self.describe_problem(found)).collect(),
            checked: survey.checked,
            short_versions: survey.short_versions,
            short_deleted: survey.short_deleted,
            next: survey.from.map(cursor),
            counted,
            rev,
        })
    }

    /// Describes a chunk; `None` if a closer check finds it healthy, undamaged and not misplaced.
    fn describe_problem(&self, found: Finding) -> Option<pb::SurveyedChunk> {
        let Finding { path, index, chunk, is_misplaced } = found;
        let (health, replicas) = self.health_and_replicas(&chunk);
        let healthy = is_healthy_and_undamaged(health, &replicas);
        if healthy && !is_misplaced {
            return None;
        }
        let chunk = self.describe_checked_chunk(index, &chunk, health, &replicas);
        Some(pb::SurveyedChunk { path, chunk: Some(chunk), healthy, misplaced: is_misplaced })
    }
}
