//! Renews the locations and leases that are in use, with their chunk access tokens, before they expire. So reads and
//! writes don't need a leader at the moment when there is none (promise P10).

use std::sync::Weak;
use std::time::Duration;

use gfs_types::id::{ChunkIndex, EntryId};
use gfs_types::time::HEARTBEAT_PERIOD;
use gfs_types::{Result, pb};
use tokio::sync::mpsc;

use crate::chunk::leases::LOCATE_COUNT;
use crate::state::core::Core;
use crate::state::location_cache::{Lease, Location, Renewable, Renewal};
use crate::values::entry::{Chunk, ReadDetails};

/// Time from a use to the renewal. Meanwhile the primary reports the use of its lease, and the leader extends it.
const RENEWAL_DELAY: Duration = HEARTBEAT_PERIOD.saturating_mul(3);
/// Longer than an election, but short, because a client that was dropped keeps its session meanwhile.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Sends one request at a time, until the client is dropped. An entry that is not renewed expires as usual.
pub(crate) async fn renew_entries(core: Weak<Core>, mut due: mpsc::Receiver<Renewal>) {
    while let Some(renewal) = due.recv().await {
        let Renewal { what, file, index, used } = renewal;
        let Some(now) = core.upgrade().map(|core| core.now()) else { return };
        tokio::time::sleep(used.plus(RENEWAL_DELAY).since(now)).await;
        let Some(core) = core.upgrade().filter(|core| core.cache.is_due(renewal, core.now())) else {
            continue;
        };
        let renewed = match what {
            Renewable::Location => renew_locations(&core, file, index).await,
            Renewable::Lease => renew_lease(&core, file, index).await,
        };
        if let Err(error) = renewed {
            tracing::debug!(%file, %index, ?what, %error, "renewal failed");
        }
    }
}

/// Also renews the following chunks, which a stream reads next.
#[gfs_transport::boxed]
async fn renew_locations(core: &Core, file: EntryId, first: ChunkIndex) -> Result<()> {
    let mut reply = core.ask_for_locations(file, first, LOCATE_COUNT, RENEWAL_TIMEOUT).await?;
    let details = ReadDetails::take_from(&mut reply.chunks);
    for chunk in reply.chunks.into_iter().map(Chunk::from) {
        core.cache.renew_location(file, chunk.index, Location::new(&chunk, &details), core.now());
    }
    Ok(())
}

#[gfs_transport::boxed]
async fn renew_lease(core: &Core, file: EntryId, index: ChunkIndex) -> Result<()> {
    let asked_at = core.now();
    let Some(held) = core.cache.lease(file, index, asked_at) else { return Ok(()) };
    let request = pb::FindLeaseRequest {
        file: file.raw(),
        index: index.raw(),
        handle: held.handle.raw(),
        renews: true,
        ..Default::default()
    };
    let reply = core.masters.ask_leader(RENEWAL_TIMEOUT, rpc!(find_lease(request))).await?;
    core.masters.observe_rev(reply.rev);
    if let Some(lease) = Lease::parse(index, reply.lease.unwrap_or_default(), asked_at)? {
        core.cache.renew_lease(file, lease, core.now());
    }
    Ok(())
}
