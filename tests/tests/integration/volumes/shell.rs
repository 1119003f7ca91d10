//! The file commands at the border of a metadata volume, also those of earlier releases.

use std::process::{Command, Output};

use gfs_tests::{Cluster, Release, Shape, require};

use crate::{complaint, json_lines, printed};

fn run(cluster: &Cluster, line: &str) -> Output {
    let arguments: Vec<&str> = line.split(' ').collect();
    cluster.gfs(&arguments).unwrap().current_dir(cluster.directory()).output().unwrap()
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, parts: &[&str]) {
    let text = complaint(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

/// A cluster with the volume `/data/photos`, a file in it, and one beside it.
async fn start(shape: Shape) -> Cluster {
    let mut cluster = Cluster::start(shape).await.unwrap();
    cluster.add_volume("/data/photos", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/data/photos/cat", "meow").await.unwrap();
    fs.write("/data/notes", "text").await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn files_deleted_before_a_volume_can_be_restored_beside_it() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/data/photos/wild").parents().await.unwrap();
    fs.write("/data/photos/cat", "meow").await.unwrap();
    fs.write("/data/photos/wild/fox", "yip").await.unwrap();
    printed(&run(&cluster, "rm -r /data/photos/*"));
    cluster.add_volume("/data/photos", 1).await.unwrap();
    let ok = |line: &str| printed(&run(&cluster, line));

    let trash = json_lines(&run(&cluster, "--json trash list /data"));
    assert_eq!(trash.len(), 2);
    for entry in trash {
        let path = entry["path"].as_str().unwrap();
        ok(&format!("undelete {path} --id {} --to {}", entry["id"], path.replace("/photos", "")));
    }
    assert_eq!(ok("cat /data/cat /data/wild/fox"), "meowyip");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_commands_see_one_tree() {
    let mut cluster = start(Shape::default()).await;
    let ok = |line: &str| printed(&run(&cluster, line));
    let fails = |line: &str, code, parts: &[&str]| assert_fails(&run(&cluster, line), code, parts);

    assert_eq!(ok("ls -R /data"), "/data/notes\n/data/photos/\n/data/photos/cat\n");
    assert_eq!(ok("find /data -type f"), "/data/notes\n/data/photos/cat\n");
    assert_eq!(ok("du /data"), "4\t/data/photos\n8\t/data\n");
    assert!(ok("stat /data/photos/cat").contains("volume    /data/photos\n"));
    let shown = json_lines(&run(&cluster, "--json stat /data/photos/cat /data/notes"));
    assert_eq!((shown[0]["volume"].as_u64(), shown[1].get("volume")), (Some(1), None));

    fails("mv /data/notes /data/photos", 1, &["different volumes", "gfs get -a"]);
    ok("get -a /data/notes notes");
    ok("put -a notes /data/photos");
    ok("rm -r /data/notes");
    fails("ln /data/photos/cat /data/cat", 1, &["different volumes", "-s makes"]);
    ok("ln -s /data/photos/cat /data/cat");
    assert_eq!(ok("cat /data/cat /data/photos/notes"), "meowtext");
    fails("snapshot /data/photos/cat /copy", 1, &["different volumes", "in the same volume"]);
    for line in ["rm -r /data", "rm -r /data/photos", "mv /data /other", "snapshot /data /copy"] {
        fails(line, 1, &["/data/photos is a volume", "DIRECTORY/*"]);
    }

    ok("rm -r /data/photos/*");
    assert_eq!(ok("trash list /data").lines().count(), 3);
    fails("undelete /data/photos/cat --to /cat", 1, &["another volume"]);
    assert_eq!(ok("undelete /data"), "3 restored below /data\n");
    ok("chmod -R o-r /data");
    assert!(ok("stat /data/photos/cat").contains("0640"));

    let set = run(&cluster, "set /data max-entries=100");
    assert!(set.status.success() && complaint(&set).contains("does not apply to the volume /data/photos"));
    assert_eq!(complaint(&run(&cluster, "set -R /data trash=1h")), "");
    assert_eq!(json_lines(&run(&cluster, "--json set /data/photos"))[0]["trash_ms"], 3_600_000);

    cluster.kill_group("/data/photos").unwrap();
    assert!(printed(&run(&cluster, "set /data")).contains("100, 3 used"));
    assert_eq!(json_lines(&run(&cluster, "--json ls /data"))[2]["stub"], true);
    for line in ["rm -f /data/photos/cat", "du -s /data"] {
        let output = run(&cluster, &format!("{line} --timeout 8s"));
        assert_fails(&output, 5, &["the volume /data/photos is unavailable"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_releases_work_only_outside_of_volumes() {
    let releases = [0, 4, 8].map(Release::with_cluster_version);
    for release in releases {
        require!(release);
    }
    let programs = releases.map(|release| release.program().unwrap());
    let cluster = start(Shape { closed: false, ..Shape::default() }).await;
    std::fs::write(cluster.directory().join("local"), "local").unwrap();
    for (number, program) in programs.iter().enumerate() {
        let old = |line: &str| {
            let mut command = Command::new(program.path());
            command.env("GFS_MASTERS", cluster.masters().join(",")).env("GFS_TOKEN_FILE", "");
            command.args(line.split(' ')).current_dir(cluster.directory()).output().unwrap()
        };
        printed(&old(&format!("put local /data/new-{number}")));
        assert_eq!(printed(&old(&format!("cat /data/new-{number}"))), "local");
        assert!(printed(&old("ls /data")).contains("photos"));
        let inside =
            ["cat /data/photos/cat", "ls /data/photos", "put local /data/photos/new", "rm /data/photos/cat"];
        for line in inside.into_iter().chain(["ls -R /data", "trash list"]) {
            let output = old(line);
            let text = complaint(&output);
            // After code 3, scripts would take the file for missing.
            assert!(!matches!(output.status.code(), Some(0 | 3)), "{program:?} {line}: {text}");
            assert!(text.contains("release 0.6 or later"), "{program:?} {line}: {text}");
        }
    }
    assert_eq!(printed(&run(&cluster, "ls /data/photos")), "cat\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_that_is_down_is_listed_as_private() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    for line in ["mkdir /photos", "chmod 777 /photos", "chown 1501:1502 /photos"] {
        printed(&run(&cluster, line));
    }
    cluster.add_volume("/photos", 1).await.unwrap();
    for line in ["chmod 750 /photos", "chown 1503:1504 /photos"] {
        printed(&run(&cluster, line));
    }
    cluster.kill_group("/photos").unwrap();
    let listed = json_lines(&run(&cluster, "--json ls /")).remove(0);
    assert_eq!(
        (listed["mode"].as_str(), listed.get("owner"), listed.get("group")),
        (Some("0700"), None, None)
    );
}
