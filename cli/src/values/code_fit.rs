//! Warns beforehand if an erasure code does not fit a cluster. The leader decides for each chunk.

use std::collections::BTreeMap;

use gfs_client::fs::{ClusterOverview, Code, Coding};
use gfs_proto::coding::Spread;
use gfs_proto::text::count_of;

/// A sentence for each reason why chunks with this many replicas would not be coded.
pub(crate) fn describe_misfits(coding: Coding, replication: u32, overview: &ClusterOverview) -> Vec<String> {
    let Some(code) = coding.code else { return Vec::new() };
    let mut racks: BTreeMap<&str, u32> = BTreeMap::new();
    for server in overview
        .chunkservers
        .iter()
        .filter(|server| server.alive && !server.draining && !server.takes_no_data)
    {
        *racks.entry(&server.rack).or_default() += 1;
    }
    let racks: Vec<u32> = racks.into_values().collect();
    let (servers, shards, most) =
        (racks.iter().sum::<u32>(), u32::from(code.shards()), u32::from(code.parity()) + 1);
    let mut notes = Vec::new();
    if replication > most {
        notes.push(format!(
            "files with {replication} replicas are not coded, and lose the shards that they have, because {code} survives fewer lost servers: choose more \
             parity shards, or accept that with `gfs set -R DIRECTORY replication={most}`"
        ));
    } else if shards >= replication * u32::from(code.data()) {
        notes.push(format!(
            "files with replication={replication} are not coded, because {code} would save no space"
        ));
    }
    let racks_of_replicas = replication.min(most).min(u32::try_from(racks.len()).unwrap_or(u32::MAX));
    let (survived, wanted) = (
        racks_survived(code, &racks),
        racks_of_replicas.saturating_sub(1).min(coding.racks.unwrap_or(u32::MAX)),
    );
    if servers < shards {
        notes.push(format!(
            "coding waits, because {code} needs {shards} chunkservers and the cluster has {servers} in service: add some, or choose a \
             code with fewer shards"
        ));
    } else if survived < wanted {
        notes.push(format!(
            "coding waits, because {code} would survive the loss of {} instead of {wanted}: add racks, or accept that \
             with `gfs set DIRECTORY racks={survived}`",
            count_of(survived.into(), "rack")
        ));
    }
    notes
}

/// How many racks may be lost if the shards are spread evenly over racks with these numbers of servers.
fn racks_survived(code: Code, servers: &[u32]) -> u32 {
    Spread::capacity(servers.iter().map(|count| *count as usize).collect())
        .best_for(code)
        .survived_losses(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fullest_racks_decide_what_a_code_survives() {
        let survived = |servers: &[u32]| racks_survived("4+2".parse().unwrap(), servers);
        assert_eq!(
            [survived(&[9]), survived(&[4, 1, 1]), survived(&[2, 2, 2]), survived(&[1; 7])],
            [0, 0, 1, 2]
        );
    }
}
