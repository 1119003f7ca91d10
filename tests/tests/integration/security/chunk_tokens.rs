//! Data in a secured cluster: chunk access tokens come and end, and no call of a client with a token fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::ensure;
use bytes::Bytes;
use gfs_client::fs::Gfs;
use gfs_proto::access::chunk_token::ChunkTokens;
use gfs_proto::access::{Token, token_net};
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::link::{CALL_TIMEOUT, Links, Peer, Range, ReadOptions};
use gfs_proto::net::{Net, TcpNet, channel};
use gfs_proto::pb::drafts_client::DraftsClient;
use gfs_proto::pb::master_client::MasterClient;
use gfs_proto::{Environment, Error, frame::Payload, pb};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};

async fn start_secured(chunkservers: usize) -> (Cluster, Gfs) {
    let cluster =
        Cluster::start_in_memory(Shape { closed: true, chunkservers, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    (cluster, fs)
}

fn gfs(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.run_gfs(arguments).unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn net_of(token: &str) -> Arc<dyn Net> {
    token_net(Arc::new(TcpNet), vec![Token::parse(token.trim()).unwrap()], None).unwrap()
}

fn administrator(cluster: &Cluster) -> Arc<dyn Net> {
    net_of(&std::fs::read_to_string(cluster.token_file().unwrap()).unwrap())
}

fn content(bytes: u32) -> Bytes {
    (0..bytes / 4).flat_map(u32::to_le_bytes).collect()
}

/// Streams, appends and small files through handles that stay open, until `stop`.
async fn work(fs: Gfs, rounds: Arc<AtomicU64>, stop: Arc<AtomicBool>) -> anyhow::Result<()> {
    let (piece, small) = (content(300_000), content(100_000));
    let (stream, log) = (fs.create("/stream").await?, fs.create("/log").await?);
    let mut writer = stream.writer(0);
    let mut round = 0;
    while !stop.load(Ordering::Relaxed) {
        writer.write_bytes(piece.clone()).await?;
        writer.flush_data().await?;
        let length = piece.len() as u64;
        ensure!(stream.read_at(round / 2 * length, length).await? == piece, "piece {} differs", round / 2);
        ensure!(log.append(round.to_le_bytes().to_vec()).await? == 8 * round, "record {round} has moved");
        for (name, small) in [("tiny", small.slice(..100)), ("small", small.clone())] {
            fs.write(format!("/{name}-{round}"), &small).await?;
            ensure!(fs.read(format!("/{name}-{round}")).await? == small, "file {round} differs");
        }
        round += 1;
        rounds.store(round, Ordering::Relaxed);
    }
    ensure!(writer.finish().await? == round * piece.len() as u64, "the stream has another length");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_chunk_tokens_and_modes_change() {
    let (cluster, fs) = start_secured(3).await;
    let old = content(3 << 20);
    fs.write("/old", &old).await.unwrap();
    let file = fs.open("/old").await.unwrap();
    let listed = fs.admin().chunks(&file).await.unwrap().remove(0);
    let mut master =
        MasterClient::new(channel(administrator(&cluster), &cluster.masters()[0], TIMEOUT).unwrap());
    let links = Links::new(&Environment { net: administrator(&cluster), ..Environment::real() });

    let (rounds, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
    let working = tokio::spawn(work(fs.clone(), rounds.clone(), stop.clone()));
    // Each change, and whether it ends the chunk access tokens from before.
    let changes: [(&[&str], bool); 6] = [
        (&["access", "renew-passes"], true),
        (&["access", "data", "plain"], false),
        (&["access", "renew-passes"], true),
        (&["access", "data", "tls"], true),
        (&["access", "open"], false),
        (&["access", "close", "--anyway"], false),
    ];
    for (change, ends_chunk_tokens) in changes {
        let locate = pb::LocateRequest { file: file.id().raw(), count: 1, ..Default::default() };
        let chunk = master.locate(locate).await.unwrap().into_inner().chunks.remove(0);
        let links = links.showing(&chunk.passes.into());
        let range = Range {
            handle: listed.handle,
            version: ChunkVersion::from_raw(chunk.version),
            offset: 0,
            length: 4,
        };
        let all_answer = async |is_refusal: bool| {
            for replica in &chunk.replicas {
                let read = links.read(&replica.into(), &range, ReadOptions::default(), CALL_TIMEOUT).await;
                ensure!(
                    if is_refusal { matches!(read, Err(Error::PassRefused { .. })) } else { read.is_ok() },
                    "{read:?}"
                );
            }
            Ok(())
        };
        eventually("the chunk access tokens work", TIMEOUT, async || all_answer(false).await).await.unwrap();
        gfs(&cluster, change);
        eventually("the change has arrived", TIMEOUT, async || all_answer(ends_chunk_tokens).await)
            .await
            .unwrap();
        let before = rounds.load(Ordering::Relaxed);
        let went_on = async || {
            ensure!(
                working.is_finished() || rounds.load(Ordering::Relaxed) >= before + 3,
                "after {change:?}"
            );
            Ok(())
        };
        eventually("the work goes on", TIMEOUT, went_on).await.unwrap();
        assert!(file.read().await.unwrap() == old);
        let replica = fs.admin().read_replica(&listed, &listed.replicas[0], 0, 100).await.unwrap();
        assert_eq!(replica.bytes, old[..100]);
    }
    stop.store(true, Ordering::Relaxed);
    working.await.unwrap().unwrap();
    // An administrator also reads a chunk that another client has listed.
    let other = cluster.connect().await.unwrap();
    assert_eq!(
        other.admin().read_replica(&listed, &listed.replicas[0], 0, 100).await.unwrap().bytes,
        old[..100]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn secured_cluster_repairs_and_keeps_restarted_members() {
    let (mut cluster, fs) = start_secured(4).await;
    let bytes = content(3 << 20);
    fs.write("/healed", &bytes).await.unwrap();
    let log = fs.create("/log").await.unwrap();
    log.append("before ").await.unwrap();
    let servers_of = async |file| {
        let chunk = fs.admin().chunks(file).await.unwrap().remove(0);
        let mut servers = chunk.replicas;
        servers.sort();
        (servers, chunk.primary)
    };

    // After a restart, a member no longer knows from whom it may take mutations.
    let (members, primary) = servers_of(&log).await;
    let member = members.iter().find(|server| Some(server.id) != primary).unwrap();
    let name = cluster.name_at(&member.address).unwrap();
    cluster.restart_cleanly(&name).await.unwrap();
    cluster.wait_until_up().await.unwrap();
    log.append("after").await.unwrap();
    assert_eq!(log.read().await.unwrap(), "before after");
    assert_eq!(servers_of(&log).await.0, members);

    let file = fs.open("/healed").await.unwrap();
    let victim = servers_of(&file).await.0.remove(0).address;
    cluster.kill(&cluster.name_at(&victim).unwrap()).unwrap();
    eventually("every chunk has three equal replicas again", TIMEOUT, async || {
        for chunk in fs.admin().chunks(&file).await? {
            ensure!(
                chunk.replicas.iter().filter(|server| server.address != victim).count() == 3,
                "{chunk:?}"
            );
            let compared = fs.admin().compare_replicas(&file, chunk.index).await?;
            ensure!(compared.is_complete() && !compared.is_corrupt(), "{compared:?}");
        }
        Ok(())
    })
    .await
    .unwrap();
    assert!(file.read().await.unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn draft_is_published_only_by_its_holder() {
    let (cluster, fs) = start_secured(3).await;
    let connect = async |net: Arc<dyn Net>| {
        let channel = channel(net, &cluster.masters()[0], TIMEOUT).unwrap();
        let open = pb::OpenSessionRequest { nonce: Environment::real().random.bits128().to_vec().into() };
        let session = MasterClient::new(channel.clone()).open_session(open).await.unwrap().into_inner();
        (DraftsClient::new(channel), session.client)
    };
    let (mut holder, holders_session) = connect(administrator(&cluster)).await;
    let (mut other, others_session) =
        connect(net_of(&gfs(&cluster, &["user", "add", "other", "--admin"]))).await;

    let at =
        Some(pb::Address { base: gfs_proto::id::EntryId::ROOT.raw(), path: "/file".into(), follow: false });
    let begin = pb::BeginRequest { at: at.clone(), replication: 3, count: 1, late_servers: Vec::new() };
    let draft = holder.begin(begin).await.unwrap().into_inner().drafts.remove(0);
    let servers: Vec<Peer> = draft.servers.iter().map(Peer::from).collect();
    let (handle, payload) = (ChunkHandle::from_raw(draft.handle), Payload::new(0, "secret".into()));
    let links = Links::new(&Environment { net: administrator(&cluster), ..Environment::real() });
    let store = async |chunk_tokens: ChunkTokens| {
        links
            .showing(&chunk_tokens)
            .store_draft(&servers[0], &servers[1..], handle, &payload, CALL_TIMEOUT)
            .await
    };
    assert_eq!(store(ChunkTokens::default()).await, Err(Error::PassRefused { handle }));
    store(draft.passes.into()).await.unwrap();

    let publish = |client, sequence, receipt: &Bytes| pb::PublishRequest {
        request: Some(pb::RequestId { client, sequence, first_unacked: 1 }),
        target: at.clone(),
        length: 6,
        handle: draft.handle,
        servers: servers.iter().map(|peer| peer.server.raw()).collect(),
        receipt: receipt.clone(),
        ..Default::default()
    };
    let empty = fs.create("/empty").await.unwrap().id().raw();
    for (sequence, receipt) in [(1, &Bytes::new()), (3, &draft.receipt)] {
        let whole = publish(others_session, sequence, receipt);
        let pb::PublishRequest { length, handle, servers, receipt, .. } = whole.clone();
        let request =
            Some(pb::RequestId { client: others_session, sequence: sequence + 1, first_unacked: 1 });
        let into = pb::PublishIntoRequest { request, file: empty, length, handle, servers, receipt };
        for refused in [other.publish(whole).await, other.publish_into(into).await] {
            let error = Error::from(refused.unwrap_err());
            assert!(matches!(error, Error::NoSuchChunk { .. }), "{error}");
        }
    }
    holder.publish(publish(holders_session, 1, &draft.receipt)).await.unwrap();
    assert_eq!(fs.read("/file").await.unwrap(), "secret");
    // A repeated request gets its first answer even if its receipt has become invalid.
    holder.publish(publish(holders_session, 1, &Bytes::new())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_lets_only_those_read_who_may() {
    let (cluster, fs) = start_secured(3).await;
    let net = net_of(&gfs(&cluster, &["user", "add", "writer", "--uid", "2000"]));
    let mut master = MasterClient::new(channel(net.clone(), &cluster.masters()[0], TIMEOUT).unwrap());
    let links = Links::new(&Environment { net, ..Environment::real() });
    for (mode, may_read) in [(0o666, true), (0o622, false)] {
        let file = fs.create(format!("/{mode:o}")).mode(mode).await.unwrap();
        file.append("secret").await.unwrap();
        let find = pb::FindLeaseRequest { file: file.id().raw(), ..Default::default() };
        let lease = master.find_lease(find).await.unwrap().into_inner().lease.unwrap();
        let (handle, version) = (ChunkHandle::from_raw(lease.handle), ChunkVersion::from_raw(lease.version));
        let (primary, links) = (Peer::from(&lease.replicas[0]), links.showing(&lease.passes.into()));
        links.ask_outcome(&primary, handle, version, Default::default(), CALL_TIMEOUT).await.unwrap();
        let range = Range { handle, version, offset: 0, length: 6 };
        let read = links.read(&primary, &range, ReadOptions::default(), CALL_TIMEOUT).await;
        assert_eq!(read == Err(Error::PassRefused { handle }), !may_read, "{read:?}");
    }
}
