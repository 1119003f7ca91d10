//! What the access keys of the S3 gateway allow: their grants, their users, and their end. The objects are empty, so
//! that these tests are quick enough for `make mutants`.

mod changes;
mod expiry;
mod older_gateways;
pub(crate) mod policies;
mod readers;
mod sandbox;

use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use gfs_client::fs::Changes;
use gfs_tests::s3::{self, Authentication, Client, Request};
use gfs_tests::{Cluster, Hosts, Loopback, Shape, TIMEOUT, eventually};

use crate::security::authentication::{Person, closed, json_of, operate};
use crate::{complaint, json_lines};

const DENIED: &str = "<Code>AccessDenied</Code>";
const NO_KEY: &str = "<Code>InvalidAccessKeyId</Code>";
const BEHIND_LINK: &str = "<Code>KeyIsBehindLink</Code>";

pub(crate) struct Key {
    pub(crate) id: String,
    secret: String,
}

impl Key {
    /// Makes a key with these flags of `gfs key create`.
    pub(crate) fn new(cluster: &Cluster, flags: &[&str]) -> Self {
        let made = json_of(cluster, &[&["key", "create"], flags].concat());
        let [id, secret] = ["key", "secret"].map(|field| made[field].as_str().unwrap().to_owned());
        Self { id, secret }
    }
}

pub(crate) struct Gateway {
    process: Child,
    pub(crate) address: String,
}

impl Gateway {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        Self::start_with(cluster, &[]).await
    }

    pub(crate) async fn start_with(cluster: &Cluster, flags: &[&str]) -> Self {
        Self::start_prepared(cluster, |command| {
            command.args(flags);
        })
        .await
    }

    pub(crate) async fn start_prepared(cluster: &Cluster, prepare: impl FnOnce(&mut Command)) -> Self {
        let token = cluster.token_file().map(|_| cluster.directory().join("gateway.token"));
        // All gateways of a cluster are one user.
        if let Some(token) = token.as_ref().filter(|token| !token.exists()) {
            std::fs::write(token, operate(cluster, &["user", "add", "s3", "--gateway"])).unwrap();
        }
        let address = Loopback.address("gateway").unwrap();
        let mut command = cluster.gfs(&["gateway", "--s3", &address]).unwrap();
        command.envs(token.map(|token| ("GFS_TOKEN_FILE", token)));
        prepare(&mut command);
        let gateway = Self { process: command.stdout(Stdio::null()).spawn().unwrap(), address };
        let listens = async || Ok(std::net::TcpStream::connect(&gateway.address)?);
        eventually("the gateway listens", TIMEOUT, listens).await.unwrap();
        gateway
    }

    /// Ends the gateway as an operator does.
    pub(crate) fn stop(mut self) {
        let id = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
        self.process.wait().unwrap();
    }

    /// A client that signs with this key. The gateway accepts any region.
    pub(crate) fn client(&self, key: &Key) -> Client {
        let key = s3::Key { id: key.id.clone(), secret: key.secret.clone() };
        Client::new(&self.address, Authentication::Header(key)).in_region("gfs")
    }

    /// Signs a request for [`send`].
    pub(crate) fn ask(&self, key: &Key, request: &str, flags: &[&str]) -> String {
        send(&self.client(key), request, flags)
    }

    pub(crate) fn ask_unsigned(&self, request: &str, flags: &[&str]) -> String {
        send(&Client::new(&self.address, Authentication::Anonymous), request, flags)
    }

    #[track_caller]
    pub(crate) fn allows(&self, key: &Key, request: &str) -> String {
        let answer = self.ask(key, request, &[]);
        assert!(answer.starts_with("HTTP/1.1 20"), "{request}: {answer}");
        answer
    }

    #[track_caller]
    fn refuses(&self, key: &Key, request: &str, code: &str) {
        let answer = self.ask(key, request, &[]);
        assert!(answer.starts_with("HTTP/1.1 403") && answer.contains(code), "{request}: {answer}");
    }

    /// The answer to `DeleteObjects` with one object of the bucket `work`.
    fn delete_in_batch(&self, key: &Key, object: &str) -> String {
        let body = format!("<Delete><Object><Key>{object}</Key></Object></Delete>");
        self.ask(key, "POST /work?delete=", &["--header", "content-type: text/xml", "--data-binary", &body])
    }
}

/// The response, with its headers, to a request such as `GET /bucket/object`. The flags are in curl's notation:
/// `--header` with `name: value`, and `--data-binary` with a text or `@file`.
fn send(client: &Client, line: &str, flags: &[&str]) -> String {
    let (method, target) = line.split_once(' ').unwrap();
    let (mut request, mut body) = (Request::new(method, target), Vec::new());
    for flag in flags.chunks(2) {
        match *flag {
            ["--header", header] => {
                let (name, value) = header.split_once(':').unwrap();
                request = request.header(name, value);
            }
            ["--data-binary", file] if file.starts_with('@') => body = std::fs::read(&file[1..]).unwrap(),
            ["--data-binary", text] => body = text.into(),
            _ => panic!("unknown flag {flag:?}"),
        }
    }
    client.send_blocking(request.body(&body)).expect(line).to_string()
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_reaches_only_its_grants_and_deletes_nothing_behind_a_link() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    let fs = cluster.connect().await.unwrap();
    operate(&cluster, &["mkdir", "-p", "/work/in", "/work/out", "/private", "/empty"]);
    let files = ["/work/in/kept", "/work/unseen", "/private/kept"];
    for file in files {
        fs.write(file, "").await.unwrap();
    }
    operate(&cluster, &["ln", "-s", "/work/in", "/work/out/link"]);
    operate(&cluster, &["ln", "-s", "/work", "/work/out/up"]);

    let reader = Key::new(&cluster, &["--read", "/"]);
    s3.allows(&reader, "GET /private/kept");
    for request in ["PUT /new", "DELETE /empty", "PUT /private/kept", "DELETE /private/kept"] {
        s3.refuses(&reader, request, DENIED);
    }

    let worker = Key::new(&cluster, &["--read", "/work/in", "--write", "/work/out"]);
    let buckets = s3.allows(&worker, "GET /");
    assert!(buckets.contains(">work<") && !buckets.contains("private"), "{buckets}");
    let objects = s3.allows(&worker, "GET /work");
    assert!(objects.contains(">in/kept<") && !objects.contains("unseen"), "{objects}");
    assert!(objects.contains(">out/link/kept<") && !objects.contains("out/up"), "{objects}");
    for request in ["GET /private", "GET /work/unseen", "DELETE /work"] {
        s3.refuses(&worker, request, DENIED);
    }
    let copy = |source| {
        s3.ask(&worker, "PUT /work/out/copy", &["--header", &format!("x-amz-copy-source: {source}")])
    };
    assert!(copy("private/kept").contains(DENIED));
    assert!(copy("work/in/kept").contains("</ETag>"));
    let if_new = s3.ask(&worker, "PUT /work/out/copy", &["--header", "if-none-match: *"]);
    assert!(if_new.starts_with("HTTP/1.1 412"), "{if_new}");
    assert!(s3.delete_in_batch(&worker, "in/kept").contains(DENIED));
    assert!(s3.delete_in_batch(&worker, "out/copy").contains("<Deleted>"));
    s3.refuses(&worker, "DELETE /work/out/link/kept", BEHIND_LINK);
    assert!(s3.delete_in_batch(&worker, "out/link/kept").contains(BEHIND_LINK));

    for path in files.into_iter().chain(["/empty"]) {
        fs.attributes(path).await.unwrap();
    }
    assert!(fs.attributes("/new").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_end_when_the_key_user_or_group_is_removed() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..closed() }).await.unwrap();
    let s3 = Gateway::start(&cluster).await;
    let fs = cluster.connect().await.unwrap();
    operate(&cluster, &["user", "add", "ann", "--uid", "1501", "--groups", "2000"]);
    let bob = Person::with_token(&cluster, "bob", &["--uid", "1502"]);
    let [of_ann, of_bob] = ["ann", "bob"].map(|user| Key::new(&cluster, &["--user", user]));
    let [idle, plain] = [(); 2].map(|()| Key::new(&cluster, &[]));
    // An empty path would cover all paths.
    assert!(!cluster.run_gfs(&["key", "create", "--read", ""]).unwrap().status.success());
    let listed_by_bob = bob.run(&["key", "list"]);
    assert_eq!(
        listed_by_bob.status.code(),
        crate::security::authentication::DENIED,
        "{}",
        complaint(&listed_by_bob)
    );

    fs.create_dir("/work").await.unwrap();
    fs.write("/work/plan", "").changes(Changes::new().mode(0o640).group(2000)).await.unwrap();
    s3.allows(&idle, "GET /work/plan");
    s3.allows(&plain, "GET /work/plan");
    assert!(s3.allows(&of_ann, "GET /work").contains(">plan<"));
    assert!(!s3.allows(&of_bob, "GET /work").contains(">plan<"));
    s3.refuses(&of_bob, "GET /work/plan", DENIED);

    operate(&cluster, &["user", "add", "ann", "--replace", "--no-groups"]);
    operate(&cluster, &["key", "remove", &idle.id, &plain.id]);
    operate(&cluster, &["user", "remove", "bob"]);
    let left = json_lines(&cluster.run_gfs(&["key", "list", "--json"]).unwrap());
    assert_eq!(left.iter().map(|key| key["key"].as_str().unwrap()).collect::<Vec<_>>(), [&of_ann.id]);
    // A later user with the same name and id inherits nothing.
    operate(&cluster, &["user", "add", "bob", "--uid", "1502"]);

    let have_ended = async || {
        for key in [&plain, &of_bob] {
            let answer = s3.ask(key, "GET /work", &[]);
            ensure!(answer.contains(NO_KEY), "{answer}");
        }
        let objects = s3.ask(&of_ann, "GET /work", &[]);
        ensure!(objects.contains("</ListBucketResult>") && !objects.contains(">plan<"), "{objects}");
        Ok(())
    };
    eventually("the gateway has noticed", TIMEOUT / 2, have_ended).await.unwrap();
    s3.refuses(&of_ann, "GET /work/plan", DENIED);
    // This key was cached before the others, and not used since.
    s3.refuses(&idle, "GET /work/plan", NO_KEY);
}
