//! Servers that are killed, and how soon the others know.

use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process};

const EARLY_ELECTION: &str = "most masters have lost the leader";
pub(crate) const END_REPORTED: &str = "a chunkserver is stopping or has ended";

/// The process that a chunkserver has started to report its crash.
fn crash_reporter_of(cluster: &Cluster, name: &str) -> Pid {
    let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.process_id(name).unwrap())).unwrap();
    let threads: Vec<_> = threads.flatten().map(|thread| thread.file_name()).collect();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let mut children = processes.filter_map(|process| {
        let status = std::fs::read_to_string(process.path().join("status")).ok()?;
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
        threads.iter().any(|thread| thread == parent).then(|| process.file_name().to_str()?.parse().ok())?
    });
    Pid::from_raw(children.next().unwrap()).unwrap()
}

pub(crate) async fn until_logged(cluster: &Cluster, part: &str) {
    let is_logged = async || {
        anyhow::ensure!(!cluster.logged(part).is_empty(), "not yet");
        Ok(())
    };
    eventually(part, TIMEOUT, is_logged).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_agree_that_a_killed_leader_is_gone() {
    kill_leaders(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_ten_elections_in_a_row_begin_early() {
    kill_leaders(10).await;
}

/// In every round the voters must start the election themselves, and not wait for Raft's timers.
async fn kill_leaders(rounds: usize) {
    let mut cluster =
        Cluster::start(Shape { masters: 3, chunkservers: 0, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    for round in 0..rounds {
        client.create_dir(format!("/before-{round}")).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let before = cluster.logged(EARLY_ELECTION).len();
        cluster.kill(&leader).unwrap();
        client.create_dir(format!("/after-{round}")).await.unwrap();
        assert!(
            cluster.logged(EARLY_ELECTION).len() > before,
            "round {round}: the masters waited for their timers"
        );
        cluster.restart(&leader).unwrap();
        cluster.wait_until_up().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_reporter_names_a_killed_chunkserver_and_no_other() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 4, closed: true, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let file = client.create("/log").replication(4).await.unwrap();
    file.append_padded("first").await.unwrap();
    file.read_at(0, 5).await.unwrap();
    let [paused, unwatched, killed, _] = &cluster.names(Role::Chunkserver)[..] else { panic!() };

    cluster.pause(paused).unwrap();
    kill_process(crash_reporter_of(&cluster, unwatched), Signal::KILL).unwrap();
    file.append_padded("second").await.unwrap();
    cluster.resume(paused).unwrap();
    assert_eq!(cluster.logged(END_REPORTED), Vec::<String>::new());

    // This is what systemd sends to the other processes of a crashed service.
    kill_process(crash_reporter_of(&cluster, killed), Signal::TERM).unwrap();
    cluster.kill(killed).unwrap();
    until_logged(&cluster, END_REPORTED).await;
    file.append_padded("third").await.unwrap();
    assert_eq!(file.read_at(0, 99).await.unwrap(), "firstsecondthird");
    until_logged(&cluster, "has ended: starting another").await;
}
