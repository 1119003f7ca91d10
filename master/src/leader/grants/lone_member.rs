//! Keeps the only member that is left from overruling intact replicas on servers that may return (docs/develop/protocol.md, Failures).

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, pb};
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected, View};
use parking_lot::Mutex;

use super::driver::Setback;
use super::older_replicas::has_reached_any_point;
use super::options::GrantOptions;
use crate::cluster::Reign;
use crate::leader::shared::context::Context;

/// How long the last writes of a lone member stay undecided while the other members may just be restarting. After that, readers
/// must get them: they may have been acknowledged.
const RETURN_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of chunks whose wait is remembered. The waits of the others begin anew.
const WAITS_MAX: usize = 10_000;

/// Since when the last writes of chunks are undecided, with the confirmed version of each chunk.
#[derive(Default)]
pub(super) struct UndecidedWrites(Mutex<BTreeMap<ChunkHandle, (ChunkVersion, Moment)>>);

impl UndecidedWrites {
    /// Refuses a grant for one member with writes that the others may lack. It serves readers what it knows to be committed.
    // Guard lone_member_publishes: the grant would make those writes readable, and the replicas that lack them stale.
    pub(super) async fn check_none_is_published(
        &self,
        context: &Context,
        reign: &Reign,
        chunk: &Chunk,
        member: ServerId,
        options: &GrantOptions,
    ) -> Result<(), Setback> {
        let wanted = chunk.goal.min(read::min_replicas(&*context.log.view())?);
        if chunk.members.len() < 2
            || wanted < 2
            || write_tracking::index_of_watched(&*context.log.view(), chunk)?.is_none()
        {
            return Ok(());
        }
        // Without an answer the member may have such writes, even if it then carries out the grant.
        let replica = match context.servers.inspect_replica(reign, member, chunk.handle).await {
            Ok(replica) => replica,
            Err(Error::StaleTerm { .. }) => return Err(Error::NotLeader { leader: None }.into()),
            Err(error) => return Err(Setback::Members(vec![(member, error)])),
        };
        // A former primary knows that it has not acknowledged them.
        let is_unacknowledged = replica.committed_serial.is_some_and(|committed| committed < replica.serial);
        let is_undecided = replica.has_open_mutations
            && is_other_member_expected(context, chunk, member)
            && self.begin_or_continue_wait(chunk, context.clock.moment()) < RETURN_TIMEOUT;
        match options.decides_writes {
            true if is_undecided => Err(Error::GrantPending { handle: chunk.handle }.into()),
            false if is_undecided || is_unacknowledged => {
                Err(Error::NotEnoughServers { wanted, alive: 1 }.into())
            }
            _ => Ok(()),
        }
    }

    /// Returns how long the wait has lasted.
    fn begin_or_continue_wait(&self, chunk: &Chunk, now: Moment) -> Duration {
        let mut waits = self.0.lock();
        if waits.len() >= WAITS_MAX {
            waits.pop_first();
        }
        let wait = waits.entry(chunk.handle).or_insert((chunk.confirmed, now));
        if wait.0 != chunk.confirmed {
            *wait = (chunk.confirmed, now);
        }
        now.since(wait.1)
    }
}

fn is_other_member_expected(context: &Context, chunk: &Chunk, member: ServerId) -> bool {
    context.soft.with(|cluster, view, now| {
        cluster.known_replicas(chunk, view, now).iter().any(|it| {
            it.server != member
                && it.may_have_blocks()
                && cluster.servers.silent_for(it.server, now) < RETURN_TIMEOUT
        })
    })
}

/// Whether the damaged end of a server's log may have had a record that the chunk needs.
pub(super) fn may_lack_writes(view: &dyn View, chunk: &Chunk, reply: &pb::StoreVersionReply) -> Result<bool> {
    // Nothing was written after a version that is not confirmed.
    let Some(length) = reply.doubted_length.filter(|_| reply.adopted <= chunk.confirmed.raw()) else {
        return Ok(false);
    };
    if has_reached_any_point(&read::older_points(view, chunk.handle)?, reply.adopted, reply.serial) {
        return Ok(false);
    }
    Ok(reply.adopted < chunk.confirmed.raw() || may_have_later_writes(view, chunk, length)?)
}

/// Whether the chunk may have got writes at its confirmed version after a replica had this length.
pub(super) fn may_have_later_writes(view: &dyn View, chunk: &Chunk, length: u32) -> Result<bool> {
    if write_tracking::index_of_watched(view, chunk)?.is_some() {
        return Ok(true);
    }
    // Overwritten chunks got a new version when their watch ended. The others have only grown.
    Ok(!chunk.history.was_shared && Some(u64::from(length)) < length_by_file(view, chunk)?)
}

/// The length of a chunk if its file has no holes. `None` if the file is gone.
fn length_by_file(view: &dyn View, chunk: &Chunk) -> Result<Option<u64>> {
    let file = match read::file_by_id(view, chunk.file) {
        Err(Rejected::NoSuchEntry { .. }) => return Ok(None),
        file => file?,
    };
    let chunk_bytes = u64::from(read::settings(view)?.chunk_bytes.raw());
    let Some(last) = file.chunk_count.checked_sub(1) else { return Ok(None) };
    if read::file_chunk(view, file.id, ChunkIndex::from_raw(last))? != chunk.handle {
        return Ok(Some(chunk_bytes));
    }
    Ok(file.length().map(|length| length.saturating_sub(u64::from(last) * chunk_bytes)))
}
