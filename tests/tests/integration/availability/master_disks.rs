//! The disks of masters hang, fail for a while, or are damaged; and what operators are told without a quorum.

use std::time::Duration;

use anyhow::ensure;
use gfs_tests::{
    Cluster, DiskFault, DiskOperation, FailingDisks, Need, Role, Shape, TIMEOUT, eventually, require,
};
use rustix::io::Errno;

use crate::monitoring::health_checks::seen::{see, see_green, until_check_fails};
use crate::monitoring::metrics::http_get;
use crate::{complaint, json_lines, printed, run_once, until_printed};

/// Longer than both the timeout of one call and a stopping master's grace period.
const STALL: Duration = Duration::from_secs(4);

pub(crate) async fn start_with_failing_disks(shape: Shape) -> (Cluster, FailingDisks) {
    let mut cluster = Cluster::prepare(shape).unwrap();
    let disks = FailingDisks::install(&mut cluster).unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    (cluster, disks)
}

fn spare_masters(cluster: &Cluster) -> serde_json::Value {
    json_lines(&cluster.run_gfs(&["--json", "cluster", "status"]).unwrap())[0]["spare_masters"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_whose_disk_hangs_hands_over_until_it_answers() {
    require!(Need::Program("cc"));
    let (mut cluster, disks) =
        start_with_failing_disks(Shape { masters: 3, closed: false, ..Shape::default() }).await;
    cluster.expect_error("this master's disk hangs");
    see_green(&cluster).await;
    let old = cluster.leader().await.unwrap();
    let address = cluster.address_of(&old).unwrap();
    // No client writes, so only the master's own probe meets the hang.
    let operations = vec![DiskOperation::Write, DiskOperation::Sync];
    disks.begin(&old, &DiskFault { operations, error: None, one_in: 1 }).unwrap();
    let hands_over = async || {
        ensure!(cluster.leader().await? != old, "{old} still leads");
        Ok(())
    };
    eventually("another master leads", TIMEOUT, hands_over).await.unwrap();
    let check = until_check_fails(&cluster, "master_disk_hangs", |_| true).await;
    assert!(check["text"].as_str().unwrap().contains(&address), "{check}");
    see(&cluster, "master_disk_hangs", &[]).await;
    assert_eq!(spare_masters(&cluster), 0);
    run_once(&cluster, "master list", &["disk hangs", "can't tolerate the loss of any more"]);
    assert!(http_get(&address, "/readyz").await.unwrap().1.contains("disk hangs"));
    assert_eq!(cluster.logged_by(&old, "this master's disk hangs: check").len(), 1);
    run_once(&cluster, &format!("--masters {address} mkdir /through-the-old-leader"), &[]);
    let refused =
        cluster.run_gfs(&["master", "transfer-leader", check["subject"].as_str().unwrap()]).unwrap();
    assert!(complaint(&refused).contains("hangs"), "{refused:?}");

    disks.end(&old).unwrap();
    see_green(&cluster).await;
    assert_eq!(spare_masters(&cluster), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn master_that_stops_during_a_slow_sync_logs_no_error() {
    require!(Need::Program("cc"));
    let (mut cluster, disks) =
        start_with_failing_disks(Shape { shadows: 1, chunkservers: 0, ..Shape::default() }).await;
    // On a busy machine, the steps before the stop can take long enough for this.
    cluster.expect_error("this master's disk hangs");
    let shadow = cluster.names(Role::Shadow).remove(0);
    let stall = DiskFault { operations: vec![DiskOperation::Sync], error: None, one_in: 1 };
    disks.begin(&shadow, &stall).unwrap();
    run_once(&cluster, "mkdir /unsynced", &[]);
    let is_syncing = async || {
        ensure!(disks.hits(&shadow)?.values().any(|hits| *hits > 0), "no sync yet");
        Ok(())
    };
    eventually("the shadow syncs the entry", TIMEOUT, is_syncing).await.unwrap();
    // Freeze the leader, or it would cancel the append that waits for the sync.
    cluster.pause("master-1").unwrap();
    let end_stall = async {
        tokio::time::sleep(STALL).await;
        disks.end(&shadow)
    };
    tokio::try_join!(cluster.stop_cleanly(&shadow), end_stall).unwrap();
    assert_eq!(cluster.unexpected_errors(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn holding_the_version_waits_for_a_slow_sync() {
    require!(Need::Program("cc"));
    let (mut cluster, disks) = start_with_failing_disks(Shape { chunkservers: 0, ..Shape::default() }).await;
    let stall = DiskFault { operations: vec![DiskOperation::Sync], error: None, one_in: 1 };
    disks.begin("master-1", &stall).unwrap();
    std::thread::scope(|threads| {
        threads.spawn(|| {
            std::thread::sleep(STALL);
            disks.end("master-1").unwrap();
        });
        run_once(&cluster, "cluster set --hold-version true", &[]);
    });
    cluster.restart_cleanly("master-1").await.unwrap();
    let status = json_lines(&cluster.run_gfs(&["--json", "cluster", "status"]).unwrap()).remove(0);
    assert_eq!(status["version_held"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn master_outlives_errors_of_its_files_and_keeps_its_state() {
    require!(Need::Program("cc"));
    let (mut cluster, disks) = start_with_failing_disks(Shape { chunkservers: 0, ..Shape::default() }).await;
    cluster.expect_error("");
    run_once(&cluster, "mkdir /kept", &[]);
    // To a master these errors could mean that it is new, and the backup makes it open files.
    let operations = vec![DiskOperation::Open, DiskOperation::Stat, DiskOperation::List];
    disks.begin("master-1", &DiskFault { operations, error: Some(Errno::NOENT), one_in: 1 }).unwrap();
    let client = cluster.connect().await.unwrap();
    let has_failed = async || {
        if let Ok(Ok(mut backup)) = tokio::time::timeout(TIMEOUT / 60, client.admin().backup()).await {
            drop(backup.next().await);
        }
        drop(tokio::time::timeout(TIMEOUT / 60, client.create_dir("/more").parents()).await);
        ensure!(
            !cluster.logged("can't open the log and the state yet").is_empty(),
            "{}",
            cluster.log_of("master-1")
        );
        Ok(())
    };
    eventually("the master has closed its stores", TIMEOUT, has_failed).await.unwrap();
    disks.end("master-1").unwrap();
    cluster.wait_until_up().await.unwrap();
    run_once(&cluster, "ls /", &["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn master_with_a_damaged_table_is_replaced_as_its_error_says() {
    let mut cluster =
        Cluster::start(Shape { masters: 3, chunkservers: 0, ..Shape::default() }).await.unwrap();
    cluster.expect_error("");
    run_once(&cluster, "mkdir /kept", &[]);
    cluster.stop_cleanly("master-3").await.unwrap();
    let state = cluster.data_of("master-3").join("state");
    let live = state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap());
    for path in std::fs::read_dir(live).unwrap().map(|entry| entry.unwrap().path()) {
        if path.extension().is_some_and(|extension| extension == "sst") {
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[0] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
    cluster.restart_to_refuse("master-3").unwrap();
    let (_, log) = cluster.wait_for_end("master-3").await.unwrap();
    let last = log.lines().last().unwrap();
    assert!(last.contains("files are damaged") && last.contains("an empty directory"), "{log}");
    until_printed(&cluster, "cluster status", &["files are damaged, start it with an empty directory"]).await;
    cluster.empty_data("master-3", false).unwrap();
    cluster.restart("master-3").unwrap();
    until_printed(&cluster, "master list", &["3 masters vote: can tolerate the loss of 1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_quorum_is_explained_and_a_recovered_master_needs_a_backup() {
    let shape = Shape { masters: 3, chunkservers: 1, closed: false, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let names = cluster.names(Role::Master);
    let lost: Vec<String> = names[1..].iter().map(|name| cluster.address_of(name).unwrap()).collect();
    names[1..].iter().for_each(|name| cluster.kill(name).unwrap());
    let status = complaint(&cluster.run_gfs(&["cluster", "status"]).unwrap());
    for part in ["the masters have no quorum", &lost[0], &lost[1], "gfs master recover"] {
        assert!(status.contains(part), "{status}");
    }
    until_printed(&cluster, "cluster status --since 1h", &["No leader", &lost[0], &lost[1]]).await;
    let page = http_get(&cluster.address_of(&names[0]).unwrap(), "/").await.unwrap().1;
    assert!(page.contains(&lost[0]) && page.contains("gfs master recover"), "{page}");

    cluster.kill(&names[0]).unwrap();
    run_once(
        &cluster,
        &format!("master recover --data {} --give-up", cluster.data_of(&names[0]).display()),
        &[],
    );
    cluster.restart(&names[0]).unwrap();
    until_printed(&cluster, "cluster status", &["is the only master that is left"]).await;
    run_once(&cluster, &format!("backup {}/backup --unencrypted", cluster.directory().display()), &[]);
    let is_gone = async || {
        let status = printed(&cluster.run_gfs(&["cluster", "status"])?);
        ensure!(!status.contains("the only master"), "{status}");
        Ok(())
    };
    eventually("the backup counts", TIMEOUT, is_gone).await.unwrap();
}
