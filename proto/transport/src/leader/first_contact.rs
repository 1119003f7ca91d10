//! Finds out to which cluster the masters given at the start belong, for callers that have not met a cluster before.
//!
//! A master that was started with an empty directory may have created a second cluster at an address of the
//! first one. Its answers look right, but it does not know the other masters.

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::{Duration, Error, Master, MasterChannel, Result, TURN_TIMEOUT, pb};

const LOG_TARGET: &str = "gfs_proto::leader::first_contact";

impl MasterChannel {
    /// Asks the masters for their cluster and leader. If they belong to different clusters, picks the one that the
    /// configured addresses most likely refer to. Fails with [`Error::BadArgument`] if that can't be decided, and
    /// with [`Error::DeadlineExceeded`] if no master answers.
    pub async fn identify_cluster(&self, timeout: Duration) -> Result<pb::LeaderReply> {
        let first = self.ask_any_then_leader(timeout, Master::ask_for_leader).await?;
        let (initial_count, unknown) = {
            let shared = self.shared.lock();
            let initial = &shared.masters[..shared.initial_count];
            let is_known = |address: &String| first.members.iter().any(|member| member.address == *address);
            let unknown =
                initial.iter().filter(|(address, _)| !is_known(address)).map(|(_, master)| master.clone());
            (initial.len(), unknown.collect::<Vec<_>>())
        };
        if first.cluster.is_empty() || initial_count < 2 {
            return Ok(first);
        }
        let mut agreeing = initial_count - unknown.len();
        let mut others = Vec::new();
        let mut answers: FuturesUnordered<_> = unknown
            .into_iter()
            .map(|master| tokio::time::timeout(TURN_TIMEOUT, master.ask_for_leader()))
            .collect();
        // Stop at a majority. A configured address that is missing in the member list may just be another name of
        // a member.
        while 2 * agreeing <= initial_count {
            match answers.next().await {
                Some(Ok(Ok(reply))) if reply.cluster == first.cluster => agreeing += 1,
                Some(Ok(Ok(reply))) if !reply.cluster.is_empty() => others.push(reply),
                Some(_) => {}
                None => return choose_cluster(first, agreeing, others),
            }
        }
        Ok(first)
    }
}

/// Chooses between the cluster of the first answer, to which `agreeing` masters belong, and the clusters of other
/// masters.
fn choose_cluster(
    first: pb::LeaderReply,
    agreeing: usize,
    others: Vec<pb::LeaderReply>,
) -> Result<pb::LeaderReply> {
    let count = |cluster: &str| others.iter().filter(|reply| reply.cluster == cluster).count();
    let Some(other) = others.iter().max_by_key(|reply| count(&reply.cluster)) else { return Ok(first) };
    let (chosen, ignored) = if count(&other.cluster) > agreeing || has_taken_addresses_of(&first, other) {
        (other.clone(), &first.cluster)
    } else if agreeing > count(&other.cluster) || has_taken_addresses_of(other, &first) {
        (first.clone(), &other.cluster)
    } else {
        return Err(Error::bad_argument(format!(
            "the given masters belong to different clusters, {} and {}: name the masters of only one cluster",
            first.cluster, other.cluster
        )));
    };
    tracing::warn!(
        target: LOG_TARGET,
        cluster = chosen.cluster,
        ignored,
        "the given masters belong to different clusters: was one of them started with an empty directory?"
    );
    Ok(chosen)
}

/// Whether every master of the cluster `new` has an address that the cluster `old` lists for one of its members.
fn has_taken_addresses_of(new: &pb::LeaderReply, old: &pb::LeaderReply) -> bool {
    let is_old = |address: &String| old.members.iter().any(|member| member.address == *address);
    !new.members.is_empty() && new.members.iter().all(|member| is_old(&member.address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(cluster: &str, members: &[&str]) -> pb::LeaderReply {
        let member =
            |address: &&str| pb::MasterMember { address: (*address).to_owned(), ..Default::default() };
        let members = members.iter().map(member).collect();
        pb::LeaderReply { cluster: cluster.to_owned(), members, ..Default::default() }
    }

    #[test]
    fn second_cluster_at_an_address_of_the_first_is_ignored() {
        let (old, new) = (reply("old", &["a", "b", "c"]), reply("new", &["a"]));
        let chosen = |first: &pb::LeaderReply, agreeing, others: &[&pb::LeaderReply]| {
            let others = others.iter().map(|reply| (*reply).clone()).collect();
            choose_cluster(first.clone(), agreeing, others).map(|reply| reply.cluster)
        };
        assert_eq!(chosen(&new, 1, &[&old, &old]).as_deref(), Ok("old"), "by majority");
        assert_eq!(chosen(&new, 1, &[&old]).as_deref(), Ok("old"), "it lists the address of the new one");
        assert_eq!(chosen(&old, 1, &[&new]).as_deref(), Ok("old"));
        assert_eq!(chosen(&new, 1, &[]).as_deref(), Ok("new"), "no other master answers");
        let elsewhere = reply("elsewhere", &["d"]);
        assert_eq!(chosen(&old, 2, &[&elsewhere]).as_deref(), Ok("old"));
        assert!(chosen(&old, 1, &[&elsewhere]).unwrap_err().to_string().contains("different clusters"));
    }
}
