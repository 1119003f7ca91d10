//! The trash: deleted files can be restored until they expire (promise P7); then their space is freed.

use std::time::Duration;

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, TIMEOUT, Tree, eventually};

use crate::{complaint, json_lines, printed};

#[tokio::test(flavor = "multi_thread")]
async fn deleted_files_can_be_restored() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let source = cluster.directory().join("source");
    let copy = cluster.directory().join("copy");
    Tree::make(&source, 12, 1 << 20, 1).unwrap();
    let local = cluster.directory().join("local");
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    printed(&run(&["mkdir", "/docs"]));
    printed(&run(&["put", "-r", source.to_str().unwrap(), "/docs/tree"]));
    // Three versions of one file.
    for text in ["one", "two", "three"] {
        std::fs::write(&local, text).unwrap();
        printed(&run(&["put", local.to_str().unwrap(), "/docs/file"]));
        printed(&run(&["rm", "/docs/file"]));
    }
    printed(&run(&["put", local.to_str().unwrap(), "/docs/inside"]));
    printed(&run(&["rm", "-r", "/docs"]));
    let listed = json_lines(&run(&["--json", "trash", "list"]));
    let paths: Vec<&str> = listed.iter().map(|line| line["path"].as_str().unwrap()).collect();
    assert_eq!(paths, ["/docs/file", "/docs/file", "/docs/file", "/docs"]);
    assert!(listed.iter().all(|line| line["until_ms"].as_u64().unwrap()
        == line["deleted_ms"].as_u64().unwrap() + 3 * 24 * 3_600_000));
    let oldest = format!("e{}", listed[0]["id"]);
    assert_eq!(printed(&run(&["trash", "list", "/docs/file"])).lines().count(), 3);

    // Deleted files can be read in the trash, also below a deleted directory.
    let read = |arguments: &[&str]| printed(&run(&[&["cat", "--trash"], arguments].concat()));
    assert_eq!(read(&["/docs/file", "/docs/inside"]), "threethree");
    assert_eq!(read(&["/docs/file", "--id", &oldest]), "one");

    // Each error names the next step.
    let cases: [(&[&str], i32, &str, &str); 5] = [
        (&["cat", "--trash", "/docs/nothing"], 3, "nothing", "gfs"),
        (&["undelete", "/nothing"], 3, "/nothing: not in the trash", "gfs trash list"),
        (&["undelete", "/docs/tree/x"], 3, "/docs was deleted as a whole", "gfs undelete /docs"),
        (&["undelete", "/docs/file"], 3, "/docs: not found", "--to"),
        (&["undelete", "/docs", "--id", "e999"], 3, "not in the trash under the id e999", "gfs trash list"),
    ];
    for (arguments, code, what, step) in cases {
        let output = run(arguments);
        let complaint = complaint(&output);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {complaint}");
        assert!(complaint.contains(what) && complaint.contains(step), "{arguments:?}: {complaint}");
    }

    // After a change of the leader, the whole tree can be restored.
    drop(listed);
    cluster.kill("master-1").unwrap();
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    printed(&run(&["undelete", "/docs/"]));
    printed(&run(&["get", "-r", "/docs/tree", copy.to_str().unwrap()]));
    let stored = Tree::read(&source).unwrap();
    let fetched = Tree::read(&copy).unwrap();
    assert_eq!(stored.differences(&fetched), Vec::<String>::new());
    // Without an id, `undelete` restores the version that was deleted last.
    printed(&run(&["undelete", "/docs/file"]));
    assert_eq!(printed(&run(&["cat", "/docs/file"])), "three");
    let taken = run(&["undelete", "/docs/file"]);
    assert_eq!(taken.status.code(), Some(4));
    assert!(complaint(&taken).contains("--to"), "{}", complaint(&taken));
    printed(&run(&["undelete", "/docs/file", "--id", &oldest, "--to", "/oldest"]));
    assert_eq!(printed(&run(&["append", "/oldest", local.to_str().unwrap()])), "3\n");
    assert_eq!(printed(&run(&["cat", "/oldest"])), "onethree");
    // What was deleted one by one below a directory is restored together, also a directory.
    for name in ["a/b/one", "a/two", "a/three"] {
        printed(&run(&["mkdir", "-p", &format!("/{}", name.rsplit_once('/').unwrap().0)]));
        printed(&run(&["put", local.to_str().unwrap(), &format!("/{name}")]));
        printed(&run(&["rm", &format!("/{name}")]));
    }
    printed(&run(&["rm", "-r", "/a/b"]));
    printed(&run(&["put", local.to_str().unwrap(), "/a/two"]));
    assert!(printed(&run(&["undelete", "/a", "--to", "/copy"])).starts_with("4 restored below /copy"));
    assert_eq!(printed(&run(&["cat", "/copy/b/one", "/copy/two", "/copy/three"])), "threethreethree");
    // So is a directory that was emptied and then deleted.
    printed(&run(&["rm", "/copy/b/one"]));
    printed(&run(&["rm", "-r", "/copy/b"]));
    assert!(printed(&run(&["undelete", "/copy/b"])).starts_with("1 restored below /copy/b"));
    assert_eq!(printed(&run(&["cat", "/copy/b/one"])), "three");
    // Emptying the trash deletes the rest for good.
    assert_eq!(printed(&run(&["trash", "empty", "/docs"])), "1 deleted for good\n");
    assert_eq!(printed(&run(&["trash", "list"])), "");
    assert_eq!(run(&["undelete", "/docs/file"]).status.code(), Some(3));
    assert_eq!(printed(&run(&["cat", "/docs/file"])), "three");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_files_are_deleted_for_good() {
    // `/stays` must be restored within this time.
    let shape = Shape { trash: Duration::from_secs(15), ..Shape::default() };
    let cluster = Cluster::start(shape).await.unwrap();
    let local = cluster.directory().join("local");
    std::fs::write(&local, "content").unwrap();
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    // A directory can set how long its deleted files stay in the trash.
    printed(&run(&["mkdir", "/long"]));
    printed(&run(&["set", "/long", "trash=1d"]));
    for path in ["/stays", "/goes", "/long/file"] {
        printed(&run(&["put", local.to_str().unwrap(), path]));
    }
    for arguments in [["rm", "/stays"], ["undelete", "/stays"], ["rm", "/goes"], ["rm", "/long/file"]] {
        printed(&run(&arguments));
    }
    let client = cluster.connect().await.unwrap();
    // First the masters remove the chunk of the expired file, then the chunkservers delete its replicas.
    eventually("the file expires", TIMEOUT, async || {
        let status = client.admin().cluster_status().await?;
        ensure!(status.chunks == 2, "the cluster has {} chunks", status.chunks);
        let held: u64 = status.servers.iter().map(|server| server.chunks).sum();
        ensure!(held == 6, "the servers hold {held} replicas");
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(run(&["undelete", "/goes"]).status.code(), Some(3));
    assert_eq!(json_lines(&run(&["--json", "trash", "list"]))[0]["path"], "/long/file");
    assert_eq!(printed(&run(&["cat", "/stays"])), "content");
    assert!(printed(&run(&["chunks", "--verify", "/stays"])).contains("alike"));
}

#[tokio::test(flavor = "multi_thread")]
async fn emptied_trash_frees_many_small_files_and_no_others() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [source, copy] = ["source", "copy"].map(|name| cluster.directory().join(name));
    std::fs::create_dir(&source).unwrap();
    // More files than one page of the trash has, and than one order deletes.
    (0..1200)
        .for_each(|number| std::fs::write(source.join(format!("f{number}")), format!("{number}")).unwrap());
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    printed(&run(&["put", "-rq", source.to_str().unwrap(), "/in"]));
    let mut arguments = vec!["rm".to_owned()];
    for number in (0..1200).filter(|number| number % 10 != 0) {
        std::fs::remove_file(source.join(format!("f{number}"))).unwrap();
        arguments.push(format!("/in/f{number}"));
    }
    printed(&run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(printed(&run(&["trash", "empty"])), "1080 deleted for good\n");
    let freed = cluster.wait_for_status("the replicas are deleted", TIMEOUT, |status| {
        status.chunks == 120 && status.servers.iter().map(|server| server.chunks).sum::<u64>() == 3 * 120
    });
    freed.await.unwrap();
    printed(&run(&["get", "-rq", "/in", copy.to_str().unwrap()]));
    assert_eq!(Tree::read(&source).unwrap().differences(&Tree::read(&copy).unwrap()), Vec::<String>::new());
}
