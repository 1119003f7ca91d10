//! Starts grants. At most one grant of a chunk is under way; all callers that wait for the chunk share its outcome.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::{Error, Result};
use gfs_state::Chunk;
use gfs_state::chunks::copy_on_write::is_read_only;
use gfs_state::lookup::read;

use super::driver::GrantDriver;
use super::freeze::{FreezeGate, FreezeGates, FrozenChunks};
use super::options::GrantOptions;
use super::step_batches::Batched;
use crate::cluster::Reign;
use crate::leader::busy_error;
use crate::leader::shared::context::Context;
use crate::leader::shared::single_flight::{OutcomeReceiver, SharedTasks, wait_for_outcome};

/// Maximum number of grants under way at one time.
const RUNNING_MAX: usize = 4096;
/// How long a caller waits for a grant before the caller is told to try again. This is shorter than the
/// timeout of the caller's request.
pub(crate) const GRANT_TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(GRANT_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// Maximum number of grants that one call waits for.
pub(crate) const GRANTS_MAX: usize = 3;
/// How long a request waits for revocations before the client is told to try again.
pub(crate) const REVOKE_TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(REVOKE_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// Maximum number of leases that one call revokes at the same time.
const REVOCATIONS_MAX: usize = 64;
/// Maximum number of attempts to revoke a chunk's lease. Several may be needed if other grants of the chunk
/// are under way.
const ROUNDS_MAX: usize = 4;

/// Runs `work`, which waits for a grant, for at most [`GRANT_TIMEOUT`]. After that the grant continues, and the
/// caller finds its result at the next attempt.
pub(crate) async fn wait_for_grant<T>(
    handle: ChunkHandle,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::time::timeout(GRANT_TIMEOUT, work).await.unwrap_or(Err(Error::GrantPending { handle }))
}

pub(crate) struct Grants {
    pub(super) context: Arc<Context>,
    pub(super) driver: GrantDriver,
    gates: Arc<FreezeGates>,
    pub(super) running: SharedTasks<ChunkHandle, ()>,
}

impl Grants {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let gates = Arc::new(FreezeGates::default());
        let driver = GrantDriver::new(context.clone(), gates.clone());
        Self { running: SharedTasks::new(context.tasks.clone()), context, driver, gates }
    }

    pub(crate) fn running_count(&self) -> usize {
        self.running.running_count()
    }

    /// While the returned guard exists, this chunk's grants share their log entries with those of other chunks.
    pub(crate) fn batch_steps_of(&self, handle: ChunkHandle) -> Batched {
        self.driver.batches.add_chunk(handle)
    }

    pub(crate) fn is_running(&self, handle: ChunkHandle) -> bool {
        self.running.is_running(handle)
    }

    pub(crate) fn last_activated_primary(&self, chunk: &Chunk) -> Option<ServerId> {
        self.driver.last_activated_primary(chunk)
    }

    /// Starts a grant, or joins the one under way, and waits for its outcome. The caller must check the chunk
    /// afterwards: the grant that it joined may have had other options than the caller's.
    ///
    /// # Cancel safety
    /// The grant goes on without the caller.
    pub(crate) async fn run_or_await_grant(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        options: GrantOptions,
    ) -> Result<()> {
        wait_for_outcome(self.start_grant(reign, handle, options)?).await
    }

    /// Starts a grant if none is under way.
    pub(crate) fn start_grant(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        options: GrantOptions,
    ) -> Result<OutcomeReceiver<()>> {
        let grants = self.clone();
        let own_reign = reign.clone();
        let grant = async move {
            let steps = async {
                grants.raise_version_of_original(&own_reign, handle, options.writer).await?;
                grants.driver.drive_grant(&own_reign, handle, &options).await
            };
            steps.await.inspect_err(|error| tracing::debug!(%handle, %error, "grant failed"))
        };
        let outcome = self.running.join_or_spawn(reign, handle, |running| running >= RUNNING_MAX, grant);
        outcome
            .ok_or_else(|| busy_error("the leader", "too many chunks are waiting to be opened for writing"))
    }

    /// Revokes the leases of the given chunks. Tries all of them before it returns the first error.
    pub(crate) async fn revoke_leases(
        self: &Arc<Self>,
        reign: &Reign,
        chunks: BTreeSet<ChunkHandle>,
    ) -> Result<(), (ChunkHandle, Error)> {
        let revoke =
            |handle| async move { self.revoke_lease(reign, handle).await.map_err(|error| (handle, error)) };
        let outcomes: Vec<_> =
            futures::stream::iter(chunks).map(revoke).buffer_unordered(REVOCATIONS_MAX).collect().await;
        outcomes.into_iter().collect()
    }

    /// Revokes the lease of a chunk by a confirmed grant that allows no writes (guard
    /// *snapshot_under_lease*). That also ends a lease that an earlier leader gave.
    pub(crate) async fn revoke_lease(self: &Arc<Self>, reign: &Reign, handle: ChunkHandle) -> Result<()> {
        for _ in 0..ROUNDS_MAX {
            let is_read_only = {
                let view = self.context.log.view();
                is_read_only(&*view, &read::chunk(&*view, handle)?)?
            };
            // Wait also for a grant that is under way but not prepared yet.
            if is_read_only && !self.is_running(handle) {
                return Ok(());
            }
            self.run_or_await_grant(reign, handle, GrantOptions::read_only()).await?;
        }
        Err(Error::GrantPending { handle })
    }

    /// If a chunk was made by copy on write or truncation, raises the version of the original. Readers that have
    /// cached the original's location then get an error instead of old bytes (guards *copy_without_bump*,
    /// *bump_before_map*; trap T15).
    ///
    /// Errors are ignored unless `writer` is set, because only a grant for writing needs the raised version.
    async fn raise_version_of_original(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        writer: bool,
    ) -> Result<()> {
        let outdated_original = || {
            let view = self.context.log.view();
            let origin = read::copy_origin(&*view, handle)?;
            let old =
                origin.map(|origin| Ok::<_, Error>((read::chunk(&*view, origin.handle)?, origin.version)));
            Ok::<_, Error>(
                old.transpose()?
                    .filter(|(old, version)| old.confirmed <= *version)
                    .map(|(old, _)| old.handle),
            )
        };
        // The first grant may be one that was under way, and only confirms the version from which the copy was made.
        for _ in 0..GRANTS_MAX {
            let Some(old) = outdated_original()? else { break };
            if let Err(error) = self.run_or_await_grant(reign, old, GrantOptions::read_only()).await {
                return if writer { Err(error) } else { Ok(()) };
            }
        }
        Ok(())
    }

    /// Freezes the given chunks: starts to revoke their leases, and stops before the second commit of each
    /// grant. By then all confirmed members have stored the new version.
    pub(crate) async fn freeze_chunks(
        self: &Arc<Self>,
        reign: &Reign,
        chunks: impl Iterator<Item = ChunkHandle>,
    ) -> Result<FrozenChunks> {
        let chunks: Vec<ChunkHandle> = chunks.collect();
        // Let running repairs end first. Otherwise readers of the frozen chunks would wait for their copies.
        for handle in chunks.iter().copied().filter(|handle| self.is_running(*handle)) {
            if !self.gates.is_closed(handle)
                && let Err(error) = self.run_or_await_grant(reign, handle, GrantOptions::read_only()).await
            {
                tracing::debug!(%handle, %error, "grant before a truncation failed");
            }
        }
        let frozen = self.gates.close_all(chunks.into_iter())?;
        let gates: Vec<(ChunkHandle, Arc<FreezeGate>)> =
            frozen.chunks.iter().map(|(handle, gate)| (*handle, gate.clone())).collect();
        let arrive = |(handle, gate): (ChunkHandle, Arc<FreezeGate>)| async move {
            self.revoke_up_to_freeze_gate(reign, handle, &gate).await
        };
        let arrived: Vec<Result<()>> =
            futures::stream::iter(gates).map(arrive).buffer_unordered(REVOCATIONS_MAX).collect().await;
        arrived.into_iter().collect::<Result<()>>()?;
        assert!(frozen.chunks.values().all(|gate| gate.arrived.borrow().is_some()));
        Ok(frozen)
    }

    /// Starts a revocation of a chunk, and waits until all members have stored and adopted its new version.
    async fn revoke_up_to_freeze_gate(
        self: &Arc<Self>,
        reign: &Reign,
        handle: ChunkHandle,
        gate: &FreezeGate,
    ) -> Result<()> {
        let mut arrived = gate.arrived.subscribe();
        for _ in 0..ROUNDS_MAX {
            let outcome = self.start_grant(reign, handle, GrantOptions::read_only())?;
            tokio::select! {
                biased;
                arrived = arrived.wait_for(Option::is_some) => return arrived.map(drop).map_err(Error::internal),
                // We joined a grant that has ended without pausing before its confirm: start the revocation again.
                ended = wait_for_outcome(outcome) => ended?,
            }
        }
        Err(Error::GrantPending { handle })
    }
}
