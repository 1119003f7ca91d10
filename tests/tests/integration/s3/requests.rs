//! Requests that the library s3s would handle otherwise than the gateway, if it were left to its defaults.

use gfs_tests::s3::{Request, Response};
use gfs_tests::{Cluster, Shape};

use crate::s3::keys::{Gateway, Key};

#[track_caller]
fn check(answer: &Response, status: u16, text: &str) {
    assert!(
        answer.status == status && answer.to_string().contains(text),
        "not {status} with {text:?}: {answer}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_requests_get_the_answers_of_the_gateway() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (s3, key) = (Gateway::start(&cluster).await, Key::new(&cluster, &[]));
    let client = s3.client(&key);
    let (get, put) = (|target| Request::new("GET", target), |target| Request::new("PUT", target));
    let misspelt =
        b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefx>tmp/</Prefx></Filter>\
        <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    let steps = [
        (put("/work"), 200, ""),
        (put("/work/large").repeated_body(&[7; 1024], 2048), 200, ""),
        (put("/work/f").header("x-amz-tagging", "a=%01").body(b"kept"), 200, ""),
        (put("/work/f").without_length(), 411, "MissingContentLength"),
        (get("/work/f?x-id=Unknown"), 200, "kept"),
        (get("/work/f?tagging="), 200, "<Key>a</Key>"),
        (get("/work/f").header("date", ""), 200, "kept"),
        (get("/work/f").unsigned_header("x-amz-cf-id", "1"), 200, "kept"),
        (get("/work/f").unsigned_header("x-amz-acl", "private"), 403, "x-amz-acl is not signed"),
        (get("/work/f").header("date", "").unsigned_header("x-amz-date", "20200101T000000Z"), 403, ""),
        (put("/work?x-id=PutBucketLifecycleConfiguration").body(misspelt), 400, ""),
        (get("/work?lifecycle="), 404, "NoSuchLifecycleConfiguration"),
        (get("/work?events="), 501, "NotImplemented"),
        (get("/work?key-marker=a&upload-id-marker=%01&uploads="), 200, ""),
        (put("/work/Icon%0D"), 200, ""),
        (get("/work"), 200, "<Key>Icon&#13;</Key>"),
        (get("/No_Bucket"), 400, "gfs mv"),
    ];
    for (request, status, text) in steps {
        check(&client.send(request).await.unwrap(), status, text);
    }
    for name in
        ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"]
    {
        check(&client.send(put("/work/f").header(name, "größe").body(b"kept")).await.unwrap(), 200, "");
        let chosen = get("/work/f").query(&format!("response-{name}"), "süß");
        for (request, value) in
            [(get("/work/f"), "größe"), (Request::new("HEAD", "/work/f"), "größe"), (chosen, "süß")]
        {
            let answer = client.send(request).await.unwrap();
            assert_eq!(answer.header(name), Some(value), "{answer}");
        }
    }
    let attributes = get("/work/f?attributes=").header("x-amz-object-attributes", "ETag");
    check(&client.send(attributes).await.unwrap(), 200, "<ETag>4d8b6084f3d167b76cac66a22a91be02</ETag>");
    let stranger = s3.client(&Key::new(&cluster, &["--read", "/other"]));
    check(&stranger.send(Request::new("HEAD", "/work/f")).await.unwrap(), 403, "x-minio-error-desc: ");
}
