//! Decides which replicas a server may serve, and computes when an excluded server has certainly stopped serving.
//! The wait until that moment is called a fence (protocol.md, Fence).

use std::time::Duration;

use gfs_proto::id::{ChunkVersion, ServerId, Term};
use gfs_proto::time::{Moment, VALIDITY};
use gfs_state::Chunk;
use tokio_util::sync::CancellationToken;

use super::Server;

/// How long a server may still serve reads after the leader's last heartbeat answer, by the leader's clock.
// Guard slow_clock: this is a tenth longer than [`VALIDITY`], in case the server's clock runs slower than
// ours.
pub(crate) const FENCE: Duration = VALIDITY.saturating_add(Duration::from_millis(300));
const _: () = assert!(10 * FENCE.as_millis() >= 11 * VALIDITY.as_millis());

/// A reign: one Raft term in which this master is the leader.
#[derive(Clone, Debug)]
pub(crate) struct Reign {
    pub(crate) term: Term,
    /// When the term began, or a little later; never earlier.
    pub(crate) started: Moment,
    /// Cancelled when the term is over.
    pub(crate) over: CancellationToken,
}

/// Whether a heartbeat answer allows `server` to serve its piece of the chunk, which is at `version`. The piece must be
/// of the confirmed form.
pub(super) fn may_serve(chunk: &Chunk, server: ServerId, version: ChunkVersion) -> bool {
    // Guard server_fence_only: a heartbeat answer allows serving replica by replica, not for a whole server. A replica
    // needs the confirmed version, and its server must be a confirmed member.
    chunk.confirmed != ChunkVersion::NONE
        && chunk.members.contains(&server)
        && version >= chunk.confirmed
        // Guard validate_ignores_pending: a server that the pending grant leaves out must stop serving, so it
        // is not validated.
        && chunk.pending.as_ref().is_none_or(|pending| pending.members.contains(&server))
}

/// When a server that the pending grant excludes has certainly stopped serving the chunk. `prepared` is when
/// this master began to deny the chunk to the server.
pub(crate) fn fence_end(server: Option<&Server>, reign: &Reign, prepared: Moment) -> Moment {
    // Guard left_ends_all_answers: a server that has announced its stop (`has_left`) serves no more reads in its
    // current epoch. So the fence counts from our last heartbeat answer before that epoch began.
    let last =
        server.and_then(|server| if server.has_left { server.answered_before } else { server.answered });
    // Guard no_term_wait / no_term_start: earlier leaders may have answered the server until our own term
    // began.
    let answered = match last {
        Some((term, at)) if term == reign.term => at,
        Some(_) | None => reign.started,
    };
    // Guard fence_before_prepare: the fence counts from the last heartbeat answer before the grant was prepared,
    // because later answers forbid the server to serve the chunk.
    answered.min(prepared).max(reign.started).plus(FENCE)
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::{ChunkHandle, EntryId, Epoch};

    use super::*;
    use crate::cluster::Registration;
    use gfs_state::PendingGrant;

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }
    fn ids(raw: &[u64]) -> Vec<ServerId> {
        raw.iter().copied().map(ServerId::from_raw).collect()
    }

    /// End of a server's fence in ms, for a leader whose term 7 began at 10 s. `answered` is the term and the
    /// time in ms of the last heartbeat answer to the server.
    fn check(answered: Option<(u64, u64)>, prepared: u64) -> u64 {
        let registration =
            Registration { address: String::new(), rack: String::new(), epoch: Epoch::from_raw(1) };
        let mut server = Server::new(registration, at(0));
        server.answered = answered.map(|(term, ms)| (Term::from_raw(term), at(ms)));
        let reign = Reign { term: Term::from_raw(7), started: at(10_000), over: CancellationToken::new() };
        let end = fence_end(Some(&server), &reign, at(prepared));
        u64::try_from(end.since(at(0)).as_millis()).unwrap()
    }

    #[test]
    fn fence_counts_from_the_last_validating_answer() {
        assert_eq!(check(Some((7, 20_000)), 20_100), 23_300, "answered before the prepare");
        assert_eq!(check(Some((7, 20_500)), 20_100), 23_400, "later answers deny the chunk");
        assert_eq!(check(Some((7, 12_000)), 50_000), 15_300, "silent for long: its fence has run out");
    }

    #[test]
    fn fence_covers_a_clock_that_is_a_tenth_slower() {
        // Guard slow_clock: the server serves reads for three seconds by its own clock, which runs a tenth
        // slower.
        let (answered, its_three_seconds) = (20_000, VALIDITY * 11 / 10);
        let out = answered + u64::try_from(its_three_seconds.as_millis()).unwrap();
        assert!(check(Some((7, answered)), 20_100) >= out);
        assert!(check(Some((7, answered)), answered) >= out);
    }

    #[test]
    fn fence_does_not_wait_for_a_server_that_has_left() {
        let registration = |epoch| {
            let (address, rack) = (String::new(), String::new());
            Registration { address, rack, epoch: Epoch::from_raw(epoch) }
        };
        let mut server = Server::new(registration(1), at(0));
        let reign = Reign { term: Term::from_raw(7), started: at(10_000), over: CancellationToken::new() };
        let end = |server: &Server| fence_end(Some(server), &reign, at(20_100));
        server.answered = Some((Term::from_raw(7), at(20_000)));
        assert_eq!(end(&server), at(23_300));
        server.has_left = true;
        assert_eq!(end(&server), at(13_300), "only earlier leaders may have validated an earlier epoch");
        assert!(!server.is_alive(at(1)), "a server that has left gets no new replicas");
        server.register(registration(2), at(20_050));
        assert_eq!(end(&server), at(23_300), "left_in_earlier_epoch: the server serves reads again");
        server.has_left = true;
        assert_eq!(end(&server), at(13_300), "both epochs have ended");
        server.register(registration(3), at(20_060));
        server.register(registration(4), at(20_070));
        server.has_left = true;
        assert_eq!(end(&server), at(23_300), "left_ends_all_answers: answers to epoch 3 still count");
    }

    #[test]
    fn fence_counts_from_the_start_of_a_new_leaders_term() {
        // Guards no_term_wait and no_term_start: the leader doesn't know when earlier leaders answered the
        // server.
        assert_eq!(check(None, 10_100), 13_300);
        assert_eq!(check(Some((5, 2_000)), 10_100), 13_300);
        assert_eq!(check(Some((7, 10_050)), 9_000), 13_300, "prepared by an earlier leader");
    }

    #[test]
    fn members_that_a_grant_leaves_out_are_not_validated() {
        let mut chunk = Chunk {
            handle: ChunkHandle::from_raw(1),
            file: EntryId::from_raw(2),
            goal: 3,
            references: 1,
            history: Default::default(),
            version: ChunkVersion::from_raw(5),
            confirmed: ChunkVersion::from_raw(5),
            members: ids(&[1, 2, 3]),
            pending: None,
            lease: None,
        };
        let validated = |chunk: &Chunk, server: u64, version: u64| {
            may_serve(chunk, ServerId::from_raw(server), ChunkVersion::from_raw(version))
        };
        assert!(validated(&chunk, 1, 5) && validated(&chunk, 1, 6));
        assert!(!validated(&chunk, 1, 4), "stale");
        assert!(!validated(&chunk, 4, 9), "current_by_version: a joiner of an unconfirmed grant");
        chunk.version = ChunkVersion::from_raw(6);
        chunk.pending = Some(PendingGrant {
            version: ChunkVersion::from_raw(6),
            members: ids(&[1, 2, 4]),
            base: ids(&[1, 2]),
            primary: ServerId::from_raw(1),
            writer: true,
            fresh: false,
        });
        assert!(
            validated(&chunk, 1, 5) && !validated(&chunk, 3, 5),
            "validate_ignores_pending: the grant leaves out server 3"
        );
        assert!(!validated(&chunk, 4, 6), "not confirmed yet");
        chunk.confirmed = ChunkVersion::NONE;
        assert!(!validated(&chunk, 1, 5), "never confirmed");
    }
}
