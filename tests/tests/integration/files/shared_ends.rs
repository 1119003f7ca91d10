//! Several clients change the end of one file: no acknowledged byte is lost, doubled, torn or put in the middle.

use std::time::Duration;

use futures::future::join_all;
use gfs_client::fs::{Appending, ErrorKind, Gfs};
use gfs_tests::{Cluster, Role, Shape};

use crate::printed;

const CHUNK: u64 = 256 << 10;
const SIZE: usize = 60_001;

fn small_chunks() -> Shape {
    Shape { chunk_bytes: CHUNK, ..Shape::default() }
}

/// Appends `count` pieces, each of one byte value from `first` on. Returns their offsets.
async fn append_pieces(client: Gfs, first: u8, count: u8, is_padded: bool) -> Vec<(u64, u8)> {
    let file = client.open("/log").await.unwrap();
    let mut offsets = Vec::new();
    for byte in first..first + count {
        let piece = vec![byte; SIZE];
        let offset = if is_padded { file.append_padded(piece).await } else { file.append(piece).await };
        offsets.push((offset.unwrap(), byte));
    }
    offsets
}

/// The values of the pieces in a file. Anything but whole pieces and padding fails.
fn pieces_in(content: &[u8]) -> Vec<u8> {
    let runs = content.chunk_by(|one, other| one == other).filter(|run| run[0] != 0);
    runs.inspect(|run| assert_eq!(run.len(), SIZE, "piece {} is torn or doubled", run[0]))
        .map(|run| run[0])
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_kinds_of_append_and_snapshots_share_a_file() {
    for closed in [false, true] {
        let cluster = Cluster::start(Shape { closed, ..small_chunks() }).await.unwrap();
        let client = cluster.connect().await.unwrap();
        client.create("/log").await.unwrap();
        let mut writers = Vec::new();
        for (first, is_padded) in [(1, false), (41, false), (81, true)] {
            writers.push(tokio::spawn(append_pieces(cluster.connect().await.unwrap(), first, 20, is_padded)));
        }
        for number in 0..15 {
            client.copy("/log", format!("/copy-{number}")).await.unwrap();
            pieces_in(&client.read(format!("/copy-{number}")).await.unwrap());
            pieces_in(&client.read("/log").await.unwrap());
        }
        let mut offsets: Vec<_> = join_all(writers).await.into_iter().flat_map(Result::unwrap).collect();
        offsets.sort_unstable();
        let content = client.read("/log").await.unwrap();
        assert_eq!(pieces_in(&content), offsets.iter().map(|(_, byte)| *byte).collect::<Vec<_>>());
        assert!(
            offsets
                .iter()
                .all(|(offset, byte)| content[usize::try_from(*offset).unwrap()..][..SIZE] == [*byte; SIZE])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn append_that_is_cancelled_and_repeated_lands_once() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..small_chunks() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    for byte in 1..=30_u8 {
        let mut append = Appending::new(vec![byte; SIZE].into());
        // Each attempt gets further, so that an append across a border is interrupted at each of its steps.
        let mut patience = Duration::from_millis(1);
        let offset = loop {
            match tokio::time::timeout(patience, file.append_repeatable(&mut append)).await {
                Ok(offset) => break offset.unwrap(),
                Err(_) => patience = patience.mul_f32(1.2),
            }
        };
        assert_eq!(offset, u64::from(byte - 1) * SIZE as u64);
        if byte == 13 {
            let server = cluster.names(Role::Chunkserver).remove(0);
            cluster.kill(&server).unwrap();
        }
    }
    assert_eq!(pieces_in(&client.read("/log").await.unwrap()), (1..=30).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn append_that_another_client_resumes_lands_once() {
    let cluster = Cluster::start(Shape { closed: true, ..small_chunks() }).await.unwrap();
    let (one, other) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    let mut resumed = 0;
    // Inside a chunk, up to its border, from there, and across it.
    for before in [0, CHUNK - SIZE as u64, CHUNK, CHUNK - 1] {
        // The first client stops later in each round, until it has its answer.
        for round in 0_u32.. {
            let path = format!("/{before}-{round}");
            one.write(&path, vec![0; usize::try_from(before).unwrap()]).await.unwrap();
            let (first, second) = (one.open(&path).await.unwrap(), other.open(&path).await.unwrap());
            let mut append = Appending::new(vec![7; SIZE].into());
            let patience = Duration::from_millis(1).mul_f64(1.4_f64.powf(round.into()));
            if tokio::time::timeout(patience, first.append_repeatable(&mut append)).await.is_ok() {
                break;
            }
            let Some(attempt) = append.unanswered_attempt() else { continue };
            assert_eq!(second.resume_append(append.data().clone(), attempt).await.unwrap(), before, "{path}");
            assert_eq!(pieces_in(&other.read(&path).await.unwrap()), [7], "{path}");
            resumed += 1;
        }
    }
    assert!(resumed > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn append_at_a_border_is_before_or_after_a_truncation() {
    let cluster = Cluster::start(small_chunks()).await.unwrap();
    let (one, other) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    for round in 0..24 {
        let (path, before) = (format!("/{round}"), CHUNK - round % 2);
        one.write(&path, vec![b'a'; usize::try_from(before).unwrap()]).await.unwrap();
        let (appending, cutting) = (one.open(&path).await.unwrap(), other.open(&path).await.unwrap());
        let append = async {
            tokio::time::sleep(Duration::from_millis(round.saturating_sub(12))).await;
            appending.append("xy").await.unwrap()
        };
        let cut = async {
            tokio::time::sleep(Duration::from_millis(3 * 12_u64.saturating_sub(round))).await;
            cutting.truncate(3).await.unwrap()
        };
        let (offset, _) = tokio::join!(append, cut);
        let content = other.read(&path).await.unwrap();
        let expected = if offset == before { "aaa" } else { "aaaxy" };
        assert!(
            content == expected,
            "round {round}: appended at {offset}, and {} bytes are left",
            content.len()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_go_to_the_end_that_another_client_has_made() {
    let cluster = Cluster::start(small_chunks()).await.unwrap();
    let (one, other) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    for (path, is_padded) in [("/plain", false), ("/padded", true)] {
        let file = one.create(path).await.unwrap();
        let append =
            async || if is_padded { file.append_padded("x").await } else { file.append("x").await }.unwrap();
        assert_eq!(append().await, 0);
        other.open(path).await.unwrap().truncate(3 * CHUNK + 5).await.unwrap();
        assert_eq!(append().await, 3 * CHUNK + 5, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn extension_changes_no_byte_of_a_concurrent_write() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (one, other) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    for round in 0..20 {
        let path = format!("/{round}");
        let (growing, writing) = (one.create(&path).await.unwrap(), other.open(&path).await.unwrap());
        writing.write_at(0, "a").await.unwrap();
        let (grown, written) = tokio::join!(growing.truncate(4), writing.write_at(1, "bcd"));
        grown.map(drop).and(written).unwrap();
        assert_eq!(one.read(&path).await.unwrap(), "abcd");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_extension_adds_no_chunk() {
    let cluster = Cluster::start(small_chunks()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/d").await.unwrap();
    printed(&cluster.run_gfs(&["set", "/d", "max-bytes=400KiB"]).unwrap());
    let file = client.create("/d/log").await.unwrap();
    file.append_padded("one").await.unwrap();
    assert_eq!(file.truncate(4 * CHUNK).await.unwrap_err().kind(), ErrorKind::Full);
    assert_eq!(client.open("/d/log").await.unwrap().append_padded("two").await.unwrap(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_appends_fill_a_chunk_whose_sealing_append_has_failed() {
    let cluster = Cluster::start(small_chunks()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/d").await.unwrap();
    let file = client.create("/d/log").await.unwrap();
    let mut bytes = vec![7; usize::try_from(CHUNK).unwrap() - 2000];
    file.write_at(0, bytes.clone()).await.unwrap();
    // This append seals the chunk, and then gets no next one.
    printed(&cluster.run_gfs(&["set", "/d", "max-bytes=255KiB"]).unwrap());
    assert_eq!(file.append_padded(vec![1; SIZE]).await.unwrap_err().kind(), ErrorKind::Full);
    printed(&cluster.run_gfs(&["set", "/d", "max-bytes=1GiB"]).unwrap());
    for (byte, length) in [(2, 500), (3, 500), (4, 1000), (5, 10)] {
        assert_eq!(file.append(vec![byte; length]).await.unwrap(), bytes.len() as u64);
        bytes.extend(vec![byte; length]);
    }
    assert!(client.read("/d/log").await.unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn steady_small_appends_starve_no_large_one() {
    let cluster = Cluster::start(small_chunks()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").await.unwrap();
    let large = tokio::spawn(append_pieces(cluster.connect().await.unwrap(), 1, 30, false));
    let mut small = 0;
    while !large.is_finished() {
        file.append(vec![255]).await.unwrap();
        small += 1;
    }
    large.await.unwrap();
    let mut content = client.read("/log").await.unwrap().to_vec();
    assert_eq!(content.len(), 30 * SIZE + small);
    content.retain(|byte| *byte != 255);
    assert_eq!(pieces_in(&content), (1..=30).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_has_the_length_and_time_of_the_last_write() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let mut before = client.write("/f", "old").await.unwrap();
    let file = client.open("/f").await.unwrap();
    for (offset, length) in [(0, 3), (3, 6), (1, 6)] {
        file.write_at(offset, "new").await.unwrap();
        client.copy("/f", format!("/copy-{offset}")).await.unwrap();
        let copy = client.attributes(format!("/copy-{offset}")).await.unwrap();
        assert!(copy.length == Some(length) && copy.modified > before.modified, "{before:?} {copy:?}");
        before = copy;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_append_is_acknowledged_below_a_removed_directory() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/d/e").parents().await.unwrap();
    let file = client.create("/d/e/log").await.unwrap();
    file.append_padded("one").await.unwrap();
    printed(&cluster.run_gfs(&["rm", "-r", "/d"]).unwrap());
    assert_eq!(file.append_padded("two").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_show_the_length_after_an_append() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let file = cluster.connect().await.unwrap().create("/log").await.unwrap();
    for command in [&["--json", "stat", "/log"][..], &["--json", "ls", "-l", "/log"]] {
        let end = file.append_padded("x").await.unwrap() + 1;
        let shown: serde_json::Value =
            serde_json::from_str(&printed(&cluster.run_gfs(command).unwrap())).unwrap();
        assert_eq!(shown["bytes"], end, "{command:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_behind_a_link_has_its_records() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/d").await.unwrap();
    client.create("/d/real").await.unwrap().append_record(b"one").await.unwrap();
    client.rename("/d/real", "/d/real.1").await.unwrap();
    client.create("/d/real").await.unwrap().append_record(b"two").await.unwrap();
    printed(&cluster.run_gfs(&["ln", "-s", "/d/real", "/current"]).unwrap());
    let mut records = client.log("/current").await.unwrap().read();
    for expected in ["one", "two"] {
        assert_eq!(records.next().await.unwrap().unwrap().payload, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_learns_at_once_that_its_file_was_truncated() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (reader, other) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap());
    other.write("/f", vec![7; 200_000]).await.unwrap();
    let file = reader.open("/f").await.unwrap();
    other.open("/f").await.unwrap().truncate(150_000).await.unwrap();
    assert_eq!(file.len().await.unwrap(), 150_000);
    let error = file.reader_within(150_000..200_000).next().await.unwrap_err();
    assert!(error.to_string().contains("was truncated while it was read"), "{error}");
}
