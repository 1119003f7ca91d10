//! Leases are looked up by file and chunk index, even if the client remembers another handle.

use super::*;

/// Starts three chunkservers and creates the file "/f" with two chunks. Returns the session, the file and the
/// leases.
async fn written(stage: &Stage, yes: &Yes) -> (u64, u64, Vec<pb::Lease>) {
    let client = stage.session().await;
    for number in 1..=3 {
        let server = chunkserver(stage, number, yes.clone()).await;
        heartbeat(stage, server, 1).await;
    }
    let (registry, stop) = (RegistryClient::new(stage.channel()), stage.stop.clone());
    tokio::spawn(async move {
        while !stop.is_cancelled() {
            for server in 1..=3 {
                let (total_bytes, free_bytes) = (1 << 40, 1 << 39);
                let request = pb::HeartbeatRequest {
                    server,
                    epoch: 1,
                    reported: 1,
                    total_bytes,
                    free_bytes,
                    ..Default::default()
                };
                // Ignore errors: the next heartbeat follows soon.
                drop(registry.clone().heartbeat(request).await);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    let mut master = MasterClient::new(stage.channel());
    let create = pb::CreateRequest { request: id(client, 1), path: "/f".into(), replication: 0 };
    let created = master.create(create).await.unwrap().into_inner();
    let (file, mut rev) = (created.entry.unwrap().id, created.rev);
    let mut leases = Vec::new();
    for index in 0..2 {
        let request = id(client, 2 + u64::from(index));
        let add = pb::AddChunkRequest { request, file, expected_count: index, last_index: 0 };
        let add = async |mut master: MasterClient<Channel>| master.add_chunk(add).await;
        let added = stage.patiently(add).await.unwrap();
        // The returned log index must include the grant, so that the client never reads a state without the
        // grant.
        assert!(added.rev >= rev + 2, "{} is the index of the chunk, not that of its grant", added.rev);
        rev = added.rev;
        leases.push(added.lease.unwrap());
    }
    (client, file, leases)
}

async fn find(stage: &Stage, request: pb::FindLeaseRequest) -> Result<pb::Lease> {
    let find = async |mut master: MasterClient<Channel>| master.find_lease(request).await;
    Ok(stage.patiently(find).await?.lease.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_failure_of_another_chunk_is_ignored() {
    let (stage, yes) = (Stage::new().await, Yes::default());
    let (_, file, leases) = written(&stage, &yes).await;
    for (index, lease) in (0..).zip(&leases) {
        let found = find(&stage, pb::FindLeaseRequest { file, index, ..Default::default() }).await.unwrap();
        assert_eq!((found.handle, found.version), (lease.handle, lease.version));
    }
    let nobody = pb::FindLeaseRequest { handle: leases[0].handle, ..Default::default() };
    assert!(
        matches!(find(&stage, nobody).await, Err(Error::BadArgument { .. })),
        "a handle alone is not enough"
    );
    for request in [
        pb::FindLeaseRequest { file, index: 2, handle: leases[0].handle, ..Default::default() },
        pb::FindLeaseRequest { file: file + 1, handle: leases[0].handle, ..Default::default() },
    ] {
        let found = find(&stage, request).await;
        assert!(matches!(found, Err(Error::NotFound { .. })), "{request:?}: {found:?}");
    }
    // The client reports a failure of the second chunk at version 1, but asks for a lease of the first chunk.
    let (failed_version, failed_server) = (leases[0].version, leases[0].primary);
    let hint = |handle| pb::FindLeaseRequest {
        file,
        index: 0,
        failed_version,
        failed_server,
        handle,
        ..Default::default()
    };
    yes.orders.lock().clear();
    find(&stage, hint(leases[1].handle)).await.unwrap();
    assert_eq!(
        std::mem::take(&mut *yes.orders.lock()),
        ["activate v1"],
        "the primary only hears of its successor"
    );
    find(&stage, hint(leases[0].handle)).await.unwrap();
    assert_eq!(*yes.orders.lock(), ["activate v1"; 2], "the primary is also checked");
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_after_a_snapshot_causes_no_copy() {
    let (stage, yes) = (Stage::new().await, Yes::default());
    let (client, file, leases) = written(&stage, &yes).await;
    let renews = pb::FindLeaseRequest { file, handle: leases[0].handle, renews: true, ..Default::default() };
    assert_eq!(find(&stage, renews).await.unwrap().version, leases[0].version);
    let request = pb::SnapshotRequest { request: id(client, 4), source: "/f".into(), target: "/s".into() };
    let snapshot = async |mut master: MasterClient<Channel>| master.snapshot(request.clone()).await;
    stage.patiently(snapshot).await.unwrap();
    let renew = async |mut master: MasterClient<Channel>| master.find_lease(renews).await;
    assert_eq!(stage.patiently(renew).await.unwrap().lease, None);
    assert!(!yes.orders.lock().iter().any(|order| order.starts_with("copy")));
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_of_a_shared_chunk_causes_no_copy() {
    let (stage, yes) = (Stage::new().await, Yes::default());
    let (client, file, leases) = written(&stage, &yes).await;
    let request = pb::SnapshotRequest { request: id(client, 4), source: "/f".into(), target: "/s".into() };
    let snapshot = async |mut master: MasterClient<Channel>| master.snapshot(request.clone()).await;
    stage.patiently(snapshot).await.unwrap();
    let reads = pb::FindLeaseRequest { file, index: 0, reads: true, ..Default::default() };
    let find = async |mut master: MasterClient<Channel>| master.find_lease(reads).await;
    assert_eq!(stage.patiently(find).await.unwrap().lease, None);
    let locate = pb::LocateRequest { file, first: 0, count: 1, freshness: None };
    let locate = async |mut master: MasterClient<Channel>| master.locate(locate).await;
    assert_eq!(stage.patiently(locate).await.unwrap().chunks[0].handle, leases[0].handle);
    assert!(!yes.orders.lock().iter().any(|order| order.starts_with("copy")));
    stage.end().await;
}

#[tokio::test(start_paused = true)]
async fn outdated_handle_yields_the_current_chunk() {
    let (stage, yes) = (Stage::new().await, Yes::default());
    let (client, file, leases) = written(&stage, &yes).await;
    let old = leases[0].handle;
    let request = pb::SnapshotRequest { request: id(client, 4), source: "/f".into(), target: "/s".into() };
    let snapshot = async |mut master: MasterClient<Channel>| master.snapshot(request.clone()).await;
    let copy = stage.patiently(snapshot).await.unwrap().entry.unwrap().id;
    let of = |file| pb::FindLeaseRequest { file, index: 0, handle: old, ..Default::default() };
    let own = find(&stage, of(file)).await.unwrap().handle;
    assert_ne!(own, old, "the old chunk belongs to the snapshot");
    let other = find(&stage, of(copy)).await.unwrap().handle;
    assert!(other != old && other != own, "a backup of the masters may still share the old chunk");

    let request = pb::DeleteRequest { request: id(client, 5), path: "/s".into(), recursive: false };
    let delete = async |mut master: MasterClient<Channel>| master.delete(request.clone()).await;
    stage.patiently(delete).await.unwrap();
    let gone = find(&stage, of(copy)).await;
    assert!(matches!(gone, Err(Error::NotFound { .. })), "{gone:?}");
    assert_eq!(find(&stage, of(file)).await.unwrap().handle, own);
    stage.end().await;
}

#[tokio::test(start_paused = true)]
async fn early_chunk_waits_for_the_one_before_it() {
    let (stage, yes) = (Stage::new().await, Yes::default());
    let (client, file, _) = written(&stage, &yes).await;
    let add = pb::AddChunkRequest { request: id(client, 4), file, expected_count: 3, last_index: 0 };
    let began = tokio::time::Instant::now();
    let refused =
        stage.patiently(async |mut master: MasterClient<Channel>| master.add_chunk(add).await).await;
    assert!(matches!(refused, Err(Error::BadArgument { .. })), "{refused:?}");
    assert!(began.elapsed() >= Duration::from_millis(250));
    stage.end().await;
}
