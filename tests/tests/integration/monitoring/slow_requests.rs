//! A slow disk, a slow link and a busy master, each behind `gfs put`, an S3 request and `ls` on a mount: `gfs slow` names the
//! right one.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use gfs_tests::{Cluster, Mounted, Need, Prerequisite, Role, Shape, TIMEOUT, eventually, require};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::monitoring::metrics::http_get;
use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::operate;
use crate::web_ui::visitor::Visitor;
use crate::{chunkserver_at, json_lines, until_printed};

/// What a slow link adds in each direction.
const DELAY: Duration = Duration::from_millis(200);

/// The shell, a gateway and, if this machine has FUSE, a mount.
struct Interfaces {
    gateway: Gateway,
    key: Key,
    mount: Option<Mounted>,
    file: String,
    /// For a fault that comes and goes: each operation waits until it has begun.
    fault_begins: Option<std::sync::mpsc::Receiver<()>>,
}

impl Interfaces {
    async fn open(cluster: &Cluster) -> Self {
        let file = cluster.directory().join("file").display().to_string();
        std::fs::write(&file, vec![7; 100_000]).unwrap();
        let (gateway, key) = (Gateway::start(cluster).await, Key::new(cluster, &[]));
        let mount = Need::Fuse.is_met().then(|| Mounted::new(cluster, "mount", &[]).unwrap());
        Self { gateway, key, mount, file, fault_begins: None }
    }

    fn wait_for_fault(&self) {
        self.fault_begins.iter().for_each(|begins| begins.recv_timeout(TIMEOUT).unwrap());
    }

    /// Stores a file by `gfs put` and by S3. Both must end with a verdict that has these parts.
    async fn check_writes(&self, cluster: &Cluster, parts: [&str; 2]) {
        self.wait_for_fault();
        operate(cluster, &["put", &self.file, "/work/put"]);
        check_verdict(cluster, |row| row["call"] == "gfs put", parts).await;

        self.wait_for_fault();
        let answer =
            self.gateway.ask(&self.key, "PUT /work/s3", &["--data-binary", &format!("@{}", self.file)]);
        let id = answer.lines().find_map(|line| line.strip_prefix("x-amz-request-id: ")).unwrap();
        let is_wanted = |row: &Value| row["trail"] == id && row["call"] == "PutObject";
        check_verdict(cluster, is_wanted, parts).await;
    }

    async fn check_listing(&self, cluster: &Cluster, parts: [&str; 2]) {
        let Some(mount) = &self.mount else { return };
        self.wait_for_fault();
        assert!(std::fs::read_dir(mount.point().join("work/listed")).unwrap().count() > 0);
        let is_wanted = |row: &Value| row["by"].as_str().unwrap().starts_with("mount ");
        check_verdict(cluster, is_wanted, parts).await;
    }
}

/// The two commands of the manual: finds such operations in the list, and asks about their traces. Waits until one has a
/// verdict with these parts.
async fn check_verdict(cluster: &Cluster, is_wanted: impl Fn(&Value) -> bool, parts: [&str; 2]) {
    let is_right = |text: &String| {
        let verdict = text.lines().rev().nth(1).unwrap();
        verdict.starts_with("Verdict: ") && parts.iter().all(|part| verdict.contains(part))
    };
    eventually(&format!("a verdict has {parts:?}"), TIMEOUT, async || {
        let rows = json_lines(&cluster.run_gfs(&["slow", "--json", "--limit", "100"])?);
        let explain = |row: &Value| operate(cluster, &["slow", row["trail"].as_str().unwrap()]);
        let texts: Vec<String> = rows.iter().filter(|row| is_wanted(row)).map(explain).collect();
        ensure!(texts.iter().any(is_right), "{}\n{rows:?}", texts.concat());
        Ok(())
    })
    .await
    .unwrap();
}

async fn fill(cluster: &Cluster, names: usize) {
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/work/listed").parents().await.unwrap();
    let long_name = |number| format!("/work/listed/{number}-{:x}", rand::random::<u128>());
    let made = (0..names).map(|number| fs.write(long_name(number), "").into_future());
    futures::future::try_join_all(made).await.unwrap();
}

/// Starts a cluster whose disks [`slow_disk_flag`] can slow down. Needs `cc`.
pub(crate) async fn start_with_slow_disks(shape: Shape) -> Cluster {
    let mut cluster = Cluster::prepare_in_memory(shape).unwrap();
    cluster.allow_slow_disks().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    cluster
}

/// The disk of this server is slow while this file exists.
pub(crate) fn slow_disk_flag(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.slow_disk_flag(name).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_disk_is_named_behind_each_interface() {
    require!(Need::Program("cc"));
    let mut cluster = start_with_slow_disks(Shape::default()).await;
    fill(&cluster, 150).await;
    // A master reads its disk only for what it has not in memory.
    cluster.restart_cleanly("master-1").await.unwrap();
    let interfaces = Interfaces::open(&cluster).await;
    let flag_of = |name| slow_disk_flag(&cluster, name);

    std::fs::write(flag_of("master-1"), "").unwrap();
    interfaces.check_listing(&cluster, ["a slow disk", "the disk of master m"]).await;
    std::fs::remove_file(flag_of("master-1")).unwrap();

    let slow = chunkserver_at(&cluster, &cluster.address_of("chunkserver-2").unwrap()).await;
    std::fs::write(flag_of("chunkserver-2"), "").unwrap();
    interfaces.check_writes(&cluster, ["a slow disk", &format!("the disk of chunkserver {slow}.")]).await;
}

/// Writes to a server's own disk hang until this is dropped.
pub(crate) struct FrozenDisk(PathBuf);

impl FrozenDisk {
    pub(crate) fn of(cluster: &Cluster, name: &str) -> Self {
        let disk = Self(cluster.disk_of(name).unwrap());
        assert!(Command::new("fsfreeze").arg("--freeze").arg(&disk.0).status().unwrap().success());
        disk
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        Command::new("fsfreeze").arg("--unfreeze").arg(&self.0).status().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_disk_is_named_and_no_healthy_server() {
    require!(Need::Disks, Need::Program("fsfreeze"));
    let mut cluster = Cluster::start(Shape { disk_bytes: Some(2 << 30), ..Shape::default() }).await.unwrap();
    cluster.expect_error("disk does not answer");
    let file = cluster.directory().join("file").display().to_string();
    std::fs::write(&file, vec![7; 300_000]).unwrap();
    operate(&cluster, &["put", &file, "/first"]);
    let hanging = chunkserver_at(&cluster, &cluster.address_of("chunkserver-2").unwrap()).await;
    let frozen = FrozenDisk::of(&cluster, "chunkserver-2");
    // Each client chooses by itself where its chain of servers begins.
    let put = |number| cluster.gfs(&["put", "-q", &file, &format!("/{number}")]).unwrap().spawn().unwrap();
    for mut put in (0..6).map(put).collect::<Vec<_>>() {
        assert!(put.wait().unwrap().success());
    }
    let rows = json_lines(&cluster.run_gfs(&["slow", "--json", "--limit", "100"]).unwrap());
    drop(frozen);
    let is_slow_put = |row: &&Value| row["call"] == "gfs put" && row["took_us"].as_u64().unwrap() > 5_000_000;
    let causes: Vec<&Value> = rows.iter().filter(is_slow_put).map(|row| &row["cause"]).collect();
    assert!(
        !causes.is_empty() && causes.iter().all(|it| it["place"] == "disk" && it["at"] == *hanging),
        "{rows:?}"
    );
}

/// Stands in front of a server, and delays what it passes on while `is_slow` is set.
struct SlowLink {
    address: String,
    is_slow: Arc<AtomicBool>,
    _accepting: AbortOnDropHandle<()>,
}

impl SlowLink {
    async fn before(cluster: &mut Cluster, name: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, server) =
            (listener.local_addr().unwrap().to_string(), cluster.address_of(name).unwrap());
        cluster.set_flag(name, "--advertise", Some(&address)).unwrap();
        let is_slow = Arc::new(AtomicBool::new(false));
        let flag = is_slow.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(&server).await else { continue };
                [&near, &far].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
                let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
                tokio::spawn(pass_on(from_near, to_far, flag.clone()));
                tokio::spawn(pass_on(from_far, to_near, flag.clone()));
            }
        });
        Self { address, is_slow, _accepting: AbortOnDropHandle::new(accepting) }
    }
}

async fn pass_on(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, is_slow: Arc<AtomicBool>) {
    let (on_the_way, mut arriving) = tokio::sync::mpsc::channel::<(Instant, Vec<u8>)>(1024);
    tokio::spawn(async move {
        while let Some((due, bytes)) = arriving.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await.ok();
        }
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let due = Instant::now() + DELAY * u32::from(is_slow.load(Ordering::Relaxed));
        on_the_way.send((due, buffer[..count].to_vec())).await.ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_link_is_named_behind_each_interface() {
    let mut cluster = Cluster::prepare_in_memory(Shape { closed: false, ..Shape::default() }).unwrap();
    let to_master = SlowLink::before(&mut cluster, "master-1").await;
    let to_chunkserver = SlowLink::before(&mut cluster, "chunkserver-2").await;
    cluster.restart_all().unwrap();
    let is_up = |status: &gfs_client::ClusterStatusReply| {
        status.servers.iter().filter(|it| it.alive && it.total_bytes > 0).count() == 3
    };
    cluster.wait_for_status("the chunkservers are there", TIMEOUT, is_up).await.unwrap();
    fill(&cluster, 1).await;
    let interfaces = Interfaces::open(&cluster).await;

    let slow = chunkserver_at(&cluster, &to_chunkserver.address).await;
    to_chunkserver.is_slow.store(true, Ordering::Relaxed);
    interfaces.check_writes(&cluster, ["a slow link", &format!(" and chunkserver {slow}.")]).await;

    to_master.is_slow.store(true, Ordering::Relaxed);
    interfaces.check_listing(&cluster, ["a slow link", " and master m"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn master_that_waits_for_others_is_not_called_busy() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    let frozen = chunkserver_at(&cluster, &cluster.address_of("chunkserver-3").unwrap()).await;
    cluster.pause("chunkserver-3").unwrap();
    cluster.run_gfs(&["log"]).unwrap();
    let parts = ["a server that does not answer", &format!("the wait for chunkserver {frozen},")];
    check_verdict(&cluster, |row| row["call"] == "gfs log", parts).await;
    cluster.resume("chunkserver-3").unwrap();

    let fs = cluster.connect().patience(Duration::from_secs(8)).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    for follower in cluster.names(Role::Master).iter().filter(|name| **name != leader) {
        cluster.kill(follower).unwrap();
    }
    let trace_id = fs.create_dir("/late").await.unwrap_err().trail().unwrap().to_string();
    // The master refuses at once, or after a wait for the others. Each way has its own verdict.
    let shown =
        until_printed(&cluster, &format!("slow {trace_id}"), &["Verdict: ", "`gfs cluster status"]).await;
    assert!(!shown.contains("a busy master"), "{shown}");
    assert!(ui.get("").body.contains("data-light=\"no_leader\""));
    let listed = operate(&cluster, &["slow", "--limit", "100"]);
    assert!(!listed.contains("Insight/"), "{listed}");
    eventually("the metrics show no leader", TIMEOUT, async || {
        let (_, metrics) = http_get(&cluster.address_of(&leader).unwrap(), "/metrics").await?;
        ensure!(metrics.contains("\ngfs_master_leads 0"), "{metrics}");
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_master_is_named_behind_each_interface() {
    let mut cluster = Cluster::prepare_in_memory(Shape { closed: true, ..Shape::default() }).unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    fill(&cluster, 1).await;
    let (stopped, fault_begins) = std::sync::mpsc::sync_channel(0);
    let interfaces = Interfaces { fault_begins: Some(fault_begins), ..Interfaces::open(&cluster).await };
    // The master gets a processor for a small part of the time, as on an overloaded machine. Calls wait in its sockets, where it
    // can't time them.
    let master = Pid::from_raw(cluster.process_id("master-1").unwrap().cast_signed()).unwrap();
    let starving = tokio::spawn(async move {
        while kill_process(master, Signal::STOP).is_ok() {
            stopped.try_send(()).ok();
            sleep(Duration::from_millis(350)).await;
            kill_process(master, Signal::CONT).ok();
            sleep(Duration::from_millis(25)).await;
        }
    });
    let starving = AbortOnDropHandle::new(starving);
    let verdict = ["a busy master", "the queue of master m"];
    interfaces.check_listing(&cluster, verdict).await;
    interfaces.check_writes(&cluster, verdict).await;
    starving.abort();
    starving.await.unwrap_err();
    kill_process(master, Signal::CONT).unwrap();
}
