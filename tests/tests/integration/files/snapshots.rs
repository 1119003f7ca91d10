//! Snapshots share chunks with the original until either is changed (GFS §3.4).

use gfs_tests::{Cluster, Shape, Tree};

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
