//! Copied, exchanged and new data directories of chunkservers.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::PutOptions;
use gfs_tests::{Cluster, Role, Shape, eventually};

const PATIENCE: Duration = Duration::from_secs(60);

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

/// Starts a chunkserver with this directory, on a free port, with its errors on stderr.
pub(crate) fn chunkserver(cluster: &Cluster, data: &Path) -> Child {
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let listen = format!("127.0.0.1:{port}");
    let arguments = ["chunkserver", "--data", data.to_str().unwrap(), "--listen", &listen];
    cluster.gfs(&arguments).unwrap().stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits until a server ends by itself, and returns its stderr.
pub(crate) async fn refusal(mut server: Child) -> Result<String> {
    let ended =
        eventually("the server ends", PATIENCE, async || server.try_wait()?.context("still running")).await;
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
    let client = cluster.client().await.unwrap();
    client.put(&b"kept"[..], "/f", PutOptions::default(), |_| {}).await.unwrap();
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
    let client = cluster.client().await.unwrap();
    for number in 0..20 {
        client.put(&b"kept"[..], &format!("/f{number}"), PutOptions::default(), |_| {}).await.unwrap();
    }
    let name = cluster.names(Role::Chunkserver).remove(0);
    let address = cluster.address_of(&name).unwrap();
    // The directory is copied while the server runs, as in a cloned disk image.
    let clone = cluster.directory().join("clone");
    copy(&cluster.data_of(&name), &clone);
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
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let listen = format!("127.0.0.1:{port}");
        let arguments = [&["chunkserver", "--data", &data, "--listen", &listen][..], more].concat();
        (listen.clone(), cluster.gfs(&arguments).unwrap().stderr(Stdio::piped()).spawn().unwrap())
    };
    let is_alive = async |address: &str| {
        let known = |status: &gfs_client::ClusterStatusReply| {
            status.servers.iter().any(|server| server.alive && server.address == address)
        };
        cluster.wait_for_status("the server is up", PATIENCE, known).await.unwrap();
    };
    let (address, mut server) = start(&[&first, &second], &[]);
    is_alive(&address).await;
    // Number of files. Each file has a replica on every server.
    const FILES: u64 = 12;
    let client = cluster.client().await.unwrap();
    for number in 0..FILES {
        let options = PutOptions { replication: 4, ..PutOptions::default() };
        // Too large for a pack, so that each replica has a file.
        client.put(&vec![7; 70_000][..], &format!("/f{number}"), options, |_| {}).await.unwrap();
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
    cluster.wait_for_status("the server has all replicas again", PATIENCE, is_whole).await.unwrap();
    let after = chunks();
    assert!(before.iter().all(|file| after.contains(file)), "{before:?}, {after:?}");
    server.kill().unwrap();
    server.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_restored_from_a_copy_loses_no_data() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let file = cluster.client().await.unwrap().create("/f", 0).await.unwrap();
    file.append("old ".into()).await.unwrap();
    // Copy the directory while the server runs. The chunk gets no new grant afterwards, so its version
    // doesn't show that the copy is old.
    let mut names = cluster.names(Role::Chunkserver);
    let name = names.remove(0);
    let data = cluster.data_of(&name);
    let backup = cluster.directory().join("backup");
    copy(&data, &backup);
    file.append("new".into()).await.unwrap();
    // Wait until the server has written a newer stamp into the directory, and the masters know this stamp.
    // The copy lacks the stamp.
    tokio::time::sleep(Duration::from_secs(15)).await;
    cluster.kill(&name).unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    cluster.restart(&name).unwrap();
    cluster.wait_until_up().await.unwrap();
    eventually("the older copy is recognised", PATIENCE, async || {
        ensure!(
            !cluster.logged("data directory is an older copy").is_empty(),
            "no server has reported the older copy"
        );
        Ok(())
    })
    .await
    .unwrap();
    // Until the server has registered again, the status shows the state from before the restart.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let whole = |status: &gfs_client::ClusterStatusReply| status.counted && status.chunks_below_goal == 0;
    cluster.wait_for_status("all replicas are current", PATIENCE, whole).await.unwrap();
    names.iter().for_each(|other| cluster.kill(other).unwrap());
    let read = eventually("the copy is read", PATIENCE, async || {
        let output = cluster.run_gfs(&["cat", "/f"])?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    });
    assert_eq!(String::from_utf8(read.await.unwrap()).unwrap(), "old new");
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_is_refused_if_its_disk_is_not_mounted() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let disk = tempfile::tempdir_in("/dev/shm").unwrap();
    let device = |path: &Path| std::fs::metadata(path).unwrap().dev();
    if device(cluster.directory()) != device(Path::new("/")) || device(disk.path()) == device(Path::new("/"))
    {
        eprintln!("skipped: this needs temporary files on the root disk, and /dev/shm on another");
        return;
    }
    // The link stands for the directory where the disk is mounted.
    let data = cluster.directory().join("mounted");
    std::os::unix::fs::symlink(disk.path(), &data).unwrap();
    let mut server = chunkserver(&cluster, &data);
    let joined = |status: &gfs_client::ClusterStatusReply| status.servers.len() == 4;
    cluster.wait_for_status("the server has joined", PATIENCE, joined).await.unwrap();
    // Wait until a heartbeat has told the masters about the directory.
    tokio::time::sleep(Duration::from_secs(3)).await;
    server.kill().unwrap();
    server.wait().unwrap();
    std::fs::remove_file(&data).unwrap();
    let text = refusal(chunkserver(&cluster, &data)).await.unwrap();
    assert!(text.contains("mount the disk"), "{text}");
    assert_eq!(cluster.status().await.unwrap().servers.len(), 4);
}
