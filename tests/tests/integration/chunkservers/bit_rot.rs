//! Damaged bytes on disks are found, logged and repaired from another replica, and no read returns them.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::Chunk;
use gfs_client::fs::Gfs;
use gfs_proto::id::ChunkIndex;
use gfs_tests::{Cluster, Need, Shape, eventually, require};

/// Time for the scrubber to find damage, and for the repair of the chunk.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(90);
const READ: &str = "/read";
const UNREAD: &str = "/unread";
const PACKED: &str = "/packed";

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_repaired_and_never_read() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let bytes: Vec<u8> = (0..600_000_u32).flat_map(u32::to_le_bytes).collect();
    for path in [READ, UNREAD] {
        client.upload(path, &bytes[..]).only_new().await.unwrap();
    }
    let stop = Arc::new(AtomicBool::new(false));
    let reader = tokio::spawn(read_again_and_again(cluster.connect().await.unwrap(), bytes, stop.clone()));

    // Damage two replicas on running servers: one of a chunk that is being read, and one of a chunk that only
    // the scrubber reads.
    let read = chunks(&client, READ).await;
    let unread = chunks(&client, UNREAD).await;
    let rotten = [(holder(&cluster, &read[0], 0), &read[0]), (holder(&cluster, &unread[1], 1), &unread[1])];
    for (server, chunk) in &rotten {
        flip(&chunk_file(&cluster, server, chunk).unwrap(), 77_777).unwrap();
    }
    // Damage one more replica, on a stopped server.
    let down = holder(&cluster, &read[1], 0);
    cluster.kill(&down).unwrap();
    flip(&chunk_file(&cluster, &down, &read[1]).unwrap(), 5).unwrap();
    cluster.restart(&down).unwrap();
    cluster.wait_until_up().await.unwrap();
    crate::run_once(&cluster, "scrub --no-wait", &[]);
    for (server, chunk) in rotten.iter().chain([&(down, &read[1])]) {
        let line = format!("checksum mismatch handle={}", chunk.handle);
        eventually("the damage is found", SCRUB_TIMEOUT, async || {
            ensure!(!cluster.logged(&line).is_empty(), "{server} has not logged the damage: {line}");
            Ok(())
        })
        .await
        .unwrap();
    }
    // Damage a replica in a pack. A restart would repair it from the server's log, so that comes first.
    let pack = eventually("a small file goes into a pack", SCRUB_TIMEOUT, async || {
        client.upload(PACKED, &b"small"[..]).await?;
        let chunk = chunks(&client, PACKED).await.remove(0);
        let packs = cluster.data_of(&holder(&cluster, &chunk, 0)).join("packs");
        Ok((std::fs::read_dir(packs)?.next().context("the server has no pack")??.path(), chunk))
    });
    let (pack, packed) = pack.await.unwrap();
    flip(&pack, 2).unwrap();
    crate::run_once(&cluster, "scrub --no-wait", &[]);
    wait_until_whole(&client, 3).await;
    assert!(!cluster.logged(&format!("checksum mismatch handle={}", packed.handle)).is_empty());

    // If both copies of the disk's table of replicas are damaged, the server refuses to start. Its replicas are then replaced
    // on other servers.
    let lost = holder(&cluster, &chunks(&client, READ).await[0], 0);
    cluster.expect_error("opening disk failed");
    cluster.expect_error("is damaged");
    cluster.kill(&lost).unwrap();
    let table = newest_table(&cluster.data_of(&lost)).unwrap();
    for extension in ["", "copy"] {
        flip(&table.with_extension(extension), 40).unwrap();
    }
    cluster.restart(&lost).unwrap();
    let (code, log) = cluster.wait_for_end(&lost).await.unwrap();
    assert!(code != Some(0) && log.contains("is damaged"), "{code:?} {log}");
    wait_until_whole(&client, 3).await;

    stop.store(true, Ordering::Relaxed);
    assert!(reader.await.unwrap().unwrap() > 0);
}

/// With this option, ext4 accepts `O_DIRECT`, but reads from the page cache.
#[tokio::test(flavor = "multi_thread")]
async fn scrubber_reads_the_device_with_data_journal() {
    const SERVER: &str = "chunkserver-1";
    const BYTES: usize = 8 << 20;
    require!(Need::Disks);
    let mut cluster = Cluster::start(Shape { disk_bytes: Some(3 << 30), ..Shape::default() }).await.unwrap();
    cluster.connect().await.unwrap().write(UNREAD, vec![1; BYTES]).await.unwrap();
    cluster.wait_until_replicated().await.unwrap();
    cluster.stop_cleanly(SERVER).await.unwrap();
    cluster.remount_disk_with(SERVER, "data=journal").unwrap();
    cluster.restart(SERVER).unwrap();
    cluster.wait_until_up().await.unwrap();
    let device = rustix::fs::stat(cluster.disk_of(SERVER).unwrap()).unwrap().st_dev;
    let counters = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    // The third number counts the sectors that were read.
    let read_bytes = || {
        let numbers = std::fs::read_to_string(&counters).unwrap();
        512 * numbers.split_whitespace().nth(2).unwrap().parse::<usize>().unwrap()
    };
    // The first pass fills the page cache.
    for pass in 1..=2 {
        let before = read_bytes();
        crate::run_once(&cluster, "scrub", &[]);
        let read = read_bytes() - before;
        assert!(read >= BYTES, "pass {pass} read {read} of {BYTES} bytes from the device");
    }
}

async fn read_again_and_again(client: Gfs, bytes: Vec<u8>, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut reads = 0;
    while !stop.load(Ordering::Relaxed) {
        let file = client.open(READ).await?;
        let read = file.read_at(0, bytes.len() as u64).await?;
        ensure!(read == bytes, "wrong bytes after {reads} reads");
        reads += 1;
    }
    Ok(reads)
}

async fn chunks(client: &Gfs, path: &str) -> Vec<Chunk> {
    super::chunks_of(client, path).await.unwrap()
}

fn holder(cluster: &Cluster, chunk: &Chunk, which: usize) -> String {
    cluster.name_at(&chunk.replicas[which].address).unwrap()
}

pub(super) fn chunk_file(cluster: &Cluster, server: &str, chunk: &Chunk) -> Result<PathBuf> {
    let directory = cluster.data_of(server).join("chunks");
    let prefix = format!("{:016x}-", chunk.handle.raw());
    let mut names = std::fs::read_dir(&directory)?.filter_map(|entry| Some(entry.ok()?.file_name()));
    let name = names
        .find(|name| name.to_string_lossy().starts_with(&prefix))
        .context("the server has no file of this chunk")?;
    Ok(directory.join(name))
}

fn newest_table(directory: &Path) -> Result<PathBuf> {
    let paths = std::fs::read_dir(directory)?.filter_map(|entry| Some(entry.ok()?.path()));
    let table =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("table-0"));
    paths.filter(table).max().context("the disk has no table file")
}

pub(super) fn flip(path: &Path, at: u64) -> Result<()> {
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    Ok(file.write_all_at(&[byte[0] ^ 4], at)?)
}

/// Waits until every chunk has at least `goal` identical good replicas.
async fn wait_until_whole(client: &Gfs, goal: usize) {
    eventually("every chunk is whole again", SCRUB_TIMEOUT, async || {
        for path in [READ, UNREAD, PACKED] {
            let file = client.open(path).await?;
            for index in 0..client.admin().chunks(&file).await?.len() {
                let index = ChunkIndex::from_raw(u32::try_from(index)?);
                let compared = client.admin().compare_replicas(&file, index).await?;
                let good = compared.is_complete() && !compared.is_corrupt();
                ensure!(good && compared.replicas.len() >= goal, "{path} {index}: {:?}", compared.replicas);
            }
        }
        Ok(())
    })
    .await
    .unwrap();
}
