//! Tests of masters that restart with an empty directory, with an older copy of their directory, or at
//! another address.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::random::SeededRandom;

use super::group::{
    Running, Stopped, TIMEOUT, bootstrap, exists, group, leader, make, own_address, start, start_at, until,
    voters,
};
use crate::StartMode;
use crate::identity::{DataDir, MemberIdentity};
use crate::membership::CHECK_PERIOD;

/// The same port at a new loopback address.
fn on_another_host(address: &str) -> String {
    let (_, port) = address.rsplit_once(':').unwrap();
    own_address().replace(":0", &format!(":{port}"))
}

#[tokio::test(start_paused = true)]
async fn new_master_at_same_address_replaces_dead_voter() {
    let mut group = group().await;
    let leads = leader(&group).await;
    let lost = group.remove((leads + 1) % 3).kill().await;
    let old = lost.id;
    let joining = group[0].joining(false);
    let anew = start_at(tempfile::tempdir().unwrap(), &lost.address, joining).await;
    let new = anew.id();
    assert_ne!(new, old);
    let replaced = || {
        let members = group[0].node.membership();
        members.iter().any(|member| member.id == new && member.voter)
            && !members.iter().any(|member| member.id == old)
    };
    until("the new master votes in place of the old one", replaced).await;
    assert_eq!(voters(&group[0].node), 3);
    // Stop another master. The new master and the remaining one are still a majority.
    let next = group.pop().unwrap().kill().await;
    group.push(anew);
    tokio::time::timeout(TIMEOUT, make(&group, "after")).await.unwrap();
    drop(next);
}

#[tokio::test(start_paused = true)]
async fn moved_master_keeps_its_vote() {
    let mut group = group().await;
    let leads = leader(&group).await;
    let moved = group.remove((leads + 1) % 3).kill().await;
    let (id, before) = (moved.id, moved.address);
    let anew = start_at(moved.dir, &own_address(), moved.start_mode).await;
    assert!(anew.id() == id && anew.address != before);
    let known = || {
        let members = group[0].node.membership();
        members.iter().any(|member| member.id == id && member.voter && member.address == anew.address)
    };
    until("the others know its new address", known).await;
    let leads = leader(&group).await;
    let last = make(&group, "before").await;
    anew.applies(last).await;
    // Stop the third master, so that the group needs the vote of the moved one.
    let third = group.remove(1 - leads).kill().await;
    group.push(anew);
    make(&group, "after").await;
    drop(third);
}

/// Copies a directory. No process may be using it.
pub(super) fn copy_all(from: &Path, to: &Path) {
    for item in std::fs::read_dir(from).unwrap() {
        let (source, target) = (item.as_ref().unwrap().path(), to.join(item.as_ref().unwrap().file_name()));
        if source.is_dir() {
            std::fs::create_dir(&target).unwrap();
            copy_all(&source, &target);
        } else {
            std::fs::copy(&source, &target).unwrap();
        }
    }
}

fn voters_of(running: &Running) -> BTreeSet<MasterId> {
    let members = running.node.membership().into_iter();
    members.filter(|member| member.voter).map(|member| member.id).collect()
}

#[tokio::test(start_paused = true)]
async fn two_learners_promoted_together_both_vote() {
    let mut group = group().await;
    let leads = leader(&group).await;
    let lost = group.remove((leads + 1) % 3).kill().await;
    // Both new masters start as shadows, so that neither is promoted before the other is ready.
    let new = start(group[0].joining(true)).await;
    let anew = start_at(tempfile::tempdir().unwrap(), &lost.address, group[0].joining(true)).await;
    let both = [&new, &anew];
    let have_caught_up = |running: &Running| {
        let lags = running.node.replication_lags();
        both.iter().all(|both| lags.iter().any(|(id, lag)| *id == both.id() && *lag == 0))
    };
    until("both have caught up", || group.iter().any(have_caught_up)).await;
    for running in both {
        let telling = async {
            let (id, address) = (running.id(), &running.address);
            while group[leader(&group).await].node.add_learner(id, address, false).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, telling).await.unwrap();
    }
    let all = BTreeSet::from([group[0].id(), group[1].id(), new.id(), anew.id()]);
    until("both vote", || voters_of(&group[0]) == all).await;
}

#[tokio::test(start_paused = true)]
async fn leader_does_not_flood_follower_that_lost_entries() {
    let mut group = group().await;
    make(&group, "early").await;
    let leads = leader(&group).await;
    group.swap(0, leads);
    let first_term = group[0].node.leadership().borrow().term;
    let stopped = group.pop().unwrap().kill().await;
    until("the directory is unlocked", || DataDir::open(stopped.dir.path(), &SeededRandom::new(1)).is_ok())
        .await;
    let copy = tempfile::tempdir().unwrap();
    copy_all(stopped.dir.path(), copy.path());
    let follower = stopped.restart().await;
    let last = make(&group, "acknowledged").await;
    follower.applies(last).await;
    // Wait for the acknowledgement: the follower may apply an entry before the leader knows that the follower
    // has it.
    let heard = || group[0].node.replication_lags().contains(&(follower.id(), 0));
    until("the leader has its acknowledgement", heard).await;
    let stopped = follower.kill().await;
    let forgetful = start_at(copy, &stopped.address, stopped.start_mode).await;
    let sent = || group.iter().map(|running| running.node.network().sent_to(forgetful.id())).sum::<u64>();
    let term = || group[0].node.leadership().borrow().term;
    let before = sent();
    make(&group, "next").await;
    until("the forgetful member is sent the next entry", || sent() > before).await;
    let before = sent();
    let again = until("the same entries are sent again many times", || sent() >= before + 20);
    assert!(tokio::time::timeout(Duration::from_millis(500), again).await.is_err());
    make(&group, "after").await;
    // The leader that received the acknowledgement of the missing entries doesn't send them again. A leader
    // of a later term doesn't know of the acknowledgement, and may send them.
    assert!(*forgetful.node.watch_applied_index().borrow() < last || term() > first_term);
}

#[tokio::test(start_paused = true)]
async fn master_that_moved_while_others_were_down_is_found() {
    let mut group = group().await;
    make(&group, "early").await;
    let moving = group.pop().unwrap().kill().await;
    // Commit an entry that the moving master misses, so that it can't become the leader. As the leader, it
    // would contact the others itself.
    make(&group, "without-it").await;
    let mut stopped = Vec::new();
    for running in group {
        stopped.push(running.kill().await);
    }
    let address = on_another_host(&moving.address);
    let moved = start_at(moving.dir, &address, moving.start_mode).await;
    // Wait long enough for the moved master to ask whether it is still a member.
    tokio::time::sleep(5 * CHECK_PERIOD).await;
    let mut group = Vec::new();
    for stopped in stopped {
        group.push(stopped.restart().await);
    }
    moved.applies(make(&group, "late").await).await;
}

#[tokio::test(start_paused = true)]
async fn master_that_moved_right_after_joining_is_found() {
    let first = start(bootstrap()).await;
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = DataDir::open(dir.path(), &SeededRandom::new(1)).unwrap();
    // Join with an address at which no server listens.
    let id = first.node.join(data_dir.uuid(), "127.0.0.1:1", true).await.unwrap();
    data_dir.become_member(MemberIdentity { cluster: first.node.cluster(), id }).unwrap();
    drop(data_dir);
    let moved = start_at(dir, &own_address(), first.joining(true)).await;
    let last = make(&[first], "after").await;
    moved.applies(last).await;
}

#[tokio::test(start_paused = true)]
async fn replaced_master_stops_and_says_what_to_do() {
    let mut group = group().await;
    let leads = leader(&group).await;
    let lost = group.remove((leads + 1) % 3).kill().await;
    let anew = start_at(tempfile::tempdir().unwrap(), &lost.address, group[0].joining(false)).await;
    let all = BTreeSet::from([group[0].id(), group[1].id(), anew.id()]);
    until("the new master votes in place of the old one", || voters_of(&group[0]) == all).await;
    let anew = anew.kill().await;
    let back = start_at(lost.dir, &lost.address, lost.start_mode).await;
    let ended = tokio::time::timeout(TIMEOUT, back.node.until_failed()).await.unwrap().to_string();
    assert!(ended.contains("no member of the group any more") && ended.contains("--join"), "{ended}");
    back.kill().await;
    // Check that the new master works in place of the old one.
    let anew = anew.restart().await;
    anew.applies(make(&group, "after").await).await;
}

#[tokio::test(start_paused = true)]
async fn replaced_shadow_is_removed_from_the_group() {
    let first = start(bootstrap()).await;
    let lost = start(first.joining(true)).await.kill().await;
    let anew = start_at(tempfile::tempdir().unwrap(), &lost.address, first.joining(true)).await;
    let ids = || first.node.membership().iter().map(|member| member.id).collect::<Vec<_>>();
    until("the old one is removed", || ids() == [first.id(), anew.id()]).await;
    assert_ne!(anew.id(), lost.id);
}

/// Starts stopped masters at these addresses. The first one is not told where the others are.
async fn start_moved(stopped: Vec<Stopped>, addresses: &[String]) -> Vec<Running> {
    let mut group = Vec::new();
    for (at, (master, address)) in stopped.into_iter().zip(addresses).enumerate() {
        let start_mode = if at == 0 { bootstrap() } else { joining(addresses) };
        group.push(start_at(master.dir, address, start_mode).await);
    }
    group
}

fn joining(masters: &[String]) -> StartMode {
    StartMode::Join { masters: masters.to_vec(), shadow: false }
}

/// Stops all masters at the same time.
async fn stop_all(group: Vec<Running>) -> Vec<Stopped> {
    futures::future::join_all(group.into_iter().map(Running::kill)).await
}

#[tokio::test(start_paused = true)]
async fn masters_that_all_moved_find_each_other() {
    let group = group().await;
    make(&group, "early").await;
    let mut stopped = stop_all(group).await;
    let addresses: Vec<_> = stopped.iter().map(|master| on_another_host(&master.address)).collect();
    // One of them is down, so both others are needed.
    let late = stopped.pop().unwrap();
    let mut group = start_moved(stopped, &addresses).await;
    make(&group, "two").await;
    group.push(start_at(late.dir, &addresses[2], joining(&addresses)).await);
    let last = make(&group, "three").await;
    group[2].applies(last).await;
    let listed = |running: &Running| {
        let members = running.node.membership().into_iter();
        members.map(|member| member.address).collect::<BTreeSet<_>>()
    };
    let new = || group.iter().all(|running| listed(running) == addresses.iter().cloned().collect());
    until("the membership has the new addresses", new).await;

    // Each master gets the former address of another one.
    let stopped = stop_all(group).await;
    let mut rotated = addresses.clone();
    rotated.rotate_left(1);
    let group = start_moved(stopped, &rotated).await;
    let last = make(&group, "rotated").await;
    for running in &group {
        running.applies(last).await;
        assert!(exists(&running.node, "early") && exists(&running.node, "three"));
    }
}
