//! Tests of how coded chunks are counted, and which repairs are planned for them.

use gfs_plan::health::Health;
use gfs_proto::blocks::BadBlocks;
use gfs_proto::coding::{Code, DescriptionHash, ShardIndex};
use gfs_proto::id::Epoch;
use gfs_proto::time::UnixMs;
use gfs_state::{CodedForm, Form};

use crate::cluster::{DrainProgress, RackCheck, Report, chunk_health, stored_handle};
use crate::leader::tests::*;

/// A chunk with the code 4+2. Shard `i` begins on server `i + 1`.
struct Coded {
    stage: Stage,
    handle: ChunkHandle,
    source: ChunkVersion,
}

impl Coded {
    async fn new(servers: u64) -> Self {
        let stage = Stage::new(servers);
        let handle = stage.leased_chunk().await;
        stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::read_only()).await.unwrap();
        let coded = Self { source: stage.chunk(handle).version, stage, handle };
        coded.name([1, 2, 3, 4, 5, 6]);
        coded.pass(30).await;
        coded
    }

    /// Confirms a grant with these holders, which then report their shards. 0 leaves a shard out.
    fn name(&self, holders: [u64; 6]) {
        let (handle, code) = (self.handle, Code::new(4, 2).unwrap());
        let shards: Vec<_> = code.indexes().zip(holders.map(server)).filter(|(_, at)| at.raw() > 0).collect();
        let description = DescriptionHash::from_bytes([1; 32]);
        let coded =
            CodedForm { code, length: 4 << 20, source: self.source, description, shards: shards.clone() };
        let (form, expected_version) =
            (Form::Shards { coded, taken_back: Vec::new() }, self.stage.chunk(handle).version);
        self.stage.propose(Command::PrepareForm { handle, expected_version, form }).unwrap();
        let version = self.stage.chunk(handle).version;
        self.stage
            .propose(Command::ConfirmGrant { handle, version, lease_expires_at: UnixMs::default() })
            .unwrap();
        shards
            .into_iter()
            .for_each(|(index, at)| self.report(at.raw(), index.into(), Some(self.whole()), None));
    }

    fn whole(&self) -> ReportedReplica {
        ReportedReplica { version: self.stage.chunk(self.handle).confirmed, ..ReportedReplica::default() }
    }

    fn report(&self, raw: u64, index: u32, shard: Option<ReportedReplica>, bad: Option<BadBlocks>) {
        let stored = stored_handle(self.handle, ShardIndex::new(index));
        self.stage.soft.with(|cluster, view, now| {
            let report = Report {
                catches_up: false,
                epoch: Epoch::from_raw(1),
                sequence: cluster.server(server(raw)).unwrap().last_report_sequence() + 1,
                full: None,
                replicas: Vec::from_iter(shard.map(|shard| (stored, shard))),
                bad_blocks: Vec::from_iter(bad.map(|bad| (stored, bad))),
                footprints: Default::default(),
                removed: Vec::from_iter(shard.is_none().then_some(stored)),
            };
            assert!(cluster.add_report(server(raw), &report, view, now));
        });
    }

    fn damage(&self, index: u32, block: u32) {
        let bad = BadBlocks { corrupt: [block].into_iter().collect(), ..BadBlocks::default() };
        self.report(
            u64::from(index) + 1,
            index,
            Some(ReportedReplica { damaged: true, ..self.whole() }),
            Some(bad),
        );
    }

    async fn pass(&self, seconds: u32) {
        for _ in 0..seconds {
            self.stage.pass(Duration::from_secs(1)).await;
            self.stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        }
    }

    async fn kill(&self, servers: &[u64]) {
        servers.iter().for_each(|raw| self.stage.servers.set(*raw, Mood::Dead));
        self.pass(6).await;
    }

    fn drain(&self, raw: u64) {
        self.stage
            .propose(Command::PlanServer { server: server(raw), drains: Some(true), maintenance_until: None })
            .unwrap();
    }

    /// The margin plus one, and what `gfs fsck` says.
    fn health(&self) -> (u32, Health) {
        let chunk = self.stage.chunk(self.handle);
        self.stage.soft.with(|cluster, view, now| {
            let live = cluster.counted.weak().get(self.handle).map_or(3, |weak| weak.live);
            (live, chunk_health(&chunk, &cluster.known_replicas(&chunk, view, now)))
        })
    }

    fn plan(&self) -> String {
        self.plan_of(&self.stage.duties())
    }

    fn plan_of(&self, duties: &Duties) -> String {
        let Some((_, job)) = duties.repairer.plan_and_reserve_repairs().unwrap().pop() else {
            return String::new();
        };
        let change = job.shards.unwrap();
        match change.make.first() {
            Some((index, at)) => format!("make {index} on {at} from {}", 1 + job.copy.also_from.len()),
            None => format!("take back {:?}", change.take_back),
        }
    }

    fn denied(&self, raw: u64) -> Vec<ChunkHandle> {
        self.stage
            .soft
            .with(|cluster, _, _| cluster.server(server(raw)).unwrap().denied.iter().copied().collect())
    }
}

#[tokio::test(start_paused = true)]
async fn members_serve_only_the_named_pieces() {
    // Guard old_piece_validated: a member's leftover replica is denied, whatever its version is.
    let coded = Coded::new(7).await;
    coded.stage.reports(1, coded.handle, coded.whole(), 3);
    coded.report(5, 0, Some(coded.whole()), None);
    coded.stage.soft.with(|cluster, view, now| cluster.refresh_all_chunks(view, now));
    coded.pass(15).await;
    let unnamed = stored_handle(coded.handle, ShardIndex::new(0));
    assert_eq!([1, 4, 5].map(|raw| coded.denied(raw)), [vec![coded.handle], vec![], vec![unnamed]]);
    assert_eq!((coded.health(), coded.plan()), ((3, Health::Healthy), String::new()));
}

#[tokio::test(start_paused = true)]
async fn silent_server_is_awaited_while_a_margin_is_left() {
    let coded = Coded::new(7).await;
    // A volume stores the default, too.
    coded.stage.propose(Command::SetLostAfter { lost_after_ms: 10_000 }).unwrap();
    coded.kill(&[2]).await;
    coded.pass(14 * 60).await;
    assert_eq!((coded.health(), coded.plan()), ((2, Health::BelowGoal), String::new()));
    coded.pass(61).await;
    assert_eq!(coded.plan(), "make 1 on s7 from 4");
}

#[tokio::test(start_paused = true)]
async fn chunk_without_margin_is_repaired_at_once() {
    // Guard members_are_not_margin: four live members are more than three replicas, and yet the last ones.
    let coded = Coded::new(7).await;
    coded.kill(&[2, 5]).await;
    assert_eq!((coded.health(), coded.plan().as_str()), ((1, Health::BelowGoal), "make 1 on s7 from 4"));
    coded.kill(&[6]).await;
    assert_eq!((coded.health(), coded.plan()), ((0, Health::Away), String::new()));
}

#[tokio::test(start_paused = true)]
async fn shard_of_a_lost_disk_is_made_again_without_waiting() {
    let coded = Coded::new(6).await;
    coded.report(3, 2, None, None);
    assert_eq!(coded.plan(), "make 2 on s3 from 4");
}

#[tokio::test(start_paused = true)]
async fn rack_in_maintenance_causes_no_repair() {
    let coded = Coded::new(7).await;
    for server in [1, 2].map(server) {
        let maintenance_until = Some(UnixMs::from_raw(1 << 40));
        coded.stage.propose(Command::PlanServer { server, drains: None, maintenance_until }).unwrap();
    }
    coded.kill(&[1, 2]).await;
    assert_eq!((coded.health(), coded.plan()), ((1, Health::BelowGoal), String::new()));
    coded.name([0, 0, 3, 4, 5, 6]);
    assert_eq!(coded.plan(), "", "a revocation has left their shards out");
}

#[tokio::test(start_paused = true)]
async fn left_out_stale_and_restored_shards_are_taken_back() {
    // Guard flag_ends_shard: only three shards count, and no operator has to decide.
    let coded = Coded::new(7).await;
    let stale = coded.whole();
    coded.name([0, 2, 3, 4, 5, 6]);
    coded.report(2, 1, Some(stale), None);
    coded.report(3, 2, Some(ReportedReplica { partial: true, restored: true, ..coded.whole() }), None);
    coded.pass(2).await;
    assert_eq!(
        (coded.health(), coded.plan().as_str()),
        ((0, Health::Away), "take back [(0, s1), (1, s2), (2, s3)]")
    );
}

#[tokio::test(start_paused = true)]
async fn both_shards_of_a_server_count_until_one_has_moved() {
    // Guard moved_shard_ignored: the disk of server 1 is now in server 2.
    let coded = Coded::new(7).await;
    coded.kill(&[1]).await;
    coded.report(2, 0, Some(coded.whole()), None);
    coded.pass(12).await;
    assert_eq!(coded.plan(), "take back [(0, s2)]");
    coded.name([2, 2, 3, 4, 5, 6]);
    assert_eq!((coded.health(), coded.plan().as_str()), ((2, Health::BelowGoal), "make 0 on s7 from 1"));
    coded.kill(&[5, 6]).await;
    assert_eq!(coded.health(), (1, Health::BelowGoal), "three servers have four shards");
}

#[tokio::test(start_paused = true)]
async fn damaged_shard_is_replaced_in_place_or_else_elsewhere() {
    let coded = Coded::new(7).await;
    (0..3).for_each(|index| coded.damage(index, index + 1));
    assert_eq!((coded.health(), coded.plan().as_str()), ((2, Health::BelowGoal), "make 0 on s1 from 4"));
    let duties = coded.stage.duties();
    duties.repairer.repairs.lock().backoffs.record_failure(coded.handle, coded.stage.now());
    coded.pass(2).await;
    assert_eq!(coded.plan_of(&duties), "make 0 on s7 from 4");
    (0..3).for_each(|index| coded.damage(index, 1));
    assert_eq!((coded.health(), coded.plan()), ((0, Health::Lost), String::new()));
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_an_unnamed_shard_of_an_unreadable_chunk() {
    let coded = Coded::new(7).await;
    let left = || coded.stage.soft.with(|cluster, _, now| cluster.drain_progress(server(4), now));
    coded.drain(4);
    coded.pass(3).await;
    assert_eq!(coded.plan(), "make 3 on s7 from 1");
    coded.name([1, 2, 3, 7, 5, 6]);
    assert_eq!(left(), Some(DrainProgress::Left(0)));
    coded.kill(&[1, 5, 6, 7]).await;
    assert_eq!(left(), Some(DrainProgress::Left(1)));
}

#[tokio::test(start_paused = true)]
async fn shard_leaves_a_rack_whose_loss_would_be_fatal() {
    let coded = Coded::new(8).await;
    (1..)
        .zip(["a", "a", "a", "b", "b", "c", "b", "c"])
        .for_each(|(raw, rack)| coded.stage.set_rack(raw, rack));
    coded.pass(15).await;
    assert_eq!(coded.plan(), "make 2 on s8 from 1");
    coded.name([1, 2, 8, 4, 5, 6]);
    assert!(coded.stage.soft.with(|cluster, _, _| cluster.misplaced.chunks().is_empty()));
    coded.drain(8);
    coded.pass(3).await;
    coded.name([1, 2, 3, 4, 5, 6]);
    let is_misplaced = coded.stage.soft.with(|cluster, _, _| !cluster.misplaced.chunks().is_empty());
    assert!(is_misplaced, "the operator must learn that rack c lacks a server");
}

#[tokio::test(start_paused = true)]
async fn good_blocks_of_a_left_out_shard_save_the_chunk() {
    // Guard one_block_ends_shard: block 2 is in only three named shards.
    let coded = Coded::new(6).await;
    coded.damage(0, 1);
    coded.name([0, 2, 3, 4, 5, 6]);
    coded.damage(1, 2);
    coded.report(6, 5, None, None);
    assert_eq!((coded.health(), coded.plan().as_str()), ((0, Health::Away), "make 0 on s1 from 4"));
}

#[tokio::test(start_paused = true)]
async fn member_whose_index_changes_keeps_its_old_shard_as_a_spare() {
    let coded = Coded::new(6).await;
    coded.name([2, 1, 3, 4, 5, 6]);
    coded.pass(2).await;
    assert!(coded.denied(1).contains(&stored_handle(coded.handle, ShardIndex::new(0))));
    coded.report(2, 0, None, None);
    coded.pass(2).await;
    assert_eq!(coded.plan(), "take back [(0, s1)]");
}

#[tokio::test(start_paused = true)]
async fn repair_among_six_members_counts_twice_in_the_pace() {
    let coded = Coded::new(6).await;
    coded.report(3, 2, None, None);
    assert_eq!(coded.stage.duties().repairer.start_due_repairs(&coded.stage.reign).unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn drain_moves_the_whole_shards_of_a_chunk_with_a_lost_block() {
    let coded = Coded::new(7).await;
    let left = |raw| coded.stage.soft.with(|cluster, _, now| cluster.drain_progress(server(raw), now));
    let obstacle = |raw| coded.stage.soft.with(|cluster, _, now| cluster.drain_obstacle(server(raw), 1, now));
    (0..3).for_each(|index| coded.damage(index, 1));
    [1, 4].into_iter().for_each(|raw| coded.drain(raw));
    coded.pass(3).await;
    assert_eq!((coded.plan().as_str(), obstacle(4)), ("make 3 on s7 from 1", None));
    coded.name([1, 2, 3, 7, 5, 6]);
    (0..3).for_each(|index| coded.damage(index, 1));
    assert_eq!((coded.plan().as_str(), left(4)), ("", Some(DrainProgress::Left(0))));
    assert!(obstacle(1).unwrap().contains("gfs fsck"), "a damaged shard can't be copied");
    coded.report(7, 3, None, None);
    assert_eq!(left(4), Some(DrainProgress::Left(1)), "the original is needed again");
}

#[tokio::test(start_paused = true)]
async fn drain_that_costs_a_rack_has_to_be_accepted() {
    let Coded { stage, handle, .. } = Coded::new(7).await;
    (1..).zip(["a", "a", "b", "b", "c", "c", "a"]).for_each(|(raw, rack)| stage.set_rack(raw, rack));
    let chunk = stage.chunk(handle);
    let check = |raw| {
        stage.soft.with(|cluster, view, now| {
            let mut racks = RackCheck::new(cluster, server(raw), now);
            racks.add(cluster, &chunk);
            racks.check_accepted(view)
        })
    };
    stage.set_code("4+2", Some(1));
    check(1).unwrap();
    assert!(check(5).unwrap_err().to_string().contains("racks=0"));
    stage.set_code("4+2", Some(0));
    check(5).unwrap();
}
