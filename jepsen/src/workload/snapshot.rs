//! Makes snapshots of a file while clients append to it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, Gfs};
use rand::RngExt;
use tokio::time::Instant;

use super::append::{LAST, LAST_PRODUCER, record, scan_chunks};
use super::{LAST_TIMEOUT, Minimum, Scene, TIMEOUT, Workload, demand, despite_faults, with_retries};
use crate::check::snapshot::{Call, Reply, check};
use crate::history::outcome::Outcome;

const ROOT: &str = "/snapshot";
const PATH: &str = "/snapshot/log";
/// One in this many clients also makes snapshots, starting with the first.
const COPIERS: u64 = 4;
/// The numbers of a client's snapshots start at the client's number times this.
const COPIES_PER_CLIENT: u64 = 1000;
/// Maximum number of snapshots of a client. Each snapshot ends the leases of the file, which delays appends.
const COPIES_MAX: u64 = 12;
/// Time between the first two snapshots.
const PAUSE_MS: std::ops::Range<u64> = 100..600;
/// Factor by which the time between two snapshots grows, so that long runs still make snapshots near their
/// end.
const PAUSE_GROWS: f64 = 1.4;
const PAYLOAD_BYTES: std::ops::Range<usize> = 0..2000;

pub(super) const WORKLOAD: Workload = Workload {
    name: "snapshot",
    minimum: Minimum { all_per_second: 3, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    ..Workload::PLAIN
};

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    client.create_dir(scene.path(ROOT)).parents().await?;
    client.create(scene.path(PATH)).await?;
    Ok(())
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let mut dice = scene.dice(number);
    let client = scene.connect(TIMEOUT).await?;
    let file = despite_faults(|| client.open(scene.path(PATH))).await?;
    let mut process = scene.recorder.process();
    let copies = if number.is_multiple_of(COPIERS) { COPIES_MAX } else { 0 };
    let first = number * COPIES_PER_CLIENT;
    let mut copies = (first..first + copies).peekable();
    let mut pause = Duration::from_millis(dice.random_range(PAUSE_MS));
    let mut due = Instant::now() + pause;
    let mut sequence = 0;
    while scene.goes_on_after(process.performed()) {
        if let Some(copy) = copies.next_if(|_| due <= Instant::now()) {
            let make = async {
                let made = client.copy(scene.path(PATH), scene.path(&format!("{ROOT}/{copy}"))).await;
                Outcome::of_mutation(made.map(|()| Reply::Made))
            };
            process.perform(Call::Snapshot { copy }, make).await?;
            pause = pause.mul_f64(PAUSE_GROWS);
            due = Instant::now() + pause;
            continue;
        }
        scene.rest().await;
        sequence += 1;
        let mut payload = vec![0; dice.random_range(PAYLOAD_BYTES)];
        dice.fill(&mut payload[..]);
        let (record, bytes) = record(number, sequence, &payload)?;
        let append = async { Outcome::of_mutation(file.append_padded(bytes).await.map(Reply::At)) };
        process.perform(Call::Append(record), append).await?;
    }
    Ok(())
}

async fn finish(scene: Arc<Scene>) -> Result<()> {
    let client = scene.connect(LAST_TIMEOUT).await?;
    let file = client.open(scene.path(PATH)).await?;
    let mut process = scene.recorder.process();
    // A chunk looks healthy even if its primary accepts no more mutations, perhaps after a snapshot. So
    // append once more.
    let (last, bytes) = record(LAST_PRODUCER, 1, b"after the faults")?;
    let append = async { Outcome::of_mutation(file.append_padded(bytes).await.map(Reply::At)) };
    let appended = process.perform(Call::Append(last), append).await?;
    let entries = with_retries(async || client.list(scene.path(ROOT)).await).await?;
    for entry in entries {
        let copy = entry.name.parse().ok();
        let read = async {
            let path = scene.path(&format!("{ROOT}/{}", entry.name));
            let content = with_retries(async || content(&client, &path).await).await;
            Outcome::of_mutation(content)
        };
        process.perform(Call::Content { copy }, read).await?;
    }
    demand(&appended, LAST)
}

async fn content(client: &Gfs, path: &str) -> fs::Result<Reply> {
    let bytes = client.read(path).await?;
    Ok(records(&bytes, client.chunk_bytes().raw()))
}

/// The records and damage in a file with chunks of this size.
fn records(bytes: &[u8], chunk_bytes: u32) -> Reply {
    let mut records = Vec::new();
    let mut damage = Vec::new();
    for found in scan_chunks(bytes, chunk_bytes) {
        records.extend(found.records);
        damage.extend(found.damage);
        damage.extend(found.gaps.into_iter().map(|(at, _)| at));
    }
    Reply::Content { records, damage }
}

#[cfg(test)]
mod tests {
    use gfs_client::record::{RecordId, encode};

    use super::*;

    #[test]
    fn zeros_are_damage_except_at_the_end_of_a_chunk() {
        let record = |sequence| encode(RecordId { producer: 1, sequence }, b"xy").unwrap();
        let length = record(1).len();
        let damage = |parts: &[&[u8]], chunk_bytes: usize| {
            let Reply::Content { records, damage } =
                records(&parts.concat(), u32::try_from(chunk_bytes).unwrap())
            else {
                panic!("no content")
            };
            (records.len(), damage)
        };
        let one = record(1);
        let two = record(2);
        let zeros = [0; 5];
        assert_eq!(damage(&[&one, &zeros, &two], length + 5), (2, vec![]));
        assert_eq!(damage(&[&one, &zeros, &two], 1000), (2, vec![length as u64]));
        let (found, wrong) = damage(&[&one, &two], length + 5);
        assert_eq!(found, 1);
        assert_eq!(wrong.first(), Some(&(length as u64)), "{wrong:?}");
    }
}
