//! Compares reads through S3 with those of MinIO. Both have the code 2+2 on four drives, and have lost one of them.

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use gfs_proto::coding::Code;
use gfs_tests::{Cluster, Shape, explain_chunks, set_code};

use super::{beside, wait_until_replicas_are_deleted};
use crate::large_objects::{OBJECT_BYTES, PIECE_BYTES, in_streams};
use crate::rivals::Rival;
use crate::s3::{BUCKET, Endpoint, start_gateway_with};
use crate::table::Table;
use crate::timing::in_turns;
use crate::{Arguments, baselines, rivals};

const STREAMS: [u64; 2] = [1, 4];
const TURNS_PER_ROUND: usize = 3;

pub(super) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    if !rivals::is_installed("minio", "--version") {
        return Ok(());
    }
    let minio = rivals::start_minio().await?;
    let mut cluster = Cluster::start(Shape { masters: 1, chunkservers: 4, ..arguments.shape() }).await?;
    let (_process, gateway) = start_gateway_with(|| cluster.gfs(&[])).await?;
    gateway.connect().await?.create_bucket().await?;
    let endpoints = [gateway, minio.endpoint.clone()];
    let count = ((arguments.mib << 20) / OBJECT_BYTES).max(STREAMS[1]);
    let piece = baselines::noise(PIECE_BYTES);
    for endpoint in &endpoints {
        for object in 0..count {
            endpoint
                .connect()
                .await?
                .put(&object.to_string(), &piece, usize::try_from(OBJECT_BYTES)? / PIECE_BYTES)
                .await?;
        }
    }
    let fs = cluster.connect().await?;
    set_code(&fs, &format!("/{BUCKET}"), Code::new(2, 2)?).await?;
    for object in 0..count {
        wait_until_replicas_are_deleted(&fs, &format!("/{BUCKET}/{object}")).await?;
    }
    lose_drives(&mut cluster, &fs, &minio, count, table).await?;

    for streams in STREAMS {
        let read_all = async |endpoint: &Endpoint| {
            let get = |object: u64| {
                let endpoint = endpoint.clone();
                async move { endpoint.connect().await?.get(&object.to_string(), OBJECT_BYTES).await }
            };
            in_streams(streams, count, get).await
        };
        // The first turn fills the page cache.
        in_turns(&endpoints, 0, &read_all).await?;
        for turn in 0..arguments.rounds.max(1) * TURNS_PER_ROUND {
            let speeds = in_turns(&endpoints, turn, &read_all).await?;
            let name = format!("S3: read objects of 64 MiB coded 2+2, one drive lost, {streams} at a time");
            table.add(name, "GB/s", "MinIO with one drive lost", beside(speeds[0], speeds[1]));
        }
    }
    Ok(())
}

/// Only a lost data shard costs readers anything, so gfs loses as many of them as MinIO, or the next higher share.
async fn lose_drives(
    cluster: &mut Cluster,
    fs: &Gfs,
    minio: &Rival,
    objects: u64,
    table: &mut Table,
) -> Result<()> {
    let (mut holders, mut lost_by_minio) = (Vec::new(), 0_usize);
    for object in 0..objects {
        let chunks = explain_chunks(fs, &format!("/{BUCKET}/{object}")).await?;
        let pieces = chunks.iter().flat_map(|chunk| &chunk.replicas);
        holders.extend(pieces.filter(|piece| matches!(piece.shard, Some(0 | 1))).map(|piece| piece.server));
        lost_by_minio += usize::from(rivals::has_data_on_first_minio_drive(minio, &object.to_string())?);
    }
    let minio_percent = 100 * lost_by_minio / (2 * usize::try_from(objects)?);
    let servers = cluster.status().await?.servers;
    let (server, percent) = servers
        .iter()
        .map(|server| (server, 100 * holders.iter().filter(|id| **id == server.id).count() / holders.len()))
        .min_by_key(|(_, percent)| (*percent < minio_percent, usize::abs_diff(*percent, minio_percent)))
        .context("the cluster has no chunkserver")?;
    let name = cluster.name_at(&server.address).context("a chunkserver has an unknown address")?;
    table.note(format!("gfs has lost {percent}% of its data shards, and MinIO {minio_percent}%."));
    rivals::remove_first_minio_drive(minio)?;
    cluster.kill(&name)
}
