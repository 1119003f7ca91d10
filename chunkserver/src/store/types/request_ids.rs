//! The request ids of a chunk: their outcomes, and which ones their clients have given up (decisions 0004, 0012, 0018).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ClientId, EntryId, RequestId};

/// A reserved client id. A chunk made by copy on write or truncation stores its file and index as a fake request
/// of this client, because requests reach every replica with the content, and older releases keep them.
pub(crate) const FILE_POSITION_CLIENT: ClientId = ClientId::from_raw(u64::MAX);

/// Three more reserved ids. The sequence numbers of their fake requests are the fields of a [`Lineage`]. These requests have no
/// offset, so that every release takes them.
const LINEAGE_CLIENTS: [ClientId; 3] =
    [ClientId::from_raw(u64::MAX - 3), ClientId::from_raw(u64::MAX - 2), ClientId::from_raw(u64::MAX - 1)];
pub(crate) const FIRST_RESERVED_CLIENT: ClientId = LINEAGE_CLIENTS[0];

/// What restored masters need to give a chunk back to its file (docs/develop/decisions/0076).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lineage {
    pub file: EntryId,
    pub index: ChunkIndex,
    /// As in `InspectReplicaReply`.
    pub supersedes_below: ChunkHandle,
}

/// Where the data of a request is in the chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// First byte in the chunk.
    pub offset: u32,
    pub length: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestStatus {
    /// The request has not been applied.
    New,
    /// The request has been applied.
    Known(Outcome),
    /// The client has said that it will not repeat the request, so the chunk has forgotten whether it was applied.
    GivenUp,
}

/// The outcomes of a chunk's requests. They are part of the content, like the bytes (guard
/// *ids_not_content*).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Requests {
    outcomes: BTreeMap<RequestId, Outcome>,
    /// For each client, the lowest request number whose outcome is still kept. A client gets an entry here only
    /// from its second mutation on, so that a single mutation costs just its entry in `outcomes`.
    first_kept: BTreeMap<ClientId, u64>,
    #[cfg(test)]
    copies: crate::store::tests::tally::Tally,
}

impl Requests {
    pub fn len(&self) -> usize {
        self.outcomes.len() + self.first_kept.len()
    }
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
    pub fn status(&self, request: RequestId) -> RequestStatus {
        match self.outcomes.get(&request) {
            Some(outcome) => RequestStatus::Known(*outcome),
            None if self.first_kept.get(&request.client).is_some_and(|first| request.sequence < *first) => {
                RequestStatus::GivenUp
            }
            None => RequestStatus::New,
        }
    }
    /// The outcomes, in the order of their ids.
    pub fn outcomes(&self) -> impl ExactSizeIterator<Item = (RequestId, Outcome)> {
        self.outcomes.iter().map(|(request, outcome)| (*request, *outcome))
    }
    /// The position after the last byte that any request has written.
    pub(crate) fn end(&self) -> u64 {
        let written = self.outcomes().filter(|(request, _)| request.client != FILE_POSITION_CLIENT);
        written.map(|(_, at)| u64::from(at.offset) + u64::from(at.length)).max().unwrap_or(0)
    }
    /// The clients whose older outcomes were forgotten, each with the lowest request number that is still kept.
    pub fn first_kept(&self) -> impl ExactSizeIterator<Item = (ClientId, u64)> {
        self.first_kept.iter().map(|(client, first)| (*client, *first))
    }
    /// Builds the value from the lists that [`Requests::outcomes`] and [`Requests::first_kept`] return.
    pub fn new(
        outcomes: impl IntoIterator<Item = (RequestId, Outcome)>,
        first_kept: impl IntoIterator<Item = (ClientId, u64)>,
    ) -> Self {
        Self {
            outcomes: outcomes.into_iter().collect(),
            first_kept: first_kept.into_iter().collect(),
            #[cfg(test)]
            copies: crate::store::tests::tally::Tally,
        }
    }

    /// The requests of a chunk that was truncated to this length. Outcomes beyond this length become empty,
    /// but late repetitions of their requests are still recognised.
    pub(crate) fn truncated_to(&self, length: u32) -> Self {
        let cut = |at: Outcome| {
            let offset = at.offset.min(length);
            Outcome { offset, length: at.length.min(length - offset) }
        };
        Self::new(self.outcomes().map(|(request, at)| (request, cut(at))), self.first_kept())
    }

    /// Stores in a fake request which file this chunk (a copy of another chunk) belongs to, and its index there.
    pub(crate) fn set_file_position(&mut self, place: Option<(EntryId, ChunkIndex)>) {
        self.forget_clients(&[FILE_POSITION_CLIENT]);
        if let Some((file, index)) = place {
            let request = RequestId { client: FILE_POSITION_CLIENT, sequence: file.raw() };
            self.outcomes.insert(request, Outcome { offset: index.raw(), length: 0 });
        }
    }
    /// The file that this chunk belongs to, and its index there. Known only if it was made by copying another chunk.
    pub(crate) fn file_position(&self) -> Option<(EntryId, ChunkIndex)> {
        let (request, outcome) =
            self.outcomes.last_key_value().filter(|(request, _)| request.client == FILE_POSITION_CLIENT)?;
        Some((EntryId::from_raw(request.sequence), ChunkIndex::from_raw(outcome.offset)))
    }

    /// Leaves the lineage out if the chunk has no room for it.
    pub(crate) fn set_lineage(&mut self, lineage: Option<Lineage>, len_max: usize) {
        self.forget_clients(&LINEAGE_CLIENTS);
        if let Some(Lineage { file, index, supersedes_below }) =
            lineage.filter(|_| self.len() + LINEAGE_CLIENTS.len() <= len_max)
        {
            for (client, sequence) in
                LINEAGE_CLIENTS.into_iter().zip([file.raw(), index.raw().into(), supersedes_below.raw()])
            {
                self.outcomes.insert(RequestId { client, sequence }, Outcome { offset: 0, length: 0 });
            }
        }
    }

    pub(crate) fn lineage(&self) -> Option<Lineage> {
        let [file, index, supersedes_below] = LINEAGE_CLIENTS.map(|client| {
            let (request, _) = self.outcomes.range(RequestId { client, sequence: 0 }..).next()?;
            (request.client == client).then_some(request.sequence)
        });
        let index = ChunkIndex::from_raw(index?.try_into().ok()?);
        Some(Lineage {
            file: EntryId::from_raw(file?),
            index,
            supersedes_below: ChunkHandle::from_raw(supersedes_below?),
        })
    }

    /// Adds the outcome of a request, and forgets the client's requests below `first_unacked`, which it won't repeat.
    /// That number is part of the mutation, so all members and all replays of the log forget the same requests.
    pub fn record(&mut self, request: RequestId, first_unacked: u64, outcome: Outcome) {
        let RequestId { client, sequence } = request;
        let first = first_unacked.min(sequence);
        let of = |sequence| RequestId { client, sequence };
        let comes_again = self.outcomes.range(of(0)..=of(u64::MAX)).next().is_some();
        self.outcomes.extract_if(of(0)..of(first), |_, _| true).for_each(drop);
        // Guard given_up_repeated: a late copy of a forgotten request must not be taken for a new one.
        if comes_again && first > 0 {
            let kept = self.first_kept.entry(client).or_default();
            *kept = first.max(*kept);
        }
        self.outcomes.insert(request, outcome);
    }

    /// Adds to `all` the clients above `after`. Keeps only the lowest `limit` ids in `all`.
    pub(crate) fn collect_clients(&self, after: ClientId, limit: usize, all: &mut BTreeSet<ClientId>) {
        let last = |client| RequestId { client, sequence: u64::MAX };
        let mut after = last(after);
        // `outcomes` has an entry for every client. Skip from client to client: there are far fewer clients
        // than requests.
        while let Some((next, _)) = self.outcomes.range((Bound::Excluded(after), Bound::Unbounded)).next() {
            let client = next.client;
            if client >= FIRST_RESERVED_CLIENT
                || (all.len() >= limit && all.last().is_some_and(|highest| client > *highest))
            {
                return;
            }
            all.insert(client);
            if all.len() > limit {
                all.pop_last();
            }
            after = last(client);
        }
    }

    /// Forgets the requests of these clients, whose sessions have expired. Returns whether there were any.
    pub(crate) fn forget_clients(&mut self, clients: &[ClientId]) -> bool {
        let before = self.len();
        for client in clients {
            let of = |sequence| RequestId { client: *client, sequence };
            self.outcomes.extract_if(of(0)..=of(u64::MAX), |_, _| true).for_each(drop);
            self.first_kept.remove(client);
        }
        before != self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(client: u64, sequence: u64) -> RequestId {
        RequestId { client: ClientId::from_raw(client), sequence }
    }
    fn at(offset: u32) -> Outcome {
        Outcome { offset, length: 1 }
    }

    #[test]
    fn given_up_requests_are_never_treated_as_new() {
        let mut requests = Requests::default();
        for sequence in 1..=3 {
            requests.record(id(1, sequence), 1, at(0));
        }
        requests.record(id(2, 1), 1, at(7));
        // A client with a single request costs one entry.
        assert_eq!((requests.len(), requests.first_kept().len()), (5, 1));
        assert_eq!(requests.status(id(1, 2)), RequestStatus::Known(at(0)));
        requests.record(id(1, 5), 3, at(9));
        assert_eq!([1, 2].map(|sequence| requests.status(id(1, sequence))), [RequestStatus::GivenUp; 2]);
        assert_eq!(requests.status(id(1, 3)), RequestStatus::Known(at(0)));
        assert_eq!(requests.status(id(1, 4)), RequestStatus::New, "it may still arrive");
        assert_eq!(requests.status(id(2, 1)), RequestStatus::Known(at(7)), "another client's");
        // A late mutation with a lower `first_unacked` brings no request back.
        requests.record(id(1, 4), 1, at(8));
        assert_eq!(requests.status(id(1, 2)), RequestStatus::GivenUp);
        // A `first_unacked` above the mutation's own number gives up only the requests before that mutation.
        requests.record(id(2, 2), 99, at(6));
        assert_eq!(
            (requests.status(id(2, 2)), requests.status(id(2, 3))),
            (RequestStatus::Known(at(6)), RequestStatus::New)
        );
    }

    #[test]
    fn place_of_a_copy_is_kept_and_is_no_client() {
        let mut requests = Requests::default();
        requests.record(id(1, 1), 1, at(0));
        assert_eq!(requests.file_position(), None);
        for index in [3, 5] {
            requests.set_file_position(Some((EntryId::from_raw(9), ChunkIndex::from_raw(index))));
            assert_eq!(requests.file_position(), Some((EntryId::from_raw(9), ChunkIndex::from_raw(index))));
        }
        let mut clients = BTreeSet::new();
        requests.collect_clients(ClientId::default(), 10, &mut clients);
        assert_eq!((requests.len(), clients), (2, BTreeSet::from([ClientId::from_raw(1)])));
    }

    #[test]
    fn sequential_requests_of_a_client_keep_two_entries() {
        let mut requests = Requests::default();
        for sequence in 1..100_000 {
            requests.record(id(1, sequence), sequence, at(0));
            assert!(requests.len() <= 2);
        }
        assert_eq!(requests.status(id(1, 17)), RequestStatus::GivenUp);
        assert!(requests.forget_clients(&[ClientId::from_raw(1)]) && requests.is_empty());
    }
}
