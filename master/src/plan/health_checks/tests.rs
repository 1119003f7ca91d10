//! Health checks from made-up facts. `tests/tests/integration/monitoring/health_checks/` causes the real faults.

use gfs_proto::pb::{
    ClusterStatusReply, DiskReport, MasterDetails, MasterStatus, ServerDetails, ServerStatus,
};
use gfs_proto::time::UnixMs;

use super::*;

/// Three masters and this many chunkservers in three racks, all well.
pub(super) fn healthy(servers: u64) -> Facts {
    let master = |id| MasterStatus {
        id,
        address: format!("m:{id}"),
        voter: true,
        lag: Some(0),
        free_bytes: Some(1 << 40),
    };
    let server = |id| ServerStatus {
        id,
        address: format!("s:{id}"),
        rack: format!("r{}", id % 3),
        alive: true,
        total_bytes: 1000,
        free_bytes: 500,
        ..ServerStatus::default()
    };
    let status = ClusterStatusReply {
        leader: "m:1".to_owned(),
        masters: (1..=3).map(master).collect(),
        servers: (1..=servers).map(server).collect(),
        counted: true,
        ..ClusterStatusReply::default()
    };
    let release = || "0.4.0 (abc)".to_owned();
    let details = ClusterDetailsReply {
        status: Some(status),
        masters: (1..=3)
            .map(|id| MasterDetails { id, release: release(), version_known: 1, ..Default::default() })
            .collect(),
        servers: (1..=servers)
            .map(|id| ServerDetails { id, release: release(), ..Default::default() })
            .collect(),
        min_replicas: 2,
        ..ClusterDetailsReply::default()
    };
    let chunks = Some(ChunkFaults { fewest_replicas: Some(3), ..ChunkFaults::default() });
    Facts { details, chunks, reign: Duration::from_secs(60), ..Facts::default() }
}

pub(super) fn status(facts: &mut Facts) -> &mut ClusterStatusReply {
    facts.details.status.as_mut().unwrap()
}

pub(super) fn judged(facts: &Facts) -> ClusterOverview {
    let mut overview = ClusterOverview::from_details(&facts.details, UnixMs::default());
    overview.replication = 3;
    judge(&mut overview, facts);
    overview
}

pub(super) fn texts(facts: &Facts) -> Vec<String> {
    judged(facts).findings.into_iter().map(|finding| finding.text).collect()
}

#[test]
fn healthy_cluster_is_green_and_says_what_may_fail() {
    let overview = judged(&healthy(6));
    assert_eq!((overview.color(), &overview.findings[..]), (Color::Green, &[][..]));
    assert_eq!(overview.spare_servers().unwrap(), "1 master and 2 chunkservers");
}

#[test]
fn incomplete_overview_is_never_green() {
    let mut counting = healthy(6);
    counting.chunks = None;
    let mut new_leader = healthy(6);
    (status(&mut new_leader).masters[1].lag, new_leader.reign) = (None, Duration::ZERO);
    assert_eq!([&counting, &new_leader].map(|facts| judged(facts).color()), [Color::Grey; 2]);
    assert_eq!(judged(&counting).headline(), "It is not known yet whether all files can be read.");
    assert_eq!(judged(&counting).spare_servers(), None);
}

#[test]
fn silent_servers_of_a_rack_are_one_health_check() {
    let mut facts = healthy(9);
    for at in [0, 3, 6, 1] {
        status(&mut facts).servers[at].alive = false;
    }
    let expected = [
        "All 3 chunkservers of rack r1 are silent: s1, s4 and s7.",
        "The chunkserver s2 at s:2 has been silent for 0 s.",
    ];
    assert_eq!(texts(&facts), expected);
    let colors: Vec<Color> =
        judged(&facts).chunkservers.iter().take(4).map(|server| server.color()).collect();
    assert_eq!(colors, [Color::Yellow, Color::Yellow, Color::Green, Color::Yellow]);
}

#[test]
fn three_hundred_failed_disks_make_a_short_list() {
    let mut facts = healthy(300);
    let disk = DiskReport { directory: "/d".to_owned(), failure: "gone".to_owned(), ..DiskReport::default() };
    facts.details.servers.iter_mut().for_each(|server| server.disks = vec![disk.clone()]);
    let texts = texts(&facts);
    assert_eq!(texts.len(), PER_KIND_MAX + 1);
    assert_eq!(texts[10], "The disk /d of s11 at s:11 has failed: gone. The same holds for 289 more.");
    assert!(judged(&facts).chunkservers.iter().all(|server| server.color() == Color::Yellow));
}

#[test]
fn worst_health_check_comes_first() {
    let mut facts = healthy(6);
    status(&mut facts).masters[2].lag = None;
    facts.chunks =
        Some(ChunkFaults { away: 1200, below_goal: 1, fewest_replicas: Some(0), ..ChunkFaults::default() });
    let expected = [
        "1,200 chunks have no replica on a live chunkserver.",
        "The master m3 at m:3 has not answered this leader. If one more master fails, the cluster stops.",
        "1 chunk has fewer replicas than wanted.",
    ];
    assert_eq!(texts(&facts), expected);
    assert_eq!(judged(&facts).headline(), "Some files can't be read. 3 things to do.");
    assert_eq!(judged(&facts).spare_servers().unwrap(), "no master and no chunkserver");
}

#[test]
fn texts_of_servers_cannot_fake_lines() {
    let mut facts = healthy(3);
    facts.details.servers[0].unreachable = "\n\u{1b}[32mok\u{202e}".to_owned();
    assert!(texts(&facts)[0].ends_with(r"\n\u{1b}[32mok\u{202e}."), "{:?}", texts(&facts));
}

#[test]
fn releases_are_compared_by_their_numbers() {
    let mut facts = healthy(3);
    facts.details.servers[0].release = "0.4.0 (another commit)".to_owned();
    assert_eq!(texts(&facts), [""; 0]);
    facts.details.servers[1].release = String::new();
    assert_eq!(texts(&facts), ["s2 runs a release before 0.4.0."]);
    facts.details.masters[0].release = "0.10.0".to_owned();
    assert_eq!(texts(&facts), ["m2, m3, s1, s2 and s3 run a release before 0.10.0."]);
}

#[test]
fn cluster_that_cannot_be_written_is_red() {
    let mut full = healthy(3);
    full.details.servers_full = 2;
    assert_eq!(texts(&full), ["Nothing can be written: 2 of 3 chunkservers are full."]);
    assert_eq!(texts(&healthy(1)), ["Nothing can be written: 1 chunkserver runs, and a write needs 2."]);
    assert_eq!(
        [&full, &healthy(1), &healthy(2)].map(|facts| judged(facts).color()),
        [Color::Red, Color::Red, Color::Yellow]
    );
}

#[test]
fn interfaces_cannot_turn_a_health_check_red_or_write_markup() {
    let mut facts = healthy(3);
    let door = |kind: &str| DoorReport {
        kind: kind.to_owned(),
        name: "<!here> `x`".to_owned(),
        recent_errors: u64::MAX,
        lost_files: 1,
        ..Default::default()
    };
    facts.doors = vec![door("mount"), door("gateway"), door("other")];
    assert_eq!((judged(&facts).color(), texts(&facts).len()), (Color::Yellow, 2));
    assert_eq!(texts(&facts)[1], "The mount ??here? ?x? could not save what was written to 1 file.");
}
