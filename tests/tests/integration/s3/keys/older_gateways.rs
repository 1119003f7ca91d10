//! The gateways of earlier releases beside a new one: both read the same objects, and the older gets around no rule.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::ensure;
use gfs_tests::{Cluster, OldProgram, Release, Shape, TIMEOUT, eventually, require};

use super::policies::{assert_status, start, statement, upload_id};
use super::{DENIED, Gateway, Key, NO_KEY};
use crate::security::authentication::operate;

fn command_of(program: &OldProgram, cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(program.path());
    command.env_clear().env("GFS_MASTERS", cluster.masters().join(",")).args(arguments);
    command.env("GFS_PARENT_PID", std::process::id().to_string());
    command.envs(cluster.token_file().map(|file| ("GFS_TOKEN_FILE", file)));
    command
}

/// The lines of an answer, without the headers that say nothing about the object.
fn lasting_lines(answer: &str) -> BTreeSet<&str> {
    let is_passing =
        |line: &str| ["date:", "vary:", "x-amz-request-id:"].iter().any(|name| line.starts_with(name));
    answer.lines().filter(|line| !is_passing(line)).collect()
}

fn etag_of(answer: &str) -> &str {
    answer.lines().find_map(|line| line.strip_prefix("etag: ")).expect(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_an_older_gateway_read_as_before() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let program = release.program().unwrap();
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.connect().await.unwrap().write("/work/of-the-shell.txt", "text").parents().await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    let older = Gateway::start_by(command_of(&program, &cluster, &["gateway"])).await;
    let key = Key::new(&cluster, &[]);
    let headers =
        ["content-type: text/x", "cache-control: no-store", "x-amz-meta-by: ann", "x-amz-tagging: a=1"];
    let described: Vec<&str> = headers.into_iter().flat_map(|header| ["--header", header]).collect();
    let with_content = [&described[..], &["--data-binary", "content"]].concat();
    assert_status(&older.ask(&key, "PUT /work/in/old", &with_content), 200);
    assert_status(&s3.ask(&key, "PUT /work/in/new", &with_content), 200);
    older.allows(&key, "PUT /work/empty/");

    let begun = older.ask(&key, "POST /work/parts?uploads=", &described);
    let id = upload_id(&begun);
    let part =
        older.ask(&key, &format!("PUT /work/parts?partNumber=1&uploadId={id}"), &["--data-binary", "part"]);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        etag_of(&part)
    );
    let completed = s3.ask(&key, &format!("POST /work/parts?uploadId={id}"), &["--data-binary", &parts]);
    assert!(completed.contains("</ETag>"), "{completed}");

    for object in ["in/old", "in/new", "parts", "empty/", "of-the-shell.txt", "in/old?tagging="] {
        let [before, now] = [&older, &s3].map(|gateway| gateway.allows(&key, &format!("GET /work/{object}")));
        assert_eq!(lasting_lines(&before), lasting_lines(&now), "{object}");
    }
    assert!(s3.allows(&key, "GET /work/parts").contains("x-amz-meta-by: ann"));
}

#[tokio::test(flavor = "multi_thread")]
async fn older_gateway_cannot_get_around_a_lock() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let program = release.program().unwrap();
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    let older = Gateway::start_by(command_of(&program, &cluster, &["gateway"])).await;
    let key = Key::new(&cluster, &[]);
    assert_status(&s3.ask(&key, "PUT /work", &["--header", "x-amz-bucket-object-lock-enabled: true"]), 200);
    let held = ["--header", "x-amz-object-lock-legal-hold: ON", "--header", "x-amz-meta-by: ann"];
    let stored = s3.ask(&key, "PUT /work/held", &[&held[..], &["--data-binary", "first"]].concat());
    let version = stored.lines().find_map(|line| line.strip_prefix("x-amz-version-id: ")).expect(&stored);

    // Each of these may be refused, or make a version.
    let in_place =
        ["--header", "x-amz-copy-source: work/held", "--header", "x-amz-metadata-directive: REPLACE"];
    older.ask(&key, "PUT /work/held", &in_place);
    older.ask(&key, "PUT /work/held", &["--data-binary", "second"]);
    for request in [&*format!("DELETE /work/held?versionId={version}"), "DELETE /work/held", "DELETE /work"] {
        older.ask(&key, request, &[]);
    }
    let kept = s3.allows(&key, &format!("GET /work/held?versionId={version}"));
    assert!(kept.ends_with("first") && kept.contains(held[1]) && kept.contains(held[3]), "{kept}");
}

#[tokio::test(flavor = "multi_thread")]
async fn older_gateway_cannot_get_around_a_deny() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let program = release.program().unwrap();
    let cluster = start(Shape::default(), &["/work/secret"]).await;
    let s3 = Gateway::start(&cluster).await;
    let old = |arguments: &[&str]| command_of(&program, &cluster, arguments);
    let older = Gateway::start_by(old(&["gateway"])).await;

    let file = cluster.directory().join("policy.json");
    std::fs::write(&file, r#"{"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}"#)
        .unwrap();
    older.refuses(&Key::new(&cluster, &["--policy", file.to_str().unwrap()]), "GET /work/secret", DENIED);
    let key = Key::new(&cluster, &[]);
    s3.put_policy(&key, "work", &[statement("Allow", "*", "s3:ListBucket", &["work"])]);
    older.allows(&key, "GET /work/secret");

    s3.put_policy(&key, "work", &[statement("Deny", "*", "s3:GetObject", &["work/secret"])]);
    let has_no_key = async || {
        let answer = older.ask(&key, "GET /work/secret", &[]);
        ensure!(answer.contains(NO_KEY), "{answer}");
        Ok(())
    };
    eventually("the older gateway has lost the key", TIMEOUT / 4, has_no_key).await.unwrap();
    // It says that it has failed: it would otherwise leave a key valid that an administrator has removed.
    for command in [&["key", "create"][..], &["key", "remove", &key.id]] {
        assert!(!old(command).output().unwrap().status.success(), "{command:?}");
    }
    let later = Key::new(&cluster, &[]);
    older.refuses(&later, "GET /work/secret", NO_KEY);
    for key in [&key, &later] {
        s3.allows(key, "GET /work");
        s3.refuses(key, "GET /work/secret", DENIED);
    }
    operate(&cluster, &["key", "remove", &key.id]);
    assert_eq!(operate(&cluster, &["key", "list"]).lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_gateway_finds_no_key_that_expires() {
    let release = Release::with_cluster_version(8);
    require!(release);
    let program = release.program().unwrap();
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let older = Gateway::start_by(command_of(&program, &cluster, &["gateway"])).await;
    let [expiring, limited, freed] =
        ["90d", "never", "90d"].map(|when| Key::new(&cluster, &["--expires", when]));
    operate(&cluster, &["key", "renew", &limited.id, "--expires", "90d"]);
    operate(&cluster, &["key", "renew", &freed.id, "--expires", "never"]);
    older.refuses(&expiring, "GET /", NO_KEY);
    older.refuses(&limited, "GET /", NO_KEY);
    older.allows(&freed, "GET /");
}
