//! Tokens that expire (docs/run/security.md). The tests set dates in the past, and wait for none.

use std::io::Write;
use std::time::UNIX_EPOCH;

use gfs_client::fs::ErrorKind;
use gfs_tests::{Cluster, Mounted, Need, require};

use crate::complaint;
use crate::monitoring::health_checks::seen::{see, see_no_more};
use crate::security::authentication::{closed, json_of, operate};
use crate::security::permissions::add_user;

#[tokio::test(flavor = "multi_thread")]
async fn renewal_keeps_locks_and_expiry_ends_open_connections() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let admin = cluster.connect().await.unwrap();
    let token = add_user(&cluster, &["web", "--host", "--root", "--expires", "1d"]);
    let web = cluster.connect().token_file(token).await.unwrap();
    let lock = web.lock("/lock").await.unwrap();
    assert!(operate(&cluster, &["user", "list"]).contains("EXPIRES"));
    let before = json_of(&cluster, &["locks"]);

    operate(&cluster, &["user", "renew", "web", "--expires", "90d"]);
    lock.fs().create_dir("/made-under-the-lock").await.unwrap();
    assert_eq!(json_of(&cluster, &["locks"])["session"], before["session"]);
    lock.release().await.unwrap();

    admin.admin().renew_user("web", Some(UNIX_EPOCH)).await.unwrap();
    let refused = web.identity().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied);
    assert!(refused.to_string().contains("gfs user renew web"), "{refused}");
    operate(&cluster, &["user", "renew", "web", "--expires", "never"]);
    assert_eq!(web.identity().await.unwrap().user.unwrap().expires, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_keeps_accepted_writes_until_the_renewal() {
    require!(Need::Fuse);
    let cluster = Cluster::start(closed()).await.unwrap();
    let admin = cluster.connect().await.unwrap();
    let token = add_user(&cluster, &["web", "--host", "--root", "--expires", "1d"]);
    let mounted = Mounted::new(&cluster, "web", &["--token-file", token.to_str().unwrap()]).unwrap();
    let mut file = std::fs::File::create(mounted.point().join("log")).unwrap();
    file.sync_all().unwrap();
    admin.admin().renew_user("web", Some(UNIX_EPOCH)).await.unwrap();
    file.write_all(b"accepted").unwrap();
    file.sync_all().unwrap_err();
    file.write_all(b" refused").unwrap_err();
    admin.admin().renew_user("web", None).await.unwrap();
    file.sync_all().unwrap();
    assert_eq!(admin.read("/log").await.unwrap(), "accepted");
    drop(file);
    mounted.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn last_administrator_gets_back_in_on_a_master() {
    let cluster = Cluster::start(closed()).await.unwrap();
    cluster.connect().await.unwrap().admin().renew_user("tester", Some(UNIX_EPOCH)).await.unwrap();
    assert!(complaint(&cluster.run_gfs(&["whoami"]).unwrap()).contains("gfs login --data"));
    operate(
        &cluster,
        &["login", "--name", "tester", "--data", cluster.data_of("master-1").to_str().unwrap()],
    );
    assert!(json_of(&cluster, &["whoami"])["expires_ms"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_warns_of_tokens_and_keys_until_their_renewal() {
    let cluster = Cluster::start(closed()).await.unwrap();
    for (command, make) in [("user", &["add", "ann", "--host"][..]), ("key", &["create"][..])] {
        let made = json_of(&cluster, &[&[command][..], make, &["--expires", "3d"][..]].concat());
        see(&cluster, "expiry", &["GfsFinding"]).await;
        operate(&cluster, &[command, "renew", made[command].as_str().unwrap(), "--expires", "90d"]);
        see_no_more(&cluster, "expiry").await;
    }
}
