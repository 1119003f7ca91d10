//! The bodies of the Raft messages between masters (`raft.proto` has the envelope).

use std::io;

use gfs_proto::pb;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;

use crate::storage::codec::{EntryRow, FORMAT, LogIdRow, SnapshotMetaRow, VoteRow, invalid_data, required};
use crate::storage::log::next_index;
use crate::storage::types::{LogId, SnapshotMeta, TypeConfig, Vote};

/// Decodes the body of a message; refuses unknown formats.
pub(crate) fn decode_body<Body: Message + Default>(message: &pb::RaftMessage) -> io::Result<Body> {
    if message.format != u32::from(FORMAT) {
        return Err(invalid_data(&format!(
            "another master sent a message in the unknown format {}",
            message.format
        )));
    }
    Body::decode(message.body.clone()).map_err(|error| invalid_data(&error.to_string()))
}

/// The log entries that a leader sends to a follower; a heartbeat has none.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AppendBody {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRow>,
    #[prost(message, optional, tag = "2")]
    previous: Option<LogIdRow>,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<EntryRow>,
    #[prost(message, optional, tag = "4")]
    commit: Option<LogIdRow>,
    /// Whether the leader's ids are safe: it can't give out an id twice, so it need not skip any (see
    /// `raft/id_skip.rs`).
    #[prost(bool, tag = "5")]
    ids_are_safe: bool,
}
impl From<&AppendEntriesRequest<TypeConfig>> for AppendBody {
    fn from(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: Some((&request.vote).into()),
            previous: request.prev_log_id.as_ref().map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            commit: request.leader_commit.as_ref().map(Into::into),
            ids_are_safe: false,
        }
    }
}
impl AppendBody {
    pub(crate) fn with_ids_safe(self, ids_are_safe: bool) -> Self {
        Self { ids_are_safe, ..self }
    }
    /// If the leader need not skip ids (see `raft/id_skip.rs`): the index after the last committed entry. Followers
    /// with all entries before this index need not skip ids either.
    pub(crate) fn ids_safe_from(&self) -> Option<u64> {
        let committed: Option<LogId> = self.commit.map(Into::into);
        self.ids_are_safe.then_some(next_index(committed))
    }
    /// Converts the message to openraft's request. The entries are copied, because the log caches them, and they would
    /// otherwise keep the message's whole buffer in memory.
    pub(crate) fn into_request(self) -> io::Result<AppendEntriesRequest<TypeConfig>> {
        let entries = self.entries.into_iter().map(|row| row.with_copied_data().into_entry());
        Ok(AppendEntriesRequest {
            vote: required(self.vote)?.into(),
            prev_log_id: self.previous.map(Into::into),
            entries: entries.collect::<io::Result<_>>()?,
            leader_commit: self.commit.map(Into::into),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AppendReply {
    #[prost(uint32, tag = "1")]
    kind: u32,
    // Tag 2 and kind 2 are reserved: older releases decode them as a partial success.
    #[prost(message, optional, tag = "3")]
    vote: Option<VoteRow>,
}
const APPEND_SUCCESS: u32 = 1;
const APPEND_CONFLICT: u32 = 3;
const APPEND_HIGHER_VOTE: u32 = 4;

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        let (kind, vote) = match result {
            Ok(_) => (APPEND_SUCCESS, None),
            Err(AppendError::Conflict { .. }) => (APPEND_CONFLICT, None),
            Err(AppendError::HigherVote(vote)) => (APPEND_HIGHER_VOTE, Some(vote)),
        };
        Self { kind, vote: vote.as_ref().map(Into::into) }
    }
}
impl AppendReply {
    /// The result of a request whose entries come after `previous`, and end with `last`.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        match self.kind {
            APPEND_SUCCESS => Ok(Ok(last)),
            APPEND_CONFLICT => Ok(Err(AppendError::Conflict { log_id: required(previous)?, hint: None })),
            APPEND_HIGHER_VOTE => Ok(Err(AppendError::HigherVote(required(self.vote)?.into()))),
            kind => Err(invalid_data(&format!("a master sent an unknown reply ({kind}) to new log entries"))),
        }
    }
}

/// Asks for a vote. In a pre-vote, asks whether the vote would be granted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct VoteBody {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRow>,
    #[prost(message, optional, tag = "2")]
    last: Option<LogIdRow>,
    #[prost(bool, tag = "3")]
    transfer: bool,
}
impl From<&VoteRequest<TypeConfig>> for VoteBody {
    fn from(request: &VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: Some((&request.vote).into()),
            last: request.last_log_id.as_ref().map(Into::into),
            transfer: request.leadership_transfer_from.is_some(),
        }
    }
}
impl VoteBody {
    /// A transfer ends the lease of whichever leader the receiver follows, whose vote is `own_vote`. The message doesn't name that
    /// leader: no lookup relies on a lease, so a late transfer costs only an election.
    pub(crate) fn into_request(self, own_vote: Vote) -> io::Result<VoteRequest<TypeConfig>> {
        let mut request = VoteRequest::new(required(self.vote)?.into(), self.last.map(Into::into));
        request.leadership_transfer_from = self.transfer.then_some(own_vote);
        Ok(request)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VoteReply {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRow>,
    #[prost(bool, tag = "2")]
    granted: bool,
    #[prost(message, optional, tag = "3")]
    last: Option<LogIdRow>,
}
impl From<VoteResponse<TypeConfig>> for VoteReply {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: Some((&response.vote).into()),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(Into::into),
        }
    }
}
impl VoteReply {
    pub(crate) fn into_response(self) -> io::Result<VoteResponse<TypeConfig>> {
        let vote: Vote = required(self.vote)?.into();
        Ok(VoteResponse::new(vote, self.last.map(Into::into), self.granted))
    }
}

/// Asks whether the leader with this vote is gone.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct GoneBody {
    #[prost(message, optional, tag = "1")]
    leader: Option<VoteRow>,
}
impl GoneBody {
    pub(crate) fn new(leader: Vote) -> Self {
        Self { leader: Some((&leader).into()) }
    }
    pub(crate) fn into_vote(self) -> io::Result<Vote> {
        Ok(required(self.leader)?.into())
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct GoneReply {
    #[prost(bool, tag = "1")]
    pub is_gone: bool,
    #[prost(message, optional, tag = "2")]
    last: Option<LogIdRow>,
}
impl GoneReply {
    pub(crate) fn new(is_gone: bool, last_log_id: Option<LogId>) -> Self {
        Self { is_gone, last: last_log_id.as_ref().map(Into::into) }
    }
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.last.map(Into::into)
    }
}

/// Asks a voter to take over leadership.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransferBody {
    #[prost(message, optional, tag = "1")]
    from: Option<VoteRow>,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(message, optional, tag = "3")]
    last: Option<LogIdRow>,
}
impl From<&TransferLeaderRequest<TypeConfig>> for TransferBody {
    fn from(request: &TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            from: Some(request.from_leader().into()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(Into::into),
        }
    }
}
impl TransferBody {
    pub(crate) fn into_request(self) -> io::Result<TransferLeaderRequest<TypeConfig>> {
        Ok(TransferLeaderRequest::new(required(self.from)?.into(), self.to, self.last.map(Into::into)))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransferReply {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(message, optional, tag = "2")]
    expected_vote: Option<VoteRow>,
    #[prost(message, optional, tag = "3")]
    actual_vote: Option<VoteRow>,
    #[prost(message, optional, tag = "4")]
    expected: Option<LogIdRow>,
    #[prost(message, optional, tag = "5")]
    actual: Option<LogIdRow>,
}
const TRANSFER_ACCEPTED: u32 = 1;
const TRANSFER_VOTE_CHANGED: u32 = 2;
const TRANSFER_NOT_FLUSHED: u32 = 3;

impl From<TransferLeaderResponse<TypeConfig>> for TransferReply {
    fn from(response: TransferLeaderResponse<TypeConfig>) -> Self {
        match response {
            Ok(()) => Self { kind: TRANSFER_ACCEPTED, ..Self::default() },
            Err(TransferLeaderError::VoteChanged { expected, actual }) => Self {
                kind: TRANSFER_VOTE_CHANGED,
                expected_vote: Some((&expected).into()),
                actual_vote: Some((&actual).into()),
                ..Self::default()
            },
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => Self {
                kind: TRANSFER_NOT_FLUSHED,
                expected: expected.as_ref().map(Into::into),
                actual: actual.as_ref().map(Into::into),
                ..Self::default()
            },
        }
    }
}
impl TransferReply {
    pub(crate) fn into_response(self) -> io::Result<TransferLeaderResponse<TypeConfig>> {
        match self.kind {
            TRANSFER_ACCEPTED => Ok(Ok(())),
            TRANSFER_VOTE_CHANGED => Ok(Err(TransferLeaderError::VoteChanged {
                expected: required(self.expected_vote)?.into(),
                actual: required(self.actual_vote)?.into(),
            })),
            TRANSFER_NOT_FLUSHED => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: self.expected.map(Into::into),
                actual: self.actual.map(Into::into),
            })),
            kind => Err(invalid_data(&format!("a master sent an unknown reply ({kind}) when asked to lead"))),
        }
    }
}

/// The first message when a checkpoint is sent: the sender's vote, and the checkpoint's last entry and membership.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotStart {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRow>,
    #[prost(message, optional, tag = "2")]
    meta: Option<SnapshotMetaRow>,
}
impl SnapshotStart {
    pub(crate) fn new(vote: &Vote, meta: &SnapshotMeta) -> Self {
        Self { vote: Some(vote.into()), meta: Some(meta.into()) }
    }
    pub(crate) fn into_parts(self) -> io::Result<(Vote, SnapshotMeta)> {
        Ok((required(self.vote)?.into(), required(self.meta)?.into_meta()?))
    }
}

/// Answer after a whole checkpoint was received and installed.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotReply {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRow>,
}
impl From<SnapshotResponse<TypeConfig>> for SnapshotReply {
    fn from(response: SnapshotResponse<TypeConfig>) -> Self {
        Self { vote: Some((&response.vote).into()) }
    }
}
impl SnapshotReply {
    pub(crate) fn into_response(self) -> io::Result<SnapshotResponse<TypeConfig>> {
        Ok(SnapshotResponse::new(required(self.vote)?.into()))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::storage::types::{EncodedProposal, Entry, LogLeader};

    #[test]
    fn received_entries_do_not_keep_their_message_in_memory() {
        let entry = |index| Entry {
            log_id: LogId::new(LogLeader::new(1), index),
            payload: EntryPayload::Normal(EncodedProposal(Bytes::from_static(b"small"))),
        };
        let entries = vec![entry(4), entry(5)];
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: entries.clone(),
            leader_commit: None,
        };
        // As received, a message is a part of a larger buffer.
        let buffer = Bytes::from([AppendBody::from(&request).encode_to_vec(), vec![0; 8192]].concat());
        let body = buffer.slice(..buffer.len() - 8192);
        let message = pb::RaftMessage { format: u32::from(FORMAT), body, ..Default::default() };
        let received = decode_body::<AppendBody>(&message).unwrap().into_request().unwrap();
        drop(message);
        assert_eq!(received.entries, entries);
        assert!(buffer.is_unique(), "an entry still uses the buffer");
    }
}
