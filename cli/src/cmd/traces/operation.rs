//! The spans of one trace, and where its time went.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use gfs_client::fs::{Place, TraceId, TrailNote};
use gfs_proto::trace::{SENDING, SLOW};

pub(super) const SLOW_US: u64 = SLOW.subsec_micros() as u64;
/// A caller gives up no sooner than this.
const UNANSWERED_US: u64 = 250_000;
/// A shorter wait for a server is not put down to its hanging disk.
const HANG_US: u64 = 1_000_000;
/// The time of a call is followed through at most this many servers.
const HOPS_MAX: usize = 4;
/// Calls for which a master waits for chunkservers, without timing it if another call has begun the grant.
const GRANTING_CALLS: [&str; 2] = ["Master/AddChunk", "Master/FindLease"];

/// The error in the span of a call whose caller did not wait for the answer.
pub(super) const CALLER_LEFT: &str = "the caller gave up";

/// Time that went to one place, with the names of its processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Share {
    pub(super) place: Place,
    pub(super) at: String,
    /// Empty unless the place is a link or a silent peer.
    pub(super) peer: String,
    pub(super) time_us: u64,
}

/// A disk that hangs now, as its chunkserver reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HangingDisk {
    pub(super) server: String,
    pub(super) directory: String,
}

/// The place that is to blame, and what the other spans of the operation say about it.
#[derive(Clone, Debug)]
pub(super) struct Cause {
    pub(super) share: Share,
    /// Of a link: the process that is at an end of all slow links, if there are several.
    pub(super) common_end: Option<String>,
    /// Of a commit, or of pauses after one: whether a master's wait for the others ended without a majority.
    pub(super) lacks_majority: bool,
    /// Of a disk: the directory of this server that hangs now.
    pub(super) hanging_directory: Option<String>,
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

/// Adds time to a share, which may be new.
fn add_share(shares: &mut Vec<Share>, new: Share) {
    match shares.iter_mut().find(|it| (it.place, &it.at, &it.peer) == (new.place, &new.at, &new.peer)) {
        Some(known) => known.time_us = known.time_us.saturating_add(new.time_us),
        None => shares.push(new),
    }
}

/// Whether the caller of this span could not know where the time went, and has put it into `share`.
fn is_guess_about(share: &Share, span: &TrailNote) -> bool {
    let is_data_frame = !span.call.contains('/');
    match share.place {
        // A chunkserver reads a file while it sends it, so its client took that wait for the link's.
        Place::Link => span.call == SENDING && share.peer == span.by,
        // A server whose caller gave up could not say where the time went.
        Place::Silence => span.call != SENDING && span.took_us >= UNANSWERED_US && share.peer == span.by,
        // Neither can a frame with an error.
        Place::Work => is_data_frame && !["", CALLER_LEFT].contains(&&*span.error) && share.at == span.by,
        Place::Disk | Place::Queue | Place::Commit | Place::Retries | Place::ShortCalls => false,
    }
}

/// Moves time from a caller's guess to where the span says that it went. False if `shares` has no such guess.
fn correct_guess(shares: &mut Vec<Share>, span: &TrailNote) -> bool {
    let guesses = shares.iter().enumerate().filter(|(_, share)| is_guess_about(share, span));
    let Some((at, _)) = guesses.max_by_key(|(_, share)| share.time_us) else { return false };
    let is_link = shares[at].place == Place::Link;
    for found in shares_of(span).into_iter().filter(|it| !is_link || it.place == Place::Disk) {
        let time_us = found.time_us.min(shares[at].time_us);
        shares[at].time_us -= time_us;
        add_share(shares, Share { time_us, ..found });
    }
    true
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) trace_id: TraceId,
    /// The client's span of the whole operation. If it has told none: the worst span of a server.
    pub(super) main: TrailNote,
    /// All spans, in the order of their beginnings.
    pub(super) spans: Vec<TrailNote>,
    hanging: Arc<[HangingDisk]>,
}

impl Operation {
    /// Sorts spans by their traces. The slowest operation comes first.
    pub(super) fn all_of(spans: Vec<TrailNote>, hanging: &[HangingDisk]) -> Vec<Self> {
        let hanging: Arc<[HangingDisk]> = hanging.into();
        let mut traces: BTreeMap<u64, Vec<TrailNote>> = BTreeMap::new();
        spans.into_iter().for_each(|span| traces.entry(span.trail).or_default().push(span));
        let operation = |(trace_id, spans): (u64, Vec<TrailNote>)| {
            let main =
                spans.iter().max_by_key(|span| (span.is_operation, span.is_fault, span.took_us))?.clone();
            Some(Self { trace_id: TraceId::from_raw(trace_id)?, main, spans, hanging: hanging.clone() })
        };
        let mut all: Vec<Self> = traces.into_iter().filter_map(operation).collect();
        all.sort_by_key(|operation| Reverse(operation.main.slowness_us()));
        all
    }

    /// Where the time went, the longest first.
    pub(super) fn shares(&self) -> Vec<Share> {
        let mut shares = shares_of(&self.main);
        let mut unused: Vec<_> =
            self.spans.iter().filter(|span| !span.is_operation && **span != self.main).collect();
        // A correction can bring a guess about the next server.
        for _ in 0..HOPS_MAX {
            unused.retain(|span| !correct_guess(&mut shares, span));
        }
        // A server takes data only as fast as it can forward it, which its client took for their own link.
        let onward: Vec<Share> = shares.iter().filter(|share| share.place == Place::Link).cloned().collect();
        for first in shares.iter_mut().filter(|share| share.place == Place::Link && share.at == self.main.by)
        {
            let next = onward.iter().filter(|next| next.at == first.peer).map(|next| next.time_us);
            first.time_us = first.time_us.saturating_sub(next.max().unwrap_or(0));
        }
        for share in std::mem::take(&mut shares) {
            let share = match self.hanging_disk_behind(&share) {
                Some(disk) => {
                    Share { place: Place::Disk, at: disk.server.clone(), peer: String::new(), ..share }
                }
                None => share,
            };
            add_share(&mut shares, share);
        }
        shares.retain(|share| share.time_us > 0);
        shares.sort_by_key(|share| Reverse(share.time_us));
        shares
    }

    /// The disk that explains a long wait. Calls that still wait for it have left no span.
    fn hanging_disk_behind(&self, share: &Share) -> Option<&HangingDisk> {
        let is_grant = |span: &TrailNote| {
            span.by == share.at && span.took_us >= HANG_US && GRANTING_CALLS.contains(&&*span.call)
        };
        let server = match share.place {
            _ if share.time_us < HANG_US => return None,
            Place::Work if self.spans.iter().any(is_grant) => return self.hanging.first(),
            Place::Disk | Place::Work | Place::Queue => &share.at,
            Place::Link | Place::Silence => &share.peer,
            Place::Commit | Place::Retries | Place::ShortCalls => return None,
        };
        self.hanging.iter().find(|disk| disk.server == *server)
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
        let hanging_directory = self.hanging_disk_behind(&share).map(|disk| disk.directory.clone());
        Some(Cause { share, common_end, lacks_majority, hanging_directory })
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
        let cause = Operation::all_of(spans, &[])[0].cause().unwrap().share;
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

    fn failed(mut span: TrailNote) -> TrailNote {
        (span.error, span.is_fault) = ("replica failed".to_owned(), true);
        span
    }

    #[test]
    fn time_of_failed_calls_is_followed_from_server_to_server() {
        let put = span("client a", "gfs put", &[(Place::Work, "s2", "", 12_000)]);
        let first = failed(span("s2", "Draft", &[(Place::Work, "s1", "", 11_990)]));
        let second = failed(span("s1", "Draft", &[(Place::Disk, "", "", 11_980)]));
        assert_eq!(cause(vec![put.clone(), first.clone()]), (Place::Work, "s1".into()));
        assert_eq!(cause(vec![put.clone(), second, first]), (Place::Disk, "s1".into()));
        // A call that succeeds has told its caller already.
        assert_eq!(cause(vec![put, span("s2", "Draft", &[(Place::Disk, "", "", 9000)])]).0, Place::Work);
    }

    #[test]
    fn long_wait_for_a_server_is_put_down_to_its_hanging_disk() {
        let hanging = [HangingDisk { server: "s1".into(), directory: "/d".into() }];
        let named = |spent, call| {
            let spans =
                vec![span("client a", "gfs put", &[spent]), span("m1", call, &[(Place::Work, "", "", 2000)])];
            let cause = Operation::all_of(spans, &hanging)[0].cause().unwrap();
            cause.hanging_directory.map(|directory| (cause.share.place, cause.share.at, directory))
        };
        for spent in
            [(Place::Work, "s1", "", 5000), (Place::Silence, "s3", "s1", 5000), (Place::Work, "m1", "", 2000)]
        {
            assert_eq!(named(spent, "Master/AddChunk"), Some((Place::Disk, "s1".into(), "/d".into())));
        }
        for spent in
            [(Place::Work, "s1", "", 300), (Place::Disk, "s2", "", 5000), (Place::Work, "m1", "", 2000)]
        {
            assert_eq!(named(spent, "Files/Find"), None);
        }
    }

    #[test]
    fn commit_that_was_given_up_lacks_a_majority() {
        let lacks_majority = |place, error: &str| {
            let mut make = span("m1", "Files/Make", &[(Place::Commit, "", "", 2000)]);
            make.error = error.to_owned();
            let mkdir = span("client a", "gfs mkdir", &[(place, "m1", "", 5000)]);
            Operation::all_of(vec![mkdir, make], &[])[0].cause().unwrap().lacks_majority
        };
        assert!(lacks_majority(Place::Commit, CALLER_LEFT) && lacks_majority(Place::Retries, CALLER_LEFT));
        assert!(!lacks_majority(Place::Commit, "") && !lacks_majority(Place::Commit, "exists"));
    }

    #[test]
    fn first_hop_is_not_blamed_for_the_second() {
        let put =
            span("client a", "gfs put", &[(Place::Link, "", "s1", 1100), (Place::Link, "s1", "s2", 1000)]);
        let operation = Operation::all_of(vec![put], &[]).remove(0);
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
            Operation::all_of(vec![put.clone(), other], &[])[0].cause().unwrap().common_end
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
