//! A stock of drafts (a handle and servers each) that a master has chosen in advance. A client that stores many small
//! files in a directory requests several at once.

use std::sync::Arc;
use std::time::Duration;

use gfs_types::cache::BoundedCache;
use gfs_types::id::{EntryId, ServerId};
use gfs_types::limits::DRAFTS_MAX;
use gfs_types::pb;
use gfs_types::time::Moment;
use parking_lot::Mutex;

use crate::state::file_state::KeyedLocks;
use crate::state::late_writers::LateWriters;

/// How long a spare draft may be used after a master has chosen its servers. Short, because they may fail
/// meanwhile.
const LIFE: Duration = Duration::from_secs(1);
/// Maximum number of directories for which drafts are kept.
const PLACES_MAX: usize = 64;

/// What decides a draft's number of servers. Files can share spare drafts only if this value is equal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Placement {
    /// The number of replicas that the file wants.
    Replicas(u32),
    /// The settings of the file's directory.
    Directory { base: u64, path: String },
}

/// The unused drafts for new files.
#[derive(Debug, Default)]
pub(crate) struct SpareDrafts {
    kept: Mutex<BoundedCache<Placement, KeptDrafts, PLACES_MAX>>,
    /// The replication that new files in some directories inherit, and when a master was asked. With it, these directories share drafts.
    replications: Mutex<BoundedCache<EntryId, (u32, Moment), PLACES_MAX>>,
    asking: KeyedLocks<Placement>,
    late: LateWriters,
}

#[derive(Debug)]
struct KeptDrafts {
    /// The last one is used first.
    drafts: Vec<pb::Draft>,
    /// When a master sent them.
    named: Moment,
    /// How many drafts were asked for.
    asked: u32,
}

impl SpareDrafts {
    /// Takes a spare draft. If there is none, `Err` holds the number of drafts to request from a master. That
    /// number grows while files follow each other quickly.
    pub(crate) fn take(&self, place: &Placement, now: Moment) -> Result<pb::Draft, u32> {
        let mut all = self.kept.lock();
        let kept = all.get(place).filter(|kept| now.since(kept.named) < LIFE).ok_or(1_u32)?;
        kept.drafts.pop().ok_or((4 * kept.asked).min(DRAFTS_MAX))
    }

    /// Hold this while asking a master, so that concurrent calls share its answer.
    pub(crate) fn turn_to_ask(&self, place: &Placement) -> Arc<tokio::sync::Mutex<()>> {
        self.asking.lock_for(place.clone())
    }

    /// The servers that have delayed drafts, the slowest first.
    pub(crate) fn late_servers(&self, now: Moment) -> Vec<u64> {
        self.late.slowest_first(now)
    }

    /// Keeps the drafts that are left of a master's answer to a request for `asked` drafts.
    pub(crate) fn keep(&self, place: Placement, mut drafts: Vec<pb::Draft>, asked: u32, now: Moment) {
        drafts.truncate(DRAFTS_MAX as usize);
        drafts.reverse();
        let mut all = self.kept.lock();
        all.retain(|_, kept| now.since(kept.named) < LIFE);
        all.insert(place, KeptDrafts { drafts, named: now, asked });
    }

    pub(crate) fn note_replication(&self, directory: EntryId, replication: u32, asked: Moment) {
        let mut all = self.replications.lock();
        all.retain(|_, (_, known)| asked.since(*known) < LIFE);
        all.insert(directory, (replication, asked));
    }

    /// 0 if no master has told it within the life of a draft.
    pub(crate) fn replication_in(&self, directory: EntryId, now: Moment) -> u32 {
        let known = self.replications.lock().get(&directory).copied();
        known.filter(|(_, asked)| now.since(*asked) < LIFE).map_or(0, |(replication, _)| replication)
    }

    /// Keeps the next drafts away from a server that has delayed one.
    pub(crate) fn avoid_late(&self, server: ServerId, delay: Duration, now: Moment) {
        // Drop drafts only once: if the masters name the server again, they have no other.
        if self.late.record(server, delay, now) {
            tracing::debug!(%server, ?delay, "chunkserver is late with a draft: avoiding it");
            self.drop_those_on(server.raw());
        }
    }

    pub(crate) fn drop_those_on(&self, server: u64) {
        for kept in self.kept.lock().values_mut() {
            kept.drafts.retain(|draft| draft.servers.iter().all(|replica| replica.server != server));
        }
    }

    /// Drops all drafts, because a server that a master chose for one of them has failed.
    pub(crate) fn drop_all(&self) {
        self.kept.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn drafts_are_kept_for_their_directory_and_one_second() {
        let spare = SpareDrafts::default();
        let place = |base| Placement::Directory { base, path: "/a".to_owned() };
        let drafts = |count| (0..count).map(|handle| pb::Draft { handle, ..pb::Draft::default() }).collect();
        assert_eq!(spare.take(&place(1), at(0)), Err(1));
        spare.keep(place(1), drafts(0), 1, at(0));
        assert_eq!(spare.take(&place(1), at(1)), Err(4));
        spare.keep(place(1), drafts(3), 4, at(2));
        assert_eq!(spare.take(&place(2), at(3)), Err(1), "another directory");
        spare.keep(place(2), drafts(1000), DRAFTS_MAX, at(5));
        assert_eq!(spare.take(&place(1), at(6)).unwrap().handle, 0);
        assert!((0..DRAFTS_MAX).all(|_| spare.take(&place(2), at(6)).is_ok()));
        assert_eq!(spare.take(&place(2), at(6)), Err(DRAFTS_MAX), "the number of drafts is limited");
        assert_eq!(spare.take(&place(1), at(1002)), Err(1), "too old");
        (0..1000).for_each(|base| spare.keep(place(base), drafts(1), 2, at(1010)));
        assert!(spare.kept.lock().len() <= PLACES_MAX);
    }
}
