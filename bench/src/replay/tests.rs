//! A replay of the logs of a real cluster.

use gfs_proto::call_log::{CallRecord, MergedRecords, encode};
use gfs_tests::{Role, eventually};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn replay_builds_the_same_tree() {
    let mut cluster = Cluster::start(Shape { masters: 3, closed: true, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for (path, length) in
        [("/old/read", 1_500_000), ("/old/removed", 9), ("/old/deep/listed", 70), ("/log", 100)]
    {
        fs.write(path, vec![1; length]).parents().await.unwrap();
    }
    let names = [cluster.names(Role::Master), cluster.names(Role::Chunkserver)].concat();
    names.iter().for_each(|name| cluster.set_flag(name, "--call-log", Some("64MiB")).unwrap());
    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let local = cluster.directory().join("local");
    std::fs::create_dir_all(local.join("sub")).unwrap();
    for (number, length) in [0, 1, 4000, 70_000, 3_300_000].into_iter().chain([50; 30]).enumerate() {
        std::fs::write(local.join(format!("sub/{number}")), vec![2; length]).unwrap();
    }
    let run = |cluster: &Cluster, line: &str| {
        let output = cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    for line in
        ["mv /old /moved", "cat /moved/read", "rm /moved/removed", "snapshot /moved /copy", "ls -lR /copy"]
    {
        run(&cluster, line);
    }
    run(&cluster, &format!("put -r {} /new", local.display()));
    run(&cluster, "master transfer-leader");
    for line in [
        "mkdir -p /a/b/c",
        "ln /new/sub/2 /a/hard",
        "ln -s /new /a/soft",
        "chmod 600 /a/soft/sub/1",
        "rm /new/sub/3",
        "undelete /new/sub/3",
        "rm -r /a/b",
    ] {
        run(&cluster, line);
    }
    let fs = cluster.connect().await.unwrap();
    assert!(!fs.exists("/missing").await.unwrap());
    fs.open("/new/sub/4").await.unwrap().truncate(2_000_000).await.unwrap();
    fs.open("/copy/read").await.unwrap().write_at(1_400_000, vec![3; 200_000]).await.unwrap();
    fs.set_extended("/log", "user.note", "a value").await.unwrap();
    let log = fs.open("/log").await.unwrap();
    futures::future::try_join_all((0..12).map(|_| log.append_padded(vec![4; 200_000]))).await.unwrap();
    let tree = list_tree(&fs).await.unwrap();
    // The replay must not learn the tree from this listing, so only the calls before it are copied.
    let sources: Vec<PathBuf> = names.iter().map(|name| cluster.data_of(name)).collect();
    let copy_records = async || {
        let (mut records, mut kept) = (MergedRecords::open(&sources)?, Vec::new());
        while let Some(record) = records.next_record()? {
            if record.call == "Files/Find"
                && kept
                    .iter()
                    .filter(|kept: &&CallRecord| kept.call == "Append" && kept.error.is_empty())
                    .count()
                    >= 12
            {
                return Ok(kept.iter().flat_map(encode).collect::<Vec<u8>>());
            }
            kept.push(record);
        }
        anyhow::bail!("the last calls are not written yet")
    };
    let records = eventually("the logs are whole", Duration::from_secs(60), copy_records).await.unwrap();
    let paths = vec![cluster.directory().join("copied")];
    std::fs::write(&paths[0], records).unwrap();
    cluster.kill_all().unwrap();

    let script = Script::read(&paths).unwrap();
    let arguments = Arguments { paths, speed: 0, chunkservers: 3, tree: true, json: false };
    let report = replay(script, &arguments, std::future::pending()).await.unwrap();
    assert!(report.differences.is_empty(), "{}", report.to_text());
    assert_eq!(report.tree.as_ref(), Some(&tree));
    assert!(
        tree.len() > 45
            && ["Read", "Write", "Append", "Drafts/PublishAll"]
                .iter()
                .all(|call| report.calls.contains_key(*call)),
        "{}",
        report.to_text()
    );
}
