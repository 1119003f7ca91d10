//! A committed block stays readable while any current replica has it intact (promise P14), and what is left of a file can be
//! salvaged.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{ErrorKind, Gfs};
use gfs_proto::id::ChunkIndex;
use gfs_tests::{Cluster, Mounted, Need, Release, Role, Shape, TIMEOUT, eventually, require};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::bit_rot::{chunk_file, flip};
use super::chunks_of;
use crate::monitoring::slow_requests::FrozenDisk;
use crate::{chunkserver_at, complaint, run_once, until_printed};

const BLOCK: usize = 65_536;
/// For calls that must fail. Long enough for several grants.
const SHORT_PATIENCE: Duration = Duration::from_secs(5);

fn random_bytes(length: usize, seed: u64) -> Vec<u8> {
    let mut bytes = vec![0; length];
    SmallRng::seed_from_u64(seed).fill(&mut bytes[..]);
    bytes
}

/// The files of a chunk's replicas.
async fn replica_files(cluster: &Cluster, fs: &Gfs, path: &str, index: usize) -> Vec<PathBuf> {
    let chunk = chunks_of(fs, path).await.unwrap().remove(index);
    let file = |address: &str| chunk_file(cluster, &cluster.name_at(address).unwrap(), &chunk).unwrap();
    chunk.replicas.iter().map(|replica| file(&replica.address)).collect()
}

fn flip_block(file: &std::path::Path, block: usize) {
    flip(file, (block * BLOCK + 7) as u64).unwrap();
}

/// Waits until the only chunk of each file has three equal replicas that verify.
async fn until_repaired(fs: &Gfs, paths: impl IntoIterator<Item = &String>) {
    for path in paths {
        let is_whole = async || {
            let compared = fs.admin().compare_replicas(&fs.open(path).await?, ChunkIndex::default()).await?;
            ensure!(
                compared.is_complete() && !compared.is_corrupt() && compared.replicas.len() == 3,
                "{compared:?}"
            );
            Ok(())
        };
        eventually(&format!("{path} is repaired"), TIMEOUT, is_whole).await.unwrap();
    }
}

/// Waits until `gfs fsck` fails with this exit code and prints this. Returns all that it has printed.
async fn until_fsck_says(cluster: &Cluster, code: i32, part: &str) -> String {
    let says = async || {
        let output = cluster.run_gfs(&["fsck"])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &complaint(&output);
        ensure!(output.status.code() == Some(code) && text.contains(part), "{:?}: {text}", output.status);
        Ok(text)
    };
    eventually(&format!("fsck says {part:?}"), TIMEOUT, says).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_put_together_from_replicas_that_are_all_damaged() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(1_000_000, 1);
    fs.upload("/f", &bytes[..]).await.unwrap();
    fs.copy("/f", "/snapshot").await.unwrap();
    let replicas = replica_files(&cluster, &fs, "/f", 0).await;
    assert_eq!(replicas.len(), 3);
    for (replica, file) in replicas.iter().enumerate() {
        (0..16).filter(|block| block % 3 != replica).for_each(|block| flip_block(file, block));
    }
    assert!(fs.read("/f").await.unwrap() == bytes);
    // The write needs a copy of the shared chunk.
    fs.open("/f").await.unwrap().write_at(10, &bytes[10..20]).await.unwrap();
    until_repaired(&fs, &["/f".to_owned(), "/snapshot".to_owned()]).await;
    assert!(fs.read("/f").await.unwrap() == bytes && fs.read("/snapshot").await.unwrap() == bytes);
    until_printed(&cluster, "fsck", &["0 damaged"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_a_file_with_lost_blocks_is_salvaged() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(2_500_000, 2);
    fs.upload("/f", &bytes[..]).await.unwrap();
    let replicas = replica_files(&cluster, &fs, "/f", 1).await;
    replicas.iter().for_each(|file| [2, 3].into_iter().for_each(|block| flip_block(file, block)));
    flip_block(&replicas[0], 9);
    let gap = 18 * BLOCK..20 * BLOCK;

    let local = cluster.directory().join("salvaged");
    let output = cluster.run_gfs(&["get", "--salvage", "/f", local.to_str().unwrap()]).unwrap();
    let listed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    assert!(
        listed.starts_with("/f: bytes 1179648 to 1310719 (131072 bytes) lost") && listed.lines().count() == 1,
        "{listed}"
    );
    let mut expected = bytes.clone();
    expected[gap.clone()].fill(0);
    assert!(std::fs::read(&local).unwrap() == expected);
    assert!(cluster.run_gfs(&["get", "--salvage", "/f", "-"]).unwrap().stdout == expected);
    let json = cluster.run_gfs(&["--json", "get", "--salvage", "-f", "/f", local.to_str().unwrap()]).unwrap();
    let missing = &serde_json::from_slice::<serde_json::Value>(&json.stdout).unwrap()["missing"][0];
    assert!(
        missing["offset"] == gap.start && missing["length"] == gap.len() && missing["may_return"] == false,
        "{missing}"
    );

    // Ordinary reads get the bytes beside the gap, and no zeros.
    let file = fs.open("/f").await.unwrap();
    assert!(file.read_at(gap.end as u64, 4 << 20).await.unwrap() == bytes[gap.end..]);
    let cat = cluster.run_gfs(&["--timeout", "5s", "cat", "/f"]).unwrap();
    assert!(
        cat.status.code() == Some(6) && bytes[..gap.start].starts_with(&cat.stdout),
        "{}",
        complaint(&cat)
    );
    let mut salvage = file.salvage().await.unwrap();
    while let Some(part) = salvage.next().await.unwrap() {
        let is_in_gap = gap.contains(&usize::try_from(part.range.start).unwrap());
        assert_eq!(part.bytes.err().map(|error| error.kind()), is_in_gap.then_some(ErrorKind::Damaged));
    }
    let advice = until_fsck_says(&cluster, 6, "lost in part").await;
    assert!(advice.contains("gfs get --salvage") && !advice.contains("gfs rm"), "{advice}");

    // The repair of the other block has left the lost ones as they were. So one replica can be put right by hand.
    let repaired = async || {
        ensure!(std::fs::read(&replicas[0])?[9 * BLOCK..] == bytes[25 * BLOCK..32 * BLOCK], "not yet");
        Ok(())
    };
    eventually("the block with good copies is repaired", TIMEOUT, repaired).await.unwrap();
    [2, 3].into_iter().for_each(|block| flip_block(&replicas[0], block));
    until_printed(&cluster, "fsck", &["0 lost, 0 damaged"]).await;
    assert!(fs.read("/f").await.unwrap() == bytes);
}

/// Checks that a file begins with these bytes, except that reading the `lost` blocks fails.
async fn assert_lacks_only(fs: &Gfs, path: &str, bytes: &[u8], lost: &[usize]) {
    let file = fs.open(path).await.unwrap();
    for (block, expected) in bytes.chunks(BLOCK).enumerate() {
        let read = file.read_at((block * BLOCK) as u64, expected.len() as u64).await;
        let wanted = if lost.contains(&block) { Err(ErrorKind::Damaged) } else { Ok(true) };
        assert_eq!(
            read.map(|read| read == expected).map_err(|error| error.kind()),
            wanted,
            "{path}, {block}"
        );
    }
}

/// Stores a file with each replication. Its second block and its unfinished last one are lost.
async fn files_with_lost_blocks(cluster: &Cluster, fs: &Gfs) -> ([&'static str; 2], Vec<u8>) {
    let (paths, bytes) = (["/one", "/three"], random_bytes(3 * BLOCK + 1000, 10));
    for (path, replication) in paths.into_iter().zip([1, 3]) {
        fs.upload(path, &bytes[..BLOCK * 3]).replication(replication).await.unwrap();
        fs.open(path).await.unwrap().append_padded(&bytes[BLOCK * 3..]).await.unwrap();
        for file in replica_files(cluster, fs, path, 0).await {
            [1, 3].into_iter().for_each(|block| flip_block(&file, block));
        }
        assert_lacks_only(fs, path, &bytes, &[1, 3]).await;
    }
    (paths, bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_blocks_do_not_stop_a_copy_on_write() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = files_with_lost_blocks(&cluster, &fs).await;
    for path in paths {
        let snapshot = format!("{path}.snapshot");
        fs.copy(path, &snapshot).await.unwrap();
        let file = fs.open(path).await.unwrap();
        file.write_at(0, "new").await.unwrap();
        let changed = [b"new", &bytes[3..]].concat();
        assert_lacks_only(&fs, path, &changed, &[1, 3]).await;
        file.write_at(BLOCK as u64, &bytes[BLOCK..2 * BLOCK]).await.unwrap();
        assert_lacks_only(&fs, path, &changed, &[3]).await;
        assert_lacks_only(&fs, &snapshot, &bytes, &[1, 3]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_blocks_do_not_stop_a_truncation() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = files_with_lost_blocks(&cluster, &fs).await;
    for path in paths {
        let file = fs.open(path).await.unwrap();
        for length in [3 * BLOCK + 4, 2 * BLOCK + 100, BLOCK + 4, BLOCK] {
            file.truncate(length as u64).await.unwrap();
            assert_lacks_only(&fs, path, &bytes[..length], &[1, 3]).await;
        }
        assert_eq!(file.append("more").await.unwrap(), BLOCK as u64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn record_appends_go_on_after_a_lost_last_block() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = files_with_lost_blocks(&cluster, &fs).await;
    for path in paths {
        let file = fs.open(path).await.unwrap();
        let offset = file.append_padded("record").await.unwrap();
        assert_eq!(file.read_at(offset, 100).await.unwrap(), "record");
        assert_lacks_only(&fs, path, &bytes, &[1, 3]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_appends_wait_until_a_lost_last_block_is_replaced() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = files_with_lost_blocks(&cluster, &fs).await;
    let hasty = cluster.connect().patience(SHORT_PATIENCE).await.unwrap();
    for path in paths {
        let refused = hasty.open(path).await.unwrap().append("refused").await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Damaged, "{refused}");
        let file = fs.open(path).await.unwrap();
        file.write_at(3 * BLOCK as u64, &bytes[3 * BLOCK..]).await.unwrap();
        assert_eq!(file.append("more").await.unwrap(), bytes.len() as u64);
        assert_lacks_only(&fs, path, &[&bytes[..], b"more"].concat(), &[1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_block_is_used_before_the_leader_knows_of_it() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = files_with_lost_blocks(&cluster, &fs).await;
    until_fsck_says(&cluster, 6, "2 damaged").await;
    for (path, length) in paths.into_iter().zip([3 * BLOCK + 4, bytes.len()]) {
        let file = fs.open(path).await.unwrap();
        // This seals the chunk, so that later appends go through the leader.
        file.append("refused").await.unwrap_err();
        file.write_at(3 * BLOCK as u64, &bytes[3 * BLOCK..]).await.unwrap();
        if length < bytes.len() {
            file.truncate(length as u64).await.unwrap();
        }
        assert_eq!(file.append("more").await.unwrap(), length as u64);
        assert_lacks_only(&fs, path, &[&bytes[..length], b"more"].concat(), &[1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_truncation_gives_up_a_block_that_a_silent_server_has() {
    let mut cluster = Cluster::start(Shape { chunkservers: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let (paths, bytes) = (["/known", "/unnoticed"], random_bytes(3 * BLOCK, 11));
    let mut files = Vec::new();
    for path in paths {
        fs.upload(path, &bytes[..]).await.unwrap();
        files.extend(replica_files(&cluster, &fs, path, 0).await);
    }
    let silent = cluster.names(Role::Chunkserver).remove(0);
    cluster.kill(&silent).unwrap();
    files.retain(|file| !file.starts_with(cluster.data_of(&silent)));
    files.iter().for_each(|file| flip_block(file, 1));
    let hasty = cluster.connect().patience(SHORT_PATIENCE).await.unwrap();
    // The silent server stays a member only if the damage is known before the next grant.
    hasty.read("/known").await.unwrap_err();
    for path in paths {
        hasty.open(path).await.unwrap().truncate(BLOCK as u64 + 100).await.unwrap_err();
    }
    cluster.restart(&silent).unwrap();
    cluster.wait_until_up().await.unwrap();
    assert_lacks_only(&fs, "/known", &bytes[..BLOCK + 100], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_reads_the_blocks_beside_a_lost_one() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(16 * BLOCK, 8);
    fs.upload("/f", &bytes[..]).await.unwrap();
    replica_files(&cluster, &fs, "/f", 0).await.iter().for_each(|file| flip_block(file, 9));
    let mounted = Mounted::new(&cluster, "mount", &["--timeout", "5s"]).unwrap();
    let file = std::fs::File::open(mounted.point().join("f")).unwrap();
    for (block, expected) in bytes.chunks(BLOCK).enumerate() {
        let mut read = vec![0; BLOCK];
        let result = file.read_exact_at(&mut read, (block * BLOCK) as u64);
        assert!(
            if block == 9 { result.is_err() } else { result.is_ok() && read == expected },
            "{block}: {result:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_salvage_fills_the_gaps_when_missing_files_are_back() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(200_000, 9);
    run_once(&cluster, "mkdir /d", &[]);
    fs.upload("/d/f", &bytes[..]).replication(1).await.unwrap();
    let (file, aside) =
        (replica_files(&cluster, &fs, "/d/f", 0).await.remove(0), cluster.directory().join("aside"));
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    std::fs::rename(&file, &aside).unwrap();
    cluster.restart("chunkserver-1").unwrap();
    until_fsck_says(&cluster, 5, "unreadable").await;
    let local = cluster.directory().join("salvaged");
    let salvage = || cluster.run_gfs(&["get", "--salvage", "-r", "/d", local.to_str().unwrap()]).unwrap();
    for _ in 0..2 {
        let output = salvage();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stdout).contains("is missing"),
            "{output:?}"
        );
    }
    std::fs::rename(&aside, &file).unwrap();
    until_printed(&cluster, "fsck", &["0 unavailable"]).await;
    assert!(salvage().status.success() && std::fs::read(local.join("f")).unwrap() == bytes);
    assert_eq!(std::fs::read_dir(&local).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_chunk_is_no_longer_red_when_its_file_and_its_snapshot_are_deleted() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    run_once(&cluster, "mkdir /d", &[]);
    fs.upload("/d/f", &random_bytes(200_000, 7)[..]).await.unwrap();
    fs.copy("/d", "/snapshot").await.unwrap();
    replica_files(&cluster, &fs, "/d/f", 0).await.iter().for_each(|file| flip_block(file, 1));
    assert!(!cluster.run_gfs(&["--timeout", "1s", "cat", "/d/f"]).unwrap().status.success());
    let until_status_says = async |part: &str| {
        let says = async || {
            let text = String::from_utf8(cluster.run_gfs(&["cluster", "status"])?.stdout)?;
            ensure!(text.contains(part), "{text}");
            Ok(())
        };
        eventually(&format!("the status says {part:?}"), TIMEOUT, says).await.unwrap();
    };
    run_once(&cluster, "rm /d/f", &[]);
    until_status_says("No good replica is left of 1 chunk").await;
    run_once(&cluster, "rm -r /snapshot", &[]);
    until_status_says("1 chunk of deleted files can't be read").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_cannot_be_opened_for_a_while_are_not_lost() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(200_000, 3);
    for (path, replication) in [("/one", 1), ("/three", 3)] {
        fs.upload(path, &bytes[..]).replication(replication).await.unwrap();
    }
    // After a restart no file is open.
    let servers = cluster.names(Role::Chunkserver);
    for name in &servers {
        cluster.restart_cleanly(name).await.unwrap();
    }
    let rename = |from: &str, to: &str| {
        servers.iter().for_each(|name| {
            std::fs::rename(cluster.data_of(name).join(from), cluster.data_of(name).join(to)).unwrap()
        });
    };
    rename("chunks", "aside");
    run_once(&cluster, "scrub --no-wait", &[]);
    let advice = until_fsck_says(&cluster, 5, "0 lost, 0 damaged, 2 unavailable").await;
    assert!(advice.contains("unreadable") && advice.contains("keep these files"), "{advice}");
    assert_eq!(cluster.logged("checksum mismatch"), [""; 0]);
    rename("aside", "chunks");
    assert!(fs.read("/one").await.unwrap() == bytes && fs.read("/three").await.unwrap() == bytes);
    until_printed(&cluster, "fsck", &["0 unavailable"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_an_earlier_release_gave_up_count_again() {
    let release = Release::with_cluster_version(15);
    require!(release);
    let old = release.program().unwrap();
    let shape = Shape { log: Some("info"), closed: false, ..Shape::default() };
    let mut cluster = Cluster::start_with_program(shape, old.path()).await.unwrap();
    cluster.judge_elsewhere();
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(500_000, 4);
    fs.upload("/intact", &bytes[..]).replication(1).await.unwrap();
    fs.upload("/damaged", &bytes[..]).await.unwrap();
    let (intact, damaged) =
        (replica_files(&cluster, &fs, "/intact", 0).await, replica_files(&cluster, &fs, "/damaged", 0).await);
    // Without a leader, the old release can't empty any of them for a repair.
    let master = cluster.names(Role::Master).remove(0);
    cluster.kill(&master).unwrap();
    intact.iter().chain(&damaged).enumerate().for_each(|(block, file)| flip_block(file, block));
    let are_marked = async || {
        ensure!(
            cluster.logged("checksum mismatch handle").iter().filter(|line| line.contains("disk=")).count()
                == 4,
            "not yet"
        );
        Ok(())
    };
    eventually("the old release has marked all replicas", TIMEOUT, are_marked).await.unwrap();
    cluster.restart(&master).unwrap();
    flip_block(&intact[0], 0);
    until_fsck_says(&cluster, 6, "2 lost").await;
    for name in [master].into_iter().chain(cluster.names(Role::Chunkserver)) {
        cluster.upgrade(&name).await.unwrap();
    }
    assert!(fs.read("/intact").await.unwrap() == bytes && fs.read("/damaged").await.unwrap() == bytes);
    until_printed(&cluster, "fsck", &["0 lost, 0 damaged"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_names_the_failing_disk_that_a_repair_waits_for() {
    let mut cluster = Cluster::start(Shape { chunkservers: 3, ..Shape::default() }).await.unwrap();
    cluster.expect_error("disk keeps failing");
    let fs = cluster.connect().await.unwrap();
    let name = cluster.names(Role::Chunkserver).remove(0);
    let bytes = random_bytes(3 * BLOCK + 1000, 1);
    // A disk counts as failing after 32 corrupt replicas.
    for path in (0..32).map(|number| format!("/f{number}")) {
        fs.upload(&path, &bytes[..]).await.unwrap();
        until_repaired(&fs, [&path]).await;
        let chunk = chunks_of(&fs, &path).await.unwrap().remove(0);
        flip_block(&chunk_file(&cluster, &name, &chunk).unwrap(), 0);
        fs.admin().compare_replicas(&fs.open(&path).await.unwrap(), ChunkIndex::default()).await.unwrap();
    }
    until_printed(&cluster, "explain /f0", &["has only failing disks"]).await;

    // The first client may still have chunks that were placed before the disk counted as failing.
    let fs = cluster.connect().await.unwrap();
    let path = "/new".to_owned();
    fs.upload(&path, &bytes[..]).await.unwrap();
    until_printed(&cluster, "explain /new", &["2 of 3 replicas", "has only failing disks"]).await;
    for (server, disks) in fs.admin().cluster_details().await.unwrap().disks {
        fs.admin().undrain_disk(server, &disks[0].directory).await.unwrap();
    }
    until_repaired(&fs, [&path]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_corruptions_of_all_replicas_lose_nothing() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.expect_error("disk keeps failing");
    let fs = cluster.connect().await.unwrap();
    let servers = cluster.names(Role::Chunkserver);
    for name in &servers {
        super::disks::until_packs_are_allowed(&cluster.data_of(name)).await;
    }
    let mut dice = SmallRng::seed_from_u64(5);
    // Every second file is small enough for a pack.
    let length = |number: u64| if number.is_multiple_of(2) { 3 * BLOCK + 1000 } else { 5000 };
    let files: Vec<(String, Vec<u8>)> =
        (0..50).map(|n| (format!("/f{n}"), random_bytes(length(n), n))).collect();
    for (path, bytes) in &files {
        fs.upload(path, &bytes[..]).await.unwrap();
    }
    let mut corruptions = 0;
    for round in 0.. {
        if corruptions >= 1000 {
            break;
        }
        assert!(round < 20, "only {corruptions} corruptions have hit a replica");
        // Each block of 4 KiB on the disks, by its first bytes. Contents in packs begin at such a block.
        let mut places = std::collections::BTreeMap::<_, Vec<_>>::new();
        let folders = servers
            .iter()
            .flat_map(|name| ["chunks", "packs"].map(|folder| cluster.data_of(name).join(folder)));
        for file in
            folders.flat_map(|folder| std::fs::read_dir(folder).unwrap()).map(|entry| entry.unwrap().path())
        {
            let content = std::fs::read(&file).unwrap_or_default();
            for (at, page) in content.chunks(4096).enumerate().filter(|(_, page)| page.len() >= 16) {
                places.entry(page[..16].to_vec()).or_default().push((file.clone(), 4096 * at));
            }
        }
        for (number, block) in files.iter().flat_map(|(_, bytes)| bytes.chunks(BLOCK).enumerate()) {
            let copies = places.get(&block[..16]).filter(|copies| copies.len() == 3).into_iter().flatten();
            // The first three blocks are spared on different servers, so every replica of a large file is hit.
            let spared = if block.len() == BLOCK { number } else { dice.random_range(0..3) };
            for (_, (file, start)) in copies.enumerate().filter(|(copy, _)| *copy != spared) {
                // A repair may have replaced the file since.
                corruptions +=
                    usize::from(flip(file, (start + dice.random_range(16..block.len())) as u64).is_ok());
            }
        }
        for (path, bytes) in &files {
            assert!(fs.read(path).await.unwrap() == bytes[..], "{path} after {corruptions} corruptions");
        }
        until_repaired(&fs, files.iter().map(|(path, _)| path)).await;
    }
    until_printed(&cluster, "fsck", &["0 lost, 0 damaged"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_on_a_hanging_disk_count_as_unavailable() {
    require!(Need::Disks, Need::Program("fsfreeze"));
    let shape = Shape { chunkservers: 2, disk_bytes: Some(2 << 30), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    cluster.expect_error("disk does not answer");
    let fs = cluster.connect().await.unwrap();
    let bytes = random_bytes(300_000, 6);
    fs.upload("/f", &bytes[..]).replication(2).await.unwrap();
    let other = chunkserver_at(&cluster, &cluster.address_of("chunkserver-2").unwrap()).await;
    let question = format!("ok-to-stop {other} --enough 1");
    until_printed(&cluster, &question, &[]).await;

    // Nobody but the scrubber uses the disk.
    let frozen = FrozenDisk::of(&cluster, "chunkserver-1");
    let is_refused = async || {
        ensure!(!cluster.run_gfs(&question.split(' ').collect::<Vec<_>>())?.status.success(), "not yet");
        Ok(())
    };
    eventually("ok-to-stop knows of the hanging disk", TIMEOUT, is_refused).await.unwrap();
    assert!(fs.read("/f").await.unwrap() == bytes);
    drop(frozen);
    until_printed(&cluster, "fsck", &[]).await;
    run_once(&cluster, &question, &[]);
}
