//! Operators add and remove masters, back up their state, and restore the state after a disaster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_client::fs::{ErrorKind, Gfs};
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};

use super::until_master_is;
use crate::{complaint, json_lines, printed};

/// The masters that `gfs master list` shows, and the last line of its text.
fn listed(cluster: &Cluster) -> (Vec<serde_json::Value>, String) {
    let masters = json_lines(&cluster.run_gfs(&["--json", "master", "list"]).unwrap());
    let text = printed(&cluster.run_gfs(&["master", "list"]).unwrap());
    (masters, text.lines().last().unwrap_or_default().to_owned())
}

/// The name of a master, as commands show and take it.
fn name_of(cluster: &Cluster, name: &str) -> String {
    let address = cluster.address_of(name).unwrap();
    let masters = listed(cluster).0;
    masters.iter().find(|master| master["address"] == address).unwrap()["name"].as_str().unwrap().to_owned()
}

/// Makes directories until `stop` is set. Each attempt must succeed. Returns the number of directories.
async fn work(client: Gfs, stop: Arc<AtomicBool>) -> u32 {
    for number in 0.. {
        client.create_dir(format!("/d{number}")).await.unwrap();
        if stop.load(Ordering::Relaxed) {
            return number + 1;
        }
    }
    0
}

#[tokio::test(flavor = "multi_thread")]
async fn three_masters_become_five_and_three_again() {
    let shape = Shape { masters: 3, shadows: 1, chunkservers: 1, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let working = tokio::spawn(work(cluster.connect().await.unwrap(), stop.clone()));
    cluster.join(Role::Master).unwrap();
    cluster.join(Role::Master).unwrap();
    cluster.wait_until_up().await.unwrap();
    assert_eq!(listed(&cluster).1, "5 masters vote: can tolerate the loss of 2");

    let chosen = cluster.names(Role::Master).pop().unwrap();
    printed(&cluster.run_gfs(&["master", "transfer-leader", &name_of(&cluster, &chosen)]).unwrap());
    assert_eq!(cluster.leader().await.unwrap(), chosen);
    for name in [chosen.as_str(), "master-1", "shadow-1"] {
        cluster.excuse(name).unwrap();
        let message = printed(&cluster.run_gfs(&["master", "remove", &name_of(&cluster, name)]).unwrap());
        assert!(message.contains("is removed"), "{message}");
        let (code, log) = cluster.wait_for_end(name).await.unwrap();
        assert!(code == Some(0) && log.contains("removed from the group"), "{code:?} {log}");
    }
    let (masters, last) = listed(&cluster);
    assert!(masters.len() == 3 && last == "3 masters vote: can tolerate the loss of 1", "{masters:?} {last}");

    let leader = cluster.leader().await.unwrap();
    let mut others = cluster.names(Role::Master);
    others.retain(|name| cluster.process_id(name).is_some() && *name != leader);
    let alive = name_of(&cluster, &others[0]);
    let dead = name_of(&cluster, &others[1]);
    cluster.kill(&others[1]).unwrap();
    until_master_is(&cluster, &others[1], "silent", |master| {
        master["silent_ms"].as_u64().is_none_or(|ms| ms > 1000)
    })
    .await;
    let refused = cluster.run_gfs(&["master", "remove", &alive]).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    let refused = complaint(&refused);
    assert!(refused.contains(&format!("first start or remove {dead}")), "{refused}");
    printed(&cluster.run_gfs(&["master", "remove", &dead]).unwrap());

    stop.store(true, Ordering::Relaxed);
    let made = working.await.unwrap();
    let entries = printed(&cluster.run_gfs(&["ls", "/"]).unwrap());
    assert_eq!(entries.lines().count(), made as usize);
}

async fn put(client: &Gfs, path: &str) {
    client.upload(path, path.as_bytes()).only_new().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_masters_are_recovered_and_restored() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    put(&client, "/kept").await;
    let backup = cluster.directory().join("backup").display().to_string();
    printed(&cluster.run_gfs(&["backup", &backup, "--unencrypted"]).unwrap());
    let refused = cluster.run_gfs(&["backup", &backup, "--unencrypted"]).unwrap();
    assert_eq!(refused.status.code(), Some(4), "{}", complaint(&refused));
    put(&client, "/newer").await;

    // Two of three masters are lost for good.
    let names = cluster.names(Role::Master);
    let first = names[0].clone();
    let address = cluster.address_of(&names[0]).unwrap();
    let data = cluster.data_of(&first).display().to_string();
    for name in &names {
        cluster.kill(name).unwrap();
    }
    let message = printed(&cluster.run_gfs(&["master", "recover", "--data", &data]).unwrap());
    assert!(message.contains("given up: ") && message.contains("nothing was changed"), "{message}");
    printed(&cluster.run_gfs(&["master", "recover", "--data", &data, "--give-up"]).unwrap());
    for name in &names[1..] {
        cluster.empty_data(name, false).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    for path in ["/kept", "/newer"] {
        assert_eq!(printed(&cluster.run_gfs(&["cat", path]).unwrap()), path);
    }

    // All masters are lost, with their data.
    for name in &names {
        cluster.kill(name).unwrap();
        cluster.empty_data(name, false).unwrap();
    }
    let restore = ["restore", &backup, "--data", &data, "--listen", &address];
    printed(&cluster.run_gfs(&restore).unwrap());
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    assert_eq!(printed(&cluster.run_gfs(&["cat", "/kept"]).unwrap()), "/kept");
    // A client that connected before the restore can go on.
    assert_eq!(client.open("/newer").await.unwrap_err().kind(), ErrorKind::NotFound);
    put(&client, "/new").await;
    assert_eq!(printed(&cluster.run_gfs(&["cat", "/new"]).unwrap()), "/new");
    let orphans = json_lines(&cluster.run_gfs(&["--json", "fsck", "--orphans"]).unwrap());
    assert_eq!(orphans.len(), 1, "the content of /newer is kept: {orphans:?}");
}

/// Runs a command on a path through the shadow.
fn ask(cluster: &Cluster, who: &str, [command, path]: [&str; 2]) -> std::process::Output {
    let shadow = cluster.address_of("shadow-1").unwrap();
    // Only the command that needs the leader is meant to time out.
    let timeout = if who == "leader" { "3s" } else { "30s" };
    let flags = ["--masters", &shadow, "--timeout", timeout, command, "--read-from", who, path];
    cluster.run_gfs(&flags).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_answers_commands_that_allow_an_old_state() {
    /// Without a leader, replicas serve other readers for 3 s.
    const UNCONFIRMED_AFTER: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::start(Shape { shadows: 1, ..Shape::default() }).await.unwrap();
    put(&cluster.connect().await.unwrap(), "/early").await;
    eventually("the shadow has the file", TIMEOUT, async || {
        anyhow::ensure!(printed(&ask(&cluster, "shadow", ["ls", "/"])) == "early\n");
        Ok(())
    })
    .await
    .unwrap();
    // The leader must have confirmed a replica once.
    assert_eq!(printed(&cluster.run_gfs(&["cat", "/early"]).unwrap()), "/early");
    cluster.kill("master-1").unwrap();
    tokio::time::sleep(UNCONFIRMED_AFTER).await;
    assert_eq!(printed(&ask(&cluster, "shadow:1h", ["ls", "/"])), "early\n");
    assert_eq!(printed(&ask(&cluster, "shadow:1h", ["cat", "/early"])), "/early");
    assert_eq!(ask(&cluster, "leader", ["ls", "/"]).status.code(), Some(5));
}
