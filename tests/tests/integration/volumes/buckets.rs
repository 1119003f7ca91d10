//! The S3 gateway on a tree with metadata volumes.

use gfs_client::fs::Changes;
use gfs_tests::{Cluster, Shape};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{closed, operate};

#[track_caller]
fn assert_answer(answer: &str, status: u16, part: &str) {
    let answer = answer.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n");
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{answer:.2000}");
}

fn element<'a>(answer: &'a str, name: &str) -> &'a str {
    let (_, rest) = answer.split_once(&format!("<{name}>")).expect(answer);
    rest.split_once('<').unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_are_buckets_and_a_silent_one_stops_no_other() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..closed() }).await.unwrap();
    operate(&cluster, &["mkdir", "-p", "/plain", "/outer/empty"]);
    cluster.add_volume("/outer/dir/inner", 1).await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    cluster.add_volume("/photos", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    operate(&cluster, &["user", "add", "ann", "--uid", "1501"]);
    for bucket in ["/plain", "/photos"] {
        fs.change(bucket, Changes::new().owner(1501)).await.unwrap();
    }
    let [key, of_ann] = [&[][..], &["--user", "ann"]].map(|flags| Key::new(&cluster, flags));

    fs.create_dir("/photos/empty").await.unwrap();
    for bucket in ["photos", "outer"] {
        assert_answer(&s3.ask(&key, &format!("DELETE /{bucket}"), &[]), 409, "BucketHoldsVolume");
        fs.attributes(format!("/{bucket}/empty")).await.unwrap();
    }

    let (local, large) = (cluster.directory().join("large"), "0123456789".repeat(250_000));
    std::fs::write(&local, &large).unwrap();
    let body = format!("@{}", local.display());
    let put =
        s3.ask(&of_ann, "PUT /photos/a/large", &["--data-binary", &body, "--header", "x-amz-meta-by: ann"]);
    assert_answer(&put, 200, "etag");
    let copy = |target: &str, source: &str| {
        s3.ask(&of_ann, &format!("PUT {target}"), &["--header", &format!("x-amz-copy-source: {source}")])
    };
    for (target, source) in [("/plain/copy", "photos/a/large"), ("/photos/back", "plain/copy")] {
        let copied = copy(target, source);
        assert!(
            put.contains(element(&copied, "ETag").trim_start_matches("&quot;").trim_end_matches("&quot;"))
        );
        assert_answer(&s3.ask(&of_ann, &format!("GET {target}"), &[]), 200, "x-amz-meta-by: ann");
        assert!(fs.read(target).await.unwrap() == large, "{target}");
        assert_eq!(fs.attributes(target).await.unwrap().owner, Some(1501));
    }
    let begun = s3.ask(&of_ann, "POST /photos/joined?uploads=", &[]);
    let upload = element(&begun, "UploadId");
    assert_answer(
        &copy(&format!("/photos/joined?partNumber=1&uploadId={upload}"), "plain/copy"),
        200,
        "ETag",
    );
    let parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    let flags = ["--header", "content-type: text/xml", "--data-binary", parts];
    assert_answer(&s3.ask(&of_ann, &format!("POST /photos/joined?uploadId={upload}"), &flags), 200, "ETag");
    assert!(fs.read("/photos/joined").await.unwrap() == large);
    fs.write("/photos/secret", "text").mode(0o600).await.unwrap();
    assert_answer(&copy("/plain/secret", "photos/secret"), 403, "AccessDenied");

    fs.write("/outer/dir/inner/file", "text").await.unwrap();
    for request in
        ["PUT /outer/dir/inner/new", "POST /outer/dir/inner/new?uploads=", "DELETE /outer/dir/inner/file"]
    {
        assert_answer(&s3.ask(&key, request, &[]), 403, "KeyIsInVolume");
    }
    assert_answer(&s3.ask(&key, "GET /outer", &[]), 200, ">dir/inner/file<");
    assert_answer(&s3.ask(&key, "GET /outer/dir/inner/file", &[]), 200, "text");

    cluster.kill_group("/photos").unwrap();
    cluster.kill_group("/outer/dir/inner").unwrap();
    std::thread::scope(|scope| {
        for request in
            ["GET /photos", "GET /photos/missing", "DELETE /photos/back", "PUT /photos/new", "GET /outer"]
        {
            let (s3, key) = (&s3, &key);
            scope.spawn(move || assert_answer(&s3.ask(key, request, &[]), 503, "ServiceUnavailable"));
        }
        assert_answer(&s3.ask(&of_ann, "GET /", &[]), 200, ">photos<");
        assert_answer(&s3.ask(&of_ann, "GET /plain", &[]), 200, ">copy<");
        assert_answer(&s3.ask(&key, "GET /outer?delimiter=%2F", &[]), 200, ">dir/<");
        assert_answer(&s3.ask(&key, "PUT /outer/dir/large", &["--data-binary", &body]), 200, "etag");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_holds_the_buckets_of_a_gateway() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    cluster.add_volume("/s3", 1).await.unwrap();
    let s3 = Gateway::start_with(&cluster, &["--root", "/s3"]).await;
    let key = Key::new(&cluster, &[]);
    assert_answer(&s3.ask(&key, "PUT /work", &[]), 200, "");
    assert_answer(&s3.ask(&key, "PUT /work/a/one", &["--data-binary", "text"]), 200, "etag");
    assert_answer(
        &s3.ask(&key, "PUT /work/two", &["--header", "x-amz-copy-source: work/a/one"]),
        200,
        "ETag",
    );
    assert_answer(&s3.ask(&key, "GET /work/two", &[]), 200, "text");
    for path in ["/work/a/one", "/work/two", "/work"] {
        assert_answer(&s3.ask(&key, &format!("DELETE {path}"), &[]), 204, "");
    }
    assert!(cluster.connect().await.unwrap().list("/s3").await.unwrap().is_empty());
}
