//! `gfs fsck` lists missing and damaged replicas, and carries out decisions about chunks
//! (docs/develop/decisions/0020).

use std::os::fd::AsFd;

use anyhow::{Context, ensure};
use gfs_client::Durability;
use gfs_tests::{Cluster, Need, Shape, TIMEOUT, eventually, require};
use serde_json::Value;

use crate::monitoring::health_checks::seen::{see, see_no_more};
use crate::{chunkserver_at, complaint, printed};

/// Size of each server's disk: a sparse file, larger than the space that a chunkserver keeps free.
const DISK_BYTES: u64 = 3 << 30;

/// Runs `gfs fsck --json`; returns its exit code, the chunks, and the summary.
fn fsck(cluster: &Cluster) -> anyhow::Result<(i32, Vec<Value>, Value)> {
    let output = cluster.run_gfs(&["--json", "fsck"])?;
    let code = output.status.code().context("gfs fsck was killed")?;
    let text = String::from_utf8(output.stdout.clone())?;
    let mut lines = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let sum = lines.pop().with_context(|| complaint(&output))?;
    Ok((code, lines, sum))
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_misses_no_replica_of_a_file_that_is_just_stored() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let writer = tokio::spawn(async move {
        loop {
            fs.write("/small", "x").await.unwrap();
        }
    });
    // The writer has drafts of the former leader in stock, and the next one waits for the reports of these.
    for round in 0..6 {
        cluster.wait_until_up().await.unwrap();
        printed(&cluster.run_gfs(&["master", "transfer-leader"]).unwrap());
        for _ in 0..4 {
            let (_, chunks, _) = fsck(&cluster).unwrap();
            let mut replicas = chunks.iter().flat_map(|chunk| chunk["replicas"].as_array().unwrap());
            assert!(replicas.all(|replica| replica["state"] != "missing"), "round {round}: {chunks:?}");
            assert!(chunks.iter().all(|chunk| chunk["health"] != "lost"), "round {round}: {chunks:?}");
        }
    }
    assert!(!writer.is_finished());
    writer.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_lists_missing_replicas() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let local = cluster.directory().join("local");
    std::fs::write(&local, vec![7; 3 << 20]).unwrap();
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    for path in ["/a", "/a/b"] {
        printed(&run(&["mkdir", path]));
    }
    for path in ["/a/one", "/a/b/two", "/a/b/three"] {
        printed(&run(&["put", local.to_str().unwrap(), path]));
    }
    let empty = cluster.directory().join("empty");
    std::fs::write(&empty, "").unwrap();
    printed(&run(&["put", empty.to_str().unwrap(), "/a/none"]));
    cluster.wait_until_replicated().await.unwrap();
    let (code, chunks, sum) = fsck(&cluster).unwrap();
    assert_eq!((code, chunks.len(), &sum["chunks"]), (0, 0, &9.into()), "{sum}");
    assert!(printed(&run(&["fsck", "/a/b"])).starts_with("2 files, 6 chunks: 0 wait"));
    assert!(printed(&run(&["fsck", "/a/one"])).starts_with("1 file, 3 chunks: 0 wait"));
    assert_eq!(run(&["fsck", "/nothing"]).status.code(), Some(3));
    let first = super::chunks_of(&cluster.connect().await.unwrap(), "/a/one").await.unwrap().remove(0);
    let handle = first.handle;
    let decided = format!("{}@{}", first.handle, first.version);
    let refuse = |server: u8| {
        let refused = run(&["fsck", "--accept", &decided, "--from", &format!("s{server}")]);
        assert_eq!(refused.status.code(), Some(2));
        complaint(&refused)
    };
    let refused: Vec<String> = (1..=4).map(refuse).collect();
    let says = |what: &str| refused.iter().filter(|said| said.contains(what)).count();
    let none = format!("has no replica of {handle}");
    assert_eq!((says("whole replica"), says(&none)), (3, 1), "{refused:?}");

    // With one server left, fsck lists the replicas on this server and the missing replicas.
    for name in ["chunkserver-2", "chunkserver-3", "chunkserver-4"] {
        cluster.kill(name).unwrap();
    }
    let alone = |status: &gfs_client::ClusterStatusReply| {
        status.servers.iter().filter(|server| server.alive).count() == 1
    };
    cluster.wait_for_status("one server is left", TIMEOUT, alone).await.unwrap();
    let reported = eventually("fsck reports the missing replicas", TIMEOUT, async || {
        let (code, chunks, sum) = fsck(&cluster)?;
        ensure!(
            code == 5 && sum["below_goal"].as_u64() == Some(9 - sum["away"].as_u64().unwrap()),
            "{code}: {sum}"
        );
        Ok(chunks)
    });
    let chunks = reported.await.unwrap();
    assert_eq!(chunks.len(), 9, "{chunks:?}");
    for chunk in &chunks {
        let state = |word: &str| {
            chunk["replicas"].as_array().unwrap().iter().filter(|replica| replica["state"] == word).count()
        };
        let here = usize::from(chunk["health"] == "below_goal");
        assert_eq!((state("whole"), state("away")), (here, 3 - here), "{chunk}");
    }
    let said = cluster.run_gfs(&["fsck"]).unwrap();
    assert!(complaint(&said).contains("start the servers that are down"), "{}", complaint(&said));
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_decision_restores_chunk_after_power_cut() {
    require!(Need::Disks);
    let mut cluster =
        Cluster::start(Shape { disk_bytes: Some(DISK_BYTES), ..Shape::default() }).await.unwrap();
    let client = cluster.connect().durability(Durability::Replicated).await.unwrap();
    let synced = cluster.connect().await.unwrap();
    synced.create("/synced").await.unwrap().append_padded("safe").await.unwrap();
    let file = client.create("/promised").await.unwrap();
    synced.open("/promised").await.unwrap().append_padded("one;").await.unwrap();
    cluster.wait_until_replicated().await.unwrap();
    file.append_padded("two;").await.unwrap();
    // Sync the disk of one server, so that its replica survives the power cut. The other replicas may be
    // lost.
    let disk = std::fs::File::open(cluster.disk_of("chunkserver-2").unwrap()).unwrap();
    rustix::fs::syncfs(disk.as_fd()).unwrap();
    let kept = chunkserver_at(&cluster, &cluster.address_of("chunkserver-2").unwrap()).await;
    drop((disk, client, synced));
    // Freeze all servers, including the masters: a running master could log that its disk fails.
    cluster.freeze_all().unwrap();
    cluster.cut_power().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();

    let waiting = eventually("the chunk waits for a decision", TIMEOUT, async || {
        let (code, mut chunks, sum) = fsck(&cluster)?;
        ensure!(code == 6 && sum["waiting"] == 1 && chunks.len() == 1, "{code}: {sum} {chunks:?}");
        Ok(chunks.remove(0))
    });
    let waiting = waiting.await.unwrap();
    assert_eq!(
        (&waiting["path"], &waiting["index"], &waiting["health"]),
        (&"/promised".into(), &0.into(), &"waiting".into())
    );
    says_what_each_replica_holds(&waiting, &kept);
    see(&cluster, "chunks_undecided", &["GfsChunksUnreadable"]).await;
    // The unsynced file can't be read. The synced one needs no decision.
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    assert_eq!(run(&["cat", "/promised", "--timeout", "2s"]).status.code(), Some(5));
    assert_eq!(printed(&run(&["cat", "/synced"])), "safe");
    let handle = waiting["handle"].as_u64().unwrap();
    let version = waiting["version"].as_u64().unwrap();
    let text = run(&["fsck"]);
    let shown = String::from_utf8_lossy(&text.stdout).into_owned();
    assert!(
        shown.contains("waits for a decision")
            && shown.contains(&format!("--accept c{handle}@v{version} --from s")),
        "{shown}"
    );
    assert!(complaint(&text).contains("--accept"), "{}", complaint(&text));

    let decide = |version: u64| run(&["fsck", "--accept", &format!("c{handle}@v{version}"), "--from", &kept]);
    let stale = decide(version - 1);
    assert_eq!(stale.status.code(), Some(2));
    assert!(complaint(&stale).contains("look at it again"), "{}", complaint(&stale));
    assert!(printed(&decide(version)).contains("is its content"));
    assert_eq!(printed(&run(&["cat", "/promised"])), "one;two;");
    see_no_more(&cluster, "chunks_undecided").await;
    let healed = eventually("the other replicas are copied from the accepted one", TIMEOUT, async || {
        let (code, chunks, sum) = fsck(&cluster)?;
        ensure!(code == 0, "{code}: {sum} {chunks:?}");
        let verified = printed(&run(&["--json", "chunks", "--verify", "/promised"]));
        let chunk: Value = serde_json::from_str(verified.trim())?;
        ensure!(chunk["verdict"] == "alike" && chunk["replicas"].as_array().unwrap().len() == 3, "{chunk}");
        Ok(())
    });
    healed.await.unwrap();
    // A repeated decision is refused. The file can be written again.
    assert_eq!(decide(version).status.code(), Some(2));
    let local = cluster.directory().join("local");
    std::fs::write(&local, "three;").unwrap();
    assert_eq!(printed(&run(&["append", "/promised", local.to_str().unwrap()])), "8\n");
    assert_eq!(printed(&run(&["cat", "/promised"])), "one;two;three;");
}

/// Checks the three partial replicas: the one that will be kept has all acknowledged data, the others may
/// have less.
fn says_what_each_replica_holds(waiting: &Value, kept: &str) {
    let replicas = waiting["replicas"].as_array().unwrap();
    assert!(replicas.len() == 3 && replicas.iter().all(|replica| replica["state"] == "partial"), "{waiting}");
    for replica in replicas {
        let length = replica["length"].as_u64().unwrap();
        let is_kept = format!("s{}", replica["server"]) == kept;
        assert!(length == 8 || (length == 4 && !is_kept), "{waiting}");
        assert!(replica["committed_length"].is_null(), "the committed length must be unknown: {waiting}");
    }
    assert!(replicas.iter().any(|replica| format!("s{}", replica["server"]) == kept), "{waiting}");
}
