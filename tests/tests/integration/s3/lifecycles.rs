//! The lifecycles of buckets, and the settings that hold them. Days last seconds here, and most rules have a date that is past.

use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use gfs_client::fs::{Changes, Gfs, ObjectLock, Retention, RetentionMode, Versioning};
use gfs_tests::{Cluster, Shape, eventually};
use serde_json::Value;

use crate::complaint;
use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{Person, closed, json_of, operate};

/// Some runs are slowed down to half a minute.
const RUN_TIMEOUT: Duration = Duration::from_secs(90);
const AT_ONCE: &str = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";

struct Scene {
    cluster: Cluster,
    fs: Gfs,
    s3: Gateway,
    key: Key,
}

async fn start_gateway(cluster: &Cluster, day_seconds: u32, rate: u32) -> Gateway {
    let prepare = |command: &mut Command| {
        command.env("GFS_TEST_DAY_SECONDS", day_seconds.to_string()).arg(format!("--expiry-rate={rate}"));
    };
    Gateway::start_prepared(cluster, prepare).await
}

impl Scene {
    /// A cluster with the bucket `logs`, and a gateway that removes `rate` objects a second.
    async fn start(shape: Shape, day_seconds: u32, rate: u32) -> Self {
        let cluster = Cluster::start(Shape { chunkservers: 2, ..shape }).await.unwrap();
        let s3 = start_gateway(&cluster, day_seconds, rate).await;
        let (fs, key) = (cluster.connect().await.unwrap(), Key::new(&cluster, &[]));
        fs.create_dir("/logs").await.unwrap();
        Self { cluster, fs, s3, key }
    }

    #[track_caller]
    fn answers(&self, request: &str, flags: &[&str], status: u16) -> String {
        let answer = self.s3.ask(&self.key, request, flags);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {answer}");
        answer
    }

    #[track_caller]
    fn set_rules(&self, rules: &[&str]) {
        self.answers("PUT /logs?lifecycle=", &["--data-binary", &lifecycle(rules)], 200);
    }

    async fn write_many(&self, count: usize) {
        for index in 0..count {
            self.fs.write(format!("/logs/{index:03}"), "").await.unwrap();
        }
    }

    /// The paths in the bucket, without the directory for uploads.
    async fn paths(&self) -> Vec<String> {
        let paths =
            self.fs.find("/logs").await.unwrap().into_iter().skip(1).map(|found| found.path[1..].to_owned());
        paths.filter(|path| !path.contains(".gfs-uploads")).collect()
    }

    /// Waits until `gfs set` shows this run of the bucket, `last_run` or `current_run`, in a wanted state.
    async fn until_run(&self, which: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let shown = async || {
            let run = json_of(&self.cluster, &["set", "/logs"])["bucket"][which].clone();
            ensure!(run.is_object() && is_wanted(&run), "{run}");
            Ok(run)
        };
        eventually("the run is shown", RUN_TIMEOUT, shown).await.unwrap()
    }

    /// Waits for the end of a run that begins so many seconds from now, or later.
    async fn until_run_in(&self, seconds: u64) -> Value {
        let since = (SystemTime::now() + Duration::from_secs(seconds)).duration_since(UNIX_EPOCH).unwrap();
        self.until_run("last_run", |run| u128::from(run["began_ms"].as_u64().unwrap()) >= since.as_millis())
            .await
    }

    async fn until_gone(&self, path: &str) {
        let is_gone = async || {
            ensure!(!self.fs.exists(path).await?);
            Ok(())
        };
        eventually(&format!("{path} expires"), RUN_TIMEOUT, is_gone).await.unwrap();
    }
}

/// Rules are enabled unless they have a status.
fn lifecycle(rules: &[&str]) -> String {
    let status = |rule: &str| if rule.contains("<Status>") { "" } else { "<Status>Enabled</Status>" };
    let rules: String = rules.iter().map(|rule| format!("<Rule>{}{rule}</Rule>", status(rule))).collect();
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_remove_what_they_select_and_nothing_else() {
    let scene = Scene::start(Shape::default(), 3, 100).await;
    let Scene { cluster, fs, .. } = &scene;
    for key in ["old/a/b/c", "older", "old-folder/", "old-folder/a", "ol", "disabled", "tagged/not"] {
        scene.answers(&format!("PUT /logs/{key}"), &[], 200);
    }
    let long: String = (0..5).map(|index| format!("&{index}={}", "x".repeat(250))).collect();
    for (key, tags) in [("short", "k=v"), ("long", &format!("k=v{long}")), ("other", "k=w")] {
        scene.answers(
            &format!("PUT /logs/tagged/{key}"),
            &["--header", &format!("x-amz-tagging: {tags}")],
            200,
        );
    }
    operate(cluster, &["mkdir", "/outside", "/logs/old-by-hand"]);
    for path in ["/outside/kept", "/logs/old-by-hand/a", "/logs/old-by-hand/.gfs-put-0123456789abcdef"] {
        fs.write(path, "").await.unwrap();
    }
    operate(cluster, &["ln", "-s", "/outside", "/logs/old-link"]);
    fs.write("/logs/put-with-times", "").changes(Changes::new().modified(UNIX_EPOCH)).await.unwrap();

    scene.set_rules(&[
        &format!("<Filter><Prefix>old</Prefix></Filter>{AT_ONCE}"),
        &format!("<Prefix>old-link/</Prefix>{AT_ONCE}"),
        &format!("<Status>Disabled</Status><Filter/>{AT_ONCE}"),
        &format!("<Filter><And><Prefix>tagged/</Prefix><Tag><Key>k</Key><Value>v</Value></Tag></And></Filter>{AT_ONCE}"),
        "<ID>in years</ID><Filter/><Expiration><Days>1000</Days></Expiration>",
    ]);
    assert_eq!(scene.until_run_in(0).await["failed"], 0);
    let kept = "disabled ol old-by-hand old-by-hand/.gfs-put-0123456789abcdef old-link put-with-times tagged tagged/not tagged/other";
    assert_eq!(scene.paths().await.join(" "), kept);
    assert!(
        fs.exists("/outside/kept").await.unwrap()
            && fs.trash("/logs/older").newest().await.unwrap().is_some()
    );
    for request in ["GET /logs/put-with-times", "PUT /logs/new"] {
        assert!(scene.answers(request, &[], 200).contains(r#"GMT", rule-id="in%20years""#), "{request}");
    }

    let transition =
        lifecycle(&["<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>"]);
    assert!(
        scene
            .answers("PUT /logs?lifecycle=", &["--data-binary", &transition], 501)
            .contains("Rule/Transition")
    );
    operate(cluster, &["set", "/logs", "expire=1d", "trash=0s"]);
    scene.until_gone("/logs/disabled").await;
    let shown = operate(cluster, &["set", "/logs"]);
    for part in ["gfs-expire: all keys: objects expire after 1 day", "in years", "last run", "no trash"] {
        assert!(shown.contains(part), "{shown}");
    }
    operate(cluster, &["set", "/logs", "expire=off"]);
    assert_eq!(scene.answers("GET /logs?lifecycle=", &[], 200).matches("<Rule>").count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_that_races_the_expiry_loses_nothing() {
    let scene = Scene::start(Shape::default(), 5, 1).await;
    let fs = &scene.fs;
    scene.write_many(14).await;
    scene.set_rules(&[&format!("<Filter><ObjectSizeLessThan>1</ObjectSizeLessThan></Filter>{AT_ONCE}")]);
    // By now the run has listed all files as empty.
    scene.until_gone("/logs/000").await;
    scene.answers("PUT /logs/013", &["--data-binary", "replaced"], 200);
    fs.open("/logs/012").await.unwrap().write_at(0, "in place").await.unwrap();
    fs.rename("/logs/011", "/moved").await.unwrap();
    scene.until_run("last_run", |_| true).await;
    assert_eq!(scene.paths().await, ["012", "013"]);
    assert!(fs.exists("/moved").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_rule_stops_the_run_of_the_old_one() {
    let scene = Scene::start(Shape::default(), 5, 1).await;
    scene.write_many(40).await;
    scene.set_rules(&[AT_ONCE]);
    scene.until_gone("/logs/000").await;
    scene.set_rules(&["<Expiration><Days>1000</Days></Expiration>"]);
    let left = scene.paths().await.len();
    scene.until_run_in(0).await;
    assert!(left > 1 && scene.paths().await.len() + 1 >= left, "one removal may have been under way");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_gateway_goes_on_with_the_run_of_a_killed_one() {
    let mut scene = Scene::start(Shape::default(), 5, 2).await;
    scene.write_many(50).await;
    scene.set_rules(&[AT_ONCE]);
    let before = scene.until_run("current_run", |run| run["objects"] != 0).await;
    // This kills the first gateway.
    scene.s3 = start_gateway(&scene.cluster, 5, 2).await;
    let done = 50 - scene.paths().await.len() as u64;
    let after = scene.until_run("current_run", |run| run["objects"].as_u64().unwrap() > done).await;
    assert_eq!(after["began_ms"], before["began_ms"]);
    scene.until_gone("/logs/049").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_of_a_user_remove_only_what_the_user_may() {
    let mut scene = Scene::start(closed(), 3, 100).await;
    let (cluster, fs) = (&scene.cluster, &scene.fs);
    let ann = Person::with_token(cluster, "ann", &["--uid", "1501"]);
    scene.key = Key::new(cluster, &["--user", "ann"]);
    scene.answers("PUT /logs?lifecycle=", &["--data-binary", &lifecycle(&[AT_ONCE])], 403);
    fs.change("/logs", Changes::new().owner(1501)).await.unwrap();
    fs.create_dir("/logs/closed").changes(Changes::new().mode(0o700)).await.unwrap();
    fs.create_dir("/logs/open").await.unwrap();
    for path in ["/logs/closed/a", "/logs/open/a", "/logs/z"] {
        fs.write(path, "").await.unwrap();
    }
    for key in ["tmp/a", "other"] {
        scene.answers(&format!("POST /logs/{key}?uploads="), &[], 200);
    }
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    scene.set_rules(&[AT_ONCE, &format!("<Prefix>tmp/</Prefix>{abort}")]);
    let run = scene.until_run_in(6).await;
    assert!(run["failed"] == 2 && run["error"].is_string(), "{run}");
    assert_eq!(scene.paths().await, ["closed", "closed/a", "open", "open/a"]);
    let uploads = scene.answers("GET /logs?uploads=", &[], 200);
    assert!(uploads.contains("<Key>other<") && !uploads.contains("tmp/a"), "{uploads}");

    assert!(ann.run(&["set", "/logs"]).status.success());
    assert!(complaint(&ann.run(&["set", "/logs", "expire=1d"])).contains("only administrators"));
    operate(cluster, &["user", "remove", "ann"]);
    scene
        .until_run("current_run", |run| run["error"].as_str().is_some_and(|error| error.contains("ann")))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_belong_to_the_directory_not_to_its_name() {
    let scene = Scene::start(Shape::default(), 1, 100).await;
    let Scene { cluster, fs, .. } = &scene;
    let has_rules =
        |bucket: &str| scene.s3.ask(&scene.key, &format!("GET /{bucket}?lifecycle="), &[]).contains("<Rule>");
    scene.set_rules(&[AT_ONCE]);
    operate(cluster, &["snapshot", "/logs", "/copy"]);
    operate(cluster, &["mv", "/logs", "/renamed"]);
    scene.answers("PUT /logs", &[], 200);
    assert_eq!(["logs", "copy", "renamed"].map(has_rules), [false, false, true]);

    // While it is no bucket, and in the trash, its rules rest.
    operate(cluster, &["mv", "/renamed", "/copy/inside"]);
    scene.set_rules(&[AT_ONCE]);
    scene.until_run_in(0).await;
    fs.write("/copy/inside/a", "").await.unwrap();
    scene.until_run_in(2).await;
    operate(cluster, &["rm", "-r", "/copy/inside"]);
    scene.until_run_in(2).await;
    operate(cluster, &["undelete", "/copy/inside"]);
    fs.rename("/copy/inside/a", "/copy/inside/b").await.unwrap();
    operate(cluster, &["mv", "/copy/inside", "/back"]);
    scene.until_gone("/back/b").await;

    let file = format!("/.gfs/buckets/{}", fs.attributes("/logs").await.unwrap().id.raw());
    fs.set_extended(&file, "trusted.gfs.bucket.future", "{}").await.unwrap();
    assert!(scene.answers("GET /logs?lifecycle=", &[], 503).contains(&format!("gfs rm {file}")));
    operate(cluster, &["rm", &file]);
    scene.answers("DELETE /back?lifecycle=", &[], 204);
    let is_tidy = async || {
        ensure!(fs.list("/.gfs/buckets").await?.is_empty() && fs.list("/.gfs/runs").await?.is_empty());
        Ok(())
    };
    eventually("nothing is left of the rules", RUN_TIMEOUT, is_tidy).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn older_versions_expire_unless_they_are_locked() {
    let scene = Scene::start(Shape::default(), 2, 100).await;
    let fs = &scene.fs;
    fs.set_object_lock("/logs", ObjectLock::new()).await.unwrap();
    let retained = Retention::new(RetentionMode::Governance, SystemTime::now() + Duration::from_secs(3600));
    fs.write("/logs/gone-retained", "").changes(Changes::new().retention(retained)).await.unwrap();
    fs.write("/logs/gone-held", "").changes(Changes::new().legal_hold(true)).await.unwrap();
    for length in 0..5 {
        for key in ["gone", "kept"] {
            fs.write(format!("/logs/{key}"), "x".repeat(length)).await.unwrap();
        }
    }
    let older = |limits: &str| {
        format!(
            "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>{limits}</NoncurrentVersionExpiration>"
        )
    };
    scene.set_rules(&[
        &format!("<Prefix>gone</Prefix>{AT_ONCE}{}", older("")),
        &format!("<Prefix>kept</Prefix>{}", older("<NewerNoncurrentVersions>2</NewerNoncurrentVersions>")),
        "<Filter/><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
    ]);
    scene.until_run_in(0).await;
    assert_eq!(scene.until_run_in(4).await["failed"], 0);
    // `None` is a delete marker.
    for (key, lengths) in [
        ("gone", &[][..]),
        ("gone-held", &[None, Some(0)]),
        ("gone-retained", &[None, Some(0)]),
        ("kept", &[Some(4), Some(3), Some(2)]),
    ] {
        let versions = fs.versions(&format!("/logs/{key}")).await.unwrap();
        let found: Vec<_> = versions.iter().map(|version| version.file.as_ref()?.length).collect();
        assert_eq!(found, lengths, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_expires_as_a_bucket_but_not_inside_of_one() {
    let mut scene = Scene::start(Shape::default(), 2, 100).await;
    scene.cluster.add_volume("/logs/inner", 1).await.unwrap();
    scene.cluster.add_volume("/photos", 1).await.unwrap();
    scene.fs.set_versioning("/photos", Versioning::On).await.unwrap();
    for path in ["/logs/inner/a", "/logs/z", "/photos/a"] {
        scene.fs.write(path, "").await.unwrap();
    }
    for bucket in ["/logs", "/photos"] {
        operate(&scene.cluster, &["set", bucket, "expire=1d"]);
    }
    for path in ["/logs/z", "/photos/a"] {
        scene.until_gone(path).await;
    }
    scene.until_run_in(4).await;
    assert_eq!(scene.paths().await, ["inner", "inner/a"]);
    assert_eq!(scene.fs.versions("/photos/a").await.unwrap().len(), 2, "one marker, however many runs");
}
