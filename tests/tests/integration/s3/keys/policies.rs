//! What the policies of buckets and keys allow and refuse, in real gateways.

use std::process::{Command, Stdio};

use anyhow::ensure;
use gfs_client::fs::Changes;
use gfs_tests::{Cluster, Hosts, Loopback, Shape, TIMEOUT, eventually};
use serde_json::{Value, json};

use super::{DENIED, Gateway, Key};
use crate::complaint;
use crate::security::authentication::{closed, json_of, operate};

pub(crate) fn statement(effect: &str, principal: &str, action: &str, resources: &[&str]) -> Value {
    let resources: Vec<String> = resources.iter().map(|name| format!("arn:aws:s3:::{name}")).collect();
    json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": action, "Resource": resources})
}

pub(super) fn on_condition(mut statement: Value, condition: Value) -> Value {
    statement["Condition"] = condition;
    statement
}

#[track_caller]
pub(crate) fn assert_status(answer: &str, status: u16) {
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
}

pub(crate) fn upload_id(answer: &str) -> &str {
    answer.split_once("<UploadId>").and_then(|(_, rest)| rest.split_once('<')).expect(answer).0
}

impl Gateway {
    pub(crate) async fn start_by(mut command: Command) -> Self {
        let address = Loopback.address("gateway").unwrap();
        let gateway = Self {
            process: command.args(["--s3", &address]).stdout(Stdio::null()).spawn().unwrap(),
            address,
        };
        let listens = async || Ok(std::net::TcpStream::connect(&gateway.address)?);
        eventually("the gateway listens", TIMEOUT, listens).await.unwrap();
        gateway
    }

    fn send_policy(&self, key: &Key, bucket: &str, statements: &[Value]) -> String {
        let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        self.ask(key, &format!("PUT /{bucket}?policy="), &["--data-binary", &policy])
    }

    #[track_caller]
    pub(crate) fn put_policy(&self, key: &Key, bucket: &str, statements: &[Value]) {
        assert_status(&self.send_policy(key, bucket, statements), 204);
    }

    fn copy(&self, key: &Key, source: &str, target: &str) -> String {
        self.ask(key, &format!("PUT {target}"), &["--header", &format!("x-amz-copy-source: {source}")])
    }
}

pub(crate) async fn start(shape: Shape, files: &[&str]) -> Cluster {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..shape }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for file in files {
        fs.write(*file, "").parents().await.unwrap();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn public_bucket_hides_planted_links_and_private_files() {
    let cluster = start(closed(), &["/site/a/open", "/site/own", "/site/home/open", "/private/kept"]).await;
    let s3 = Gateway::start(&cluster).await;
    operate(&cluster, &["chmod", "640", "/site/own"]);
    operate(&cluster, &["chmod", "750", "/site/home"]);
    operate(&cluster, &["ln", "-s", "/private", "/site/out"]);
    operate(&cluster, &["ln", "-s", "/private/kept", "/site/link"]);
    let [manager, writer] = ["--manage", "--write"].map(|flag| Key::new(&cluster, &[flag, "/site"]));
    let read = [statement("Allow", "*", "s3:GetObject", &["site/*"])];
    assert!(s3.send_policy(&writer, "site", &read).contains("--manage"));
    assert_status(&s3.ask_unsigned("GET /site/a/open", &[]), 403);

    s3.put_policy(&manager, "site", &read);
    s3.refuses(&writer, "GET /site?policy=", DENIED);
    assert_status(&s3.ask_unsigned("GET /site/a/open", &[]), 200);
    assert_status(&s3.ask_unsigned("GET /site/a/open?response-content-type=text/html", &[]), 400);
    // The current version is the same data. Each other id is refused.
    assert_status(&s3.ask_unsigned("GET /site/a/open?versionId=null", &[]), 200);
    for request in
        ["GET /site", "PUT /site/new", "GET /site/a/open?versionId=e999", "GET /private/kept", "GET /"]
    {
        assert_status(&s3.ask_unsigned(request, &[]), 403);
    }

    s3.put_policy(&manager, "site", &[statement("Allow", "*", "s3:*", &["site", "site/*"])]);
    assert_status(&s3.ask_unsigned("GET /site/link", &[]), 404);
    for key in ["own", "home/open", "out/kept"] {
        for request in ["GET", "PUT", "DELETE"].map(|method| format!("{method} /site/{key}")) {
            assert_status(&s3.ask_unsigned(&request, &[]), 403);
        }
        assert_status(
            &s3.ask_unsigned("PUT /site/copy", &["--header", &format!("x-amz-copy-source: site/{key}")]),
            403,
        );
    }
    let owners = s3.allows(&writer, "POST /site/large?uploads=");
    for (prefix, count) in [("", 1), ("home/", 0), ("out/", 0), ("a//", 0), (".gfs-uploads/", 0)] {
        let list = s3.ask_unsigned(&format!("GET /site?prefix={prefix}"), &[]);
        assert!(list.contains("</ListBucketResult>") && list.matches("<Key>").count() == count, "{list}");
    }
    for request in ["DELETE /site?policy", "GET /site?policy", "DELETE /site", "PUT /site/a/open?legal-hold"]
    {
        assert!(!s3.ask_unsigned(request, &[]).starts_with("HTTP/1.1 20"), "{request}");
    }
    assert_status(&s3.ask_unsigned("PUT /site/new", &["--header", "x-amz-object-lock-legal-hold: ON"]), 403);
    let form = "--part\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nb/form\r\n\
                --part\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n\r\n--part--\r\n";
    let flags = ["--header", "content-type: multipart/form-data; boundary=part", "--data-binary", form];
    assert_status(&s3.ask_unsigned("POST /site", &flags), 204);
    assert_status(&s3.ask_unsigned("DELETE /site/b/form", &[]), 204);

    let own = s3.ask_unsigned("POST /site/large?uploads", &[]);
    assert!(!s3.ask_unsigned("GET /site?uploads", &[]).contains("<Upload>"));
    for (upload, status) in [(&owners, 404), (&own, 204)] {
        assert_status(
            &s3.ask_unsigned(&format!("DELETE /site/large?uploadId={}", upload_id(upload)), &[]),
            status,
        );
    }
    assert!(s3.allows(&manager, "GET /site?policyStatus=").contains("<IsPublic>true"));
    s3.allows(&manager, "DELETE /site?policy=");
    assert_status(&s3.ask_unsigned("GET /site/a/open", &[]), 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_holds_on_every_way_to_an_object() {
    let cluster = start(Shape::default(), &["/work/secret/plan", "/work/open", "/other/kept"]).await;
    let s3 = Gateway::start_with(&cluster, &["--domain", "s3.test"]).await;
    let second = Gateway::start(&cluster).await;
    for (target, link) in
        [("secret", "/work/inside"), ("/work/secret", "/other/way"), ("/work/secret/plan", "/other/file")]
    {
        operate(&cluster, &["ln", "-s", target, link]);
    }
    operate(&cluster, &["ln", "-s", "/other/kept", "/other/harmless"]);
    let key = Key::new(&cluster, &[]);
    second.allows(&key, "GET /other/way/plan");
    let upload = s3.allows(&key, "POST /work/secret/large?uploads=");
    let no_list = statement("Deny", "*", "s3:ListBucket", &["work"]);
    let no_list = on_condition(no_list, json!({"StringLike": {"s3:prefix": "secret/*"}}));
    s3.put_policy(&key, "work", &[statement("Deny", "*", "s3:*Object", &["work/secret/*"]), no_list]);

    let part = format!("PUT /work/secret/large?partNumber=1&uploadId={}", upload_id(&upload));
    for request in [
        "GET /work/secret/plan",
        "GET /work/secret/plan?versionId=null",
        "DELETE /work/secret/plan?versionId=null",
        "PUT /work/secret/",
        "POST /work/secret/new?uploads=",
        &part,
        "GET /work?prefix=secret%2F",
        "GET /work?prefix=secret%2Fp&versions=",
        "GET /work/inside/plan",
        "GET /other/way/plan",
        "PUT /other/way/plan",
        "GET /other?prefix=way%2F",
        "GET /other/file",
    ] {
        s3.refuses(&key, request, DENIED);
    }
    assert_status(&s3.ask(&key, "GET /secret/plan", &["--header", "host: work.s3.test"]), 403);
    for source in ["work/secret/plan", "/work/%73ecret%2Fplan?versionId=null", "other/file"] {
        assert_status(&s3.copy(&key, source, "/other/copy"), 403);
    }
    // A leading slash is dropped before the decision, so the Deny also hides whether the object exists.
    for source in ["work//secret/plan", "work//secret/missing"] {
        assert_status(&s3.copy(&key, source, "/other/copy"), 403);
    }
    assert_status(&s3.copy(&key, "work/secret//plan", "/other/copy"), 404);
    assert_status(&s3.copy(&key, "work/open", "/work/secret/copy"), 403);
    assert!(s3.delete_in_batch(&key, "secret/plan").contains(DENIED));
    for query in [
        "work",
        "work?prefix=sec",
        "work?delimiter=%2F",
        "work?prefix=%2F",
        "work?versions=",
        "work?uploads=",
        "other",
    ] {
        let list = s3.allows(&key, &format!("GET /{query}"));
        assert!(!["secret", "plan", ">file<"].iter().any(|name| list.contains(name)), "{list}");
    }
    assert!(s3.allows(&key, "GET /work").contains(">open<"));
    assert!(s3.copy(&key, "other/harmless", "/work/a/copy").contains("</ETag>"));
    assert!(s3.delete_in_batch(&key, "a/copy").contains("<Deleted>"));

    // The policy goes with its directory, and binds other gateways after five seconds.
    operate(&cluster, &["mv", "/work", "/moved"]);
    operate(&cluster, &["ln", "-s", "/moved/secret", "/other/new-way"]);
    let is_bound = async || {
        let answer = second.ask(&key, "GET /other/new-way/plan", &[]);
        ensure!(answer.contains(DENIED), "{answer}");
        Ok(())
    };
    eventually("the second gateway has noticed", TIMEOUT / 4, is_bound).await.unwrap();
    second.refuses(&key, "GET /moved/secret/plan", DENIED);
    assert!(second.allows(&key, "GET /moved?policy=").contains("arn:aws:s3:::moved/secret/*"));
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_lends_the_owners_rights_until_a_chown() {
    let cluster = start(closed(), &["/team/of-root", "/team/of-ann"]).await;
    let s3 = Gateway::start(&cluster).await;
    let fs = cluster.connect().await.unwrap();
    for (name, uid) in [("ann", "1501"), ("bob", "1502")] {
        operate(&cluster, &["user", "add", name, "--uid", uid]);
    }
    fs.change("/team", Changes::new().owner(1501).mode(0o700)).await.unwrap();
    fs.change("/team/of-ann", Changes::new().owner(1501).mode(0o600)).await.unwrap();
    fs.change("/team/of-root", Changes::new().mode(0o600)).await.unwrap();
    let [ann, bob] = ["ann", "bob"].map(|user| Key::new(&cluster, &["--user", user]));
    let to = |principal| [statement("Allow", principal, "s3:*", &["team", "team/*"])];
    assert_status(&s3.send_policy(&bob, "team", &to("bob")), 403);
    assert!(s3.send_policy(&ann, "team", &to("bo")).contains("MalformedPolicy"));
    assert!(s3.send_policy(&ann, "team", &to("*")).contains("gfs chmod 755 /team"));
    s3.refuses(&bob, "GET /team/of-ann", DENIED);

    s3.put_policy(&ann, "team", &to("arn:aws:iam:::user/bob"));
    s3.allows(&bob, "GET /team/of-ann");
    s3.refuses(&bob, "GET /team/of-root", DENIED);
    s3.allows(&bob, "PUT /team/in/new");
    assert!(s3.copy(&bob, "team/of-ann", "/team/in/copy").contains("</ETag>"));
    for path in ["/team/in", "/team/in/new", "/team/in/copy"] {
        assert_eq!(fs.attributes(path).await.unwrap().owner, Some(1501), "{path}");
    }
    let list = s3.allows(&bob, "GET /team");
    assert!(list.contains(">in/new<") && !list.contains("of-root"), "{list}");
    s3.refuses(&bob, "DELETE /team?policy=", DENIED);

    operate(&cluster, &["chown", "root", "/team"]);
    s3.refuses(&bob, "GET /team/of-ann", DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_has_its_policy_in_place_of_grants() {
    let cluster = start(Shape::default(), &["/work/in/kept", "/work/unseen", "/private/kept"]).await;
    let s3 = Gateway::start_with(&cluster, &["--proxies", "127.0.0.0/8"]).await;
    let list = statement("Allow", "", "s3:ListBucket", &["work"]);
    let outside = statement("Deny", "", "s3:PutObject", &["*"]);
    let mut statements = [
        statement("Allow", "", "s3:*Object", &["work/in/*"]),
        on_condition(list, json!({"StringLike": {"s3:prefix": "in/*"}})),
        on_condition(outside, json!({"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}})),
    ];
    let file = cluster.directory().join("policy.json");
    let save = |statements: &[Value]| {
        std::fs::write(&file, format!("\u{feff}{}\r\n", json!({"Statement": statements}))).unwrap();
        ["--policy", file.to_str().unwrap()]
    };
    let refused = cluster.run_gfs(&[&["key", "create"][..], &save(&statements)].concat()).unwrap();
    assert!(complaint(&refused).contains("must not have a Principal"), "{refused:?}");
    for statement in &mut statements {
        statement.as_object_mut().unwrap().remove("Principal");
    }
    let key = Key::new(&cluster, &save(&statements));
    assert_eq!(json_of(&cluster, &["key", "list"])["policy"]["Statement"], json!(statements));

    let buckets = s3.allows(&key, "GET /");
    assert!(buckets.contains(">work<") && !buckets.contains("private"), "{buckets}");
    assert!(s3.allows(&key, "GET /work?prefix=in%2F").contains(">in/kept<"));
    s3.allows(&key, "GET /work/in/kept");
    for request in
        ["GET /work", "GET /work/unseen", "GET /private/kept", "DELETE /work?policy=", "PUT /work/in/new"]
    {
        s3.refuses(&key, request, DENIED);
    }
    for (clients, status) in [("192.0.2.7", 200), ("192.0.2.7, 198.51.100.1", 403)] {
        assert_status(
            &s3.ask(&key, "PUT /work/in/new", &["--header", &format!("x-forwarded-for: {clients}")]),
            status,
        );
    }
    assert!(s3.delete_in_batch(&key, "unseen").contains(DENIED));
    assert!(s3.delete_in_batch(&key, "in/new").contains("<Deleted>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_of_a_volume_holds_and_is_audited() {
    let mut cluster = start(Shape::default(), &["/other/kept"]).await;
    cluster.add_volume("/photos", 1).await.unwrap();
    let first = Gateway::start(&cluster).await;
    let key = Key::new(&cluster, &[]);
    first.allows(&key, "PUT /photos/secret/plan");
    operate(&cluster, &["ln", "-s", "/photos/secret", "/other/way"]);
    let mut deny = statement("Deny", "*", "s3:GetObject", &["photos/secret/*"]);
    deny["Sid"] = "Secrets".into();
    first.put_policy(&key, "photos", &[statement("Allow", "*", "s3:*", &["photos", "photos/*"]), deny]);

    let log = cluster.directory().join("gateway.log");
    let mut command = cluster.gfs(&["gateway", "--log", "json"]).unwrap();
    command.stderr(std::fs::File::create(&log).unwrap());
    let s3 = Gateway::start_by(command).await;
    let stored = s3.ask_unsigned("PUT /photos/a/new%0A", &[]);
    assert_status(&stored, 200);
    assert_status(&s3.ask_unsigned("GET /photos/a/new%0A", &[]), 200);
    assert!(s3.ask_unsigned("GET /photos", &[]).contains(">a/new"));
    s3.refuses(&key, "GET /photos/secret/plan", DENIED);
    s3.refuses(&key, "GET /other/way/plan", DENIED);
    s3.allows(&key, "GET /other/kept");
    s3.stop();

    let log = std::fs::read_to_string(log).unwrap();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("\"audit\"")).collect();
    let id = stored.lines().find_map(|line| line.strip_prefix("x-amz-request-id: ")).unwrap();
    let has_all = |line: &str, parts: &[&str]| parts.iter().all(|part| line.contains(part));
    assert!(lines.len() == 2 && has_all(lines[0], &["lent", "a/new\\n", "127.", id]), "{log}");
    assert!(has_all(lines[1], &["denied", "Secrets", &key.id]), "{log}");
}
