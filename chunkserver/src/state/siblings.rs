//! Knows where the other shards of this server's coded chunks are, and which of their servers don't answer.
//!
//! A restart forgets the members of a grant, so the addresses and chunk access tokens come from the masters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::coding::DescriptionHash;
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::time::{HEARTBEAT_PERIOD, Moment};
use gfs_proto::{Error, Result, pb};
use parking_lot::Mutex;
use tonic::transport::Channel;

use crate::codec::Description;
use crate::state::server::Chunkserver;

/// How long the locations of a chunk's shards are used while they work.
pub(crate) const LOCATION_LIFE: Duration = Duration::from_secs(60);
/// Locations that fail or are outdated are looked up again after this time, so that readers can't overload the masters.
pub(crate) const LOOKUP_PAUSE: Duration = Duration::from_millis(250);
/// How long one master may take for a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// A master that has answered no heartbeat for this long is forgotten when another one answers.
const MASTER_LIFE: Duration = Duration::from_secs(60);
/// Maximum number of chunks with cached locations. When the cache is full, it is cleared.
const LOCATIONS_MAX: usize = 2048;
/// A sibling that was silent or slow is asked last for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// A sibling is late after this many times the average latency, within the next two limits. With a fixed time, all reads on
/// a saturated network would be hedged, which multiplies the load.
const LATE_FACTOR: u32 = 4;
/// Far above a disk's seek, because decoding reads k times as much.
const HEDGE_AFTER_MIN: Duration = Duration::from_millis(200);
const HEDGE_AFTER_MAX: Duration = Duration::from_secs(5);
/// The average latency follows about this many of the last reads.
const AVERAGED_READS: u32 = 8;

/// Each lock is held for single operations only.
#[derive(Default)]
pub(crate) struct Siblings {
    masters: Mutex<BTreeMap<String, AnsweringMaster>>,
    locations: Mutex<BTreeMap<DescriptionHash, (Moment, Arc<pb::LocateShardsReply>)>>,
    avoided_until: Mutex<BTreeMap<ServerId, Moment>>,
    average_latency: Mutex<Duration>,
}

#[derive(Clone)]
struct AnsweringMaster {
    client: RegistryClient<Channel>,
    is_leader: bool,
    answered: Moment,
}

impl Siblings {
    /// Call this for each answer to a heartbeat.
    pub(crate) fn note_master(
        &self,
        address: &str,
        client: RegistryClient<Channel>,
        is_leader: bool,
        now: Moment,
    ) {
        let mut masters = self.masters.lock();
        masters.retain(|_, master| now.since(master.answered) < MASTER_LIFE);
        masters.insert(address.to_owned(), AnsweringMaster { client, is_leader, answered: now });
    }

    pub(crate) fn record_latency(&self, took: Duration) {
        let mut average = self.average_latency.lock();
        *average = (*average * (AVERAGED_READS - 1) + took.min(HEDGE_AFTER_MAX)) / AVERAGED_READS;
    }

    /// If no sibling answers for this long, further ones are asked.
    pub(crate) fn hedge_after(&self) -> Duration {
        (*self.average_latency.lock() * LATE_FACTOR).clamp(HEDGE_AFTER_MIN, HEDGE_AFTER_MAX)
    }

    pub(crate) fn avoid(&self, server: ServerId, now: Moment) {
        let mut avoided = self.avoided_until.lock();
        avoided.retain(|_, until| *until > now);
        avoided.insert(server, now.plus(AVOIDED_FOR));
    }

    pub(crate) fn is_avoided(&self, server: ServerId, now: Moment) -> bool {
        self.avoided_until.lock().get(&server).is_some_and(|until| *until > now)
    }
}

impl Chunkserver {
    /// Returns the servers of a chunk's shards. Cached locations are refreshed after `age_max`, or sooner if they predate
    /// `version`. If no master answers, the cached ones are used anyway.
    pub(crate) async fn locate_shards(
        &self,
        description: &Description,
        version: ChunkVersion,
        age_max: Duration,
    ) -> Result<Arc<pb::LocateShardsReply>> {
        let cached = self.siblings.locations.lock().get(&description.hash()).cloned();
        if let Some((at, located)) = &cached {
            let age_max = if located.version < version.raw() { LOOKUP_PAUSE } else { age_max };
            if self.now().since(*at) < age_max {
                return Ok(located.clone());
            }
        }
        let answer = self.ask_masters_for_shards(description).await.map(Arc::new);
        let located = answer.or(cached.map(|(_, located)| located));
        let located = located.ok_or(Error::NotValidated { handle: description.handle(), damaged: false })?;
        let mut locations = self.siblings.locations.lock();
        if locations.len() >= LOCATIONS_MAX {
            locations.clear();
        }
        locations.insert(description.hash(), (self.now(), located.clone()));
        Ok(located)
    }

    async fn ask_masters_for_shards(&self, description: &Description) -> Option<pb::LocateShardsReply> {
        let (cluster, us) = self.identity().ok()?;
        let (handle, now) = (description.handle(), self.now());
        let request = pb::LocateShardsRequest {
            cluster: cluster.to_string(),
            server: us.raw(),
            handle: handle.raw(),
            description_hash: description.hash().to_message(),
        };
        let mut masters: Vec<AnsweringMaster> = self.siblings.masters.lock().values().cloned().collect();
        masters.sort_by_key(|master| (now.since(master.answered) > 2 * HEARTBEAT_PERIOD, !master.is_leader));
        for mut master in masters {
            match tokio::time::timeout(LOOKUP_TIMEOUT, master.client.locate_shards(request.clone())).await {
                Ok(Ok(reply)) => return Some(reply.into_inner()),
                Ok(Err(status)) => {
                    tracing::debug!(%handle, error = status.message(), "could not locate shards")
                }
                Err(_) => tracing::debug!(%handle, "lookup of shards timed out"),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hedges_wait_longer_only_while_reads_are_slow() {
        let (siblings, slow) = (Siblings::default(), Duration::from_secs(1));
        (0..3).for_each(|_| siblings.record_latency(slow));
        assert!(siblings.hedge_after() > slow);
        (0..20).for_each(|_| siblings.record_latency(Duration::from_millis(1)));
        assert_eq!(siblings.hedge_after(), HEDGE_AFTER_MIN);
    }
}
