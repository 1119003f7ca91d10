//! Made-up clusters of 3 and 300 chunkservers, well and in trouble. `make test-ui` takes screenshots of them.
//!
//! Usage: `page_fixtures DIRECTORY` writes the screens of each into a directory of its own.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use gfs_client::fs::{AccessMode, Identity, User, UserKind};
use gfs_page::{Viewer, show_cluster};
use gfs_proto::disk::ServerDisks;
use gfs_proto::front_page::Viewed;
use gfs_proto::id::ServerId;
use gfs_proto::overview::{
    BackgroundTask, ChunkserverOverview, ClusterOverview, Color, DoorOverview, Finding, FindingChange, Light,
    MasterOverview, TrafficCurve, TrafficPoint,
};
use gfs_proto::pb::{DiskHealth, DiskReport, ScrubStatus, VolumeOverview};

const NOW_MS: u64 = 1_800_000_000_000;
const MINUTE_MS: u64 = 60_000;
const TIB: u64 = 1 << 40;
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// A message with these fields. Other crates can't write messages as literals, because they may get more fields.
macro_rules! message {
    ($type:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = $type::default();
        $(message.$field = $value;)*
        message
    }};
}

/// A number from 0 to 99 that looks random.
fn scatter(seed: u64) -> u64 {
    let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) % 100
}

struct Fixture(ClusterOverview);

impl Fixture {
    fn well(servers: u64) -> Self {
        let master = |(name, host, role): (&str, u8, &str)| {
            message!(MasterOverview {
                name: name.into(),
                address: format!("10.0.0.{host}:7000"),
                role: role.into(),
                lag: Some(0),
                free_bytes: Some(412 << 30),
                release: RELEASE.into(),
            })
        };
        let masters =
            [("m1", 1, "leader"), ("m2", 2, "follower"), ("m3", 3, "follower"), ("m4", 4, "shadow")];
        let rack_size = if servers > 100 { 25 } else { servers.min(24) };
        let server = |id: u64| {
            let (rack, used) = ((id - 1) / rack_size + 1, 48 * TIB / 100 * (42 + scatter(id) / 3));
            message!(ChunkserverOverview {
                id: id,
                address: format!("10.0.{rack}.{}:7100", 10 + (id - 1) % rack_size),
                rack: format!("rack-{rack}"),
                alive: true,
                silent_ms: Some(300),
                chunks: used >> 26,
                total_bytes: 48 * TIB,
                free_bytes: 48 * TIB - used,
                disks: 4,
                release: RELEASE.into(),
                traffic: Some(traffic_at(NOW_MS + id * MINUTE_MS, 1)),
            })
        };
        let chunkservers: Vec<ChunkserverOverview> = (1..=servers).map(server).collect();
        let (total, free) = (servers * 48 * TIB, chunkservers.iter().map(|server| server.free_bytes).sum());
        Self(message!(ClusterOverview {
            cluster: "7c1e94b0d2aa4f6e8c03517b9e40d6f1".into(),
            measured_at_ms: NOW_MS,
            leader: "10.0.0.1:7000".into(),
            closed: true,
            version: 10,
            files: servers * 80_417,
            directories: servers * 2_113,
            chunks: (total - free) / (3 << 26),
            chunks_below_goal: Some(0),
            chunks_unreadable: Some(0),
            trash_entries: 1204,
            trash_bytes: Some(total / 90),
            total_bytes: total,
            free_bytes: free,
            replica_bytes: total - free,
            replication: 3,
            spare_masters: Some(1),
            spare_chunkservers: Some(2),
            masters: masters.map(master).into(),
            chunkservers: chunkservers,
            doors: doors(),
            tasks: tasks(),
            traffic: Some(traffic_at(NOW_MS - 10_000, servers)),
            backup_at_ms: Some(NOW_MS - 312 * MINUTE_MS),
            compared_at_ms: Some(NOW_MS - 41_000),
        }))
    }

    fn find(&mut self, light: Light, color: Color, subject: &str, [text, advice, command]: [&str; 3]) {
        let mut finding = Finding::new(light, color, text).about(subject).advise(advice, command);
        finding.since_ms = NOW_MS - (4 + 7 * self.0.findings.len() as u64) * MINUTE_MS;
        self.0.findings.push(finding);
    }

    /// An ordinary day: a disk has failed, and two servers are being worked on.
    fn lively() -> Self {
        let mut fixture = Self::well(96);
        let servers = &mut fixture.0.chunkservers;
        (servers[40].failed_disks, servers[40].color) = (1, Color::Yellow.into());
        (servers[6].draining, servers[6].chunks_left) = (true, Some(120_400));
        servers[85].maintenance_ms = Some(25 * MINUTE_MS);
        let texts = [
            "A disk of s41 has failed.",
            "Its replicas are restored. Replace the disk; this shows which one it is:",
            "gfs df",
        ];
        fixture.find(Light::DiskFailed, Color::Yellow, "s41", texts);
        fixture
    }

    fn red(servers: u64) -> Self {
        let mut fixture = Self::well(servers);
        let overview = &mut fixture.0;
        for server in &mut overview.chunkservers {
            server.alive = server.id % 50 > 25 && scatter(server.id) > 20;
            (server.silent_ms, server.slow) =
                (Some(if server.alive { 300 } else { 14 * MINUTE_MS }), server.alive);
            server.set_color(if server.alive { Color::Yellow } else { Color::Red });
        }
        (overview.masters[2].lag, overview.masters[2].silent_ms) = (None, Some(9 * MINUTE_MS));
        overview.masters[2].set_color(Color::Red);
        (overview.chunks_unreadable, overview.chunks_below_goal) =
            (Some(overview.chunks / 8), Some(overview.chunks / 2));
        (overview.spare_masters, overview.spare_chunkservers, overview.backup_at_ms) =
            (Some(0), Some(0), None);
        let task = &mut overview.tasks[0];
        (task.failures, task.failures_in_a_row, task.since_success_ms) = (214, 168, Some(14 * MINUTE_MS));
        task.last_error = "too few servers".into();
        overview.doors[0].errors = 5120;
        for (light, subject, texts) in [
            (
                Light::ChunksUnreadable,
                "",
                [
                    "Some chunks have replicas only on silent servers.",
                    "Start these servers. This lists the files:",
                    "gfs fsck",
                ],
            ),
            (
                Light::MasterSilent,
                "m3",
                ["The master m3 does not answer.", "Start it. This shows the masters:", "gfs master list"],
            ),
            (
                Light::ChunkserverSilent,
                "rack-1",
                [
                    "All chunkservers of rack-1 are silent.",
                    "Check its power and its switch:",
                    "gfs server list",
                ],
            ),
            (
                Light::TaskFailing,
                "repair",
                ["The leader can't repair chunks.", "Its log says why:", "journalctl -u gfs-master"],
            ),
            (
                Light::Quota,
                "",
                [
                    "A quota refuses writes.",
                    "Free space there, or raise it:",
                    "gfs set DIRECTORY max-bytes=SIZE",
                ],
            ),
            (Light::OldBackup, "", ["There is no backup.", "Make one:", "gfs backup FILE"]),
        ] {
            fixture.find(light, Color::Red, subject, texts);
        }
        fixture
    }

    /// Volumes in each state.
    fn with_volumes() -> Self {
        let mut fixture = Self::well(6);
        let volume = |(number, path): (u32, &str)| {
            let mut masters = fixture.0.masters.clone();
            masters.truncate(if number == 1 { 4 } else { 3 });
            for (host, master) in (1..).zip(&mut masters) {
                master.name = format!("m-{}", 1000 + 87 * scatter((10 * number + host).into()));
                master.address = format!("10.1.{number}.{host}:7000");
            }
            message!(VolumeOverview {
                number: number,
                path: path.into(),
                state: "serving".into(),
                leader: format!("10.1.{number}.1:7000"),
                silent_ms: Some(400),
                files: 91_733 * u64::from(number),
                chunks: 140_021 * u64::from(number),
                backup_at_ms: Some(NOW_MS - 312 * MINUTE_MS),
                masters: masters,
            })
        };
        let [well, mut weak, mut silent] = [(1, "/home"), (2, "/logs"), (3, "/data/photos")].map(volume);
        (weak.color, weak.masters[2].color, weak.masters[2].lag) =
            (Color::Yellow.into(), Color::Yellow.into(), None);
        (silent.color, silent.leader, silent.silent_ms) =
            (Color::Red.into(), String::new(), Some(4 * MINUTE_MS));
        silent.masters.iter_mut().for_each(|master| (master.color, master.lag) = (Color::Grey.into(), None));
        let new = message!(VolumeOverview {
            number: 4,
            path: "/scratch".into(),
            state: "new".into(),
            color: Color::Grey.into()
        });
        let overview = &mut fixture.0;
        overview.volumes = vec![silent, well, weak, new];
        (overview.chunks_unreadable, overview.spare_masters, overview.spare_chunkservers) =
            (None, None, None);
        let texts = [
            "The volume /data/photos has not answered for 4 min, so its files may be unavailable.",
            "Start its masters. This shows the volumes:",
            "gfs volume list",
        ];
        fixture.find(Light::VolumeSilent, Color::Red, "/data/photos", texts);
        fixture
    }

    /// What the master of a volume shows.
    fn of_one_volume() -> Self {
        let mut fixture = Self::well(3);
        fixture.0.volumes =
            vec![message!(VolumeOverview { path: "/data/photos".into(), leader: fixture.0.leader.clone() })];
        fixture
    }

    /// Every text that comes from elsewhere is markup, reverses its line, and is too long.
    fn hostile() -> Self {
        let name = format!("<script>alert(1)</script>\u{202e}\"'{}", "W".repeat(225));
        let mut fixture = Self::red(3);
        fixture.find(Light::Quota, Color::Yellow, "s1", [&name; 3].map(String::as_str));
        fixture.0.findings.rotate_right(1);
        fixture.0.volumes = Self::with_volumes().0.volumes;
        fixture.0.volumes[0].path.clone_from(&name);
        let ClusterOverview { masters, chunkservers, doors, tasks, .. } = &mut fixture.0;
        let ([master, ..], [server, ..], [door, ..], [task, ..]) =
            (&mut masters[..], &mut chunkservers[..], &mut doors[..], &mut tasks[..])
        else {
            return fixture;
        };
        let of_servers = [
            &mut master.address,
            &mut master.release,
            &mut server.address,
            &mut server.rack,
            &mut server.release,
        ];
        for text in of_servers.into_iter().chain([&mut door.name, &mut door.release, &mut task.purpose]) {
            text.clone_from(&name);
        }
        fixture
    }
}

fn tasks() -> Vec<BackgroundTask> {
    let tasks = [
        ("repair", "replaces missing replicas"),
        ("balance", "evens out the disks"),
        ("garbage", "deletes unused replicas"),
        ("trash", "empties the trash"),
        ("sessions", "ends silent sessions"),
        ("compare", "compares the masters' states"),
    ];
    let task = |(name, purpose): (&str, &str)| {
        message!(BackgroundTask {
            name: name.into(),
            purpose: purpose.into(),
            since_success_ms: Some(scatter(purpose.len() as u64) * 90)
        })
    };
    tasks.map(task).into()
}

fn doors() -> Vec<DoorOverview> {
    let door = |(kind, name, calls): (&str, &str, u64)| {
        message!(DoorOverview {
            kind: kind.into(),
            name: name.into(),
            release: RELEASE.into(),
            silent_ms: calls % 30_000,
            calls: calls
        })
    };
    [
        ("gateway", "s3-a:9000", 48_211_907),
        ("gateway", "s3-b:9000", 47_930_112),
        ("mount", "gpu-7:/mnt/gfs", 902_114),
    ]
    .map(door)
    .into()
}

fn traffic_at(at_ms: u64, servers: u64) -> TrafficPoint {
    let minutes = (at_ms % (1440 * MINUTE_MS)) as f64 / MINUTE_MS as f64;
    let wave = |period: f64, seed: u64| {
        1.0 + 0.3 * (minutes / period).sin()
            + 0.12 * (minutes * 3.1 / period).cos()
            + scatter(at_ms + seed) as f64 / 400.0
    };
    let size = servers as f64;
    message!(TrafficPoint {
        at_ms: at_ms,
        read_bytes: size * 42e6 * wave(6.0, 1),
        written_bytes: size * 15e6 * wave(3.7, 2),
        calls: size * 130.0 * wave(8.0, 3),
    })
}

/// The first disk of a server that is not green is failing. The rack is in each path, so that hostile names get there, too.
fn disks_of(server: &ChunkserverOverview) -> ServerDisks {
    let count = u64::from(server.disks.max(1));
    let disk = |number: u64| {
        let (failing, seed) = (number == 1 && server.color() != Color::Green, server.id * 100 + number);
        let last_ended_at = NOW_MS - (scatter(seed) + 1) * 300 * MINUTE_MS;
        let scrub = ScrubStatus { period_ms: 30 * 1440 * MINUTE_MS, last_ended_at, ..Default::default() };
        let health = DiskHealth {
            failing,
            io_errors: if failing { 212 } else { 0 },
            last_error: if failing {
                format!("reading in {}: Input/output error", server.rack)
            } else {
                String::new()
            },
            read_latency_us: 4000 + 60 * scatter(seed + 1),
            sync_latency_us: 9000 + 90 * scatter(seed + 2),
            scrub: Some(scrub),
            ..Default::default()
        };
        DiskReport {
            directory: format!("/{}/disk{number}", server.rack),
            total_bytes: server.total_bytes / count,
            free_bytes: server.free_bytes / count,
            chunks: server.chunks / count,
            health: Some(health),
            ..Default::default()
        }
    };
    ServerDisks::new(
        ServerId::from_raw(server.id),
        server.alive,
        (1..=count).map(|number| disk(number).into()).collect(),
    )
}

impl Viewed for Fixture {
    fn disks(&self) -> BoxFuture<'_, gfs_proto::Result<Vec<ServerDisks>>> {
        ready(Ok(self.0.chunkservers.iter().map(disks_of).collect())).boxed()
    }

    fn overview(&self) -> BoxFuture<'_, gfs_proto::Result<ClusterOverview>> {
        ready(Ok(self.0.clone())).boxed()
    }

    fn traffic(&self, _day: bool) -> BoxFuture<'_, gfs_proto::Result<TrafficCurve>> {
        let (is_red, span_ms) = (self.0.color() == Color::Red, 60 * MINUTE_MS);
        let point = |at_ms: u64| {
            let mut point = traffic_at(at_ms, self.0.chunkservers.len() as u64);
            match (NOW_MS - at_ms) / MINUTE_MS {
                14..17 if is_red => return None,
                0..14 if is_red => {
                    (point.read_bytes, point.written_bytes, point.errors) =
                        (point.read_bytes / 6.0, 0.0, point.calls * 0.6)
                }
                _ => {}
            }
            Some(point)
        };
        let points = (NOW_MS - span_ms..NOW_MS).step_by(10_000).filter_map(point).collect();
        ready(Ok(message!(TrafficCurve {
            end_ms: NOW_MS,
            span_ms: span_ms,
            step_ms: 10_000,
            points: points
        })))
        .boxed()
    }

    fn finding_changes(&self, _age: Duration) -> BoxFuture<'_, gfs_proto::Result<Vec<FindingChange>>> {
        let slow = [Finding::new(Light::ChunkserverSlow, Color::Yellow, "s2 is far slower than its peers.")];
        let at = |minutes: u64| gfs_proto::time::UnixMs::from_raw(NOW_MS - minutes * MINUTE_MS);
        let changes = [
            FindingChange::between(&[], &slow, at(400)),
            FindingChange::between(&slow, &[], at(380)),
            FindingChange::between(&[], &self.0.findings, at(4)),
        ];
        ready(Ok(changes.concat())).boxed()
    }
}

fn administrator() -> Viewer {
    Viewer::Client(message!(Identity {
        mode: AccessMode::Closed,
        user: Some(User::new("ada", UserKind::Admin, 0, 0))
    }))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: page_fixtures DIRECTORY")?;
    let fixtures = [
        ("3-well", Fixture::well(3)),
        ("3-red", Fixture::red(3)),
        ("300-well", Fixture::well(300)),
        ("300-red", Fixture::red(300)),
        ("lively", Fixture::lively()),
        ("volumes", Fixture::with_volumes()),
        ("one-volume", Fixture::of_one_volume()),
        ("hostile", Fixture::hostile()),
    ];
    for (name, fixture) in fixtures {
        let directory = Path::new(&directory).join(name);
        std::fs::create_dir_all(&directory)?;
        let server = if name == "lively" { 7 } else { 1 };
        for path in gfs_proto::front_page::PATHS {
            let page =
                show_cluster(&fixture, &administrator(), &format!("{path}?server={server}").parse()?).await;
            std::fs::write(directory.join(if path == "/" { "index" } else { &path[1..] }), page.body())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn page(fixture: &Fixture, viewer: &Viewer, address: &str) -> String {
        show_cluster(fixture, viewer, &address.parse().unwrap()).await.into_body()
    }

    #[tokio::test]
    async fn hostile_names_stay_text() {
        for address in ["/", "/servers?server=1&find=%22%3E%3Cscript%3Ealert", "/disks"] {
            let page = page(&Fixture::hostile(), &administrator(), address).await;
            assert!(page.contains(r"&lt;script&gt;alert(1)&lt;/script&gt;\u{202e}&quot;"));
            assert!(!page.contains("<script>") && !page.contains('\u{202e}'), "{address}");
        }
    }

    #[tokio::test]
    async fn all_300_servers_are_squares_and_fill_six_pages() {
        let fixture = Fixture::well(300);
        assert_eq!(page(&fixture, &Viewer::Visitor, "/").await.matches("class=\"square\"").count(), 300);
        let last = page(&fixture, &Viewer::Visitor, "/servers?skip=250").await;
        assert_eq!(last.matches("class=\"meter\"").count(), 50);
        assert!(last.contains(">s300<") && !last.contains("rel=\"next\""));
    }

    #[tokio::test]
    async fn only_administrators_get_buttons_and_links_to_names() {
        for (viewer, manages) in [(administrator(), true), (Viewer::Visitor, false), (Viewer::Wall, false)] {
            let overview = page(&Fixture::red(3), &viewer, "/").await;
            assert_eq!(
                ["affected", "quotas", "files"].map(|link| overview.contains(&format!("href=\"{link}\""))),
                [manages; 3]
            );
            assert_eq!(
                page(&Fixture::red(3), &viewer, "/servers?server=1").await.contains("data-ask"),
                manages
            );
        }
    }

    #[tokio::test]
    async fn cluster_without_leader_shows_no_numbers() {
        let overview = ClusterOverview::without_leader(
            String::new(),
            "refused",
            gfs_proto::time::UnixMs::from_raw(NOW_MS),
        );
        let page = page(&Fixture(overview), &Viewer::Visitor, "/").await;
        assert!(
            page.contains("data-light=\"no_leader\" data-color=\"red\"") && !page.contains("id=\"tiles\"")
        );
    }
}
