//! Handles for drafts: the content of small files, which clients send to chunkservers before the state has
//! the file (docs/develop/protocol.md, Small files).
//!
//! One commit makes many handles available, so that giving out a handle needs no commit. A client may still use a
//! handle after a change of leader. That is safe, because the state refuses to publish a draft that was given up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;
use gfs_state::namespace::small_files::HANDLES_MAX;
use gfs_state::{Applied, Command, DraftRange};
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::shared::context::Context;

/// Number of handles that one commit makes available for drafts.
const OPENED: u32 = 4096;
const _: () = assert!(OPENED <= HANDLES_MAX);
/// How long a client has to publish a draft, that is, to make it a file. After that, it has to start again.
const LIFE: Duration = Duration::from_secs(60);
/// A range of handles is given up after this long without use, if all its drafts have become files. Until then,
/// garbage collection may take replicas of deleted files with handles in this range for drafts, and keep them.
const IDLE: Duration = Duration::from_secs(5);

/// The ranges of handles that this leader gives out, by their first handle.
#[derive(Debug, Default)]
struct HandleRanges(Mutex<BTreeMap<ChunkHandle, HandleRange>>);

#[derive(Debug)]
struct HandleRange {
    next: u64,
    until: u64,
    /// Handles that were given out, and are not known to be published.
    waiting: BTreeSet<ChunkHandle>,
    /// When the commit that made these handles available was applied.
    opened: Moment,
    last_given: Moment,
}

impl HandleRange {
    fn is_expired(&self, now: Moment) -> bool {
        let idle = now.since(self.last_given);
        let is_used_up = self.next == self.until || idle >= IDLE;
        (is_used_up && self.waiting.is_empty()) || idle >= LIFE
    }
}

impl HandleRanges {
    fn take_handles(&self, count: u32, now: Moment) -> Vec<ChunkHandle> {
        let mut ranges = self.0.lock();
        let Some(range) = ranges.values_mut().next_back() else { return Vec::new() };
        let until = range.until.min(range.next + u64::from(count));
        let taken: Vec<ChunkHandle> = (range.next..until).map(ChunkHandle::from_raw).collect();
        if !taken.is_empty() {
            range.next = until;
            range.last_given = now;
            range.waiting.extend(&taken);
        }
        taken
    }

    /// Notes that a file refers to this draft. Returns a time before the draft was stored: when its handle was
    /// reserved. `None` if an earlier leader gave out the handle.
    fn mark_published(&self, handle: ChunkHandle) -> Option<Moment> {
        let mut ranges = self.0.lock();
        let (_, range) = ranges.range_mut(..=handle).next_back()?;
        range.waiting.remove(&handle);
        (handle.raw() < range.next).then_some(range.opened)
    }

    /// Whether the draft with this handle has become a file, as far as this leader knows. If so, and the state has no
    /// chunk with this handle, the file was deleted since.
    fn was_published(&self, handle: ChunkHandle) -> bool {
        let ranges = self.0.lock();
        let range = ranges.range(..=handle).next_back();
        range.is_some_and(|(_, range)| handle.raw() < range.next && !range.waiting.contains(&handle))
    }

    /// Forgets the ranges of handles that are no longer needed, and returns the first handle of each. Ranges
    /// from earlier reigns are given up [`LIFE`] after the start of this reign.
    fn remove_expired(&self, open: &[DraftRange], reign: &Reign, now: Moment) -> Vec<ChunkHandle> {
        let mut ranges = self.0.lock();
        let is_over = |from: &ChunkHandle| match ranges.get(from) {
            Some(range) => range.is_expired(now),
            None => now.since(reign.started) >= LIFE,
        };
        let given_up: Vec<ChunkHandle> = open.iter().map(|range| range.from).filter(is_over).collect();
        given_up.iter().for_each(|from| drop(ranges.remove(from)));
        given_up
    }
}

/// Gives out handles for drafts, and takes back those that nobody publishes.
pub(crate) struct DraftHandles {
    context: Arc<Context>,
    ranges: HandleRanges,
    /// Locked while a commit makes handles available, so that other callers wait for them.
    opening: tokio::sync::Mutex<()>,
}

impl DraftHandles {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, ranges: HandleRanges::default(), opening: tokio::sync::Mutex::default() }
    }

    /// Forgets the handles of earlier reigns. They are given up `LIFE` after the start of this reign.
    pub(crate) fn begin_reign(&self) {
        self.ranges.0.lock().clear();
    }

    pub(crate) fn was_published(&self, handle: ChunkHandle) -> bool {
        self.ranges.was_published(handle)
    }

    /// Gives out handles for this many drafts, or fewer.
    pub(crate) async fn allocate_handles(&self, count: u32) -> Result<Vec<ChunkHandle>> {
        let taken = self.ranges.take_handles(count, self.context.clock.moment());
        if !taken.is_empty() {
            return Ok(taken);
        }
        let _one_at_a_time = self.opening.lock().await;
        let taken = self.ranges.take_handles(count, self.context.clock.moment());
        if !taken.is_empty() {
            return Ok(taken);
        }
        let opened =
            self.context.log.propose(Command::OpenDrafts { count: OPENED, given_up: Vec::new() }).await??;
        let Applied::Reserved { handle } = opened else { return Err(Error::internal(opened)) };
        let next = handle.raw();
        let until = next + u64::from(OPENED);
        let now = self.context.clock.moment();
        let range = HandleRange { next, until, waiting: BTreeSet::new(), opened: now, last_given: now };
        self.ranges.0.lock().insert(handle, range);
        Ok(self.ranges.take_handles(count, self.context.clock.moment()))
    }

    /// Notes that the content of new files is on these servers. Otherwise the chunks would seem lost until the servers
    /// report them. Each chunk comes with its length, which repair needs to plan a bulk grant.
    pub(crate) fn record_published<'a>(
        &self,
        chunks: impl IntoIterator<Item = (ChunkHandle, u64, &'a [ServerId])>,
    ) {
        // Guard swept_with_old_view: the sweep holds this lock while it uses a view, which may not have the files yet.
        self.context.soft.with(|cluster, view, now| {
            for (handle, length, members) in chunks {
                let Some(stored_after) = self.ranges.mark_published(handle) else { continue };
                // The client may have repeated its request late, when the file was already deleted.
                if let Ok(chunk) = read::chunk(view, handle) {
                    cluster.record_adoption(handle, ChunkVersion::NONE.next(), members, stored_after);
                    cluster.servers.fill_in_length(
                        handle,
                        members,
                        u32::try_from(length).unwrap_or_default(),
                    );
                    cluster.update_chunk(handle, Some(&chunk), now);
                }
            }
        });
    }

    /// Gives up drafts that nobody will publish. Their replicas on chunkservers are garbage from then on.
    pub(crate) async fn give_up_expired_drafts(&self, reign: &Reign) -> Result<()> {
        let given_up = {
            // A range that is being opened is in the state before it is in `ranges`, and would look like an earlier leader's.
            let _not_opening = self.opening.lock().await;
            let open = read::draft_ranges(&*self.context.log.view())?;
            self.ranges.remove_expired(&open, reign, self.context.clock.moment())
        };
        if !given_up.is_empty() {
            self.context.log.propose(Command::OpenDrafts { count: 0, given_up }).await??;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }
    fn handle(raw: u64) -> ChunkHandle {
        ChunkHandle::from_raw(raw)
    }
    fn reign(started: u64) -> Reign {
        let over = CancellationToken::new();
        Reign { term: gfs_proto::id::Term::from_raw(1), started: at(started), over }
    }
    /// Handles 10 to 13, which are available since second 100.
    fn given() -> (HandleRanges, Vec<DraftRange>) {
        let given = HandleRanges::default();
        let range = HandleRange {
            next: 10,
            until: 14,
            waiting: BTreeSet::new(),
            opened: at(100),
            last_given: at(100),
        };
        given.0.lock().insert(handle(10), range);
        (given, vec![DraftRange { from: handle(10), until: handle(14) }])
    }

    #[test]
    fn each_handle_is_given_out_once() {
        let (given, _) = given();
        assert_eq!(given.take_handles(3, at(100)), [handle(10), handle(11), handle(12)]);
        assert_eq!(given.take_handles(3, at(100)), [handle(13)]);
        assert_eq!(given.take_handles(3, at(100)), []);
    }

    #[test]
    fn handles_are_given_up_when_drafts_are_published_or_old() {
        let (given, open) = given();
        given.take_handles(2, at(100));
        given.mark_published(handle(10));
        assert_eq!(given.remove_expired(&open, &reign(0), at(159)), [], "draft 11 is not published yet");
        given.mark_published(handle(11));
        assert_eq!(given.remove_expired(&open, &reign(0), at(104)), [], "a client may ask for more drafts");
        assert_eq!(given.remove_expired(&open, &reign(0), at(105)), [handle(10)]);
        assert_eq!(given.take_handles(1, at(105)), [], "handles that were given up are not given out");
    }

    #[test]
    fn drafts_of_lost_clients_are_given_up_after_a_minute() {
        let (given, open) = given();
        given.take_handles(2, at(100));
        assert_eq!(given.remove_expired(&open, &reign(0), at(160)), [handle(10)]);
        // Now this leader doesn't know these handles, as after an election.
        assert_eq!(given.remove_expired(&open, &reign(110), at(169)), []);
        assert_eq!(given.remove_expired(&open, &reign(110), at(170)), [handle(10)]);
    }

    #[test]
    fn only_published_drafts_count_as_chunks_of_files() {
        let (given, _) = given();
        given.take_handles(2, at(100));
        given.mark_published(handle(10));
        let published: Vec<bool> = (9..15).map(|raw| given.was_published(handle(raw))).collect();
        assert_eq!(published, [false, true, false, false, false, false]);
    }
}
