//! Storing and fetching files, by one client and by several.

use std::io::Write;
use std::process::{Child, ChildStdin, Stdio};

use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape, TIMEOUT, Tree, eventually};
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::{json_lines, printed};

/// A running put of "/slow" that has stored 3 MiB and waits for more from its pipe.
async fn put_under_way(cluster: &Cluster, client: &Gfs) -> (Child, ChildStdin) {
    let mut put = cluster.gfs(&["put", "-", "/slow"]).unwrap().stdin(Stdio::piped()).spawn().unwrap();
    let mut pipe = put.stdin.take().unwrap();
    pipe.write_all(&vec![7; 3 << 20]).unwrap();
    // Wait until the temporary file of the put has chunks.
    eventually("the put has started", TIMEOUT, async || {
        anyhow::ensure!(client.admin().cluster_status().await?.chunks > 0, "no chunk yet");
        Ok(())
    })
    .await
    .unwrap();
    (put, pipe)
}

#[tokio::test(flavor = "multi_thread")]
async fn file_appears_only_when_complete() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let (mut put, pipe) = put_under_way(&cluster, &client).await;
    assert!(!client.exists("/slow").await.unwrap());
    drop(pipe);
    assert!(put.wait().unwrap().success());
    assert_eq!(client.open("/slow").await.unwrap().len().await.unwrap(), 3 << 20);
    let names = json_lines(&cluster.run_gfs(&["--json", "ls", "/"]).unwrap());
    assert_eq!(names.len(), 1, "no temporary file is left: {names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_appends_do_not_overlap() {
    let cluster = Cluster::start(Shape { chunk_bytes: 256 << 10, ..Shape::default() }).await.unwrap();
    cluster.connect().await.unwrap().create("/log").await.unwrap();
    let mut appenders = tokio::task::JoinSet::new();
    for appender in 0..3_u8 {
        let client = cluster.connect().await.unwrap();
        appenders.spawn(async move {
            let file = client.open("/log").await.unwrap();
            let mut offsets = Vec::new();
            for number in 0..20_u8 {
                let record = vec![appender * 32 + number + 1; 20_000];
                offsets.push((file.append_padded(record.clone()).await.unwrap(), record));
            }
            offsets
        });
    }
    let mut records: Vec<(u64, Vec<u8>)> = appenders.join_all().await.into_iter().flatten().collect();
    records.sort();
    let file = cluster.connect().await.unwrap().open("/log").await.unwrap();
    for pair in records.windows(2) {
        assert!(pair[0].0 + 20_000 <= pair[1].0, "records overlap at {}", pair[1].0);
    }
    for (offset, record) in records {
        assert_eq!(file.read_at(offset, 20_000).await.unwrap(), record, "at {offset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_with_brackets_is_no_pattern_for_its_neighbour() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for path in ["/d[1]/f", "/d1/g"] {
        fs.write(path, "").parents().await.unwrap();
    }
    assert!(cluster.run_gfs(&["rm", "/d[1]/*"]).unwrap().status.success());
    assert_eq!((fs.exists("/d[1]/f").await.unwrap(), fs.exists("/d1/g").await.unwrap()), (false, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_transfer_leaves_no_files() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let send = |child: &Child, signal: Signal| {
        rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
    };
    // Under `nohup`, the commands would inherit an ignored SIGHUP. A signal with a handler gets its default action at exec.
    let _handler = ignores_hangup().then(|| unix::signal(SignalKind::hangup()).unwrap());
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let (mut put, _pipe) = put_under_way(&cluster, &client).await;
        send(&put, signal);
        assert_eq!(put.wait().unwrap().code(), Some(130), "{signal:?}");
        assert_eq!(printed(&cluster.run_gfs(&["ls", "/"]).unwrap()), "");
        assert_eq!(printed(&cluster.run_gfs(&["trash", "list"]).unwrap()), "");
    }

    // Nothing reads from the pipe, so the get keeps running with incomplete files.
    let tree = cluster.directory().join("tree");
    let copy = cluster.directory().join("copy");
    Tree::make(&tree, 4, 1 << 20, 3).unwrap();
    printed(&cluster.run_gfs(&["put", "-r", tree.to_str().unwrap(), "/tree"]).unwrap());
    client.create("/tree/last").await.unwrap().write_at(0, vec![1; 1 << 20]).await.unwrap();
    let there = copy.join("tree");
    std::fs::create_dir_all(&there).unwrap();
    make_pipe(&there.join("last"));
    let pipe = std::fs::File::options().read(true).write(true).open(there.join("last")).unwrap();
    let arguments = ["get", "-r", "/tree", copy.to_str().unwrap()];
    let mut get = cluster.gfs(&arguments).unwrap().spawn().unwrap();
    eventually("data arrives", TIMEOUT, async || {
        anyhow::ensure!(rustix::io::ioctl_fionread(&pipe)? > 0, "the pipe is empty");
        Ok(())
    })
    .await
    .unwrap();
    send(&get, Signal::INT);
    assert_eq!(get.wait().unwrap().code(), Some(130));
    for entry in std::fs::read_dir(there).unwrap() {
        let name = entry.unwrap().file_name().to_string_lossy().into_owned();
        assert!(!name.starts_with(".gfs-get"), "{name}");
    }
}

/// Whether SIGHUP is ignored, as under `nohup`; child processes inherit that.
pub(crate) fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    u64::from_str_radix(ignored.trim(), 16).unwrap() & 1 == 1
}

pub(crate) fn make_pipe(path: &std::path::Path) {
    rustix::fs::mknodat(rustix::fs::CWD, path, rustix::fs::FileType::Fifo, 0o600.into(), 0).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_needs_no_chunkserver() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/a").replication(1).await.unwrap().append_padded("x").await.unwrap();
    client.create("/b").replication(1).await.unwrap();
    cluster.kill("chunkserver-1").unwrap();
    let listed = cluster.run_gfs(&["ls", "-l", "/", "--timeout", "8s"]).unwrap();
    let text = printed(&listed);
    assert!(text.contains(" a\n") && text.contains(" b\n"), "{text}");
}
