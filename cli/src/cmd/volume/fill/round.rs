//! The policy of one round: it makes the volume equal to the source, and notes where they have differed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use gfs_client::fs::{self, Attributes, Cause, EntryId, Gfs};
use gfs_proto::text::escape_controls;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::attributes::{Quota, can_be_adjusted, changes_for_existing, settings_of, wanted_for_copy};
use super::top::ClosedTop;
use super::{Named, holds_volume_error};
use crate::copy::Run;
use crate::copy::meter::Meter;
use crate::copy::policy::{
    Action, Deletion, DirectoryPlan, Overwriting, Pair, Place, Policy, Settings, Verdict,
};
use crate::copy::tree::wanted::Wanted;
use crate::copy::tree::{Directory, Entry};
use crate::exit::{self, IfFound, PartialFailure, failed_with, print_to_stderr};

/// Maximum number of directories that wait for their quota.
const QUOTAS_MAX: usize = 5_000_000;
/// Maximum number of entries that are remembered as equal, in about 600 MB. Each round compares the others again.
const EQUAL_MAX: usize = 12_000_000;
/// Enough for 12 million files with several names.
const HARD_LINK_BYTES_MAX: usize = 12_000_000 * 136;

/// The change counters that an original and its copy had when they were compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Compared {
    original_change: u64,
    copy_change: u64,
}

/// The entries that earlier rounds have found equal, by the ids of the original and the copy.
#[derive(Default)]
pub(super) struct EqualEntries(Mutex<BTreeMap<(EntryId, EntryId), Compared>>);

impl EqualEntries {
    /// `None` while a program writes the original: its counter is behind then.
    fn counters(original: &Attributes, copy: &Attributes) -> Option<Compared> {
        let is_exact = original.settled || !original.is_file();
        is_exact.then_some(Compared { original_change: original.change, copy_change: copy.change })
    }

    fn contains(&self, original: &Attributes, copy: &Attributes) -> bool {
        Self::counters(original, copy)
            .is_some_and(|now| self.0.lock().get(&(original.id, copy.id)) == Some(&now))
    }

    fn try_insert(&self, original: &Attributes, copy: &Attributes) -> bool {
        let mut equal = self.0.lock();
        let counters = Self::counters(original, copy).filter(|_| equal.len() < EQUAL_MAX);
        counters.map(|counters| equal.insert((original.id, copy.id), counters)).is_some()
    }
}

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
    failed: u64,
    first_code: Option<u8>,
    /// An error after which nothing else can succeed.
    fatal: Option<anyhow::Error>,
}

pub(super) struct Round {
    pub(super) fs: Gfs,
    pub(super) source: Named,
    pub(super) top: Arc<ClosedTop>,
    pub(super) equal: Arc<EqualEntries>,
    pub(super) bar: ProgressBar,
    pub(super) stop: CancellationToken,
    pub(super) found: Mutex<RoundOutcome>,
}

impl Round {
    pub(super) async fn run(self, jobs: u16) -> Result<RoundOutcome> {
        let (fs, source) = (&self.fs, &self.source);
        if fs.attributes(source.entry.id).await.if_found()?.is_none_or(|entry| entry.links == 0) {
            return Err(Cause::NotFound { what: source.path.clone() }.into());
        }
        let top = Pair::of_directories(
            &Directory::in_cluster(fs, source.entry.id),
            &Directory::in_cluster(fs, self.top.id),
        )
        .await?;
        let settings = Settings {
            jobs,
            deletion: Some(Deletion { comes_first: true, allows_most: true }),
            removes_for_good: true,
            overwriting: Overwriting::Mirroring,
            hard_link_bytes_max: HARD_LINK_BYTES_MAX,
            keeps_padding: true,
            ..Settings::default()
        };
        let round = Arc::new(self);
        let ended = Run::new(round.clone(), settings, vec![top], &round.stop).carry_out().await;
        let mut found = std::mem::take(&mut *round.found.lock());
        if let Some(error) = found.fatal.take() {
            return Err(error);
        }
        if let Some(code) = found.first_code {
            return Err(PartialFailure {
                failed: found.failed,
                all: found.files + found.directories,
                given_up: false,
                code,
            }
            .into());
        }
        ended.map(|()| found)
    }

    fn path_of(&self, place: &Place) -> String {
        place.below(&self.source.path).display().to_string()
    }

    fn note_change(&self, place: &Place) {
        self.found.lock().last_change = Some(self.path_of(place));
    }

    fn end_with(&self, error: anyhow::Error) -> anyhow::Error {
        self.found.lock().fatal.get_or_insert(error);
        self.stop.cancel();
        exit::Interrupted.into()
    }

    async fn postpone_quota(&self, original: EntryId, copy: EntryId) -> Result<()> {
        let (wanted, present) = tokio::try_join!(Quota::of(&self.fs, original), Quota::of(&self.fs, copy))?;
        // An earlier run was killed while it set the quotas.
        if present.is_some() {
            self.confirm_change().await?;
            self.fs.change(copy, Quota::default().to_changes()).await?;
        }
        let quotas = &mut self.found.lock().quotas;
        ensure!(
            quotas.len() < QUOTAS_MAX,
            "more than {QUOTAS_MAX} directories of the source have quotas, which is more than `gfs volume fill` can copy"
        );
        quotas.extend(wanted.map(|quota| (copy, quota)));
        Ok(())
    }
}

#[async_trait]
impl Policy for Round {
    async fn select(&self, pair: &mut Pair) -> Result<bool> {
        let (entry, path) = (&pair.source.attributes, self.path_of(&pair.place));
        self.bar.set_message(escape_controls(&path));
        if entry.volume() != self.source.entry.volume() {
            return Err(self.end_with(holds_volume_error(&path)));
        }
        let mut found = self.found.lock();
        found.directories += u64::from(entry.is_directory());
        found.files += u64::from(!entry.is_directory());
        found.may_have_writers |= entry.is_file() && !entry.settled;
        found.bytes += entry.length.filter(|_| entry.is_file()).unwrap_or(0);
        Ok(true)
    }

    fn may_keep_directory(&self, source: &Entry, present: &Entry) -> bool {
        present.attributes.id == self.top.id || can_be_adjusted(&present.attributes, &source.attributes)
    }

    /// The files in it must inherit the same settings as their originals. The top keeps everybody out.
    async fn new_directory(&self, pair: &Pair) -> Result<Wanted> {
        Ok(Wanted { settings: settings_of(&pair.source.attributes), ..Wanted::default() })
    }

    async fn plan_directory(&self, pair: &Pair, _: bool) -> Result<DirectoryPlan> {
        let mut last = Wanted::default();
        if let Some(present) = pair.present.as_ref().filter(|_| !pair.place.is_top()) {
            self.postpone_quota(pair.source.attributes.id, present.attributes.id).await?;
            last = changes_for_existing(&pair.source, present).await?;
        }
        Ok(DirectoryPlan { last, lists_target: true })
    }

    async fn new_entry(&self, pair: &Pair) -> Result<Wanted> {
        wanted_for_copy(&pair.source).await
    }

    async fn compare(&self, run: &Run, pair: &Pair, present: &Entry, _: &Wanted) -> Result<Verdict> {
        let (original, copy) = (&pair.source.attributes, &present.attributes);
        if self.equal.contains(original, copy) {
            return Ok(Verdict::Keep);
        }
        // Guard fill_trusts_times: a writer can put the modification time back.
        if !can_be_adjusted(copy, original)
            || (original.is_file() && !run.has_equal_content(pair, present).await?)
        {
            return Ok(Verdict::Replace);
        }
        let update = changes_for_existing(&pair.source, present).await?;
        if !update.is_met_by(copy, Duration::ZERO) {
            return Ok(Verdict::Update(update.into()));
        }
        if self.equal.try_insert(original, copy) {
            self.found.lock().has_compared_new = true;
        }
        Ok(Verdict::Keep)
    }

    async fn confirm_change(&self) -> Result<()> {
        self.top.check_still_ours().await.map(drop).map_err(|error| self.end_with(error))
    }

    fn meter(&self, _: &Pair, _: u64) -> Meter {
        Meter::new(&self.bar, None, self.stop.clone())
    }

    fn record(&self, place: &Place, action: Action) {
        match action {
            Action::Keep | Action::KeepDirectory => {}
            // The time of a directory differs after each new copy in it. That name says more.
            Action::Update | Action::UpdateDirectory => {
                self.found.lock().last_change.get_or_insert_with(|| self.path_of(place));
            }
            Action::Copy { .. } | Action::Link | Action::MakeDirectory | Action::Delete { .. } => {
                self.note_change(place)
            }
        }
        if let Action::Copy { bytes } = action {
            let mut found = self.found.lock();
            (found.copied_files, found.copied_bytes) = (found.copied_files + 1, found.copied_bytes + bytes);
        }
    }

    /// The copy is not equal yet.
    fn record_loss(&self, place: &Place, _: &'static str) {
        self.note_change(place);
    }

    fn record_concurrent_change(&self, place: &Place) {
        self.note_change(place);
    }

    fn expects_changes(&self) -> bool {
        true
    }

    /// An entry that has vanished or changed since it was listed is left to the next round. Other failures end the command after this one.
    async fn record_failure(&self, place: &Place, error: anyhow::Error) {
        if error
            .downcast_ref::<fs::Error>()
            .is_some_and(|cause| failed_with!(cause, NotFound | Changed | AlreadyExists))
        {
            return self.note_change(place);
        }
        let (code, error) = (exit::code_of(&error), error.context(self.path_of(place)));
        if exit::is_outage(&error) {
            return drop(self.end_with(error));
        }
        self.bar.suspend(|| print_to_stderr(&format!("gfs: {}", exit::message_of(&error))));
        let mut found = self.found.lock();
        found.failed += 1;
        found.first_code.get_or_insert(code);
    }
}
