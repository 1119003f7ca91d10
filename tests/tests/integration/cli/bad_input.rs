//! Bad input is refused with a reason, and the servers survive it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use gfs_client::fs::Cause;
use gfs_tests::{Cluster, Need, Role, Shape, TIMEOUT, eventually, require};

/// Size of each server's disk. A chunkserver needs most of it for its log and the space that it keeps free.
const MASTERS_DISK_BYTES: u64 = 2 << 30;

#[tokio::test(flavor = "multi_thread")]
async fn servers_survive_garbage_on_their_ports() {
    let mut cluster = Cluster::start(Shape { shadows: 1, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/before").await.unwrap();
    file.append_padded("x").await.unwrap();
    let mut huge_frame = gfs_proto::frame::MAGIC.to_vec();
    huge_frame.extend_from_slice(&[0xff; 4096]);
    let garbage: [&[u8]; 6] = [
        b"",
        b"GE",
        b"GET / HTTP/1.1\r\n\r\n",
        &[0; 100_000],
        &huge_frame,
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ];
    for role in [Role::Master, Role::Shadow, Role::Chunkserver] {
        for name in cluster.names(role) {
            for bytes in garbage {
                throw(&cluster.address_of(&name).unwrap(), bytes);
            }
        }
    }
    cluster.wait_until_up().await.unwrap();
    assert_eq!(file.append_padded("y").await.unwrap(), 1);
    assert_eq!(file.read_at(0, 10).await.unwrap(), "xy");
}

/// Sends bytes and reads the reply until the server closes the connection or sends nothing more.
fn throw(address: &str, bytes: &[u8]) {
    let mut connection = TcpStream::connect(address).unwrap();
    connection.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    // The server may refuse by closing the connection at any byte.
    if connection.write_all(bytes).is_ok() {
        let mut answer = [0; 1024];
        while matches!(connection.read(&mut answer), Ok(count) if count > 0) {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_of_another_cluster_is_refused() {
    // A secured server keeps trying: it can't tell another cluster from masters that have missed a rotation of the CA.
    let shape = Shape { chunkservers: 1, closed: false, ..Shape::default() };
    let (mut ours, theirs) = (Cluster::start(shape).await.unwrap(), Cluster::start(shape).await.unwrap());
    ours.kill("chunkserver-1").unwrap();
    let data = ours.data_of("chunkserver-1");
    let masters = theirs.masters().join(",");
    let arguments =
        ["chunkserver", "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--masters", &masters];
    let output = ours.run_gfs(&arguments).unwrap();
    let complaint = crate::complaint(&output);
    assert!(!output.status.success(), "{complaint}");
    assert!(complaint.contains("cluster"), "{complaint}");
    // The refused server still works in its own cluster.
    ours.restart("chunkserver-1").unwrap();
    ours.wait_until_up().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn emptied_or_newer_directory_is_refused() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    for (name, identity) in [("chunkserver-1", "identity"), ("master-1", "identity.json")] {
        cluster.kill(name).unwrap();
        let data = cluster.data_of(name);
        let aside = cluster.directory().join("aside");
        let identity_file = data.join(identity);

        // An identity file written by a newer version.
        let good = std::fs::read_to_string(&identity_file).unwrap();
        let newer = good.replacen("\"format\": 1", "\"format\": 99", 1);
        // The format becomes 992, or 993 if the chunkserver has begun to use packs.
        let newer = newer.replacen("gfs-chunkserver ", "gfs-chunkserver 99", 1);
        assert_ne!(good, newer, "{good}");
        std::fs::write(&identity_file, newer).unwrap();
        assert!(refusal(&mut cluster, name).await.contains("99"));
        std::fs::write(&identity_file, good).unwrap();

        // Only the identity file is left.
        std::fs::create_dir(&aside).unwrap();
        let others = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path());
        let others: Vec<_> = others.filter(|path| !path.ends_with(identity)).collect();
        for path in &others {
            std::fs::rename(path, aside.join(path.file_name().unwrap())).unwrap();
        }
        assert!(refusal(&mut cluster, name).await.contains(data.to_str().unwrap()));

        // The server starts again once its files are back.
        for path in others {
            if path.is_dir() {
                std::fs::remove_dir_all(&path).unwrap();
            }
            std::fs::rename(aside.join(path.file_name().unwrap()), path).unwrap();
        }
        std::fs::remove_dir(&aside).unwrap();
        cluster.restart(name).unwrap();
        cluster.wait_until_up().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn master_does_not_start_if_its_log_was_emptied() {
    // An empty log can mean that its volume is not mounted, so the master must not start.
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    cluster.kill("master-1").unwrap();
    let log = cluster.data_of("master-1").join("log");
    let aside = cluster.directory().join("aside");
    std::fs::rename(&log, &aside).unwrap();
    std::fs::create_dir(&log).unwrap();
    // Try twice: the first attempt must not write into the empty directory.
    for _ in 0..2 {
        let refused = refusal(&mut cluster, "master-1").await;
        assert!(refused.contains("its log was emptied") && refused.contains("new member"), "{refused}");
    }
    assert_eq!(std::fs::read_dir(&log).unwrap().count(), 0);
    std::fs::remove_dir(&log).unwrap();
    std::fs::rename(&aside, &log).unwrap();
    cluster.restart("master-1").unwrap();
    cluster.wait_until_up().await.unwrap();
}

/// Starts a server that must refuse to run, and returns its error.
async fn refusal(cluster: &mut Cluster, name: &str) -> String {
    cluster.restart(name).unwrap();
    let (code, log) = cluster.wait_for_end(name).await.unwrap();
    assert!(code.is_some_and(|code| code != 0), "{name} exited with {code:?}: {log}");
    log.lines().last().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_with_full_disks_refuse_new_files() {
    require!(Need::Disks);
    let shape =
        Shape { masters: 3, chunkservers: 3, disk_bytes: Some(MASTERS_DISK_BYTES), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    cluster.expect_error("can't write the audit log");
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    file.append_padded("before").await.unwrap();
    client.create("/to-be-deleted").await.unwrap();
    let masters = cluster.names(Role::Master);
    // On disks of this size, the masters want a tenth free. Leave only half of that.
    for name in &masters {
        cluster.fill_disk(name, MASTERS_DISK_BYTES / 20).unwrap();
    }
    let mut number = 0;
    eventually("a new file is refused", TIMEOUT, async || {
        number += 1;
        match client.create(format!("/new-{number}")).await {
            // A timeout would mean that the client has repeated the call for 30 s.
            Err(error) if !error.is_timeout() && matches!(error.cause(), Some(Cause::MastersFull { .. })) => {
                Ok(())
            }
            other => anyhow::bail!("{other:?}"),
        }
    })
    .await
    .unwrap();
    let output = cluster.run_gfs(&["cluster", "status"]).unwrap();
    let message = String::from_utf8(output.stdout).unwrap();
    assert!(message.contains(" 0 B free"), "{message}");

    // Existing files can be read, written, renamed and deleted.
    assert_eq!(file.append_padded(" and after").await.unwrap(), 6);
    assert_eq!(file.read_at(0, 100).await.unwrap(), "before and after");
    client.remove("/to-be-deleted").await.unwrap();
    for name in &masters {
        cluster.empty_disk(name).unwrap();
    }
    eventually("a new file can be created", TIMEOUT, async || {
        client.create("/there-is-room").await?;
        Ok(())
    })
    .await
    .unwrap();
    cluster.wait_until_up().await.unwrap();
}
