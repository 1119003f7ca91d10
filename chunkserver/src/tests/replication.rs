//! Grants, mutations, reads and failures across several chunkservers.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkVersion, ClientId, ClusterId, DataId, RequestId, ServerId};
use gfs_proto::link::{Mutation, Source};
use gfs_proto::net::{Net, TcpNet};
use gfs_proto::time::{SystemClock, VALIDITY};
use gfs_proto::{Environment, Error, Result, pb};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{CHUNK, CHUNK_BYTES, Cluster, DEADLINE, SetBack, TIMEOUT, under, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_member_leaves_equal_replicas() {
    let mut cluster = Cluster::start(4).await;
    cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();

    let first = cluster.mutation(1);
    let big = Bytes::from((0..150_000u32).map(|i| i.to_le_bytes()[0]).collect::<Vec<_>>());
    assert_eq!(cluster.write(1, &first, 10, big.clone()).await.unwrap(), 150_010);
    let second = cluster.mutation(1);
    let reply = cluster.append(1, &second, b"record").await.unwrap();
    assert_eq!((reply.offset, reply.committed_length), (150_010, 150_016));
    // A retry has the same outcome and adds nothing.
    assert_eq!(cluster.append(1, &second, b"record").await.unwrap(), reply);
    for server in 1..=3 {
        let bytes = cluster.read(server, 1).await;
        assert_eq!((bytes.len(), &bytes[..10], &bytes[10..150_010]), (150_016, &[0; 10][..], &big[..]));
        assert_eq!(&bytes[150_010..], b"record");
    }
    let master = cluster.master.clone();
    until("the use of the lease was reported", || master.0.lock().uses.iter().any(|used| used.handle == 42))
        .await;

    // One member dies: nothing is acknowledged, and the leader learns which member failed.
    cluster.kill(2).await;
    let third = cluster.mutation(1);
    let error = cluster.append(1, &third, b"lost?").await.unwrap_err();
    assert_eq!(error, Error::MemberFailed { handle: CHUNK, server: ServerId::from_raw(3) });
    until("the failure was reported", || master.0.lock().failures.iter().any(|failure| failure.server == 3))
        .await;
    assert!(cluster.append(1, &third, b"lost?").await.is_err());

    // The next grant has a joiner and another primary. A repeated request finds its first attempt, or is
    // applied for the first time.
    cluster.grant(2, &[2, 1, 4], &[1, 2]).await.unwrap();
    let (second, third) = (under(2, &second), under(2, &third));
    let reply = cluster.append(2, &third, b"lost?").await.unwrap();
    assert_eq!((reply.offset, reply.committed_length), (150_016, 150_021));
    assert_eq!(cluster.append(2, &second, b"record").await.unwrap().offset, 150_010);
    let expected = cluster.read(2, 2).await;
    assert_eq!(&expected[150_010..], b"recordlost?");
    for server in [1, 4] {
        assert_eq!(cluster.read(server, 2).await, expected, "s{server}");
    }
    // The old primary's version has ended.
    assert!(matches!(cluster.append(1, &third, b"lost?").await, Err(Error::NotPrimary { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_appends_have_one_order_until_the_seal() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutations: Vec<_> = (0..100).map(|_| cluster.mutation(1)).collect();
    let appends = mutations.iter().map(|mutation| cluster.append(1, mutation, &[7; 4096]));
    let results = futures::future::join_all(appends).await;
    let mut offsets: Vec<_> =
        results.iter().filter_map(|result| Some(result.as_ref().ok()?.offset)).collect();
    offsets.sort_unstable();
    // The chunk has space for 64 records.
    assert_eq!(offsets, (0..64).map(|i| i * 4096).collect::<Vec<_>>());
    let sealed = results.iter().filter(|result| **result == Err(Error::Sealed { handle: CHUNK })).count();
    assert_eq!(sealed, 36, "{results:?}");
    let lost = mutations[results.iter().position(Result::is_err).unwrap()].request;
    let version = ChunkVersion::from_raw(1);
    let outcome = cluster.links.ask_outcome(cluster.peer(1), CHUNK, version, lost, TIMEOUT).await.unwrap();
    assert_eq!((outcome.offset, outcome.sealed), (None, true));
    assert_eq!(cluster.read(1, 1).await, cluster.read(2, 1).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seal_is_reported_only_when_committed() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let first = cluster.mutation(1);
    cluster.write(1, &first, 0, Bytes::from(vec![1; CHUNK_BYTES as usize - 4])).await.unwrap();
    cluster.kill(1).await;
    let failed = Err(Error::MemberFailed { handle: CHUNK, server: ServerId::from_raw(2) });
    // One append seals the chunk, the others find it sealed. None of them reports the seal before it is
    // committed.
    let late: Vec<_> = (0..8).map(|_| cluster.mutation(1)).collect();
    let appends = late.iter().map(|mutation| cluster.append(1, mutation, b"too long"));
    assert!(futures::future::join_all(appends).await.iter().all(|result| *result == failed));
    let (second, third) = (late[0].clone(), cluster.mutation(1));
    assert_eq!(cluster.append(1, &third, b"too long").await, failed);
    let version = ChunkVersion::from_raw(1);
    let outcome = cluster.links.ask_outcome(cluster.peer(1), CHUNK, version, second.request, TIMEOUT).await;
    assert_eq!(outcome.map(|_| ()), failed.map(|_| ()));
    // The survivor's content has the seal, which is now committed.
    cluster.grant(2, &[1], &[1]).await.unwrap();
    let sealed = Err(Error::Sealed { handle: CHUNK });
    assert_eq!(cluster.append(1, &under(2, &second), b"too long").await, sealed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_primary_keeps_its_data_but_not_its_role() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"kept").await.unwrap();
    cluster.kill(0).await;
    cluster.restart(0).await;
    let again = cluster.mutation(1);
    let master = cluster.master.clone();
    until("the server registers again", || master.0.lock().epochs.len() == 3).await;
    assert!(matches!(cluster.append(1, &again, b"more").await, Err(Error::NotPrimary { .. })));
    // The server can't know whether mutations after its commit mark are committed, because it has no primary
    // to ask. It reports a failure to the leader.
    let doubted = |failure: &pb::MemberFailure| failure.version == 1 && failure.server == 1;
    let master = cluster.master.clone();
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while !master.0.lock().failures.iter().any(doubted) {
        assert!(tokio::time::Instant::now() < deadline, "the unknown commit was not reported");
        assert!(cluster.read_once(1, 1).await.is_err());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // Neither a late activation nor a repeated order makes the server primary again.
    let request =
        pb::ActivateRequest { head: Cluster::head(1), handle: CHUNK.raw(), version: 1, ends_appends: false };
    assert!(cluster.control(1).activate(request).await.is_err());
    cluster.grant(2, &[1, 2], &[1, 2]).await.unwrap();
    assert_eq!(cluster.append(1, &under(2, &again), b"more").await.unwrap().offset, 4);
    assert_eq!(cluster.append(1, &under(2, &mutation), b"kept").await.unwrap().offset, 0);
    assert_eq!(&cluster.read(2, 2).await[..], b"keptmore");
    assert_eq!(&cluster.read(1, 2).await[..], b"keptmore");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_adopts_the_content_with_most_mutations() {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
    let first = cluster.mutation(1);
    cluster.append(1, &first, b"all ").await.unwrap();
    cluster.kill(2).await;
    let second = cluster.mutation(1);
    assert!(cluster.append(1, &second, b"some").await.is_err());
    cluster.restart(2).await;
    let master = cluster.master.clone();
    until("the server registers again", || master.0.lock().epochs.len() == 4).await;
    let reply = cluster.grant(2, &[3, 1], &[3, 1]).await.unwrap();
    assert_eq!(reply.length, 8);
    // The repeated request finds its first attempt, and all replicas have the record.
    assert_eq!(cluster.append(3, &under(2, &second), b"some").await.unwrap().offset, 4);
    for server in [1, 3] {
        assert_eq!(&cluster.read(server, 2).await[..], b"all some");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_pushed_writes_leave_equal_replicas() {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
    let writes: Vec<_> = (0..40u8).map(|i| (i, cluster.mutation(1))).collect();
    let chain: Vec<_> = (1..=3).map(|server| cluster.peer(server).clone()).collect();
    let (cluster, chain) = (&cluster, &chain);
    let writes = writes.into_iter().map(|(i, mutation)| async move {
        let offset = u32::from(i) % 7 * 10_000;
        let payload = Payload::new(offset, Bytes::from(vec![i; 50_000]));
        let data = DataId::from_bytes([i; 16]);
        cluster.links.push(chain, CHUNK, data, &payload, TIMEOUT).await.unwrap();
        let durability = if i % 2 == 0 { pb::Durability::Deferred } else { pb::Durability::Synced };
        let mutation = Mutation { durability, ..mutation };
        let source = Source::Pushed(data, payload.length());
        cluster.links.write(cluster.peer(1), &mutation, offset, &source, TIMEOUT).await.unwrap()
    });
    futures::future::join_all(writes).await;
    let version = ChunkVersion::from_raw(1);
    let request = RequestId { client: ClientId::from_raw(1), sequence: 1000 };
    let sync = Mutation {
        handle: CHUNK,
        version,
        request,
        first_unacked: 0,
        durability: pb::Durability::Synced,
        lock_mark: 0,
    };
    let reply = cluster.links.sync(cluster.peer(1), &sync, TIMEOUT).await.unwrap();
    assert_eq!(reply.committed_length, 110_000);
    let expected = cluster.read(1, 1).await;
    assert_eq!(expected.len(), 110_000);
    for server in [2, 3] {
        assert!(cluster.read(server, 1).await == expected, "s{server} differs");
    }
}

impl Cluster {
    /// Flips a bit at this offset in a server's chunk file. The file is found by its content: the byte 9,
    /// repeated.
    fn rot(&self, server: usize, at_byte: u64) {
        let files = &self.servers[server - 1].files;
        let holds =
            |path: &&PathBuf| files.file_content(path).is_some_and(|bytes| bytes.starts_with(&[9; 1000]));
        files.flip_bit(files.paths().iter().find(holds).unwrap(), 8 * at_byte);
    }

    async fn until_damage_is_reported(&self) {
        let corrupt = |report: &pb::ReportRequest| report.replicas.iter().any(|replica| replica.corrupt);
        until("the damage was reported", || self.master.0.lock().reports.iter().any(corrupt)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_is_found_and_reported() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let first = cluster.mutation(1);
    let data = Bytes::from(vec![9; 200_000]);
    cluster.write(1, &first, 0, data.clone()).await.unwrap();
    assert_eq!(cluster.read(2, 1).await, data);
    cluster.rot(2, 70_000);
    let error = cluster.read_once(2, 1).await.unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    cluster.until_damage_is_reported().await;
    // Every later read of the block reports the damage, even if the scrubber found it first.
    assert_eq!(cluster.read_once(2, 1).await, Err(Error::Corrupt { handle: CHUNK, block: 1 }));
    // Joining a grant repairs the damaged replica.
    cluster.grant(2, &[1, 2], &[1]).await.unwrap();
    assert_eq!(cluster.read(2, 2).await, data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_to_a_single_damaged_member_fails() {
    // Guard alone_unverified (docs/develop/decisions/0021): nothing reads the damaged block before the grant of
    // version 2 is repeated.
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let first = cluster.mutation(1);
    let data = Bytes::from(vec![9; 200_000]);
    cluster.write(1, &first, 0, data.clone()).await.unwrap();
    // Server 1 is the only member of this grant. A later leader repeats the grant after the damage.
    cluster.grant(2, &[1], &[1]).await.unwrap();
    cluster.rot(1, 170_000);
    let given_up = Err(Error::NotPrimary { handle: CHUNK, version: ChunkVersion::from_raw(2) });
    assert_eq!(cluster.grant(2, &[1], &[1]).await, given_up);
    cluster.until_damage_is_reported().await;
    assert_eq!(cluster.grant(3, &[1], &[1]).await, Err(Error::Corrupt { handle: CHUNK, block: 2 }));
    // The leader falls back to the replica of server 2, which it would otherwise have dropped.
    cluster.grant(4, &[1, 2], &[1, 2]).await.unwrap();
    assert_eq!(cluster.read(1, 4).await, data);
}

#[tokio::test(start_paused = true)]
async fn denied_and_excluded_chunks_are_not_served() {
    let mut cluster = Cluster::start(2).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"data").await.unwrap();
    cluster.read(2, 1).await;
    let request = pb::ExcludeRequest { head: Cluster::head(2), handle: CHUNK.raw(), version: 2 };
    let epoch = cluster.control(2).exclude(request).await.unwrap().into_inner().epoch;
    assert_eq!(Some(&epoch), cluster.master.0.lock().epochs.last());
    let refused = Err(Error::NotValidated { handle: CHUNK, damaged: false });
    assert_eq!(cluster.read_once(2, 1).await, refused);
    cluster.read(1, 1).await;
    cluster.master.0.lock().denied = vec![CHUNK.raw()];
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while cluster.read_once(1, 1).await != refused {
        assert!(tokio::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.master.0.lock().denied.clear();
    cluster.read(1, 1).await;
    cluster.master.0.lock().silent = true;
    let deadline = tokio::time::Instant::now() + DEADLINE;
    while cluster.read_once(1, 1).await != refused {
        assert!(tokio::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.master.0.lock().silent = false;
    cluster.read(1, 1).await;
    assert!(cluster.master.0.lock().epochs.len() > 2, "an expired validation starts a new epoch");
}

#[tokio::test(start_paused = true)]
async fn server_stops_serving_3_s_after_the_last_heartbeat() {
    let clock = Arc::new(SetBack { real: SystemClock::new(), back_ms: AtomicU64::new(0) });
    let environment = Environment { clock: clock.clone(), ..Environment::of_test() };
    let mut cluster = Cluster::start_in(environment, 1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"data").await.unwrap();
    cluster.read(1, 1).await;
    let master = cluster.master.clone();
    master.0.lock().travel = Duration::from_millis(700);
    let before = master.0.lock().answered;
    until("an answer is under way", || master.0.lock().answered > before + 1).await;
    // From now on, the fake master answers as a follower, and such answers validate nothing.
    master.0.lock().silent = true;
    let end = tokio::time::Instant::now() + VALIDITY;
    clock.back_ms.store(3_600_000, Ordering::Relaxed);
    tokio::time::sleep_until(end).await;
    assert_eq!(cluster.read_once(1, 1).await, Err(Error::NotValidated { handle: CHUNK, damaged: false }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_orders_of_the_newest_leader_are_obeyed() {
    let cluster = Cluster::start(1).await;
    let head = Cluster::head(1).unwrap();
    let mut control = cluster.control(1);
    let mut probe = async |head: pb::OrderHead| -> Result<()> {
        let request = pb::ProbeRequest { head: Some(head) };
        control.probe(request).await.map(drop).map_err(Error::from)
    };
    probe(head.clone()).await.unwrap();
    let theirs = ClusterId::from_bytes([8; 16]).to_string();
    let other = probe(pb::OrderHead { cluster: theirs, ..head.clone() }).await;
    assert!(matches!(other, Err(Error::WrongCluster { .. })));
    let other = probe(pb::OrderHead { server: 2, ..head.clone() }).await;
    assert!(matches!(other, Err(Error::WrongServer { .. })));
    probe(pb::OrderHead { term: 9, ..head.clone() }).await.unwrap();
    assert!(matches!(probe(head).await, Err(Error::StaleTerm { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_does_not_remove_a_newer_version() {
    let cluster = Cluster::start(1).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    cluster.grant(2, &[1], &[1]).await.unwrap();
    let mut control = cluster.control(1);
    let order = |version_max| pb::DeleteReplicaRequest {
        head: Cluster::head(1),
        handle: CHUNK.raw(),
        version_max,
        more: Vec::new(),
    };
    assert!(!control.delete_replica(order(1)).await.unwrap().into_inner().deleted);
    assert!(control.delete_replica(order(2)).await.unwrap().into_inner().deleted);
    assert!(!control.delete_replica(order(2)).await.unwrap().into_inner().deleted);
    assert_eq!(cluster.read_once(1, 2).await, Err(Error::NoSuchChunk { handle: CHUNK }));
    let master = cluster.master.clone();
    until("the removal was reported", || {
        master.0.lock().reports.iter().any(|report| report.removed == [CHUNK.raw()])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_on_the_port_does_not_stop_the_server() {
    let cluster = Cluster::start(1).await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PRI * garbage", b"GFSDgarbage", b"\0\0\0\0", b"x"] {
        let mut connection = TcpNet.connect(&cluster.peer(1).address).await.unwrap();
        connection.write_all(garbage).await.unwrap();
        connection.shutdown().await.unwrap();
        let mut answer = Vec::new();
        // The server may send an answer, but must close the connection afterwards.
        drop(tokio::time::timeout(DEADLINE, connection.read_to_end(&mut answer)).await.unwrap());
    }
    let probe = pb::ProbeRequest { head: Cluster::head(1) };
    cluster.control(1).probe(probe).await.unwrap();
}

/// The request ids that one member has for the chunk, as the primary collects them.
pub(super) async fn request_ids(cluster: &Cluster, server: u64, version: u64) -> Vec<(u64, u64)> {
    let request = pb::CollectRequest {
        cluster: super::CLUSTER.to_string(),
        server,
        handle: CHUNK.raw(),
        version,
        verify: false,
    };
    let content = cluster.control(server).collect(request).await.unwrap().into_inner().content.unwrap();
    content.requests.iter().filter_map(|one| one.request).map(|id| (id.client, id.sequence)).collect()
}

#[tokio::test(start_paused = true)]
async fn members_agree_after_forgetting_expired_sessions() {
    let mut cluster = Cluster::start(3).await;
    cluster.master.0.lock().keep_ms = 1000;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let old = cluster.mutation(1);
    let other_client = |mutation: &Mutation, client| Mutation {
        request: RequestId { client: ClientId::from_raw(client), ..mutation.request },
        ..mutation.clone()
    };
    let open = other_client(&old, 2);
    cluster.append(1, &old, b"old").await.unwrap();
    cluster.append(1, &open, b"open").await.unwrap();

    // The session of client 1 ends. Its old outcomes are kept for a while, new requests are refused.
    cluster.master.0.lock().expired.push(1);
    let late = cluster.mutation(1);
    let deadline = tokio::time::Instant::now() + DEADLINE;
    let mut taken = 0;
    let refused = loop {
        let request =
            Mutation { request: RequestId { sequence: 1000 + taken, ..late.request }, ..late.clone() };
        match cluster.append(1, &request, b"late").await {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
        assert!(tokio::time::Instant::now() < deadline, "client 1 is still accepted");
        tokio::time::sleep(PAUSE).await;
    };
    assert_eq!(refused, Error::SessionExpired { client: ClientId::from_raw(1) });
    let version = ChunkVersion::from_raw(1);
    let outcome = cluster.links.ask_outcome(cluster.peer(1), CHUNK, version, late.request, TIMEOUT).await;
    assert_eq!(outcome, Err(refused));

    // Later each member forgets the request ids of client 1 and keeps those of client 2.
    for server in [1, 2] {
        while request_ids(&cluster, server, 1).await != [(2, open.request.sequence)] {
            assert!(tokio::time::Instant::now() < deadline, "s{server} still has ids of client 1");
            tokio::time::sleep(PAUSE).await;
        }
    }
    assert_eq!(
        cluster.append(1, &open, b"open").await.unwrap().offset,
        3,
        "the repeated request was applied again"
    );

    // Member 1 has forgotten request ids that member 2 still has. They reconcile and continue.
    let third = other_client(&cluster.mutation(1), 3);
    cluster.append(1, &third, b"third").await.unwrap();
    cluster.kill(1).await;
    {
        let mut said = cluster.master.0.lock();
        said.keep_ms = 0;
        said.expired.push(3);
    }
    while request_ids(&cluster, 1, 1).await != [(2, open.request.sequence)] {
        assert!(tokio::time::Instant::now() < deadline, "s1 still has ids of client 3");
        tokio::time::sleep(PAUSE).await;
    }
    cluster.master.0.lock().keep_ms = 3_600_000;
    cluster.restart(1).await;
    let deadline = tokio::time::Instant::now() + DEADLINE;
    let grant = loop {
        match cluster.grant(2, &[2, 1, 3], &[1, 2]).await {
            Err(_) if tokio::time::Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
            other => break other,
        }
    };
    grant.unwrap();
    let next = other_client(&cluster.mutation(2), 2);
    cluster.append(2, &next, b"next").await.unwrap();
    let expected = cluster.read(2, 2).await;
    assert!(expected.ends_with(b"thirdnext"));
    for server in [1, 3] {
        assert_eq!(cluster.read(server, 2).await, expected, "s{server}");
    }
}

const PAUSE: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_serves_readers_during_the_next_repair() {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1], &[]).await.unwrap();
    let mutation = cluster.mutation(1);
    cluster.append(1, &mutation, b"cold").await.unwrap();
    cluster.grant(2, &[1, 2], &[1]).await.unwrap();
    // Server 1 is lost before anybody has read from server 2. No primary is active until server 3 has its copy.
    let repair = pb::StoreVersionRequest {
        head: Cluster::head(2),
        handle: CHUNK.raw(),
        version: 3,
        members: vec![cluster.peer(2).into(), cluster.peer(3).into()],
        base: vec![2],
        primary: 2,
        keeps_readers: true,
        chunk_bytes: CHUNK_BYTES,
        ..Default::default()
    };
    let mut control = cluster.control(2);
    control.store_version(repair.clone()).await.unwrap();
    assert_eq!(cluster.read(2, 2).await, &b"cold"[..]);
    // A new leader resumes the grant for a truncation.
    control.store_version(pb::StoreVersionRequest { keeps_readers: false, ..repair }).await.unwrap();
    assert!(matches!(cluster.read_once(2, 2).await, Err(Error::VersionMismatch { .. })));
}
