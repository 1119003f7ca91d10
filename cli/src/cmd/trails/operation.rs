//! The notes of one trail, and where its time went.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gfs_client::fs::{Place, TrailId, TrailNote};
use gfs_proto::trail::SENDING;

/// A caller gives up no sooner than this.
const UNANSWERED_US: u64 = 250_000;

/// Time that went to one place, with the names of its processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Share {
    pub(super) place: Place,
    pub(super) at: String,
    /// Empty unless the place is a link or a silent peer.
    pub(super) peer: String,
    pub(super) time_us: u64,
}

pub(super) fn shares_of(note: &TrailNote) -> Vec<Share> {
    let shares = note.spent.iter().map(|spent| Share {
        place: spent.place(),
        at: if spent.at.is_empty() { note.by.clone() } else { spent.at.clone() },
        peer: spent.peer.clone(),
        time_us: spent.time_us,
    });
    shares.collect()
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) trail: TrailId,
    /// The client's note about the whole operation. If it has told none: the worst note of a server.
    pub(super) main: TrailNote,
    /// All notes, in the order of their beginnings.
    pub(super) notes: Vec<TrailNote>,
}

impl Operation {
    /// Sorts notes by their trails. The slowest operation comes first.
    pub(super) fn all_of(notes: Vec<TrailNote>) -> Vec<Self> {
        let mut trails: BTreeMap<u64, Vec<TrailNote>> = BTreeMap::new();
        notes.into_iter().for_each(|note| trails.entry(note.trail).or_default().push(note));
        let operation = |(trail, notes): (u64, Vec<TrailNote>)| {
            let main =
                notes.iter().max_by_key(|note| (note.is_operation, note.is_fault, note.took_us))?.clone();
            Some(Self { trail: TrailId::from_raw(trail)?, main, notes })
        };
        let mut all: Vec<Self> = trails.into_iter().filter_map(operation).collect();
        all.sort_by_key(|operation| Reverse(operation.main.slowness_us()));
        all
    }

    /// Where the time went, the longest first.
    pub(super) fn shares(&self) -> Vec<Share> {
        let mut shares = shares_of(&self.main);
        for note in self.notes.iter().filter(|note| !note.is_operation && **note != self.main) {
            // A chunkserver reads a file while it sends it, so its client took that wait for the link's. And a server
            // whose caller gave up could not say where the time went.
            let mistaken = match &*note.call {
                SENDING => Place::Link,
                _ if note.took_us >= UNANSWERED_US => Place::Silence,
                _ => continue,
            };
            for found in
                shares_of(note).into_iter().filter(|it| mistaken != Place::Link || it.place == Place::Disk)
            {
                let wrong = shares.iter_mut().find(|share| share.place == mistaken && share.peer == note.by);
                let Some(wrong) = wrong else { break };
                let time_us = found.time_us.min(wrong.time_us);
                wrong.time_us -= time_us;
                match shares
                    .iter_mut()
                    .find(|it| (it.place, &it.at, &it.peer) == (found.place, &found.at, &found.peer))
                {
                    Some(known) => known.time_us = known.time_us.saturating_add(time_us),
                    None => shares.push(Share { time_us, ..found }),
                }
            }
        }
        shares.retain(|share| share.time_us > 0);
        shares.sort_by_key(|share| Reverse(share.time_us));
        shares
    }

    /// The place that is to blame. A slow disk holds up the calls behind it, which then wait in queues and sockets for about
    /// as long. So a disk wins if it is close.
    pub(super) fn cause(&self) -> Option<Share> {
        let shares = self.shares();
        let longest = shares.first()?;
        let is_close =
            |share: &&Share| share.place == Place::Disk && share.time_us >= longest.time_us / 4 * 3;
        Some(shares.iter().find(is_close).unwrap_or(longest).clone())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use gfs_client::fs::TimeSpent;

    use super::*;

    /// A note of trail 7. Each of `spent` is a place, its process, its peer and milliseconds.
    pub(crate) fn note(by: &str, call: &str, spent: &[(Place, &str, &str, u64)]) -> TrailNote {
        let mut note = TrailNote::default();
        (note.trail, note.by, note.call, note.is_operation) = (7, by.into(), call.into(), by.contains(' '));
        for (place, at, peer, ms) in spent {
            let mut it = TimeSpent::default();
            (it.place, it.at, it.peer, it.time_us) =
                ((*place).into(), (*at).into(), (*peer).into(), ms * 1000);
            note.took_us += it.time_us;
            note.spent.push(it);
        }
        note
    }

    fn cause(notes: Vec<TrailNote>) -> (Place, String) {
        let cause = Operation::all_of(notes)[0].cause().unwrap();
        (cause.place, cause.at)
    }

    #[test]
    fn disk_that_a_sent_file_waits_for_is_not_the_link() {
        let get = note("client a", "gfs get", &[(Place::Link, "", "s2", 900)]);
        assert_eq!(cause(vec![get.clone()]), (Place::Link, "client a".into()));
        let send = |server| note(server, SENDING, &[(Place::Disk, "", "", 400)]);
        assert_eq!(cause(vec![get.clone(), send("s2"), send("s2")]), (Place::Disk, "s2".into()));
        assert_eq!(cause(vec![get, send("s1"), send("s1")]).0, Place::Link);
    }

    #[test]
    fn server_that_answered_too_late_explains_the_silence() {
        let list = note("mount a/1", "readdir", &[(Place::Silence, "", "m1", 2000)]);
        let browse = |ms| note("m1", "Files/Browse", &[(Place::Disk, "", "", ms)]);
        assert_eq!(cause(vec![list.clone(), browse(3300)]), (Place::Disk, "m1".into()));
        assert_eq!(cause(vec![list, browse(20)]).0, Place::Silence);
    }

    #[test]
    fn disk_wins_only_if_it_is_close() {
        let put = |ms| {
            vec![note("client a", "gfs put", &[(Place::Queue, "s1", "", 1000), (Place::Disk, "s2", "", ms)])]
        };
        assert_eq!([cause(put(800)).0, cause(put(500)).0], [Place::Disk, Place::Queue]);
    }
}
