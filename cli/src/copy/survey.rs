//! Finds what a run has to delete, before it changes anything. A run that finds nothing to change needs no survey.

use std::ffi::{OsStr, OsString};
use std::ops::AddAssign;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use anyhow::Result;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::delete::{Pass, Selection};
use super::policy::{Pair, Place, Tops};
use super::tree::{Entry, Fingerprint};
use super::walk::{DIRECTORIES_AT_A_TIME, Merge, Name, Overlap, open_within, start_below};
use super::{Run, overlap_error};
use crate::exit::{self, error_with_advice};

/// Memory for the names that one run deletes. A directory with all below it is one name.
const PLAN_BYTES_MAX: usize = 64 << 20;
/// What an [`ExtraTree`] and a [`Deletions`] take in memory beside their names.
const TREE_OVERHEAD_BYTES: usize = 80;
const DIRECTORY_OVERHEAD_BYTES: usize = 200;

/// What is to be deleted in a directory that both trees have, and below it.
#[derive(Default)]
pub(super) struct Deletions {
    pub(super) directory: OsString,
    /// The names of the entries that are no directories, each ended by a slash, and their fingerprints.
    file_names: Vec<u8>,
    files: Vec<Fingerprint>,
    trees: Vec<ExtraTree>,
    pub(super) below: Vec<Self>,
}

/// A directory that the source lacks.
struct ExtraTree {
    name: OsString,
    fingerprint: Fingerprint,
    removable: Removable,
}

/// One name to delete.
pub(super) struct Planned<'a> {
    pub(super) name: &'a OsStr,
    pub(super) fingerprint: Fingerprint,
    pub(super) tree: Option<Removable>,
}

impl Deletions {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.trees.is_empty() && self.below.is_empty()
    }

    fn add_below(&mut self, mut below: Self) {
        if !below.is_empty() {
            below.file_names.shrink_to_fit();
            below.files.shrink_to_fit();
            below.trees.shrink_to_fit();
            below.below.shrink_to_fit();
            self.below.push(below);
        }
    }

    pub(super) fn find_below(&self, name: &OsStr) -> Option<&Self> {
        self.below
            .binary_search_by(|below| below.directory.as_os_str().cmp(name))
            .ok()
            .map(|index| &self.below[index])
    }

    /// The names in this directory.
    pub(super) fn names(&self) -> Box<dyn Iterator<Item = Planned<'_>> + Send + '_> {
        let files = self.file_names.split(|byte| *byte == b'/').zip(&self.files);
        let files = files.map(|(name, file)| Planned {
            name: OsStr::from_bytes(name),
            fingerprint: *file,
            tree: None,
        });
        let trees = self.trees.iter().map(|it| Planned {
            name: &it.name,
            fingerprint: it.fingerprint,
            tree: Some(it.removable),
        });
        Box::new(files.chain(trees))
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub(super) entries: u64,
    /// The entries that are no directories.
    files: u64,
}

impl Count {
    pub(super) fn of(entry: &Entry) -> Self {
        Self { entries: 1, files: u64::from(!entry.is_directory()) }
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.entries += other.entries;
        self.files += other.files;
    }
}

/// How much of a tree can be deleted.
#[derive(Clone, Copy)]
pub(super) struct Removable {
    pub(super) count: Count,
    /// False if something in it is excluded.
    pub(super) is_all: bool,
}

/// Counts the entries that the target has, without excluded and unfinished ones.
#[derive(Default)]
struct Census {
    kept: Count,
    extra: Count,
    plan_bytes: usize,
    has_unfinished_files: bool,
    has_overlap: bool,
    first_failure: Option<(Place, anyhow::Error)>,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) plan: Deletions,
    pub(super) tops: Arc<Tops>,
    census: Mutex<Census>,
}

impl Survey {
    pub(super) fn is_plan_complete(&self) -> bool {
        self.census.lock().plan_bytes <= PLAN_BYTES_MAX
    }

    pub(super) fn take_first_failure(&self) -> Option<(Place, anyhow::Error)> {
        self.census.lock().first_failure.take()
    }

    /// Refuses the whole run if the trees overlap, or if most of the target would go.
    pub(super) fn check_is_allowed(&self, allows_most: bool) -> Result<()> {
        let Census { kept, extra, has_overlap, .. } = *self.census.lock();
        if has_overlap {
            return Err(overlap_error());
        }
        // A source that has lost its files may still have all its directories.
        let (extra, kept, unit) = match extra.files > kept.files {
            true => (extra.files, kept.files, "files"),
            false => (extra.entries, kept.entries, "entries"),
        };
        if extra <= kept || allows_most {
            return Ok(());
        }
        let what = format!(
            "nothing was deleted or copied, because this run would delete most of the target: the source lacks {extra} of the target's {} {unit}",
            kept + extra
        );
        Err(error_with_advice(
            exit::USAGE,
            what,
            "check both paths; to delete more than half of the target, add --delete-most",
        ))
    }
}

/// State shared by the tasks of a survey.
struct Surveyor {
    run: Arc<Run>,
    tops: Arc<Tops>,
    census: Mutex<Census>,
    turns: Arc<Semaphore>,
}

impl Run {
    /// Call this before each change of the target. Returns false in a dry run, and fails if the run is refused or stopped.
    // Guard copy_before_refusal: the next run would count the copies as entries that both trees have, and not refuse.
    pub(super) async fn may_change(self: &Arc<Self>) -> Result<bool> {
        if self.settings.deletion.is_some() {
            self.survey.get_or_init(|| self.survey_and_make_room()).await;
        }
        self.check_not_stopped().map(|()| !self.settings.is_dry_run)
    }

    fn survey_and_make_room(self: &Arc<Self>) -> BoxFuture<'_, Survey> {
        Box::pin(async move {
            let survey = self.survey().await;
            let Some(deletion) = self.settings.deletion else { return survey };
            if survey.check_is_allowed(deletion.allows_most).is_err() && !self.settings.is_dry_run {
                self.stop.cancel();
                return survey;
            }
            let (is_complete, has_unfinished_files) = {
                let census = survey.census.lock();
                (census.first_failure.is_none(), census.has_unfinished_files)
            };
            if deletion.comes_first && is_complete {
                self.delete(&survey, Selection::All).await;
            } else if has_unfinished_files {
                self.delete(&survey, Selection::UnfinishedFiles).await;
            }
            survey
        })
    }

    async fn survey(self: &Arc<Self>) -> Survey {
        let Some(top) = self.tops.first().filter(|top| top.present.is_some()) else {
            return Survey::default();
        };
        let (tops, first_failure) = match Tops::of(top).await {
            Ok(tops) => (Arc::new(tops), None),
            Err(error) => (Arc::default(), Some((Place::default(), error))),
        };
        let census = Mutex::new(Census { first_failure, ..Census::default() });
        let turns = Arc::new(Semaphore::new(DIRECTORIES_AT_A_TIME));
        let surveyor = Arc::new(Surveyor { run: self.clone(), tops: tops.clone(), census, turns });
        let plan = surveyor.clone().survey_directory(top.clone()).await;
        let census = std::mem::take(&mut *surveyor.census.lock());
        Survey { plan, tops, census: Mutex::new(census) }
    }
}

impl Surveyor {
    fn note(&self, place: &Place, outcome: Result<()>) {
        if let Err(error) = outcome {
            let mut census = self.census.lock();
            census.has_overlap |= error.is::<Overlap>();
            census.first_failure.get_or_insert_with(|| (place.clone(), error));
        }
    }

    fn survey_directory(self: Arc<Self>, pair: Pair) -> BoxFuture<'static, Deletions> {
        Box::pin(async move {
            let mut plan = Deletions { directory: pair.name.clone(), ..Deletions::default() };
            let mut running = JoinSet::new();
            let listed = Box::pin(self.survey_names(&pair, &mut plan, &mut running)).await;
            // A directory that has just vanished has nothing to delete.
            self.note(
                &pair.place,
                listed.or_else(
                    |error| if exit::code_of(&error) == exit::NOT_FOUND { Ok(()) } else { Err(error) },
                ),
            );
            while let Some(below) = running.join_next().await {
                self.note(&pair.place, below.map(|below| plan.add_below(below)).map_err(Into::into));
            }
            plan.below.sort_unstable_by(|one, other| one.directory.cmp(&other.directory));
            plan
        })
    }

    async fn survey_names(
        self: &Arc<Self>,
        pair: &Pair,
        plan: &mut Deletions,
        running: &mut JoinSet<Deletions>,
    ) -> Result<()> {
        let Some(present) = pair
            .present
            .as_ref()
            .filter(|it| !self.run.leaves_file_system(pair) && !self.run.is_mount_point(it))
        else {
            return Ok(());
        };
        let source = open_within(&pair.tops, &pair.place, &pair.source).await?;
        let target = open_within(&pair.tops, &pair.place, present).await?;
        let mut merge = Merge::new(&self.run, &pair.place, &source, Some(&target));
        while let Some((place, name)) = merge.next().await? {
            while let Some(below) = running.try_join_next() {
                plan.add_below(below?);
            }
            match name {
                Name::InSource { source, present: Some(present) }
                    if source.is_directory() && present.is_directory() =>
                {
                    self.census.lock().kept += Count::of(&present);
                    let (name, tops) = (source.name.clone(), self.tops.clone());
                    let below = Pair {
                        place,
                        source,
                        directory: None,
                        name,
                        present: Some(present),
                        is_exposed: false,
                        tops,
                    };
                    let done =
                        start_below(&self.turns, running, self.clone().survey_directory(below)).await?;
                    plan.add_below(done.unwrap_or_default());
                }
                Name::InSource { present: Some(obstacle), .. } if obstacle.is_directory() => {
                    self.note(&place, self.plan_deletion(&place, &obstacle, plan, true).await);
                }
                Name::InSource { present: Some(present), .. } => {
                    self.census.lock().kept += Count::of(&present)
                }
                Name::InSource { present: None, .. } => {}
                Name::OnlyInTarget(extra) => {
                    self.note(&place, self.plan_deletion(&place, &extra, plan, false).await)
                }
                Name::Unreadable(error) => self.note(&place, Err(error)),
            }
        }
        Ok(())
    }

    /// Adds an entry of the target to the plan. `is_obstacle` says that it is a directory where the source has a file; if that
    /// is empty, the walk replaces it, and it counts as kept.
    async fn plan_deletion(
        &self,
        place: &Place,
        extra: &Entry,
        plan: &mut Deletions,
        is_obstacle: bool,
    ) -> Result<()> {
        let removable = self.run.visit_extra(&self.tops, place, extra, Pass::Count).await?;
        let mut census = self.census.lock();
        if is_obstacle && removable.is_all && removable.count.entries == 1 {
            census.kept += removable.count;
            return Ok(());
        }
        census.extra += removable.count;
        census.has_unfinished_files |= extra.is_unfinished();
        if plan.files.is_empty() && plan.trees.is_empty() {
            census.plan_bytes += plan.directory.len() + DIRECTORY_OVERHEAD_BYTES;
        }
        let overhead = if extra.is_directory() { TREE_OVERHEAD_BYTES } else { 1 + size_of::<Fingerprint>() };
        census.plan_bytes += extra.name.len() + overhead;
        if census.plan_bytes > PLAN_BYTES_MAX {
            return Ok(());
        }
        if extra.is_directory() {
            plan.trees.push(ExtraTree {
                name: extra.name.clone(),
                fingerprint: extra.fingerprint(),
                removable,
            });
        } else {
            plan.file_names.extend(extra.name.as_bytes().iter().chain(b"/"));
            plan.files.push(extra.fingerprint());
        }
        Ok(())
    }
}
