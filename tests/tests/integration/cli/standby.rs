//! `gfs standby`: the drill of the manual on two secured clusters, and what a run refuses.

mod writers;

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{Bookmark, Changes, Gfs};
use gfs_tests::{
    Cluster, KillOnDrop, Mounted, Need, Role, Shape, TIMEOUT, eventually, output_within, require, workspace,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use self::writers::{State, Writers};
use super::sync::{run, script, shell};
use crate::s3::keys::{Gateway, Key};
use crate::{complaint, printed};

/// A bucket with a `Deny`, a locked one, a directory for the writers, and 2 MB that never change.
const SETUP: &str = r#"
cat >access.toml <<'END'
[users.ann]
uid = 1001
[buckets.docs]
policy = '{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/secret"}]}'
[buckets.vault]
lock = true
retention = "compliance:1d"
END
gfs access apply access.toml
gfs mkdir /data
echo text | gfs put - /docs/open; echo text | gfs put - /docs/secret; echo text | gfs put - /vault/held
gfs retain /vault/held --compliance 2d; gfs retain /vault/held --legal-hold on
for place in data docs vault; do head -c 2000000 /dev/urandom | gfs put - /$place/constant; done"#;

/// The commands of the manual, in its order.
#[derive(Clone, Copy)]
enum Step {
    Copy,
    Status,
    LastRun,
    Promote,
}

struct Site {
    cluster: Cluster,
    fs: Gfs,
}

impl Site {
    async fn start(chunk_bytes: u64) -> Self {
        let cluster =
            Cluster::start(Shape { closed: true, chunkservers: 2, chunk_bytes, ..Shape::default() })
                .await
                .unwrap();
        Self { fs: cluster.connect().await.unwrap(), cluster }
    }

    async fn text(&self, path: &str) -> String {
        String::from_utf8(self.fs.read(path).await.unwrap().into()).unwrap()
    }
}

struct Sites {
    primary: Site,
    standby: Site,
}

impl Sites {
    async fn start() -> Self {
        let (primary, standby) = tokio::join!(Site::start(1 << 20), Site::start(2 << 20));
        Self { primary, standby }
    }

    fn exchange(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.standby);
    }

    /// `edit` changes the text of the manual.
    fn command(&self, step: Step, edit: impl Fn(&str) -> String) -> Command {
        let mut page = std::fs::read_to_string(workspace().join("docs/run/standby.md")).unwrap();
        for (name, site) in [("primary", &self.primary), ("standby", &self.standby)] {
            page = page.replace(&format!("{name}:7000"), &site.cluster.masters().join(","));
            page =
                page.replace(&format!("{name}.token"), site.cluster.token_file().unwrap().to_str().unwrap());
        }
        let blocks: Vec<_> =
            page.split("```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap()).collect();
        assert_eq!(blocks.len(), 4, "the page has other steps");
        let line = edit(blocks[step as usize].strip_prefix("gfs ").unwrap());
        script(&self.standby.cluster, &format!("exec \"$PROGRAM\" {line}"))
    }

    fn try_step(&self, step: Step, flags: &str) -> Output {
        output_within(&mut self.command(step, |line| format!("{line} {flags}")), TIMEOUT * 3).unwrap()
    }

    fn step(&self, step: Step) -> Value {
        serde_json::from_str(&printed(&self.try_step(step, "--json"))).unwrap()
    }

    /// One run with these arguments in place of `--buckets`.
    fn run_with(&self, arguments: &str) -> Output {
        output_within(
            &mut self.command(Step::LastRun, |line| line.replace("--buckets", arguments)),
            TIMEOUT * 3,
        )
        .unwrap()
    }

    /// A run can take more than four intervals, after which its copy would be overdue by default.
    fn start_copying(&self) -> KillOnDrop {
        let mut command = self.command(Step::Copy, |line| line.replace("15min", "1s --max-age 10min"));
        KillOnDrop(command.stdout(Stdio::null()).spawn().unwrap())
    }

    async fn copy_names(&self) -> Vec<String> {
        self.standby
            .fs
            .list("/.gfs/standby/copies")
            .await
            .unwrap_or_default()
            .into_iter()
            .map(|copy| copy.name)
            .collect()
    }

    async fn wait_for_new_copy(&self) {
        let before = self.copy_names().await;
        let has_new = async || {
            ensure!(self.copy_names().await.last() > before.last());
            Ok(())
        };
        eventually("a run completes a copy", TIMEOUT * 2, has_new).await.unwrap();
    }
}

fn stop(mut child: KillOnDrop) {
    rustix::process::kill_process(rustix::process::Pid::from_child(&child.0), rustix::process::Signal::TERM)
        .unwrap();
    assert!(child.0.wait().unwrap().success());
}

#[track_caller]
fn assert_refused(output: &Output, code: i32, part: &str) {
    assert!(output.status.code() == Some(code) && complaint(output).contains(part), "{output:?}");
}

struct Drill {
    sites: Sites,
    /// Of the primary, and of the standby.
    mounts: [Mounted; 2],
    gateways: [Gateway; 2],
    key: Key,
    retention: Option<gfs_client::fs::Retention>,
}

impl Drill {
    async fn start() -> Self {
        let sites = Sites::start().await;
        run(&sites.primary.cluster, SETUP);
        let key = Key::new(&sites.primary.cluster, &["--write", "/"]);
        let clusters = [&sites.primary.cluster, &sites.standby.cluster];
        let mounts = clusters.map(|cluster| Mounted::new(cluster, "mount", &[]).unwrap());
        let gateways = [Gateway::start(clusters[0]).await, Gateway::start(clusters[1]).await];
        let retention = sites.primary.fs.attributes("/vault/held").await.unwrap().retention;
        Self { sites, mounts, gateways, key, retention }
    }

    async fn start_writers(&self) -> Writers {
        Writers::start(&self.sites.primary.fs, self.mounts[0].point()).await
    }

    /// Checks the promoted standby, and takes it for the primary from now on.
    async fn take_over(&mut self) -> State {
        self.sites.exchange();
        self.mounts.swap(0, 1);
        self.gateways.swap(0, 1);
        let (fs, s3) = (&self.sites.primary.fs, &self.gateways[0]);
        assert!(s3.ask(&self.key, "GET /docs/secret", &[]).starts_with("HTTP/1.1 403"));
        assert!(s3.allows(&self.key, "GET /docs/open").ends_with("text\n"));
        let held = fs.attributes("/vault/held").await.unwrap();
        assert_eq!((held.retention, held.legal_hold, held.is_immutable), (self.retention, Some(true), true));
        assert!(fs.attributes("/vault").await.unwrap().object_lock.unwrap().default.is_some());
        State::read_and_check(fs, self.mounts[0].point()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_of_ten_planned_switches_loses_nothing() {
    require!(Need::Fuse, Need::Python);
    let (mut drill, mut bookmark, mut records) = (Drill::start().await, Bookmark::default(), 0_u64);
    let mut sent_until = Value::Null;
    for switch in 0..10 {
        let object = format!("/vault/{switch}");
        drill.gateways[0].allows(&drill.key, &format!("PUT {object}"));
        let writers = drill.start_writers().await;
        let first = drill.sites.step(Step::LastRun);
        assert!(switch == 0 || first["bytes"].as_u64().unwrap() < 1_900_000, "{first}");
        if switch == 0 {
            assert_eq!(drill.sites.step(Step::Status)["max_age_seconds"], 4 * 15 * 60);
        }
        let copying = drill.sites.start_copying();
        drill.sites.wait_for_new_copy().await;
        assert_eq!(drill.sites.step(Step::Status)["is_overdue"], false);
        // The reader stops before the last records.
        let mut reader = drill.sites.primary.fs.log("/data/log").await.unwrap().read_from(&bookmark);
        for _ in 0..writers.steps_so_far() - records {
            records += 1;
            assert_eq!(reader.next().await.unwrap().unwrap().payload, records.to_string(), "switch {switch}");
        }
        bookmark = reader.bookmark();
        let written = writers.stop().await;
        stop(copying);
        drill.sites.step(Step::LastRun);
        let promoted = drill.sites.step(Step::Promote);
        // A write that the masters noted in the millisecond of the last snapshot may be later than that, so its file is kept.
        if let Some(aside) = promoted["kept_aside"].as_str() {
            let kept =
                crate::json_lines(&drill.sites.standby.cluster.run_gfs(&["find", aside, "--json"]).unwrap());
            let mut files = kept.iter().filter(|entry| entry["kind"] == "file");
            assert!(files.all(|file| file["modified_ms"] == sent_until), "{promoted} {sent_until} {kept:?}");
        }
        sent_until = promoted["directories"][0]["taken_ms"].clone();
        let retention = drill.sites.primary.fs.attributes(&object).await.unwrap().retention;
        assert_refused(&drill.sites.try_step(Step::LastRun, ""), 2, "is the primary now");
        assert_eq!(drill.take_over().await, written, "switch {switch}");
        assert_eq!(drill.sites.primary.fs.attributes(&object).await.unwrap().retention, retention);
    }
    for site in [&drill.sites.primary, &drill.sites.standby] {
        assert!(site.fs.trash("/.gfs/standby/incoming").await.unwrap().is_empty());
    }
}

/// `GFS_SEED` chooses other moments.
#[tokio::test(flavor = "multi_thread")]
async fn drill_promotes_a_real_state_whichever_process_is_killed() {
    require!(Need::Fuse, Need::Python);
    let mut random = StdRng::seed_from_u64(std::env::var("GFS_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let mut drill = Drill::start().await;
    let servers =
        [Role::Master, Role::Chunkserver].map(|role| drill.sites.primary.cluster.names(role).remove(0));
    let [master, chunkserver] = servers.each_ref().map(String::as_str);
    let victims = [
        ("primary", master),
        ("standby", chunkserver),
        ("run", ""),
        ("primary", chunkserver),
        ("standby", master),
        ("promote", ""),
    ];
    for (victim, server) in victims {
        let writers = drill.start_writers().await;
        let at_least = writers.steps_so_far();
        let copying = drill.sites.start_copying();
        drill.sites.wait_for_new_copy().await;
        tokio::time::sleep(Duration::from_millis(random.random_range(0..1500))).await;
        match victim {
            "primary" => drill.sites.primary.cluster.kill(server).unwrap(),
            "standby" => {
                drill.sites.standby.cluster.kill(server).unwrap();
                drill.sites.standby.cluster.restart(server).unwrap();
                drill.sites.wait_for_new_copy().await;
            }
            _ => {}
        }
        if matches!(victim, "run" | "primary") {
            drop(copying);
        } else {
            stop(copying);
        }
        if victim == "promote" {
            let mut promoting =
                drill.sites.command(Step::Promote, str::to_owned).stdout(Stdio::null()).spawn().unwrap();
            tokio::time::sleep(Duration::from_millis(random.random_range(100..600))).await;
            promoting.kill().unwrap();
            promoting.wait().unwrap();
        }
        drill.sites.step(Step::Promote);
        if victim == "primary" {
            drill.sites.primary.cluster.restart(server).unwrap();
            drill.sites.primary.cluster.wait_until_up().await.unwrap();
        }
        let written = writers.stop().await;
        let promoted = drill.take_over().await;
        assert!(
            (at_least..=written.steps + 1).contains(&promoted.steps),
            "{victim} {server}: {promoted:?} of {written:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_back_keeps_aside_what_was_never_sent() {
    let mut sites = Sites::start().await;
    run(
        &sites.primary.cluster,
        "gfs mkdir -p /Home/data/vault; gfs chmod 700 /Home; gfs set /Home/data/vault lock=on retention=compliance:1d
         for name in same changed vault/locked; do echo sent | gfs put - /Home/data/$name; done",
    );
    let revoked = Key::new(&sites.primary.cluster, &["--read", "/"]);
    printed(&sites.run_with("/Home/data"));
    sites.exchange();
    assert_refused(&sites.try_step(Step::LastRun, ""), 2, "is the standby of");
    sites.exchange();
    run(
        &sites.primary.cluster,
        "for name in changed new vault/locked; do echo unsent | gfs put -f - /Home/data/$name; done",
    );
    sites.step(Step::Promote);
    assert_eq!(sites.standby.fs.attributes("/Home").await.unwrap().mode, 0o700);
    run(
        &sites.standby.cluster,
        &format!("echo later | gfs put - /Home/data/later; gfs key remove {}", revoked.id),
    );
    assert_eq!(sites.step(Step::Promote)["is_new"], false);
    assert_eq!(sites.step(Step::Status)["role"], "primary");

    sites.exchange();
    let sent: Value = serde_json::from_str(&printed(&sites.run_with("/Home/data --json"))).unwrap();
    assert_eq!(sent["files"], 3, "{sent}");
    let promoted = sites.step(Step::Promote);
    let (home, aside) = (&sites.standby, promoted["kept_aside"].as_str().unwrap());
    assert_eq!(promoted["kept_aside_files"], 3, "{promoted}");
    for name in ["changed", "new", "vault/locked"] {
        assert_eq!(home.text(&format!("{aside}/Home/data/{name}")).await, "unsent\n");
    }
    let all = run(
        &home.cluster,
        "gfs ls /Home/data; gfs cat /Home/data/changed /Home/data/vault/locked; gfs key list",
    );
    assert!(
        all.starts_with("changed\nlater\nsame\nvault/\nsent\nsent\n") && !all.contains(&revoked.id),
        "{all}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_keep_length_and_time_are_sent() {
    let sites = Sites::start().await;
    let (fs, same) = (&sites.primary.fs, || Changes::new().modified(std::time::UNIX_EPOCH));
    let paths = ["/data/a", "/data/b", "/data/c", "/data/blue/f", "/data/pink/f"];
    let writes = paths
        .iter()
        .enumerate()
        .map(|(number, path)| fs.write(*path, number.to_string()).changes(same()).parents().into_future());
    futures::future::try_join_all(writes).await.unwrap();
    sites.step(Step::LastRun);
    for [one, other] in [["/data/a", "/data/b"], ["/data/blue", "/data/pink"]] {
        for (from, to) in [(one, "/data/between"), (other, one), ("/data/between", other)] {
            fs.rename(from, to).await.unwrap();
        }
    }
    let file = fs.open("/data/c").await.unwrap();
    file.write_at(0, "x").await.unwrap();
    file.flush().await.unwrap();
    fs.change("/data/c", same()).await.unwrap();
    assert_eq!(sites.step(Step::LastRun)["files"], 5);
    assert_eq!(sites.step(Step::LastRun)["files"], 0);
    sites.step(Step::Promote);
    assert_eq!(run(&sites.standby.cluster, &format!("gfs cat {}", paths.join(" "))), "10x43");
}

#[tokio::test(flavor = "multi_thread")]
async fn hard_links_within_a_directory_are_carried_over() {
    let sites = Sites::start().await;
    let links = "gfs mkdir /data; printf old | gfs put - /data/a; for name in b c; do gfs ln /data/a /data/$name; done";
    run(&sites.primary.cluster, links);
    sites.step(Step::LastRun);
    run(&sites.primary.cluster, "gfs rm /data/a; printf new | gfs put - /data/a");
    sites.step(Step::LastRun);
    sites.step(Step::Promote);
    assert_eq!(run(&sites.standby.cluster, "gfs cat /data/a /data/b /data/c"), "newoldold");
    assert_eq!(sites.standby.fs.attributes("/data/c").await.unwrap().links, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_complete_directories_get_a_new_copy() {
    require!(Need::Program("curl"));
    let sites = Sites::start().await;
    let (primary, standby) = (&sites.primary, &sites.standby);
    assert_refused(&sites.try_step(Step::Status, ""), 3, "no copy of another one");
    run(
        &primary.cluster,
        "gfs mkdir /one /two; gfs user add ann --uid 7 >ann; gfs user add bob --uid 8; echo 1 | gfs put - /one/f; echo 1 | gfs put - /two/f",
    );
    for (arguments, code, part) in
        [("/missing", 3, "not found"), ("/", 2, "--buckets"), ("/one/f", 1, "not a directory")]
    {
        assert_refused(&sites.run_with(arguments), code, part);
    }
    assert!(!standby.fs.exists("/.gfs/standby").await.unwrap());
    assert_refused(&shell(&primary.cluster, "gfs standby status --token-file ann"), 7, "administrator");
    printed(&sites.run_with("/one /two --keep 2"));
    assert_refused(&sites.run_with("/one"), 2, "--drop-others");

    // The snapshot of the second directory vanishes while it is sent.
    run(
        &primary.cluster,
        "gfs user remove bob; echo 2 | gfs put -f - /one/f; for name in a b c; do seq 20000 | gfs put - /two/$name; done",
    );
    let mut slow = sites.command(Step::LastRun, |line| format!("{line} -j1 --bwlimit 50KB --keep 2"));
    let slow = slow.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let has_begun = async || {
        ensure!(!standby.fs.find("/.gfs/standby/incoming").name("a").await?.is_empty());
        Ok(())
    };
    eventually("the first file has arrived", TIMEOUT, has_begun).await.unwrap();
    run(&primary.cluster, "gfs rm -r '/.gfs/standby/outgoing/*/1'");
    let failed = slow.wait_with_output().unwrap();
    assert!(!failed.status.success() && complaint(&failed).contains("no new copy of /two"), "{failed:?}");
    let status = sites.step(Step::Status);
    let taken = |index: usize| status["directories"][index]["taken_ms"].as_u64().unwrap();
    assert!(taken(1) < taken(0), "{status}");
    let metric = format!("\ngfs_standby_timestamp_seconds {}\n", taken(1) / 1000);
    let is_shown = async || {
        let address = &standby.cluster.masters()[0];
        let curl = format!(
            "curl -sS --noproxy '*' --cacert <(gfs access ca) --connect-to ::{address} https://gfs.invalid/metrics"
        );
        let text = run(&standby.cluster, &curl);
        ensure!(text.contains(&metric), "{text}");
        Ok(())
    };
    eventually("the leader shows the age", TIMEOUT, is_shown).await.unwrap();
    let users = run(&standby.cluster, "gfs user list");
    assert!(users.contains("ann") && !users.contains("bob"), "{users}");

    let incomplete = sites.copy_names().await.pop().unwrap();
    run(&primary.cluster, "gfs mkdir /new");
    assert_eq!(
        serde_json::from_str::<Value>(&printed(
            &sites.try_step(Step::LastRun, "--json --keep 2 --max-age 1s")
        ))
        .unwrap()["directories"],
        3
    );
    assert_eq!(sites.copy_names().await.len(), 2);
    tokio::time::sleep(Duration::from_millis(2100)).await;
    assert_refused(&sites.try_step(Step::Status, ""), 1, "overdue");
    printed(&sites.try_step(Step::Promote, &format!("--copy {incomplete}")));
    assert_eq!(run(&standby.cluster, "gfs cat /one/f; gfs ls /two"), "2\nf\n");
    assert_refused(&sites.try_step(Step::Promote, ""), 2, "would undo later changes");

    // That was only a test.
    run(&standby.cluster, "gfs rm -r /.gfs/standby");
    sites.step(Step::LastRun);
    assert_eq!(sites.step(Step::Promote)["kept_aside_files"], 2);
    assert_eq!(run(&standby.cluster, "gfs ls /two"), "a\nb\nc\nf\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_standby_gets_what_needs_no_room_and_can_be_promoted() {
    require!(Need::Disks);
    let small = Shape { closed: true, chunkservers: 1, disk_bytes: Some(2 << 30), ..Shape::default() };
    let (primary, cluster) = tokio::join!(Site::start(1 << 20), Cluster::start(small));
    let mut cluster = cluster.unwrap();
    let space: Value = serde_json::from_str(run(&cluster, "gfs df --json").lines().next().unwrap()).unwrap();
    let server = cluster.names(Role::Chunkserver).remove(0);
    cluster.fill_disk(&server, space["reserved_bytes"].as_u64().unwrap() + (16 << 20)).unwrap();
    let sites = Sites { primary, standby: Site { fs: cluster.connect().await.unwrap(), cluster } };
    run(&sites.standby.cluster, "gfs set / replication=1");
    run(&sites.primary.cluster, "gfs mkdir /data; echo first | gfs put - /data/a");
    printed(&sites.run_with("/data"));

    run(
        &sites.primary.cluster,
        "mkdir many; head -c 64M /dev/urandom | split -b 512K - many/; gfs put -r many /data/many; gfs ln -s ../a /data/many/zz-last",
    );
    let full = sites.run_with("/data -j 2");
    assert_refused(&full, 5, "no space left");
    assert!(!complaint(&full).contains("not tried"), "{full:?}");
    assert_eq!(sites.standby.fs.find("/.gfs/standby/incoming").name("zz-last").await.unwrap().len(), 1);
    assert!(sites.primary.fs.find("/.gfs/standby").name("many").await.unwrap().is_empty());

    printed(&sites.try_step(Step::Promote, ""));
    assert_eq!(run(&sites.standby.cluster, "gfs ls /data; gfs cat /data/a"), "a\nfirst\n");
}
