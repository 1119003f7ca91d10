//! Runs operations that the workloads lack, so that servers pass more fail points: large writes, writes with
//! the durability `replicated`, overwrites, writes after a snapshot, deletion, and clients that die with an
//! open session. No checker judges these operations.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use gfs_client::fs::{Durability, Gfs};

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_millis(150);
/// Size of a write that is pushed along the chain.
const LARGE: usize = 200 << 10;

/// Repeats the operations of [`round`] and [`die`] until the task is aborted.
pub(super) async fn churn(masters: Vec<String>) {
    for number in 0..u64::MAX {
        let durability = if number % 2 == 0 { Durability::Synced } else { Durability::Replicated };
        // Errors are ignored: the next round uses another name.
        round(&masters, number, durability).await.ok();
        let masters = masters.clone();
        tokio::task::spawn_blocking(move || die(&masters)).await.ok();
        tokio::time::sleep(PAUSE).await;
    }
}

/// Drops a client together with its runtime, so that its session stays open.
fn die(masters: &[String]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let client = Gfs::connect(masters).patience(TIMEOUT).await?;
        client.create_dir("/churn").parents().await?;
        Ok(())
    })
}

async fn round(masters: &[String], number: u64, durability: Durability) -> Result<()> {
    let client = Gfs::connect(masters).patience(TIMEOUT).durability(durability).await?;
    let path = format!("/churn-{number}");
    let copy = format!("/churn-{number}-copy");
    let file = client.create(&path).await?;
    file.write_at(0, Bytes::from(vec![1; LARGE])).await?;
    file.write_at(1000, Bytes::from(vec![2; 5000])).await?;
    file.write_at(LARGE as u64, Bytes::from(vec![3; LARGE])).await?;
    file.flush().await?;
    file.read_at(500, 100_000).await?;
    client.copy(&path, &copy).await?;
    file.write_at(2000, Bytes::from(vec![4; 3000])).await?;
    client.remove(&copy).await?;
    Ok(client.remove(&path).await?)
}
