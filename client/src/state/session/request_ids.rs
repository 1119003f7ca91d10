//! Tracks which request ids of a session are in use.

use std::collections::BTreeSet;

use gfs_types::id::{ClientId, RequestId};
use gfs_types::limits::SESSION_REQUESTS_MAX;
use gfs_types::time::Moment;

use super::lock_holding::LockHolding;

/// This bit marks the request ids of data mutations. Only chunkservers store them, not the masters.
const DATA: u64 = 1 << 63;
/// How many later changes a session may send while an earlier one is unanswered. It leaves a margin to the
/// number of replies that the masters keep for a session.
pub(super) const LATER_MAX: u64 = SESSION_REQUESTS_MAX as u64 / 4 * 3;

/// The request ids of one session that are in use.
#[derive(Debug, Default)]
pub(super) struct RequestIds {
    /// The session's id; `None` before the first session and after a session has expired.
    pub(super) client: Option<ClientId>,
    /// Until this time on the client's clock, the session certainly exists. Some time later, chunkservers forget
    /// the ids of its mutations, and would treat a repeat as a new mutation (decision 0012).
    open_until: Moment,
    /// The previous session, and the time until which it certainly exists. Only set if that session was
    /// replaced because a request remained unanswered.
    former: Option<(ClientId, Moment)>,
    /// The same for the session of an ended process, whose mutation this client repeats.
    pub(super) inherited: Option<(ClientId, Moment)>,
    next: u64,
    outstanding: BTreeSet<u64>,
    /// Number of the last data mutation. A new session does not reset it.
    data_last: u64,
    /// Ids of this session's data mutations that the client may still repeat or ask about.
    data_outstanding: BTreeSet<u64>,
    pub(super) locks: LockHolding,
}

impl RequestIds {
    pub(super) fn open(&mut self, client: ClientId, open_until: Moment) {
        let former = self.client.map(|client| (client, self.open_until));
        let (data_last, inherited) = (self.data_last, self.inherited);
        *self = Self {
            client: Some(client),
            open_until,
            former,
            inherited,
            next: 1,
            data_last,
            ..Self::default()
        };
    }
    pub(super) fn extend_session(&mut self, client: ClientId, open_until: Moment) {
        if self.client == Some(client) {
            self.open_until = self.open_until.max(open_until);
        }
    }
    /// The current session, if it is certainly open.
    pub(super) fn session_if_surely_open(&self, now: Moment) -> Option<ClientId> {
        self.client.filter(|_| now < self.open_until)
    }
    /// Whether this session is certainly open. It may be the current one, the previous one or an inherited one.
    pub(super) fn is_surely_open(&self, client: ClientId, now: Moment) -> bool {
        let is_other = [self.former, self.inherited]
            .into_iter()
            .flatten()
            .any(|(other, until)| other == client && now < until);
        is_other || self.session_if_surely_open(now) == Some(client)
    }
    /// A new id for a data mutation, if the session is certainly open.
    pub(super) fn begin_data_request(&mut self, now: Moment) -> Option<RequestId> {
        let client = self.session_if_surely_open(now)?;
        self.data_last += 1;
        let sequence = DATA | self.data_last;
        self.data_outstanding.insert(sequence);
        Some(RequestId { client, sequence })
    }
    pub(super) fn end_data_request(&mut self, request: RequestId) {
        if self.client == Some(request.client) {
            self.data_outstanding.remove(&request.sequence);
        }
    }
    /// The lowest request number among this session's data mutations that the client may still repeat or ask
    /// about. Returns 0 if the request belongs to another session, whose other requests are not known here.
    pub(super) fn first_unacked_data(&self, request: RequestId) -> u64 {
        let first = self.data_outstanding.first().copied().unwrap_or(request.sequence);
        if self.client == Some(request.client) { first.min(request.sequence) } else { 0 }
    }
    /// A new id for a change at the masters. `None` if a new session is needed: there is none, or `LATER_MAX`
    /// changes have followed one that is still unanswered.
    pub(super) fn begin_change(&mut self) -> Option<RequestId> {
        let client = self.client.filter(|_| self.next.saturating_sub(self.first_unacked()) < LATER_MAX)?;
        let sequence = self.next;
        self.next += 1;
        self.outstanding.insert(sequence);
        Some(RequestId { client, sequence })
    }
    pub(super) fn end_change(&mut self, request: RequestId) {
        if self.client == Some(request.client) {
            self.outstanding.remove(&request.sequence);
        }
    }
    /// Ends the session if none of its requests is in use.
    pub(super) fn close(&mut self) -> Option<ClientId> {
        if self.is_idle() { self.client.take() } else { None }
    }
    pub(super) fn is_idle(&self) -> bool {
        self.outstanding.is_empty() && self.data_outstanding.is_empty()
    }
    pub(super) fn next_change(&self) -> u64 {
        self.next
    }
    pub(super) fn expire(&mut self, client: ClientId) {
        if self.client == Some(client) {
            self.client = None;
        }
    }
    /// The lowest unanswered request number. If all requests are answered: the number of the next one.
    pub(super) fn first_unacked(&self) -> u64 {
        self.outstanding.first().copied().unwrap_or(self.next)
    }
    /// The lowest request number whose reply the masters must still keep when they receive this request.
    /// Returns 0 if the request belongs to another session, whose unanswered requests are not known here.
    pub(super) fn first_unacked_for(&self, request: RequestId) -> u64 {
        let first = self.first_unacked().min(request.sequence);
        if self.client == Some(request.client) { first } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn late_renewal_answers_do_not_shorten_the_session() {
        let (old, new) = (ClientId::from_raw(1), ClientId::from_raw(2));
        let mut window = RequestIds::default();
        assert_eq!(window.session_if_surely_open(at(0)), None);
        window.open(old, at(60));
        assert_eq!(
            (window.session_if_surely_open(at(59)), window.session_if_surely_open(at(60))),
            (Some(old), None)
        );
        window.extend_session(old, at(90));
        // Answers may arrive out of order.
        window.extend_session(old, at(80));
        assert_eq!(
            (window.session_if_surely_open(at(89)), window.session_if_surely_open(at(90))),
            (Some(old), None)
        );
        window.open(new, at(100));
        window.extend_session(old, at(500));
        assert_eq!(window.session_if_surely_open(at(100)), None, "a late answer is about another session");
    }

    #[test]
    fn first_unacked_is_the_lowest_unanswered_request() {
        let mut window = RequestIds::default();
        assert!(window.begin_change().is_none(), "there is no session yet");
        window.open(ClientId::from_raw(9), at(60));
        let requests: Vec<_> = (0..4).map(|_| window.begin_change().unwrap()).collect();
        assert_eq!(requests[3], RequestId { client: ClientId::from_raw(9), sequence: 4 });
        assert_eq!(window.first_unacked(), 1);
        window.end_change(requests[1]);
        assert_eq!(window.first_unacked(), 1);
        window.end_change(requests[0]);
        assert_eq!(window.first_unacked(), 3);
        window.end_change(requests[2]);
        window.end_change(requests[3]);
        assert_eq!(window.first_unacked(), 5);
    }

    #[test]
    fn ids_of_data_mutations_are_in_use_until_dropped() {
        let mut window = RequestIds::default();
        assert_eq!(window.begin_data_request(at(0)), None, "there is no session yet");
        window.open(ClientId::from_raw(9), at(60));
        let [first, second, third] = [(); 3].map(|()| window.begin_data_request(at(1)).unwrap());
        assert_eq!([first, second, third].map(|id| id.sequence), [1, 2, 3].map(|number| DATA | number));
        assert_eq!(window.first_unacked_data(third), first.sequence);
        window.end_data_request(second);
        assert_eq!(window.first_unacked_data(third), first.sequence);
        window.end_data_request(first);
        assert_eq!(window.first_unacked_data(third), third.sequence);
        // A repeated old request must not release its own id or later ones.
        assert_eq!(window.first_unacked_data(second), second.sequence);
        window.open(ClientId::from_raw(10), at(90));
        assert_eq!(window.first_unacked_data(third), 0, "the request belongs to the old session");
        let fourth = window.begin_data_request(at(61)).unwrap();
        window.end_data_request(RequestId { client: ClientId::from_raw(9), ..fourth });
        assert_eq!((fourth.sequence, window.first_unacked_data(fourth)), (DATA | 4, DATA | 4));
        assert_eq!(window.begin_data_request(at(90)), None, "the session may have expired");
    }

    #[test]
    fn session_in_use_is_not_closed() {
        let mut window = RequestIds::default();
        assert_eq!(window.close(), None);
        let client = ClientId::from_raw(9);
        window.open(client, at(60));
        let (change, data) = (window.begin_change().unwrap(), window.begin_data_request(at(0)).unwrap());
        assert_eq!(window.close(), None);
        window.end_change(change);
        assert_eq!(window.close(), None);
        window.end_data_request(data);
        assert_eq!((window.close(), window.close()), (Some(client), None));
        assert_eq!(
            (window.begin_change(), window.begin_data_request(at(0))),
            (None, None),
            "a new session must be opened"
        );
    }

    #[test]
    fn old_session_stays_open_for_an_unanswered_request() {
        let (old, new) = (ClientId::from_raw(1), ClientId::from_raw(2));
        let mut window = RequestIds::default();
        window.open(old, at(60));
        let stuck = window.begin_change().unwrap();
        for _ in 1..LATER_MAX {
            let later = window.begin_change().unwrap();
            window.end_change(later);
        }
        assert_eq!(window.begin_change(), None);
        window.open(new, at(90));
        assert_eq!(window.begin_change().map(|request| request.client), Some(new));
        assert!(window.is_surely_open(old, at(59)) && !window.is_surely_open(old, at(60)));
        assert!(window.is_surely_open(new, at(60)));
        window.end_change(stuck);
        assert_eq!(window.first_unacked(), 1, "the request belongs to the other session");
    }

    #[test]
    fn old_requests_do_not_affect_a_new_session() {
        let mut window = RequestIds::default();
        window.open(ClientId::from_raw(1), at(60));
        let old = window.begin_change().unwrap();
        window.expire(ClientId::from_raw(1));
        assert!(window.begin_change().is_none());
        window.open(ClientId::from_raw(2), at(60));
        let new = window.begin_change().unwrap();
        window.end_change(old);
        assert_eq!((old.sequence, new.sequence, window.first_unacked()), (1, 1, 1));
        window.expire(ClientId::from_raw(1));
        assert!(window.begin_change().is_some());
    }

    #[test]
    fn replies_are_kept_for_requests_of_an_old_session() {
        let mut window = RequestIds::default();
        window.open(ClientId::from_raw(1), at(60));
        let [first, _, third] = [(); 3].map(|()| window.begin_change().unwrap());
        assert_eq!((window.first_unacked_for(first), window.first_unacked_for(third)), (1, 1));
        window.open(ClientId::from_raw(2), at(90));
        let new: Vec<_> = (0..9).map(|_| window.begin_change().unwrap()).collect();
        // The first request may still be repeated, so its reply must be kept.
        assert_eq!(window.first_unacked_for(third), 0);
        window.end_change(new[0]);
        assert_eq!(window.first_unacked_for(new[8]), 2);
        window.expire(ClientId::from_raw(2));
        assert_eq!(window.first_unacked_for(new[8]), 0);
    }
}
