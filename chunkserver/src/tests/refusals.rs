//! Refused, failed and late requests.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, DataId, RequestId, ServerId};
use gfs_proto::link::{Mutation, Source};
use gfs_proto::net::{Connection, Listener, Net};
use gfs_proto::{Environment, Error, Result, pb};
use parking_lot::Mutex;

use super::replication::request_ids;
use super::{CHUNK, CHUNK_BYTES, CLUSTER, Cluster, DEADLINE, TIMEOUT, under, until};
use crate::store::files::Files;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_copies_leave_nothing_and_can_be_repeated() {
    let mut cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    let data = Bytes::from(vec![9; 200_000]);
    cluster.write(1, &mutation, 0, data.clone()).await.unwrap();
    let copied = |copy| pb::CopyReplicaRequest {
        head: Cluster::head(1),
        handle: CHUNK.raw(),
        version: 1,
        copy,
        copy_version: 1,
        file: 7,
        index: 2,
        ..Default::default()
    };
    let mut control = cluster.control(1);
    assert_eq!(control.copy_replica(copied(50)).await.unwrap().into_inner().length, 200_000);
    assert_eq!(control.copy_replica(copied(50)).await.unwrap().into_inner().length, 200_000);

    let inspect = pb::InspectReplicaRequest { head: Cluster::head(1), handle: 50, place: true };
    let held = control.inspect_replica(inspect).await.unwrap().into_inner();
    assert_eq!((held.file, held.index), (7, 2), "the server keeps the place of the copy");

    // A crash during a copy leaves a partial replica. Repeating the order completes it.
    let joiner = pb::StoreVersionRequest {
        head: Cluster::head(1),
        handle: 51,
        version: 1,
        members: vec![cluster.peer(1).into()],
        base: vec![7],
        primary: 1,
        writer: true,
        fresh: false,
        accepted: false,
        member_uuids: Vec::new(),
        keeps_readers: false,
        chunk_bytes: CHUNK_BYTES,
        ..Default::default()
    };
    assert!(control.store_version(joiner).await.unwrap().into_inner().partial);
    assert_eq!(control.copy_replica(copied(51)).await.unwrap().into_inner().length, 200_000);
    let collect = |handle| pb::CollectRequest {
        cluster: CLUSTER.to_string(),
        server: 1,
        handle,
        version: 1,
        verify: false,
    };
    let held = control.collect(collect(51)).await.unwrap().into_inner();
    assert_eq!((held.partial, held.adopted, held.content.unwrap().length), (false, 1, 200_000));

    let files = cluster.servers[0].files.clone();
    let source = files.paths().into_iter().find(|path| path.to_string_lossy().contains("000000000000002a"));
    files.flip_bit(&source.unwrap(), 8 * 170_000);
    let refused = control.copy_replica(copied(52)).await.map(drop).map_err(Error::from);
    assert!(matches!(refused, Err(Error::Corrupt { .. })), "{refused:?}");
    let gone = control.collect(collect(52)).await.map(drop).map_err(Error::from);
    assert_eq!(gone, Err(Error::NoSuchChunk { handle: ChunkHandle::from_raw(52) }));
    // A restart does not bring the failed copy back.
    let heard = cluster.master.0.lock().epochs.len();
    cluster.kill(0).await;
    cluster.restart(0).await;
    let master = cluster.master.clone();
    until("the server registers again", || master.0.lock().epochs.len() > heard).await;
    let gone = cluster.control(1).collect(collect(52)).await.map(drop).map_err(Error::from);
    assert_eq!(gone, Err(Error::NoSuchChunk { handle: ChunkHandle::from_raw(52) }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_shares_its_file_before_a_heartbeat_allows_it() {
    let mut cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.write(1, &mutation, 0, Bytes::from(vec![9; 200_000])).await.unwrap();
    let files = cluster.servers[0].files.clone();
    for (copy, allows_links) in [(0x50, false), (0x51, true)] {
        let (head, handle) = (Cluster::head(1), CHUNK.raw());
        let request = pb::CopyReplicaRequest {
            head,
            handle,
            version: 1,
            copy,
            copy_version: 1,
            allows_links,
            ..Default::default()
        };
        cluster.control(1).copy_replica(request).await.unwrap();
        let path =
            files.paths().into_iter().find(|path| path.to_string_lossy().contains(&format!("{copy:016x}")));
        let file = files.open(&path.unwrap(), gfs_proto::files::Open::Existing).unwrap();
        assert_eq!(file.link_count().unwrap() > 1, allows_links);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_of_version_0_is_refused() {
    let cluster = Cluster::start(1).await;
    let refused = cluster.grant(0, &[1], &[7]).await;
    assert!(matches!(refused, Err(Error::BadArgument { .. })), "{refused:?}");
    let head = Cluster::head(1);
    let inspect = pb::InspectReplicaRequest { head, handle: CHUNK.raw(), place: false };
    assert!(!cluster.control(1).inspect_replica(inspect).await.unwrap().into_inner().present);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_not_copied_over_itself() {
    let mut cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"kept").await.unwrap();
    let (head, handle) = (Cluster::head(1), CHUNK.raw());
    let (version, copy, copy_version) = (1, handle, 2);
    let over = pb::CopyReplicaRequest { head, handle, version, copy, copy_version, ..Default::default() };
    let refused = cluster.control(1).copy_replica(over).await.map(drop).map_err(Error::from);
    assert!(matches!(refused, Err(Error::BadArgument { .. })), "{refused:?}");
    assert_eq!(&cluster.read(1, 1).await[..], b"kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconciliation_succeeds_only_if_all_members_adopt() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    let data = Bytes::from(vec![9; 200_000]);
    cluster.write(1, &mutation, 0, data.clone()).await.unwrap();
    // The joiner has stored the version, but has no space for the content.
    let files = cluster.servers[1].files.clone();
    let space = files.space(&PathBuf::from("/data")).unwrap();
    files.resize(space.total_bytes - space.free_bytes + (1 << 20) + 100_000);
    assert_eq!(
        cluster.grant(2, &[1, 2], &[1]).await.map(drop),
        Err(Error::MemberFailed { handle: CHUNK, server: ServerId::from_raw(2) })
    );
    files.resize(1 << 30);
    cluster.grant(2, &[1, 2], &[1]).await.unwrap();
    assert_eq!(cluster.read(2, 2).await, data);
}

/// Asks server 1 whether it is the active primary of version 1.
async fn is_active(cluster: &Cluster) -> Result<()> {
    let request =
        pb::ActivateRequest { head: Cluster::head(1), handle: CHUNK.raw(), version: 1, ends_appends: false };
    cluster.control(1).activate(request).await.map(drop).map_err(Error::from)
}

/// The real network, except that the addresses in the first field refuse connections, and the one in the
/// second field never answers.
#[derive(Default)]
struct Cut(Mutex<Vec<String>>, Mutex<Option<String>>);

impl Net for Cut {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        if self.0.lock().iter().any(|cut| cut == address) {
            return Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) });
        }
        if self.1.lock().as_deref() == Some(address) {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move { Environment::of_test().net.connect(address).await })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Environment::of_test().net.listen(address).await })
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_reaches_no_member_reports_itself() {
    let one = Err(Error::MemberFailed { handle: CHUNK, server: ServerId::from_raw(2) });
    for (cut, expected) in [(1..=1, one), (1..=2, Err(Error::CutOff { handle: CHUNK }))] {
        let net = Arc::new(Cut::default());
        let environment = Environment { net: net.clone(), ..Environment::of_test() };
        let mut cluster = Cluster::start_in(environment, 3).await;
        cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
        *net.0.lock() = cut.map(|i| cluster.servers[i].peer.address.clone()).collect();
        let mutation = cluster.mutation(1);
        assert_eq!(cluster.append(1, &mutation, b"kept").await.map(drop), expected);
        assert_eq!(is_active(&cluster).await, expected);
        let accused = if matches!(expected, Err(Error::CutOff { .. })) { 1 } else { 2 };
        let master = cluster.master.clone();
        until("the failure was reported", || !master.0.lock().failures.is_empty()).await;
        assert!(master.0.lock().failures.iter().all(|failure| failure.server == accused));
        // The next grant fails the same way, even if nothing was written in between.
        assert_eq!(cluster.grant(2, &[1, 2, 3], &[1, 2, 3]).await.map(drop), expected);
        net.0.lock().clear();
        cluster.grant(3, &[2, 3], &[2, 3]).await.unwrap();
        cluster.append(2, &under(3, &mutation), b"kept").await.unwrap();
        assert_eq!(&cluster.read(3, 3).await[..], b"kept");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_adoption_does_not_block_a_newer_one() {
    let net = Arc::new(Cut::default());
    let environment = Environment { net: net.clone(), ..Environment::of_test() };
    let mut cluster = Cluster::start_in(environment, 3).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"kept").await.unwrap();
    // The joiner has to wait for the bytes, because server 1 does not answer.
    *net.1.lock() = Some(cluster.peer(1).address.clone());
    let store = |server, version, primary| pb::StoreVersionRequest {
        head: Cluster::head(server),
        handle: CHUNK.raw(),
        version,
        members: vec![cluster.peer(1).into(), cluster.peer(2).into(), cluster.peer(3).into()],
        base: vec![1, 2],
        primary,
        writer: true,
        fresh: false,
        accepted: false,
        member_uuids: Vec::new(),
        keeps_readers: false,
        chunk_bytes: CHUNK_BYTES,
        ..Default::default()
    };
    let mut joins = cluster.control(3);
    joins.store_version(store(3, 2, 1)).await.unwrap();
    let (cluster_id, handle) = (CLUSTER.to_string(), CHUNK.raw());
    let collect = pb::CollectRequest { cluster: cluster_id, server: 2, handle, version: 1, verify: false };
    let content = cluster.control(2).collect(collect).await.unwrap().into_inner().content;
    let adopt = |version, primary: u64| pb::AdoptRequest {
        cluster: CLUSTER.to_string(),
        server: 3,
        handle: CHUNK.raw(),
        version,
        content: content.clone(),
        primary: Some(cluster.peer(primary).into()),
        ..Default::default()
    };
    let (waits, first) = (joins.clone(), adopt(2, 1));
    let waiting = tokio::spawn(async move { waits.clone().adopt(first).await.map(drop) });
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waiting.is_finished());
    cluster.control(2).store_version(store(2, 3, 2)).await.unwrap();
    joins.store_version(store(3, 3, 2)).await.unwrap();
    joins.adopt(adopt(3, 2)).await.unwrap();
    // The older adoption ends with an error.
    *net.1.lock() = None;
    assert!(waiting.await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_with_a_full_disk_is_not_active() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    assert_eq!(is_active(&cluster).await, Ok(()));
    let files = cluster.servers[0].files.clone();
    let space = files.space(&PathBuf::from("/data")).unwrap();
    files.resize(space.total_bytes - space.free_bytes + (1 << 20) + 50_000);
    let mutation = cluster.mutation(1);
    let data = Bytes::from(vec![9; 200_000]);
    let us = ServerId::from_raw(1);
    assert_eq!(cluster.write(1, &mutation, 0, data.clone()).await, Err(Error::DiskFull { server: us }));
    assert_eq!(is_active(&cluster).await, Err(Error::MemberFailed { handle: CHUNK, server: us }));
    let master = cluster.master.clone();
    until("the primary reported itself as failed", || {
        master.0.lock().failures.iter().any(|failure| failure.server == 1)
    })
    .await;
    // The member whose disk is not full continues alone.
    cluster.grant(2, &[2], &[2]).await.unwrap();
    assert_eq!(cluster.write(2, &under(2, &mutation), 0, data).await, Ok(200_000));
}

/// Promise P2 covers every member: each one that survives has all acknowledged bytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_needs_the_sync_of_every_member() {
    // The small write goes into the log, the large one directly into the file.
    for bytes in [100, 200_000] {
        for failing in 1..=3 {
            let mut cluster = Cluster::start(3).await;
            cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
            let before = cluster.mutation(1);
            cluster.write(1, &before, 0, Bytes::from_static(b"before")).await.unwrap();
            cluster.servers[failing - 1].files.fail_syncs(true);
            let mutation = cluster.mutation(1);
            let written = cluster.write(1, &mutation, 0, Bytes::from(vec![9; bytes])).await;
            assert!(written.is_err(), "s{failing}, {bytes} bytes: {written:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn validation_starts_when_the_heartbeat_is_sent() {
    let mut cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"data").await.unwrap();
    cluster.read(1, 1).await;
    cluster.master.0.lock().hold = true;
    let deadline = tokio::time::Instant::now() + DEADLINE;
    let mut last_read = tokio::time::Instant::now();
    loop {
        let began = tokio::time::Instant::now();
        match cluster.read_once(1, 1).await {
            Ok(_) => last_read = began,
            Err(_) if cluster.master.0.lock().held_at.is_some() => break,
            Err(_) => {}
        }
        assert!(began < deadline, "the server never stopped serving");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let came = cluster.master.0.lock().held_at.unwrap();
    assert!(
        last_read < came + gfs_proto::time::VALIDITY,
        "served {:?} after the heartbeat arrived",
        last_read - came
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_get_specific_errors() {
    let mut cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    cluster.grant(2, &[1], &[1]).await.unwrap();
    let peer = cluster.peer(1).clone();
    let inline = |bytes: usize| Source::Inline(Payload::new(0, Bytes::from(vec![1; bytes])));
    let first = cluster.mutation(2);
    cluster.append(1, &first, b"good").await.unwrap();
    let mutation = cluster.mutation(2);
    let append = async |mutation: &Mutation, source: &Source| {
        cluster.links.append(&peer, mutation, source, TIMEOUT).await.map(|reply| reply.offset)
    };
    let write = async |offset: u32, source: &Source| {
        cluster.links.write(&peer, &mutation, offset, source, TIMEOUT).await.map(|reply| reply.offset)
    };
    let limit = CHUNK_BYTES / 4;
    let large = append(&mutation, &inline(limit as usize + 1)).await;
    let (size, limit) = (u64::from(limit) + 1, u64::from(limit));
    assert_eq!(large, Err(Error::TooLarge { what: "record".into(), size, limit }));
    // A write past the end of the chunk is refused, even if its end overflows a `u32`. The SDK never sends
    // such a write.
    for offset in [CHUNK_BYTES - 1, u32::MAX - 1] {
        let past = write(offset, &inline(2)).await;
        assert!(matches!(past, Err(Error::BadArgument { .. })), "{past:?}");
    }
    let unknown = DataId::from_bytes([3; 16]);
    assert_eq!(write(0, &Source::Pushed(unknown, 5)).await, Err(Error::DataUnknown { data: unknown }));
    // Writes and reads at an old or a future version are refused.
    for version in [1, 3] {
        let other = append(&under(version, &mutation), &inline(5)).await;
        let version = ChunkVersion::from_raw(version);
        assert_eq!(other, Err(Error::NotPrimary { handle: CHUNK, version }));
        let outcome = cluster.links.ask_outcome(&peer, CHUNK, version, first.request, TIMEOUT).await;
        assert_eq!(outcome.map(drop), Err(Error::NotPrimary { handle: CHUNK, version }));
    }
    let (asked, here) = (ChunkVersion::from_raw(3), ChunkVersion::from_raw(2));
    let newer = cluster.read_once(1, 3).await;
    assert_eq!(newer, Err(Error::VersionMismatch { handle: CHUNK, asked, here }));
    let nameless = Mutation { request: RequestId::default(), ..mutation.clone() };
    assert!(matches!(append(&nameless, &inline(5)).await, Err(Error::BadArgument { .. })));
    assert!(matches!(append(&mutation, &inline(0)).await, Err(Error::BadArgument { .. })));
    let elsewhere = Mutation { handle: ChunkHandle::from_raw(99), ..mutation.clone() };
    let handle = elsewhere.handle;
    assert_eq!(append(&elsewhere, &inline(5)).await, Err(Error::NoSuchChunk { handle }));
    assert_eq!(&cluster.read(1, 2).await[..], b"good");
    assert_eq!(request_ids(&cluster, 1, 2).await, [(1, first.request.sequence)]);
}
