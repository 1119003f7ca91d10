//! Tests the S3 gateway with existing S3 programs. `make doors` runs all of them, and these tests run only boto3.

use std::path::Path;
use std::process::Command;

use gfs_tests::gfs_binary;

#[test]
fn python_uses_the_cluster_through_s3() {
    run_door("boto", "1");
}

#[test]
fn keys_of_two_users_work_over_https() {
    run_door("users", "0");
}

fn run_door(name: &str, open: &str) {
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("doors/run");
    let output =
        Command::new(run).arg(name).env("OPEN", open).env("GFS_BIN", gfs_binary().unwrap()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    // If the script skips the test, for example without Python, its output says why.
    eprint!("{text}");
}
