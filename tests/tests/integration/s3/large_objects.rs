//! Objects of some MiB: how little work they take, and that they arrive whole when their draft fails.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use gfs_client::fs::{Changes, ErrorKind, Replacing};
use gfs_proto::random::{Random, SeededRandom};
use gfs_tests::s3::{Client, Request};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually, explain_chunks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::json_lines;
use crate::s3::keys::{Gateway, Key};

const MIB: usize = 1 << 20;

fn shape() -> Shape {
    Shape { chunk_bytes: 64 << 20, ..Shape::default() }
}

fn noise(length: usize) -> Vec<u8> {
    let random = SeededRandom::new(length as u64);
    (0..length.div_ceil(8)).flat_map(|_| random.bits64().to_le_bytes()).take(length).collect()
}

async fn gateway_with_bucket(cluster: &Cluster) -> (Gateway, Client) {
    let gateway = Gateway::start(cluster).await;
    let client = gateway.client(&Key::new(cluster, &[]));
    client.send(Request::new("PUT", "/work")).await.unwrap().successful().unwrap();
    (gateway, client)
}

async fn put_and_compare(client: &Client, path: &str, content: &[u8]) {
    client.send(Request::new("PUT", path).body(content)).await.unwrap().successful().unwrap();
    assert!(client.send(Request::new("GET", path)).await.unwrap().body == content, "{path}");
}

/// The unfinished uploads of a bucket are in this directory.
async fn has_used_hidden_file(cluster: &Cluster) -> bool {
    cluster.connect().await.unwrap().attributes("/work/.gfs-uploads").await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn put_takes_four_serial_calls_and_one_commit() {
    let mut cluster = Cluster::prepare(Shape { closed: true, ..shape() }).unwrap();
    let names = [cluster.names(Role::Master), cluster.names(Role::Chunkserver)].concat();
    names.iter().for_each(|name| cluster.set_flag(name, "--call-log", Some("64MiB")).unwrap());
    let cluster = cluster.start_prepared().await.unwrap();
    let (_gateway, client) = gateway_with_bucket(&cluster).await;
    let content = noise(3 * MIB + 1);
    let directories: Vec<_> = names.iter().map(|name| cluster.data_of(name).join("calls")).collect();
    let calls_of_put = async || {
        // On a busy machine the gateway may take its client for a slow one.
        let answer = client.send(Request::new("PUT", "/work/large").body(&content)).await?.successful()?;
        ensure!(
            directories.iter().all(|directory| directory.exists()),
            "a server has not written its log yet"
        );
        let mut command = cluster.gfs(&["calls", "--json"])?;
        let calls = json_lines(&command.args(&directories).output()?);
        let publish = calls.iter().find(|call| call["call"] == "Drafts/Publish");
        let trail = &publish.ok_or_else(|| anyhow::anyhow!("no draft was published: {answer}"))?["trail"];
        let of_put =
            calls.iter().filter(|call| call["trail"] == *trail && call["call"] != "Master/OpenSession");
        let names: BTreeSet<String> = of_put.map(|call| call["call"].as_str().unwrap().to_owned()).collect();
        ensure!(names.contains("DraftPart"), "{names:?}");
        Ok(names.into_iter().collect::<Vec<_>>())
    };
    let calls = eventually("the call logs have a PUT", TIMEOUT, calls_of_put).await.unwrap();
    // `Usage` and `Begin` are sent together, and so are the parts.
    assert_eq!(calls, ["DraftPart", "Drafts/Begin", "Drafts/Publish", "Files/Look", "Files/Usage"]);
    assert!(client.send(Request::new("GET", "/work/large")).await.unwrap().body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_all_lengths_get_the_replicas_of_their_bucket() {
    let cluster = Cluster::start(shape()).await.unwrap();
    let (_gateway, client) = gateway_with_bucket(&cluster).await;
    let fs = cluster.connect().await.unwrap();
    fs.change("/work", Changes::new().replication(2)).await.unwrap();
    for length in [1000, MIB + 1, 2 * MIB, 32 * MIB, 32 * MIB + 1] {
        let path = format!("/work/new/directory-{length}/object");
        put_and_compare(&client, &path, &noise(length)).await;
        assert_eq!(explain_chunks(&fs, &path).await.unwrap()[0].replicas.len(), 2, "{length}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_arrives_whole_when_its_draft_fails() {
    let mut cluster = Cluster::start(shape()).await.unwrap();
    let (_gateway, client) = gateway_with_bucket(&cluster).await;
    let (short, long) = (noise(MIB + 5), noise(12 * MIB + 5));
    let silent = cluster.names(Role::Chunkserver).remove(0);
    cluster.pause(&silent).unwrap();
    // The gateway has read all of the short body when it learns of the failure, and only a part of the long one.
    tokio::join!(
        put_and_compare(&client, "/work/short", &short),
        put_and_compare(&client, "/work/long", &long)
    );
    assert!(has_used_hidden_file(&cluster).await);
    cluster.resume(&silent).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_client_gives_up_its_draft_and_loses_nothing() {
    let cluster = Cluster::start(shape()).await.unwrap();
    let (gateway, client) = gateway_with_bucket(&cluster).await;
    let content = noise(3 * MIB);
    let head = client.head_of(Request::new("PUT", "/work/slow").body(&content)).unwrap();
    let mut socket = tokio::net::TcpStream::connect(&gateway.address).await.unwrap();
    socket.write_all(&[head.as_bytes(), &content[..MIB + 1000]].concat()).await.unwrap();
    let is_hidden =
        async || has_used_hidden_file(&cluster).await.then_some(()).ok_or_else(|| anyhow::anyhow!("no"));
    eventually("the gateway writes a hidden file", TIMEOUT, is_hidden).await.unwrap();
    socket.write_all(&content[MIB + 1000..]).await.unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert!(client.send(Request::new("GET", "/work/slow")).await.unwrap().body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_checksum_or_condition_stores_nothing() {
    let cluster = Cluster::start(shape()).await.unwrap();
    let (_gateway, client) = gateway_with_bucket(&cluster).await;
    let (old, new) = (noise(2 * MIB), noise(2 * MIB + 1));
    put_and_compare(&client, "/work/kept", &old).await;
    for (path, name, value, status) in [
        ("/work/kept", "content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==", 400),
        ("/work/kept", "x-amz-checksum-crc32", "AAAAAA==", 400),
        ("/work/kept", "if-none-match", "*", 412),
        ("/work/kept", "if-match", "\"other\"", 412),
        ("/missing/kept", "content-type", "a/b", 404),
    ] {
        let answer = client.send(Request::new("PUT", path).header(name, value).body(&new)).await.unwrap();
        assert_eq!(answer.status, status, "{name}: {answer}");
    }
    assert!(client.send(Request::new("GET", "/work/kept")).await.unwrap().body == old);
}

/// Guards draft_part_lost and draft_published_twice.
#[tokio::test(flavor = "multi_thread")]
async fn draft_is_published_only_whole_and_only_once() {
    let mut cluster = Cluster::start(shape()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let part = Bytes::from(noise(MIB));
    let begin = async || fs.begin_draft("/d/f", 2 << 20).await.unwrap().send(part.clone()).await.unwrap();

    let draft = begin().await.send(part.clone()).await.unwrap().finish().await.unwrap();
    let publish = async |path| fs.publish_draft(&draft, path, Replacing::Nothing, Changes::new()).await;
    assert_eq!(publish("/d/f").await.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(publish("/f").await.unwrap().unwrap().length, Some(2 << 20));
    assert!(publish("/again").await.unwrap().is_none());

    let writer = begin().await;
    // The servers answer the first part meanwhile. If they don't, the draft fails all the same.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let restarted = cluster.names(Role::Chunkserver).remove(0);
    cluster.kill(&restarted).and_then(|()| cluster.restart(&restarted)).unwrap();
    cluster.wait_until_up().await.unwrap();
    if let Some(writer) = writer.send(part.clone()).await {
        assert!(writer.finish().await.is_none(), "{restarted} has lost the first part");
    }
    assert!(fs.read("/f").await.unwrap() == [part.clone(), part].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_in_any_order_are_written_once() {
    let cluster = Cluster::start(shape()).await.unwrap();
    let (_gateway, client) = gateway_with_bucket(&cluster).await;
    let written_bytes = || -> u64 {
        let of_server = |name: String| {
            let io =
                std::fs::read_to_string(format!("/proc/{}/io", cluster.process_id(&name).unwrap())).unwrap();
            io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok()).unwrap()
        };
        cluster.names(Role::Chunkserver).into_iter().map(of_server).sum()
    };
    let part = noise(8 * MIB);
    let begun = client.send(Request::new("POST", "/work/parts?uploads=")).await.unwrap().to_string();
    let upload = begun.split_once("<UploadId>").and_then(|(_, rest)| rest.split_once('<')).unwrap().0;
    let (before, mut listed) = (written_bytes(), BTreeSet::new());
    for number in ["1", "4", "3", "2"] {
        let request =
            Request::new("PUT", "/work/parts").query("partNumber", number).query("uploadId", upload);
        let answer = client.send(request.body(&part)).await.unwrap().successful().unwrap();
        let etag = answer.header("etag").unwrap();
        listed.insert(format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
    }
    let list = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", String::from_iter(listed));
    let complete = Request::new("POST", "/work/parts").query("uploadId", upload).body(list.as_bytes());
    client.send(complete).await.unwrap().successful().unwrap();
    let written = (written_bytes() - before) as f64 / (4 * part.len()) as f64;
    assert!(client.send(Request::new("GET", "/work/parts")).await.unwrap().body == part.repeat(4));
    if written < 3.0 {
        return gfs_tests::skip("the count of written bytes, which this file system does not keep");
    }
    assert!(written <= 3.1, "{written} bytes on disk for each");
}
