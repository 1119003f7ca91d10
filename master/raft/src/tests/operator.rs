//! Tests of what operators do with a group of masters: add and remove masters, choose the leader, make and
//! restore backups, and recover from a lost quorum.

use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::random::SeededRandom;
use gfs_proto::{Environment, Error};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::group::{
    Running, TIMEOUT, bootstrap, exists, group, leader, make, own_address, start, start_at, until, voters,
};
use crate::admin::new_group;
use crate::identity::DataDir;
use crate::{Node, StartMode};

/// Requests a change from the current leader, again and again, until the change is done or refused.
async fn ask_leader(
    group: &[Running],
    change: impl AsyncFn(&Node) -> gfs_proto::Result<()>,
) -> gfs_proto::Result<()> {
    let asking = async {
        loop {
            match change(&group[leader(group).await].node).await {
                Err(Error::NotLeader { .. } | Error::Unavailable { .. }) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                decided => return decided,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, asking).await.unwrap()
}

/// Repeats the request until `id` leads, because another voter may win an election.
pub(super) async fn make_leader(group: &[Running], id: MasterId) {
    ask_leader(group, async |node| node.transfer_leadership_to(id).await.map(drop)).await.unwrap();
}

async fn remove(group: &[Running], id: MasterId) -> gfs_proto::Result<()> {
    ask_leader(group, async |node| node.remove(id).await).await
}

#[tokio::test(start_paused = true)]
async fn operator_can_add_and_remove_masters() {
    let mut group = group().await;
    let shadow = start(group[0].joining(true)).await;
    group.push(shadow);
    let last = make(&group, "early").await;
    group[3].applies(last).await;
    let promoted = group[3].id();
    ask_leader(&group, async |node| node.promote(promoted).await).await.unwrap();
    until("four vote", || voters(&group[3].node) == 4).await;
    // Remove the leader twice. Each time, it must hand over leadership before it can be removed.
    for size in [3, 2] {
        let leads = leader(&group).await;
        let id = group[leads].id();
        remove(&group, id).await.unwrap();
        // Repeat the request, as a client does after a lost answer.
        remove(&group, id).await.unwrap();
        let gone = group.remove(leads);
        tokio::time::timeout(TIMEOUT, gone.node.until_removed()).await.expect("the master stops");
        until("no master lists the former leader", || {
            group
                .iter()
                .all(|running| voters(&running.node) == size && running.node.membership().len() == size)
        })
        .await;
        gone.kill().await;
    }
    make(&group, "late").await;
    assert!(matches!(remove(&group, MasterId::from_raw(77)).await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn removal_that_costs_the_quorum_is_refused() {
    let mut group = group().await;
    let leads = leader(&group).await;
    let dead = group.remove((leads + 1) % 3).kill().await;
    let alive = group[0].id();
    let refused = remove(&group, alive).await.unwrap_err().to_string();
    assert!(refused.contains(&dead.id.to_string()), "{refused}");
    remove(&group, dead.id).await.unwrap();
    // The removed master starts again at another address. It must learn that it was removed.
    let back = start_at(dead.dir, &own_address(), dead.start_mode).await;
    let ended = tokio::time::timeout(TIMEOUT, back.node.until_failed()).await.unwrap().to_string();
    assert!(ended.contains("no member of the group any more"), "{ended}");
    assert_eq!(group[0].node.membership().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn operator_chooses_the_leader() {
    let group = group().await;
    let next = group[(leader(&group).await + 1) % 3].id();
    let leads =
        || group.iter().any(|running| running.id() == next && running.node.leadership().borrow().leading);
    make_leader(&group, next).await;
    until("the chosen master leads", leads).await;
    make_leader(&group, next).await;
    assert!(leads());
}

/// The bytes of a backup.
async fn back_up(node: &Node) -> Vec<u8> {
    let (parts, mut queue) = mpsc::channel(2);
    let node = node.clone();
    let sending = tokio::spawn(async move { node.send_backup(&parts).await });
    let (mut bytes, mut is_complete) = (Vec::new(), false);
    while let Some(part) = queue.recv().await {
        let part = part.unwrap();
        bytes.extend_from_slice(&part.data);
        is_complete = part.last;
    }
    sending.await.unwrap().unwrap();
    assert!(is_complete);
    bytes
}

async fn restore(bytes: Vec<u8>, dir: &TempDir) -> gfs_proto::Result<new_group::FoundedGroup> {
    let source = std::io::Cursor::new(bytes);
    new_group::restore_with_access(
        source,
        dir.path(),
        "127.0.0.1:1",
        new_group::RestoredAccess::AsInBackup,
        &Environment::real(),
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_group_can_be_restored_from_a_backup() {
    let lost = group().await;
    make(&lost, "kept").await;
    let backup = back_up(&lost[leader(&lost).await].node).await;
    let last = make(&lost, "too late").await;
    let joined = start(lost[0].joining(true)).await;
    let cluster = lost[0].node.cluster();

    let dir = tempfile::tempdir().unwrap();
    let founded = restore(backup, &dir).await.unwrap();
    assert!(founded.cluster == cluster && founded.master > joined.id(), "{founded:?}");
    let first = start_at(dir, &own_address(), StartMode::Join { masters: Vec::new(), shadow: false }).await;
    let second = start(first.joining(false)).await;
    let group = vec![first, second];
    until("both vote", || voters(&group[1].node) == 2).await;
    let next = make(&group, "new").await;
    assert!(next > last, "clients refuse a log index below the last one that they saw");
    group[1].applies(next).await;
    for running in &group {
        assert!(exists(&running.node, "kept") && exists(&running.node, "new"));
        assert!(!exists(&running.node, "too late"));
        assert_eq!(running.node.membership().len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_or_newer_backup_file_is_refused() {
    let first = start(bootstrap()).await;
    make(std::slice::from_ref(&first), "kept").await;
    let backup = back_up(&first.node).await;
    let dir = tempfile::tempdir().unwrap();
    let step = backup.len() / 23;
    for at in (0..backup.len()).step_by(step) {
        let mut flipped = backup.clone();
        flipped[at] ^= 0x10;
        for bad in [flipped, backup[..at].to_vec()] {
            let refused = restore(bad, &dir).await.unwrap_err();
            assert!(matches!(refused, Error::BadArgument { .. }), "byte {at}: {refused}");
        }
    }
    let refused = restore([&backup[..], b"more"].concat(), &dir).await.unwrap_err().to_string();
    assert!(refused.contains("follows its end"), "{refused}");
    let mut newer = backup.clone();
    newer[11] += 1;
    let refused = restore(newer, &dir).await.unwrap_err();
    assert!(matches!(refused, Error::UnsupportedVersion { found: 2, .. }), "{refused}");
    assert!(!dir.path().join("state").exists() && !dir.path().join("restoring").exists());
    restore(backup.clone(), &dir).await.unwrap();
    let refused = restore(backup, &dir).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to a master already"), "{refused}");
}

/// Waits until a master stops. Returns whether it stopped because it is no longer a member.
async fn end_of(node: &Node) -> bool {
    tokio::select! {
        error = node.until_failed() => error.to_string().contains("no member of the group any more"),
        () = node.until_removed() => true,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surviving_master_founds_a_new_group() {
    let group = group().await;
    let last = make(&group, "kept").await;
    for running in &group {
        running.applies(last).await;
    }
    let mut stopped = Vec::new();
    for running in group {
        stopped.push(running.kill().await);
    }
    let survivor = stopped.pop().unwrap();
    let environment = Environment::real();
    until("the directory is unlocked", || DataDir::open(survivor.dir.path(), &SeededRandom::new(1)).is_ok())
        .await;
    let found = new_group::inspect_directory(survivor.dir.path(), &environment).await.unwrap();
    assert!(found.id == survivor.id && found.members.len() == 3 && found.last.1 >= last, "{found:?}");
    assert!(found.date <= environment.clock.wall());
    // Recover twice: a second attempt must also work, because the first one may be interrupted.
    new_group::recover_from_directory(survivor.dir.path(), &environment).await.unwrap();
    let founded = new_group::recover_from_directory(survivor.dir.path(), &environment).await.unwrap();
    let first = start_at(survivor.dir, &survivor.address, survivor.start_mode).await;
    assert_eq!(first.id(), founded.master);
    let next = make(std::slice::from_ref(&first), "after").await;
    assert!(next > last && exists(&first.node, "kept"));
    assert_eq!(first.node.membership().len(), 1);
    // The two other masters are a majority of the former group. They must still stop instead of electing a
    // leader. Only a master with an empty directory can join the new group.
    let mut formers = vec![stopped.pop().unwrap().restart().await, stopped.pop().unwrap().restart().await];
    while !formers.is_empty() {
        let ends = formers.iter().map(|former| Box::pin(end_of(&former.node)));
        let ended = tokio::time::timeout(TIMEOUT, futures::future::select_all(ends)).await;
        let (was_removed, at, _) = ended.expect("a former master stops");
        assert!(was_removed && !formers[at].node.leadership().borrow().leading, "a former master leads");
        formers.remove(at).kill().await;
    }
    let second = start(first.joining(false)).await;
    until("the new master votes", || voters(&first.node) == 2).await;
    let group = [first, second];
    let last = make(&group, "late").await;
    group[1].applies(last).await;
}
