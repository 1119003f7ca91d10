//! A replay of the logs of a real cluster.

use gfs_tests::Role;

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
    for name in &names {
        cluster.set_flag(name, "--call-log", Some("64MiB")).unwrap();
        cluster.restart_cleanly(name).await.unwrap();
    }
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
    let mut paths = Vec::new();
    for name in &names {
        // The last calls are written when the server stops. The listing must not be among them.
        cluster.set_flag(name, "--call-log", Some("0")).unwrap();
        cluster.restart_cleanly(name).await.unwrap();
        paths.push(cluster.data_of(name));
    }
    let tree = list_tree(&fs).await.unwrap();
    drop(cluster.kill_all());

    let report =
        replay(&Arguments { paths, speed: 0, chunkservers: 3, tree: true, json: false }).await.unwrap();
    assert!(report.differences.is_empty(), "{}", report.to_text());
    assert_eq!(report.tree.as_ref(), Some(&tree));
    assert!(
        tree.len() > 45 && ["Read", "Write", "Append"].iter().all(|call| report.calls.contains_key(*call)),
        "{}",
        report.to_text()
    );
}
