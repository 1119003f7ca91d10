//! One server and several groups of masters: each group sees and changes only its own replicas.

use std::collections::BTreeSet;

use gfs_proto::Error;
use gfs_proto::access::Mode;
use gfs_proto::path::FilePath;
use gfs_proto::volume::{Group, Volume, VolumeState};

use super::upkeep::{lead, server_on};
use super::*;
use crate::masters::credentials;
use crate::state::groups::Groups;

/// The fake master of a group.
#[derive(Clone)]
struct FakeGroup {
    master: Master,
    listed: Volume,
}

fn volume(number: u32, cluster: u8, masters: Vec<String>) -> Volume {
    Volume {
        group: Group::from_number(number).unwrap(),
        path: FilePath::parse(&format!("/vol{number}")).unwrap(),
        cluster: ClusterId::from_bytes([cluster; 16]),
        masters,
        state: VolumeState::Serving,
        serial: 1,
    }
}

impl FakeGroup {
    async fn start(number: u32, cluster: u8) -> Self {
        let master = Master::default();
        let listed = volume(number, cluster, vec![master.serve().await]);
        master.0.lock().volume_cluster = Some(listed.cluster);
        Self { master, listed }
    }
    fn root_of(cluster: &Cluster) -> Self {
        let listed = Volume { cluster: CLUSTER, ..volume(0, 0, Vec::new()) };
        Self { master: cluster.master.clone(), listed }
    }
    fn said(&self) -> parking_lot::MutexGuard<'_, Said> {
        self.master.0.lock()
    }
    /// The id of a chunk or session in the group's range.
    fn id(&self, number: u64) -> u64 {
        self.listed.group.ids().start + number
    }
    fn head(&self, server: u64) -> Option<pb::OrderHead> {
        Some(pb::OrderHead { cluster: self.listed.cluster.to_string(), term: 1, server })
    }
    /// All handles that were ever reported as present.
    fn reported(&self) -> BTreeSet<u64> {
        self.said().reports.iter().flat_map(|report| &report.replicas).map(|replica| replica.handle).collect()
    }
    async fn wait_for_heartbeats(&self, count: usize) {
        let before = self.said().beats(1);
        until("heartbeats", || self.said().beats(1) >= before + count).await;
    }
    /// Waits until this group gets no heartbeat while `other` gets several.
    async fn wait_for_silence(&self, other: &Self) {
        for _ in 0..20 {
            let before = self.said().beats(1);
            other.wait_for_heartbeats(3).await;
            if self.said().beats(1) == before {
                return;
            }
        }
        panic!("the heartbeats go on");
    }
    fn deletion(&self, handle: u64, more: &[u64]) -> pb::DeleteReplicaRequest {
        let more = more.iter().map(|&handle| pb::GarbageReplica { handle, version_max: 9 }).collect();
        pb::DeleteReplicaRequest { head: self.head(1), handle, version_max: 9, more }
    }
}

impl Cluster {
    /// Starts servers with a root group and two volumes.
    async fn with_volumes(servers: usize) -> (Self, [FakeGroup; 3]) {
        let cluster = Self::start(servers).await;
        let groups =
            [FakeGroup::root_of(&cluster), FakeGroup::start(1, 11).await, FakeGroup::start(2, 12).await];
        cluster.list([&groups[1].listed, &groups[2].listed]);
        until("registered at all groups", || {
            groups.iter().all(|group| group.said().beating.len() == servers)
        })
        .await;
        (cluster, groups)
    }

    fn list<'a>(&self, volumes: impl IntoIterator<Item = &'a Volume>) {
        self.master.0.lock().volumes = volumes.into_iter().map(Into::into).collect();
    }

    /// Grants chunk 1 of a group. The first member is the primary, and the only one with earlier content.
    async fn grant_in(&self, group: &FakeGroup, version: u64, members: &[u64]) {
        let (handle, primary) = (group.id(1), members[0]);
        for server in members {
            let request = pb::StoreVersionRequest {
                head: group.head(*server),
                handle,
                version,
                members: members.iter().map(|id| self.peer(*id).into()).collect(),
                base: if version == 1 { Vec::new() } else { vec![primary] },
                primary,
                writer: true,
                fresh: version == 1,
                chunk_bytes: CHUNK_BYTES,
                ..Default::default()
            };
            self.control(*server).store_version(request).await.unwrap();
        }
        let (mut control, head) = (self.control(primary), group.head(primary));
        let request = pb::ReconcileRequest { head: head.clone(), handle, version, ..Default::default() };
        control.reconcile(request).await.unwrap();
        control.activate(pb::ActivateRequest { head, handle, version, ends_appends: false }).await.unwrap();
    }

    /// Makes chunk 1 of a group on server 1, with the group's path as its content. Session 1 of the group writes it.
    async fn fill(&mut self, group: &FakeGroup) -> Mutation {
        self.grant_in(group, 1, &[1]).await;
        let request = RequestId { client: ClientId::from_raw(group.id(1)), sequence: 1 };
        let mutation = Mutation { handle: ChunkHandle::from_raw(group.id(1)), request, ..self.mutation(1) };
        let source = Source::Inline(Payload::new(0, group.listed.path.to_string().into()));
        self.links.append(self.peer(1), &mutation, &source, TIMEOUT).await.unwrap();
        mutation
    }

    async fn read_in(&self, group: &FakeGroup, server: u64, version: u64) -> Result<Bytes> {
        let (handle, version) = (ChunkHandle::from_raw(group.id(1)), ChunkVersion::from_raw(version));
        let range = Range { handle, version, offset: 0, length: CHUNK_BYTES };
        Ok(self.links.read(self.peer(server), &range, ReadOptions::default(), TIMEOUT).await?.bytes)
    }

    async fn wait_for_read(&self, group: &FakeGroup, server: u64, version: u64, expected: Result<Bytes>) {
        let deadline = tokio::time::Instant::now() + DEADLINE;
        loop {
            let read = self.read_in(group, server, version).await;
            if read == expected {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "{}: {read:?}", group.listed.path);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn wait_for_content(&self, group: &FakeGroup, server: u64, version: u64) {
        self.wait_for_read(group, server, version, Ok(group.listed.path.to_string().into())).await;
    }

    async fn stop_cleanly(&mut self) {
        self.servers[0].stop.cancel();
        self.servers[0].task.take().unwrap().await.unwrap().unwrap();
    }

    fn chunk_file_count(&self) -> usize {
        self.servers[0].files.paths().iter().filter(|path| path.starts_with("/data/chunks")).count()
    }
}

fn not_validated(group: &FakeGroup) -> Result<Bytes> {
    Err(Error::NotValidated { handle: ChunkHandle::from_raw(group.id(1)), damaged: false })
}

#[tokio::test(start_paused = true)]
async fn each_group_hears_only_of_its_own_replicas_and_sessions() {
    let (mut cluster, groups) = Cluster::with_volumes(2).await;
    for group in &groups {
        cluster.fill(group).await;
        cluster.grant_in(group, 2, &[1, 2]).await;
        cluster.wait_for_content(group, 2, 2).await;
    }
    cluster.stop_cleanly().await;
    assert!(groups.iter().all(|group| group.said().left.len() == 1), "each leader is told of the stop");

    // The root group is down, and the server knows the volumes from its disk.
    groups[0].said().silent = true;
    cluster.restart(0).await;
    for group in &groups[1..] {
        cluster.wait_for_content(group, 1, 2).await;
    }
    assert_eq!(cluster.read_in(&groups[0], 1, 2).await, not_validated(&groups[0]));
    groups[0].said().silent = false;
    cluster.list([]);
    cluster.wait_for_content(&groups[0], 1, 2).await;

    for group in &groups {
        until("asked for sessions", || !group.said().asked_clients.is_empty()).await;
        group.wait_for_heartbeats(2).await;
        assert_eq!(group.reported(), BTreeSet::from([group.id(1)]));
        let said = group.said();
        assert_eq!(said.asked_clients, BTreeSet::from([group.id(1)]));
        let heartbeat = &said.last_heartbeats[&1];
        assert_eq!((heartbeat.chunks, heartbeat.disks[0].chunks), (1, 3));
        let is_root = group.listed.group.is_root();
        let stored = groups[1..].iter().filter(|_| is_root).map(|volume| pb::Volume::from(&volume.listed));
        assert_eq!((heartbeat.traffic.is_some(), heartbeat.volumes.clone()), (is_root, stored.collect()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orders_about_replicas_of_other_groups_are_refused() {
    let (mut cluster, groups) = Cluster::with_volumes(1).await;
    for group in &groups {
        cluster.fill(group).await;
    }
    let mut control = cluster.control(1);
    for (sender, owner) in [(0, 1), (1, 0), (1, 2)].map(|(sender, owner)| (&groups[sender], &groups[owner])) {
        let (own, foreign) = (sender.id(1), owner.id(1));
        let refused = control.delete_replica(sender.deletion(foreign, &[])).await.unwrap_err();
        assert!(matches!(refused.into(), Error::WrongCluster { .. }));
        let refused = control.delete_replica(sender.deletion(own, &[foreign])).await.unwrap_err();
        assert!(matches!(refused.into(), Error::BadArgument { .. }));
        let (head, copy) = (sender.head(1), foreign);
        let onto = pb::CopyReplicaRequest {
            head,
            handle: own,
            version: 1,
            copy,
            copy_version: 2,
            ..Default::default()
        };
        assert!(matches!(control.copy_replica(onto).await.unwrap_err().into(), Error::BadArgument { .. }));
    }
    // A new leader of one group deposes no leader of another.
    let head = groups[1].head(1).map(|head| pb::OrderHead { term: 9, ..head });
    groups[1].said().term = 9;
    control.probe(pb::ProbeRequest { head }).await.unwrap();
    let stale = control.probe(pb::ProbeRequest { head: groups[1].head(1) }).await.unwrap_err();
    assert!(matches!(stale.into(), Error::StaleTerm { .. }));
    for group in &groups {
        cluster.wait_for_content(group, 1, 1).await;
    }
    assert!(
        control.delete_replica(groups[2].deletion(groups[2].id(1), &[])).await.unwrap().get_ref().deleted
    );
}

#[tokio::test(start_paused = true)]
async fn reused_number_is_refused_and_moved_masters_are_followed() {
    let (mut cluster, [root, first, second]) = Cluster::with_volumes(1).await;
    cluster.fill(&first).await;
    let (usurper, restored) = (FakeGroup::start(1, 99).await, FakeGroup::start(2, 12).await);
    cluster.list([&usurper.listed, &restored.listed]);
    restored.wait_for_heartbeats(1).await;
    second.wait_for_silence(&restored).await;
    cluster.stop_cleanly().await;
    cluster.restart(0).await;
    cluster.wait_for_content(&first, 1, 1).await;
    root.wait_for_heartbeats(3).await;
    assert_eq!(usurper.said().uuids.len(), 0);
    assert_eq!(root.said().last_heartbeats[&1].volumes, [(&first.listed).into(), (&restored.listed).into()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volume_is_on_the_disk_before_its_masters_hear_of_the_server() {
    let cluster = Cluster::start(1).await;
    let (root, volume) = (FakeGroup::root_of(&cluster), FakeGroup::start(1, 11).await);
    let blocked =
        cluster.servers[0].files.block_operation(gfs_memory_files::FileOperation::Write, "identity");
    cluster.list([&volume.listed]);
    assert!(tokio::task::block_in_place(|| blocked.wait_for_blocked_threads(1)));
    root.wait_for_heartbeats(7).await;
    assert_eq!(volume.said().uuids.len(), 0);
    drop(blocked);
    volume.wait_for_heartbeats(1).await;
}

#[tokio::test(start_paused = true)]
async fn refusal_by_a_volume_does_not_end_the_server() {
    let mut cluster = Cluster::start(1).await;
    let (root, volume) = (FakeGroup::root_of(&cluster), FakeGroup::start(1, 11).await);
    volume.said().refusal = Some(Error::bad_argument("a copy"));
    cluster.list([&volume.listed]);
    until("refused", || volume.said().refusal.is_none()).await;
    volume.wait_for_heartbeats(1).await;
    root.wait_for_heartbeats(1).await;
    cluster.stop_cleanly().await;
}

#[tokio::test(start_paused = true)]
async fn lost_volume_is_left_at_once_and_removed_one_when_swept() {
    let (mut cluster, [root, lost, removed]) = Cluster::with_volumes(1).await;
    cluster.fill(&lost).await;
    cluster.fill(&removed).await;
    let in_state = |group: &FakeGroup, state| Volume { state, ..group.listed.clone() };
    cluster.list([&in_state(&lost, VolumeState::Lost), &in_state(&removed, VolumeState::Removed)]);
    lost.wait_for_silence(&removed).await;
    let handle = ChunkHandle::from_raw(lost.id(1));
    assert_eq!(
        cluster.read_in(&lost, 1, 1).await,
        Err(Error::MemberFailed { handle, server: ServerId::from_raw(1) })
    );
    let mut control = cluster.control(1);
    assert!(control.delete_replica(lost.deletion(lost.id(1), &[])).await.is_err());
    assert!(control.delete_replica(removed.deletion(removed.id(1), &[])).await.unwrap().get_ref().deleted);
    removed.wait_for_silence(&root).await;

    // Both states are on the disk. A root group that was restored may list the lost volume again.
    cluster.list([]);
    cluster.stop_cleanly().await;
    let before = [&lost, &removed].map(|group| group.said().epochs.len());
    cluster.restart(0).await;
    root.wait_for_heartbeats(3).await;
    assert_eq!([&lost, &removed].map(|group| group.said().epochs.len()), before);
    assert_eq!((root.reported().len(), cluster.chunk_file_count()), (0, 1));
    cluster.list([&lost.listed]);
    cluster.wait_for_content(&lost, 1, 1).await;
}

#[tokio::test(start_paused = true)]
async fn replaced_masters_are_not_followed_again() {
    let (mut cluster, [root, replaced, _]) = Cluster::with_volumes(1).await;
    let mut restored = FakeGroup::start(1, 11).await;
    restored.listed.serial = 2;
    cluster.list([&restored.listed]);
    restored.wait_for_heartbeats(3).await;
    replaced.wait_for_silence(&restored).await;

    // The root group is restored from a backup with the former masters.
    cluster.list([&replaced.listed]);
    let before = replaced.said().beats(1);
    root.wait_for_heartbeats(3).await;
    cluster.stop_cleanly().await;
    cluster.restart(0).await;
    restored.wait_for_heartbeats(6).await;
    assert_eq!(replaced.said().beats(1), before);

    // An operator attaches them.
    cluster.list([&Volume { serial: 3, ..replaced.listed.clone() }]);
    replaced.wait_for_heartbeats(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_that_one_leader_finds_outdated_is_so_for_all() {
    let (mut cluster, groups) = Cluster::with_volumes(1).await;
    for group in &groups {
        cluster.fill(group).await;
    }
    cluster.stop_cleanly().await;
    groups[1].said().stamps.values_mut().for_each(|stamp| *stamp = Bytes::from_static(&[9; 16]));
    cluster.restart(0).await;
    for group in &groups {
        let is_restored = |report: &pb::ReportRequest| report.replicas.iter().any(|replica| replica.restored);
        until("reported as restored", || group.said().reports.iter().any(is_restored)).await;
        assert_eq!(cluster.read_in(group, 1, 1).await, not_validated(group));
    }
}

#[tokio::test(start_paused = true)]
async fn newer_policy_of_a_volume_is_not_taken_but_awaited() {
    let (mut cluster, [root, volume, other]) = Cluster::with_volumes(1).await;
    cluster.fill(&volume).await;
    let closed = pb::AccessPolicy { serial: 5, mode: Mode::Closed.to_wire(), ..Default::default() };
    let pass_key = vec![1; 32].into();
    volume.said().access = Some(pb::AccessUpdate { policy: Some(closed), pass_key, oldest_pass_epoch: 5 });
    volume.wait_for_heartbeats(3).await;
    cluster.wait_for_content(&volume, 1, 1).await;
    // Only the root group could bring the server up to date.
    root.said().silent = true;
    volume.wait_for_silence(&other).await;
    cluster.wait_for_read(&volume, 1, 1, not_validated(&volume)).await;
    root.said().silent = false;
    cluster.wait_for_content(&volume, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_brings_no_chunk_token_key_and_waits_for_that_of_the_root() {
    let (_files, root) = server_on(&["/a"]);
    let groups = Groups::new(root.clone());
    let volume = groups.load_volume(&volume(1, 11, Vec::new())).unwrap();
    assert_eq!(groups.check_access_is_current(volume), Ok(()));
    root.gate
        .set_policy(pb::AccessPolicy { mode: Mode::Closed.to_wire(), ..Default::default() })
        .await
        .unwrap();
    let update = |oldest_pass_epoch| pb::AccessUpdate {
        policy: None,
        pass_key: vec![1; 32].into(),
        oldest_pass_epoch,
    };
    groups.compare_access(volume, Some(&update(5)));
    assert!(groups.check_access_is_current(volume).is_err());
    credentials::take_access_update(&root, update(5), &[]);
    for (epoch, is_current) in [(4, true), (5, true), (6, false)] {
        groups.compare_access(volume, Some(&update(epoch)));
        assert_eq!(groups.check_access_is_current(volume).is_ok(), is_current);
        assert_eq!(root.gate.pass_check().unwrap().oldest_epoch, 5);
    }
}

#[test]
fn root_group_has_all_ranges_only_until_the_first_volume() {
    let (_files, root) = server_on(&["/a"]);
    let high = ChunkHandle::from_raw(Group::from_number(5).unwrap().ids().start + 1);
    lead(&root, high.raw());
    let groups = Groups::new(root.clone());
    assert!(groups.for_frame(high).is_ok_and(|server| server.find_chunk(high).is_some()));
    groups.load_volume(&volume(1, 11, Vec::new())).unwrap();
    assert!(groups.for_frame(high).is_err() && groups.for_order(high.raw()).is_err());
    assert!(root.with_chunk_or_create(high, |_| Ok(())).is_err());
    assert_eq!((root.chunk_count(), root.store.list().len()), (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_reporter_tells_each_leader_its_last_epoch() {
    let (one, other) = (FakeGroup::start(1, 11).await, FakeGroup::start(2, 12).await);
    let line = |group: &FakeGroup, epoch| {
        format!("{} 1 {epoch} {}\n", group.listed.cluster, group.listed.masters[0])
    };
    let input = [line(&one, 5), line(&other, 8), line(&one, 6)].concat();
    crate::report_end_of_chunkserver(input.as_bytes(), &[], &Environment::real()).await.unwrap();
    assert_eq!([&one, &other].map(|group| group.said().left.clone()), [[6], [8]]);
}

#[test]
fn each_group_reports_exactly_its_own_shards() {
    use crate::state::inventory::Inventory;
    use crate::store::PieceMeta;

    let (_files, root) = server_on(&["/a", "/b"]);
    let pieces_of = |group: Group| -> BTreeSet<u64> {
        let chunks = group.ids().skip(1).take(5).map(ChunkHandle::from_raw);
        chunks.flat_map(|chunk| chunk.pieces().step_by(5)).map(ChunkHandle::raw).collect()
    };
    for piece in (0..3).filter_map(Group::from_number).flat_map(pieces_of) {
        let version = ChunkVersion::from_raw(1);
        let synced = root.store.stage(ChunkHandle::from_raw(piece), 0).unwrap().sync().unwrap();
        synced.commit(PieceMeta { version, adopted: version, ..PieceMeta::default() }).unwrap();
    }
    let groups = Groups::new(root);
    for number in [1, 2] {
        groups.load_volume(&volume(number.into(), number, Vec::new())).unwrap();
    }
    for (server, size) in groups.all().flat_map(|server| [(server, 2), (server, 7), (server, 1000)]) {
        let first = Some(server.page_after(None, size));
        let pages = std::iter::successors(first, |page| Some(server.page_after(Some(page.up_to?), size)));
        let reported: Vec<u64> = pages.take(100).flat_map(|page| page.replicas).map(|it| it.handle).collect();
        assert_eq!(reported, Vec::from_iter(pieces_of(server.group)), "{}, pages of {size}", server.group);
        assert_eq!(server.chunk_count(), 20);
    }
}
