//! Finds the buckets whose run is due, and gives each a turn.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::SystemTime;

use futures::TryStreamExt;
use gfs_client::fs::{EntryId, Error, Gfs, Version};
use gfs_proto::tasks::Task;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::auth::request_context::Gateway;
use crate::auth::user_connections::UserConnections;
use crate::expiry::pace::Pace;
use crate::expiry::record::{self, StoredRuns, fingerprint};
use crate::expiry::turn::{MastersClock, Outcome, Shared, take_turn};
use crate::mapping::object_paths::is_bucket_name;
use crate::settings::{self, SettingsError, files};

/// Maximum number of buckets on which a gateway works at a time.
const TURNS_MAX: usize = 4;

/// What is known of a directory with settings. Files are read again only when their versions have changed.
struct Known {
    settings: Version,
    /// The fingerprint of its lifecycle; `None` if it has none.
    rules: Option<String>,
    stored: StoredRuns,
    /// Since when `stored` is unchanged.
    unchanged_since: Instant,
    /// It gets no turn before this time. Those that have waited longest come first.
    not_before: Instant,
    turn: Option<AbortOnDropHandle<()>>,
}

pub(crate) struct Schedule {
    shared: Arc<Shared>,
    known: BTreeMap<EntryId, Known>,
}

impl Schedule {
    pub(crate) fn new(
        own: Arc<Gateway>,
        users: Arc<UserConnections>,
        rate: NonZeroU32,
        follows_backlog: bool,
    ) -> Self {
        let shared = Shared {
            own,
            users,
            pace: Pace::new(rate, follows_backlog),
            clock: MastersClock::default(),
            ended: Mutex::default(),
            has_ended: Notify::new(),
        };
        Self { shared: Arc::new(shared), known: BTreeMap::new() }
    }

    /// Never ends.
    pub(crate) async fn run(mut self, task: Task) {
        loop {
            task.step(async { Ok(self.look_for_changes().await?) }).await;
            let next_look = Instant::now() + self.shared.pace.tick();
            let mut names = None;
            // Short turns follow each other at once, so that thousands of buckets don't take hours.
            loop {
                if let Err(error) = self.begin_turns(&mut names).await {
                    task.step::<()>(async { Err(error.into()) }).await;
                }
                let ended = tokio::time::timeout_at(next_look, self.shared.has_ended.notified()).await;
                if ended.is_err() || Instant::now() >= next_look {
                    break;
                }
            }
        }
    }

    async fn look_for_changes(&mut self) -> Result<(), Error> {
        let fs = &self.shared.own.store.fs;
        let settings = files::versions_in(fs, files::DIRECTORY).await?;
        if settings.is_empty() && self.known.is_empty() {
            return Ok(());
        }
        let records = files::versions_in(fs, record::DIRECTORY).await?;
        self.known.retain(|bucket, _| settings.contains_key(bucket));
        for (&bucket, &version) in &settings {
            if self.known.get(&bucket).is_none_or(|known| known.settings != version) {
                let rules = match settings::read(fs, bucket).await {
                    Err(SettingsError::Cluster(error)) => return Err(error),
                    // Requests for the bucket report this. A newer gateway may know the settings, so its record stays.
                    Err(_) => {
                        self.known.remove(&bucket);
                        continue;
                    }
                    Ok(settings) => settings.lifecycle.as_ref().map(fingerprint),
                };
                let now = Instant::now();
                let (stored, turn) = match self.known.remove(&bucket) {
                    Some(old) => (old.stored, old.turn),
                    None => (StoredRuns::none(bucket), None),
                };
                let known =
                    Known { settings: version, rules, stored, unchanged_since: now, not_before: now, turn };
                self.known.insert(bucket, known);
            }
            let Some(known) = self.known.get_mut(&bucket) else { continue };
            if known.stored.version != records.get(&bucket).copied() {
                (known.stored, known.unchanged_since) = (StoredRuns::read(fs, bucket).await?, Instant::now());
            }
        }
        for bucket in records.into_keys() {
            let has_no_rules = self.known.get(&bucket).is_some_and(|known| known.rules.is_none());
            if has_no_rules || !settings.contains_key(&bucket) {
                record::remove(fs, bucket).await?;
            }
        }
        Ok(())
    }

    /// `names` keeps the list of the buckets, once it was needed.
    async fn begin_turns(&mut self, names: &mut Option<BTreeMap<EntryId, String>>) -> Result<(), Error> {
        let shared = &self.shared;
        let today = shared.clock.now();
        for (bucket, outcome) in std::mem::take(&mut *shared.ended.lock()) {
            let Some(known) = self.known.get_mut(&bucket) else { continue };
            // In any case until the next look, which reads the record that the turn has changed.
            let pause = if outcome == Outcome::Failed { shared.pace.turn() } else { shared.pace.tick() };
            (known.turn, known.not_before) = (None, Instant::now() + pause);
        }
        let mut free =
            TURNS_MAX.saturating_sub(self.known.values().filter(|known| known.turn.is_some()).count());
        let mut due: Vec<&mut Known> =
            self.known.values_mut().filter(|known| known.is_due(&shared.pace, today)).collect();
        due.sort_by_key(|known| known.not_before);
        for known in due {
            if free == 0 {
                break;
            }
            if names.is_none() {
                *names = Some(bucket_names(&shared.own.store.fs, shared.own.store.root.path()).await?);
            }
            // Guard lifecycle_of_no_bucket: a directory that is in the trash, or was moved away, keeps all its files.
            let Some(name) = names.as_ref().and_then(|names| names.get(&known.stored.bucket)) else {
                known.not_before = Instant::now() + shared.pace.silence_max();
                continue;
            };
            let turn =
                take_turn(shared.clone(), shared.own.store.root.bucket_path(name), known.stored.clone());
            known.turn = Some(AbortOnDropHandle::new(tokio::spawn(turn)));
            free -= 1;
        }
        Ok(())
    }
}

impl Known {
    fn is_due(&self, pace: &Pace, today: SystemTime) -> bool {
        let runs = &self.stored.runs;
        let is_free = !runs.is_taken || self.unchanged_since.elapsed() >= pace.silence_max();
        self.turn.is_none()
            && is_free
            && self.not_before <= Instant::now()
            && self.rules.as_ref().is_some_and(|rules| runs.is_due(rules, today, pace.calendar))
    }
}

/// The names of the buckets, by the ids of their directories. A link in the root is a bucket, too.
async fn bucket_names(fs: &Gfs, root: &str) -> Result<BTreeMap<EntryId, String>, Error> {
    let mut names = BTreeMap::new();
    let mut entries = fs.list(root).stream();
    while let Some(entry) = entries.try_next().await? {
        if !is_bucket_name(&entry.name) {
            continue;
        }
        if entry.is_directory() {
            names.insert(entry.id, entry.name);
        } else if entry.is_symlink()
            && let Ok(target) = fs.attributes(format!("{}/{}", root.trim_end_matches('/'), entry.name)).await
        {
            names.entry(target.id).or_insert(entry.name);
        }
    }
    Ok(names)
}
