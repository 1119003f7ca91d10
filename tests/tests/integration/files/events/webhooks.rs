//! Gateways post the events of buckets.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::{Changes, Gfs, Versioning};
use gfs_tests::{Cluster, Shape, eventually, gfs_has_faults};

use super::receiver::{DELIVERY_TIMEOUT, Message, Receiver};
use crate::monitoring::health_checks::seen::{see, see_no_more, until_check_fails};
use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{closed, json_of, operate};
use crate::{complaint, until_printed};

const ALL: &str = "<Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>";

/// Replaces the rules of a bucket by one for the webhook `app`.
fn put_rule(s3: &Gateway, key: &Key, bucket: &str, rule: &str) -> String {
    let body = format!(
        "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::app:webhook</Queue>{rule}\
         </QueueConfiguration></NotificationConfiguration>"
    );
    s3.ask(
        key,
        &format!("PUT /{bucket}?notification="),
        &["--header", "content-type: text/xml", "--data-binary", &body],
    )
}

#[track_caller]
fn assert_answer(answer: &str, status: u16, part: &str) {
    let answer = answer.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n");
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{answer}");
}

/// A gateway, and the bucket `box` with a rule for all its events.
async fn subscribe(cluster: &Cluster, receiver: &Receiver) -> Gateway {
    let s3 = Gateway::start(cluster).await;
    operate(cluster, &["mkdir", "/box"]);
    operate(cluster, &["webhook", "add", "app", &receiver.url, "--for", "/box"]);
    assert_answer(&put_rule(&s3, &Key::new(cluster, &[]), "box", ALL), 200, "");
    s3
}

fn lines(messages: &[Message]) -> Vec<String> {
    messages.iter().map(|message| format!("{} {}", message.event, message.key)).collect()
}

/// The text between `start` and the next `end`.
fn between<'a>(answer: &'a str, start: &str, end: char) -> &'a str {
    answer.split_once(start).and_then(|(_, rest)| rest.split(end).next()).expect(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_hears_of_changes_through_each_interface_of_a_volume() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..closed() }).await.unwrap();
    cluster.add_volume("/photos", 1).await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    let (fs, receiver) = (cluster.connect().await.unwrap(), Receiver::start().await);
    operate(&cluster, &["user", "add", "ann", "--uid", "1501"]);
    fs.change("/photos", Changes::new().owner(1501)).await.unwrap();
    fs.create_dir("/other").await.unwrap();
    let (key, ann) = (Key::new(&cluster, &[]), Key::new(&cluster, &["--user", "ann"]));
    operate(&cluster, &["webhook", "add", "app", &receiver.url, "--for", "/photos"]);

    assert_answer(&put_rule(&s3, &key, "other", ALL), 400, "gfs webhook add NAME URL --for /other");
    assert_answer(
        &put_rule(&s3, &ann, "photos", "<Event>s3:ObjectAccessed:*</Event>"),
        501,
        "--event put,delete",
    );
    let filter =
        "<Filter><S3Key><FilterRule><Name>prefix</Name><Value>in/</Value></FilterRule></S3Key></Filter>";
    assert_answer(&put_rule(&s3, &ann, "photos", &format!("{ALL}{filter}")), 200, "");
    assert_answer(&s3.ask(&ann, "GET /photos?notification=", &[]), 200, "<Value>in/</Value>");

    assert_answer(&s3.ask(&ann, "PUT /photos/in/a", &["--data-binary", "text"]), 200, "etag");
    assert_answer(&s3.ask(&ann, "PUT /photos/out/a", &[]), 200, "etag");
    fs.write("/photos/in/large", vec![7; 3 << 20]).await.unwrap();
    assert_answer(&s3.ask(&ann, "DELETE /photos/in/a", &[]), 204, "");
    operate(&cluster, &["truncate", "--size", "5", "/photos/in/large"]);
    operate(&cluster, &["mv", "/photos/out", "/photos/in/tree"]);
    receiver.messages_until("photos/in/tree/a", DELIVERY_TIMEOUT).await;
    fs.remove("/photos/in/tree").recursive().await.unwrap();
    fs.write("/photos/in/last", "").await.unwrap();
    let messages = receiver.messages_until("photos/in/last", DELIVERY_TIMEOUT).await;
    let expected = "Put in/a, Put in/large, Delete in/a, Put in/large, Put in/tree/a, Delete in/tree/, Delete in/tree/a, Put in/last";
    assert_eq!(lines(&messages).join(", ").replace("photos/", ""), expected);
    let object = |at: usize| &messages[at].object;
    assert_eq!(object(0)["eTag"], "1cb251ec0d568de6a929b520c4aed8d1");
    assert_eq!([0, 1, 3].map(|at| object(at)["size"].as_u64().unwrap()), [4, 3 << 20, 5]);

    let listed = until_printed(&cluster, "webhook list", &["/photos  all sent"]).await;
    assert!(!listed.contains("secret"), "{listed}");
    assert!(complaint(&cluster.run_gfs(&["webhook", "remove", "app"]).unwrap()).contains("--force"));
    operate(&cluster, &["webhook", "remove", "app", "--force"]);
    assert!(!s3.ask(&ann, "GET /photos?notification=", &[]).contains("QueueConfiguration"));
}

#[tokio::test(flavor = "multi_thread")]
async fn multipart_upload_and_append_give_one_event_each() {
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let receiver = Receiver::start().await;
    let s3 = subscribe(&cluster, &receiver).await;
    let (fs, key) = (cluster.connect().await.unwrap(), Key::new(&cluster, &[]));
    let upload = between(&s3.ask(&key, "POST /box/parts?uploads=", &[]), "<UploadId>", '<').to_owned();
    let part =
        s3.ask(&key, &format!("PUT /box/parts?partNumber=1&uploadId={upload}"), &["--data-binary", "text"]);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        between(&part, "etag: ", '\r')
    );
    let flags = ["--header", "content-type: text/xml", "--data-binary", &parts];
    assert_answer(&s3.ask(&key, &format!("POST /box/parts?uploadId={upload}"), &flags), 200, "-1");
    let file = fs.open("/box/parts").await.unwrap();
    for text in ["one", "two"] {
        file.append(text).await.unwrap();
    }
    file.report_length().await.unwrap();
    fs.rename("/box/parts", "/box/last").await.unwrap();

    let messages = receiver.messages_until("box/last", DELIVERY_TIMEOUT).await;
    let expected = "CompleteMultipartUpload box/parts, Put box/parts, Delete box/parts, Put box/last";
    assert_eq!(lines(&messages).join(", "), expected);
    assert_eq!([0, 1].map(|at| messages[at].object["size"].as_u64().unwrap()), [4, 10]);

    // No other sender begins while the duty of an idle one lasts, so it must not outlast that sender.
    let is_free = async || {
        let listed = json_of(&cluster, &["webhook", "list"]);
        ensure!(listed["buckets"][0]["has_sender"] == false, "{listed}");
        Ok(())
    };
    eventually("the duty runs out", Duration::from_secs(40), is_free).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_hears_of_versions_and_markers_with_their_ids() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let receiver = Receiver::start().await;
    let s3 = subscribe(&cluster, &receiver).await;
    let (fs, key) = (cluster.connect().await.unwrap(), Key::new(&cluster, &[]));
    fs.set_versioning("/box", Versioning::On).await.unwrap();
    let id_of = |request: &str| between(&s3.ask(&key, request, &[]), "x-amz-version-id: ", '\r').to_owned();
    let [first, second, marker, lone] =
        ["PUT /box/a", "PUT /box/a", "DELETE /box/a", "DELETE /box/none"].map(id_of);
    for id in [&first, &marker, &second] {
        assert_answer(&s3.ask(&key, &format!("DELETE /box/a?versionId={id}"), &[]), 204, "");
    }
    let last = fs.write("/box/last", "").await.unwrap().version_id;

    let messages = receiver.messages_until("box/last", DELIVERY_TIMEOUT).await;
    let ids = messages.iter().map(|message| message.object["versionId"].as_str().unwrap_or("none"));
    let told: Vec<String> =
        lines(&messages).iter().zip(ids).map(|(line, id)| format!("{line} {id}")).collect();
    let expected = [
        format!("Put box/a {first}"),
        format!("Put box/a {second}"),
        format!("DeleteMarkerCreated box/a {marker}"),
        format!("DeleteMarkerCreated box/none {lone}"),
        format!("Delete box/a {first}"),
        format!("Delete box/a {marker}"),
        format!("Put box/a {second}"),
        format!("Delete box/a {second}"),
        format!("Put box/last {last}"),
    ];
    assert_eq!(told, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_bucket_leaves_its_webhook_behind_until_it_returns() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let receiver = Receiver::start().await;
    let _s3 = subscribe(&cluster, &receiver).await;
    operate(&cluster, &["mv", "/box", "/private"]);
    operate(&cluster, &["touch", "/private/a"]);
    until_printed(&cluster, "webhook list", &["/private  1 waiting", "the bucket is not in /box"]).await;
    assert_eq!(receiver.count(), 0);
    operate(&cluster, &["mv", "/private", "/box"]);
    receiver.messages_until("box/a", DELIVERY_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_whose_receiver_fails_is_found() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let receiver = Receiver::start().await;
    let _s3 = subscribe(&cluster, &receiver).await;
    receiver.set_dead(true);
    operate(&cluster, &["touch", "/box/a"]);
    until_printed(&cluster, "webhook list", &["1 waiting", "last error: can't post to 127.0.0.1"]).await;
    see(&cluster, "webhook", &["GfsFinding"]).await;
    let other = Receiver::start().await;
    operate(&cluster, &["webhook", "add", "app", &other.url, "--for", "/box", "--replace"]);
    other.messages_until("box/a", DELIVERY_TIMEOUT).await;
    see_no_more(&cluster, "webhook").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn sender_makes_up_for_events_that_had_no_room() {
    assert!(gfs_has_faults().unwrap(), "this takes 384 MiB of events without the feature `faults`");
    let mut cluster = Cluster::prepare(Shape::default()).unwrap();
    cluster.set_variables(&[("GFS_TUNED", "event_bytes_max=2000")]);
    cluster.expect_error("dropped unsent events");
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let (fs, receiver) = (cluster.connect().await.unwrap(), Receiver::start().await);
    let _s3 = subscribe(&cluster, &receiver).await;
    receiver.set_dead(true);
    for number in 0..60 {
        fs.write(format!("/box/{number}"), "").await.unwrap();
    }
    until_check_fails(&cluster, "webhook", |check| check["color"] == "red").await;
    receiver.set_dead(false);
    until_printed(&cluster, "webhook list", &["all sent", "the changed objects were sent"]).await;
    let keys: BTreeSet<String> =
        lines(&receiver.messages_until("box/59", DELIVERY_TIMEOUT).await).into_iter().collect();
    assert_eq!(keys.len(), 60, "{keys:?}");
}

/// Makes and removes files, 200 changes a second if the cluster is that fast. Returns the messages that they must cause.
async fn change_for(fs: Gfs, seconds: usize) -> Vec<String> {
    let (mut expected, mut pace) = (Vec::new(), tokio::time::interval(Duration::from_millis(100)));
    for round in 0..10 * seconds {
        pace.tick().await;
        let keys: Vec<String> = (0..10).map(|number| format!("box/{round}-{number}")).collect();
        let make_and_remove = async |key: &String| {
            fs.write(format!("/{key}"), "").only_new().await.unwrap();
            fs.remove(format!("/{key}")).forever().await.unwrap();
        };
        futures::future::join_all(keys.iter().map(make_and_remove)).await;
        expected.extend(keys.iter().flat_map(|key| [format!("Put {key}"), format!("Delete {key}")]));
    }
    expected
}

async fn no_event_is_missed(dead_seconds: usize) {
    let mut cluster =
        Cluster::start(Shape { masters: 3, chunkservers: 1, closed: false, ..Shape::default() })
            .await
            .unwrap();
    let (fs, receiver) =
        (cluster.connect().patience(DELIVERY_TIMEOUT).await.unwrap(), Receiver::start().await);
    let first_sender = subscribe(&cluster, &receiver).await;
    fs.write("/box/first", "").await.unwrap();
    receiver.messages_until("box/first", DELIVERY_TIMEOUT).await;
    receiver.set_dead(true);
    let began = std::time::Instant::now();
    let changing = tokio::spawn(change_for(fs.clone(), dead_seconds));
    until_printed(&cluster, "webhook list", &["last error"]).await;
    let leader = cluster.leader().await.unwrap();
    cluster.kill(&leader).unwrap();
    let second_sender = Gateway::start(&cluster).await;
    drop(first_sender);
    cluster.restart(&leader).unwrap();
    let mut expected = changing.await.unwrap();
    let changed_in = began.elapsed();
    fs.write("/box/last", "").await.unwrap();

    // The next ones die while the waiting events are sent, unless that is over at once.
    receiver.set_dead(false);
    let is_sending = async || {
        ensure!(receiver.count() > 100, "{}", json_of(&cluster, &["webhook", "list"]));
        Ok(())
    };
    eventually("the second gateway sends", DELIVERY_TIMEOUT, is_sending).await.unwrap();
    drop(second_sender);
    cluster.kill(&cluster.leader().await.unwrap()).unwrap();
    let _third_sender = Gateway::start(&cluster).await;
    let messages = receiver
        .messages_until("box/last", DELIVERY_TIMEOUT + Duration::from_secs(dead_seconds as u64))
        .await;

    let (mut seen, mut last) = (BTreeSet::new(), "");
    for (line, message) in lines(&messages).into_iter().zip(&messages) {
        let sequencer = message.object["sequencer"].as_str().unwrap();
        if seen.insert(line) {
            assert!(sequencer >= last, "{message:?} comes after {last}");
            last = sequencer;
        }
    }
    expected.extend(["Put box/first", "Put box/last"].map(str::to_owned));
    let differences: Vec<_> =
        seen.symmetric_difference(&expected.into_iter().collect()).take(9).cloned().collect();
    assert_eq!(differences, [""; 0]);
    let (repeats, sent_in) = (messages.len() - seen.len(), began.elapsed().saturating_sub(changed_in));
    eprintln!("{} events in {changed_in:.0?}, sent {sent_in:.0?} later with {repeats} repeats", seen.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_receiver_misses_no_event_when_leader_and_sender_die() {
    no_event_is_missed(6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes twelve minutes; make acceptance runs it"]
async fn receiver_that_is_dead_for_ten_minutes_misses_no_event() {
    no_event_is_missed(600).await;
}
