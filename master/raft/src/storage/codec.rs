//! Our own encoding of openraft's data on disk and on the wire: protobuf, so that fields can be added.
//!
//! ```text
//! on disk  := format(1 byte, now 1) message          on the wire := RaftMessage { format, body: message }
//! ```
//! Higher format numbers are refused: a later version wrote them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use prost::Message;
use rocksdb::DB;

use super::store::column_family;
use super::types::{
    EncodedProposal, Entry, LeaderId, LogId, LogLeader, MasterNode, Membership, SnapshotMeta,
    StoredMembership, Vote,
};

/// The format number that this release writes. Other numbers are refused.
pub(crate) const FORMAT: u8 = 1;

pub(crate) fn to_disk(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(FORMAT);
    bytes.extend(message.encode_to_vec());
    bytes
}

pub(crate) fn from_disk<M: Message + Default>(bytes: impl Into<Bytes>) -> io::Result<M> {
    let mut bytes: Bytes = bytes.into();
    match bytes.first() {
        Some(&FORMAT) => M::decode(bytes.split_off(1)).map_err(|error| invalid_data(&error.to_string())),
        Some(format) => Err(invalid_data(&format!(
            "a stored row in the master's database has the unknown format {format}: this release reads only formats up to {FORMAT}"
        ))),
        None => Err(invalid_data("a stored row in the master's database is empty")),
    }
}

pub(crate) fn load_row<M: Message + Default>(db: &DB, family: &str, key: &[u8]) -> io::Result<Option<M>> {
    let bytes = db.get_cf(column_family(db, family)?, key).map_err(io::Error::other)?;
    bytes.map(from_disk).transpose()
}

pub(crate) fn invalid_data(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// The value of a field that every valid message has.
pub(crate) fn required<T>(field: Option<T>) -> io::Result<T> {
    field.ok_or_else(|| invalid_data("a required field is missing in a row of the master's database or in a message from another master"))
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LogIdRow {
    #[prost(uint64, tag = "1")]
    term: u64,
    // Never reuse tag 2: older releases stored the leader in it.
    #[prost(uint64, tag = "3")]
    index: u64,
}
impl From<&LogId> for LogIdRow {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}
impl From<LogIdRow> for LogId {
    fn from(row: LogIdRow) -> Self {
        Self::new(LogLeader::new(row.term), row.index)
    }
}

/// A node's vote: the term, and the leader that the node follows or votes for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct VoteRow {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(bool, tag = "3")]
    committed: bool,
}
impl From<&Vote> for VoteRow {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
    }
}
impl From<VoteRow> for Vote {
    fn from(row: VoteRow) -> Self {
        Self { leader_id: LeaderId { term: row.term, voted_for: row.node }, committed: row.committed }
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
struct NodeRow {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(bool, tag = "3")]
    shadow: bool,
}
#[derive(Clone, PartialEq, Eq, Message)]
struct VotersRow {
    #[prost(uint64, repeated, tag = "1")]
    ids: Vec<u64>,
}

/// The voters and all members. During a change there are two sets of voters.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MembershipRow {
    #[prost(message, repeated, tag = "1")]
    voters: Vec<VotersRow>,
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<NodeRow>,
}
impl From<&Membership> for MembershipRow {
    fn from(membership: &Membership) -> Self {
        let voters = membership.get_joint_config().iter();
        let node = |(id, node): (&u64, &MasterNode)| NodeRow {
            id: *id,
            address: node.address.clone(),
            shadow: node.shadow,
        };
        Self {
            voters: voters.map(|set| VotersRow { ids: set.iter().copied().collect() }).collect(),
            nodes: membership.nodes().map(node).collect(),
        }
    }
}
impl MembershipRow {
    fn into_membership(self) -> io::Result<Membership> {
        let voters: Vec<BTreeSet<u64>> =
            self.voters.into_iter().map(|set| set.ids.into_iter().collect()).collect();
        let node = |node: NodeRow| (node.id, MasterNode { address: node.address, shadow: node.shadow });
        let nodes: BTreeMap<u64, MasterNode> = self.nodes.into_iter().map(node).collect();
        if voters.is_empty() && nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(voters, nodes).map_err(|error| invalid_data(&error.to_string()))
    }
}

/// A membership and the log entry that set it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredMembershipRow {
    #[prost(message, optional, tag = "1")]
    id: Option<LogIdRow>,
    #[prost(message, optional, tag = "2")]
    membership: Option<MembershipRow>,
}
impl From<&StoredMembership> for StoredMembershipRow {
    fn from(stored: &StoredMembership) -> Self {
        Self { id: stored.log_id().as_ref().map(Into::into), membership: Some(stored.membership().into()) }
    }
}
impl StoredMembershipRow {
    pub(crate) fn into_stored_membership(self) -> io::Result<StoredMembership> {
        let membership = required(self.membership)?.into_membership()?;
        Ok(StoredMembership::new(self.id.map(Into::into), membership))
    }
}

/// The last entry and the membership of a checkpoint.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SnapshotMetaRow {
    #[prost(message, optional, tag = "1")]
    last: Option<LogIdRow>,
    #[prost(message, optional, tag = "2")]
    membership: Option<StoredMembershipRow>,
}
impl From<&SnapshotMeta> for SnapshotMetaRow {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last: meta.last_log_id.as_ref().map(Into::into),
            membership: Some((&meta.last_membership).into()),
        }
    }
}
impl SnapshotMetaRow {
    pub(crate) fn into_meta(self) -> io::Result<SnapshotMeta> {
        Ok(SnapshotMeta {
            last_log_id: self.last.map(Into::into),
            last_membership: required(self.membership)?.into_stored_membership()?,
        })
    }
}

/// One entry of the log. Kinds are persisted: never reuse a number.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct EntryRow {
    #[prost(message, optional, tag = "1")]
    id: Option<LogIdRow>,
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}
const KIND_BLANK: u32 = 0;
const KIND_OPERATION: u32 = 1;
const KIND_MEMBERSHIP: u32 = 2;

impl From<&Entry> for EntryRow {
    fn from(entry: &Entry) -> Self {
        let (kind, data) = match &entry.payload {
            EntryPayload::Blank => (KIND_BLANK, Bytes::new()),
            EntryPayload::Normal(operation) => (KIND_OPERATION, operation.0.clone()),
            EntryPayload::Membership(membership) => {
                (KIND_MEMBERSHIP, MembershipRow::from(membership).encode_to_vec().into())
            }
        };
        Self { id: Some((&entry.log_id).into()), kind, data }
    }
}
impl EntryRow {
    /// Copies the data out of the message's buffer: otherwise even a tiny entry would keep the whole buffer alive.
    pub(crate) fn with_copied_data(self) -> Self {
        Self { data: Bytes::copy_from_slice(&self.data), ..self }
    }
    pub(crate) fn into_entry(self) -> io::Result<Entry> {
        let payload = match self.kind {
            KIND_BLANK => EntryPayload::Blank,
            KIND_OPERATION => EntryPayload::Normal(EncodedProposal(self.data)),
            KIND_MEMBERSHIP => {
                let row =
                    MembershipRow::decode(self.data).map_err(|error| invalid_data(&error.to_string()))?;
                EntryPayload::Membership(row.into_membership()?)
            }
            kind => return Err(invalid_data(&format!("a log entry has the unknown kind {kind}"))),
        };
        Ok(Entry { log_id: required(self.id)?.into(), payload })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogIdRow { term, index }.into()
    }

    fn membership() -> Membership {
        let node = |port: u64| MasterNode { address: format!("h:{port}"), shadow: port == 3 };
        Membership::new(
            vec![BTreeSet::from([1]), BTreeSet::from([1, 2])],
            BTreeMap::from([(1, node(1)), (2, node(2)), (3, node(3))]),
        )
        .unwrap()
    }

    #[test]
    fn every_kind_of_entry_is_read_back_unchanged() {
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(EncodedProposal(Bytes::from_static(b"op"))),
            EntryPayload::Membership(membership()),
        ] {
            let entry = Entry { log_id: id(3, 700), payload };
            let row: EntryRow = from_disk(to_disk(&EntryRow::from(&entry))).unwrap();
            assert_eq!(row.into_entry().unwrap(), entry);
        }
    }

    #[test]
    fn encoding_of_an_entry_never_changes() {
        let entry = Entry {
            log_id: id(3, 700),
            payload: EntryPayload::Normal(EncodedProposal(Bytes::from_static(b"op"))),
        };
        let bytes = [1, 10, 5, 8, 3, 24, 188, 5, 16, 1, 26, 2, b'o', b'p'];
        assert_eq!(to_disk(&EntryRow::from(&entry)), bytes);
        // The same entry as older releases wrote it, with the leader in tag 2.
        let older = vec![1, 10, 7, 8, 3, 16, 2, 24, 188, 5, 16, 1, 26, 2, b'o', b'p'];
        assert_eq!(from_disk::<EntryRow>(older).unwrap().into_entry().unwrap(), entry);
    }

    #[test]
    fn damaged_or_newer_checkpoint_metadata_is_refused() {
        let meta = SnapshotMeta {
            last_log_id: Some(id(1, 9)),
            last_membership: StoredMembership::new(Some(id(1, 4)), membership()),
        };
        let bytes = to_disk(&SnapshotMetaRow::from(&meta));
        assert_eq!(from_disk::<SnapshotMetaRow>(bytes.clone()).unwrap().into_meta().unwrap(), meta);
        let mut later = bytes;
        later[0] = FORMAT + 1;
        assert!(from_disk::<SnapshotMetaRow>(later).unwrap_err().to_string().contains("format 2"));
        assert!(from_disk::<SnapshotMetaRow>(vec![FORMAT, 0xff]).is_err());
        assert!(EntryRow { id: None, kind: 9, data: Bytes::new() }.into_entry().is_err());
    }
}
