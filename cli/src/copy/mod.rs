//! The engine that copies trees, each on this machine or in a cluster (decisions 0088 and 0114). `put`, `get`, `sync`,
//! `volume fill` and `standby` are its [policies](Policy). It keeps five rules:
//!
//! 1. A refused run changes nothing: `survey` decides about the deletions before the first change.
//! 2. It acts on the entry that it has examined: `tree` addresses entries by open directories, and checks their identity.
//! 3. A copy that preserves rights is at no moment more accessible than its source: see `directory` and `tree::wanted`.
//! 4. One bad entry or a full target stops nothing else, and the next run recovers: a run keeps no record of its progress.
//! 5. An incomplete result is never reported as complete: each entry ends in one call that tells the policy what became of it.
//!
//! May use: `exit`, `files`, `process`, `values`.

pub(crate) mod content;
mod delete;
mod directory;
mod entry;
pub(crate) mod filter;
mod hard_links;
pub(crate) mod holes;
pub(crate) mod meter;
pub(crate) mod padding;
pub(crate) mod policy;
mod survey;
pub(crate) mod tree;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::Result;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;

use self::directory::OpenDirectory;
use self::hard_links::HardLinks;
use self::policy::{Pair, Place, Policy, Settings};
use self::survey::Survey;
use self::tree::wanted::Wanted;
pub(crate) use self::walk::overlap_error;
use crate::exit::{self, Interrupted};
use crate::process::open_file_limit::raise_open_file_limit;

/// How many pieces the readers of all files together fetch ahead.
const PIECES_MAX: usize = 64;

/// The context of an error after which an entry must not be tried again.
#[derive(Debug, thiserror::Error)]
#[error("the copy is incomplete")]
struct Unrepeatable;

pub(crate) fn without_retry(error: anyhow::Error) -> anyhow::Error {
    error.context(Unrepeatable)
}

/// State shared by all tasks of one run.
pub(crate) struct Run {
    policy: Arc<dyn Policy>,
    settings: Settings,
    /// Cancelled by the caller's token, and by a refusal.
    stop: CancellationToken,
    /// The tops as they were before the run.
    tops: Vec<Pair>,
    survey: OnceCell<Survey>,
    has_failed: AtomicBool,
    /// The number of files that wait until a directory with their name is deleted.
    postponed: AtomicU64,
    /// The former paths of entries whose names have only changed their case.
    respelled: Mutex<BTreeSet<PathBuf>>,
    open_tops: Mutex<Vec<OpenDirectory>>,
    /// The last attributes of the directories that get them only after their deletions. The plan of these limits their number.
    closed_until_deletions: Mutex<BTreeMap<PathBuf, Wanted>>,
    links: HardLinks,
    files: Arc<Semaphore>,
    directories: Arc<Semaphore>,
    pieces: Semaphore,
}

impl Run {
    /// A run that deletes, or stays on one file system, has only one top.
    pub(crate) fn new(
        policy: Arc<dyn Policy>,
        settings: Settings,
        tops: Vec<Pair>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        // Each level of each walked directory is open.
        raise_open_file_limit();
        Arc::new(Self {
            policy,
            stop: stop.child_token(),
            tops,
            survey: OnceCell::new(),
            has_failed: AtomicBool::new(false),
            postponed: AtomicU64::new(0),
            respelled: Mutex::default(),
            open_tops: Mutex::default(),
            closed_until_deletions: Mutex::default(),
            links: HardLinks::new(settings.hard_link_bytes_max),
            files: Arc::new(Semaphore::new(settings.jobs.into())),
            directories: Arc::new(Semaphore::new(walk::DIRECTORIES_AT_A_TIME)),
            pieces: Semaphore::new(PIECES_MAX),
            settings,
        })
    }

    /// Copies and deletes. The policy learns of the failures of entries; the error is one of the whole run.
    pub(crate) async fn carry_out(self: &Arc<Self>) -> Result<()> {
        self.copy().await;
        self.finish().await
    }

    pub(crate) async fn copy(self: &Arc<Self>) {
        Box::pin(self.walk_tops()).await;
    }

    pub(crate) async fn finish(self: &Arc<Self>) -> Result<()> {
        let tops = std::mem::take(&mut *self.open_tops.lock());
        if self.policy.end_walk().await {
            for top in tops {
                self.report(&top.place, Box::pin(self.finish_directory(&top)).await).await;
            }
        }
        Box::pin(self.delete_after_copies()).await
    }

    fn check_not_stopped(&self) -> Result<()> {
        if self.stop.is_cancelled() { Err(Interrupted.into()) } else { Ok(()) }
    }

    /// Gives up a step that leaves nothing behind as soon as the run is stopped.
    async fn unless_stopped<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        self.stop.run_until_cancelled(step).await.unwrap_or_else(|| Err(Interrupted.into()))
    }

    async fn report(&self, place: &Place, outcome: Result<()>) {
        if let Err(error) = outcome
            && exit::code_of(&error) != exit::INTERRUPTED
        {
            self.has_failed.store(true, Ordering::Relaxed);
            self.policy.record_failure(place, error).await;
        }
    }
}
