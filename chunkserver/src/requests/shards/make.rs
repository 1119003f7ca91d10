//! Makes one shard: from replicas when a chunk is coded, and from other shards for a repair, a drain or a balance.

use std::sync::Arc;

use futures::FutureExt;
use gfs_proto::coding::ShardHandle;
use gfs_proto::net::blocking;
use gfs_proto::{Error, Result, pb};

use super::budget::{Budget, Priority};
use super::install::{held_at, install_piece};
use super::messages::{parse_shard, parse_summary_hash};
use super::transfer::{Pace, Sources, Transfer, make_despite_one_wrong_source};
use crate::codec::Description;
use crate::requests::coded_read::{ShardReader, fetch_description, verify_shard};
use crate::requests::grant::parse_version;
use crate::state::server::Chunkserver;
use crate::store::PieceMeta;

/// Returns the length of the shard with its header.
pub(super) async fn make_shard(
    server: &Chunkserver,
    order: &pb::MakeShardRequest,
    budget: &Budget,
) -> Result<u32> {
    server.check_order_and_note_term(order.head.clone())?;
    let make =
        |sources| make_shard_once(server, pb::MakeShardRequest { sources, ..order.clone() }, budget).boxed();
    make_despite_one_wrong_source(&order.sources, &make).await
}

async fn make_shard_once(server: &Chunkserver, order: pb::MakeShardRequest, budget: &Budget) -> Result<u32> {
    let (shard, version) = (parse_shard(order.handle, order.index)?, parse_version(order.version)?);
    let (handle, index) = (shard.stored(), shard.index());
    server.check_disk_responds(handle)?;
    let held = held_at(handle, server.piece_summary(handle), version)?;
    let description = description_for_order(server, shard, &order).await?;
    let length = description.header_bytes() + description.layout().payload_length(index);
    let check_same_coding = || match server.shard_description(shard) {
        Ok(own) if own.hash() != description.hash() => Err(Error::bad_argument(format!(
            "can't store shard {shard}: it is already stored here at version {version}, with different metadata"
        ))),
        Ok(_) | Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => Ok(()),
        Err(error) => Err(error),
    };
    if let Some(held) = held {
        blocking(check_same_coding)?;
        if !held.partial && blocking(|| verify_shard(server, &description, index)).is_ok() {
            return Ok(length);
        }
    }

    let memory = budget.reserve(description.code(), Priority::Background).await?;
    let (sources, pace) = plan_transfer(server, &order, &description, budget);
    let transfer = Transfer { server, description: &description, sources, memory, pace, began: server.now() };
    let mut staged = server.call_store(handle, || server.store.stage(handle, length))?;
    let mut append = |bytes: &[u8]| server.call_store(handle, || staged.append(bytes));
    append(&description.header(index))?;
    transfer.copy_payload(index, &mut append).await?;
    let synced = server.call_store(handle, || staged.sync())?;
    transfer.read_back(handle, &synced, length).await?;

    let meta = PieceMeta { version, adopted: version, sealed: true, ..PieceMeta::default() };
    install_piece(server, handle, synced, meta, &|_| check_same_coding().map(|()| true))?;
    if order.description.is_empty() {
        metrics::counter!("gfs_repaired_bytes_total").increment(length.into());
    }
    tracing::debug!(%shard, %version, length, "shard made");
    Ok(length)
}

async fn description_for_order(
    server: &Chunkserver,
    shard: ShardHandle,
    order: &pb::MakeShardRequest,
) -> Result<Arc<Description>> {
    let hash = parse_summary_hash(order.summary.as_ref())?;
    let description = if order.description.is_empty() {
        fetch_description(server, shard.chunk(), hash, &order.sources).await?
    } else {
        Arc::new(Description::decode(&order.description).map_err(Error::bad_argument)?)
    };
    if description.hash() != hash
        || description.handle() != shard.chunk()
        || description.source_version().raw() > order.version
        || !description.code().contains(shard.index())
    {
        return Err(Error::bad_argument(format!(
            "the erasure-coding metadata in the request does not belong to shard {shard}"
        )));
    }
    Ok(description)
}

fn plan_transfer<'a>(
    server: &'a Chunkserver,
    order: &'a pb::MakeShardRequest,
    description: &Arc<Description>,
    budget: &'a Budget,
) -> (Sources<'a>, Pace<'a>) {
    let (all, us) = (&order.sources[..], server.own_id().raw());
    let (rate, total_bytes) = (order.copy_bytes_per_second, description.layout().shard_bytes());
    if !order.description.is_empty() {
        let own = all.iter().position(|source| source.server.as_ref().is_some_and(|it| it.server == us));
        let pace = Pace { throttle: &budget.coding_throttle, bytes_per_second: rate, total_bytes };
        return (Sources::Replicas { all, first: own.unwrap_or(0).into() }, pace);
    }
    // The order limits the bytes that this server receives, and decoding receives k for each one that it writes.
    let is_copy = all.iter().any(|source| source.index == Some(order.index));
    let bytes_per_second = if is_copy { rate } else { rate.div_ceil(description.code().data().into()) };
    let pace = Pace { throttle: &server.shared.throttle, bytes_per_second, total_bytes };
    (Sources::Shards(ShardReader::new(server, description.clone(), all)), pace)
}
