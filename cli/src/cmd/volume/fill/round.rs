//! One walk through the source and the volume, side by side.

use anyhow::{Result, ensure};
use futures::stream::{self, FuturesUnordered, Stream, TryStreamExt};
use gfs_client::fs::{self, Attributes, Cause, EntryId, Gfs, New};
use gfs_client::is_unfinished;
use gfs_proto::text::escape_controls;
use gfs_proto::volume::Group;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::attributes::{Quota, can_be_adjusted, changes_for_copy};
use super::entries::{EqualEntries, HardLinks};
use super::top::ClosedTop;
use super::{Named, holds_volume_error};
use crate::copy::meter::Meter;
use crate::exit::{IfFound, failed_with};
use crate::files::remote_path::join_path;

/// Maximum number of directories that are walked at a time.
const DIRECTORIES_AT_A_TIME: usize = 8;
/// Maximum number of directories that were found and wait for their turn, or for their quota, in about 2 GB.
const WAITING_MAX: usize = 5_000_000;
/// Maximum number of unfinished files that one round removes from a directory.
const LEFTOVERS_MAX: usize = 10_000;

/// What a round has found and done.
#[derive(Default, Debug)]
pub(super) struct RoundOutcome {
    pub(super) files: u64,
    pub(super) directories: u64,
    pub(super) bytes: u64,
    pub(super) copied_files: u64,
    pub(super) copied_bytes: u64,
    /// The last path in the source at which the trees differed.
    pub(super) last_change: Option<String>,
    /// Whether the round has compared files that the next one need not compare.
    pub(super) has_compared_new: bool,
    /// Whether a client still has a lease for a file of the source.
    pub(super) may_have_writers: bool,
    /// The quotas that directories in the volume must get.
    pub(super) quotas: Vec<(EntryId, Quota)>,
}

struct DirectoryPair {
    original: Named,
    copy: EntryId,
}

/// What has one name in the two directories.
enum NamePair {
    InSource { original: Attributes, present: Option<Box<Attributes>> },
    OnlyInVolume(Attributes),
}

pub(super) struct Round<'a> {
    pub(super) fs: &'a Gfs,
    pub(super) top: &'a ClosedTop,
    pub(super) equal: &'a EqualEntries,
    pub(super) bar: ProgressBar,
    pub(super) meter: Meter,
    pub(super) links: Mutex<HardLinks>,
    pub(super) found: Mutex<RoundOutcome>,
    waiting: Mutex<Vec<DirectoryPair>>,
    jobs: usize,
    turns: Semaphore,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        fs: &'a Gfs,
        top: &'a ClosedTop,
        equal: &'a EqualEntries,
        jobs: u16,
        bar: ProgressBar,
    ) -> Self {
        Self {
            fs,
            top,
            equal,
            meter: Meter::new(&bar, None, CancellationToken::new()),
            bar,
            links: Mutex::default(),
            found: Mutex::default(),
            waiting: Mutex::default(),
            jobs: jobs.into(),
            turns: Semaphore::new(jobs.into()),
        }
    }

    pub(super) async fn run(&self, source: &Named) -> Result<RoundOutcome> {
        if self.fs.attributes(source.entry.id).await.if_found()?.is_none_or(|entry| entry.links == 0) {
            return Err(Cause::NotFound { what: source.path.clone() }.into());
        }
        self.waiting.lock().push(DirectoryPair { original: source.clone(), copy: self.top.id });
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < DIRECTORIES_AT_A_TIME {
                let Some(pair) = self.waiting.lock().pop() else { break };
                running
                    .push(async move { self.judge(&pair.original.path, self.mirror_directory(&pair).await) });
            }
            if running.try_next().await?.is_none() {
                return Ok(std::mem::take(&mut *self.found.lock()));
            }
        }
    }

    pub(super) fn note_change(&self, path: &str) {
        self.found.lock().last_change = Some(path.to_owned());
    }

    /// An entry that has vanished or changed since it was listed is left to the next round. Other errors end the command.
    fn judge(&self, path: &str, result: Result<()>) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        match error.downcast_ref::<fs::Error>() {
            Some(cause) if failed_with!(cause, NotFound | Changed | AlreadyExists) => {
                self.note_change(path);
                Ok(())
            }
            Some(_) if error.chain().next().is_some_and(|first| first.is::<fs::Error>()) => {
                Err(error.context(path.to_owned()))
            }
            Some(_) | None => Err(error),
        }
    }

    async fn mirror_directory(&self, pair: &DirectoryPair) -> Result<()> {
        let (fs, DirectoryPair { original, copy }) = (self.fs, pair);
        let is_top = *copy == self.top.id;
        if !is_top {
            self.postpone_quota(pair).await?;
        }
        let leftovers = &Mutex::new(Vec::new());
        let mirror = |names: NamePair| async move {
            let _turn = self.turns.acquire().await;
            let (path, mirrored) = match names {
                NamePair::InSource { original: entry, present } => {
                    let child = Named { path: join_path(&original.path, &entry.name), entry };
                    let mirrored = self.mirror_name(&child, pair, present.as_deref()).await;
                    (child.path, mirrored)
                }
                // It may be a copy that this round is writing.
                NamePair::OnlyInVolume(entry) if is_unfinished(&entry.name) => {
                    let mut leftovers = leftovers.lock();
                    if leftovers.len() < LEFTOVERS_MAX {
                        leftovers.push(entry);
                    }
                    return Ok(());
                }
                NamePair::OnlyInVolume(entry) => {
                    let path = join_path(&original.path, &entry.name);
                    let removed = self.free_name(&path, *copy, Some(&entry)).await;
                    (path, removed)
                }
            };
            self.judge(&path, mirrored)
        };
        pair_names(fs, pair).try_for_each_concurrent(self.jobs, mirror).await?;
        let leftovers = std::mem::take(&mut *leftovers.lock());
        for entry in &leftovers {
            self.judge(&original.path, self.free_name(&original.path, *copy, Some(entry)).await)?;
        }
        if !is_top {
            // New names have changed the copy's time.
            self.adjust(original, &fs.attributes(*copy).await?).await?;
        }
        Ok(())
    }

    async fn postpone_quota(&self, DirectoryPair { original, copy }: &DirectoryPair) -> Result<()> {
        let (wanted, present) =
            tokio::try_join!(Quota::of(self.fs, original.entry.id), Quota::of(self.fs, *copy))?;
        // An earlier run was killed while it set the quotas.
        if present.is_some() {
            self.top.check_still_ours().await?;
            self.fs.change(*copy, Quota::default().to_changes()).await?;
        }
        let quotas = &mut self.found.lock().quotas;
        ensure!(quotas.len() < WAITING_MAX, "more than {WAITING_MAX} directories have quotas");
        quotas.extend(wanted.map(|quota| (*copy, quota)));
        Ok(())
    }

    async fn mirror_name(
        &self,
        original: &Named,
        parent: &DirectoryPair,
        present: Option<&Attributes>,
    ) -> Result<()> {
        let entry = &original.entry;
        self.bar.set_message(escape_controls(&original.path));
        if !entry.is_directory() {
            self.mirror_entry(original, parent.copy, present).await?;
            let mut found = self.found.lock();
            found.files += 1;
            found.may_have_writers |= entry.is_file() && !entry.settled;
            found.bytes += entry.length.filter(|_| entry.is_file()).unwrap_or(0);
            return Ok(());
        }
        if Group::of_id(entry.id.raw()) != Group::of_id(parent.original.entry.id.raw()) {
            return Err(holds_volume_error(&original.path));
        }
        let copy = match present.filter(|copy| can_be_adjusted(copy, entry)) {
            Some(copy) => copy.id,
            None => {
                self.free_name(&original.path, parent.copy, present).await?;
                let changes = changes_for_copy(entry, &self.fs.extended(entry.id).await?);
                self.fs.make((parent.copy, entry.name.as_str()), New::directory().changes(changes)).await?.id
            }
        };
        self.found.lock().directories += 1;
        let mut waiting = self.waiting.lock();
        ensure!(waiting.len() < WAITING_MAX, "{} has too many directories", parent.original.path);
        waiting.push(DirectoryPair { original: original.clone(), copy });
        Ok(())
    }
}

/// Merges the listings of two directories, which are sorted by name.
fn pair_names(fs: &Gfs, pair: &DirectoryPair) -> impl Stream<Item = Result<NamePair>> + use<> {
    let lists = (fs.list(pair.original.entry.id).stream(), fs.list(pair.copy).stream());
    let heads = (None::<Attributes>, None::<Attributes>);
    stream::try_unfold((lists, heads), |((mut originals, mut copies), (mut original, mut copy))| async move {
        if original.is_none() {
            original = originals.try_next().await?;
        }
        if copy.is_none() {
            copy = copies.try_next().await?;
        }
        let extra = copy.take_if(|copy| original.as_ref().is_none_or(|original| copy.name < original.name));
        let names = match extra {
            Some(extra) => Some(NamePair::OnlyInVolume(extra)),
            None => original.take().map(|original| NamePair::InSource {
                present: copy.take_if(|copy| copy.name == original.name).map(Box::new),
                original,
            }),
        };
        anyhow::Ok(names.map(|names| (names, ((originals, copies), (original, copy)))))
    })
}
