//! The settings of buckets and the versions of files on the web UI.

use gfs_client::fs::{Changes, ObjectLock};
use gfs_tests::{Cluster, gfs_binary};

use super::visitor::Visitor;
use crate::security::authentication::{Person, closed, json_of};

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_sets_a_bucket_and_restores_a_version() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    fs.create_dir("/site").changes(Changes::new().owner(1501)).await.unwrap();
    let ann = Person::with_token(&cluster, "ann", &["--uid", "1501"]);
    let typed = "versions=on&public=read&expire=30d";
    let preview = ui.get(&format!("preview?do=set&path=/site&{typed}&code=none")).body;
    assert!(preview.contains("code=none") && preview.contains("Anybody who reaches"), "{preview}");
    assert!(ui.act("do=set&path=/site", typed).unwrap_err().contains("Read the warning"));
    ui.act("do=set&path=/site", &format!("{typed}&accepted=on")).unwrap();
    let bucket = &json_of(&cluster, &["set", "/site"])["bucket"];
    assert!(bucket["public"] == "read" && bucket["expire_days"] == 30, "{bucket}");
    let shown = ui.get("buckets?bucket=site").body;
    for part in [">versions<", ">public<", "objects expire after 30 days", "none yet"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }

    let of_ann = Visitor::enter(ann.command(&gfs_binary().unwrap(), &["page"]));
    assert!(of_ann.get("buckets?bucket=site").body.contains("Only administrators see"));
    assert!(!of_ann.get("ask?do=set&path=/site").body.contains("Public access"));
    of_ann.upload("/site/index", b"first").unwrap();
    let first = fs.attributes("/site/index").await.unwrap().version_id;
    of_ann.upload("/site/index", b"second").unwrap();
    fs.remove("/site/index").await.unwrap();
    assert!(of_ann.get("files?path=/site").body.contains("Versions of index"));
    assert_eq!(of_ann.get("files?path=/site&file=index").body.matches("Download version").count(), 2);
    assert_eq!(of_ann.get(&format!("download?path=/site/index&version={first}")).body, "first");
    of_ann.act(&format!("do=restore-version&path=/site/index&version={first}"), "").unwrap();
    assert_eq!(fs.read("/site/index").await.unwrap(), "first");

    fs.create_dir("/vault").await.unwrap();
    fs.set_object_lock("/vault", ObjectLock::new()).await.unwrap();
    fs.write("/vault/a", "").changes(Changes::new().legal_hold(true)).await.unwrap();
    assert!(ui.get("buckets").body.contains(">locked<"));
    assert!(ui.get("files?path=/vault&file=a").body.contains("Legal hold"));
}
