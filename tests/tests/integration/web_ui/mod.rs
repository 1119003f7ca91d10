//! The web UI without a browser: its guards, its transfers, and what masters show. `make test-ui` has the rest.

mod access;
mod buckets;
mod locks;
mod logins;
mod same_as_shell;
pub(crate) mod visitor;

use std::io::Write;

use anyhow::ensure;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

use self::visitor::{Visitor, encode, get, request};
use crate::complaint;
use crate::security::authentication::{Person, closed, operate};

fn small() -> Shape {
    Shape { chunkservers: 3, ..Shape::default() }
}

/// Waits until a screen has this text, and returns it. The leader's overview can be a second old.
async fn until_shown(screen: impl Fn() -> String, part: &str) -> String {
    let has_part = async || {
        let shown = screen();
        ensure!(shown.contains(part), "{shown}");
        Ok(shown)
    };
    eventually(&format!("the web UI shows {part:?}"), TIMEOUT, has_part).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn other_users_and_websites_get_nothing() {
    let cluster = Cluster::start(small()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    let (address, home) = (&ui.address, &ui.directory);
    for attribute in [&format!("Path={home};"), "HttpOnly", "SameSite=Strict"] {
        assert!(ui.set_cookie.contains(attribute), "{}", ui.set_cookie);
    }
    let overview = ui.get("");
    assert!(overview.header("content-security-policy").contains("default-src 'none'; script-src 'self';"));
    assert_eq!(["x-frame-options", "cache-control"].map(|name| overview.header(name)), ["DENY", "no-store"]);

    // Another user knows the port, and may even have seen the used link.
    for path in ["/", "/files", home, &format!("{home}files"), &ui.link_path] {
        assert_eq!(get(address, path).status, 403, "{path}");
    }
    assert_eq!(request(address, &format!("GET {home}"), &[("cookie", "gfs-page=0")], b"").status, 403);
    let cookie = ("cookie", ui.cookie());
    assert_eq!(
        request(address, &format!("GET {home}"), &[cookie, ("host", "other.example")], b"").status,
        421
    );
    assert_eq!(
        request(address, &format!("GET {home}files"), &[cookie, ("sec-fetch-site", "same-site")], b"").status,
        403
    );

    let form = format!("{}&name=made", ui.form("do=mkdir&in=/").unwrap());
    for origin in ["", "null", "http://other.example", "http://127.0.0.1:1"] {
        let answer =
            request(address, &format!("POST {home}act"), &[cookie, ("origin", origin)], form.as_bytes());
        assert_eq!(answer.status, 403, "{origin}");
    }
    assert_eq!(ui.get(&format!("act?{form}")).status, 404);
    assert_eq!(ui.post("act", b"do=mkdir&in=/&name=made&key=0").status, 409);
    assert!(!fs.exists("/made").await.unwrap());
    assert_eq!(ui.post("act", form.as_bytes()).status, 200);
    fs.remove("/made").await.unwrap();
    assert_eq!(ui.post("act", form.as_bytes()).status, 409, "a form works once");
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_upload_stores_nothing_and_cut_download_is_short() {
    let mut cluster = Cluster::start(Shape { chunk_bytes: 1 << 20, ..small() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/old", "old").await.unwrap();
    let mut command = cluster.gfs(&["page"]).unwrap();
    command.stderr(std::process::Stdio::null());
    let ui = Visitor::enter(command);
    let names = async || fs.list("/").await.unwrap().into_iter().map(|entry| entry.name).collect::<Vec<_>>();

    // The browser stops sending, but still listens: the answer shows that the upload has ended.
    for (path, sent) in [("/new", 10), ("/new", 3 << 20), ("/old", 3 << 20)] {
        let form = ui.form(&format!("do=upload&path={path}")).unwrap();
        let mut socket = ui.begin_post(&format!("upload?{form}"), sent + 1);
        socket.write_all(&vec![7; sent]).unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        let answer = visitor::Answer::read(socket);
        assert!(answer.status == 422 && answer.body.contains("the upload was cut"), "{answer:?}");
    }
    // The browser vanishes.
    let mut socket = ui.begin_post(&format!("upload?{}", ui.form("do=upload&path=/new").unwrap()), 9 << 20);
    socket.write_all(&vec![7; 4 << 20]).unwrap();
    let count_is = async |count: usize| {
        let has_count = async || {
            ensure!(names().await.len() == count);
            Ok(())
        };
        eventually("the hidden file has come or gone", TIMEOUT, has_count).await.unwrap();
    };
    count_is(2).await;
    drop(socket);
    count_is(1).await;
    assert_eq!(
        (names().await, fs.read_to_string("/old").await.unwrap()),
        (vec!["old".to_owned()], "old".to_owned())
    );

    ui.upload("/large", &vec![b'x'; 3 << 20]).unwrap();
    assert_eq!(ui.get("download?path=/large").body.len(), 3 << 20);
    let hasty = Visitor::enter(cluster.gfs(&["page", "--timeout", "8s"]).unwrap());
    for server in cluster.names(Role::Chunkserver) {
        cluster.kill(&server).unwrap();
    }
    let cut = hasty.get("download?path=/large");
    assert!(
        cut.status != 200 || (cut.header("content-length") == "3145728" && cut.body.is_empty()),
        "{cut:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_files_stay_text_and_secrets_stay_hidden() {
    let cluster = Cluster::start(small()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    for name in ["<script>", "\"><img src=x>", "\u{202e}fdp.exe", "a+b %25#?\r\n", &"W".repeat(255)] {
        let path = format!("/{name}");
        ui.upload(&path, b"<script>1</script>").unwrap();
        let about = format!("path={}&id={}", encode(&path), fs.attributes(&path).await.unwrap().id.raw());
        let file = ui.get(&format!("download?{about}"));
        assert_eq!(
            (file.header("content-type"), &*file.body),
            ("application/octet-stream", "<script>1</script>")
        );
        assert!(
            file.header("content-disposition").starts_with("attachment;")
                && file.header("content-security-policy").contains("sandbox")
        );
        assert_eq!(ui.get(&format!("image?{about}")).status, 415);
        let mut shown = ["files?", "ask?do=delete&", "ask?do=rename&", "ask?do=set&"]
            .map(|screen| ui.get(&format!("{screen}{about}")).body)
            .concat();
        shown += &ui.act(&format!("do=delete&{about}"), "").unwrap();
        shown += &ui.get("trash").body;
        assert!(shown.contains("&lt;script&gt;1&lt;/script&gt;"), "the preview is missing");
        assert!(!shown.contains("<script>") && !shown.contains("<img src=x"), "{name}");
        // A hidden field must have the name as it is.
        let visible = shown.split_inclusive('>').filter(|part| !part.starts_with("<input type=\"hidden\""));
        assert!(!visible.collect::<String>().contains(['\u{202e}', '\r']), "{name}");
    }

    let made = ui.act("do=create-key", "read=/").unwrap();
    let secret = made.split("AWS_SECRET_ACCESS_KEY=").nth(1).unwrap().split('<').next().unwrap();
    let id = fs.list("/.gfs/keys").await.unwrap().remove(0).name;
    assert!(ui.get("keys").body.contains(&id) && !ui.get("keys").body.contains(secret));
    fs.symlink("/.gfs/keys", "/link").await.unwrap();
    assert!(!ui.get("files").body.contains(".gfs"));
    for path in ["/.gfs/keys", "/link"] {
        assert!(!ui.get(&format!("files?path={path}")).body.contains(&id), "{path}");
    }
    assert!(ui.act("do=create-key", "read=&write=").unwrap_err().contains("at least one path"));
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_spare_what_the_user_has_not_seen() {
    let cluster = Cluster::start(Shape { closed: true, ..small() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    let refusal = |path: &str, body: &str| {
        let answer = ui.post(path, body.as_bytes());
        assert_eq!(answer.status, 422, "{answer:?}");
        answer.body
    };
    let new = ui.form("do=upload&path=/file").unwrap();
    let first = fs.write("/file", "first").await.unwrap();
    let replace = ui.form("do=upload&path=/file").unwrap();
    let delete = ui.form(&format!("do=delete&path=/file&id={}", first.id.raw())).unwrap();
    let second = fs.write("/file", "second").await.unwrap();
    for form in [new, replace] {
        assert!(refusal(&format!("upload?{form}"), "mine").contains("changed meanwhile"));
    }
    assert!(refusal("act", &delete).contains("replaced meanwhile"));

    // The trash is switched off while the dialog is open.
    let delete = format!("do=delete&path=/file&id={}", second.id.raw());
    let form = ui.form(&delete).unwrap();
    operate(&cluster, &["set", "/", "trash=0s"]);
    assert!(refusal("act", &form).contains("type the name"));
    assert!(ui.upload("/file", b"mine").unwrap_err().contains("type the name"));
    assert_eq!(fs.read_to_string("/file").await.unwrap(), "second");
    ui.act(&delete, "typed=file").unwrap();

    let me = fs.identity().await.unwrap().user.unwrap().name;
    assert!(
        ui.act(&format!("do=remove-user&user={}", encode(&me)), "")
            .unwrap_err()
            .contains("lock yourself out")
    );
    assert!(ui.act("do=add-user", "name=root&uid=").unwrap_err().contains("Type the uid"));
    ui.act("do=add-user", "name=ann&uid=1001").unwrap();
    assert!(ui.act("do=add-user", "name=bob&uid=1001").unwrap_err().contains("ann has the uid 1001"));
    ui.act("do=add-user", "name=bob&uid=1001&accepted=on").unwrap();

    let forms = ["new-token", "remove-user"].map(|action| ui.form(&format!("do={action}&user=bob")).unwrap());
    operate(&cluster, &["user", "remove", "bob"]);
    operate(&cluster, &["user", "add", "bob", "--admin"]);
    for form in forms {
        assert!(refusal("act", &format!("{form}&typed=bob")).contains("other rights meanwhile"));
    }

    operate(&cluster, &["set", "/", "trash=1h"]);
    fs.write("/draft/old", "").parents().await.unwrap();
    operate(&cluster, &["rm", "-r", "/draft"]);
    let shown = fs.trash("/draft").newest().await.unwrap().unwrap();
    let form = ui.form(&format!("do=empty&id={}&deleted={}", shown.entry.id.raw(), shown.deleted.raw()));
    operate(&cluster, &["undelete", "/draft"]);
    fs.write("/draft/unseen", "").await.unwrap();
    operate(&cluster, &["rm", "-r", "/draft"]);
    assert!(refusal("act", &format!("{}&typed=trash", form.unwrap())).contains("deleted again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_spares_content_that_came_after_its_dialog() {
    let cluster = Cluster::start(small()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    fs.write("/top/deep/file", "old").parents().await.unwrap();
    let file = fs.open("/top/deep/file").await.unwrap();
    let dialog = async |path: &str| {
        format!("do=delete&path={path}&id={}", fs.attributes(path).await.unwrap().id.raw())
    };
    let check_refused = |form: String| {
        let answer = ui.post("act", form.as_bytes());
        assert!(answer.status == 422 && answer.body.contains("changed"), "{answer:?}");
    };

    // The writer has not even told the masters.
    let form = ui.form(&dialog("/top/deep/file").await).unwrap();
    file.write_at(0, "new").await.unwrap();
    check_refused(form);

    // The totals of the directory stay the same.
    let form = ui.form(&dialog("/top").await).unwrap();
    fs.write("/top/deep/file", "two").await.unwrap();
    check_refused(form);

    let form = ui.form(&dialog("/top").await).unwrap();
    fs.write("/top/deep/unseen", "more").await.unwrap();
    check_refused(form);

    assert_eq!(fs.read_to_string("/top/deep/file").await.unwrap(), "two");
    ui.act(&dialog("/top").await, "").unwrap();
    assert!(!fs.exists("/top").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn download_is_cut_only_if_its_content_is_overwritten() {
    // Far more than the sockets hold, so that the download stands until the browser reads on.
    const BYTES: usize = 40 << 20;
    let cluster = Cluster::start(Shape { chunk_bytes: 4 << 20, ..small() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    fs.write("/large", vec![b'a'; BYTES]).await.unwrap();
    let file = fs.open("/large").await.unwrap();
    let length_of = |socket| visitor::Answer::read(socket).body.len();

    let download = ui.begin_download("/large");
    file.write_at(0, "b").await.unwrap();
    assert!(length_of(download) < BYTES);

    let download = ui.begin_download("/large");
    file.write_at(BYTES as u64, "c").await.unwrap();
    assert_eq!(length_of(download), BYTES, "the file has only grown");

    // As `cp` does on a mount.
    let download = ui.begin_download("/large");
    file.truncate(0).await.unwrap();
    file.write_at(0, vec![b'd'; BYTES + 1]).await.unwrap();
    assert!(length_of(download) <= BYTES);

    let download = ui.begin_download("/large");
    fs.write("/large", "another file").await.unwrap();
    assert_eq!(length_of(download), BYTES + 1, "the replaced file is whole");
}

#[tokio::test(flavor = "multi_thread")]
async fn change_without_an_answer_is_not_offered_again() {
    let mut cluster = Cluster::start(small()).await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    ui.act("do=mkdir&in=/", "name=first").unwrap();
    let form = ui.form("do=mkdir&in=/").unwrap();
    cluster.pause(&cluster.names(Role::Master)[0]).unwrap();
    let answer = ui.post("act", format!("{form}&name=second").as_bytes());
    assert!(answer.body.contains("may have happened") && !answer.body.contains("<form"), "{answer:?}");
    until_shown(|| ui.get("").body, "data-light=\"no_leader\" data-color=\"red\"").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_machines_need_tls_or_a_monitor() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..closed() }).await.unwrap();
    let refused = cluster.run_gfs(&["page", "--listen", "0.0.0.0:0"]).unwrap();
    assert!(refused.status.code() == Some(2) && complaint(&refused).contains("--tls-cert"), "{refused:?}");
    let refused = cluster.run_gfs(&["page", "--tls-cert", "/dev/null"]).unwrap();
    assert!(complaint(&refused).contains("no certificate"), "{refused:?}");

    let monitor = Person::with_token(&cluster, "wall", &["--monitor"]);
    let wall = Visitor::enter(monitor.command(&gfs_tests::gfs_binary().unwrap(), &["page"]));
    let server = until_shown(|| wall.get("servers?server=1").body, "Chunks").await;
    assert!(!server.contains("data-ask"), "{server}");
    for path in ["files", "download?path=/a", "ask?do=mkdir&in=/", "users"] {
        assert_eq!(wall.get(path).status, 403, "{path}");
    }

    // The masters of a secured cluster show nothing, not even over loopback.
    for path in ["/", "/servers"] {
        let answer = get(&cluster.masters()[0], path);
        assert!(
            answer.status == 403 && answer.body.contains("gfs ui") && !answer.body.contains("127.0.0."),
            "{answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_of_an_unsecured_cluster_show_it_without_names_or_buttons() {
    let cluster = Cluster::start(Shape { masters: 3, closed: false, ..small() }).await.unwrap();
    operate(&cluster, &["mkdir", "/private-name"]);
    let chunkserver = cluster.address_of(&cluster.names(Role::Chunkserver)[0]).unwrap();
    for master in cluster.masters() {
        let both = until_shown(|| get(&master, "/").body, "All files can be read.").await
            + &until_shown(|| get(&master, "/servers?server=1").body, &chunkserver).await;
        assert!(!both.contains("private-name") && !both.contains("data-ask"), "{both}");
        assert_eq!(get(&master, "/page.css").header("content-type"), "text/css; charset=utf-8");
        assert_eq!(request(&master, "GET /", &[("host", "other.example")], b"").status, 421);
        assert!(!get(&master, "/files").body.contains("private-name"));
    }
    assert!(get(&chunkserver, "/").body.contains("run `gfs ui`"));

    let data = cluster.data_of(&cluster.names(Role::Master)[0]);
    let mut prepare = cluster.gfs(&["access", "prepare", "--yes", "--data", data.to_str().unwrap()]).unwrap();
    crate::printed(&prepare.env("GFS_TOKEN_FILE", cluster.directory().join("new-token")).output().unwrap());
    let is_hidden = async || {
        ensure!(cluster.masters().iter().all(|master| get(master, "/").status == 403));
        Ok(())
    };
    eventually("a prepared cluster is hidden", TIMEOUT, is_hidden).await.unwrap();
}
