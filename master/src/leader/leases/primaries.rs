//! Checks primaries and reported failures, and replaces primaries that are gone (GFS §3.1).

use std::collections::BTreeSet;
use std::sync::Arc;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;

use super::writers::is_file_writable;
use crate::cluster::Reign;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::restored_forms::may_have_other_form;
use crate::leader::grants::start::{Grants, wait_for_grant};
use crate::leader::shared::context::Context;

pub(crate) struct Primaries {
    context: Arc<Context>,
    grants: Arc<Grants>,
}

impl Primaries {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>) -> Self {
        Self { context, grants }
    }

    /// Makes sure that a chunk has an active primary, which readers can ask what is committed. No client gets a
    /// lease: that would allow writes, so the replicas of former members would no longer count as up to date.
    pub(crate) async fn ensure_active_primary(&self, reign: &Reign, handle: ChunkHandle) -> Result<()> {
        let finding = async {
            let chunk = self.context.chunk(handle)?;
            // All content of shards is committed, so their readers need no primary.
            if chunk.coded().is_some() && !may_have_other_form(&self.context, &chunk)? {
                return Ok(());
            }
            let mut failed = BTreeSet::new();
            if let Some(primary) = self.grants.last_activated_primary(&chunk) {
                match self.check_primary(reign, primary, handle, chunk.confirmed).await {
                    Ok(()) => return Ok(()),
                    Err(others) => failed = others,
                }
            }
            let options =
                GrantOptions { decides_writes: true, ..self.options_for_new_primary(handle, failed)? };
            self.grants.run_or_await_grant(reign, handle, options).await
        };
        wait_for_grant(handle, finding).await
    }

    /// Checks that `server` is the active primary of `version`. If not, returns the servers to leave out of the next
    /// grant: `server` if it is silent, or the member that it reports as failed; none if `server` has only restarted.
    pub(crate) async fn check_primary(
        &self,
        reign: &Reign,
        server: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<(), BTreeSet<ServerId>> {
        // Activating an active primary changes nothing. A primary that has restarted, or has a failed member,
        // answers with an error.
        match self.context.servers.activate_primary(reign, server, handle, version).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.servers_to_leave_out(reign, handle, server, error).await),
        }
    }

    /// The servers to leave out of the next grant, after a primary that should be active has answered with this error.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "any other error means that the primary has restarted: it can stay a member"
    )]
    pub(crate) async fn servers_to_leave_out(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        server: ServerId,
        error: Error,
    ) -> BTreeSet<ServerId> {
        match error {
            Error::Unavailable { .. } | Error::WrongServer { .. } => BTreeSet::from([server]),
            Error::MemberFailed { server: failed, .. } => self.leave_out_unless_last(handle, failed),
            Error::CutOff { .. } => {
                let chunk = self.context.chunk(handle);
                let members = chunk.map(|chunk| chunk.members).unwrap_or_default();
                self.context.servers.find_cut_off_servers(reign, handle, &members, &members, server).await
            }
            _ => BTreeSet::new(),
        }
    }

    /// A set with the failed member, or an empty set if no other member has the content. In that case the next grant
    /// must keep the failed member: perhaps its disk was only slow for a while.
    fn leave_out_unless_last(&self, handle: ChunkHandle, failed: ServerId) -> BTreeSet<ServerId> {
        let failed = BTreeSet::from([failed]);
        let others = self.context.soft.with(|cluster, view, now| {
            read::chunk(view, handle)
                .is_ok_and(|chunk| !cluster.usable_current_members(&chunk, &failed, now).is_empty())
        });
        if others { failed } else { BTreeSet::new() }
    }

    /// Checks a member's report that other members failed. If the report is true, makes a new grant without them.
    pub(crate) async fn handle_failure_report(
        &self,
        reign: &Reign,
        reporter: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
        accused: BTreeSet<ServerId>,
    ) -> Result<()> {
        let chunk = self.context.chunk(handle)?;
        if chunk.confirmed != version
            || chunk.pending.is_some()
            || chunk.coded().is_some()
            || !chunk.members.contains(&reporter)
        {
            return Ok(());
        }
        let primary = chunk.lease.as_ref().map(|lease| lease.primary);
        // A member that can't answer readers accuses its primary, or itself if it knows none. Find the primary, to
        // check it: the lease names it. Without a lease, assume that it is an accused member other than the reporter.
        let is_other = |server: &ServerId| chunk.members.contains(server) && *server != reporter;
        let doubted = primary.or_else(|| accused.iter().copied().find(is_other));
        if accused.contains(&reporter) && primary != Some(reporter) {
            // The member has restarted and no longer knows its primary. Only a new grant names the primary to
            // the member, so make one even if the primary is active. Otherwise the member's replica of an
            // idle chunk would never serve reads again.
            return self.replace_primary(reign, handle, BTreeSet::new()).await;
        }
        if primary.is_none_or(|primary| accused.contains(&primary)) || accused.contains(&reporter) {
            let Some(server) = doubted else {
                return self.replace_primary(reign, handle, BTreeSet::new()).await;
            };
            let Err(failed) = self.check_primary(reign, server, handle, version).await else { return Ok(()) };
            return self.replace_primary(reign, handle, failed).await;
        }
        let avoid: BTreeSet<ServerId> =
            accused.into_iter().filter(|server| chunk.members.contains(server)).collect();
        if avoid.is_empty() {
            return Ok(());
        }
        self.grants.run_or_await_grant(reign, handle, GrantOptions::writable().avoiding(avoid)).await
    }

    /// Makes a new grant of a chunk whose primary is gone. The grant is for writing if the lease still runs,
    /// because a client may be using it; otherwise only for reading.
    pub(crate) async fn replace_primary(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        avoid: BTreeSet<ServerId>,
    ) -> Result<()> {
        self.grants.run_or_await_grant(reign, handle, self.options_for_new_primary(handle, avoid)?).await
    }

    fn options_for_new_primary(
        &self,
        handle: ChunkHandle,
        avoid: BTreeSet<ServerId>,
    ) -> Result<GrantOptions> {
        let chunk = self.context.chunk(handle)?;
        let wall = self.context.clock.wall();
        let writer = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > wall);
        let writer = writer && is_file_writable(&*self.context.log, &chunk);
        Ok(GrantOptions::new(writer).avoiding(avoid))
    }
}
