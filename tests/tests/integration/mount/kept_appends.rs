//! Appends that an earlier mount has kept on the local disk.

use gfs_client::fs::EntryId;
use gfs_tests::{Cluster, Mounted, Need, Shape, TIMEOUT, eventually, require};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn unanswered_append_is_stored_once() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let unsaved = cluster.directory().join("unsaved");
    let directory = unsaved.join(fs.cluster_id().to_string());
    std::fs::create_dir_all(&directory).unwrap();
    let cases = [
        ("/lost", "one ", "one two three"),
        ("/arrived", "one two ", "one two three"),
        ("/overtaken", "one six ", "one six two three"),
        ("/among-others", "one six two ", "one six two three"),
    ];
    for (path, before, _) in cases {
        fs.write(path, before).await.unwrap();
        let entry = fs.attributes(path).await.unwrap();
        let about = json!({
            "file": entry.id.raw(), "path": path, "change": entry.change, "is_new": false, "mode": 0, "writes": [],
            "unconfirmed": {"offset": 4, "length": 4}, "place": [EntryId::ROOT.raw(), &path[1..]],
        });
        let about = about.to_string();
        let mut kept = b"gfs-kept\x01\0\0\0".to_vec();
        kept.extend(u32::try_from(about.len()).unwrap().to_le_bytes());
        kept.extend(format!("{about}two three").into_bytes());
        kept.extend(crc32fast::hash(&kept).to_le_bytes());
        std::fs::write(directory.join(entry.id.raw().to_string()), kept).unwrap();
    }
    let flags = ["--unsaved-directory", unsaved.to_str().unwrap()];
    let mounted = Mounted::new(&cluster, "mount", &flags).unwrap();
    let are_stored = async || {
        anyhow::ensure!(std::fs::read_dir(&directory)?.next().is_none(), "changes are left");
        Ok(())
    };
    eventually("the kept changes are stored", TIMEOUT, are_stored).await.unwrap();
    for (path, _, after) in cases {
        assert_eq!(fs.read(path).await.unwrap(), after, "{path}");
    }
    // The equal bytes may be another client's.
    let mut beside = Vec::new();
    for entry in std::fs::read_dir(mounted.point()).unwrap().map(Result::unwrap) {
        if let Some((name, _)) = entry.file_name().to_str().unwrap().split_once(".unsaved-") {
            beside.push(format!("{name}: {}", std::fs::read_to_string(entry.path()).unwrap()));
        }
    }
    beside.sort();
    assert_eq!(beside, ["among-others: two ", "arrived: two "]);
    mounted.stop().unwrap();
}
