//! Masters that are restored from a backup lose nothing, whichever form the chunks have got since.

use anyhow::ensure;
use gfs_client::fs::{Changes, Coding};
use gfs_proto::pb::ReplicaState;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually, explain_chunks, set_code};

use super::paused::{PausedConversion, Step, at_each_step};
use super::{CHUNK_BYTES, COLD, CodedCluster, FILE, random_bytes};
use crate::security::authentication::{closed, operate};

/// Leaves room to grow in the second chunk.
const LENGTH: usize = 2 * CHUNK_BYTES - 100_000;

/// Writes to a file, and to its expected content.
async fn write(coded: &CodedCluster, path: &str, content: &mut Vec<u8>, offset: usize, length: usize) {
    let bytes = random_bytes(length, offset as u64);
    let file = coded.fs.open(path).await.unwrap();
    file.write_at(offset as u64, &bytes).await.unwrap();
    file.flush().await.unwrap();
    content.resize(content.len().max(offset + length), 0);
    content[offset..offset + length].copy_from_slice(&bytes);
}

/// Returns the file with the backup of this group.
fn back_up(cluster: &Cluster, group: &str) -> String {
    let backup = cluster.directory().join("backup").display().to_string();
    operate(cluster, &["backup", &backup, "--unencrypted"]);
    if group == COLD { format!("{backup}.volume-1") } else { backup }
}

/// A volume must be in a secured cluster.
fn lose_and_restore(cluster: &mut Cluster, group: &str, backup: &str) {
    cluster.lose_group(group).unwrap();
    let master = cluster.masters_of(group).remove(0);
    let (data, address) = (cluster.data_of(&master), cluster.address_of(&master).unwrap());
    let invitation = cluster.invitation_file(Role::Master);
    let mut restore = vec!["restore", backup, "--data", data.to_str().unwrap(), "--listen", &address];
    if group == COLD {
        restore.extend(["--invited", invitation.to_str().unwrap()]);
    }
    operate(cluster, &restore);
    cluster.restart_group(group).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_masters_find_the_newest_form_of_each_chunk() {
    let mut coded = CodedCluster::start("2+2", 5).await;
    let fs = coded.fs.clone();
    for directory in ["/later", "/cold/back"] {
        fs.create_dir(directory).await.unwrap();
    }
    let original = random_bytes(LENGTH, 1);
    let paths = [
        "/later/same",
        "/later/appended",
        "/cold/back/appended",
        "/cold/appended",
        "/cold/grown",
        "/cold/copied",
        "/cold/cut",
    ];
    for path in paths {
        fs.upload(path, &original[..]).await.unwrap();
    }
    for path in &paths[2..] {
        coded.until_coded(path).await;
    }
    fs.copy("/cold/copied", "/cold/snapshot").await.unwrap();
    let backup = back_up(&coded.cluster, "/");

    let mut files = paths.map(|path| (path, original.clone()));
    fs.change("/cold/back", Changes::new().coding(Coding::none())).await.unwrap();
    for (path, content) in &mut files {
        match path.rsplit('/').next().unwrap() {
            "appended" => write(&coded, path, content, LENGTH, 5000).await,
            "grown" => write(&coded, path, content, LENGTH, CHUNK_BYTES).await,
            "copied" => write(&coded, path, content, 7, 5000).await,
            "cut" => {
                content.truncate(CHUNK_BYTES - 7);
                fs.open(*path).await.unwrap().truncate(content.len() as u64).await.unwrap();
            }
            _ => {}
        }
    }
    set_code(&fs, "/later", "2+2".parse().unwrap()).await.unwrap();
    for path in paths {
        if path.starts_with("/cold/back") {
            coded.until_replicated(path).await;
        } else {
            coded.until_coded(path).await;
        }
    }

    lose_and_restore(&mut coded.cluster, "/", &backup);
    coded.assert_content("/cold/snapshot", &original).await;
    for (path, content) in &files {
        coded.assert_content(path, content).await;
    }
    // The backup has no code for this directory, so these are the shards of the lost period.
    coded.until_coded("/later/same").await;
    for (path, content) in &mut files {
        write(&coded, path, content, 9, 100).await;
        coded.assert_content(path, content).await;
    }
}

/// When the masters are lost.
#[derive(Clone, Copy)]
enum Loss {
    AtTheStep,
    /// The conversion has ended, and the pieces of the former form are deleted.
    Afterwards,
}

async fn restore_backup_of_step(shape: Shape, group: &str, loss: Loss, step: Step) {
    let mut paused = PausedConversion::start(shape, group, step).await;
    let progress = paused.counts("grant::");
    let backup = back_up(&paused.coded.cluster, group);
    assert_eq!(paused.counts("grant::"), progress, "the leader has left the step");
    match (loss, step) {
        (Loss::AtTheStep, _) => paused.crash(),
        (Loss::Afterwards, Step::Coding(_)) => {
            paused.resume().await;
            paused.coded.until_coded(FILE).await;
        }
        (Loss::Afterwards, Step::Decoding(_)) => {
            paused.resume().await;
            paused.coded.until_replicated(FILE).await;
        }
    }
    let PausedConversion { coded, bytes, .. } = &mut paused;
    lose_and_restore(&mut coded.cluster, group, &backup);
    coded.cluster.wait_for_all_groups().await.unwrap();
    coded.assert_content(FILE, bytes).await;
    let has_all_pieces = async || {
        let chunk = explain_chunks(&coded.fs, FILE).await?.remove(0);
        let whole = chunk.replicas.iter().filter(|piece| piece.state() == ReplicaState::Whole).count();
        let wanted = if chunk.code.is_empty() { 3 } else { 4 };
        ensure!(whole >= wanted, "{chunk:?}");
        Ok(())
    };
    eventually("one form is complete", TIMEOUT, has_all_pieces).await.unwrap();
    write(coded, FILE, bytes, 9, 100).await;
    coded.assert_content(FILE, bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn masters_are_lost_at_each_step_of_a_conversion() {
    at_each_step(async |step: Step| {
        restore_backup_of_step(Shape::default(), "/", Loss::AtTheStep, step).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn masters_are_backed_up_at_each_step_of_a_conversion() {
    at_each_step(async |step: Step| {
        restore_backup_of_step(Shape::default(), "/", Loss::Afterwards, step).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn secured_volume_is_lost_at_each_step_of_a_conversion() {
    at_each_step(async |step: Step| restore_backup_of_step(closed(), COLD, Loss::AtTheStep, step).await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn secured_volume_is_backed_up_at_each_step_of_a_conversion() {
    at_each_step(async |step: Step| restore_backup_of_step(closed(), COLD, Loss::Afterwards, step).await)
        .await;
}
