//! Versions and object lock through S3, on clusters that `tests/s3_clients/versions.py` can't have.

use gfs_tests::{Cluster, Release, require};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{closed, operate};
use crate::upgrades::mixed_masters::start_old;

const ENABLE: [&str; 2] =
    ["--data-binary", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"];

#[track_caller]
fn assert_answer(answer: &str, status: u16, part: &str) {
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_get_501_from_older_masters() {
    let release = Release::with_cluster_version(4);
    require!(release);
    let old = release.program().unwrap();
    let cluster = start_old(&old).await;
    let s3 = Gateway::start(&cluster).await;
    let key = Key::new(&cluster, &[]);
    let ask = |request: &str, flags: &[&str]| s3.ask(&key, request, flags);
    assert_answer(&ask("PUT /plain", &[]), 200, "");
    assert_answer(&ask("PUT /plain?versioning=", &ENABLE), 501, "upgrade");
    assert_answer(
        &ask("PUT /vault", &["--header", "x-amz-bucket-object-lock-enabled: true"]),
        501,
        "upgrade",
    );
    assert_answer(&ask("GET /vault", &[]), 404, "NoSuchBucket");
    assert_answer(
        &ask("PUT /plain/a", &["--header", "x-amz-object-lock-legal-hold: ON"]),
        400,
        "Object Lock",
    );

    assert_answer(&ask("PUT /plain/a", &[]), 200, "");
    assert_answer(&ask("GET /plain?versions=", &[]), 200, "<VersionId>null</VersionId>");
    assert_answer(&ask("DELETE /plain/a?versionId=null", &[]), 204, "");
    assert_answer(&ask("GET /plain/a?versionId=null", &[]), 404, "NoSuchKey");
    assert_answer(&ask("DELETE /plain", &[]), 204, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_and_directories_above_buckets_have_versions() {
    let mut cluster = Cluster::start(closed()).await.unwrap();
    operate(&cluster, &["mkdir", "-p", "/s3"]);
    cluster.add_volume("/s3/photos", 1).await.unwrap();
    operate(&cluster, &["mkdir", "-p", "/all/photos"]);
    operate(&cluster, &["set", "/all", "versions=on"]);
    let key = Key::new(&cluster, &[]);
    for root in ["/s3", "/all"] {
        let s3 = Gateway::start_with(&cluster, &["--root", root]).await;
        let ask = |request: &str, flags: &[&str]| s3.ask(&key, request, flags);
        if root == "/s3" {
            assert_answer(&ask("PUT /photos?versioning=", &ENABLE), 200, "");
        }
        assert_answer(&ask("GET /photos?versioning=", &[]), 200, "Enabled");
        let stored = ask("PUT /photos/a/b", &["--data-binary", "first"]);
        let id = stored.lines().find_map(|line| line.strip_prefix("x-amz-version-id: ")).expect(&stored);
        assert_answer(&ask("DELETE /photos/a/b", &[]), 204, "x-amz-delete-marker: true");
        assert_answer(&ask("GET /photos/a/b", &[]), 404, "x-amz-delete-marker: true");
        assert_answer(&ask("GET /photos?versions=", &[]), 200, "</DeleteMarker><Version>");
        assert_answer(&ask(&format!("GET /photos/a/b?versionId={id}"), &[]), 200, "first");
        s3.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_id_of_a_symbolic_link_can_be_read_and_deleted() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let ask = |request: &str, flags: &[&str]| s3.ask(&key, request, flags);
    assert_answer(&ask("PUT /builds", &[]), 200, "");
    assert_answer(&ask("PUT /builds?versioning=", &ENABLE), 200, "");
    assert_answer(&ask("PUT /builds/first", &["--data-binary", "content"]), 200, "");
    operate(&cluster, &["ln", "-s", "first", "/builds/latest"]);
    let read = ask("GET /builds/latest", &[]);
    let id = read.lines().find_map(|line| line.strip_prefix("x-amz-version-id: ")).expect(&read);
    assert_answer(&ask(&format!("GET /builds/latest?versionId={id}"), &[]), 200, "content");
    assert_answer(&ask(&format!("DELETE /builds/latest?versionId={id}"), &[]), 204, "");
    assert_answer(&ask("GET /builds/latest", &[]), 404, "NoSuchKey");
    assert_answer(&ask("GET /builds/first", &[]), 200, "content");
}
