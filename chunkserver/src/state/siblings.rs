//! Knows where the other shards of this server's coded chunks are, and which of their servers don't answer.
//!
//! A restart forgets the members of a grant, so the addresses and chunk access tokens come from the masters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::cache::BoundedCache;
use gfs_proto::coding::DescriptionHash;
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::pacing::{AvoidedPeers, LatencyEstimator};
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
/// Maximum number of chunks with cached locations.
const LOCATIONS_MAX: usize = 2048;
/// A sibling that was silent or slow is asked last for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(5);

/// Far above a disk's seek, because decoding reads k times as much.
const HEDGE_AFTER_MIN: Duration = Duration::from_millis(200);

/// An answer that takes this long marks the links as saturated. Hedged reads would then multiply the load.
const SLOW_ANSWER: Duration = Duration::from_millis(500);
const SATURATED_FOR: Duration = Duration::from_secs(20);
/// A silent sibling fails sooner, but one whose disk hangs may still send keepalives.
const HEDGE_AFTER_IF_SATURATED: Duration = Duration::from_secs(10);

/// Each lock is held for single operations only.
#[derive(Default)]
pub(crate) struct Siblings {
    masters: Mutex<BTreeMap<String, AnsweringMaster>>,
    locations: Mutex<BoundedCache<DescriptionHash, (Moment, Arc<pb::LocateShardsReply>), LOCATIONS_MAX>>,
    avoided: Mutex<AvoidedPeers<ServerId>>,
    /// Of the answers that were faster than `SLOW_ANSWER`.
    latency: Mutex<LatencyEstimator>,
    saturation: Mutex<Option<Saturation>>,
}

#[derive(Clone, Copy)]
struct Saturation {
    until: Moment,
    /// Further slow answers of this sibling don't extend `until`, because it may be the only slow one.
    last_slow: ServerId,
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

    pub(crate) fn record_latency(&self, sibling: ServerId, took: Duration, now: Moment) {
        if took < SLOW_ANSWER {
            return self.latency.lock().record(took);
        }
        let asked_at = now.minus(took);
        let mut saturation = self.saturation.lock();
        if saturation.is_none_or(|known| known.until <= asked_at || known.last_slow != sibling) {
            *saturation = Some(Saturation { until: now.plus(SATURATED_FOR), last_slow: sibling });
        }
    }

    /// If no sibling answers for this long, further ones are asked.
    pub(crate) fn hedge_after(&self, now: Moment) -> Duration {
        if self.saturation.lock().is_some_and(|known| now < known.until) {
            return HEDGE_AFTER_IF_SATURATED;
        }
        self.latency.lock().late_after(HEDGE_AFTER_MIN).unwrap_or(HEDGE_AFTER_MIN)
    }

    pub(crate) fn avoid(&self, server: ServerId, now: Moment) {
        self.avoided.lock().avoid(server, AVOIDED_FOR, now);
    }

    pub(crate) fn is_avoided(&self, server: ServerId, now: Moment) -> bool {
        self.avoided.lock().contains(server, now)
    }
}

/// Returns the servers of a chunk's shards. Cached locations are refreshed after `age_max`, or sooner if they predate
/// `version`. If no master answers, the cached ones are used anyway.
pub(crate) async fn locate_shards(
    server: &Chunkserver,
    description: &Description,
    version: ChunkVersion,
    age_max: Duration,
) -> Result<Arc<pb::LocateShardsReply>> {
    let cached = server.siblings.locations.lock().get(&description.hash()).cloned();
    if let Some((at, located)) = &cached {
        let age_max = if located.version < version.raw() { LOOKUP_PAUSE } else { age_max };
        if server.now().since(*at) < age_max {
            return Ok(located.clone());
        }
    }
    let answer = ask_masters_for_shards(server, description).await.map(Arc::new);
    let located = answer.or(cached.map(|(_, located)| located));
    let located = located.ok_or(Error::NotValidated { handle: description.handle(), damaged: false })?;
    server.siblings.locations.lock().insert(description.hash(), (server.now(), located.clone()));
    Ok(located)
}

async fn ask_masters_for_shards(
    server: &Chunkserver,
    description: &Description,
) -> Option<pb::LocateShardsReply> {
    let (cluster, us) = server.identity().ok()?;
    let (handle, now) = (description.handle(), server.now());
    let request = pb::LocateShardsRequest {
        cluster: cluster.to_string(),
        server: us.raw(),
        handle: handle.raw(),
        description_hash: description.hash().to_message(),
    };
    let mut masters: Vec<AnsweringMaster> = server.siblings.masters.lock().values().cloned().collect();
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

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(1);

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn hedges_wait_longer_only_while_reads_are_slow() {
        let (siblings, slow) = (Siblings::default(), Duration::from_millis(400));
        (0..3).for_each(|_| siblings.record_latency(ServerId::from_raw(1), slow, at(1)));
        assert!(siblings.hedge_after(at(1)) > slow);
        (0..20).for_each(|_| siblings.record_latency(ServerId::from_raw(1), QUICK, at(1)));
        assert_eq!(siblings.hedge_after(at(1)), HEDGE_AFTER_MIN);
    }

    #[test]
    fn reads_on_saturated_links_are_not_hedged() {
        let (siblings, slow) = (Siblings::default(), Duration::from_secs(6));
        for round in 1..=10 {
            let sibling = ServerId::from_raw(1 + round % 2);
            siblings.record_latency(sibling, slow, at(10 * round));
            // Short reads still pass quickly.
            (0..20).for_each(|_| siblings.record_latency(sibling, QUICK, at(10 * round)));
            assert!(siblings.hedge_after(at(10 * round + 9)) > slow);
        }
        assert_eq!(siblings.hedge_after(at(100).plus(SATURATED_FOR)), HEDGE_AFTER_MIN);
    }

    #[test]
    fn one_slow_sibling_cannot_keep_hedging_off() {
        let (siblings, slow) = (Siblings::default(), Duration::from_secs(2));
        (2..=23).for_each(|second| siblings.record_latency(ServerId::from_raw(1), slow, at(second)));
        assert_eq!(siblings.hedge_after(at(23)), HEDGE_AFTER_MIN);
    }
}
