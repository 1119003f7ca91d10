//! Health checks from made-up facts. `tests/tests/integration/monitoring/health_checks/` causes the real faults.

use gfs_proto::pb::{
    ClusterStatusReply, DiskHealth, DiskReport, MasterDetails, MasterStatus, ScrubStatus, ServerStatus,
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
        "All 3 chunkservers of rack r1 are not responding: s1, s4 and s7.",
        "The chunkserver s2 at s:2 has not responded for 0 s.",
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
    facts
        .details
        .servers
        .iter_mut()
        .for_each(|server| server.disks = vec![disk.clone(), DiskReport::default()]);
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
    assert_eq!(
        judged(&full).headline(),
        "The cluster is full: nothing can be written. All files can be read. 1 thing to do."
    );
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

fn disk(chunks: u64, health: DiskHealth) -> DiskReport {
    DiskReport { directory: "/d".to_owned(), chunks, health: Some(health), ..DiskReport::default() }
}

fn failed_disk(hangs: bool) -> DiskReport {
    DiskReport { failure: "read-only".to_owned(), ..disk(0, DiskHealth { hangs, ..DiskHealth::default() }) }
}

/// The only disk of the first of these servers.
fn with_disk(servers: u64, disk: DiskReport) -> Facts {
    let mut facts = healthy(servers);
    facts.details.servers[0].disks = vec![disk];
    status(&mut facts).servers[0].free_bytes = 0;
    facts
}

fn suggests_deletion(facts: &Facts) -> bool {
    judged(facts).findings.iter().any(|finding| {
        let said = format!("{} {}", finding.advice, finding.command);
        ["delete", "trash empty", "remove them", "store the file again"]
            .iter()
            .any(|words| said.contains(words))
    })
}

#[test]
fn failed_disk_comes_first_and_is_not_full() {
    let mut facts = with_disk(1, failed_disk(false));
    facts.chunks = Some(ChunkFaults { lost: 1, ..ChunkFaults::default() });
    let expected = [
        "The disk /d of s1 at s:1 has failed: read-only.",
        "No good replica of 1 chunk is on a working disk, but the data may come back.",
        "Nothing can be written: 0 of 1 live chunkserver have a disk in service, and a write needs 2.",
    ];
    assert_eq!(texts(&facts), expected);
    assert!(judged(&facts).findings[0].advice.contains("don't erase it"));
    assert_eq!(
        judged(&facts).headline(),
        "Some files can't be read. Nothing can be written. 3 things to do."
    );
}

#[test]
fn nothing_suggests_deleting_what_may_come_back() {
    let mut silent = healthy(4);
    status(&mut silent).servers[0].alive = false;
    let unreadable = disk(1, DiskHealth { io_errors: 1, damaged_replicas: 1, ..DiskHealth::default() });
    let doubtful = [failed_disk(false), failed_disk(true), unreadable].map(|disk| with_disk(4, disk));
    for (at, mut facts) in [healthy(4), silent].into_iter().chain(doubtful).enumerate() {
        facts.chunks =
            Some(ChunkFaults { lost: 1, unreadable_in_trash: 1, below_goal: 1, ..Default::default() });
        let details = &mut facts.details;
        (details.servers_full, details.chunks_without_place, details.trash_bytes) = (3, 1, Some(9));
        assert_eq!(suggests_deletion(&facts), at == 0, "{:#?}", judged(&facts).findings);
    }
}

#[test]
fn lost_chunks_are_salvaged_and_those_on_bad_disks_kept() {
    let only_finding = |faults| judged(&Facts { chunks: Some(faults), ..healthy(3) }).findings.remove(0);
    let lost = only_finding(ChunkFaults { lost: 1, ..ChunkFaults::default() });
    assert!(lost.advice.starts_with("First save what is left of each file with `gfs get --salvage"));
    let on_bad_disk = only_finding(ChunkFaults { on_bad_disks: 1, ..ChunkFaults::default() });
    assert_eq!((on_bad_disk.color(), on_bad_disk.advice.starts_with("Keep the files.")), (Color::Red, true));
}

#[test]
fn each_state_of_a_disk_has_its_health_check() {
    let failing = DiskHealth { failing: true, checksum_errors: 32, io_errors: 1, ..DiskHealth::default() };
    let draining = DiskHealth { draining: true, ..DiskHealth::default() };
    let scrub = Some(ScrubStatus { period_ms: 30 * 86_400_000, overdue: true, ..ScrubStatus::default() });
    for (servers, disk, idle_seconds, light, part) in [
        (4, failed_disk(true), 0, "disk_failed", "hangs. Its replicas count as unavailable"),
        (
            4,
            disk(5, failing.clone()),
            60,
            "disk_failing",
            "and 1 I/O error. It is being emptied, with 5 replicas left.",
        ),
        (3, disk(5, failing.clone()), 60, "disk_failing", "still has 5 replicas, with nowhere to move."),
        (3, disk(0, failing), 60, "disk_failing", "It is empty."),
        (4, disk(5, draining.clone()), 60, "disk_draining", "is being drained: it has 5 replicas left."),
        (4, disk(5, draining.clone()), 600, "drain_stuck", "can't be emptied"),
        (3, disk(5, draining.clone()), 60, "drain_stuck", "can't be emptied"),
        (3, disk(0, draining), 600, "disk_draining", "can be removed."),
        (3, disk(5, DiskHealth { scrub, ..DiskHealth::default() }), 0, "scrub_overdue", "within 30 days"),
    ] {
        let mut facts = with_disk(servers, disk);
        facts.idle_drains.insert((1, "/d".to_owned()), Duration::from_secs(idle_seconds));
        let findings = judged(&facts).findings;
        let [finding] = &findings[..] else { panic!("{findings:#?}") };
        assert_eq!((&*finding.light, &*finding.subject, finding.color()), (light, "s1", Color::Yellow));
        assert!(finding.text.contains(part), "{}", finding.text);
        assert_eq!(finding.planned, part.contains("being drained"));
    }
}

#[test]
fn maintenance_is_planned_until_something_else_fails() {
    let planned =
        |facts: &Facts| judged(facts).findings.iter().map(|found| found.planned).collect::<Vec<_>>();
    let mut facts = healthy(6);
    status(&mut facts).servers[0].alive = false;
    facts.details.servers[0].maintenance_ms = Some(60_000);
    facts.chunks = Some(ChunkFaults { below_goal: 1, ..ChunkFaults::default() });
    assert_eq!(planned(&facts), [true, true]);
    facts.chunks = Some(ChunkFaults { below_goal: 1, away: 1, ..ChunkFaults::default() });
    assert_eq!(planned(&facts), [false, true, true]);
    // A server of the same rack.
    status(&mut facts).servers[3].alive = false;
    assert_eq!(planned(&facts), [false, false, true, false]);
}
