//! Servers that are killed, and how soon the others know.

use std::time::Duration;

use gfs_tests::{Cluster, Role, Shape, eventually};
use rustix::process::{Pid, Signal, kill_process};

const PATIENCE: Duration = Duration::from_secs(30);
const EARLY_ELECTION: &str = "most masters have lost the leader";
const END_REPORTED: &str = "a chunkserver is stopping or has ended";

/// The process that a chunkserver has started to watch it.
fn watcher_of(cluster: &Cluster, name: &str) -> Pid {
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

async fn until_logged(cluster: &Cluster, part: &str) {
    let is_logged = async || {
        anyhow::ensure!(!cluster.logged(part).is_empty(), "not yet");
        Ok(())
    };
    eventually(part, PATIENCE, is_logged).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_agree_that_a_killed_leader_is_gone() {
    let mut cluster =
        Cluster::start(Shape { masters: 3, chunkservers: 0, ..Shape::default() }).await.unwrap();
    let client = cluster.client().await.unwrap();
    // A busy machine can make the voters too slow, and Raft's timers act first. So there are several rounds.
    for round in 0..10 {
        client.mkdir(&format!("/before-{round}")).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let before = cluster.logged(EARLY_ELECTION).len();
        cluster.kill(&leader).unwrap();
        client.mkdir(&format!("/after-{round}")).await.unwrap();
        if cluster.logged(EARLY_ELECTION).len() > before {
            return;
        }
        cluster.restart(&leader).unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    panic!("the masters always waited for their timers");
}

#[tokio::test(flavor = "multi_thread")]
async fn watcher_reports_a_killed_chunkserver_and_no_other() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 4, closed: true, ..Shape::default() }).await.unwrap();
    let client = cluster.client().await.unwrap();
    let file = client.create("/log", 4).await.unwrap();
    file.append("first".into()).await.unwrap();
    file.read_at(0, 5).await.unwrap();
    let [paused, unwatched, killed, _] = &cluster.names(Role::Chunkserver)[..] else { panic!() };

    cluster.pause(paused).unwrap();
    kill_process(watcher_of(&cluster, unwatched), Signal::KILL).unwrap();
    file.append("second".into()).await.unwrap();
    cluster.resume(paused).unwrap();
    assert_eq!(cluster.logged(END_REPORTED), Vec::<String>::new());

    // This is what systemd sends to the other processes of a crashed service.
    kill_process(watcher_of(&cluster, killed), Signal::TERM).unwrap();
    cluster.kill(killed).unwrap();
    until_logged(&cluster, END_REPORTED).await;
    file.append("third".into()).await.unwrap();
    assert_eq!(file.read_at(0, 99).await.unwrap(), "firstsecondthird");
    until_logged(&cluster, "the watcher has ended: starting another").await;
}
