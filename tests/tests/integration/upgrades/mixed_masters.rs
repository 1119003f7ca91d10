//! Masters of two releases work in one group, and servers can return to their old program.

use std::time::Duration;

use gfs_client::fs::{Changes, Gfs, New, Result};
use gfs_tests::{Cluster, OldProgram, Release, Role, Shape, TIMEOUT, compare_states, eventually, require};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::release_at;
use crate::printed;

/// Number of random changes after each change of the group.
const CHANGES: usize = 250;

/// A cluster whose servers run the program of an older release.
pub(crate) async fn start_old(old: &OldProgram) -> Cluster {
    Cluster::start_for_upgrade(Shape { masters: 3, closed: false, ..Shape::default() }, old).await.unwrap()
}

async fn store(client: &Gfs, path: &str, content: &str) {
    client.upload(path, content.as_bytes()).only_new().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_return_to_release_5ff9131_while_the_version_is_held() {
    let release = Release::with_cluster_version(0);
    require!(release);
    let old = release.program().unwrap();
    let mut cluster = start_old(&old).await;
    let client = cluster.connect().await.unwrap();
    store(&client, "/before", "one\n").await;
    let mut names = cluster.names(Role::Master);
    names.push("chunkserver-1".to_owned());
    for (upgraded, name) in names.iter().enumerate() {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        if upgraded == 0 {
            printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "true"]).unwrap());
        }
    }
    store(&client, "/held", "two\n").await;
    cluster.wait_until_replicated().await.unwrap();
    // The masters don't keep the sums yet.
    let checked = printed(&cluster.run_gfs(&["fsck"]).unwrap());
    assert!(checked.starts_with("2 files, 2 chunks"), "{checked}");
    assert_eq!(printed(&cluster.run_gfs(&["du", "-s", "/"]).unwrap()), "8\t/\n");

    for name in &names {
        cluster.downgrade(name, old.path()).await.unwrap();
        cluster.wait_until_up().await.unwrap();
    }
    store(&client, "/after", "three\n").await;
    for (path, content) in [("/before", "one\n"), ("/held", "two\n"), ("/after", "three\n")] {
        assert_eq!(client.read_to_string(path).await.unwrap(), content, "{path}");
    }
}

/// The masters apply the same log. Each of them leads once, so that both releases also make log entries.
#[tokio::test(flavor = "multi_thread")]
async fn masters_of_two_releases_have_the_same_state() {
    compare_with_masters_of(Release::with_cluster_version(4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_of_cluster_version_15_have_the_same_state() {
    compare_with_masters_of(Release::with_cluster_version(15)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_of_release_8a99fd44_have_the_same_state() {
    compare_with_masters_of(release_at("8a99fd44")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_of_the_previous_release_have_the_same_state() {
    compare_with_masters_of(Release::previous()).await;
}

async fn compare_with_masters_of(release: Release) {
    require!(release);
    let old = release.program().unwrap();
    let mut cluster = start_old(&old).await;
    let client = cluster.connect().await.unwrap();
    let mut random = SmallRng::seed_from_u64(1);
    let leader = cluster.leader().await.unwrap();
    for name in cluster.names(Role::Master).iter().filter(|name| **name != leader) {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        change_at_random(&client, &mut random).await;
        compare_states(&cluster).await.unwrap();
    }
    // Old releases give up their hand-over after a second, and can then be elected again.
    eventually("a master of this release leads", TIMEOUT, async || {
        cluster.restart_cleanly(&leader).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        anyhow::ensure!(cluster.leader().await? != leader, "{leader} was elected again");
        Ok(())
    })
    .await
    .unwrap();
    change_at_random(&client, &mut random).await;
    compare_states(&cluster).await.unwrap();
}

/// Makes random changes. Refusals are expected.
async fn change_at_random(client: &Gfs, random: &mut SmallRng) {
    let mut done = 0;
    for _ in 0..CHANGES {
        match change(client, random).await {
            Ok(()) => done += 1,
            Err(error) if error.is_timeout() => panic!("{error}"),
            Err(_) => {}
        }
    }
    assert!(done > CHANGES / 10, "only {done} changes were accepted");
}

fn some_path(random: &mut SmallRng) -> String {
    let depth = random.random_range(1..4);
    (0..depth).map(|_| ["/a", "/b", "/c"][random.random_range(0..3)]).collect()
}

async fn change(client: &Gfs, random: &mut SmallRng) -> Result<()> {
    let path = some_path(random);
    let other = some_path(random);
    let size = random.random_range(1..200_000_u64);
    let changes = Changes::new().mode(0o640).modified_now().trash(Duration::from_millis(size));
    match random.random_range(0..16) {
        0 | 1 => client.make(&path, New::directory().changes(changes)).await.map(drop),
        2..=4 => {
            let content = vec![7; usize::try_from(size).unwrap_or_default()];
            client.upload(&path, &content[..]).await.map(drop)
        }
        5 | 6 => client.open(&path).await?.append("a line\n").await.map(drop),
        7 => client.open(&path).await?.truncate(size / 2).await.map(drop),
        8 => client.copy(&path, &other).await.map(drop),
        9 => client.rename(&path, &other).replace().await.map(drop),
        10 => client.hard_link(&path, &other).await.map(drop),
        11 => client.remove(&path).recursive().await,
        12 => client.restore(&path).await.map(drop),
        13 => client.change(&path, changes.replication(2)).await.map(drop),
        14 => client.set_extended(&path, "user.a", "value").await.map(drop),
        _ => {
            let held = client.open(&path).await?.hold().await?;
            client.remove(&path).await?;
            held.write_at(0, "held").await
        }
    }
}
