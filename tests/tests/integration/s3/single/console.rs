//! The web UI of `gfs single`: logins, the rights of each session, share links and tags.

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Hosts, Loopback, eventually};

use super::instance::{Instance, ROOT, STEP_TIMEOUT};
use crate::printed;
use crate::web_ui::visitor::{Visitor, encode, get, request};

/// Also returns the address of the web UI, and the fields that name the file `/work/a`.
async fn start() -> (Instance, String, String) {
    let (mut single, address) = (Instance::new(), Loopback.address("console").unwrap());
    single.start(&ROOT.variables(), &["--console-address", &address, "--proxies", "127.0.0.0/8"]).await;
    single.put(ROOT, "/work", "");
    single.put(ROOT, "/work/a", "content");
    let fs = Gfs::connect(&single.master).token_file(single.data().join("token")).await.unwrap();
    let file = format!("path=/work/a&id={}", fs.attributes("/work/a").await.unwrap().id.raw());
    (single, address, file)
}

/// Makes a share link, and returns its path.
fn share(visitor: &Visitor, file: &str, seconds: u32) -> String {
    let dialog = visitor.act(&format!("do=share&{file}"), &format!("seconds={seconds}")).unwrap();
    dialog[dialog.find("/shared/").unwrap()..].split('<').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn root_key_gets_only_its_rights_in_s3() {
    let (single, address, file) = start().await;
    assert_eq!(Visitor::log_in(&address, &format!("id={}&secret=wrong", ROOT.id)).err(), Some(403));
    let root = Visitor::log_in(&address, &format!("id={}&secret={}", ROOT.id, encode(ROOT.secret))).unwrap();
    root.upload("/work/b", b"new").unwrap();
    root.act(&format!("do=tag&{file}"), "type=text/csv&tags=team%3Dblue").unwrap();
    assert!(single.ask(ROOT, "GET /work/a", "").contains("text/csv"));
    assert!(single.ask(ROOT, "GET /work/a?tagging=", "").contains("<Value>blue</Value>"));
    assert_eq!(
        printed(&single.run(&["tag", "/work/a", "b=c", "--remove", "team"])),
        "content type: text/csv\nb=c\n"
    );

    printed(&single.run(&["mv", "/work/b", "/outside"]));
    printed(&single.run(&["ln", "-s", "/outside", "/work/link"]));
    single.put(ROOT, "/guarded", "");
    single.put(ROOT, "/guarded/a", "content");
    let deny = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::guarded/*"}]}"#;
    single.put(ROOT, "/guarded?policy=", deny);
    for path in ["/outside", "/work/link", "/guarded/a"] {
        assert_eq!(root.get(&format!("download?path={path}")).status, 403, "{path}");
        assert!(root.get(&format!("files?path={path}")).body.contains("log in with a token"), "{path}");
    }
    for refused in [
        root.upload("/beside", b""),
        root.act(&format!("do=rename&{file}"), "to=/guarded/b"),
        root.act("do=create-key", "write=/"),
    ] {
        assert!(refused.unwrap_err().contains("in with a token"));
    }
    for screen in ["keys", "users", "trash", "locks", "slow"] {
        assert!(root.get(screen).body.contains("does not allow this screen"), "{screen}");
    }

    let link = share(&root, &file, 3600);
    assert_eq!(get(&address, &link).body, "content");
    printed(&single.run(&["key", "remove", ROOT.id]));
    assert_eq!([root.get("buckets").status, get(&address, &link).status], [303, 404]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_session_has_its_own_rights_and_end() {
    let (single, address, file) = start().await;
    let form_of = |arguments: &[&str]| format!("token={}", encode(&printed(&single.run(arguments))));
    let of_ann = form_of(&["user", "add", "ann", "--uid", "1001"]);
    let ann = Visitor::log_in(&address, &of_ann).unwrap();
    let boss = Visitor::log_in(&address, &form_of(&["user", "add", "boss", "--admin"])).unwrap();
    boss.upload("/work/b", b"").unwrap();
    ann.upload("/work/c", b"").unwrap_err();
    ann.act(&format!("do=tag&{file}"), "tags=a%3Db").unwrap_err();
    let users = format!("GET {}users", boss.directory);
    assert_eq!(request(&address, &users, &[("cookie", ann.cookie())], b"").status, 303);
    assert_eq!(
        request(&address, "POST /", &[("origin", "http://other.example")], of_ann.as_bytes()).status,
        403
    );
    assert_eq!(request(&address, "GET /", &[("host", "other.example")], b"").status, 421);

    let brief = share(&ann, &file, 1);
    let has_expired = async || {
        ensure!(get(&address, &brief).status == 404);
        Ok(())
    };
    eventually("the link expires", STEP_TIMEOUT, has_expired).await.unwrap();
    let (link_of_ann, link_of_boss) = (share(&ann, &file, 3600), share(&boss, &file, 3600));
    assert_eq!(get(&address, &link_of_ann).body, "content");
    printed(&single.run(&["user", "remove", "ann"]));
    let has_ended = async || {
        ensure!(ann.get("").status == 303 && get(&address, &link_of_ann).status == 404);
        Ok(())
    };
    eventually("the session and the link end", STEP_TIMEOUT, has_ended).await.unwrap();

    assert_eq!([boss.get("").status, boss.post("logout", b"").status, boss.get("").status], [200, 303, 303]);
    assert_eq!(get(&address, &link_of_boss).body, "content");
    single.put(ROOT, "/work/a", "replaced");
    assert_eq!(get(&address, &link_of_boss).status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_wrong_keys_lock_out_and_only_their_sender() {
    let (single, address, _) = start().await;
    let origin = format!("http://{address}");
    let log_in = |client: &str, form: &str| {
        request(&address, "POST /", &[("origin", &origin), ("x-forwarded-for", client)], form.as_bytes())
    };
    let key = format!("id={}&secret={}", ROOT.id, encode(ROOT.secret));
    let token = format!("token={}", encode(&std::fs::read_to_string(single.data().join("token")).unwrap()));
    std::thread::scope(|scope| {
        for form in [&key, &token].repeat(15) {
            scope.spawn(move || assert_eq!(log_in("192.0.2.1", form).status, 303));
        }
    });
    assert!((0..20).all(|_| log_in("192.0.2.1", "token=wrong").status == 403));
    assert_eq!([&key, &token].map(|form| log_in("192.0.2.1", form).status), [303, 303]);

    // What stands before the proxy's own entry, the client has written.
    let guess = |number| log_in(&format!("198.51.100.{number}, 192.0.2.2"), "id=a&secret=wrong");
    let locked = (0..100).map(guess).find(|answer| answer.status == 429).unwrap();
    assert_eq!(locked.header("retry-after"), "60");
    assert_eq!([log_in("192.0.2.2", &token).status, log_in("192.0.2.1", &key).status], [303, 303]);
    assert!(single.log().contains("192.0.2.2") && !single.log().contains("198.51.100."), "{}", single.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_works_if_the_port_of_the_web_ui_is_taken() {
    let mut single = Instance::new();
    let taken = single.s3.clone();
    single.start(&ROOT.variables(), &["--console-address", &taken]).await;
    single.put(ROOT, "/work", "");
    single.stop().await;
    assert!(single.log().contains("running without the web UI"), "{}", single.log());
}
