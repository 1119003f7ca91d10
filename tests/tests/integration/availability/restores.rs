//! What a restore ends, and the backups that it needs.

use std::process::Command;
use std::time::{Duration, SystemTime};

use gfs_tests::{Cluster, Shape, gfs_binary, workspace};

use crate::printed;
use crate::security::authentication::operate;

#[tokio::test(flavor = "multi_thread")]
async fn former_masters_stop_when_they_wake_up() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/kept", "kept").await.unwrap();
    let backup = cluster.directory().join("backup").display().to_string();
    operate(&cluster, &["backup", &backup, "--unencrypted"]);
    let former = ["master-2", "master-3"];
    for name in former {
        cluster.pause(name).unwrap();
        cluster.excuse(name).unwrap();
    }
    cluster.kill("master-1").unwrap();
    cluster.empty_data("master-1", false).unwrap();
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    operate(&cluster, &["restore", &backup, "--data", data.to_str().unwrap(), "--listen", &address]);
    cluster.restart("master-1").unwrap();
    assert_eq!(fs.read("/kept").await.unwrap(), "kept");

    for name in former {
        cluster.resume(name).unwrap();
    }
    for name in former {
        let (_, told) = cluster.wait_for_end(name).await.unwrap();
        assert!(told.contains("removed from the group"), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_backups_go_before_a_new_one_is_tried_but_three_stay() {
    let root = tempfile::tempdir().unwrap();
    let [programs, scripts, backups] = ["bin", "sbin", "backups"].map(|name| root.path().join(name));
    for directory in [&programs, &scripts, &backups] {
        std::fs::create_dir(directory).unwrap();
    }
    std::os::unix::fs::symlink(gfs_binary().unwrap(), programs.join("gfs")).unwrap();
    std::os::unix::fs::symlink(workspace().join("deploy/gfs-keep-backups"), scripts.join("keep")).unwrap();
    for day in 1..=5 {
        for ending in ["", ".volume-1"] {
            let file =
                std::fs::File::create(backups.join(format!("gfs-2020-01-0{day}.backup{ending}"))).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_hours(30 * 24)).unwrap();
        }
    }
    let failed =
        Command::new(scripts.join("keep")).arg(&backups).args(["3", "--no-such-flag"]).output().unwrap();
    assert!(!failed.status.success());
    let left = printed(&Command::new("ls").arg(&backups).output().unwrap());
    assert!(left.lines().count() == 6 && left.starts_with("gfs-2020-01-03"), "{left}");
}
