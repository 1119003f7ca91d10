//! Makes one shard: from replicas when a chunk is coded, and from other shards for a repair, a drain or a balance.

use std::sync::Arc;

use futures::FutureExt;
use gfs_proto::coding::ShardHandle;
use gfs_proto::net::blocking;
use gfs_proto::{Error, Result, pb};

use super::budget::{Budget, Priority};
use super::install::held_at;
use super::messages::{parse_shard, parse_summary_hash};
use super::transfer::{Pace, Sources, Transfer, make_despite_one_wrong_source};
use crate::codec::Description;
use crate::requests::coded_read::ShardReader;
use crate::requests::grant::parse_version;
use crate::state::server::Chunkserver;
use crate::store::PieceMeta;

impl Chunkserver {
    /// Returns the length of the shard with its header.
    pub(super) async fn make_shard(&self, order: &pb::MakeShardRequest, budget: &Budget) -> Result<u32> {
        self.check_order_and_note_term(order.head.clone())?;
        let make =
            |sources| self.make_shard_once(pb::MakeShardRequest { sources, ..order.clone() }, budget).boxed();
        make_despite_one_wrong_source(&order.sources, &make).await
    }

    async fn make_shard_once(&self, order: pb::MakeShardRequest, budget: &Budget) -> Result<u32> {
        let (shard, version) = (parse_shard(order.handle, order.index)?, parse_version(order.version)?);
        let (handle, index) = (shard.stored(), shard.index());
        self.check_disk_responds(handle)?;
        let held = held_at(handle, self.piece_summary(handle), version)?;
        let description = self.description_for_order(shard, &order).await?;
        let length = description.header_bytes() + description.layout().payload_length(index);
        let check_same_coding = || match self.shard_description(shard) {
            Ok(own) if own.hash() != description.hash() => Err(Error::bad_argument(format!(
                "can't store shard {shard}: it is already stored here at version {version}, with different metadata"
            ))),
            Ok(_) | Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => Ok(()),
            Err(error) => Err(error),
        };
        if let Some(held) = held {
            blocking(check_same_coding)?;
            if !held.partial && blocking(|| self.verify_shard(&description, index)).is_ok() {
                return Ok(length);
            }
        }

        let memory = budget.reserve(description.code(), Priority::Background).await?;
        let (sources, pace) = self.plan_transfer(&order, &description, budget);
        let transfer =
            Transfer { server: self, description: &description, sources, memory, pace, began: self.now() };
        let mut staged = self.call_store(handle, || self.store.stage(handle, length))?;
        let mut append = |bytes: &[u8]| self.call_store(handle, || staged.append(bytes));
        append(&description.header(index))?;
        transfer.copy_payload(index, &mut append).await?;
        let synced = self.call_store(handle, || staged.sync())?;
        transfer.read_back(handle, &synced, length).await?;

        let meta = PieceMeta { version, adopted: version, sealed: true, ..PieceMeta::default() };
        self.install_piece(handle, synced, meta, &|_| check_same_coding().map(|()| true))?;
        if order.description.is_empty() {
            metrics::counter!("gfs_repaired_bytes_total").increment(length.into());
        }
        tracing::debug!(%shard, %version, length, "shard made");
        Ok(length)
    }

    async fn description_for_order(
        &self,
        shard: ShardHandle,
        order: &pb::MakeShardRequest,
    ) -> Result<Arc<Description>> {
        let hash = parse_summary_hash(order.summary.as_ref())?;
        let description = if order.description.is_empty() {
            self.fetch_description(shard.chunk(), hash, &order.sources).await?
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
        &'a self,
        order: &'a pb::MakeShardRequest,
        description: &Arc<Description>,
        budget: &'a Budget,
    ) -> (Sources<'a>, Pace<'a>) {
        let (all, us) = (&order.sources[..], self.own_id().raw());
        let (rate, total_bytes) = (order.copy_bytes_per_second, description.layout().shard_bytes());
        if !order.description.is_empty() {
            let own = all.iter().position(|source| source.server.as_ref().is_some_and(|it| it.server == us));
            let pace = Pace { throttle: &budget.coding_throttle, bytes_per_second: rate, total_bytes };
            return (Sources::Replicas { all, first: own.unwrap_or(0).into() }, pace);
        }
        // The order limits the bytes that this server receives, and decoding receives k for each one that it writes.
        let is_copy = all.iter().any(|source| source.index == Some(order.index));
        let bytes_per_second = if is_copy { rate } else { rate.div_ceil(description.code().data().into()) };
        let pace = Pace { throttle: &self.shared.throttle, bytes_per_second, total_bytes };
        (Sources::Shards(ShardReader::new(self, description.clone(), all)), pace)
    }
}
