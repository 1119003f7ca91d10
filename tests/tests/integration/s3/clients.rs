//! Tests the S3 gateway with existing S3 programs. `make test-s3-clients` runs all of them, and these tests run only boto3.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use gfs_client::fs::Changes;
use gfs_tests::{Cluster, Shape, gfs_binary, test_name};

#[test]
fn python_uses_the_cluster_through_s3() {
    run_client("boto", Access::Unsecured);
}

#[test]
fn keys_of_two_users_work_over_https() {
    run_client("users", Access::Secured);
}

#[test]
fn websites_use_presigned_urls_forms_and_cors() {
    run_client("websites", Access::Secured);
}

#[test]
fn buckets_keep_versions_and_locks() {
    run_client("versions", Access::Secured);
}

#[test]
fn programs_written_for_minio_work() {
    run_client("minio_programs", Access::Secured);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_objects_end_although_the_time_is_kept() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for is_in_place in [true, false] {
        let names = ["trusted.gfs.s3", "trusted.gfs.s3.headers", "trusted.gfs.s3.tags"];
        let records = names.into_iter().fold(Changes::new(), |changes, name| changes.extended(name, "{}"));
        let same_time =
            Changes::new().modified(fs.write("/f", "old").changes(records).await.unwrap().modified);
        if is_in_place {
            let file = fs.open("/f").await.unwrap();
            file.write_at(0, "new").await.unwrap();
            file.report_length().await.unwrap();
            fs.change("/f", same_time).await.unwrap();
        } else {
            fs.write("/f", "new").changes(same_time).await.unwrap();
        }
        assert_eq!(fs.extended("/f").await.unwrap().into_keys().collect::<Vec<_>>(), ["trusted.gfs.s3.tags"]);
    }
}

enum Access {
    Secured,
    Unsecured,
}

/// The script itself records a skip if a prerequisite is missing.
fn run_client(name: &str, access: Access) {
    let open = match access {
        Access::Secured => "0",
        Access::Unsecured => "1",
    };
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("s3_clients/run");
    let output = Command::new(run)
        .arg(name)
        .env("OPEN", open)
        .env("GFS_TEST", test_name())
        .env("GFS_BIN", gfs_binary().unwrap())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    // `cargo test` hides the output of `eprintln!`, but not this.
    for line in text.lines().filter(|line| line.starts_with("skipped: ")) {
        writeln!(std::io::stderr().lock(), "{line}").unwrap();
    }
}
