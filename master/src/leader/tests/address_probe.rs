//! Tests of how the leader finds chunkservers that advertise a wrong address.

use super::*;
use crate::leader::address_probe::probe_server_addresses;

/// Why the leader can't reach a server, and whether the server can get new chunks.
fn state_of(stage: &Stage, raw: u64) -> (Option<String>, bool) {
    stage.soft.with(|cluster, _, now| {
        let obstacle = cluster.server(server(raw)).unwrap().reach.unreachable_reason().map(str::to_owned);
        let places = cluster.placement_candidates(1, &BTreeSet::new(), now);
        (obstacle, places.iter().any(|place| place.server == server(raw)))
    })
}

#[tokio::test(start_paused = true)]
async fn server_at_a_wrong_address_gets_no_chunks() {
    let stage = Stage::new(3);
    // The server sends heartbeats, but nobody reaches it.
    stage.servers.set(2, Mood::Deaf);
    for _ in 0..3 {
        assert_eq!(state_of(&stage, 2), (None, true), "a single attempt may fail by chance");
        stage.during(probe_server_addresses(&stage.parts.context, &stage.reign)).await.0.unwrap();
    }
    let (obstacle, gets_chunks) = state_of(&stage, 2);
    assert!(obstacle.unwrap().contains("no answer") && !gets_chunks);
    assert_eq!([1, 3].map(|raw| state_of(&stage, raw)), [(None, true), (None, true)]);
    stage.servers.set(2, Mood::Well);
    stage.during(probe_server_addresses(&stage.parts.context, &stage.reign)).await.0.unwrap();
    assert_eq!(state_of(&stage, 2), (None, true));
    // Servers that have answered are not asked again.
    let asked = stage.soft.with(|cluster, _, now| cluster.servers.servers_to_probe(9, now));
    assert_eq!(asked, []);
}
