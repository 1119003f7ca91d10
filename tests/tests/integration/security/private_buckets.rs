//! Private buckets through S3: they are closed to users, and can still be published and granted.

use gfs_tests::Cluster;

use crate::complaint;
use crate::s3::keys::policies::{assert_status, start, statement, upload_id};
use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{DENIED, Person, closed, operate};

fn upload_in_parts(s3: &Gateway, key: &Key, object: &str) {
    let begun = s3.allows(key, &format!("POST {object}?uploads="));
    let id = upload_id(&begun);
    let part = s3.ask(key, &format!("PUT {object}?partNumber=1&uploadId={id}"), &["--data-binary", "part"]);
    let etag = part.lines().find_map(|line| line.strip_prefix("etag: ")).expect(&part);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let completed = s3.ask(key, &format!("POST {object}?uploadId={id}"), &["--data-binary", &parts]);
    assert!(completed.contains("</ETag>"), "{completed}");
}

fn run_all(cluster: &Cluster, commands: &[&str]) {
    for words in commands {
        operate(cluster, &words.split(' ').collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_bucket_is_published_and_granted_as_a_whole() {
    let cluster = start(closed(), &[]).await;
    run_all(&cluster, &["set / private=on replication=1", "user add ann --uid 1501"]);
    let s3 = Gateway::start(&cluster).await;
    let bob = Person::with_token(&cluster, "bob", &["--uid", "1502"]);
    let [root, of_ann, of_bob] =
        [&[][..], &["--user", "ann"], &["--user", "bob"]].map(|flags| Key::new(&cluster, flags));
    for (bucket, mode) in [("plain", "750"), ("shared", "2770")] {
        s3.allows(&root, &format!("PUT /{bucket}"));
        assert_eq!(
            cluster.connect().await.unwrap().attributes(format!("/{bucket}")).await.unwrap().mode,
            0o750
        );
        run_all(&cluster, &[&format!("chown 1501:1501 /{bucket}"), &format!("chmod {mode} /{bucket}")]);
        let objects = ["of-root/in/a", "of-ann/in/a", "parts-of-root/a", "parts-of-ann/a"]
            .map(|key| format!("/{bucket}/{key}"));
        s3.allows(&root, &format!("PUT {}", objects[0]));
        s3.allows(&of_ann, &format!("PUT {}", objects[1]));
        upload_in_parts(&s3, &root, &objects[2]);
        upload_in_parts(&s3, &of_ann, &objects[3]);
        let assert_all = |key: Option<&Key>, status| {
            for request in objects.iter().map(|object| format!("GET {object}")) {
                let answer =
                    key.map_or_else(|| s3.ask_unsigned(&request, &[]), |key| s3.ask(key, &request, &[]));
                assert_status(&answer, status);
            }
        };
        assert_all(Some(&of_ann), 200);
        assert_all(Some(&of_bob), 403);

        let all = [bucket, &format!("{bucket}/*")];
        s3.put_policy(&root, bucket, &[statement("Allow", "bob", "s3:*", &all)]);
        assert_all(Some(&of_bob), 200);
        assert_all(None, 403);
        s3.put_policy(&root, bucket, &[statement("Allow", "*", "s3:*", &all)]);
        assert_all(None, 200);
        assert_eq!(s3.ask_unsigned(&format!("GET /{bucket}"), &[]).matches("<Key>").count(), objects.len());
        assert_status(&s3.ask_unsigned(&format!("PUT /{bucket}/of-strangers/a"), &[]), 200);
        assert_eq!(bob.run(&["cat", &objects[0]]).status.code(), DENIED);

        run_all(&cluster, &[&format!("chmod 700 /{bucket}")]);
        assert_all(None, 403);
        run_all(&cluster, &[&format!("chown 1502:1502 /{bucket}")]);
        assert_all(Some(&of_bob), 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_that_a_chmod_has_hidden_stays_hidden() {
    let cluster = start(closed(), &["/site/page", "/home/page"]).await;
    run_all(
        &cluster,
        &["set /site public=read", "set /home public=read", "chmod 750 /site", "chmod 700 /home"],
    );
    run_all(&cluster, &["set / private=on"]);
    let s3 = Gateway::start(&cluster).await;
    for bucket in ["/site", "/home"] {
        let refused = cluster.run_gfs(&["set", bucket, "public=read"]).unwrap();
        assert!(complaint(&refused).contains("hides the bucket"), "{refused:?}");
        assert_status(&s3.ask_unsigned(&format!("GET {bucket}/page"), &[]), 403);
    }
    run_all(&cluster, &["set /site public=off", "set /site public=read"]);
    assert_status(&Gateway::start(&cluster).await.ask_unsigned("GET /site/page", &[]), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn users_upload_parts_into_a_private_directory() {
    let cluster = start(closed(), &["/homes/kept"]).await;
    run_all(
        &cluster,
        &["user add ann --uid 1501", "chown 1501 /homes", "set /homes private=on replication=1"],
    );
    let s3 = Gateway::start(&cluster).await;
    upload_in_parts(&s3, &Key::new(&cluster, &["--user", "ann"]), "/homes/large");
}
