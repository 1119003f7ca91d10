//! All replicas of a chunk lose power, and an operator decides which one counts (docs/develop/decisions/0020).

use gfs_proto::id::ServerId;
use gfs_proto::random::SeededRandom;
use gfs_proto::{Error, pb};

use super::{CHUNK, CHUNK_BYTES, Cluster};

impl Cluster {
    /// Cuts the power of a server and restarts it.
    async fn cut_power(&mut self, server: usize, seed: u64) {
        self.kill(server).await;
        self.servers[server].files.cut_power(&SeededRandom::new(seed));
        self.restart(server).await;
    }

    async fn inspect(&self, server: u64) -> pb::InspectReplicaReply {
        let request =
            pb::InspectReplicaRequest { head: Self::head(server), handle: CHUNK.raw(), place: false };
        self.control(server).inspect_replica(request).await.unwrap().into_inner()
    }

    /// Makes a grant to a single server, with or without an operator's decision.
    async fn decide(&self, server: u64, version: u64, accepted: bool) -> Result<pb::ReconcileReply, Error> {
        let request = pb::StoreVersionRequest {
            head: Self::head(server),
            handle: CHUNK.raw(),
            version,
            members: vec![self.peer(server).into()],
            base: vec![server],
            primary: server,
            writer: false,
            fresh: false,
            accepted,
            member_uuids: Vec::new(),
            keeps_readers: false,
            chunk_bytes: CHUNK_BYTES,
            ..Default::default()
        };
        let stored = self.control(server).store_version(request).await?.into_inner();
        assert!(stored.partial, "the replica stays partial until it adopts");
        let (head, handle) = (Self::head(server), CHUNK.raw());
        let reconcile = pb::ReconcileRequest {
            head: head.clone(),
            handle,
            version,
            verify: true,
            allows_gaps: true,
            ..Default::default()
        };
        let reply = self.control(server).reconcile(reconcile).await?.into_inner();
        let activate = pb::ActivateRequest { head, handle, version, ends_appends: false };
        self.control(server).activate(activate).await?;
        Ok(reply)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_adopt_an_accepted_replica() {
    let mut cluster = Cluster::start(3).await;
    let absent = pb::InspectReplicaReply::default();
    assert_eq!(cluster.inspect(1).await, absent, "no replica exists before the first grant");
    cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
    let synced = cluster.mutation(1);
    cluster.append(1, &synced, b"synced;").await.unwrap();
    for _ in 0..20 {
        let mut mutation = cluster.mutation(1);
        mutation.durability = pb::Durability::Replicated;
        cluster.append(1, &mutation, b"promised;").await.unwrap();
    }
    let before = cluster.inspect(2).await;
    assert_eq!((before.partial, before.length, before.serial), (false, 7 + 20 * 9, 21));
    for server in 0..3 {
        cluster.cut_power(server, 7 + server as u64).await;
    }
    let mut held = Vec::new();
    for server in 1..=3 {
        let here = cluster.inspect(server).await;
        assert!(here.present && here.partial && !here.corrupt, "{here:?}");
        assert_eq!((here.version, here.adopted, here.committed_length), (1, 1, None));
        // The replica has a prefix of the acknowledged bytes. The prefix includes all synced bytes.
        assert!(
            here.length >= 7 && here.length == 7 + (u32::try_from(here.serial).unwrap() - 1) * 9,
            "{here:?}"
        );
        held.push(here.length);
    }
    // No replica serves the chunk, and without a decision none ever will: guard power_cut_ignored.
    assert!(cluster.read_once(2, 1).await.is_err());
    let refused = cluster.decide(2, 2, false).await.unwrap_err();
    assert!(matches!(refused, Error::NotPrimary { .. }), "{refused}");
    assert!(cluster.inspect(2).await.partial);

    let decided = cluster.decide(2, 3, true).await.unwrap();
    assert_eq!(decided.length, held[1]);
    let whole = cluster.inspect(2).await;
    assert_eq!((whole.partial, whole.adopted, whole.length), (false, 3, held[1]));
    // The others join an ordinary grant, after which the chunk can be written again.
    cluster.grant(4, &[2, 1, 3], &[2]).await.unwrap();
    let after = cluster.mutation(4);
    cluster.append(2, &after, b"after").await.unwrap();
    let content = cluster.read(2, 4).await;
    assert_eq!(content.len(), held[1] as usize + 5);
    assert!(content.starts_with(b"synced;") && content.ends_with(b"after"));
    for server in [1, 3] {
        assert_eq!(cluster.read(server, 4).await, content, "{}", ServerId::from_raw(server));
    }
}
