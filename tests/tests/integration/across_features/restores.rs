//! A restored or recovered group honours nothing from the lost period, and each file has a content that it once had.

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{EntryId, EventKind, File, Lock};
use gfs_tests::{Role, TIMEOUT};
use rand::RngExt;

use super::Model;
use super::events::Inbox;
use super::world::{VOLUME, World};

const LOST_STEPS: u32 = 10;

/// What clients have from the lost period.
struct Leftovers {
    lock: Lock,
    id: EntryId,
    growing: File,
}

/// The first rounds restore the root group, restore the volume, and recover the root group.
pub(super) async fn lose_and_restore(world: &mut World, model: &mut Model, round: u32) -> Result<()> {
    let (group, is_recovery) = (["/", VOLUME][round as usize % 2], round % 4 >= 2);
    let home = format!("{}/{}", group.trim_end_matches('/'), world.unique("round"));
    world.create_home(&home, 0o777).await?;
    let [large, growing, locked] = ["large", "growing", "locked"].map(|name| format!("{home}/{name}"));
    let [old, new] =
        [0, 1].map(|_| (0..3 * world.chunk_bytes).map(|_| world.dice.random()).collect::<Vec<u8>>());
    world.ann.write(&large, &old).await?;
    world.ann.write(&growing, vec![1; world.chunk_bytes - 100]).await?;
    world.ann.write(&locked, "").mode(0o666).await?;
    world.wait_until_coded(&large).await?;
    world.wait_until_coded(&growing).await?;
    // The session of a lock's holder is in the backup.
    world.ann.lock(&locked).await?.release().await?;

    let backup = world.cluster.directory().join(format!("backup{round}")).display().to_string();
    world.note(format!("back up, then lose the group {group}; recovery: {is_recovery}"));
    world.operate(&["backup", &backup, "--unencrypted"]);
    let mut lost_trees = model.trees.clone();
    lost_trees.retain(|tree| tree.path.starts_with(VOLUME) == (group == VOLUME));
    for _ in 0..if is_recovery { 0 } else { LOST_STEPS } {
        let tree = world.dice.random_range(0..lost_trees.len());
        lost_trees[tree].change_directory(world).await?;
    }
    world.ann.copy(&large, format!("{large}.snapshot")).await?;
    let file = world.ann.open(&large).await?;
    file.write_at(0, &new).await?;
    file.flush().await?;
    world.ann.remove(format!("{large}.snapshot")).forever().await?;
    world.wait_until_coded(&large).await?;
    let leftovers = Leftovers {
        lock: world.ann.lock(&locked).await?,
        id: world.ann.create_dir(format!("{home}/lost")).await?.id,
        growing: world.ann.open(&growing).await?,
    };
    leftovers.growing.write_at(world.chunk_bytes as u64 - 100, vec![2; 200]).await?;
    leftovers.growing.flush().await?;
    if group == "/" {
        model.inbox.step_in_place(world).await?;
    }

    replace_master(world, group, (!is_recovery).then_some(&backup)).await?;
    let content = world.ben.read(&large).await?;
    ensure!(content == old || content == new, "{large} has {} bytes that it never had", content.len());
    check_leftovers(world, &home, leftovers).await?;
    if group == "/" && !is_recovery {
        let resumed =
            world.ann.watch(&model.inbox.path).after(model.inbox.events.bookmark()).await?.next().await?;
        ensure!(
            resumed.as_ref().is_some_and(|event| event.kind == EventKind::Gap),
            "a bookmark from the lost period gives {resumed:?}"
        );
        model.inbox = Inbox::create(world).await?;
    }
    Ok(())
}

async fn replace_master(world: &mut World, group: &str, backup: Option<&String>) -> Result<()> {
    let name = world.cluster.masters_of(group).remove(0);
    let data = world.cluster.data_of(&name).display().to_string();
    if let Some(backup) = backup {
        world.cluster.lose_group(group)?;
        let backup = if group == VOLUME { format!("{backup}.volume-1") } else { backup.clone() };
        let address = world.cluster.address_of(&name).context("no address")?;
        let invitation = world.cluster.invitation_file(Role::Master).display().to_string();
        let needs_invitation = group == VOLUME && world.cluster.token_file().is_some();
        let invited = if needs_invitation { &["--invited", &invitation][..] } else { &[] };
        world.operate(&[&["restore", &backup, "--data", &data, "--listen", &address], invited].concat());
    } else {
        world.cluster.kill_group(group)?;
        world.operate(&["master", "recover", "--data", &data, "--give-up"]);
    }
    world.cluster.restart_group(group)?;
    world.cluster.wait_for_all_groups().await
}

async fn check_leftovers(
    world: &World,
    home: &str,
    Leftovers { lock, id, growing }: Leftovers,
) -> Result<()> {
    let later = world.ben.create_dir(format!("{home}/later")).await?.id;
    ensure!(later > id, "the id {later} is not above {id}");

    let locked = format!("{home}/locked");
    let second = world.ben.lock(&locked).wait(3 * TIMEOUT).await.context("the lock stays taken")?;
    ensure!(second.token() > lock.token(), "a fencing token is issued again");
    let late_write = async { lock.fs().open(&locked).await?.write_at(0, "late").await };
    ensure!(late_write.await.is_err(), "two clients hold {locked}, and the first one writes");
    tokio::time::timeout(TIMEOUT, lock.lost()).await.context("the first holder is not told")?;
    second.release().await?;

    let offset = world.chunk_bytes as u64 + 100;
    if growing.write_at(offset, "synced").await.is_ok() && growing.flush().await.is_ok() {
        let found = world.ben.open(format!("{home}/growing")).await?.read_at(offset, 6).await?;
        ensure!(found == "synced", "a write that was synced after the restore reads as {found:?}");
    }
    Ok(())
}
