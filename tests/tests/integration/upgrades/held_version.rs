//! Calls that need a new cluster version are refused while the old one is held, and work after it has risen.

use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{AccessChange, ErrorKind, Gfs, Result, SharedFile, User, UserKind};
use gfs_tests::{Cluster, Release, Role, Shape, TIMEOUT, compare_states, eventually, require};

use crate::complaint;
use crate::security::authentication::{closed, json_of, operate};

/// The result of each call that changes something from cluster version 22 on.
async fn make_calls_of_version_22(fs: &Gfs) -> [(&'static str, Result<()>); 5] {
    let regrouped = User::new("ann", UserKind::User, 1001, 2000);
    [
        ("update_user", fs.admin().update_user(&regrouped).await.map(drop)),
        ("disable_user", fs.admin().disable_user("ann").await.map(drop)),
        ("set_private", fs.set_private("/", true).await.map(drop)),
        ("share", fs.share("/file", Duration::from_secs(3600)).await.map(drop)),
        ("change_access", fs.admin().change_access(AccessChange::ShareLinks(false)).await.map(drop)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_sharing_and_private_wait_for_version_22() {
    let release = Release::with_cluster_version(21);
    require!(release);
    let old = release.program().unwrap();
    let mut cluster =
        Cluster::start_for_upgrade(Shape { masters: 3, chunkservers: 1, ..closed() }, &old).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let token = fs.admin().add_user(&User::new("ann", UserKind::User, 1001, 1001)).await.unwrap();
    let ann = cluster.connect().token(token).await.unwrap();
    operate(&cluster, &["set", "/", "replication=1"]);
    fs.write("/file", "content").await.unwrap();

    // First the old masters answer, which don't know these calls, and then the new ones.
    for is_upgraded in [false, true] {
        if is_upgraded {
            operate(&cluster, &["cluster", "set", "--hold-version", "true"]);
            for master in cluster.names(Role::Master) {
                cluster.upgrade(&master).await.unwrap();
                cluster.wait_until_up().await.unwrap();
            }
        }
        for (call, result) in make_calls_of_version_22(&fs).await {
            let refusal = result.expect_err(call);
            assert_eq!(refusal.kind(), ErrorKind::Unsupported, "{call}: {refusal}");
            assert!(!is_upgraded || refusal.to_string().contains("cluster version 22"), "{call}: {refusal}");
        }
        for command in
            [&["user", "disable", "ann"][..], &["set", "/", "private=on"], &["access", "share-links", "off"]]
        {
            let refused = cluster.run_gfs(command).unwrap();
            let advice = if is_upgraded { "--hold-version false" } else { "upgrade" };
            assert!(!refused.status.success() && complaint(&refused).contains(advice), "{refused:?}");
        }
        assert_eq!(json_of(&cluster, &["cluster", "status"])["version"], 21);
        assert_eq!(ann.read_to_string("/file").await.unwrap(), "content");
    }
    assert!(!fs.is_private("/").await.unwrap() && fs.share_links("/").await.unwrap().is_empty());

    operate(&cluster, &["cluster", "set", "--hold-version", "false"]);
    let has_risen = async || {
        let status = json_of(&cluster, &["cluster", "status"]);
        ensure!(status["version"] == status["version_known"], "{status}");
        Ok(())
    };
    eventually("the version rises", TIMEOUT, has_risen).await.unwrap();
    // The chunkserver still runs the old program.
    let link = fs.share("/file", Duration::from_secs(3600)).await.unwrap();
    let shared = SharedFile::open(&cluster.masters()[..], &link.secret, TIMEOUT).await.unwrap();
    assert_eq!(shared.read_at(0, 7).await.unwrap(), "content");
    for (call, result) in make_calls_of_version_22(&fs).await {
        result.expect(call);
    }
    assert_eq!(ann.read("/file").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert!(fs.is_private("/").await.unwrap() && fs.share_links("/").await.unwrap().is_empty());
    compare_states(&cluster).await.unwrap();
}
