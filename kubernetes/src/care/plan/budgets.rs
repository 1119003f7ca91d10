//! Whether a server may be stopped now, by the drain of a node or by an upgrade.

use super::Facts;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::care) enum Verdict {
    /// One pod may stop, besides those that are down and that nothing depends on.
    Open { down: u32 },
    /// None may, for this reason.
    Closed(String),
}

impl Verdict {
    pub(in crate::care) fn max_unavailable(&self) -> u32 {
        match self {
            Self::Open { down } => down + 1,
            Self::Closed(_) => 0,
        }
    }

    pub(in crate::care) fn obstacle(&self) -> Option<&str> {
        match self {
            Self::Open { .. } => None,
            Self::Closed(obstacle) => Some(obstacle),
        }
    }
}

/// The pod of a master is ready before it votes, so Kubernetes can't tell alone.
pub(in crate::care) fn judge_masters(facts: &Facts) -> Verdict {
    masters_obstacle(facts, facts.groups.masters.replicas).map_or(Verdict::Open { down: 0 }, Verdict::Closed)
}

/// What is wrong with the masters of the first `count` pods, and with those outside the release.
pub(super) fn masters_obstacle(facts: &Facts, count: u32) -> Option<String> {
    let group = &facts.groups.masters;
    let of_pod = |ordinal| {
        if !group.is_ready(ordinal) {
            return Some(group.describe_unready(ordinal));
        }
        let is_full_member =
            facts.status.masters_of(ordinal).any(|master| master.votes() && master.is_caught_up());
        (!is_full_member).then(|| format!("the master of {} has not caught up", group.pod_name(ordinal)))
    };
    let others =
        facts.status.masters.iter().filter(|master| master.ordinal.is_none_or(|at| at >= group.replicas));
    let mut silent = others.filter(|master| master.votes() && !master.is_caught_up());
    (0..count).find_map(of_pod).or_else(|| {
        silent.next().map(|master| {
            format!("the master at {} is down or behind; see `gfs master list`", master.address)
        })
    })
}

/// Files that want few replicas are not looked at here: that takes a scan of all chunks.
pub(in crate::care) fn judge_chunkservers(facts: &Facts) -> Verdict {
    let (group, status) = (&facts.groups.chunkservers, &facts.status);
    let mut down = Vec::new();
    for ordinal in 0..group.replicas {
        match (group.is_ready(ordinal), status.chunkserver(ordinal)) {
            (true, Some(server)) if server.alive => {}
            (true, _) => {
                return Verdict::Closed(format!("no heartbeats arrive from {}", group.pod_name(ordinal)));
            }
            // The count of chunks may not show yet what this server takes with it.
            (false, Some(server)) if !server.is_long_silent() => {
                return Verdict::Closed(group.describe_unready(ordinal));
            }
            (false, _) => down.push(ordinal),
        }
    }
    let cause = down.first().map(|ordinal| format!(", and {}", group.describe_unready(*ordinal)));
    let ignores_files = facts.settings.keep_replicas == 0 && down.is_empty();
    match status.chunks_below_goal {
        None => return Verdict::Closed("the leader is counting the replicas".to_owned()),
        Some(chunks) if chunks > 0 && !ignores_files => {
            let cause = cause.unwrap_or_default();
            let lack = if chunks == 1 { "chunk lacks" } else { "chunks lack" };
            return Verdict::Closed(format!(
                "{chunks} {lack} replicas{cause}; `gfs fsck` names the affected files, except those in `gfs trash list`"
            ));
        }
        Some(_) => {}
    }
    // Without any chunks, nothing else would keep all servers from being stopped one by one.
    let alive = status.chunkservers.iter().filter(|server| server.alive && !server.draining).count();
    if let Some(cause) = cause
        && alive <= status.min_replicas as usize
    {
        return Verdict::Closed(format!("writes need {} chunkservers{cause}", status.min_replicas));
    }
    Verdict::Open { down: u32::try_from(down.len()).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::example::cluster;
    use crate::release::Role;

    #[track_caller]
    fn assert_closed(verdict: &Verdict, words: &str) {
        assert!(verdict.obstacle().is_some_and(|text| text.contains(words)), "{verdict:?}");
        assert_eq!(verdict.max_unavailable(), 0);
    }

    #[test]
    fn healthy_cluster_of_any_size_lets_one_pod_stop() {
        for count in [1, 2, 3, 5] {
            let facts = cluster(count, count);
            assert_eq!(judge_masters(&facts).max_unavailable(), 1);
            assert_eq!(judge_chunkservers(&facts).max_unavailable(), 1);
        }
    }

    #[test]
    fn ready_pods_do_not_hide_missing_replicas() {
        let mut facts = cluster(3, 4);
        facts.status.chunks_below_goal = Some(7);
        assert_closed(&judge_chunkservers(&facts), "7 chunks lack replicas");
        facts.status.chunks_below_goal = None;
        assert_closed(&judge_chunkservers(&facts), "counting");
    }

    #[test]
    fn pod_that_has_just_stopped_closes_the_budget() {
        let mut facts = cluster(3, 5);
        facts.pod(Role::Chunkserver, 1).is_ready = false;
        assert_closed(&judge_chunkservers(&facts), "chunkserver-1 is not ready");
        facts.stop_chunkserver(1, 2);
        assert_closed(&judge_chunkservers(&facts), "chunkserver-1 is not ready");
        facts.pod(Role::Chunkserver, 1).is_ready = true;
        assert_closed(&judge_chunkservers(&facts), "no heartbeats arrive from chunkserver-1");
    }

    #[test]
    fn dead_server_blocks_only_until_it_is_replaced() {
        let mut facts = cluster(3, 4);
        facts.stop_chunkserver(1, 600);
        assert_eq!(judge_chunkservers(&facts).max_unavailable(), 2);
        facts.status.chunks_below_goal = Some(1);
        assert_closed(&judge_chunkservers(&facts), "and the pod chunkserver-1 is not ready");
    }

    #[test]
    fn empty_cluster_keeps_enough_servers_for_writes() {
        let mut facts = cluster(3, 3);
        facts.stop_chunkserver(1, 600);
        assert_closed(&judge_chunkservers(&facts), "writes need 2 chunkservers");
    }

    #[test]
    fn keeping_no_replicas_still_stops_one_at_a_time() {
        let mut facts = cluster(3, 5);
        (facts.settings.keep_replicas, facts.status.chunks_below_goal) = (0, Some(7));
        assert_eq!(judge_chunkservers(&facts).max_unavailable(), 1);
        facts.stop_chunkserver(1, 600);
        assert_closed(&judge_chunkservers(&facts), "7 chunks");
    }

    #[test]
    fn ready_master_counts_only_once_it_votes_and_keeps_up() {
        let mut facts = cluster(3, 3);
        facts.status.masters[2].role = "shadow".to_owned();
        assert_closed(&judge_masters(&facts), "master-2 has not caught up");
        facts.status.masters[1].lag = Some(50_000);
        assert_closed(&judge_masters(&facts), "master-1 has not caught up");
    }

    #[test]
    fn silent_voter_without_a_pod_closes_the_budget() {
        let mut facts = cluster(4, 3);
        facts.stop_master(3);
        facts.groups.masters.replicas = 3;
        assert_closed(&judge_masters(&facts), "at master-3 is down");
    }
}
