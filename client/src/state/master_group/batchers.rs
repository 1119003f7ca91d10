//! The calls that go in groups (`state/call_batching.rs`): sending drafts, making small files, changing attributes, and lookups.

use std::sync::Arc;

use gfs_transport::leader::Master;
use gfs_transport::trace;
use gfs_types::time::Moment;
use gfs_types::{Error, Result, pb};
use prost::Message;

use crate::state::call_batching::{Group, Grouped, Joined, Turn, answer_callers};
use crate::state::core::{Core, UnsupportedCallMemo, unimplemented_to_not_upgraded};

type Parts = Vec<Option<Result<pb::FileReply>>>;

impl Core {
    /// Waits until a draft may be sent. Keep the result until the servers have answered.
    pub(crate) async fn wait_for_turn_to_send_draft(&self) -> Option<Arc<Turn>> {
        let release = async |group: Group<(), Arc<Turn>>| {
            let turn = Arc::new(group.turn);
            group.callers.into_iter().for_each(|caller| drop(caller.send(Some(turn.clone()))));
        };
        match self.draft_groups.join(&(), 0, release) {
            Joined::Alone(turn) => Some(Arc::new(turn)),
            Joined::InGroup(turn) => turn.await.ok().flatten(),
        }
    }

    /// Makes a file together with others, if others wait. Only for a name that is probably free.
    #[gfs_transport::boxed]
    pub(crate) async fn publish_in_group(&self, file: &pb::PublishRequest) -> Grouped<pb::FileReply> {
        let now = self.now();
        if file.replace || file.condition.is_some() || self.groups_support.is_missing(now) {
            return Grouped::Alone(None);
        }
        let (sessions, support, timeout) =
            (self.sessions.clone(), self.groups_support.clone(), self.timeout());
        let send = async move |Group { requests: files, trails, callers, turn }: Group<
            pb::PublishRequest,
            _,
        >| {
            let _turn = turn;
            let call = |master: Master, id| {
                let request =
                    pb::PublishAllRequest { request: Some(id), files: files.clone(), trails: trails.clone() };
                async move { unimplemented_to_not_upgraded(master.drafts().publish_all(request).await) }
            };
            let published = async {
                let reply = sessions.change_once(timeout, call).await;
                let made = |reply: pb::FileReply| reply.file.is_some().then_some(Ok(reply));
                let parts = reply.map(|reply| reply.files.into_iter().map(made).collect());
                alone_if_refused(parts, &support, now)
            };
            answer_callers(callers, published).await;
        };
        trace::with_timing(|timing| timing.begin_trail(&self.span_store));
        self.publish_groups.join(file, file.encoded_len(), send).outcome_of_change().await
    }

    /// Changes the attributes of an entry together with those of others, if others wait.
    #[gfs_transport::boxed]
    pub(crate) async fn change_attributes_in_group(
        &self,
        change: &pb::ChangeRequest,
    ) -> Grouped<pb::FileReply> {
        let now = self.now();
        let is_simple = change.condition.is_none() && change.changes.as_ref().is_some_and(is_groupable);
        if !is_simple || self.change_groups_support.is_missing(now) {
            return Grouped::Alone(None);
        }
        let (sessions, support, timeout) =
            (self.sessions.clone(), self.change_groups_support.clone(), self.timeout());
        let send = async move |Group { requests, trails, callers, turn }: Group<pb::ChangeRequest, _>| {
            let _turn = turn;
            let call = |master: Master, id| {
                let request = pb::ChangeAllRequest {
                    request: Some(id),
                    parts: requests.clone(),
                    trails: trails.clone(),
                };
                async move { unimplemented_to_not_upgraded(master.files().change_all(request).await) }
            };
            let changed = async {
                let reply = sessions.change_once(timeout, call).await;
                let done = |reply: pb::FileReply| reply.file.is_some().then_some(Ok(reply));
                let parts = reply.map(|reply| reply.files.into_iter().map(done).collect());
                alone_if_refused(parts, &support, now)
            };
            answer_callers(callers, changed).await;
        };
        trace::with_timing(|timing| timing.begin_trail(&self.span_store));
        self.change_groups.join(change, change.encoded_len(), send).outcome_of_change().await
    }

    /// Looks up an entry together with others, if others wait.
    pub(crate) async fn look_up_in_group(&self, lookup: &pb::LookRequest) -> Grouped<pb::FileReply> {
        let now = self.now();
        // Lookups that allow an old state are spread over all masters. Exact ones wait for chunkservers.
        let allows_old_state = lookup.freshness.is_some_and(|freshness| freshness.max_staleness_ms > 0);
        if allows_old_state || lookup.exact || self.groups_support.is_missing(now) {
            return Grouped::Alone(None);
        }
        let (sessions, support, timeout) =
            (self.sessions.clone(), self.groups_support.clone(), self.timeout());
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
                    alone_if_refused(
                        reply.map(|reply| reply.results.into_iter().map(part).collect()),
                        &support,
                        now,
                    )
                };
                answer_callers(callers, looked).await;
            };
        trace::with_timing(|timing| timing.begin_trail(&self.span_store));
        self.look_groups.join(lookup, lookup.encoded_len(), send).outcome_of_lookup().await
    }
}

/// Whether only mode, owner, group, replication or trash time change, as in `chmod -R`. Other changes are sent alone.
fn is_groupable(changes: &pb::Changes) -> bool {
    let &pb::Changes { mode, owner, group, replication, trash_ms, .. } = changes;
    *changes != pb::Changes::default()
        && *changes == pb::Changes { mode, owner, group, replication, trash_ms, ..pb::Changes::default() }
}

/// Lets all members go alone if the masters are too old for groups, or have refused the request of one of them.
fn alone_if_refused(parts: Result<Parts>, support: &UnsupportedCallMemo, now: Moment) -> Result<Parts> {
    match parts {
        Err(Error::NotUpgraded { .. }) => {
            support.mark_missing(now);
            Ok(Vec::new())
        }
        Err(Error::BadArgument { .. } | Error::BadPath { .. }) => Ok(Vec::new()),
        parts => parts,
    }
}
