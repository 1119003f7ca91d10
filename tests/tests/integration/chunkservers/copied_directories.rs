//! Copied, exchanged and new data directories of chunkservers.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Prerequisite, Role, Shape, TIMEOUT, eventually, free_address, require};

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

/// Pauses the server meanwhile, like a snapshot of its machine: `cp` fails if a file that it has listed is renamed.
fn copy_running(cluster: &mut Cluster, name: &str, to: &Path) {
    cluster.pause(name).unwrap();
    copy(&cluster.data_of(name), to);
    cluster.resume(name).unwrap();
}

/// Starts a chunkserver with this directory, on a free port, with its errors on stderr.
pub(crate) fn chunkserver(cluster: &Cluster, data: &Path) -> Child {
    let listen = free_address().unwrap();
    let arguments = ["chunkserver", "--data", data.to_str().unwrap(), "--listen", &listen];
    start_server(cluster, &arguments)
}

fn start_server(cluster: &Cluster, arguments: &[&str]) -> Child {
    let mut command = cluster.gfs(arguments).unwrap();
    if cluster.token_file().is_some() {
        command.arg("--invited").arg(cluster.invitation_file(Role::Chunkserver));
    }
    command.stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits until the leader knows what a chunkserver has to report now. That takes three heartbeats: one may be on its way,
/// the next brings the news, and the third shows that the leader has answered.
async fn until_reported(cluster: &Cluster, address: &str) {
    for _ in 0..3 {
        let began = Instant::now();
        let has_heartbeat = async || {
            let waited = began.elapsed();
            let servers = cluster.status().await?.servers;
            let server = servers.iter().find(|server| server.address == address).context("no such server")?;
            ensure!(Duration::from_millis(server.last_heartbeat_ms) < waited, "{server:?}");
            Ok(())
        };
        eventually("the leader gets a heartbeat", TIMEOUT, has_heartbeat).await.unwrap();
    }
}

/// Waits until a server ends by itself, and returns its stderr.
pub(crate) async fn refusal(mut server: Child) -> Result<String> {
    let ended =
        eventually("the server ends", TIMEOUT, async || server.try_wait()?.context("still running")).await;
    if ended.is_err() {
        server.kill()?;
    }
    let status = ended?;
    let output = server.wait_with_output()?;
    ensure!(!status.success(), "the server ended without an error");
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_keeps_its_id_on_a_copied_directory() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.upload("/f", &b"kept"[..]).only_new().await.unwrap();
    let before = cluster.status().await.unwrap();
    for name in cluster.names(Role::Chunkserver) {
        cluster.kill(&name).unwrap();
        let data = cluster.data_of(&name);
        let aside = cluster.directory().join("aside");
        std::fs::rename(&data, &aside).unwrap();
        copy(&aside, &data);
        std::fs::remove_dir_all(&aside).unwrap();
        cluster.restart(&name).unwrap();
    }
    cluster.wait_until_up().await.unwrap();
    let after = cluster.status().await.unwrap();
    let ids = |status: &gfs_client::ClusterStatusReply| -> Vec<(u64, String)> {
        status.servers.iter().map(|server| (server.id, server.address.clone())).collect()
    };
    assert_eq!(ids(&after), ids(&before));
    assert_eq!(cluster.run_gfs(&["cat", "/f"]).unwrap().stdout, b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_directory_of_a_live_server_is_refused() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    for number in 0..20 {
        client.upload(format!("/f{number}"), &b"kept"[..]).only_new().await.unwrap();
    }
    let name = cluster.names(Role::Chunkserver).remove(0);
    let address = cluster.address_of(&name).unwrap();
    // The directory is copied while the server runs, as in a cloned disk image.
    let clone = cluster.directory().join("clone");
    copy_running(&mut cluster, &name, &clone);
    let text = refusal(chunkserver(&cluster, &clone)).await.unwrap();
    assert!(text.contains(&format!("runs at {address} already")), "{text}");
    let status = cluster.status().await.unwrap();
    assert!(status.servers.iter().any(|server| server.alive && server.address == address), "{status:?}");
    // The refused server has changed nothing: all files can be read, even after another server was killed.
    let other = cluster.names(Role::Chunkserver).remove(1);
    cluster.kill(&other).unwrap();
    for number in 0..20 {
        assert_eq!(cluster.run_gfs(&["cat", &format!("/f{number}")]).unwrap().stdout, b"kept");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_disk_is_added_on_request() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let first = cluster.directory().join("first");
    let second = cluster.directory().join("second");
    let start = |directories: &[&Path], more: &[&str]| {
        let data: Vec<&str> = directories.iter().map(|path| path.to_str().unwrap()).collect();
        let data = data.join(",");
        let listen = free_address().unwrap();
        let arguments = [&["chunkserver", "--data", &data, "--listen", &listen][..], more].concat();
        (listen.clone(), start_server(&cluster, &arguments))
    };
    let is_alive = async |address: &str| {
        let known = |status: &gfs_client::ClusterStatusReply| {
            status
                .servers
                .iter()
                .any(|server| server.alive && server.total_bytes > 0 && server.address == address)
        };
        cluster.wait_for_status("the server is up", TIMEOUT, known).await.unwrap();
    };
    let (address, mut server) = start(&[&first, &second], &[]);
    is_alive(&address).await;
    // Number of files. Each file has a replica on every server.
    const FILES: u64 = 12;
    let client = cluster.connect().await.unwrap();
    for number in 0..FILES {
        let replication = 4;
        // Too large for a pack, so that each replica has a file.
        client
            .upload(format!("/f{number}"), &vec![7; 70_000][..])
            .only_new()
            .replication(replication)
            .await
            .unwrap();
    }
    let chunks = || -> Vec<_> {
        let files = std::fs::read_dir(first.join("chunks")).unwrap();
        files.map(|file| file.unwrap().file_name()).collect()
    };
    let before = chunks();
    server.kill().unwrap();
    server.wait().unwrap();
    std::fs::remove_dir_all(&second).unwrap();
    let text = refusal(start(&[&first, &second], &[]).1).await.unwrap();
    assert!(text.contains("--add-disks"), "{text}");
    let (address, mut server) = start(&[&first, &second], &["--add-disks"]);
    is_alive(&address).await;
    // The replicas that were on the replaced disk are copied from other servers.
    let is_whole = |status: &gfs_client::ClusterStatusReply| {
        let server = status.servers.iter().find(|server| server.address == address);
        status.chunks_below_goal == 0 && server.is_some_and(|server| server.chunks == FILES)
    };
    cluster.wait_for_status("the server has all replicas again", TIMEOUT, is_whole).await.unwrap();
    let after = chunks();
    assert!(before.iter().all(|file| after.contains(file)), "{before:?}, {after:?}");
    server.kill().unwrap();
    server.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_restored_from_a_copy_loses_no_data() {
    let mut cluster = Cluster::start_in_memory(Shape::default()).await.unwrap();
    let file = cluster.connect().await.unwrap().create("/f").await.unwrap();
    file.append_padded("old ").await.unwrap();
    // Copy the directory while the server runs. The chunk gets no new grant afterwards, so its version
    // doesn't show that the copy is old.
    let mut names = cluster.names(Role::Chunkserver);
    let name = names.remove(0);
    let data = cluster.data_of(&name);
    let backup = cluster.directory().join("backup");
    copy_running(&mut cluster, &name, &backup);
    file.append_padded("new").await.unwrap();
    // Wait until the server has written a newer stamp into the directory, and the masters know this stamp.
    // The copy lacks the stamp.
    let has_newer_stamp = async || {
        ensure!(std::fs::read(data.join("history"))? != std::fs::read(backup.join("history"))?, "not yet");
        Ok(())
    };
    eventually("the directory has a newer stamp", TIMEOUT, has_newer_stamp).await.unwrap();
    let address = cluster.address_of(&name).unwrap();
    until_reported(&cluster, &address).await;
    cluster.kill(&name).unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    cluster.restart(&name).unwrap();
    cluster.wait_until_up().await.unwrap();
    eventually("the older copy is recognised", TIMEOUT, async || {
        ensure!(
            !cluster.logged("data directory is an older copy").is_empty(),
            "no server has reported the older copy"
        );
        Ok(())
    })
    .await
    .unwrap();
    // Until the server has registered again, the status shows the state from before the restart.
    until_reported(&cluster, &address).await;
    crate::until_printed(&cluster, "fsck", &[]).await;
    cluster.wait_until_replicated().await.unwrap();
    names.iter().for_each(|other| cluster.kill(other).unwrap());
    let read = eventually("the copy is read", TIMEOUT, async || {
        let output = cluster.run_gfs(&["cat", "/f"])?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    });
    assert_eq!(String::from_utf8(read.await.unwrap()).unwrap(), "old new");
}

/// `/var/tmp` is on the root disk, and `/dev/shm` is not.
struct TwoDevices;

impl Prerequisite for TwoDevices {
    fn obstacle(&self) -> Option<String> {
        let [root, same, other] =
            ["/", "/var/tmp", "/dev/shm"].map(|path| Some(std::fs::metadata(path).ok()?.dev()));
        (same != root || other == root || other.is_none())
            .then(|| "needs /var/tmp on the root disk, and /dev/shm on another".to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_is_refused_if_its_disk_is_not_mounted() {
    require!(TwoDevices);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let disk = tempfile::tempdir_in("/dev/shm").unwrap();
    // The link stands for the directory where the disk is mounted.
    let on_root_disk = tempfile::tempdir_in("/var/tmp").unwrap();
    let data = on_root_disk.path().join("mounted");
    std::os::unix::fs::symlink(disk.path(), &data).unwrap();
    let mut server = chunkserver(&cluster, &data);
    let joined = |status: &gfs_client::ClusterStatusReply| status.servers.len() == 4;
    let status = cluster.wait_for_status("the server has joined", TIMEOUT, joined).await.unwrap();
    // Wait until a heartbeat has told the masters about the directory.
    let new = status.servers.iter().find(|server| cluster.name_at(&server.address).is_none()).unwrap();
    until_reported(&cluster, &new.address).await;
    server.kill().unwrap();
    server.wait().unwrap();
    std::fs::remove_file(&data).unwrap();
    let text = refusal(chunkserver(&cluster, &data)).await.unwrap();
    assert!(text.contains("mount the disk"), "{text}");
    assert_eq!(cluster.status().await.unwrap().servers.len(), 4);
}
