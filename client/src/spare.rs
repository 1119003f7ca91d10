//! A stock of drafts (a handle and servers each) that a master has chosen in advance. A client that stores many small
//! files in one directory requests several at once.

use std::time::Duration;

use gfs_proto::pb;
use gfs_proto::time::Moment;
use parking_lot::Mutex;

/// How long a spare draft may be used after a master has chosen its servers. Short, because they may fail
/// meanwhile.
const LIFE: Duration = Duration::from_secs(1);
/// Maximum number of drafts to ask for at once.
const ASKED_MAX: u32 = 16;
/// Maximum number of drafts to keep.
const KEPT_MAX: usize = 64;

/// What decides a draft's number of servers. Files can share spare drafts only if this value is equal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Placement {
    /// The number of replicas that the file wants.
    Replicas(u32),
    /// The settings of the file's directory.
    Directory { base: u64, path: String },
}

/// The unused drafts for new files in one directory.
#[derive(Debug, Default)]
pub(crate) struct SpareDrafts(Mutex<KeptDrafts>);

#[derive(Debug, Default)]
struct KeptDrafts {
    place: Option<Placement>,
    drafts: Vec<pb::Draft>,
    /// When a master last sent drafts for this directory.
    named: Option<Moment>,
    /// How many drafts were last asked for.
    asked: u32,
}

impl SpareDrafts {
    /// Takes a spare draft. If there is none, `Err` holds the number of drafts to request from a master. That
    /// number doubles while files follow each other quickly.
    pub(crate) fn take(&self, place: &Placement, now: Moment) -> Result<pb::Draft, u32> {
        let mut state = self.0.lock();
        let is_recent = state.named.is_some_and(|named| now.since(named) < LIFE);
        if !is_recent || state.place.as_ref() != Some(place) {
            *state = KeptDrafts {
                place: Some(place.clone()),
                named: Some(now),
                asked: 1,
                ..KeptDrafts::default()
            };
            return Err(1);
        }
        state.drafts.pop().ok_or_else(|| {
            state.asked = (2 * state.asked).min(ASKED_MAX);
            state.asked
        })
    }

    /// Keeps drafts that a master has just sent.
    pub(crate) fn add_drafts(&self, place: &Placement, drafts: impl Iterator<Item = pb::Draft>, now: Moment) {
        let mut state = self.0.lock();
        if state.place.as_ref() == Some(place) {
            let room = KEPT_MAX.saturating_sub(state.drafts.len());
            state.drafts.extend(drafts.take(room));
            state.named = Some(now);
        }
    }

    /// Drops all drafts, because a server that a master chose for one of them has failed.
    pub(crate) fn drop_all(&self) {
        *self.0.lock() = KeptDrafts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn drafts_are_kept_for_one_directory_and_one_second() {
        let (spare, place) =
            (SpareDrafts::default(), Placement::Directory { base: 1, path: "/a".to_owned() });
        let drafts = |count| (0..count).map(|handle| pb::Draft { handle, ..pb::Draft::default() });
        assert_eq!(spare.take(&place, at(0)), Err(1));
        assert_eq!(spare.take(&place, at(1)), Err(2));
        spare.add_drafts(&place, drafts(1), at(2));
        assert_eq!(spare.take(&place, at(3)).unwrap().handle, 0);
        assert_eq!(spare.take(&place, at(4)), Err(4));
        spare.add_drafts(&place, drafts(1000), at(5));
        assert!((0..KEPT_MAX).all(|_| spare.take(&place, at(6)).is_ok()));
        assert!(spare.take(&place, at(6)).is_err(), "the number of drafts is limited");
        spare.add_drafts(&place, drafts(3), at(7));
        assert_eq!(spare.take(&place, at(1008)), Err(1), "too old");
        spare.add_drafts(&place, drafts(3), at(1010));
        assert_eq!(
            spare.take(&Placement::Directory { base: 1, path: "/b".to_owned() }, at(1011)),
            Err(1),
            "another directory"
        );
    }
}
