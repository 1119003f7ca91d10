//! A spoiled row in a master's database raises the alarm, and no replica is deleted.

use std::process::Output;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use gfs_client::fs::CheckStatus;
use gfs_proto::leader::Master;
use gfs_proto::{net, pb};
use gfs_tests::{ALARM_LINE, Cluster, Role, Shape, TIMEOUT, check_no_alarm, eventually};
use rocksdb::{DB, IteratorMode, Options};

use super::until_master_is;
use crate::monitoring::health_checks::seen::{see, see_green};
use crate::{complaint, json_lines, printed, run_once, until_printed};

/// Each file has two chunks.
const FILE_BYTES: usize = 3 << 19;
const FILES: [&str; 2] = ["/private-a", "/private-b"];
const REPLICAS: u64 = 12;

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// The output of a command that must exit with this code.
fn refused(cluster: &Cluster, line: &str, code: i32) -> String {
    let output = run(cluster, line);
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), complaint(&output))
}

/// The output of a comparison that finds a fault. One that a slow master has missed is repeated.
async fn until_fault_is_shown(cluster: &Cluster) -> String {
    let compare = async || {
        let output = run(cluster, "cluster compare");
        let shown = format!("{}{}", String::from_utf8_lossy(&output.stdout), complaint(&output));
        ensure!(output.status.code() == Some(6) && !shown.contains("did not answer"), "{output:?}");
        Ok(shown)
    };
    eventually("all masters take part in a comparison", TIMEOUT, compare).await.unwrap()
}

async fn cluster_with_files(shape: Shape) -> Cluster {
    let cluster = Cluster::start_in_memory(Shape { log: Some("info,openraft=warn"), ..shape }).await.unwrap();
    let local = cluster.directory().join("file");
    std::fs::write(&local, vec![b'x'; FILE_BYTES]).unwrap();
    for file in FILES {
        printed(&run(&cluster, &format!("put -q {} {file}", local.display())));
    }
    until_replicas(&cluster, REPLICAS).await;
    check_no_alarm(&cluster).await.unwrap();
    cluster
}

async fn until_replicas(cluster: &Cluster, count: u64) {
    let holds = |status: &pb::ClusterStatusReply| {
        status.servers.iter().map(|server| server.chunks).sum::<u64>() == count
    };
    cluster.wait_for_status("the chunkservers have these replicas", TIMEOUT, holds).await.unwrap();
}

async fn until_status(cluster: &Cluster, holds: impl Fn(&CheckStatus) -> bool) -> CheckStatus {
    let asking = eventually("the checks have this status", TIMEOUT, async || {
        let channel = net::channel(cluster.environment()?.net, &cluster.status().await?.leader, TIMEOUT)?;
        let status = Master::new(channel).checks().status(pb::CheckStatusRequest {}).await?.into_inner();
        ensure!(holds(&status), "{status:?}");
        Ok(status)
    });
    asking.await.unwrap()
}

async fn id_of(cluster: &Cluster, name: &str) -> u64 {
    let masters = cluster.wait_for_status("a leader answers", TIMEOUT, |_| true).await.unwrap().masters;
    masters.iter().find(|master| Some(&master.address) == cluster.address_of(name).as_ref()).unwrap().id
}

/// What becomes of a row; `None` removes it.
type Spoil = fn(Vec<u8>) -> Option<Vec<u8>>;

/// Stops a master, spoils the last row of each of these tables, and starts it again.
async fn spoil(cluster: &mut Cluster, name: &str, tables: &[(&str, Spoil)]) {
    cluster.expect_error(ALARM_LINE);
    cluster.stop_cleanly(name).await.unwrap();
    let state = cluster.data_of(name).join("state");
    let live = state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap());
    let db =
        DB::open_cf(&Options::default(), &live, DB::list_cf(&Options::default(), &live).unwrap()).unwrap();
    for (table, spoil) in tables {
        let table = db.cf_handle(table).unwrap();
        let (key, value) = db.iterator_cf(table, IteratorMode::End).next().unwrap().unwrap();
        match spoil(value.into_vec()) {
            Some(value) => db.put_cf(table, key, value).unwrap(),
            None => db.delete_cf(table, key).unwrap(),
        }
        db.flush_cf(table).unwrap();
    }
    drop(db);
    cluster.restart(name).unwrap();
}

/// Lets a chunk want two replicas, and takes away its first member. That replica looks like garbage at once.
fn drop_a_member(mut row: Vec<u8>) -> Option<Vec<u8>> {
    // Each number ends with a byte below 128: format, handle, file, goal, references, two versions, count of members.
    let ends: Vec<usize> = (0..row.len()).filter(|at| row[*at] < 128).collect();
    assert_eq!((row[ends[3]], row[ends[7]]), (3, 3));
    (row[ends[3]], row[ends[7]]) = (2, 2);
    row.remove(ends[8]);
    Some(row)
}

/// Makes the spoiled master the leader, and waits until the alarm names it and it has handed over.
async fn lead_until_accused(cluster: &Cluster, name: &str, id: u64) {
    // Right after a restart, the list can still show an answer of the master's earlier process.
    let restarted = Instant::now();
    until_master_is(cluster, name, "back and up to date", |master| {
        let silence = master["silent_ms"].as_u64().map(Duration::from_millis);
        master["lag"] == 0 && silence.is_some_and(|silence| 2 * silence < restarted.elapsed())
    })
    .await;
    run_once(cluster, &format!("master transfer-leader m{id}"), &[]);
    until_status(cluster, |status| status.odd_masters == [id]).await;
    let is_other = async || (cluster.leader().await? != name).then_some(()).context("it still leads");
    eventually("another master leads", TIMEOUT, is_other).await.unwrap();
}

async fn check_nothing_was_deleted(cluster: &Cluster) {
    until_replicas(cluster, REPLICAS).await;
    assert_eq!(cluster.logged("garbage deleted"), [""; 0]);
    let shouted = cluster.logged(ALARM_LINE).concat();
    assert!(shouted.contains("ERROR") && !shouted.contains("private"), "{shouted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_that_lacks_a_chunk_leads_and_deletes_nothing() {
    let mut cluster = cluster_with_files(Shape { masters: 3, ..Shape::default() }).await;
    let odd = if cluster.leader().await.unwrap() == "master-2" { "master-3" } else { "master-2" };
    let id = id_of(&cluster, odd).await;
    spoil(&mut cluster, odd, &[("chunk", |_| None)]).await;
    lead_until_accused(&cluster, odd, id).await;
    let shown = until_fault_is_shown(&cluster).await;
    assert!(shown.contains(&format!("different on m{id}")) && shown.contains("table chunk, c"), "{shown}");
    see(&cluster, "states_differ", &["GfsStatesDiffer"]).await;

    // Users go on, but nothing is given up.
    assert_eq!(run(&cluster, "cat /private-b").stdout.len(), FILE_BYTES);
    printed(&run(&cluster, "rm /private-a"));
    assert!(refused(&cluster, "trash empty", 1).contains("deletions are stopped"));
    let backup = cluster.directory().join("backup");
    assert!(
        refused(&cluster, &format!("backup --unencrypted {}", backup.display()), 6)
            .contains("keep the older")
    );
    assert!(backup.exists());
    assert!(
        refused(&cluster, "cluster set --deletions true", 2).contains(&format!("gfs master remove m{id}"))
    );
    check_nothing_was_deleted(&cluster).await;

    // The steps of the manual.
    cluster.excuse(odd).unwrap();
    run_once(&cluster, &format!("master remove m{id}"), &[]);
    cluster.retire(odd).unwrap();
    cluster.join(Role::Master).unwrap();
    cluster.wait_until_up().await.unwrap();
    until_printed(&cluster, "cluster compare", &["--deletions true"]).await;
    printed(&run(&cluster, "cluster set --deletions true"));
    printed(&run(&cluster, "trash empty"));
    until_replicas(&cluster, REPLICAS / 2).await;
    check_no_alarm(&cluster).await.unwrap();
    assert_eq!(until_status(&cluster, |_| true).await.last_backup_ms, None);
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_other_members_and_names_deletes_nothing() {
    let mut cluster = cluster_with_files(Shape { masters: 3, closed: true, ..Shape::default() }).await;
    let odd = cluster.leader().await.unwrap();
    let id = id_of(&cluster, &odd).await;
    spoil(&mut cluster, &odd, &[("chunk", drop_a_member), ("name", |_| None), ("entry", |_| None)]).await;
    // A command that meets the missing entry would end the process.
    cluster.expect_error("the state is damaged");
    lead_until_accused(&cluster, &odd, id).await;
    let shown = until_fault_is_shown(&cluster).await;
    for row in
        ["table chunk, c", "table name, a name in e1: different", "table entry, e", "belongs to no file"]
    {
        assert!(shown.contains(row) && !shown.contains("private"), "{row}: {shown}");
    }
    check_nothing_was_deleted(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_master_that_lacks_a_chunk_deletes_nothing() {
    let mut cluster = cluster_with_files(Shape::default()).await;
    spoil(&mut cluster, "master-1", &[("chunk", |_| None)]).await;
    let status = until_status(&cluster, |status| status.deletions_stopped_ms.is_some()).await;
    assert!(status.faults[0].contains("the file's chunk does not exist"), "{status:?}");
    assert!(until_fault_is_shown(&cluster).await.contains("no master can be blamed"));
    check_nothing_was_deleted(&cluster).await;
    // The operator has the last word.
    printed(&run(&cluster, "cluster set --deletions true"));
    until_replicas(&cluster, REPLICAS - 3).await;
    assert!(!until_fault_is_shown(&cluster).await.contains("deletions are stopped"));
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_shadow_is_not_equal_and_backups_are_dated() {
    let mut cluster = cluster_with_files(Shape { shadows: 1, ..Shape::default() }).await;
    let shadow = id_of(&cluster, "shadow-1").await;
    cluster.kill("shadow-1").unwrap();
    assert!(refused(&cluster, "cluster compare", 5).contains(&format!("m{shadow} did not answer")));
    let before = until_status(&cluster, |_| true).await;
    assert!(before.round_ended_ms.is_some() && before.compared_equal_ms.is_some(), "{before:?}");
    assert_eq!((before.last_backup_ms, before.backup_due_ms), (None, None));
    refused(&cluster, "cluster compare", 5);
    assert_eq!(until_status(&cluster, |_| true).await, before);
    cluster.restart("shadow-1").unwrap();
    check_no_alarm(&cluster).await.unwrap();

    // A stop by an operator casts no doubt on a backup.
    printed(&run(&cluster, "cluster set --deletions false"));
    until_printed(&cluster, "cluster compare", &["stopped by an operator"]).await;
    printed(&run(
        &cluster,
        &format!("backup --unencrypted {}", cluster.directory().join("backup").display()),
    ));
    let hours_until_due =
        |status: CheckStatus| Some((status.backup_due_ms? - status.last_backup_ms?) / 3_600_000);
    assert_eq!(hours_until_due(until_status(&cluster, |_| true).await), Some(48));
    for (period, hours) in [("3h", Some(3)), ("0s", None)] {
        let set = json_lines(&run(&cluster, &format!("--json cluster set --backup-every {period}")));
        assert_eq!(set[0]["backup_every_ms"], hours.unwrap_or(0) * 3_600_000);
        assert_eq!(hours_until_due(until_status(&cluster, |_| true).await), hours);
    }
    refused(&cluster, "cluster set --backup-every 9999d", 2);
}
