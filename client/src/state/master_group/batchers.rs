//! The calls that go in groups (`state/call_batching.rs`): sending drafts, making small files, changing attributes, and lookups.

use super::capabilities::{Capability, MasterCapabilities};
use super::{MasterGroup, unimplemented_to_not_upgraded};
use std::sync::Arc;

use futures::FutureExt;
use gfs_transport::leader::Master;
use gfs_transport::trace;
use gfs_types::time::Moment;
use gfs_types::{Error, Result, pb};
use prost::Message;

use crate::state::call_batching::{Group, GroupAnswer, Grouped, Groups, Joined, Turn, answer_callers};
use crate::state::session::Answer;

type Parts = Vec<Option<Result<pb::FileReply>>>;

/// The calls of each kind that wait for their turn.
#[derive(Default)]
pub(super) struct Batchers {
    /// Small drafts leave together, so that chunkservers sync them together.
    drafts: Groups<(), Arc<Turn>>,
    new_files: Groups<pb::PublishRequest, GroupAnswer<pb::FileReply>>,
    changes: Groups<pb::ChangeRequest, GroupAnswer<pb::FileReply>>,
    lookups: Groups<pb::LookRequest, GroupAnswer<pb::FileReply>>,
}

impl MasterGroup {
    /// Waits until a draft may be sent. Keep the result until the servers have answered.
    pub(crate) async fn wait_for_turn_to_send_draft(&self) -> Option<Arc<Turn>> {
        let release = async |group: Group<(), Arc<Turn>>| {
            let turn = Arc::new(group.turn);
            group.callers.into_iter().for_each(|caller| drop(caller.send(Some(turn.clone()))));
        };
        match self.batchers.drafts.join(&(), 0, release) {
            Joined::Alone(turn) => Some(Arc::new(turn)),
            Joined::InGroup(turn) => turn.await.ok().flatten(),
        }
    }

    /// Makes a file together with others, if others wait. Only for a name that is probably free.
    #[gfs_transport::boxed]
    pub(crate) async fn publish_in_group(&self, file: &pb::PublishRequest) -> Grouped<pb::FileReply> {
        if file.replace || file.condition.is_some() {
            return Grouped::Alone(None);
        }
        let call = |master: Master, id, files, trails| async move {
            master.drafts().publish_all(pb::PublishAllRequest { request: Some(id), files, trails }).await
        };
        self.change_in_group(&self.batchers.new_files, Capability::Groups, file, call, |reply| reply.files)
            .await
    }

    /// Changes the attributes of an entry together with those of others, if others wait.
    #[gfs_transport::boxed]
    pub(crate) async fn change_attributes_in_group(
        &self,
        change: &pb::ChangeRequest,
    ) -> Grouped<pb::FileReply> {
        if change.condition.is_some() || !change.changes.as_ref().is_some_and(is_groupable) {
            return Grouped::Alone(None);
        }
        let call = |master: Master, id, parts, trails| async move {
            master.files().change_all(pb::ChangeAllRequest { request: Some(id), parts, trails }).await
        };
        self.change_in_group(&self.batchers.changes, Capability::ChangeGroups, change, call, |reply| {
            reply.files
        })
        .await
    }

    /// `call` sends the requests of a group with their traces, and `parts_of` splits its reply.
    async fn change_in_group<Request: Message + Clone + 'static, Reply: Send + 'static, F: Answer<Reply>>(
        &self,
        groups: &Groups<Request, GroupAnswer<pb::FileReply>>,
        capability: Capability,
        request: &Request,
        call: impl Fn(Master, pb::RequestId, Vec<Request>, Vec<u64>) -> F + Send + Sync + 'static,
        parts_of: fn(Reply) -> Vec<pb::FileReply>,
    ) -> Grouped<pb::FileReply> {
        if self.lacks(capability) {
            return Grouped::Alone(None);
        }
        let (sessions, capabilities) = (self.sessions.clone(), self.capabilities.clone());
        let (now, timeout) = (self.now(), self.timeout);
        let send = move |Group { requests, trails, callers, turn }: Group<Request, _>| async move {
            let _turn = turn;
            let call = |master, id| {
                call(master, id, requests.clone(), trails.clone()).map(unimplemented_to_not_upgraded)
            };
            let changed = async {
                let reply = sessions.change_once(timeout, call).await;
                let done = |reply: pb::FileReply| reply.file.is_some().then_some(Ok(reply));
                let parts = reply.map(|reply| parts_of(reply).into_iter().map(done).collect());
                alone_if_refused(parts, &capabilities, capability, now)
            };
            answer_callers(callers, changed).await;
        };
        trace::with_timing(|timing| timing.begin_trail(&self.span_store));
        groups.join(request, request.encoded_len(), send).outcome_of_change().await
    }

    /// Looks up an entry together with others, if others wait.
    pub(crate) async fn look_up_in_group(&self, lookup: &pb::LookRequest) -> Grouped<pb::FileReply> {
        // Lookups that allow an old state are spread over all masters. Exact ones wait for chunkservers.
        let allows_old_state = lookup.freshness.is_some_and(|freshness| freshness.max_staleness_ms > 0);
        if allows_old_state || lookup.exact || self.lacks(Capability::Groups) {
            return Grouped::Alone(None);
        }
        let (sessions, capabilities) = (self.sessions.clone(), self.capabilities.clone());
        let (now, timeout) = (self.now(), self.timeout);
        let send =
            async move |Group { requests: lookups, trails, callers, turn }: Group<pb::LookRequest, _>| {
                let _turn = turn;
                let call = |master: Master| {
                    let request = pb::LookAllRequest { lookups: lookups.clone(), trails: trails.clone() };
                    async move {
                        Ok(unimplemented_to_not_upgraded(master.files().look_all(request).await)?
                            .into_inner())
                    }
                };
                let part = |result: pb::LookResult| {
                    sessions.observe_rev(result.rev);
                    let refusal = (!result.error.is_empty()).then(|| Err(Error::from_wire(&result.error)));
                    result.found.map(Ok).or(refusal)
                };
                let looked = async {
                    let reply: Result<pb::LookAllReply> = sessions.call_leader(timeout, call).await;
                    let parts = reply.map(|reply| reply.results.into_iter().map(part).collect());
                    alone_if_refused(parts, &capabilities, Capability::Groups, now)
                };
                answer_callers(callers, looked).await;
            };
        trace::with_timing(|timing| timing.begin_trail(&self.span_store));
        self.batchers.lookups.join(lookup, lookup.encoded_len(), send).outcome_of_lookup().await
    }
}

/// Whether only mode, owner, group, replication or trash time change, as in `chmod -R`. Other changes are sent alone.
fn is_groupable(changes: &pb::Changes) -> bool {
    let &pb::Changes { mode, owner, group, replication, trash_ms, .. } = changes;
    *changes != pb::Changes::default()
        && *changes == pb::Changes { mode, owner, group, replication, trash_ms, ..pb::Changes::default() }
}

/// Lets all members go alone if the masters are too old for groups, or have refused the request of one of them.
fn alone_if_refused(
    parts: Result<Parts>,
    capabilities: &MasterCapabilities,
    capability: Capability,
    now: Moment,
) -> Result<Parts> {
    match parts {
        Err(Error::NotUpgraded { .. }) => {
            capabilities.mark_missing(capability, now);
            Ok(Vec::new())
        }
        Err(Error::BadArgument { .. } | Error::BadPath { .. }) => Ok(Vec::new()),
        parts => parts,
    }
}
