//! What an operator does in a year, in one test: masters and chunkservers come and go, a disk and a rack are
//! lost, and finally all masters. Clients work meanwhile, and must not see an error or a wrong byte.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_tests::{Cluster, Role, Shape, eventually};
use tokio::task::JoinHandle;

use crate::chunkservers::until_dead;
use crate::{json_lines, printed};

const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);
/// Length of a record. The chunk size is a multiple of it, so that the log has no padding.
const RECORD_BYTES: usize = 64;
/// Pause of a client between two calls, so that a machine with two processors can run all servers.
const PACE: Duration = Duration::from_millis(100);

fn record(number: usize) -> String {
    format!("{number:>RECORD_BYTES$}")
}

/// The content of a file: every ninth has two chunks.
fn content(number: usize) -> Vec<u8> {
    let length = if number % 9 == 8 { 1_100_000 } else { 10_000 };
    number.to_le_bytes().repeat(length / size_of::<usize>())
}

async fn check_file(client: &Gfs, number: usize) {
    let file = client.open(format!("/files/{number}")).await.unwrap();
    let read = file.read_at(0, 2_000_000).await.unwrap();
    assert!(
        read == content(number),
        "/files/{number} was read with wrong content, {} bytes long",
        read.len()
    );
}

async fn check_log(client: &Gfs, records: usize) {
    let read = client.open("/log").await.unwrap().read_at(0, (records * RECORD_BYTES) as u64).await.unwrap();
    let expected: String = (0..records).map(record).collect();
    assert!(
        read == expected,
        "the log of {records} records was read with wrong content, {} bytes long",
        read.len()
    );
}

/// Clients that store files, read them, and append to a log, until they are stopped. None of their calls may
/// fail.
struct Load {
    stop: Arc<AtomicBool>,
    files: JoinHandle<usize>,
    records: JoinHandle<usize>,
}

impl Load {
    /// Starts the clients. They continue after these numbers of files and records, which exist already.
    async fn start(cluster: &Cluster, files: usize, records: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let storing = cluster.connect().await.unwrap();
        let appending = cluster.connect().await.unwrap();
        Self {
            files: tokio::spawn(store(storing, files, stop.clone())),
            records: tokio::spawn(append(appending, records, stop.clone())),
            stop,
        }
    }

    /// Stops the clients. Returns how many files and records exist.
    async fn stop(self) -> (usize, usize) {
        self.stop.store(true, Ordering::Relaxed);
        (self.files.await.unwrap(), self.records.await.unwrap())
    }
}

async fn store(client: Gfs, first: usize, stop: Arc<AtomicBool>) -> usize {
    let mut number = first;
    while !stop.load(Ordering::Relaxed) {
        let path = format!("/files/{number}");
        client.upload(&path, &content(number)[..]).only_new().await.unwrap();
        number += 1;
        check_file(&client, number * 7 % number.div_ceil(2)).await;
        tokio::time::sleep(PACE).await;
    }
    number
}

async fn append(client: Gfs, first: usize, stop: Arc<AtomicBool>) -> usize {
    let file = client.open("/log").await.unwrap();
    let mut number = first;
    while !stop.load(Ordering::Relaxed) {
        let offset = file.append_padded(record(number)).await.unwrap();
        assert_eq!(offset, (number * RECORD_BYTES) as u64, "each record must be in the log once");
        number += 1;
        tokio::time::sleep(PACE).await;
    }
    number
}

/// Runs an operator's command that must succeed, and returns its output.
fn operate(cluster: &Cluster, command: &[&str]) -> String {
    printed(&cluster.run_gfs(command).unwrap())
}

/// The id that commands take for a server: `m2` or `s5`.
fn id_of(cluster: &Cluster, name: &str) -> String {
    let (list, key) = if name.starts_with("master") { ("master", "master") } else { ("server", "server") };
    let address = cluster.address_of(name).unwrap();
    let servers = json_lines(&cluster.run_gfs(&["--json", list, "list"]).unwrap());
    let server = servers.iter().find(|server| server["address"] == address).unwrap();
    format!("{}{}", &list[..1], server[key])
}

/// Waits until every chunk has its replicas, in different racks.
async fn healthy(cluster: &Cluster, after: &str) {
    eventually(&format!("the cluster is healthy after {after}"), REPAIR_TIMEOUT, async || {
        let output = cluster.run_gfs(&["fsck"])?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        Ok(())
    })
    .await
    .unwrap();
}

/// Three masters become five and three again, and one moves to another address.
async fn change_masters(cluster: &mut Cluster) {
    let added = [cluster.join(Role::Master).unwrap(), cluster.join(Role::Master).unwrap()];
    cluster.wait_until_up().await.unwrap();
    for name in ["master-2", &added[0]] {
        cluster.excuse(name).unwrap();
        operate(cluster, &["master", "remove", &id_of(cluster, name)]);
        cluster.wait_for_end(name).await.unwrap();
        cluster.retire(name).unwrap();
    }
    cluster.stop_cleanly("master-3").await.unwrap();
    cluster.move_server("master-3").unwrap();
    cluster.restart("master-3").unwrap();
    cluster.wait_until_up().await.unwrap();
    let list = operate(cluster, &["master", "list"]);
    assert!(list.ends_with("3 masters vote: can tolerate the loss of 1\n"), "{list}");
}

/// A new chunkserver joins and gets replicas. An old one is drained, stopped and forgotten.
async fn replace_a_chunkserver(cluster: &mut Cluster) {
    let new = cluster.prepare_server(Role::Chunkserver).unwrap();
    cluster.set_flag(&new, "--rack", Some("r1")).unwrap();
    cluster.restart(&new).unwrap();
    cluster.wait_until_up().await.unwrap();
    let old = id_of(cluster, "chunkserver-1");
    let message = operate(cluster, &["server", "drain", &old]);
    assert!(message.ends_with("drained: safe to remove\n"), "{message}");
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    cluster.retire("chunkserver-1").unwrap();
    until_dead(cluster, &old).await;
    operate(cluster, &["server", "forget", &old]);
    let address = cluster.address_of(&new).unwrap();
    let has_data = |status: &gfs_client::ClusterStatusReply| {
        status.servers.iter().any(|server| server.address == address && server.chunks > 20)
    };
    cluster.wait_for_status("the new server fills", REPAIR_TIMEOUT, has_data).await.unwrap();
}

/// A chunkserver gets a second disk, which is lost and replaced.
async fn replace_a_disk(cluster: &mut Cluster) {
    let name = "chunkserver-2";
    let second = cluster.directory().join("second-disk");
    let both = format!("{},{}", cluster.data_of(name).display(), second.display());
    cluster.set_flag(name, "--data", Some(&both)).unwrap();
    cluster.set_flag(name, "--add-disks", None).unwrap();
    cluster.restart_cleanly(name).await.unwrap();
    healthy(cluster, "a second disk").await;
    cluster.stop_cleanly(name).await.unwrap();
    std::fs::remove_dir_all(&second).unwrap();
    cluster.restart(name).unwrap();
    cluster.wait_until_up().await.unwrap();
    healthy(cluster, "the loss of a disk").await;
}

/// Both servers of a rack are lost, and come back after their replicas were replaced on other servers.
async fn lose_a_rack(cluster: &mut Cluster) {
    for name in ["chunkserver-3", "chunkserver-4"] {
        cluster.kill(name).unwrap();
    }
    let counts_both_as_lost = |status: &gfs_client::ClusterStatusReply| {
        status.counted && status.servers.iter().filter(|server| !server.alive).count() == 2
    };
    cluster
        .wait_for_status("the masters notice the lost rack", REPAIR_TIMEOUT, counts_both_as_lost)
        .await
        .unwrap();
    let whole = |status: &gfs_client::ClusterStatusReply| status.chunks_below_goal == 0;
    cluster.wait_for_status("the lost replicas are replaced", REPAIR_TIMEOUT, whole).await.unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    healthy(cluster, "the return of a rack").await;
}

/// All masters are lost, and a new group starts from a backup.
async fn restore_masters(cluster: &mut Cluster, backup: &str) {
    let names = cluster.names(Role::Master);
    for name in &names {
        cluster.kill(name).unwrap();
        cluster.empty_data(name, false).unwrap();
    }
    let data = cluster.data_of(&names[0]);
    let address = cluster.address_of(&names[0]).unwrap();
    operate(cluster, &["restore", backup, "--data", data.to_str().unwrap(), "--listen", &address]);
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_work_through_a_year_of_operation() {
    let mut cluster = Cluster::prepare(Shape { masters: 3, chunkservers: 6, ..Shape::default() }).unwrap();
    for (index, name) in cluster.names(Role::Chunkserver).iter().enumerate() {
        cluster.set_flag(name, "--rack", Some(["r1", "r2", "r3"][index / 2])).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    operate(&cluster, &["cluster", "set", "--lost-after", "5s"]);
    let client = cluster.connect().await.unwrap();
    client.create_dir("/files").await.unwrap();
    client.create("/log").await.unwrap();

    let load = Load::start(&cluster, 0, 0).await;
    change_masters(&mut cluster).await;
    replace_a_chunkserver(&mut cluster).await;
    replace_a_disk(&mut cluster).await;
    let (files, records) = load.stop().await;
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);

    // What clients store from now on is not in the backup, so it is lost with the masters. The lost rack's
    // replicas are replaced on other servers, which the backup does not list for these chunks.
    let load = Load::start(&cluster, files, records).await;
    lose_a_rack(&mut cluster).await;
    let (newer, _) = load.stop().await;
    assert!(newer > files, "nothing was stored after the backup");
    restore_masters(&mut cluster, &backup).await;
    healthy(&cluster, "the return of the masters").await;
    for number in 0..files {
        check_file(&client, number).await;
    }
    check_log(&client, records).await;
    for number in files..newer {
        let error = client.open(format!("/files/{number}")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    }
    let orphans = json_lines(&cluster.run_gfs(&["--json", "fsck", "--orphans"]).unwrap());
    assert!(orphans.len() >= newer - files, "{} orphans of {} newer files", orphans.len(), newer - files);
    // The cluster can be written again.
    client.open("/log").await.unwrap().append_padded(record(records)).await.unwrap();
    client.upload(format!("/files/{files}"), &content(files)[..]).only_new().await.unwrap();
    check_file(&client, files).await;
}
