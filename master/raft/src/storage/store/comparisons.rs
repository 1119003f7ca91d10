//! What a master keeps so that the leader can compare it with the others: checksums of what commands have written, and
//! the state at the latest commands `Compare`. Nothing is read until the leader asks, so a replay of the log is cheap.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use gfs_proto::id::{ChunkHandle, ChunkVersion, LogIndex, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::admin::checks;
use gfs_state::{MemoryState, Overlay, Table, comparison};
use parking_lot::Mutex;

use super::{ReadView, RowCache, StateStore};

/// Maximum number of kept states. The leader's sweep begins one comparison a second.
const KEPT_MAX: usize = 16;
/// A kept state is dropped at this call of [`Comparisons::drop_old_states`]. While it is kept, the database can't
/// forget the rows that were removed since.
const AGE_MAX: u32 = 4;
/// Maximum number of remembered checksums of writes. A new leader, or one that has missed an answer, compares these.
const RESULTS_MAX: usize = 128;
/// Maximum number of stale rows that are reported.
const STALE_ROWS_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct Comparisons(Mutex<History>);

#[derive(Default)]
struct History {
    running: Option<RunningChecksum>,
    results: VecDeque<pb::CommandResults>,
    kept: VecDeque<KeptState>,
    /// The last rows that were found stale in the cache, and at which log index.
    stale: (LogIndex, Vec<pb::RowKey>),
}

/// The checksum of all writes since the command `Compare` at the index `after`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningChecksum {
    after: LogIndex,
    pub crc: u32,
}

struct KeptState {
    index: LogIndex,
    view: Arc<ReadView>,
    /// The state machine's cache at this index, until it is checked.
    cache: Option<RowCache>,
    age: u32,
}

impl Comparisons {
    /// `None` from the start of the process or the arrival of a checkpoint until the next `Compare`.
    pub(crate) fn running_checksum(&self) -> Option<RunningChecksum> {
        self.0.lock().running
    }

    pub(crate) fn set_running_checksum(&self, running: Option<RunningChecksum>) {
        self.0.lock().running = running;
    }

    pub(super) fn forget_replaced_state(&self) {
        *self.0.lock() = History::default();
    }

    pub(crate) fn drop_old_states(&self) {
        self.0.lock().kept.retain_mut(|kept| {
            kept.age += 1;
            kept.age < AGE_MAX
        });
    }

    /// Answers a question of the leader. Blocks on the disk.
    pub(crate) fn examine(&self, question: &pb::ExamineRequest) -> Result<pb::ExamineReply> {
        let index = LogIndex::from_raw(question.index);
        let (view, cache) = {
            let mut history = self.0.lock();
            let kept = history.kept.iter_mut().find(|kept| kept.index == index);
            let gone = || {
                Error::unavailable(format!(
                    "can't compare the masters' metadata: this master does not have a copy of its state at log entry {index}"
                ))
            };
            let kept = kept.ok_or_else(gone)?;
            (kept.view.clone(), kept.cache.take())
        };
        if let Some(cache) = cache {
            self.check_cache(&cache, &view, index)?;
        }
        let mut reply = question
            .page
            .as_ref()
            .map(|from| page_reply(&view, from, question.each_row))
            .transpose()?
            .unwrap_or_default();
        if question.history {
            let acquitted = checks::acquittal(&*view)?.index;
            let history = self.0.lock();
            let is_open = |results: &&pb::CommandResults| results.after >= acquitted.raw();
            reply.results = history.results.iter().filter(is_open).copied().collect();
            if history.stale.0 >= acquitted {
                reply.stale_rows.clone_from(&history.stale.1);
            }
        }
        for &pb::ExaminedReplica { server, handle, version } in &question.replicas {
            let (server, handle) = (ServerId::from_raw(server), ChunkHandle::from_raw(handle));
            reply.garbage.push(comparison::garbage_checksum(
                &*view,
                server,
                handle,
                ChunkVersion::from_raw(version),
            )?);
        }
        // A row that could not be read looks like a missing one.
        view.check().map(|()| reply)
    }

    fn check_cache(&self, cache: &RowCache, view: &ReadView, index: LogIndex) -> Result<()> {
        let stale = cache.stale_rows(view).into_iter().take(STALE_ROWS_MAX);
        let stale: Vec<_> =
            stale.map(|(table, key)| pb::RowKey { table: table as u32, key: key.into() }).collect();
        view.check()?;
        if !stale.is_empty() {
            self.0.lock().stale = (index, stale);
        }
        Ok(())
    }
}

fn page_reply(view: &ReadView, from: &pb::RowKey, each_row: bool) -> Result<pb::ExamineReply> {
    let table =
        Table::ALL.get(from.table as usize).ok_or_else(|| Error::bad_argument("no such metadata table"))?;
    let page = comparison::examine_page(view, *table, &from.key);
    let broken =
        page.broken.into_iter().map(|(key, rule)| pb::BrokenRow { key: key.into(), rule: rule.to_owned() });
    let mut reply = pb::ExamineReply {
        rows: u32::try_from(page.rows.len()).unwrap_or(u32::MAX),
        crc: page.crc,
        last_key: page.rows.last().filter(|_| page.more).map(|(key, _)| key.clone().into()),
        broken_rows: broken.collect(),
        ..pb::ExamineReply::default()
    };
    if each_row {
        let rows = page.rows.into_iter().map(|(key, crc)| pb::RowChecksum { key: key.into(), crc });
        reply.row_checksums = rows.collect();
    }
    Ok(reply)
}

/// Where a test spoils a row.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum SpoiledPlace {
    Database,
    Cache,
}

impl StateStore {
    /// Keeps the present state, whose last entry is the command `Compare` at `index`. With `with_cache`, the cache of
    /// rows moves there, too: that is faster than a copy, and the next commands fill a new one.
    pub(crate) fn keep_for_comparison(&self, index: LogIndex, with_cache: bool) {
        let cache = with_cache.then(|| std::mem::take(&mut *self.live_database().rows.lock()));
        let kept = KeptState { index, view: Arc::new(self.view()), cache, age: 0 };
        let mut history = self.comparisons.0.lock();
        if let Some(RunningChecksum { after, crc }) =
            history.running.replace(RunningChecksum { after: index, crc: 0 })
        {
            if history.results.len() == RESULTS_MAX {
                history.results.pop_front();
            }
            history.results.push_back(pb::CommandResults { after: after.raw(), until: index.raw(), crc });
        }
        if history.kept.len() == KEPT_MAX {
            history.kept.pop_front();
        }
        history.kept.push_back(kept);
    }

    /// Changes a row behind the back of the log: in the database, in the cache, or in both.
    pub(crate) fn spoil(
        &self,
        table: Table,
        key: &[u8],
        value: Option<&[u8]>,
        places: &[SpoiledPlace],
    ) -> io::Result<()> {
        let live = self.live_database();
        let family = super::column_family(&live.db, table.name())?;
        let empty = MemoryState::default();
        let mut change = Overlay::new(&empty);
        match value {
            Some(value) => change.put(table, key.to_vec(), value.to_vec()),
            None => change.remove(table, key.to_vec()),
        }
        let mut cache = live.rows.lock();
        for place in places {
            match (place, value) {
                (SpoiledPlace::Database, Some(value)) => {
                    live.db.put_cf(family, key, value).map_err(io::Error::other)?
                }
                (SpoiledPlace::Database, None) => live.db.delete_cf(family, key).map_err(io::Error::other)?,
                (SpoiledPlace::Cache, _) => {
                    cache.row(table, key, || None);
                    cache.update(change.writes());
                }
            }
        }
        Ok(())
    }
}
