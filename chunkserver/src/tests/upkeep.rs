//! Tests of a chunkserver's upkeep, and of the failures that it reports in heartbeats.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gfs_memory_files::MemoryFiles;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial, ServerId};
use gfs_proto::pb::MutationKind;
use gfs_proto::random::SystemRandom;
use gfs_proto::{Environment, pb};

use super::{CHUNK_BYTES, CLUSTER, Cluster};
use crate::requests::{garbage, grant};
use crate::state::change_journal::Change;
use crate::state::server::Chunkserver;
use crate::state::upkeep;
use crate::store::{Durability, Mutation, Options, Store};

const US: ServerId = ServerId::from_raw(1);
const OTHER: ServerId = ServerId::from_raw(2);

/// A registered server with disks in these directories.
pub(crate) fn server_on(directories: &[&str]) -> (MemoryFiles, Arc<Chunkserver>) {
    server_in(Environment::real(), directories)
}

/// Like [`server_on`], with this clock and network.
pub(crate) fn server_in(environment: Environment, directories: &[&str]) -> (MemoryFiles, Arc<Chunkserver>) {
    let files = MemoryFiles::new(1 << 30);
    let options = Options {
        segment_bytes: 1 << 20,
        headroom_bytes: 1 << 20,
        workers: environment.workers.clone(),
        ..Options::default()
    };
    let directories: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
    let store = Store::open(&directories, options, Arc::new(files.clone()), &SystemRandom).unwrap();
    let server = Chunkserver::new(store, &environment, gfs_proto::access::Gate::in_memory(&environment));
    server.store_or_check_registration(CLUSTER, US).unwrap();
    (files, server)
}

/// Makes the server the primary of a new chunk.
pub(crate) fn lead(server: &Chunkserver, handle: u64) {
    let member = |id: ServerId| pb::Replica { server: id.raw(), address: "s:1".into(), rack: String::new() };
    let request = pb::StoreVersionRequest {
        head: Cluster::head(1),
        handle,
        version: 1,
        members: vec![member(US), member(OTHER)],
        base: Vec::new(),
        primary: 1,
        writer: true,
        fresh: true,
        accepted: false,
        member_uuids: Vec::new(),
        keeps_readers: false,
        chunk_bytes: CHUNK_BYTES,
        ..Default::default()
    };
    grant::store_version(server, request).unwrap();
    grant::activate(
        server,
        &pb::ActivateRequest { head: Cluster::head(1), handle, version: 1, ends_appends: false },
    )
    .unwrap();
}

/// Appends ten bytes to a chunk in the store.
pub(crate) fn append_to(server: &Chunkserver, handle: u64, serial: u64) -> crate::store::Result<()> {
    let append = Mutation {
        block_crcs: Vec::new(),
        version: ChunkVersion::from_raw(1),
        serial: Serial::from_raw(serial),
        kind: MutationKind::Append,
        offset: 0,
        data: Bytes::from_static(b"ten bytes."),
        request: None,
        first_unacked: 0,
        durability: Durability::Deferred,
    };
    server.store.apply(ChunkHandle::from_raw(handle), &append)?.wait()
}

/// Deletes a replica as the leader's order does, but on this thread.
pub(crate) fn delete(server: &Chunkserver, handle: u64) -> gfs_proto::Result<bool> {
    Ok(!garbage::delete_and_sync(server, &[pb::GarbageReplica { handle, version_max: 9 }])?.is_empty())
}

/// Reports the other member as failed.
fn fail(server: &Chunkserver, handle: u64) {
    upkeep::report_failed_member(server, ChunkHandle::from_raw(handle), ChunkVersion::from_raw(1), OTHER);
}

/// The chunks whose failures are in a heartbeat.
fn reported_handles(server: &Chunkserver, sequence: u64) -> BTreeSet<u64> {
    let epoch = server.epoch();
    let heartbeat = upkeep::build_heartbeat(server, epoch, sequence, 0).unwrap();
    heartbeat.failures.iter().map(|failure| failure.handle).collect()
}

#[test]
fn failures_at_ended_versions_are_not_reported() {
    let (_files, server) = server_on(&["/data"]);
    for handle in 1..=1024 {
        lead(&server, handle);
        fail(&server, handle);
        let (head, version) = (Cluster::head(1), 2);
        if handle % 2 == 0 {
            grant::exclude(&server, &pb::ExcludeRequest { head, handle, version }).unwrap();
        } else {
            assert!(delete(&server, handle).unwrap());
        }
    }
    lead(&server, 2000);
    fail(&server, 2000);
    assert_eq!(reported_handles(&server, 1), BTreeSet::from([2000]));
    // Chunk 3 has no replica on this server any more, as after the loss of a disk.
    fail(&server, 3);
    upkeep::prune_lists_and_lost_chunks(&server);
    assert_eq!(reported_handles(&server, 2), BTreeSet::from([2000]));
}

#[test]
fn many_failures_are_spread_over_heartbeats() {
    let (_files, server) = server_on(&["/data"]);
    let all: BTreeSet<u64> = (1..=1500).collect();
    all.iter().for_each(|handle| fail(&server, *handle));
    for sequence in 1..=5 {
        let (one, next) = (reported_handles(&server, sequence), reported_handles(&server, sequence + 1));
        assert!(one.len() == 1024 && next.len() == 1024);
        assert_eq!(&one | &next, all, "heartbeats {sequence} and the next");
    }
}

#[test]
fn only_a_stopped_disk_loses_its_chunks() {
    let (files, server) = server_on(&["/a", "/b"]);
    lead(&server, 1);
    let handle = ChunkHandle::from_raw(1);
    files.fail_space(true);
    upkeep::prune_lists_and_lost_chunks(&server);
    assert!(server.chunk_for_request(handle).is_ok(), "the chunk is still served");
    // All syncs fail from now on. An idle server notices this at its next sync.
    files.fail_syncs(true);
    let sync = Mutation {
        block_crcs: Vec::new(),
        version: ChunkVersion::from_raw(1),
        serial: Serial::from_raw(1),
        kind: MutationKind::Sync,
        offset: 0,
        data: Bytes::new(),
        request: None,
        first_unacked: 0,
        durability: Durability::Synced,
    };
    server.store.apply(handle, &sync).unwrap().wait().unwrap_err();
    let before = server.journal.lock().last_change();
    upkeep::prune_lists_and_lost_chunks(&server);
    assert!(server.chunk_for_request(handle).is_err());
    let (changes, _) = server.journal.lock().changes_since(before, 10).unwrap();
    assert_eq!(changes, [(handle, Change::Removed)]);
}

#[tokio::test(start_paused = true)]
async fn a_member_serves_an_idle_chunk_after_a_restart() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"kept").await.unwrap();
    // No further mutation tells the member what is committed.
    tokio::time::sleep(5 * crate::TIDY_PERIOD).await;
    let member = &mut cluster.servers[1];
    member.stop.cancel();
    member.task.take().unwrap().await.unwrap().unwrap();
    cluster.kill(0).await;
    cluster.restart(1).await;
    assert_eq!(&cluster.read(2, 1).await[..], b"kept");
}
