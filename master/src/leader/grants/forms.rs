//! Grants that involve shards: coding a chunk, changing which servers have its shards, and turning it back into replicas
//! (docs/develop/erasure-coding.md).
//!
//! Shards are made outside any grant, so that no writer waits for them. If a write comes first, they become garbage.

mod attempt;
mod decode;
mod named_shards;
pub(crate) mod pieces;
pub(super) mod tracking;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::coding::{CODING_LEVEL, Code, ShardIndex};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::{Error, Result, fault};
use gfs_state::chunks::copy_on_write::is_read_only;
use gfs_state::{Chunk, CodedForm};

use super::options::GrantOptions;
use super::restored_forms::may_have_other_form;
use super::start::{GRANTS_MAX, Grants};
use crate::cluster::Reign;
use crate::leader::shared::cluster_version::check_cluster_version;
pub(crate) use decode::{DecodePurpose, decode_on_servers};
use pieces::PieceOrders;

/// The index of a shard, and a server that has it or is to get it.
pub(crate) type PlacedShard = (ShardIndex, ServerId);

/// A change of the servers that have a chunk's shards. A new holder of an index replaces the present one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ShardChange {
    /// Shards to copy or decode. A server can replace its own damaged shard in this way.
    pub(crate) make: Vec<PlacedShard>,
    /// Shards that exist, but don't count.
    pub(crate) take_back: Vec<PlacedShard>,
}

impl ShardChange {
    fn added(&self) -> impl Iterator<Item = PlacedShard> {
        self.make.iter().chain(&self.take_back).copied()
    }

    fn is_done_in(&self, coded: &CodedForm) -> bool {
        self.added().all(|shard| coded.shards.contains(&shard))
    }
}

/// The pieces that a grant should name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum WantedForm {
    /// The form that the chunk has. A grant with a writer always has replicas.
    #[default]
    Present,
    /// A coded chunk gets its full goal of replicas, or stays coded.
    Replicas,
    /// Shards that were just made from the replicas.
    NewShards(Box<CodedForm>),
    /// The present shards with a change, whose shards were just made or verified.
    ChangedShards(Box<ShardChange>),
}

impl Grants {
    /// Codes a chunk. `servers[i]` gets shard `i`. After a failure the chunk keeps its replicas.
    pub(crate) async fn code_chunk(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        code: Code,
        servers: &[ServerId],
    ) -> Result<()> {
        assert_eq!(servers.len(), usize::from(code.shards()));
        check_cluster_version(&*self.context.log, CODING_LEVEL)?;
        let _unfinished = self.driver.forms.protect_pieces(handle);
        // Each attempt has a source version of its own, so orders to delete the shards of an earlier one miss the new shards.
        self.run_or_await_grant(reign, handle, GrantOptions::read_only()).await?;
        let chunk = self.context.chunk(handle)?;
        if chunk.coded().is_some() {
            return Ok(());
        }
        // The call may have joined a grant with a writer. The state would then refuse the shards.
        if !is_read_only(&*self.context.log.view(), &chunk)? {
            return Err(Error::GrantPending { handle });
        }
        let orders = PieceOrders { context: &self.context, reign, chunk: &chunk };
        let (coded, description) = orders.describe(code).await?;
        let coded = CodedForm { shards: code.indexes().zip(servers.iter().copied()).collect(), ..coded };
        fault::try_reach("grant::described").await?;
        let making = coded.shards.iter().map(|shard| orders.make_from_replicas(&coded, &description, *shard));
        join_all(making).await.into_iter().collect::<Result<()>>()?;
        fault::try_reach("grant::shards_made").await?;
        let form = WantedForm::NewShards(Box::new(coded));
        self.grant_form(reign, handle, form, &|after: &Chunk| after.coded().is_some()).await
    }

    /// Gives a coded chunk its full goal of replicas. After a failure the chunk keeps its shards.
    pub(crate) async fn turn_back(self: &Arc<Self>, reign: &Reign, handle: ChunkHandle) -> Result<()> {
        self.grant_form(reign, handle, WantedForm::Replicas, &|after: &Chunk| after.coded().is_none()).await
    }

    /// Repairs, moves or takes back shards. If some of them fail, names the others and returns an error.
    pub(crate) async fn change_shards(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        change: &ShardChange,
    ) -> Result<()> {
        let _unfinished = self.driver.forms.protect_pieces(handle);
        let before = self.context.chunk(handle)?;
        if before.pending.is_some() || may_have_other_form(&self.context, &before)? {
            self.run_or_await_grant(reign, handle, GrantOptions::read_only()).await?;
        }
        let chunk = self.context.chunk(handle)?;
        // A write has turned the chunk back meanwhile.
        let Some(coded) = chunk.coded() else { return Ok(()) };
        let orders = PieceOrders { context: &self.context, reign, chunk: &chunk };
        let (made, verified) = futures::join!(
            join_all(change.make.iter().map(|shard| orders.make_from_shards(coded, *shard))),
            join_all(change.take_back.iter().map(|shard| orders.verify(coded, *shard))),
        );
        let outcome: Result<()> = made.iter().chain(&verified).cloned().collect();
        let ready = ShardChange {
            make: successful_shards(&change.make, &made),
            take_back: successful_shards(&change.take_back, &verified),
        };
        if ready.added().next().is_some() {
            let form = WantedForm::ChangedShards(Box::new(ready.clone()));
            let is_done = |after: &Chunk| after.coded().is_none_or(|coded| ready.is_done_in(coded));
            self.grant_form(reign, handle, form, &is_done).await?;
        }
        outcome
    }

    /// Makes a grant without a writer. Repeats it unless `is_done` holds, because a call may join another caller's grant.
    async fn grant_form(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        form: WantedForm,
        is_done: &(dyn Fn(&Chunk) -> bool + Sync),
    ) -> Result<()> {
        let options = GrantOptions { form, ..GrantOptions::read_only() };
        for _ in 0..GRANTS_MAX {
            self.run_or_await_grant(reign, handle, options.clone()).await?;
            if is_done(&self.context.chunk(handle)?) {
                return Ok(());
            }
        }
        Err(Error::unavailable(format!(
            "can't convert chunk {handle} between replicas and erasure coding: either the chunk changed during the conversion, or a chunkserver that received a new shard failed"
        )))
    }

    /// Whether servers may have pieces of this chunk that a grant is about to name. The sweep keeps them.
    pub(crate) fn has_unfinished_pieces(&self, handle: ChunkHandle) -> bool {
        self.driver.forms.has_unfinished_pieces(handle)
    }

    /// How long ago this master turned the chunk back. It may forget that after ten minutes.
    pub(crate) fn turned_back_ago(&self, handle: ChunkHandle) -> Option<Duration> {
        self.driver.forms.turned_back_at(handle).map(|moment| self.context.clock.moment().since(moment))
    }
}

fn successful_shards(shards: &[PlacedShard], outcomes: &[Result<()>]) -> Vec<PlacedShard> {
    shards.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_ok()).map(|(shard, _)| *shard).collect()
}
