//! `gfs single` and `gfs health`: the first start, changed variables, kills, and growth into a cluster.

mod access;
mod console;
mod drives;
mod image;
mod instance;

use std::time::{Duration, Instant};

use anyhow::ensure;
use gfs_tests::s3::Request;
use gfs_tests::{Hosts, KillOnDrop, Loopback, eventually};
use rustix::process::Signal;
use serde_json::Value;

use self::instance::{Instance, Login, ROOT, STEP_TIMEOUT, children_of, signal};
use crate::{complaint, json_lines, printed};

#[tokio::test(flavor = "multi_thread")]
async fn variables_of_minio_give_a_key_and_buckets_in_a_secured_cluster() {
    let mut single = Instance::new();
    std::fs::create_dir_all(single.data().join("lost+found")).unwrap();
    let variables =
        [("MINIO_DEFAULT_BUCKETS", "photos,logs:download"), ("MINIO_KMS_SECRET_KEY", "name:hidden")];
    single.start(&[&ROOT.variables()[..], &variables].concat(), &[]).await;

    let buckets = single.ask(ROOT, "GET /", "");
    assert!(buckets.contains(">photos<") && buckets.contains(">logs<"), "{buckets}");
    single.put(ROOT, "/photos/cat", "meow");
    assert_eq!(printed(&single.run(&["cat", "/photos/cat"])), "meow");
    for path in ["live", "ready", "cluster"] {
        assert_eq!(single.status_of_unsigned(&format!("/minio/health/{path}")), "200");
    }
    assert_eq!(single.status_of_unsigned("/photos/cat"), "403");
    single.put(ROOT, "/logs/today", "public");
    assert_eq!(["/logs/today", "/logs"].map(|path| single.status_of_unsigned(path)), ["200", "403"]);
    let stranger = instance::gfs(&["ls", "/", "--masters", &single.master]).output().unwrap();
    assert_eq!(stranger.status.code(), crate::security::authentication::DENIED, "{stranger:?}");
    let status = &json_lines(&single.run(&["cluster", "status", "--json"]))[0];
    assert!(status["version"].is_u64() && status["version"] == status["version_known"], "{status}");

    let log = single.log();
    assert!(log.contains("MINIO_KMS_SECRET_KEY") && !log.contains("lost+found"), "{log}");
    assert!(!log.contains(ROOT.secret) && !log.contains("hidden") && !log.contains(" ERROR "), "{log}");
    assert!(!log.contains("too full"), "{log}");
    let servers = children_of(single.id());
    assert_eq!(servers.len(), 2);
    for (server, file) in servers.iter().flat_map(|server| [(server, "cmdline"), (server, "environ")]) {
        let text = std::fs::read(format!("/proc/{server}/{file}")).unwrap();
        assert!(!String::from_utf8_lossy(&text).contains(ROOT.secret), "{file}");
    }

    let second = instance::gfs(&["single", "--data"]).arg(single.data()).output().unwrap();
    assert!(complaint(&second).contains("another `gfs single` uses"), "{second:?}");
    single.stop().await;
    assert!(!single.log().contains("killing"), "{}", single.log());
    assert_eq!(single.health().status.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_stop_ends_before_docker_kills() {
    let mut single = Instance::new();
    single.start(&[&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat(), &[]).await;
    single.put(ROOT, "/work/kept", "kept");
    let began = Instant::now();
    single.stop().await;
    assert!(began.elapsed() < Duration::from_secs(10), "{}", single.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn public_access_is_changed_or_explained() {
    let mut single = Instance::new();
    let with = |buckets| [&ROOT.variables()[..], &[("GFS_S3_BUCKETS", buckets)]].concat();
    single.start(&with("closed:download,kept:download"), &[]).await;
    let paths = ["/closed/sub/a", "/kept/sub/a"];
    for path in paths {
        single.put(ROOT, path, "a");
    }
    single.stop().await;
    single.start(&with("closed:private,kept"), &[]).await;
    assert_eq!(paths.map(|path| single.status_of_unsigned(path)), ["403", "200"]);

    let part = single.run(&["set", "/closed/sub", "public=read"]);
    assert!(String::from_utf8_lossy(&part.stderr).contains("`--root /closed`"), "{part:?}");
    single.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_variables_revoke_the_former_key_and_no_other() {
    let mut single = Instance::new();
    single.start(&[("GFS_S3_BUCKETS", "work")], &[]).await;
    let log = single.log();
    let value_of = |name: &str| log.split_once(name).unwrap().1.split_whitespace().next().unwrap();
    let made = Login { id: value_of("AWS_ACCESS_KEY_ID="), secret: value_of("AWS_SECRET_ACCESS_KEY=") };
    single.put(made, "/work/kept", "kept");
    let other = &json_lines(&single.run(&["key", "create", "--json"]))[0];
    let other = Login { id: other["key"].as_str().unwrap(), secret: other["secret"].as_str().unwrap() };

    // The root key manages buckets. The first `Deny` moves all keys.
    let deny = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::work/*"}}"#;
    single.put(made, "/work?policy=", deny);

    let new_secret = Login { secret: "another secret", ..ROOT };
    for (variables, valid, revoked) in
        [(&[][..], made, ROOT), (&ROOT.variables(), ROOT, made), (&new_secret.variables(), new_secret, ROOT)]
    {
        single.stop().await;
        single.start(variables, &[]).await;
        for key in [valid, other] {
            assert!(single.ask(key, "GET /work/kept", "").ends_with("kept"), "{}", key.id);
        }
        assert!(single.ask(revoked, "GET /work/kept", "").starts_with("HTTP/1.1 403"), "{}", revoked.id);
    }
    assert_eq!(single.log().matches(made.secret).count(), 1);
    assert_eq!(single.log().matches("AWS_SECRET_ACCESS_KEY").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn start_that_is_killed_at_any_step_can_be_repeated() {
    let mut single = Instance::new();
    let variables = [&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat();
    let steps = [
        "single.lock",
        "master/identity.json",
        "master/log",
        "master/state",
        "master/tls",
        "token",
        "gateway.token",
        "chunks/tls",
        "chunks/identity",
    ];
    for step in steps {
        single.spawn(&variables, &[]);
        single.kill_as_soon_as_there_is(step);
    }
    single.start(&variables, &[]).await;
    single.put(ROOT, "/work/kept", "kept");
    single.kill_as_soon_as_there_is("token");
    single.start(&variables, &[]).await;
    assert!(single.ask(ROOT, "GET /work/kept", "").ends_with("kept"));
    assert_eq!(json_lines(&single.run(&["key", "list", "--json"])).len(), 1);
    let status = &json_lines(&single.run(&["cluster", "status", "--json"]))[0];
    assert_eq!(status["chunkservers"].as_array().unwrap().len(), 1, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_server_is_restarted_until_that_is_pointless() {
    let mut single = Instance::new();
    single.start(&[&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat(), &[]).await;
    single.put(ROOT, "/work/kept", "kept");
    let [master, chunkserver] = children_of(single.id())[..] else { panic!("{}", single.log()) };

    for (server, failing, passing) in [(chunkserver, "cluster", "ready"), (master, "ready", "live")] {
        signal(server, Signal::STOP);
        let status = |path| single.status_of_unsigned(&format!("/minio/health/{path}"));
        let is_noticed = async || {
            ensure!([status(failing), status(passing)] == ["503", "200"]);
            ensure!(single.health().status.code() == Some(1));
            Ok(())
        };
        eventually("the checks fail", STEP_TIMEOUT, is_noticed).await.unwrap();
        signal(server, Signal::KILL);
        single.wait_until_healthy().await;
        assert!(single.ask(ROOT, "GET /work/kept", "").ends_with("kept"));
    }

    std::fs::write(single.data().join("master/identity.json"), "damaged").unwrap();
    children_of(single.id()).into_iter().for_each(|server| signal(server, Signal::KILL));
    assert_eq!(single.wait_for_end().await.code(), Some(1));
    assert!(single.log().contains("gfs: the master has exited 4 times"), "{}", single.log());

    std::fs::remove_dir_all(single.data().join("master")).unwrap();
    single.spawn(&[], &[]);
    assert_eq!(single.wait_for_end().await.code(), Some(2));
    assert!(single.log().contains("has chunks, but the master's data"), "{}", single.log());
}

#[test]
fn directories_of_minio_and_of_other_servers_are_left_alone() {
    for (entry, advice) in [(".minio.sys", "mc mirror"), ("identity.json", "gfs master")] {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join(entry)).unwrap();
        let refused = instance::gfs(&["server", data.path().to_str().unwrap()]).output().unwrap();
        assert!(complaint(&refused).contains(advice), "{refused:?}");
        assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 1);
        let health = |flags: &[&str]| {
            instance::gfs(&["health", "--data"]).arg(data.path()).args(flags).output().unwrap().status.code()
        };
        assert_eq!([health(&[]), health(&["--if-single"])], [Some(1), Some(0)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_of_the_gateway_work_and_health_needs_no_certificate() {
    let mut single = Instance::new();
    let variables = [&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat();
    single.start(&variables, &["--tls-names", "127.0.0.1", "--root", "/s3", "--log", "json"]).await;
    let client = single.client(ROOT).with_tls(&printed(&single.run(&["access", "ca"]))).unwrap();
    client.send(Request::new("PUT", "/work/a").body(b"over TLS")).await.unwrap().successful().unwrap();
    assert_eq!(printed(&single.run(&["cat", "/s3/work/a"])), "over TLS");
    for line in single.log().lines() {
        assert!(serde_json::from_str::<Value>(line).is_ok(), "{line}");
    }
}

/// The limit is given as a variable, so this needs no root.
#[tokio::test(flavor = "multi_thread")]
async fn parallel_uploads_stay_within_the_memory_limit_and_give_it_back() {
    const LIMIT_KIB: u64 = 256 << 10;
    let (mut single, limit) = (Instance::new(), (LIMIT_KIB << 10).to_string());
    let variables = [("GFS_S3_BUCKETS", "work"), ("GFS_MEMORY_LIMIT", &limit)];
    single.start(&[&ROOT.variables()[..], &variables].concat(), &[]).await;
    let of_process = |process: u32| {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    let processes = [children_of(single.id()), vec![single.id()]].concat();
    let used_kib = || processes.iter().copied().map(of_process).sum::<u64>();
    let (body, before, mut peak) = ("0123456789abcdef".repeat(1 << 20), used_kib(), 0);
    std::thread::scope(|scope| {
        let (single, body) = (&single, &body);
        let upload = |number| scope.spawn(move || single.put(ROOT, &format!("/work/{number}"), body));
        let uploads: Vec<_> = (0..32).map(upload).collect();
        while !uploads.iter().all(std::thread::ScopedJoinHandle::is_finished) {
            peak = peak.max(used_kib());
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    assert!(peak < LIMIT_KIB, "{peak} KiB");
    let has_returned = async || {
        ensure!(used_kib() < before + (64 << 10), "{} KiB, and {before} before", used_kib());
        Ok(())
    };
    eventually("the memory has returned", STEP_TIMEOUT, has_returned).await.unwrap();
}

/// The steps of docs/run/single.md.
#[tokio::test(flavor = "multi_thread")]
async fn one_container_grows_into_a_cluster_that_survives_it() {
    let mut single = Instance::new();
    let variables = [&ROOT.variables()[..], &[("GFS_S3_BUCKETS", "work")]].concat();
    single.start(&variables, &[]).await;
    single.put(ROOT, "/work/old", "old");
    single.stop().await;
    let new_address = ["--advertise", "127.0.0.2"];
    single.start(&variables, &new_address).await;

    let mut added = Vec::new();
    for (number, role) in ["master", "master", "chunkserver", "chunkserver"].into_iter().enumerate() {
        let invitation = single.beside(&format!("invitation-{number}"));
        std::fs::write(&invitation, printed(&single.run(&["invite", role]))).unwrap();
        let mut server = instance::gfs(&[role, "--listen", &Loopback.address(role).unwrap()]);
        server.arg("--data").arg(single.beside(&format!("server-{number}"))).arg("--invited").arg(invitation);
        added.push(KillOnDrop(server.stderr(std::process::Stdio::null()).spawn().unwrap()));
    }
    let has_grown = async || {
        let status = &json_lines(&single.run(&["cluster", "status", "--json"]))[0];
        let count = |list: &str, field: &str, value: Value| {
            status[list].as_array().unwrap().iter().filter(|server| server[field] == value).count()
        };
        ensure!(count("masters", "role", "master".into()) == 3, "{status}");
        ensure!(count("chunkservers", "alive", true.into()) == 3, "{status}");
        Ok(())
    };
    eventually("all servers have joined", STEP_TIMEOUT, has_grown).await.unwrap();
    printed(&single.run(&["set", "-R", "/", "replication=3"]));
    single.put(ROOT, "/work/new", "new");
    let is_copied = async || {
        ensure!(single.run(&["fsck"]).status.success());
        Ok(())
    };
    eventually("all files have three replicas", 2 * STEP_TIMEOUT, is_copied).await.unwrap();

    single.stop().await;
    assert_eq!(printed(&single.run(&["cat", "/work/old", "/work/new"])), "oldnew");
    single.start(&variables, &new_address).await;
    assert!(single.ask(ROOT, "GET /work/new", "").ends_with("new"));
}
