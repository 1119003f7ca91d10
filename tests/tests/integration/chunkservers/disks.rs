//! Small replicas on their way between servers, and disks that move.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use gfs_client::ClusterStatusReply;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, eventually};

const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);

fn content(number: u8, length: usize) -> Vec<u8> {
    vec![number + 1; length]
}

async fn put(client: &Gfs, number: u8, length: usize, replication: u32) {
    client
        .upload(format!("/f{number}"), &content(number, length)[..])
        .only_new()
        .replication(replication)
        .await
        .unwrap();
}

async fn until_readable(cluster: &Cluster, number: u8, expected: &[u8]) {
    let is_read = async || {
        let output = cluster.run_gfs(&["--timeout", "5s", "cat", &format!("/f{number}")])?;
        ensure!(output.status.success(), "/f{number}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    };
    let read = eventually("the file is read", REPAIR_TIMEOUT, is_read).await.unwrap();
    assert!(read == expected, "/f{number} was read with wrong content, {} bytes long", read.len());
}

pub(crate) async fn until_packs_are_allowed(directory: &Path) {
    let has_format = async || {
        ensure!(std::fs::read(directory.join("identity"))?.starts_with(b"gfs-chunkserver 3"), "not yet");
        Ok(())
    };
    eventually("the directory may have packs", REPAIR_TIMEOUT, has_format).await.unwrap();
}

/// The bytes that the files in a directory take on their disk.
fn allocated(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.blocks() * 512)).sum()
}

/// Moves the directory of a server with a shell command, which copies `$0` to `$1`.
async fn move_directory(cluster: &mut Cluster, name: &str, command: &str) {
    cluster.stop_cleanly(name).await.unwrap();
    let (data, aside) = (cluster.data_of(name), cluster.directory().join("aside"));
    std::fs::rename(&data, &aside).unwrap();
    assert!(Command::new("sh").args(["-c", command]).args([&aside, &data]).status().unwrap().success());
    std::fs::remove_dir_all(&aside).unwrap();
    cluster.restart(name).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_packs_small_replicas() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    for number in 0..20 {
        put(&client, number, 2000, 2).await;
    }
    let old = cluster.names(Role::Chunkserver);
    let new = cluster.join(Role::Chunkserver).unwrap();
    until_packs_are_allowed(&cluster.data_of(&new)).await;
    cluster.kill(&old[0]).unwrap();
    let address = cluster.address_of(&new).unwrap();
    let is_repaired = |status: &ClusterStatusReply| {
        let has_all = status.servers.iter().any(|server| server.address == address && server.chunks == 20);
        has_all && status.chunks_below_goal == 0
    };
    cluster.wait_for_status("the new server has all replicas", REPAIR_TIMEOUT, is_repaired).await.unwrap();
    assert_eq!(std::fs::read_dir(cluster.data_of(&new).join("chunks")).unwrap().count(), 0);
    cluster.kill(&old[1]).unwrap();
    until_readable(&cluster, 7, &content(7, 2000)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_works_after_a_move_with_ordinary_programs() {
    let shape = Shape { chunkservers: 1, trash: Duration::from_secs(1), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let name = cluster.names(Role::Chunkserver).remove(0);
    let packs = cluster.data_of(&name).join("packs");
    until_packs_are_allowed(&cluster.data_of(&name)).await;
    move_directory(&mut cluster, &name, r#"cp -r "$0" "$1" && rmdir "$1/packs" "$1/chunks""#).await;
    cluster.wait_until_up().await.unwrap();
    for number in 0..20 {
        put(&client, number, 64 << 10, 1).await;
    }
    for number in 2..20 {
        assert!(cluster.run_gfs(&["rm", &format!("/f{number}")]).unwrap().status.success());
    }
    let is_small = async || {
        ensure!(allocated(&packs) < 4 * (64 << 10), "the packs take {} bytes", allocated(&packs));
        Ok(())
    };
    for command in [
        r#"mkdir "$1" && tar -C "$0" -c . | tar -C "$1" -x"#,
        r#"cp -r --sparse=always "$0" "$1""#,
        r#"cp -rl "$0" "$1""#,
    ] {
        eventually("the space is freed", REPAIR_TIMEOUT, &is_small).await.unwrap();
        move_directory(&mut cluster, &name, command).await;
        until_readable(&cluster, 1, &content(1, 64 << 10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_of_a_dead_server_go_into_two_others() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 1, closed: true, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let dead = cluster.names(Role::Chunkserver).remove(0);
    let disks = [cluster.data_of(&dead), cluster.directory().join("second")];
    let [first, second] = disks.each_ref().map(|disk| disk.to_str().unwrap());
    // The server runs with one disk at a time, so that each gets a packed and a large replica.
    let lengths = [(0, 1000), (1, 100_000), (2, 1000), (3, 100_000)];
    let together = format!("{first},{second}");
    cluster.set_flag(&dead, "--add-disks", None).unwrap();
    for (data, files) in [(first, &lengths[..2]), (&together, &[]), (second, &lengths[2..]), (&together, &[])]
    {
        cluster.set_flag(&dead, "--data", Some(data)).unwrap();
        cluster.restart_cleanly(&dead).await.unwrap();
        for (number, length) in files {
            put(&client, *number, *length, 1).await;
        }
    }
    let refused = cluster.run_gfs(&["detach-disk", first]).unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("stop its chunkserver first"), "{refused:?}");
    let running = cluster.join(Role::Chunkserver).unwrap();
    cluster.wait_until_up().await.unwrap();
    cluster.kill(&dead).unwrap();
    for disk in [first, second] {
        assert!(cluster.run_gfs(&["detach-disk", disk]).unwrap().status.success());
    }
    // One disk makes a new server, and the other joins a server that has its own.
    let new = cluster.prepare_server(Role::Chunkserver).unwrap();
    cluster.set_flag(&new, "--data", Some(first)).unwrap();
    cluster.restart(&new).unwrap();
    cluster.stop_cleanly(&running).await.unwrap();
    let both = format!("{second},{}", cluster.data_of(&running).display());
    cluster.set_flag(&running, "--data", Some(&both)).unwrap();
    cluster.restart(&running).unwrap();
    for (number, length) in lengths {
        until_readable(&cluster, number, &content(number, length)).await;
        let file = client.open(format!("/f{number}")).await.unwrap();
        file.append_padded("more").await.unwrap();
        until_readable(&cluster, number, &[&content(number, length)[..], b"more"].concat()).await;
    }
    assert_eq!(cluster.logged("has taken over a data directory").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_failed_at_the_start_is_used_when_it_works_again() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 1, closed: true, ..Shape::default() }).await.unwrap();
    cluster.expect_error("opening disk failed");
    let client = cluster.connect().await.unwrap();
    put(&client, 0, 100_000, 1).await;
    let name = cluster.names(Role::Chunkserver).remove(0);
    let first = cluster.data_of(&name);
    let both = format!("{},{}", first.display(), cluster.directory().join("second").display());
    cluster.set_flag(&name, "--add-disks", None).unwrap();
    cluster.set_flag(&name, "--data", Some(&both)).unwrap();
    cluster.restart_cleanly(&name).await.unwrap();
    cluster.stop_cleanly(&name).await.unwrap();
    let lock = first.join("lock");
    std::fs::remove_file(&lock).and_then(|()| std::fs::create_dir(&lock)).unwrap();
    cluster.restart(&name).unwrap();
    put(&client, 1, 100_000, 1).await;
    assert!(!cluster.run_gfs(&["--timeout", "2s", "cat", "/f0"]).unwrap().status.success());

    std::fs::remove_dir(&lock).unwrap();
    for number in [0, 1] {
        until_readable(&cluster, number, &content(number, 100_000)).await;
    }
    assert_eq!(cluster.logged("starting again with it").len(), 1);
}
