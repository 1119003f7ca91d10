//! Tests of the order and the speed of repairs.

use gfs_proto::path::FilePath;
use gfs_state::{Changes, Condition};

use crate::leader::tests::*;

const MIB: u32 = 1 << 20;

/// Makes `servers` chunkservers, with chunks of this length on servers 1 to 3. Nobody writes the chunks any
/// more.
pub(in crate::leader::tests) async fn stage(
    servers: u64,
    chunks: u32,
    length: u32,
) -> (Stage, std::sync::Arc<Duties>, Vec<ChunkHandle>) {
    let stage = Stage::new(servers);
    let mut handles = Vec::new();
    for index in 0..chunks {
        let handle = stage.add_chunk(index);
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        handles.push(handle);
    }
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), length, ..ReportedReplica::default() };
    let replicas: Vec<_> = handles.iter().map(|handle| (*handle, whole)).collect();
    (1..=3).for_each(|raw| stage.reports_all(raw, replicas.clone(), Vec::new(), 2));
    let duties = stage.duties();
    // Let the leases end.
    stage.clock.set_wall_ahead(Duration::from_secs(70));
    stage.pass(Duration::from_secs(11)).await;
    (stage, duties, handles)
}

/// Lets repair work for a tenth of a second.
pub(in crate::leader::tests) async fn step(stage: &Stage, duties: &Duties) {
    stage.pass(Duration::from_millis(100)).await;
    stage.soft.with(|cluster, view, now| cluster.tick(view, now));
    duties.repairer.start_due_repairs(&stage.reign).unwrap();
}

/// Live replicas of each chunk.
fn live(stage: &Stage, handles: &[ChunkHandle]) -> Vec<usize> {
    let count = |handle: &ChunkHandle| {
        let members = stage.chunk(*handle).members;
        members.iter().filter(|server| stage.servers.mood(**server) != Mood::Dead).count()
    };
    handles.iter().map(count).collect()
}

/// Lets repair work until `is_over` holds. Returns how many tenths of a second that took.
async fn until(stage: &Stage, duties: &Duties, is_over: impl Fn(&Stage) -> bool) -> u32 {
    for tenths in 0..3000 {
        if is_over(stage) {
            return tenths;
        }
        step(stage, duties).await;
    }
    let weak = stage.soft.with(|cluster, _, _| format!("{:?}", cluster.counted.weak()));
    panic!("not within five minutes: {weak}")
}

#[tokio::test(start_paused = true)]
async fn second_replicas_are_made_before_third_ones() {
    let (stage, duties, handles) = stage(6, 12, 64 * MIB).await;
    stage.servers.set(2, Mood::Dead);
    stage.servers.set(3, Mood::Dead);
    let mut seen = BTreeSet::new();
    let is_over = |stage: &Stage| live(stage, &handles).iter().all(|live| *live == 3);
    for _ in 0..3000 {
        if is_over(&stage) {
            break;
        }
        step(&stage, &duties).await;
        let live = live(&stage, &handles);
        let (least, most) = (*live.iter().min().unwrap(), *live.iter().max().unwrap());
        assert!(least >= 2 || most <= 2, "{live:?}");
        seen.insert((least, most));
    }
    assert!(is_over(&stage) && seen.contains(&(1, 2)) && seen.contains(&(2, 3)), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn chunks_of_deleted_files_are_repaired_last() {
    let (stage, duties, handles) = stage(4, 8, MIB).await;
    stage.propose(Command::SetRepairRate { bytes_per_second: 1_000_000 }).unwrap();
    let path = FilePath::parse("/g").unwrap();
    let Ok(Applied::Entry { entry }) = stage.propose(Command::Create { path, replication: 0 }) else {
        panic!()
    };
    let (members, primary) = ([1, 2, 3].map(server).to_vec(), server(1));
    let added = stage.propose(Command::AddChunk { file: entry.id, expected_count: 0, members, primary });
    let Ok(Applied::ChunkAdded { handle: last, .. }) = added else { panic!("{added:?}") };
    stage.parts.leases.lease_chunk(&stage.reign, last, None).await.unwrap();
    let delete = Command::Delete { path: FilePath::parse("/f").unwrap(), recursive: false };
    stage.propose(delete).unwrap();
    stage.servers.set(3, Mood::Dead);
    until(&stage, &duties, |stage| live(stage, &[last]) == [3]).await;
    assert_eq!(live(&stage, &handles), vec![2; 8], "chunks of the deleted file were repaired too early");
    until(&stage, &duties, |stage| live(stage, &handles) == vec![3; 8]).await;
}

#[tokio::test(start_paused = true)]
async fn repair_keeps_to_the_set_rate() {
    // With so little data, no replica moves to fill the servers evenly.
    for (rate, wanted) in [(10_000_000, 84), (5_000_000, 168)] {
        let (stage, duties, handles) = stage(4, 11, 8 * MIB).await;
        stage.propose(Command::SetRepairRate { bytes_per_second: rate }).unwrap();
        stage.servers.set(3, Mood::Dead);
        let take = |count| {
            let handles = handles.clone();
            move |stage: &Stage| live(stage, &handles).iter().filter(|live| **live == 3).count() >= count
        };
        // Only server 4 can take replicas.
        until(&stage, &duties, take(1)).await;
        let tenths = until(&stage, &duties, take(11)).await;
        assert!(tenths.abs_diff(wanted) <= wanted / 12, "{tenths} tenths of a second at {rate}");
    }
}

#[tokio::test(start_paused = true)]
async fn repair_uses_nine_tenths_of_the_set_rate() {
    const CHUNKS: u32 = 300;
    let stage = Stage::new(6);
    let whole =
        ReportedReplica { version: ChunkVersion::from_raw(1), length: MIB, ..ReportedReplica::default() };
    let mut held: [Vec<_>; 6] = Default::default();
    let mut handles = Vec::new();
    for index in 0..CHUNKS {
        // Each set of three servers gets the same number of chunks. Half of all chunks are on server 1.
        let triples = (0_u64..64).filter(|bits| bits.count_ones() == 3);
        let triple = triples.cycle().nth(index as usize).unwrap();
        let servers: Vec<u64> = (0..6).filter(|bit| triple >> bit & 1 == 1).map(|bit| bit + 1).collect();
        let handle = stage.add_chunk_on(index, servers.clone().try_into().unwrap());
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        servers.iter().for_each(|raw| held[usize::try_from(*raw).unwrap() - 1].push((handle, whole)));
        handles.push(handle);
    }
    (1..).zip(held).for_each(|(raw, held)| stage.reports_all(raw, held, Vec::new(), 2));
    let duties = stage.duties();
    // Let the leases end.
    stage.clock.set_wall_ahead(Duration::from_secs(70));
    stage.pass(Duration::from_secs(11)).await;
    stage.log.set_delay(Duration::from_millis(25));
    stage.propose(Command::SetRepairRate { bytes_per_second: 5 * u64::from(MIB) }).unwrap();
    stage.servers.set(1, Mood::Dead);
    let weak = |stage: &Stage| live(stage, &handles).iter().filter(|live| **live < 3).count();
    until(&stage, &duties, |stage| weak(stage) < 150).await;
    let tenths = until(&stage, &duties, |stage| weak(stage) == 0).await;
    // Five servers receive 150 MiB in total, each at 5 MiB a second. At the full rate this takes 6 s.
    assert!(tenths <= 60 * 10 / 9, "{tenths}");
}

#[tokio::test(start_paused = true)]
async fn hundred_small_chunks_are_repaired_per_second() {
    let (stage, duties, handles) = stage(4, 150, 1000).await;
    // The repair of a chunk takes two commits, so at least a twentieth of a second.
    stage.log.set_delay(Duration::from_millis(25));
    stage.servers.set(3, Mood::Dead);
    until(&stage, &duties, |stage| live(stage, &handles).contains(&3)).await;
    let tenths = until(&stage, &duties, |stage| live(stage, &handles).iter().all(|live| *live == 3)).await;
    assert!(tenths < 15, "{tenths}");
}

#[tokio::test(start_paused = true)]
async fn lowered_replication_removes_replicas_at_once() {
    let (stage, duties, handles) = stage(4, 5, MIB).await;
    let replicate = |replication| {
        let at = (&FilePath::parse("/f").unwrap()).into();
        let changes = Changes { replication: Some(replication), ..Changes::default() };
        stage.propose(Command::Change { at, condition: Condition::default(), changes }).unwrap();
    };
    for replication in [1, 4, 2] {
        replicate(replication);
        let wanted = vec![replication as usize; 5];
        let tenths = until(&stage, &duties, |stage| live(stage, &handles) == wanted).await;
        assert!(tenths < 20, "{tenths} tenths of a second for {replication}");
    }
}
