//! The spans of one trace, and where its time went.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gfs_client::fs::{Place, TrailId, TrailNote};
use gfs_proto::trail::{SENDING, SLOW};

pub(super) const SLOW_US: u64 = SLOW.subsec_micros() as u64;
/// A caller gives up no sooner than this.
const UNANSWERED_US: u64 = 250_000;

/// The error in the span of a call whose caller did not wait for the answer.
pub(super) const CALLER_LEFT: &str = "the caller left";

/// Time that went to one place, with the names of its processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Share {
    pub(super) place: Place,
    pub(super) at: String,
    /// Empty unless the place is a link or a silent peer.
    pub(super) peer: String,
    pub(super) time_us: u64,
}

/// The place that is to blame, and what the other spans of the operation say about it.
#[derive(Clone, Debug)]
pub(super) struct Cause {
    pub(super) share: Share,
    /// Of a link: the process that is at an end of all slow links, if there are several.
    pub(super) common_end: Option<String>,
    /// Of a commit, or of pauses after one: whether a master's wait for the others ended without a majority.
    pub(super) lacks_majority: bool,
}

pub(super) fn shares_of(span: &TrailNote) -> Vec<Share> {
    let shares = span.spent.iter().map(|spent| Share {
        place: spent.place(),
        at: if spent.at.is_empty() { span.by.clone() } else { spent.at.clone() },
        peer: spent.peer.clone(),
        time_us: spent.time_us,
    });
    shares.collect()
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) trace_id: TrailId,
    /// The client's span of the whole operation. If it has told none: the worst span of a server.
    pub(super) main: TrailNote,
    /// All spans, in the order of their beginnings.
    pub(super) spans: Vec<TrailNote>,
}

impl Operation {
    /// Sorts spans by their traces. The slowest operation comes first.
    pub(super) fn all_of(spans: Vec<TrailNote>) -> Vec<Self> {
        let mut traces: BTreeMap<u64, Vec<TrailNote>> = BTreeMap::new();
        spans.into_iter().for_each(|span| traces.entry(span.trail).or_default().push(span));
        let operation = |(trace_id, spans): (u64, Vec<TrailNote>)| {
            let main =
                spans.iter().max_by_key(|span| (span.is_operation, span.is_fault, span.took_us))?.clone();
            Some(Self { trace_id: TrailId::from_raw(trace_id)?, main, spans })
        };
        let mut all: Vec<Self> = traces.into_iter().filter_map(operation).collect();
        all.sort_by_key(|operation| Reverse(operation.main.slowness_us()));
        all
    }

    /// Where the time went, the longest first.
    pub(super) fn shares(&self) -> Vec<Share> {
        let mut shares = shares_of(&self.main);
        for span in self.spans.iter().filter(|span| !span.is_operation && **span != self.main) {
            // A chunkserver reads a file while it sends it, so its client took that wait for the link's. And a server
            // whose caller gave up could not say where the time went.
            let mistaken = match &*span.call {
                SENDING => Place::Link,
                _ if span.took_us >= UNANSWERED_US => Place::Silence,
                _ => continue,
            };
            for found in
                shares_of(span).into_iter().filter(|it| mistaken != Place::Link || it.place == Place::Disk)
            {
                let wrong = shares.iter_mut().find(|share| share.place == mistaken && share.peer == span.by);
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
        // A server takes data only as fast as it can forward it, which its client took for their own link.
        let onward: Vec<Share> = shares.iter().filter(|share| share.place == Place::Link).cloned().collect();
        for first in shares.iter_mut().filter(|share| share.place == Place::Link && share.at == self.main.by)
        {
            let next = onward.iter().filter(|next| next.at == first.peer).map(|next| next.time_us);
            first.time_us = first.time_us.saturating_sub(next.max().unwrap_or(0));
        }
        shares.retain(|share| share.time_us > 0);
        shares.sort_by_key(|share| Reverse(share.time_us));
        shares
    }

    /// The place that is to blame. A slow disk holds up the calls behind it, which then wait in queues and sockets for about
    /// as long. So a disk wins if it is close.
    pub(super) fn cause(&self) -> Option<Cause> {
        let shares = self.shares();
        let longest = shares.first()?;
        let is_close =
            |share: &&Share| share.place == Place::Disk && share.time_us >= longest.time_us / 4 * 3;
        let share = shares.iter().find(is_close).unwrap_or(longest).clone();
        let has_given_up = |span: &TrailNote| {
            let is_commit = |first: &Share| first.place == Place::Commit;
            (span.is_fault || span.error == CALLER_LEFT) && shares_of(span).first().is_some_and(is_commit)
        };
        let lacks_majority =
            matches!(share.place, Place::Commit | Place::Retries) && self.spans.iter().any(has_given_up);
        let common_end = (share.place == Place::Link).then(|| self.common_end(&share)).flatten();
        Some(Cause { share, common_end, lacks_majority })
    }

    /// The end of the slowest link that the other slow links have, too.
    fn common_end(&self, slowest: &Share) -> Option<String> {
        let all: Vec<Share> =
            self.spans.iter().flat_map(shares_of).filter(|it| it.place == Place::Link).collect();
        let is_held_up = |link: &Share| {
            let is_onward = |next: &Share| next.at == link.peer && next.time_us >= SLOW_US;
            link.at == self.main.by && all.iter().any(is_onward)
        };
        // If there is none, a second look leaves out the links that were only a little slow.
        [SLOW_US, SLOW_US.max(slowest.time_us / 4)].into_iter().find_map(|least_us| {
            let slow = || all.iter().filter(|link| link.time_us >= least_us && !is_held_up(link));
            let is_common = |end: &String| slow().all(|link| link.at == *end || link.peer == *end);
            match (is_common(&slowest.at), is_common(&slowest.peer)) {
                (true, false) => Some(slowest.at.clone()),
                (false, true) => Some(slowest.peer.clone()),
                (true, true) | (false, false) => None,
            }
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use gfs_client::fs::TimeSpent;

    use super::*;

    /// A span of trace 7. Each of `spent` is a place, its process, its peer and milliseconds.
    pub(crate) fn span(by: &str, call: &str, spent: &[(Place, &str, &str, u64)]) -> TrailNote {
        let mut span = TrailNote::default();
        (span.trail, span.by, span.call, span.is_operation) = (7, by.into(), call.into(), by.contains(' '));
        for (place, at, peer, ms) in spent {
            let mut it = TimeSpent::default();
            (it.place, it.at, it.peer, it.time_us) =
                ((*place).into(), (*at).into(), (*peer).into(), ms * 1000);
            span.took_us += it.time_us;
            span.spent.push(it);
        }
        span
    }

    fn cause(spans: Vec<TrailNote>) -> (Place, String) {
        let cause = Operation::all_of(spans)[0].cause().unwrap().share;
        (cause.place, cause.at)
    }

    #[test]
    fn disk_that_a_sent_file_waits_for_is_not_the_link() {
        let get = span("client a", "gfs get", &[(Place::Link, "", "s2", 900)]);
        assert_eq!(cause(vec![get.clone()]), (Place::Link, "client a".into()));
        let send = |server| span(server, SENDING, &[(Place::Disk, "", "", 400)]);
        assert_eq!(cause(vec![get.clone(), send("s2"), send("s2")]), (Place::Disk, "s2".into()));
        assert_eq!(cause(vec![get, send("s1"), send("s1")]).0, Place::Link);
    }

    #[test]
    fn server_that_answered_too_late_explains_the_silence() {
        let list = span("mount a/1", "readdir", &[(Place::Silence, "", "m1", 2000)]);
        let browse = |ms| span("m1", "Files/Browse", &[(Place::Disk, "", "", ms)]);
        assert_eq!(cause(vec![list.clone(), browse(3300)]), (Place::Disk, "m1".into()));
        assert_eq!(cause(vec![list, browse(20)]).0, Place::Silence);
    }

    #[test]
    fn commit_that_was_given_up_lacks_a_majority() {
        let lacks_majority = |place, error: &str| {
            let mut make = span("m1", "Files/Make", &[(Place::Commit, "", "", 2000)]);
            make.error = error.to_owned();
            let mkdir = span("client a", "gfs mkdir", &[(place, "m1", "", 5000)]);
            Operation::all_of(vec![mkdir, make])[0].cause().unwrap().lacks_majority
        };
        assert!(lacks_majority(Place::Commit, CALLER_LEFT) && lacks_majority(Place::Retries, CALLER_LEFT));
        assert!(!lacks_majority(Place::Commit, "") && !lacks_majority(Place::Commit, "exists"));
    }

    #[test]
    fn first_hop_is_not_blamed_for_the_second() {
        let put =
            span("client a", "gfs put", &[(Place::Link, "", "s1", 1100), (Place::Link, "s1", "s2", 1000)]);
        let operation = Operation::all_of(vec![put]).remove(0);
        let times: Vec<_> = operation.shares().into_iter().map(|it| (it.peer, it.time_us / 1000)).collect();
        assert_eq!(times, [("s2".to_owned(), 1000), ("s1".to_owned(), 100)]);
        assert_eq!(operation.cause().unwrap().common_end, None);
    }

    #[test]
    fn server_on_all_slow_links_is_named() {
        let put =
            span("client a", "gfs put", &[(Place::Link, "", "s1", 900), (Place::Link, "s1", "s2", 1000)]);
        let common_end = |by, peer| {
            let other = span(by, "Write", &[(Place::Link, "", peer, 400)]);
            Operation::all_of(vec![put.clone(), other])[0].cause().unwrap().common_end
        };
        assert_eq!(common_end("m1", "s2").as_deref(), Some("s2"));
        assert_eq!(common_end("s1", "s3").as_deref(), Some("s1"));
        assert_eq!([common_end("s1", "s2"), common_end("m1", "s3")], [None, None]);
    }

    #[test]
    fn disk_wins_only_if_it_is_close() {
        let put = |ms| {
            vec![span("client a", "gfs put", &[(Place::Queue, "s1", "", 1000), (Place::Disk, "s2", "", ms)])]
        };
        assert_eq!([cause(put(800)).0, cause(put(500)).0], [Place::Disk, Place::Queue]);
    }
}
