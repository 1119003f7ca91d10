//! Changes of the master group that operators request. A change is refused if the group would have no quorum
//! afterwards: without a quorum, no later change is possible.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::{Error, Result};
use gfs_state::Master;
use gfs_state::lookup::read;

use crate::hand_over::HAND_OVER_TIMEOUT;
use crate::membership::{
    Members, PROMOTE_LAG_MAX, last_voter_error, list_members, replication_lags, times_since_answer,
};
use crate::storage::types::Metrics;
use crate::{Leadership, Member, Node};

/// How often the leader checks which members have answered.
const POLL_PERIOD: Duration = Duration::from_millis(50);
/// How long the other members may take to answer. This allows for slow disks, and is less than the two
/// seconds for which clients wait for the leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(ANSWER_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());

/// The members and which of them answer, this leader included.
#[derive(Debug)]
struct GroupHealth {
    members: Vec<Member>,
    answering: BTreeSet<MasterId>,
    /// The masters whose disks hang. They may answer, but can neither vote nor store entries.
    hanging: BTreeSet<MasterId>,
}

impl GroupHealth {
    fn member(&self, id: MasterId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Refuses to remove a master if the group would lose its quorum.
    fn check_removal(&self, id: MasterId) -> Result<()> {
        if !self.member(id).is_some_and(|member| member.voter) {
            return Ok(());
        }
        let others: Vec<&Member> =
            self.members.iter().filter(|member| member.voter && member.id != id).collect();
        if others.is_empty() {
            return Err(last_voter_error(id));
        }
        let describe_if_missing = |Member { id, address, .. }: &&Member| match self.hanging.contains(id) {
            true => Some(format!("{} at {address}, whose disk hangs", id.name())),
            false => (!self.answering.contains(id)).then(|| format!("{} at {address}", id.name())),
        };
        let silent: Vec<String> = others.iter().filter_map(describe_if_missing).collect();
        let all = others.len();
        let needed = others.len() / 2 + 1;
        let left = all - silent.len();
        if left >= needed {
            return Ok(());
        }
        Err(Error::bad_argument(format!(
            "without {}, only {left} of {all} masters would answer, and {needed} are needed for a quorum: first start or remove {}",
            id.name(),
            silent.join(", ")
        )))
    }

    /// Refuses to make a silent or lagging member a voter or leader: commits would wait for it.
    fn check_caught_up(&self, id: MasterId, lag: Option<u64>) -> Result<()> {
        let name = id.name();
        if self.hanging.contains(&id) {
            return Err(Error::bad_argument(format!("the disk of {name} hangs: check that disk first")));
        }
        if !self.answering.contains(&id) {
            return Err(Error::bad_argument(format!("{name} does not answer: start it first")));
        }
        match lag {
            Some(lag) if lag >= PROMOTE_LAG_MAX => Err(Error::bad_argument(format!(
                "{name} is {lag} log entries behind: wait until `gfs master list` shows that it has caught up"
            ))),
            Some(_) | None => Ok(()),
        }
    }
}

/// Names the whole id: the short name of a mistyped id may be that of a master that exists.
fn not_found(id: MasterId) -> Error {
    Error::NotFound { what: format!("master {id}") }
}

impl Members {
    /// How many entries a member lags behind this leader; `None` for the leader itself and for members that never answered.
    fn lag_of(&self, metrics: &Metrics, id: MasterId) -> Option<u64> {
        replication_lags(metrics, &self.network)
            .into_iter()
            .find(|(member, _)| *member == id)
            .map(|(_, lag)| lag)
    }

    /// Waits until all members have answered, or for [`ANSWER_TIMEOUT`]. Only answers during this call count: a change
    /// that relies on a member that has just died could cost the group its quorum.
    async fn wait_for_member_answers(&self) -> Result<(GroupHealth, Metrics)> {
        let mut waited = Duration::ZERO;
        let mut answering = BTreeSet::new();
        loop {
            let metrics = self.metrics();
            self.check_sends_heartbeats(&metrics)?;
            answering.insert(MasterId::from_raw(metrics.id));
            let new = times_since_answer(&metrics).into_iter().filter(|(_, silence)| *silence < waited);
            answering.extend(new.map(|(id, _)| id));
            let members = list_members(&metrics);
            if waited >= ANSWER_TIMEOUT || members.iter().all(|member| answering.contains(&member.id)) {
                let ids = members.iter().map(|member| member.id);
                let hanging = ids.filter(|id| self.network.disk_of(*id).hangs()).collect();
                return Ok((GroupHealth { members, answering, hanging }, metrics));
            }
            tokio::time::sleep(POLL_PERIOD).await;
            waited += POLL_PERIOD;
        }
    }

    /// Gives a member a vote. `known` is the member's row in the replicated state.
    pub(crate) async fn promote_if_caught_up(&self, id: MasterId, known: Option<Master>) -> Result<()> {
        let (group, metrics) = self.wait_for_member_answers().await?;
        let (Some(member), Some(known)) = (group.member(id), known) else { return Err(not_found(id)) };
        if member.voter {
            return Ok(());
        }
        group.check_caught_up(id, self.lag_of(&metrics, id))?;
        if member.shadow {
            self.join(known.uuid, &member.address, false).await?;
        }
        self.promote(id).await
    }

    /// Refuses to remove a member if the group would lose its quorum. Returns false if the member was removed
    /// already. `known` is true if the replicated state has a record of `id`, which removed members keep.
    pub(crate) async fn check_removal(&self, id: MasterId, known: bool) -> Result<bool> {
        let (group, metrics) = self.wait_for_member_answers().await?;
        match group.member(id) {
            Some(_) => group.check_removal(id).map(|()| true),
            None if metrics.committed_membership_config.membership().get_node(&id.raw()).is_some() => Err(
                Error::unavailable(format!("the removal of {} is not committed yet: try again", id.name())),
            ),
            // An earlier request removed the member, but its answer was lost.
            None if known => Ok(false),
            None => Err(not_found(id)),
        }
    }

    /// Refuses to hand over to a master that can't lead.
    pub(crate) async fn check_successor(&self, id: MasterId) -> Result<()> {
        let (group, metrics) = self.wait_for_member_answers().await?;
        match group.member(id) {
            None => Err(not_found(id)),
            Some(member) if !member.voter => Err(Error::bad_argument(format!(
                "{name} has no vote, so it can't become the leader: give it a vote with `gfs master promote {name}` first",
                name = id.name()
            ))),
            Some(_) => group.check_caught_up(id, self.lag_of(&metrics, id)),
        }
    }
}

impl Node {
    /// Gives a vote to a shadow, or to a new master before the leader promotes it automatically.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::BadArgument`] if the member is silent or far behind; as [`Node::join`].
    #[gfs_proto::boxed]
    pub async fn promote(&self, id: MasterId) -> Result<()> {
        self.check_ids_are_safe()?;
        let known = read::master(&self.view(), id)?;
        let members = self.inner.members.clone();
        run_uncancelled(async move { members.promote_if_caught_up(id, known).await }).await
    }

    /// Removes a member permanently. A leader that is asked to remove itself hands over and returns
    /// [`Error::NotLeader`]: the next leader can then remove it.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::BadArgument`] if the group would lose its quorum; as [`Node::join`].
    #[gfs_proto::boxed]
    pub async fn remove(&self, id: MasterId) -> Result<()> {
        self.check_ids_are_safe()?;
        let known = read::master(&self.view(), id)?.is_some();
        let members = self.inner.members.clone();
        if !members.check_removal(id, known).await? {
            return Ok(());
        }
        if id == self.id() {
            self.hand_over_to_best_voter().await;
            let next = self.leadership().borrow().leader.clone().filter(|(leader, _)| *leader != id);
            return Err(Error::NotLeader { leader: next.map(|(_, address)| address) });
        }
        run_uncancelled(async move { members.remove(id).await }).await
    }

    /// Hands leadership over to master `id`, and returns that master's address once it leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this node doesn't lead; [`Error::NotFound`]; [`Error::BadArgument`] if master
    /// `id` can't lead; [`Error::Unavailable`] if it did not take over in time.
    #[gfs_proto::boxed]
    pub async fn transfer_leadership_to(&self, id: MasterId) -> Result<String> {
        let mut leadership = self.leadership();
        self.check_leading()?;
        if id != self.id() {
            self.inner.members.check_successor(id).await?;
            self.request_leadership_transfer(id).await?;
        }
        let leads = |now: &Leadership| now.leader.as_ref().is_some_and(|(leader, _)| *leader == id);
        let taken = tokio::time::timeout(HAND_OVER_TIMEOUT, leadership.wait_for(leads)).await;
        let (_, address) = taken.ok().and_then(|now| now.ok()?.leader.clone()).ok_or_else(|| {
            Error::unavailable(format!("master {} did not become the leader in time", id.name()))
        })?;
        Ok(address)
    }
}

/// Completes a membership change even if the caller is cancelled. Otherwise the change could stay unfinished
/// until the leader's next check of the membership.
async fn run_uncancelled(change: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
    tokio::spawn(change).await.map_err(Error::internal)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(raw: u64) -> MasterId {
        MasterId::from_raw(raw)
    }

    /// A group with these voters and a shadow m9. `answering` lists the members that answer.
    fn group(voters: &[u64], answering: &[u64]) -> GroupHealth {
        let member = |(raw, voter): (u64, bool)| Member {
            id: id(raw),
            address: format!("m:{raw}"),
            voter,
            shadow: !voter,
        };
        let all = voters.iter().map(|raw| (*raw, true)).chain([(9, false)]);
        GroupHealth {
            members: all.map(member).collect(),
            answering: answering.iter().copied().map(id).collect(),
            hanging: BTreeSet::new(),
        }
    }

    #[test]
    fn removal_that_loses_the_quorum_is_refused() {
        for (voters, answering, removed, is_safe) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], 2, true),
            (&[1, 2, 3], &[1, 2], 3, true),
            (&[1, 2, 3], &[1, 2], 2, false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], 3, false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], 5, true),
            (&[1, 2], &[1, 2], 1, true),
            (&[1], &[1], 1, false),
            (&[1, 2], &[1, 2], 9, true),
        ] {
            let checked = group(voters, answering).check_removal(id(removed));
            assert_eq!(checked.is_ok(), is_safe, "{voters:?} without {removed}: {checked:?}");
        }
    }

    #[test]
    fn master_whose_disk_hangs_is_not_relied_on() {
        let group = GroupHealth { hanging: [id(3)].into(), ..group(&[1, 2, 3], &[1, 2, 3]) };
        assert!(group.check_removal(id(2)).unwrap_err().to_string().contains("m3 at m:3, whose disk hangs"));
        assert_eq!(group.check_removal(id(3)), Ok(()));
        assert!(group.check_caught_up(id(3), Some(0)).unwrap_err().to_string().contains("hangs"));
    }

    #[test]
    fn refused_group_change_names_the_next_step() {
        let refused = group(&[1, 2, 3], &[1, 2]).check_removal(id(2)).unwrap_err().to_string();
        assert!(refused.ends_with("first start or remove m3 at m:3"), "{refused}");
        let refused = group(&[1], &[1]).check_removal(id(1)).unwrap_err().to_string();
        assert!(refused.contains("--join"), "{refused}");
        let group = group(&[1, 2, 3], &[1, 2]);
        assert!(group.check_caught_up(id(3), None).unwrap_err().to_string().contains("start it"));
        assert!(
            group.check_caught_up(id(2), Some(PROMOTE_LAG_MAX)).unwrap_err().to_string().contains("wait")
        );
        assert_eq!(group.check_caught_up(id(2), Some(3)), Ok(()));
    }
}
