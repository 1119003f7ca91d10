//! Fuzz target `questions`: requests other than mutations, from clients, chunkservers and other masters.

use std::collections::BTreeSet;

use bytes::Bytes;
use gfs_fuzz::Dice;
use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, Epoch, LogIndex, ServerId,
};
use gfs_proto::path::FilePath;
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::{Applied, Chunk, Command, MemoryState, Outcome, Proposal, apply, invariant};
use prost::Message;

use super::super::admin::fsck;
use super::super::messages::convert;
use crate::cluster::{self, Cluster, Registration};

/// Largest error: it must fit into the headers of a reply.
const ERROR_BYTES_MAX: usize = 16 * 1024;
const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
const SERVERS: u64 = 4;

/// A state with a file of two chunks, and the reports of its chunkservers.
struct Stage {
    state: MemoryState,
    index: u64,
    file: EntryId,
    servers: Cluster,
    now: Moment,
}

/// Handles random requests. Each gets a valid answer or an error, and the state stays valid.
pub(crate) fn questions(data: &[u8]) {
    let mut dice = Dice::new(data);
    let mut stage = Stage::new();
    while !dice.is_empty() {
        let kind = dice.below(10);
        let bytes = Bytes::copy_from_slice(dice.bytes(100));
        let asked = match kind {
            0 => stage.session(bytes),
            1 => stage.renewal(bytes),
            2 => stage.lease(bytes),
            3 => stage.chunks(bytes),
            4 => stage.chunk(bytes),
            5 => stage.joins(bytes),
            7 => {
                let theirs = pb::StateHashRequest::decode(bytes).unwrap_or_default().cluster;
                let checked = convert::check_cluster(CLUSTER, &theirs);
                assert_eq!(checked.is_ok(), theirs.is_empty() || theirs == CLUSTER.to_string());
                checked
            }
            8 => {
                // These requests have no fields; a field that a later release adds is ignored.
                let (status, free) =
                    (pb::ClusterStatusRequest::decode(bytes.clone()), pb::DiskFreeRequest::decode(bytes));
                assert_eq!(status.is_ok(), free.is_ok());
                Ok(())
            }
            _ => {
                stage.reports(&mut dice);
                Ok(())
            }
        };
        if let Err(error) = asked {
            assert!(error.to_wire().len() <= ERROR_BYTES_MAX, "too large for a reply's headers: {error}");
        }
    }
    assert_eq!(invariant::check(&stage.state), Ok(()));
}

fn decoded<T: Message + Default>(bytes: Bytes) -> Result<T> {
    T::decode(bytes).map_err(Error::bad_argument)
}

impl Stage {
    fn new() -> Self {
        let (state, file) = (super::cluster(), EntryId::default());
        let mut stage = Self { state, index: 10, file, servers: Cluster::default(), now: Moment::default() };
        let path = FilePath::root().join("f").unwrap_or_else(|_| FilePath::root());
        if let Ok(Applied::Entry { entry }) = stage.propose(Command::Create { path, replication: 3 }) {
            stage.file = entry.id;
        }
        for server in 1..=SERVERS {
            let uuid = gfs_proto::id::Uuid::from_bytes([u8::try_from(server).unwrap_or(0); 16]);
            let (address, rack) = (format!("s:{server}"), String::new());
            assert!(stage.propose(Command::RegisterServer { uuid, address, rack }).is_ok());
        }
        for expected_count in 0..2 {
            let members: Vec<ServerId> = (1..=3).map(ServerId::from_raw).collect();
            let primary = ServerId::from_raw(1);
            let command = Command::AddChunk { file: stage.file, expected_count, members, primary };
            let Ok(Applied::ChunkAdded { handle, .. }) = stage.propose(command) else { continue };
            // The grant of the second chunk stays pending.
            if expected_count == 0 {
                let (version, lease_expires_at) = (ChunkVersion::from_raw(1), UnixMs::from_raw(1000));
                assert!(stage.propose(Command::ConfirmGrant { handle, version, lease_expires_at }).is_ok());
            }
        }
        stage
    }

    fn propose(&mut self, command: Command) -> std::result::Result<Applied, gfs_state::Rejected> {
        self.apply(Proposal::internal(UnixMs::from_raw(1), command)).reply
    }

    fn apply(&mut self, proposal: Proposal) -> Outcome {
        assert_eq!(Proposal::decode(&proposal.encode()).as_ref(), Ok(&proposal));
        self.index += 1;
        let outcome = apply(&self.state, LogIndex::from_raw(self.index), &proposal);
        assert!(!outcome.is_damaged());
        self.state.write(outcome.writes.clone());
        outcome
    }

    /// Opens a session twice with the same nonce, and expects the same session.
    fn session(&mut self, bytes: Bytes) -> Result<()> {
        let request: pb::OpenSessionRequest = decoded(bytes)?;
        let nonce = convert::parse_nonce(&request)?;
        assert_eq!(request.nonce[..], nonce);
        let opened = self.propose(Command::OpenSession { nonce })?;
        assert_eq!(self.propose(Command::OpenSession { nonce })?, opened);
        Ok(())
    }

    fn renewal(&mut self, bytes: Bytes) -> Result<()> {
        let request: pb::RenewSessionRequest = decoded(bytes)?;
        let client = ClientId::from_raw(request.client);
        let is_open = read::session(&self.state, client).is_ok();
        let command = Command::RenewSession { client };
        let first_unacked = request.first_unacked;
        let renewed =
            self.apply(Proposal { first_unacked, ..Proposal::internal(UnixMs::from_raw(2), command) });
        assert_eq!(renewed.reply.is_ok(), is_open, "only a session that is open is renewed");
        Ok(())
    }

    /// Parses a request for a lease: which chunk it means, and which failure of that chunk it reports.
    fn lease(&self, bytes: Bytes) -> Result<()> {
        let request: pb::FindLeaseRequest = decoded(bytes)?;
        let crate::leader::ChunkPosition { file, index } = convert::parse_chunk_position(&request)?;
        let chunks = read::file_chunks(&self.state, file, index, 1)?;
        let Some((found, chunk)) = chunks.first() else { return Ok(()) };
        assert!(file == self.file && *found == index && index.raw() < 2);
        if let Some(hint) = convert::parse_failure_hint(&request, chunk.handle) {
            assert!(hint.version.raw() == request.failed_version && request.failed_version > 0);
            assert!(request.handle == 0 || request.handle == chunk.handle.raw(), "not this chunk's failure");
            assert!(hint.server.is_none_or(|server| server.raw() == request.failed_server));
        }
        Ok(())
    }

    fn chunks(&self, bytes: Bytes) -> Result<()> {
        let request: pb::CheckChunksRequest = decoded(bytes)?;
        let (file, first, count) = fsck::requested_chunk_range(&request);
        assert!(count > 0 && count <= 1024);
        for (index, chunk) in read::file_chunks(&self.state, file, first, count)? {
            assert!(index >= first);
            self.check_chunk_message(index, &chunk);
        }
        Ok(())
    }

    fn chunk(&self, bytes: Bytes) -> Result<()> {
        let request: pb::InspectChunkRequest = decoded(bytes)?;
        let chunk = read::chunk(&self.state, ChunkHandle::from_raw(request.handle))?;
        self.check_chunk_message(ChunkIndex::default(), &chunk);
        Ok(())
    }

    /// Checks that the description of a chunk for operators names each member once.
    fn check_chunk_message(&self, index: ChunkIndex, chunk: &Chunk) {
        let replicas = self.servers.known_replicas(chunk, &self.state, self.now);
        let health = cluster::chunk_health(chunk, &replicas);
        let at = |server: ServerId| pb::Replica { server: server.raw(), ..pb::Replica::default() };
        let message = fsck::checked_chunk_message(index, chunk, health, &replicas, at);
        let members = message.replicas.iter().filter(|replica| replica.member);
        let mut members: Vec<u64> =
            members.filter_map(|member| Some(member.replica.as_ref()?.server)).collect();
        // Shards are listed by index, and a server can have several.
        if chunk.coded().is_some() {
            members.sort_unstable();
            members.dedup();
        }
        assert_eq!(
            members,
            chunk
                .members
                .iter()
                .map(|server| server.raw())
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect::<Vec<_>>()
        );
        assert!(message.health() != pb::ChunkHealth::Unspecified);
        assert!(message.replicas.iter().all(|replica| replica.state() != pb::ReplicaState::Unspecified));
    }

    /// Lets a master join twice, and expects the same id.
    fn joins(&mut self, bytes: Bytes) -> Result<()> {
        let request: pb::JoinRequest = decoded(bytes)?;
        let uuid = convert::check_join_request(&request)?;
        let (address, shadow) = (request.address, request.shadow);
        assert!(address.len() <= 256, "long addresses must be refused");
        let command = Command::RegisterMaster { uuid, address, shadow };
        let joined = self.propose(command.clone())?;
        assert_eq!(self.propose(command)?, joined);
        Ok(())
    }

    /// Registers a random chunkserver and reports random replicas.
    fn reports(&mut self, dice: &mut Dice<'_>) {
        self.now = self.now.plus(std::time::Duration::from_millis(dice.below(2000)));
        let (server, epoch) = (ServerId::from_raw(1 + dice.below(SERVERS)), Epoch::from_raw(1));
        if dice.coin() {
            let registration = Registration { address: String::new(), rack: String::new(), epoch };
            self.servers.register(server, registration, self.now);
        }
        let replicas = (0..dice.below(3)).map(|_| pb::ReplicaReport {
            handle: 1 + dice.below(3),
            version: dice.below(3),
            adopted: dice.below(3),
            partial: dice.coin(),
            corrupt: dice.below(4) == 0,
            ..pb::ReplicaReport::default()
        });
        let request = pb::ReportRequest {
            epoch: 1,
            sequence: 1,
            full: true,
            first: true,
            last: true,
            replicas: replicas.collect(),
            ..pb::ReportRequest::default()
        };
        if let Ok(report) = convert::parse_report(&request) {
            self.servers.add_report(server, &report, &self.state, self.now);
        }
    }
}
