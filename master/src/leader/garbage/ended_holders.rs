//! Frees the locks of sessions that have ended, once no chunkserver takes their writes (docs/develop/protocol.md, Locks).

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use gfs_proto::id::ClientId;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::Command;
use gfs_state::lookup::locks;
use parking_lot::Mutex;

use crate::cluster::FENCE;
use crate::leader::shared::context::Context;

pub(crate) const ENDED_HOLDERS_PERIOD: Duration = Duration::from_millis(200);
/// Maximum number of commands in one tick.
const COMMANDS_MAX: usize = 64;

/// When this master first saw each end. Every heartbeat answer since then has lacked the holder's mark.
#[derive(Default)]
pub(crate) struct EndedHolders(Mutex<BTreeMap<ClientId, Moment>>);

impl EndedHolders {
    pub(crate) async fn free_fenced(&self, context: &Context) -> Result<()> {
        let ended = locks::summary(&*context.log.view())?.ended;
        let now = context.clock.moment();
        let due: Vec<ClientId> = {
            let mut seen = self.0.lock();
            *seen = ended.iter().map(|client| (*client, seen.get(client).copied().unwrap_or(now))).collect();
            // Guards passed_on_early and fence_forgotten: by then each chunkserver has a newer answer, or none that is valid.
            seen.iter()
                .filter(|(_, at)| now.since(**at) >= FENCE)
                .map(|(client, _)| *client)
                .take(COMMANDS_MAX)
                .collect()
        };
        let free = |client| async move {
            context.log.propose(Command::FreeLocks { client }).await?.map(drop).map_err(Error::from)
        };
        futures::stream::iter(due).map(free).buffer_unordered(COMMANDS_MAX).try_collect().await
    }
}
