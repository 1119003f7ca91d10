//! One turn of a gateway at a run: it takes the run, goes on where the last turn has ended, and stores its progress.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use gfs_client::fs::{EntryId, Error, Gfs};
use gfs_proto::access::expiry::to_unix_ms;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::auth::request_context::Gateway;
use crate::auth::user_connections::UserConnections;
use crate::error::if_present;
use crate::expiry::pace::Pace;
use crate::expiry::record::{Position, Run, StoredRuns, fingerprint, shortened};
use crate::expiry::{objects, uploads, versions};
use crate::lifecycle::{Calendar, Lifecycle};
use crate::settings::{self, SettingsError};

/// What all turns of a gateway use.
pub(super) struct Shared {
    pub(super) own: Arc<Gateway>,
    pub(super) users: Arc<UserConnections>,
    pub(super) pace: Pace,
    pub(super) clock: MastersClock,
    /// The turns that have ended since the schedule has last looked.
    pub(super) ended: Mutex<Vec<(EntryId, Outcome)>>,
    pub(super) has_ended: Notify,
}

/// Estimates the masters' time, to know when a day begins. It never decides what has expired.
#[derive(Default)]
pub(super) struct MastersClock(Mutex<Option<(SystemTime, Instant)>>);

impl MastersClock {
    pub(super) fn now(&self) -> SystemTime {
        self.0.lock().map_or_else(SystemTime::now, |(time, heard)| time + heard.elapsed())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Worked,
    Failed,
}

/// Why a turn ends before its run.
#[derive(Debug)]
pub(super) enum Stop {
    /// Its time is up, or the rules or the bucket's name have changed. A later turn goes on, or begins again.
    Paused,
    /// Another gateway has taken the run.
    Displaced,
    /// The cluster does not answer, or the like.
    Stalled(String),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Stalled(error.to_string())
    }
}
impl From<SettingsError> for Stop {
    fn from(error: SettingsError) -> Self {
        Self::Stalled(error.to_string())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Removed {
    Object,
    Version,
    Upload,
}

pub(super) struct Turn {
    shared: Arc<Shared>,
    /// The path of the bucket.
    pub(super) path: String,
    pub(super) lifecycle: Arc<Lifecycle>,
    /// A time that the masters have reached. The gateway's own clock could be ahead.
    pub(super) now: SystemTime,
    stored: StoredRuns,
    run: Run,
    began: Instant,
    saved: Instant,
}

pub(super) async fn take_turn(shared: Arc<Shared>, path: String, stored: StoredRuns) {
    let bucket = stored.bucket;
    let ended = async {
        let Some(mut turn) = Turn::begin(shared.clone(), path.clone(), stored).await? else { return Ok(()) };
        let worked = Box::pin(turn.work()).await;
        turn.end(worked).await
    };
    let outcome = match Box::pin(ended).await {
        Ok(()) | Err(Stop::Paused | Stop::Displaced) => Outcome::Worked,
        Err(Stop::Stalled(error)) => {
            tracing::warn!(bucket = ?path, ?error, "lifecycle can't run: trying again later");
            shared.own.metrics.expiry_failures.increment(1);
            Outcome::Failed
        }
    };
    shared.ended.lock().push((bucket, outcome));
    shared.has_ended.notify_one();
}

impl Turn {
    /// `None` if the bucket has no lifecycle any more.
    async fn begin(shared: Arc<Shared>, path: String, stored: StoredRuns) -> Result<Option<Self>, Stop> {
        let Some(lifecycle) = settings::read(&shared.own.store.fs, stored.bucket).await?.lifecycle else {
            return Ok(None);
        };
        let rules = fingerprint(&lifecycle);
        let continued = stored.runs.current.clone().filter(|run| run.rules == rules);
        let (is_new, run) = (continued.is_none(), continued.unwrap_or(Run { rules, ..Run::default() }));
        let (began, lifecycle) = (Instant::now(), Arc::new(lifecycle));
        let mut turn = Self { shared, path, lifecycle, now: UNIX_EPOCH, stored, run, began, saved: began };
        if is_new {
            turn.stored.runs.position = Position::default();
            turn.run.began_ms = to_unix_ms(turn.shared.clock.now()).raw();
        }
        turn.stored.runs.is_taken = true;
        turn.save().await?;
        if is_new {
            turn.run.began_ms = to_unix_ms(turn.now).raw();
        }
        turn.run.stalled = None;
        Ok(Some(turn))
    }

    async fn work(&mut self) -> Result<(), Stop> {
        // Guard expiry_beyond_rights: a user's rules remove only what this user could remove.
        let gateway = self.shared.users.gateway_for(self.lifecycle.user.as_ref()).await.map_err(|error| {
            let reason = error.message().unwrap_or_default();
            Stop::Stalled(format!(
                "the lifecycle rules can't run with the rights of the user who stored them ({reason}): store the rules again"
            ))
        })?;
        if self.stored.runs.position == Position::Uploads {
            uploads::abort_expired(self).await?;
            self.stored.runs.position = Position::Objects(String::new());
        }
        if let Position::Objects(after) = self.stored.runs.position.clone() {
            objects::remove_expired(self, &gateway, &after).await?;
            self.stored.runs.position = Position::Versions(String::new());
        }
        if let Position::Versions(after) = self.stored.runs.position.clone() {
            versions::remove_expired(self, &gateway.store.fs, &after).await?;
        }
        Ok(())
    }

    async fn end(mut self, worked: Result<(), Stop>) -> Result<(), Stop> {
        self.stored.runs.is_taken = false;
        match &worked {
            Err(Stop::Displaced) => return worked,
            Err(Stop::Paused) => {}
            Err(Stop::Stalled(error)) => self.run.stalled = Some(shortened(error)),
            Ok(()) => {
                let Run { objects, versions, uploads, failed, error, .. } = &self.run;
                if *failed > 0 {
                    tracing::warn!(bucket = ?self.path, failed, ?error, "lifecycle can't remove all that has expired");
                }
                if objects + versions + uploads > 0 {
                    tracing::info!(bucket = ?self.path, objects, versions, uploads, "lifecycle has run");
                }
                let runs = &mut self.stored.runs;
                (runs.last, runs.current, runs.position) = (Some(self.run), None, Position::default());
                self.stored.store(&self.shared.own.store.fs).await?;
                self.shared.own.metrics.expiry_runs.increment(1);
                return Ok(());
            }
        }
        worked.and(self.save().await)
    }

    async fn save(&mut self) -> Result<(), Stop> {
        self.stored.runs.current = Some(self.run.clone());
        self.now = self.stored.store(&self.shared.own.store.fs).await?.ok_or(Stop::Displaced)?;
        self.saved = Instant::now();
        *self.shared.clock.0.lock() = Some((self.now, self.saved));
        Ok(())
    }

    /// The connection with the gateway's own rights.
    pub(super) fn own_fs(&self) -> &Gfs {
        &self.shared.own.store.fs
    }
    pub(super) fn bucket(&self) -> EntryId {
        self.stored.bucket
    }
    pub(super) fn calendar(&self) -> Calendar {
        self.shared.pace.calendar
    }
    pub(super) fn page(&self) -> usize {
        self.shared.pace.page()
    }
    pub(super) fn calls(&self) -> usize {
        self.shared.pace.calls()
    }

    /// Waits until so many entries may be removed, and makes sure that they still should be.
    pub(super) async fn prepare_removals(&mut self, count: usize) -> Result<(), Stop> {
        if count == 0 {
            return Ok(());
        }
        self.shared.pace.wait_for(count).await;
        // Guard stale_rules: not from the cache, and as late as possible.
        let lifecycle = settings::read(self.own_fs(), self.bucket()).await?.lifecycle;
        let directory = if_present(self.own_fs().attributes(&self.path).await)?;
        let is_same = lifecycle.as_ref() == Some(&self.lifecycle)
            && directory.is_some_and(|directory| directory.id == self.bucket());
        if is_same { Ok(()) } else { Err(Stop::Paused) }
    }

    /// Notes that everything up to this position is done.
    pub(super) async fn reach(&mut self, position: Position) -> Result<(), Stop> {
        let has_moved = self.stored.runs.position != position;
        self.stored.runs.position = position;
        if has_moved && self.began.elapsed() >= self.shared.pace.turn() {
            return Err(Stop::Paused);
        }
        if self.saved.elapsed() >= self.shared.pace.tick() { self.save().await } else { Ok(()) }
    }

    pub(super) fn count(&mut self, removed: Removed) {
        let metrics = &self.shared.own.metrics;
        let (count, metric) = match removed {
            Removed::Object => (&mut self.run.objects, &metrics.expired_objects),
            Removed::Version => (&mut self.run.versions, &metrics.expired_versions),
            Removed::Upload => (&mut self.run.uploads, &metrics.expired_uploads),
        };
        *count += 1;
        metric.increment(1);
    }

    /// Notes that one key can't be read or removed. The run goes on, unless the cluster has not answered: then each
    /// further key would fail, too.
    pub(super) fn note_failure(&mut self, key: &str, error: Error) -> Result<(), Stop> {
        if error.is_timeout() {
            return Err(error.into());
        }
        self.run.failed += 1;
        self.run
            .error
            .get_or_insert_with(|| shortened(&format!("{key}: {}", gfs_client::fs::Cause::from(error))));
        self.shared.own.metrics.expiry_failures.increment(1);
        Ok(())
    }
}
