//! `gfs ui --login` over plain HTTP: downloads, share links, sessions, and the mistakes that come with a proxy.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, free_address, gfs_binary};

use super::visitor::{Answer, Visitor, begin_download, encode, get, request};
use crate::security::authentication::{Person, closed, operate};

/// A `gfs ui --login` that has no token.
struct Server {
    process: Child,
    address: String,
    log: PathBuf,
}

impl Server {
    fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Self {
        let (address, masters) = (free_address().unwrap(), cluster.masters().join(","));
        let arguments = [&["ui", "--login", "--listen", &address, "--masters", &masters][..], flags].concat();
        let log = cluster.directory().join(format!("{name}.log"));
        let mut command = Person::new(cluster, name).command(&gfs_binary().unwrap(), &arguments);
        let mut process = command.stdin(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        Self { process, address, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    fn log_in(&self, form: &str) -> Visitor {
        Visitor::log_in(&self.address, form).unwrap()
    }

    fn get(&self, path: &str, headers: &[(&str, &str)]) -> Answer {
        request(&self.address, &format!("GET {path}"), headers, b"")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// Also returns the login form of the user ann.
async fn start_cluster() -> (Cluster, Gfs, String) {
    let cluster = Cluster::start(Shape { chunkservers: 3, chunk_bytes: 4 << 20, ..closed() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let form = format!("token={}", encode(&operate(&cluster, &["user", "add", "ann", "--uid", "1001"])));
    (cluster, fs, form)
}

/// Makes a share link in the web UI, and returns its URL.
async fn share(visitor: &Visitor, fs: &Gfs, path: &str) -> String {
    let id = fs.attributes(path).await.unwrap().id.raw();
    let dialog = visitor.act(&format!("do=share&path={}&id={id}", encode(path)), "seconds=3600").unwrap();
    dialog.split(['<', '>']).find(|text| text.contains("/shared/")).unwrap().to_owned()
}

fn path_of(link: &str) -> &str {
    &link[link.find("/shared/").unwrap()..]
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_resume_only_with_the_same_content() {
    let (cluster, fs, form) = start_cluster().await;
    let server = Server::start(&cluster, "ui", &[]);
    let (ann, name) = (server.log_in(&form), "/a \"b\";\u{e9}.html");
    fs.write(name, "0123456789").await.unwrap();
    let link = share(&ann, &fs, name).await;
    assert!(link.ends_with("/a%20%22b%22%3B%C3%A9.html"), "{link}");
    let (own, cookie) =
        (format!("{}download?path={}", ann.directory, encode(name)), ("cookie", ann.cookie()));

    for path in [path_of(&link), &own] {
        let head = request(&server.address, &format!("HEAD {path}"), &[cookie], b"");
        assert_eq!((head.status, head.header("content-length"), &*head.body), (200, "10", ""), "{path}");
        assert_eq!(
            head.header("content-disposition"),
            "attachment; filename=\"a _b___.html\"; filename*=UTF-8''a%20%22b%22%3B%C3%A9.html"
        );
        let (etag, whole) = (head.header("etag"), (200, "", "0123456789"));
        let rest = (206, "bytes 5-9/10", "56789");
        let no_condition = ("accept", "*/*");
        for (range, condition, expected) in [
            ("bytes=5-", no_condition, rest),
            ("bytes=5-99", no_condition, rest),
            ("bytes=-5", no_condition, rest),
            ("bytes=2-2", no_condition, (206, "bytes 2-2/10", "2")),
            ("bytes=-99", no_condition, (206, "bytes 0-9/10", "0123456789")),
            ("bytes=5-2", no_condition, whole),
            ("bytes=0-1,5-", no_condition, whole),
            ("lines=5-", no_condition, whole),
            ("bytes=5-", ("if-range", etag), rest),
            ("bytes=5-", ("if-match", etag), rest),
            ("bytes=5-", ("if-range", "\"other\""), whole),
        ] {
            let answer = server.get(path, &[cookie, ("range", range), condition]);
            assert_eq!(
                (answer.status, answer.header("content-range"), &*answer.body),
                expected,
                "{path} {range} {condition:?}"
            );
            assert_eq!(answer.header("content-type"), "application/octet-stream");
            assert!(answer.header("content-security-policy").starts_with("sandbox;"), "{answer:?}");
        }
        for range in ["bytes=10-", "bytes=-0"] {
            let answer = server.get(path, &[cookie, ("range", range)]);
            assert_eq!((answer.status, answer.header("content-range")), (416, "bytes */10"), "{range}");
        }
        assert_eq!(server.get(path, &[cookie, ("if-match", "\"other\"")]).status, 412);
    }

    // The writer has not even told the masters.
    let (before, file) = (server.get(&own, &[cookie]), fs.open(name).await.unwrap());
    file.write_at(0, "new").await.unwrap();
    let resumed =
        |path| server.get(path, &[cookie, ("range", "bytes=5-"), ("if-range", before.header("etag"))]);
    assert_eq!((&*resumed(&own).body, resumed(path_of(&link)).status), ("new3456789", 404));
}

#[tokio::test(flavor = "multi_thread")]
async fn links_outlive_their_web_ui_and_have_its_url() {
    let (cluster, fs, form) = start_cluster().await;
    // Several pieces, each with its own content.
    let content: String = (0..1_200_000).map(|number| format!("{number:07}\n")).collect();
    fs.write("/report", content.clone()).await.unwrap();
    fs.write("/empty", "").await.unwrap();
    let first = Server::start(&cluster, "first", &["--url", "https://gfs.test"]);
    let ann = first.log_in(&form);
    let (link, empty) = (share(&ann, &fs, "/report").await, share(&ann, &fs, "/empty").await);
    assert!(link.starts_with("https://gfs.test/shared/"), "{link}");
    drop(first);

    let (second, path) = (Server::start(&cluster, "second", &[]), path_of(&link));
    assert!(second.get(path, &[]).body == content);
    assert!(second.get(path.trim_end_matches("/report"), &[("range", "bytes=3-")]).body == content[3..]);
    let nothing = second.get(path_of(&empty), &[]);
    assert_eq!((nothing.status, &*nothing.body), (200, ""));
    fs.revoke_share_link(&fs.share_links("/report").await.unwrap()[0].id).await.unwrap();
    for path in [path, "/shared/", "/shared/0/report"] {
        let answer = second.get(path, &[]);
        assert!(answer.status == 404 && !answer.body.contains("report"), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_downloads_give_way_to_others() {
    // Far more than the sockets hold.
    const BYTES: usize = 24 << 20;
    let (cluster, fs, form) = start_cluster().await;
    let server = Server::start(&cluster, "ui", &[]);
    let ann = server.log_in(&form);
    fs.write("/large", vec![b'a'; BYTES]).await.unwrap();
    let (link, other) = (share(&ann, &fs, "/large").await, share(&ann, &fs, "/large").await);
    let first_byte = |link: &str| server.get(path_of(link), &[("range", "bytes=0-0")]);

    let own: Vec<_> = (0..4).map(|_| ann.begin_download("/large")).collect();
    let _paused: Vec<_> = (0..16).map(|_| begin_download(&server.address, path_of(&link), &[])).collect();
    assert_eq!((&*first_byte(&other).body, ann.get("files").status), ("a", 200));
    let gets_turn = async || {
        let answer = first_byte(&link);
        assert!(
            answer.status == 206 || (answer.status, answer.header("retry-after")) == (503, "10"),
            "{answer:?}"
        );
        ensure!(answer.status == 206);
        Ok(())
    };
    eventually("a paused receiver gives way", TIMEOUT, gets_turn).await.unwrap();
    assert_eq!(ann.get("download?path=/large").body.len(), BYTES);
    assert!(own.into_iter().any(|socket| Answer::read(socket).body.len() < BYTES));
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_ends_all_logins_of_its_browser() {
    let (cluster, _, form) = start_cluster().await;
    let server = Server::start(&cluster, "ui", &[]);
    let [browser, other] = ["a", "b"].map(|digit| digit.repeat(32));
    let [first, second, elsewhere] =
        [&browser, &browser, &other].map(|name| server.log_in(&format!("{form}&browser={name}")));

    // Only a tab with the cookie learns the path of the session.
    let enter = |cookie: &str, destination: &str| {
        let path = format!("/resume/{browser}/enter?next=files");
        server
            .get(&path, &[("cookie", cookie), ("sec-fetch-dest", destination)])
            .header("location")
            .to_owned()
    };
    assert_eq!(enter(second.cookie(), "document"), format!("../..{}files", second.directory));
    assert_eq!(["empty", "iframe"].map(|destination| enter(second.cookie(), destination)), ["", ""]);
    assert_eq!(enter(elsewhere.cookie(), "document"), "../../?next=files&login=unknown");

    assert_eq!(second.post("logout", b"").status, 303);
    assert_eq!([first, second, elsewhere].map(|login| login.get("files").status), [303, 303, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_a_disabled_user_stay_ended() {
    let (cluster, fs, form) = start_cluster().await;
    let server = Server::start(&cluster, "ui", &[]);
    let (used, unused) = (server.log_in(&form), server.log_in(&form));
    fs.admin().disable_user("ann").await.unwrap();
    let has_ended = async || {
        ensure!(used.get("files").status == 303);
        Ok(())
    };
    eventually("the session ends", TIMEOUT, has_ended).await.unwrap();
    assert_eq!(Visitor::log_in(&server.address, &form).err(), Some(403));
    fs.admin().enable_user("ann").await.unwrap();
    let later = server.log_in(&form);
    assert_eq!([&used, &unused, &later].map(|login| login.get("files").status), [303, 303, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_with_a_proxy_are_named() {
    let (cluster, _, form) = start_cluster().await;
    let plain = Server::start(&cluster, "plain", &["--proxies", "127.0.0.0/8"]);
    let proxied =
        [("origin", "https://gfs.test"), ("sec-fetch-site", "same-origin"), ("x-forwarded-for", "192.0.2.7")];
    let refused = request(&plain.address, "POST /", &proxied, form.as_bytes());
    assert!(refused.status == 403 && refused.body.contains("--url"), "{refused:?}");

    let shared = Server::start(&cluster, "shared", &["--url", "https://gfs.test/ui/"]);
    let direct = format!("http://{}", shared.address);
    for (origin, place) in [("https://gfs.test", "1"), (direct.as_str(), shared.address.as_str())] {
        let login = request(&shared.address, "POST /", &[("origin", origin)], form.as_bytes());
        assert!(login.cookies()[1].starts_with(&format!("gfs-web-ui={place}; Path=/;")), "{origin}");
    }
    let is_logged = async || {
        ensure!(
            ["192.0.2.7", "https://gfs.test", "--url"].iter().all(|part| plain.log().contains(part)),
            plain.log()
        );
        ensure!(shared.log().contains("a host name of its own"), shared.log());
        Ok(())
    };
    eventually("both mistakes are logged", TIMEOUT, is_logged).await.unwrap();
    assert!(!plain.log().contains("a host name of its own"));

    // The second server at one address does not know the login.
    let ann = plain.log_in(&form);
    let onward = shared.get(&ann.directory, &[("cookie", ann.cookie())]);
    assert!(get(&shared.address, &onward.header("location")[2..]).body.contains("several web UIs"));
    assert_eq!(shared.get(&ann.directory, &[]).header("location"), "../");

    // Another website may lead a tab to a screen, and do nothing else.
    for (line, destination, status) in [
        ("GET files", "document", 200),
        ("GET files", "iframe", 403),
        ("GET files", "empty", 403),
        ("GET download?path=/a", "document", 403),
        ("GET ask?do=mkdir&in=/", "document", 403),
        ("POST logout", "document", 403),
    ] {
        let headers =
            [("cookie", ann.cookie()), ("sec-fetch-site", "same-site"), ("sec-fetch-dest", destination)];
        let line = line.replace(' ', &format!(" {}", ann.directory));
        assert_eq!(request(&plain.address, &line, &headers, b"").status, status, "{line} {destination}");
    }
}
