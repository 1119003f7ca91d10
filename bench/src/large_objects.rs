//! Measures storing and reading objects of 64 MiB through the S3 gateway, and compares it with the SDK.

use std::time::Instant;

use anyhow::{Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use tokio::task::JoinSet;

use crate::s3::{BUCKET, start_gateway};
use crate::table::{Round, Table};
use crate::{Bench, baselines};

pub(crate) const OBJECT_BYTES: u64 = 64 << 20;
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// Stores and reads `bench.stream_bytes` in this many streams, first with the SDK, then through a gateway.
pub(crate) async fn run(bench: &Bench, streams: u64, table: &mut Table) -> Result<()> {
    let count = (bench.stream_bytes / OBJECT_BYTES).max(streams);
    let (_process, gateway) = start_gateway(bench).await?;
    let client = bench.client().await?;
    client.create_dir(format!("/{BUCKET}")).parents().await?;
    let data = Bytes::from(baselines::noise(PIECE_BYTES));

    let sdk_write =
        bench.limit(in_streams(streams, count, |object| write(client.clone(), object, data.clone()))).await?;
    let sdk_read = bench.limit(in_streams(streams, count, |object| read(client.clone(), object))).await?;
    let put = |object| {
        let gateway = gateway.clone();
        let data = data.clone();
        async move {
            gateway
                .connect()
                .await?
                .put(&format!("s3-{object}"), &data, usize::try_from(OBJECT_BYTES)? / PIECE_BYTES)
                .await
        }
    };
    let get = |object| {
        let gateway = gateway.clone();
        async move { gateway.connect().await?.get(&format!("s3-{object}"), OBJECT_BYTES).await }
    };
    let s3_write = in_streams(streams, count, put).await?;
    let s3_read = in_streams(streams, count, get).await?;
    client.remove(format!("/{BUCKET}")).recursive().await?;
    for (name, ours, limit) in [("write", s3_write, sdk_write), ("read", s3_read, sdk_read)] {
        let name = format!("S3: {name} objects of 64 MiB, {streams} at a time");
        table.add(name, "GB/s", "the SDK", Round { ours, limit, times_ms: None, cost: 0.0 });
    }
    Ok(())
}

/// Runs `work` for each object. Each stream handles one object at a time. Returns GB/s.
pub(crate) async fn in_streams<F>(streams: u64, count: u64, work: impl Fn(u64) -> F) -> Result<f64>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let started = Instant::now();
    let mut running = JoinSet::new();
    for first in 0..streams {
        let all: Vec<F> = (first..count).step_by(usize::try_from(streams)?).map(&work).collect();
        running.spawn(async move {
            for object in all {
                object.await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = running.join_next().await {
        done??;
    }
    Ok(baselines::gigabytes(count * OBJECT_BYTES, started.elapsed()))
}

async fn write(client: Gfs, object: u64, data: Bytes) -> Result<()> {
    let mut writer = client.create(format!("/{BUCKET}/sdk-{object}")).replication(3).await?.writer(0);
    for _ in 0..OBJECT_BYTES / PIECE_BYTES as u64 {
        writer.write_slice(&data).await?;
    }
    writer.finish().await?;
    Ok(())
}

async fn read(client: Gfs, object: u64) -> Result<()> {
    let mut reader = client.open(format!("/{BUCKET}/sdk-{object}")).await?.reader(..);
    let mut bytes = 0;
    while let Some(piece) = reader.next().await? {
        bytes += piece.len() as u64;
    }
    ensure!(bytes == OBJECT_BYTES, "read {bytes} bytes of {OBJECT_BYTES}");
    Ok(())
}
