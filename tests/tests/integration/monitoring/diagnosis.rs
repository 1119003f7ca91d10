//! `gfs explain`, `gfs log`, `gfs debug bundle` and the call log.

use std::process::Output;

use anyhow::{Context, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};
use serde_json::Value;

use crate::{chunkserver_at, complaint, json_lines, printed, until_printed};

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Makes a user. Returns the token, and the flag with which commands use it.
fn add_user(cluster: &Cluster, name: &str) -> (String, String) {
    let added = json_lines(&run(cluster, &format!("user add {name} --uid 1500 --gid 1500 --json")));
    let (token, file) = (added[0]["token"].as_str().unwrap(), cluster.directory().join("user-token"));
    std::fs::write(&file, token).unwrap();
    (token.to_owned(), format!("--token-file {}", file.display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_tells_a_plain_user_why_repair_waits() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/d/film", vec![7; 5 << 19]).parents().await.unwrap();
    fs.write("/d/private", "x").await.unwrap();
    fs.write("/note", "x").await.unwrap();
    printed(&run(&cluster, "chmod 600 /d/private"));
    printed(&run(&cluster, "cluster set --lost-after 1h"));
    let (_, as_ann) = add_user(&cluster, "ann");
    let explain = format!("explain /d/film {as_ann}");
    until_printed(&cluster, &explain, &["All is well"]).await;
    assert_eq!(run(&cluster, &format!("explain /d/private {as_ann}")).status.code(), Some(7));
    assert_eq!(run(&cluster, &format!("log {as_ann}")).status.code(), Some(7));
    assert_eq!(run(&cluster, &format!("debug bundle - {as_ann}")).status.code(), Some(7));

    let third = chunkserver_at(&cluster, &cluster.address_of("chunkserver-3").unwrap()).await;
    cluster.pause("chunkserver-3").unwrap();
    let (away, silent) = (format!("{third} (away)"), format!("    {third}: has not responded for"));
    until_printed(&cluster, &explain, &["3 chunks (#0, #1, #2): too few replicas\n", &away]).await;
    let reasons = ["no chunkserver can take a replica", &silent, ": has a replica already"];
    until_printed(&cluster, &explain, &reasons).await;
    let of_directory = format!("explain /d {as_ann}");
    let text = until_printed(&cluster, &of_directory, &["/d/film #0", "may not read them: 1"]).await;
    assert!(!text.contains("private"), "{text}");

    let fourth = cluster.prepare_server(Role::Chunkserver).unwrap();
    cluster.restart(&fourth).unwrap();
    // In 59 min, or a little sooner on a slow machine.
    until_printed(&cluster, &explain, &["Repair begins in 5"]).await;
    printed(&run(&cluster, &format!("server maintenance {third} 1h")));
    // The silent server has lost the chunks whose primary it was, perhaps all of the film. A small file has no primary.
    until_printed(&cluster, &format!("explain /note {as_ann}"), &["waits for a chunkserver in maintenance"])
        .await;
    printed(&run(&cluster, &format!("server maintenance {third} --end")));
    printed(&run(&cluster, "cluster set --lost-after 5s"));
    until_printed(&cluster, &explain, &["All is well"]).await;

    cluster.names(Role::Chunkserver).iter().for_each(|name| cluster.kill(name).unwrap());
    until_printed(&cluster, &explain, &["3 of 3 chunks can't be read"]).await;
    let lines = json_lines(&run(&cluster, &format!("{explain} --json")));
    assert_eq!((&lines[0]["problem"], &lines[3]["unreadable"]), (&"away".into(), &3.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn log_filter_changes_at_run_time_and_returns() {
    let mut cluster =
        Cluster::prepare(Shape { chunkservers: 1, log: Some("info,openraft=error"), ..Shape::default() })
            .unwrap();
    cluster.set_flag("chunkserver-1", "--log", Some("json")).unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    // A chunkserver logs a connection with other first bytes than ours, at the level `debug`.
    let address = cluster.address_of("chunkserver-1").unwrap();
    let greet_wrongly = || {
        let mut stream = std::net::TcpStream::connect(&address).unwrap();
        std::io::Write::write_all(&mut stream, b"HELO").unwrap();
        std::io::Read::read_to_end(&mut stream, &mut Vec::new()).ok();
        cluster.logged("neither gRPC nor data frames").len()
    };
    assert_eq!(greet_wrongly(), 0);
    let text = printed(&run(&cluster, "log s1 gfs_chunkserver=debug"));
    assert!(text.contains("and for 10 min: gfs_chunkserver=debug"), "{text}");
    greet_wrongly();
    let is_logged = async || cluster.logged("neither gRPC nor data frames").pop().context("no such line");
    eventually("the connection is logged", TIMEOUT, is_logged).await.unwrap();
    printed(&run(&cluster, "log chunkservers --reset"));
    assert_eq!(greet_wrongly(), 1);
    printed(&run(&cluster, "log all debug --for 1s"));
    let has_returned = async || {
        ensure!(cluster.logged("log filter is the usual one again").len() == 2);
        Ok(())
    };
    eventually("the filters have returned", TIMEOUT, has_returned).await.unwrap();
    assert_eq!(greet_wrongly(), 1);
    assert!(json_lines(&run(&cluster, "log --json")).iter().all(|line| line["added"].is_null()));

    for (line, code) in
        [("log s1 s3s=debug", 2), ("log s1 debug --for 2d", 2), ("log s9", 3), ("log debug", 3)]
    {
        assert_eq!(run(&cluster, line).status.code(), Some(code), "{line}");
    }
    let log = std::fs::read_to_string(cluster.directory().join("logs/chunkserver-1.log")).unwrap();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(lines.iter().any(|line| line["message"] == "listening" && line["fields"]["address"] == *address));
    cluster.kill("chunkserver-1").unwrap();
    let output = run(&cluster, "log");
    assert!(
        output.status.code() == Some(5) && String::from_utf8_lossy(&output.stdout).contains("no answer"),
        "{output:?}"
    );
}

/// Stores secrets, file data and names that all contain `planted`. Returns the secrets that the cluster has made.
async fn plant_secrets(cluster: &Cluster, fs: &Gfs) -> Vec<String> {
    let (token, as_user) = add_user(cluster, "planted-user");
    let key = json_lines(&run(cluster, "key create --json")).remove(0);
    fs.write("/planted-directory/small", "planted-data").parents().await.unwrap();
    fs.write("/planted-directory/large", "planted-data".repeat(200_000)).await.unwrap();
    fs.set_extended("/planted-directory/small", "user.note", "planted-value").await.unwrap();
    fs.attributes_with_extended("/planted-directory/small", &["user.note"]).await.unwrap();
    fs.read("/planted-directory/large").await.unwrap();
    printed(&run(cluster, "snapshot /planted-directory /planted-copy"));
    assert_eq!(run(cluster, &format!("rm /planted-directory/small {as_user}")).status.code(), Some(7));
    assert_eq!(run(cluster, "cat /planted-missing").status.code(), Some(3));
    let files = [
        cluster.token_file().unwrap(),
        cluster.invitation_file(Role::Chunkserver),
        cluster.invitation_file(Role::Master),
    ];
    let saved = files.map(|file| std::fs::read_to_string(file).unwrap());
    let lines =
        saved.iter().flat_map(|text| text.lines()).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).chain([token, key["secret"].as_str().unwrap().to_owned()]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn bundle_has_no_secrets_and_needs_no_leader() {
    let shape = Shape { masters: 3, closed: true, log: Some("info,openraft=error"), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    printed(&run(&cluster, "log all trace"));
    let secrets = plant_secrets(&cluster, &cluster.connect().await.unwrap()).await;
    printed(&run(&cluster, "log all --reset"));
    assert!(!cluster.logged("planted-user").is_empty(), "the servers' own logs name the user");
    assert!(secrets.iter().all(|secret| cluster.logged(secret).is_empty()));
    let file = cluster.directory().join("bundle.txt");
    let write_bundle = |cluster: &Cluster| {
        let said =
            json_lines(&run(cluster, &format!("debug bundle {} --force --json", file.display()))).remove(0);
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.lines().find(|line| line.contains("planted")), None);
        assert!(secrets.iter().all(|secret| !text.contains(secret)));
        (said, text)
    };
    let has_all = async || {
        let (said, text) = write_bundle(&cluster);
        ensure!(said["servers"] == 6 && said["silent"] == Value::Array(Vec::new()), "{said}");
        let parts = [
            "access changed",
            "buffer_bytes = 134217728",
            "gfs_disk_free_bytes",
            "ready: yes",
            "min_replicas: Some",
        ];
        for part in parts {
            ensure!(text.contains(part), "{part}");
        }
        Ok(())
    };
    eventually("a bundle has all servers", TIMEOUT, has_all).await.unwrap();
    let again = run(&cluster, &format!("debug bundle {}", file.display()));
    assert_eq!(again.status.code(), Some(4), "{}", complaint(&again));

    cluster.kill("master-1").unwrap();
    cluster.pause("master-2").unwrap();
    cluster.pause("chunkserver-2").unwrap();
    let has_the_rest = async || {
        let (said, text) = write_bundle(&cluster);
        let silent = text.split("# Servers that did not respond").nth(1).unwrap();
        for name in ["master-1", "master-2", "chunkserver-2"] {
            ensure!(silent.contains(&cluster.address_of(name).unwrap()), "{silent}");
        }
        ensure!(said["servers"] == 3 && text.contains("No leader of the masters answers"), "{said}");
        Ok(())
    };
    eventually("a bundle has the running servers", TIMEOUT, has_the_rest).await.unwrap();

    cluster.kill_all().unwrap();
    let output = run(&cluster, "debug bundle - --timeout 1s");
    assert!(printed(&output).contains("# Servers that did not respond\n\nall: "), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_log_follows_a_write_and_has_no_secrets() {
    let mut cluster = Cluster::prepare(Shape { closed: true, ..Shape::default() }).unwrap();
    let names = [cluster.names(Role::Master), cluster.names(Role::Chunkserver)].concat();
    names.iter().for_each(|name| cluster.set_flag(name, "--call-log", Some("64MiB")).unwrap());
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let secrets = plant_secrets(&cluster, &fs).await;
    let handle = json_lines(&run(&cluster, "chunks /planted-directory/large --json"))[0]["handle"].clone();
    printed(&run(&cluster, "mkdir /last"));
    let directories: Vec<_> = names.iter().map(|name| cluster.data_of(name).join("calls")).collect();
    let calls = format!(
        "calls {}",
        directories.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    );
    until_printed(&cluster, &calls, &["/last"]).await;

    // One trace leads from the client's calls to the master over the primary to the other members. Each server writes its
    // log a moment later.
    let follow_a_write = async || {
        let of_chunk = json_lines(&run(&cluster, &format!("{calls} --chunk c{handle} --json")));
        let write = of_chunk.iter().find(|call| call["call"] == "Write").context("no write")?;
        let trace_id = write["trail"].as_str().unwrap();
        let of_trace = json_lines(&run(&cluster, &format!("{calls} --trail {trace_id} --json")));
        for call in ["Master/AddChunk", "Chunkserver/StoreVersion", "Push", "Write", "Apply"] {
            ensure!(of_trace.iter().any(|found| found["call"] == call), "{call}: {of_trace:#?}");
        }
        Ok(of_trace)
    };
    let of_trace = eventually("the logs have the whole write", TIMEOUT, follow_a_write).await.unwrap();

    let files = directories.iter().flat_map(|directory| std::fs::read_dir(directory).unwrap());
    let bytes: Vec<u8> = files.flat_map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect();
    let stored = String::from_utf8_lossy(&bytes);
    assert!(stored.contains("/planted-directory/small") && stored.contains("Access/PutUser"));
    for secret in secrets.iter().map(String::as_str).chain(["planted-data", "planted-value", "gfs authority"])
    {
        assert!(!stored.contains(secret), "{secret}");
    }
    let all = json_lines(&run(&cluster, &format!("{calls} --json")));
    assert!(all.iter().any(|call| call["user"] == "planted-user" && call["error"] == "Denied"));
    assert!(all.iter().all(|call| !call.to_string().contains("passes")));
    assert!(of_trace.len() < all.len() && printed(&run(&cluster, &format!("{calls} --until 1h"))).is_empty());

    // Nothing depends on the files.
    for name in ["chunkserver-1", "master-1"] {
        cluster.restart_cleanly(name).await.unwrap();
        std::fs::rename(cluster.data_of(name).join("calls"), cluster.directory().join(format!("{name}.old")))
            .unwrap();
    }
    fs.write("/after", "the log was removed").await.unwrap();
    until_printed(
        &cluster,
        &format!("calls {}", cluster.directory().join("master-1").display()),
        &["/after"],
    )
    .await;
}
