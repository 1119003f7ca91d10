//! Snapshots share chunks with the original until either is changed (GFS §3.4).

use gfs_tests::{Cluster, Shape, Tree};

use crate::chunkservers::disks::until_packs_are_allowed;
use crate::{complaint, printed};

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_and_original_change_separately() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let source = cluster.directory().join("source");
    let copy = cluster.directory().join("copy");
    Tree::make(&source, 12, 1 << 20, 1).unwrap();
    printed(&cluster.run_gfs(&["put", "-r", source.to_str().unwrap(), "/tree"]).unwrap());
    let client = cluster.connect().await.unwrap();
    // An open writer with a lease and a cached location, which continues after the snapshot.
    let log = client.create("/tree/log").await.unwrap();
    log.append_padded("one").await.unwrap();
    // A reader of another client with a cached location.
    let reader = cluster.connect().await.unwrap();
    let cached = reader.open("/tree/log").await.unwrap();
    assert_eq!(cached.read_at(0, 3).await.unwrap(), &b"one"[..]);

    let answer = printed(&cluster.run_gfs(&["--json", "snapshot", "/tree", "/snap"]).unwrap());
    assert!(answer.contains("/snap"), "{answer}");
    let refused = cluster.run_gfs(&["snapshot", "/tree", "/tree/below"]).unwrap();
    assert!(!refused.status.success() && complaint(&refused).contains("inside"), "{refused:?}");
    let chunks = client.admin().cluster_status().await.unwrap().chunks;

    // Append to both files, which share their last chunk, and overwrite a byte in one file.
    let other = client.open("/snap/log").await.unwrap();
    log.append_padded("two").await.unwrap();
    other.append_padded("three").await.unwrap();
    log.write_at(0, "O").await.unwrap();
    assert_eq!(
        cached.read_at(0, 6).await.unwrap(),
        &b"Onetwo"[..],
        "a cached location must not give old data (trap T15)"
    );
    let text = async |path: &str| {
        let file = client.open(path).await.unwrap();
        let length = file.len().await.unwrap();
        String::from_utf8(file.read_at(0, length).await.unwrap().to_vec()).unwrap()
    };
    assert_eq!(text("/tree/log").await, "Onetwo");
    assert_eq!(text("/snap/log").await, "onethree");
    assert!(
        client.admin().cluster_status().await.unwrap().chunks <= chunks + 2,
        "only changed chunks are copied"
    );

    // A snapshot of the snapshot can be read after both originals were deleted.
    client.copy("/snap", "/third").await.unwrap();
    other.append_padded("four").await.unwrap();
    assert_eq!(
        (text("/third/log").await, text("/snap/log").await),
        ("onethree".into(), "onethreefour".into())
    );
    for path in ["/tree", "/snap"] {
        printed(&cluster.run_gfs(&["rm", "-r", path]).unwrap());
    }
    printed(&cluster.run_gfs(&["rm", "/third/log"]).unwrap());
    printed(&cluster.run_gfs(&["get", "-r", "/third", copy.to_str().unwrap()]).unwrap());
    let stored = Tree::read(&source).unwrap();
    let fetched = Tree::read(&copy).unwrap();
    assert_eq!(stored.differences(&fetched), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn large_snapshot_shows_one_moment_and_stops_no_writer() {
    let cluster = Cluster::start_in_memory(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    for directory in ["/tree/a-first", "/tree/many"] {
        client.create_dir(directory).parents().await.unwrap();
    }
    let many = (0..2000).map(|number| client.create(format!("/tree/many/{number}")).into_future());
    futures::future::try_join_all(many).await.unwrap();
    // The snapshot then takes over a hundred commits, ten times as many as the first write after its cut.
    for copy in 1..16 {
        client.copy("/tree/many", format!("/tree/many-{copy}")).await.unwrap();
    }
    let log = client.create("/tree/z-last").await.unwrap();
    // The snapshot comes to the files first, and to their count last.
    let write = async |number: u64| {
        client.create(format!("/tree/a-first/{number}")).await.unwrap();
        log.append_padded("x").await.unwrap();
    };
    write(0).await;
    let other = cluster.connect().await.unwrap();
    let snapshot = tokio::spawn(async move { other.copy("/tree", "/snap").await.unwrap() });
    let mut written = 1;
    while client.attributes("/snap").await.is_err() {
        assert!(written < 100_000, "the snapshot does not end");
        write(written).await;
        written += 1;
    }
    snapshot.await.unwrap();

    let counted = client.read("/snap/z-last").await.unwrap().len() as u64;
    let has = async |number: u64| client.attributes(format!("/snap/a-first/{number}")).await.is_ok();
    assert!(has(counted - 1).await && !has(counted + 1).await, "the copy mixes two moments");
    assert!(written > counted + 1, "of {written} writes, {counted} came before the cut");
    assert_eq!(client.read("/tree/z-last").await.unwrap().len() as u64, written);
}

fn count_shared_files(directory: &std::path::Path) -> usize {
    let count = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => count_shared_files(&entry.path()),
        metadata => usize::from(metadata.is_ok_and(|it| std::os::unix::fs::MetadataExt::nlink(&it) > 1)),
    };
    std::fs::read_dir(directory).unwrap().flatten().map(count).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn append_after_a_snapshot_copies_no_chunk_and_survives_kills() {
    let mut cluster = Cluster::start_in_memory(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    // A new chunkserver copies chunks until it has learned the cluster version, and has raised its disk's format.
    until_packs_are_allowed(&cluster.data_of("chunkserver-1")).await;
    let start = vec![7; 200_000];
    let file = client.create("/log").await.unwrap();
    file.append_padded(start.clone()).await.unwrap();
    client.copy("/log", "/snap").await.unwrap();
    file.append_padded("new").await.unwrap();
    assert_eq!(count_shared_files(&cluster.data_of("chunkserver-1")), 2);

    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    client.open("/snap").await.unwrap().append_padded("other").await.unwrap();
    file.write_at(0, vec![8]).await.unwrap();
    assert!(client.read("/snap").await.unwrap() == [&start[..], b"other"].concat());
    assert!(client.read("/log").await.unwrap() == [&[8], &start[1..], b"new"].concat());
}
