//! Compares the replicated states of all masters.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_proto::pb::peer_client::PeerClient;
use gfs_proto::{net, pb};

use crate::cluster::Cluster;
use crate::wait::{TIMEOUT, eventually};

/// Timeout for a master's checksum.
const HASH_TIMEOUT: Duration = Duration::from_secs(10);

/// Part of the ERROR line of a leader that raises the alarm.
pub const ALARM_LINE: &str = "the masters' state is not sound";

/// Lets the masters compare all their rows, and check the invariants.
///
/// # Errors
/// The cluster version is too low, a master does not answer, or the alarm is raised.
pub async fn check_no_alarm(cluster: &Cluster) -> Result<()> {
    let output = eventually("all masters take part in a comparison", TIMEOUT, async || {
        let output = cluster.run_gfs(&["cluster", "compare"])?;
        ensure!(matches!(output.status.code(), Some(0 | 6)), "{output:?}");
        Ok(output)
    })
    .await?;
    let is_stopped = String::from_utf8_lossy(&output.stdout).contains("deletions are stopped");
    ensure!(output.status.success() && !is_stopped, "{output:?}");
    Ok(())
}

/// Compares the checksums of the states of all masters and shadows of each group at one log index.
///
/// # Errors
/// A master does not answer, or the states differ.
pub async fn compare_states(cluster: &Cluster) -> Result<()> {
    for group in cluster.groups() {
        compare_states_of(cluster, &group).await?;
    }
    Ok(())
}

/// The number of rows in the replicated state of the root group's leader.
///
/// # Errors
/// The leader does not answer.
pub async fn count_rows(cluster: &Cluster) -> Result<u64> {
    let status = cluster.status().await?;
    let mut peer = PeerClient::new(net::channel(cluster.environment()?.net, &status.leader, HASH_TIMEOUT)?);
    Ok(peer.state_hash(pb::StateHashRequest { cluster: status.cluster }).await?.into_inner().rows)
}

async fn compare_states_of(cluster: &Cluster, group: &str) -> Result<()> {
    let environment = cluster.environment()?;
    let status = eventually("the group has a leader", TIMEOUT, async || cluster.status_of(group).await);
    let cluster_id = status.await?.cluster;
    let names = cluster.masters_of(group);
    let mut peers = Vec::new();
    for name in &names {
        let address = cluster.address_of(name).context("a master has no address")?;
        peers.push(PeerClient::new(net::channel(environment.net.clone(), &address, HASH_TIMEOUT)?));
    }
    // The log keeps growing, so ask until all checksums are for the same index.
    let hashes = eventually("the masters are at the same index", TIMEOUT, async || {
        let asked: Vec<_> = (peers.iter().cloned())
            .map(|mut peer| {
                let cluster = cluster_id.clone();
                tokio::spawn(async move { peer.state_hash(pb::StateHashRequest { cluster }).await })
            })
            .collect();
        let mut hashes = Vec::new();
        for answer in asked {
            hashes.push(answer.await??.into_inner());
        }
        ensure!(at_one_index(&hashes), "the masters are at different indices: {hashes:?}");
        Ok(hashes)
    });
    compare_hashes(&names, &hashes.await?)
}

fn at_one_index(hashes: &[pb::StateHashReply]) -> bool {
    hashes.windows(2).all(|pair| pair[0].applied == pair[1].applied)
}

/// Checks that all masters have the same hash. All hashes are for one log index.
fn compare_hashes(names: &[String], hashes: &[pb::StateHashReply]) -> Result<()> {
    ensure!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "states differ: {names:?} have {hashes:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_must_have_equal_states_at_one_index() {
        let hash = |applied, rows, crc| pb::StateHashReply { applied, rows, crc };
        assert!(
            at_one_index(&[hash(5, 2, 9), hash(5, 2, 8)]) && !at_one_index(&[hash(5, 2, 9), hash(6, 2, 9)])
        );
        let names = ["one".to_owned(), "two".to_owned(), "three".to_owned()];
        compare_hashes(&names, &[hash(5, 2, 9), hash(5, 2, 9), hash(5, 2, 9)]).unwrap();
        for other in [hash(5, 3, 9), hash(5, 2, 8)] {
            assert!(compare_hashes(&names, &[hash(5, 2, 9), hash(5, 2, 9), other]).is_err(), "{other:?}");
        }
    }
}
