//! `gfs cluster status`

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{AccessMode, ClusterOverview};
use gfs_client::{ClusterDetails, ClusterStatusReply, MasterStatus, ServerStatus, Slowness, VolumeDetails};
use gfs_output::{Chunkserver, Master};
use gfs_proto::id::{MasterId, ServerId};
use gfs_proto::text::{escape_controls, show_bytes, show_rough_duration};

use crate::args::{ClusterStatus, TopSettings};
use crate::cmd::access::securing;
use crate::cmd::cluster::column_widths::ColumnWidths;
use crate::cmd::cluster::masters::{describe_lag, describe_shared_names, role_name};
use crate::cmd::cluster::{chunkservers, coding_totals, df, health_checks, volumes};
use crate::cmd::locks::list_and_end;
use crate::config::CommandSettings;
use crate::connection::lost_quorum::LostQuorum;
use crate::connection::session::{Session, run_connected};
use crate::exit;
use crate::output::json::{json_structs, to_millis};

/// The status warns if the cluster's own date, which decides when trash expires, is more than this ahead of the
/// clocks.
const DATE_AHEAD_MAX: Duration = Duration::from_secs(60);

/// Operators ask for the status to learn what is wrong, so it does not wait for a quorum unless `--timeout` says so.
pub(crate) async fn run(top: &TopSettings, args: &ClusterStatus) -> Result<()> {
    let settings = CommandSettings::merge(top, &args.settings)?;
    let waits = args.settings.timeout.or(top.timeout).is_some() && args.since.is_none();
    let lost = tokio::select! {
        printed = run_connected(top, &args.settings, print_status, args) => match printed {
            Err(error) if args.since.is_some() && exit::code_of(&error) == exit::UNAVAILABLE => {
                LostQuorum::look(&settings).await.ok_or(error)?
            }
            printed => return printed,
        },
        lost = LostQuorum::wait_for(&settings), if !waits => lost,
    };
    let Some(age) = args.since else { return Err(lost.into_error()) };
    let Some((master, changes)) = lost.fetch_changes(age).await else { return Err(lost.into_error()) };
    exit::print_to_stderr(&format!("gfs: this is the history of the master at {master}; {}", lost.step));
    health_checks::print_changes(&changes, age, settings.json)
}

json_structs! {
    struct StatusJson<'a> from (
        details: &'a ClusterDetails,
        overview: &'a ClusterOverview,
        mode: AccessMode,
    ) {
        #[serde(flatten)]
        cluster: ClusterJson<'a> = ClusterJson::new(details),
        #[serde(flatten)]
        overview: health_checks::OverviewJson<'a> = health_checks::OverviewJson::new(overview),
        coding: Option<coding_totals::CodingJson<'a>> =
            overview.coding.as_ref().map(coding_totals::CodingJson::new),
        access: &'static str = mode.name(),
    }
}

async fn print_status(session: &Session, args: &ClusterStatus) -> Result<()> {
    if let Some(age) = args.since {
        let changes = session.fs.admin().finding_changes(age).await?;
        return health_checks::print_changes(&changes, age, session.json);
    }
    let details = session.fs.admin().partial_cluster_details().await?;
    let mut overview = session.fs.admin().overview().await?;
    volumes::add_unreached_volumes(&mut overview, &details);
    let mode = session.fs.identity().await?.mode;
    session.print(&StatusJson::new(&details, &overview, mode), || {
        let mut lines = vec![as_text(&details)];
        lines.extend(overview.coding.as_ref().map(coding_totals::as_text));
        lines.extend(list_and_end::describe_counts(&overview));
        lines.extend(health_checks::describe_tasks(&overview, args.tasks));
        lines.push(format!("the cluster is {}\n", securing::describe_mode(mode)));
        lines.extend(
            health_checks::describe_health_checks(&overview).iter().map(health_checks::Line::painted),
        );
        lines.join("\n")
    })
}

/// Says how much data still has to move until the chunkservers are equally full.
fn describe_balancing(details: &ClusterDetails) -> Option<String> {
    let uneven = details.uneven?;
    let time = uneven.left_time.map(|time| format!(", about {}", show_rough_duration(time)));
    let bytes = show_bytes(uneven.left_bytes);
    Some(format!("{bytes} move to emptier chunkservers{}", time.unwrap_or_default()))
}

json_structs! {
    pub(crate) struct MasterJson<'a> from (details: &'a ClusterDetails, master: &MasterStatus) {
        #[serde(flatten)]
        master: Master = Master {
            id: master.id,
            address: master.address.clone(),
            role: if master.voter { "master" } else { "shadow" }.to_owned(),
            leader: master.address == details.status.leader,
            lag: master.lag,
        },
        free_bytes: Option<u64> = master.free_bytes,
        silent_ms: Option<u64> = details.silence_of(master.id).and_then(to_millis),
        release: Option<&'a str> = details.release_of_master(master.id),
        name: String = MasterId::from_raw(master.id).name().to_string(),
    }

    pub(crate) struct ChunkserverJson<'a> from (details: &'a ClusterDetails, server: &'a ServerStatus) {
        #[serde(flatten)]
        pub(crate) server: Chunkserver = Chunkserver {
            draining: details.drain_of(server.id).is_some(),
            chunks_left: details.drain_of(server.id).and_then(|drain| drain.chunks_left),
            drain_waits_for: details.drain_waits_for(server.id).map(str::to_owned),
            maintenance_ms: details.maintenance_of(server.id).and_then(to_millis),
            ..df::chunkserver_as_json(server)
        },
        #[serde(flatten)]
        space: df::SpaceJson<'a> = df::SpaceJson::new(server, details.disks_of(server.id)),
        reserved_bytes: Option<u64> = df::reserved_bytes(details.disks_of(server.id)),
        release: Option<&'a str> = details.release_of_server(server.id),
        unreachable: Option<&'a str> = details.unreachable(server.id),
        slow: Option<SlownessJson> = details.slowness_of(server.id).map(SlownessJson::new),
    }

    struct SlownessJson from (slow: Slowness) {
        write_ms: Option<u64> = to_millis(slow.own),
        others_ms: Option<u64> = to_millis(slow.others),
    }

    pub(crate) struct ClusterJson<'a> from (details: &'a ClusterDetails) {
        #[serde(flatten)]
        pub(crate) core: gfs_output::ClusterStatus<MasterJson<'a>, ChunkserverJson<'a>> =
            gfs_output::ClusterStatus {
                cluster: details.status.cluster.clone(),
                masters: details.status.masters.iter().map(|it| MasterJson::new(details, it)).collect(),
                chunkservers:
                    details.status.servers.iter().map(|it| ChunkserverJson::new(details, it)).collect(),
                chunks_below_goal: details.status.counted.then_some(details.status.chunks_below_goal),
                min_replicas: details.min_replicas,
                version: details.version,
                version_known: details.version_known,
                version_held: details.version_held,
            },
        leader: &'a str = &details.status.leader,
        term: u64 = details.status.term,
        rev: u64 = details.status.rev,
        chunk_bytes: u64 = details.status.chunk_bytes,
        files: u64 = details.status.files,
        directories: u64 = details.status.directories,
        trash_entries: u64 = details.trash_entries,
        /// Null until the leader has added up the sizes of the entries in the trash.
        trash_bytes: Option<u64> = details.trash_bytes,
        old_versions: u64 = details.old_versions,
        old_version_bytes: u64 = details.old_version_bytes,
        locked_directories: u64 = details.locked_directories,
        date_ahead_ms: Option<u64> = to_millis(details.date_ahead),
        chunks: u64 = details.status.chunks,
        /// Null until the leader has counted the chunks: a zero would mean "all is well".
        chunks_without_replica: Option<u64> =
            details.status.counted.then_some(details.status.chunks_without_replica),
        chunks_misplaced: Option<u64> = details.status.counted.then_some(details.chunks_misplaced),
        chunks_without_place: Option<u64> = details.status.counted.then_some(details.chunks_without_place),
        repair_bytes_per_second: Option<u64> = details.repair_rate,
        /// Null if the chunkservers are equally full.
        uneven_bytes: Option<u64> = details.uneven.map(|uneven| uneven.left_bytes),
        uneven_ms: Option<u64> = details.uneven.and_then(|uneven| uneven.left_time).and_then(to_millis),
    }
}

/// The cluster version, and what keeps it from rising.
fn describe_version(details: &ClusterDetails) -> Option<String> {
    let version = details.version?;
    let known = details.version_known?;
    let next = match details.version_held {
        Some(true) => " (held: `gfs cluster set --hold-version false` lets it rise)".to_owned(),
        _ if version < known => format!(" ({known} when all masters and shadows are upgraded)"),
        _ => String::new(),
    };
    Some(format!("cluster version {version}{next}"))
}

/// Advice to add space, if chunks lack replicas that no chunkserver can take.
pub(crate) fn describe_lack_of_room(details: &ClusterDetails) -> Option<String> {
    let chunks = details.chunks_without_place;
    if chunks == 0 || !details.status.counted {
        return None;
    }
    let (lack, them) = if chunks == 1 { ("chunk lacks", "it") } else { ("chunks lack", "them") };
    Some(match details.servers_full {
        0 => format!("{chunks} {lack} replicas, and no chunkserver can take {them}: add a chunkserver"),
        full => format!(
            "{chunks} {lack} replicas, and no chunkserver has room for {them} ({full} {} full): add disks or \
             chunkservers",
            if full == 1 { "is" } else { "are" }
        ),
    })
}

fn show_release(release: Option<&str>) -> String {
    release.map_or_else(|| "older release".to_owned(), escape_controls)
}

/// How many chunks lack replicas, if the leader has counted them (promise P9).
fn describe_redundancy(details: &ClusterDetails) -> String {
    let ClusterStatusReply { chunks_below_goal, chunks_without_replica, counted, .. } = &details.status;
    if let Some(silent) = details.volumes.iter().find(|volume| volume.details.is_err()) {
        return format!("the volume {} is unavailable, and not counted", escape_controls(&silent.path));
    }
    if !counted {
        return "still counting their replicas".to_owned();
    }
    let misplaced = match details.chunks_misplaced {
        0 => String::new(),
        misplaced => format!(", {misplaced} in too few racks"),
    };
    format!(
        "{chunks_below_goal} with too few replicas, {chunks_without_replica} without a live replica{misplaced}"
    )
}

fn describe_masters(details: &ClusterDetails) -> Vec<String> {
    let status = &details.status;
    let ColumnWidths { name, address } = ColumnWidths::fitting_masters(&status.masters);
    let lines = status.masters.iter().map(|master| {
        let role = role_name(details, master);
        let lag = describe_lag(details, master);
        let free =
            master.free_bytes.map_or_else(String::new, |bytes| format!("{:>10} free", show_bytes(bytes)));
        let release = match details.release_of_master(master.id) {
            None if lag == "not heard from" => "release unknown".to_owned(),
            known => show_release(known),
        };
        let id = MasterId::from_raw(master.id).name();
        format!("  {id:<name$} {:<address$} {role:<9} {lag:<20} {free:>15}  {release}", master.address)
    });
    lines.collect()
}

pub(crate) fn as_text(details: &ClusterDetails) -> String {
    let status = &details.status;
    let alive = status.servers.iter().filter(|server| server.alive).count();
    let mut lines = vec![
        format!("cluster {}, chunks of {}", status.cluster, show_bytes(status.chunk_bytes)),
        format!("leader {}, term {}, log index {}", status.leader, status.term, status.rev),
        format!(
            "files: {}, directories: {} (including the trash), chunks: {}; {}",
            status.files,
            status.directories,
            status.chunks,
            describe_redundancy(details)
        ),
    ];
    lines.extend(describe_lack_of_room(details));
    lines.extend(describe_version(details));
    lines.extend(details.min_replicas.map(|replicas| {
        format!("chunks can be written with {replicas} live replicas, or with all if fewer are wanted")
    }));
    if details.trash_entries > 0 {
        let more = if details.trash_more { "more than " } else { "" };
        let entries = if details.trash_entries == 1 { "entry" } else { "entries" };
        let bytes = details.trash_bytes.map(show_bytes);
        let bytes = bytes.map(|bytes| format!(" with {bytes}, not counting replicas")).unwrap_or_default();
        lines.push(format!(
            "in the trash: {more}{} deleted {entries}{bytes} (`gfs trash list`, `gfs trash empty`)",
            details.trash_entries
        ));
    }
    lines.extend(describe_old_versions(details));
    if details.date_ahead > DATE_AHEAD_MAX {
        lines.push(format!(
            "the clock by which trash and sessions expire is {:.1} hours ahead of the masters' clocks, and stands still until then: \
             deleted files are kept longer",
            details.date_ahead.as_secs_f64() / 3600.0
        ));
    }
    lines.extend(describe_balancing(details));
    lines.push("masters:".to_owned());
    lines.extend(describe_masters(details));
    for VolumeDetails { path, addresses, details, .. } in &details.volumes {
        match details {
            Ok(details) => {
                lines.push(volumes::describe_content(path, details));
                lines.extend(describe_masters(details));
            }
            Err(_) => lines.push(volumes::describe_silence(path, addresses)),
        }
    }
    lines.extend(describe_shared_names(details).iter().map(|line| format!("  {line}")));
    lines.push(format!("chunkservers: {alive} of {} alive", status.servers.len()));
    let chunkservers = status.servers.iter().map(|server| (server.id, server.address.as_str()));
    let ColumnWidths { name, address } = ColumnWidths::fitting(chunkservers);
    for server in &status.servers {
        let state = match df::ms_since_heartbeat(server) {
            _ if server.alive => "alive".to_owned(),
            Some(silent_ms) => format!("down for {} s", silent_ms / 1000),
            None => "not heard from".to_owned(),
        };
        lines.push(format!(
            "  {:<name$} {:<address$} {state:<15} {:>7} chunks  {:>10} free  {}",
            ServerId::from_raw(server.id).to_string(),
            server.address,
            server.chunks,
            show_bytes(server.free_bytes),
            show_release(details.release_of_server(server.id))
        ));
        lines.extend(details.slowness_of(server.id).map(|slow| {
            format!(
                "         far slower than its peers ({} ms for a write, the others {} ms), so writes avoid it: check its \
                 disk and network",
                slow.own.as_millis(),
                slow.others.as_millis()
            )
        }));
        lines.extend(details.unreachable(server.id).map(|why| {
            format!(
                "         can't be reached at {} ({}), so it gets no chunks: check its --advertise",
                server.address,
                escape_controls(why)
            )
        }));
        lines.extend(details.drain_of(server.id).map(|drain| {
            format!("         {}", chunkservers::show_drain(drain, details.drain_waits_for(server.id)))
        }));
        let maintenance = details.maintenance_of(server.id);
        lines.extend(
            maintenance.map(|left| format!("         in maintenance for {}", show_rough_duration(left))),
        );
        lines.extend(df::describe_failed_disks(details.disks_of(server.id)));
    }
    if alive < status.servers.len() {
        lines.push("  `gfs server forget SERVER` removes a server that won't come back".to_owned());
    }
    lines.join("\n")
}

fn describe_old_versions(details: &ClusterDetails) -> Vec<String> {
    let mut lines = Vec::new();
    if details.old_versions > 0 {
        lines.push(format!(
            "old versions and delete markers: {} with {}, not counting replicas (`gfs ls --versions`)",
            details.old_versions,
            show_bytes(details.old_version_bytes)
        ));
    }
    if details.locked_directories > 0 {
        lines.push(format!("directories with an object lock: {}", details.locked_directories));
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gfs_client::{Disk, Drain, Uneven};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn server_without_heartbeats_has_no_heartbeat_age() {
        let server = |last_heartbeat_ms| ServerStatus { id: 1, last_heartbeat_ms, ..Default::default() };
        let status =
            ClusterStatusReply { servers: vec![server(u64::MAX), server(7000)], ..Default::default() };
        let details = ClusterDetails::from(status);
        let text = as_text(&details);
        assert!(text.contains(" not heard from ") && text.contains(" down for 7 s "), "{text}");
        let json = json!(ClusterJson::new(&details));
        let silent = |at: usize| json["chunkservers"][at]["last_heartbeat_ms"].clone();
        assert_eq!((silent(0), silent(1)), (Value::Null, 7000.into()));
    }

    #[test]
    fn silent_master_is_shown_without_a_lag() {
        let masters = vec![MasterStatus { id: 2, voter: true, ..Default::default() }];
        let mut details = ClusterDetails::from(ClusterStatusReply { masters, ..Default::default() });
        details.status.leader = "m1".to_owned();
        details.silences = vec![(MasterId::from_raw(2), Duration::from_secs(30))];
        let text = as_text(&details);
        assert!(text.contains("down for 30 s") && !text.contains("behind"), "{text}");
    }

    #[test]
    fn version_and_releases_are_shown() {
        let masters =
            vec![MasterStatus { id: 1, ..Default::default() }, MasterStatus { id: 2, ..Default::default() }];
        let mut details = ClusterDetails::from(ClusterStatusReply { masters, ..Default::default() });
        let text = as_text(&details);
        assert!(!text.contains("cluster version") && text.contains("older release"), "{text}");
        assert_eq!(json!(ClusterJson::new(&details))["version"], Value::Null);

        details.master_releases = vec![(MasterId::from_raw(1), "0.3.0 (a1b2c3d)".to_owned())];
        (details.version, details.version_known, details.version_held) = (Some(1), Some(2), Some(false));
        let text = as_text(&details);
        assert!(text.contains("cluster version 1 (2 when all masters and shadows are upgraded)"), "{text}");
        assert!(text.contains("0.3.0 (a1b2c3d)"), "{text}");
        assert_eq!(json!(ClusterJson::new(&details))["masters"][0]["release"], "0.3.0 (a1b2c3d)");
        assert_eq!(json!(ClusterJson::new(&details))["masters"][1]["release"], Value::Null);
        details.version_held = Some(true);
        assert!(as_text(&details).contains("--hold-version false"));
    }

    /// A cluster without problems: a leader, a follower, and a chunkserver.
    fn healthy() -> ClusterDetails {
        let master = |id, address: &str| MasterStatus {
            id,
            address: address.to_owned(),
            voter: true,
            lag: Some(0),
            ..Default::default()
        };
        let servers = vec![ServerStatus { id: 1, alive: true, ..Default::default() }];
        let masters = vec![master(1, "a:1"), master(2, "b:2")];
        let leader = "a:1".to_owned();
        let status = ClusterStatusReply { counted: true, leader, masters, servers, ..Default::default() };
        ClusterDetails::from(status)
    }

    fn failed_disk() -> Disk {
        let mut disk = Disk::default();
        (disk.directory, disk.failure) = ("/disk2".to_owned(), Some("input/output error".to_owned()));
        disk
    }

    #[test]
    fn cluster_status_shows_each_problem() {
        fn slowness() -> Slowness {
            let mut slowness = Slowness::default();
            slowness.own = Duration::from_millis(900);
            slowness
        }
        fn uneven() -> Uneven {
            let mut uneven = Uneven::default();
            (uneven.left_bytes, uneven.left_time) = (5 << 30, Some(Duration::from_secs(600)));
            uneven
        }
        let server = ServerId::from_raw(1);
        type Problem<'a> = (&'a str, &'a dyn Fn(&mut ClusterDetails));
        let problems: [Problem<'_>; 20] = [
            ("; still counting their replicas", &|details| details.status.counted = false),
            (" 3 with too few replicas", &|details| details.status.chunks_below_goal = 3),
            (" 2 without a live replica", &|details| details.status.chunks_without_replica = 2),
            (" 4 in too few racks", &|details| details.chunks_misplaced = 4),
            ("cluster version 1 (2 when all", &|details| {
                (details.version, details.version_known) = (Some(1), Some(2));
            }),
            ("5.0 GiB move to emptier chunkservers, about 10 min", &|details| {
                details.uneven = Some(uneven())
            }),
            (" follower  77 entries behind", &|details| details.status.masters[1].lag = Some(77)),
            (" follower  not heard from", &|details| details.status.masters[1].lag = None),
            (" shadow ", &|details| details.status.masters[1].voter = false),
            ("chunkservers: 0 of 1 alive", &|details| details.status.servers[0].alive = false),
            ("`gfs server forget SERVER`", &|details| details.status.servers[0].alive = false),
            ("far slower than its peers (900 ms", &|details| details.slow = vec![(server, slowness())]),
            ("draining, still counting", &|details| details.drains = vec![(server, Drain::default())]),
            ("in maintenance for 60 s", &|details| {
                details.maintained = vec![(server, Duration::from_secs(60))];
            }),
            ("disk /disk2 has failed", &|details| details.disks = vec![(server, vec![failed_disk()])]),
            (" older release", &|details| details.server_releases.clear()),
            ("is 240.0 hours ahead of the masters' clocks", &|details| {
                details.date_ahead = Duration::from_secs(10 * 24 * 3600);
            }),
            ("no chunkserver has room for them (2 are full)", &|details| {
                (details.chunks_without_place, details.servers_full) = (7, 2);
            }),
            ("can't be reached at  (refused)", &|details| {
                details.unreachable = vec![(server, "refused".to_owned())];
            }),
            ("draining, 5 chunks left, waits for s4", &|details| {
                let mut drain = Drain::default();
                drain.chunks_left = Some(5);
                details.drains = vec![(server, drain)];
                details.waiting_drains = vec![(server, "s4".to_owned())];
            }),
        ];
        let releases = |details: &mut ClusterDetails| {
            let release = || "0.2.0".to_owned();
            details.server_releases = vec![(server, release())];
            details.master_releases = [1, 2].map(|id| (MasterId::from_raw(id), release())).to_vec();
        };
        let mut well = healthy();
        releases(&mut well);
        let before = as_text(&well);
        for (json, happens) in problems {
            let mut details = healthy();
            releases(&mut details);
            happens(&mut details);
            let text = as_text(&details);
            assert!(text.contains(json) && !before.contains(json), "{json}: {text}");
        }
    }

    #[test]
    fn long_ids_and_addresses_keep_the_columns_aligned() {
        let mut details = healthy();
        details.status.masters[1].id = 1_963_621_713_475;
        details.status.masters[1].address = "a-machine.with-a-long-name.example:7000".to_owned();
        let text = as_text(&details);
        let columns: Vec<Option<usize>> = ["leader  ", "follower"]
            .iter()
            .map(|role| text.lines().find_map(|line| line.find(role)))
            .collect();
        assert!(columns[0].is_some() && columns[0] == columns[1], "{text}");
        assert!(text.contains("  m-3475 a-machine") && !text.contains("1963621713475"), "{text}");
        let master = &json!(ClusterJson::new(&details))["masters"][1];
        assert_eq!((&master["id"], &master["name"]), (&json!(1_963_621_713_475_u64), &json!("m-3475")));
    }

    #[test]
    fn files_in_the_trash_are_counted_separately() {
        let mut details = ClusterDetails::from(ClusterStatusReply { files: 7, ..Default::default() });
        assert!(!as_text(&details).contains("in the trash:"));
        details.trash_entries = 2;
        assert!(as_text(&details).contains("in the trash: 2 deleted entries (`gfs"));
        details.trash_bytes = Some(5 << 20);
        assert!(as_text(&details).contains("2 deleted entries with 5.0 MiB, not counting replicas"));
    }
}
