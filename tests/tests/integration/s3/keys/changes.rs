//! Keys with a chosen id and secret, changes of keys, and keys that end with their user.

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};
use serde_json::json;

use super::policies::{assert_status, start, statement};
use super::{DENIED, Gateway, Key, NO_KEY};
use crate::security::authentication::{closed, json_of, operate, start_with_input};
use crate::{complaint, printed};

const OK: &str = "HTTP/1.1 200";

async fn wait_for_answer(s3: &Gateway, key: &Key, request: &str, part: &str) {
    let has_part = async || {
        let answer = s3.ask(key, request, &[]);
        ensure!(answer.contains(part), "{answer}");
        Ok(())
    };
    eventually("the gateway follows the change", TIMEOUT, has_part).await.unwrap();
}

/// The attributes of a key's file that are not empty. Older gateways read only some of them.
async fn records_of(cluster: &Cluster, key: &Key) -> Vec<String> {
    let stored = cluster.connect().await.unwrap().extended(format!("/.gfs/keys/{}", key.id)).await.unwrap();
    stored.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn chosen_key_gets_new_rights_and_secrets() {
    let cluster = start(Shape::default(), &["/one/a", "/two/a"]).await;
    let s3 = Gateway::start(&cluster).await;
    let with = |secret: &str| Key { id: "_app+1".to_owned(), secret: secret.to_owned() };
    let (first, second) = (with("#wJalr/K7 MDENG+="), with("second-secret"));
    let file = cluster.directory().join("input");
    let utf16 = format!("\u{feff}{}\r\n", first.secret);
    std::fs::write(&file, utf16.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    let path = file.to_str().unwrap();
    let create = ["key", "create", "--id", &first.id, "--secret-file", path, "--read", "/one"];
    assert!(!operate(&cluster, &create).contains(&first.secret));
    s3.allows(&first, "GET /one/a");
    s3.refuses(&first, "GET /two/a", DENIED);

    for (arguments, part) in [
        (&create[..], "gfs key change"),
        (&["key", "create", "--id", "a/b"], "3 to 128"),
        (&["key", "create", "--secret-file", "my-secret"], "names no file"),
        (&["key", "create", "--secret-env", "my-secret"], "environment variable"),
        (&["key", "create", "--expires", "with-user"], "only the key of a user"),
        (&["key", "renew", &first.id, "--expires", "with-user"], "only the key of a user"),
        (&["key", "change", &first.id], "nothing to change"),
        (&["key", "change", "missing", "--read", "/"], "there is no key"),
    ] {
        let said = complaint(&cluster.run_gfs(arguments).unwrap());
        assert!(said.contains(part) && !said.contains("my-secret"), "{arguments:?}: {said}");
    }

    let mut allow = statement("Allow", "", "s3:GetObject", &["two/*"]);
    allow.as_object_mut().unwrap().remove("Principal");
    std::fs::write(&file, json!({"Statement": [allow]}).to_string()).unwrap();
    operate(&cluster, &["key", "renew", &first.id, "--expires", "90d"]);
    let changed = json_of(&cluster, &["key", "change", &first.id, "--policy", path]);
    assert!(changed["expires_ms"].is_u64() && changed["rights"] == json!([]), "{changed}");
    wait_for_answer(&s3, &first, "GET /two/a", OK).await;
    s3.refuses(&first, "GET /one/a", DENIED);

    let mut command = cluster.gfs(&["key", "change", &first.id, "--secret-file", "-"]).unwrap();
    command.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped());
    printed(&start_with_input(&mut command, &second.secret).wait_with_output().unwrap());
    wait_for_answer(&s3, &second, "GET /two/a", OK).await;
    s3.refuses(&first, "GET /two/a", "SignatureDoesNotMatch");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_with_user_follows_the_date_of_its_user() {
    let cluster = start(closed(), &["/work/a"]).await;
    let s3 = Gateway::start(&cluster).await;
    operate(&cluster, &["user", "add", "ann", "--uid", "1501", "--expires", "90d"]);
    let warned = cluster.run_gfs(&["key", "create", "--user", "ann"]).unwrap();
    assert!(String::from_utf8_lossy(&warned.stderr).contains("--expires with-user"), "{warned:?}");
    let lasting = Key::new(&cluster, &["--user", "ann"]);
    let following = Key::new(&cluster, &["--user", "ann", "--expires", "with-user"]);
    assert_eq!(records_of(&cluster, &following).await, ["trusted.gfs.key.with-user"]);
    s3.allows(&following, "GET /work/a");

    operate(&cluster, &["user", "renew", "ann", "--expires", "1s"]);
    wait_for_answer(&s3, &following, "GET /work/a", "expired with its user").await;
    s3.refuses(&following, "GET /", NO_KEY);
    s3.allows(&lasting, "GET /work/a");
    operate(&cluster, &["user", "renew", "ann", "--expires", "90d"]);
    wait_for_answer(&s3, &following, "GET /work/a", OK).await;

    for (when, record) in
        [("with-user", "with-user"), ("90d", "expiring"), ("with-user", "with-user"), ("never", "user")]
    {
        operate(&cluster, &["key", "renew", &lasting.id, "--expires", when]);
        assert_eq!(records_of(&cluster, &lasting).await, [format!("trusted.gfs.key.{record}")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_user_has_no_keys_and_lends_nothing() {
    let cluster = start(closed(), &["/work/a"]).await;
    let s3 = Gateway::start(&cluster).await;
    operate(&cluster, &["user", "add", "ann", "--uid", "1501"]);
    operate(&cluster, &["chown", "1501", "/work"]);
    let ann = Key::new(&cluster, &["--user", "ann"]);
    s3.put_policy(&ann, "work", &[statement("Allow", "*", "s3:GetObject", &["work/*"])]);
    assert_status(&s3.ask_unsigned("GET /work/a", &[]), 200);

    operate(&cluster, &["user", "disable", "ann"]);
    wait_for_answer(&s3, &ann, "GET /work/a", "user ann is disabled").await;
    assert!(s3.ask_unsigned("GET /work/a", &[]).contains("owner is disabled"));
    operate(&cluster, &["user", "enable", "ann"]);
    wait_for_answer(&s3, &ann, "GET /work/a", OK).await;
    assert_status(&s3.ask_unsigned("GET /work/a", &[]), 200);
}
