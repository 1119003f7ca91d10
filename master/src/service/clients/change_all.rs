//! `Files.ChangeAll` changes the attributes of many entries with one commit (docs/develop/decisions/0040).

use gfs_proto::{Error, Result, pb, trail};
use tonic::Response;

use super::files::describe_changed_entry;
use crate::service::messages::attributes;
use crate::service::messages::convert::{self, check_group_size, trace_of_part};
use crate::service::{Answer, CommittedCommand, Service};
use crate::state::schema::command::CHANGE_ALL_LEVEL;
use crate::state::{Applied, AttributeChange, Command, Entry, Framed};

impl Service {
    pub(super) async fn change_entries(&self, request: pb::ChangeAllRequest) -> Answer<pb::ChangeAllReply> {
        check_group_size(request.parts.len())?;
        let trails = &request.trails;
        trail::with_timing(|timing| timing.set_group(trails));
        self.require_leader_at_version(CHANGE_ALL_LEVEL).await?;
        let parts = request.parts.into_iter().map(parse_part).collect::<Result<Vec<_>>>()?;
        let command = Command::ChangeAll { parts: parts.iter().cloned().map(Framed).collect() };
        let error = Error::unavailable("the caller has left");
        let mut unaudited = UnauditedChanges { service: self, parts: &parts, trails, error };
        let committed = self.propose_mutation(request.request, command).await;
        let CommittedCommand { rev, applied } =
            committed.inspect_err(|refusal| unaudited.error = refusal.error().clone())?;
        let Applied::Published { files } = applied else {
            return Err(convert::unexpected_answer_error(&applied).into());
        };
        unaudited.parts = &[];
        for (at, (part, entry)) in parts.iter().zip(&files).enumerate() {
            if entry.is_some() {
                self.record_attribute_change(part, trace_of_part(trails, at), Ok(rev));
            }
        }
        let view = self.caller_view();
        let describe = |entry: &Option<Framed<Entry>>| {
            let file = entry.as_ref().map(|entry| describe_changed_entry(&view, &entry.0));
            pb::FileReply { file, rev, chunks: Vec::new() }
        };
        Ok(Response::new(pb::ChangeAllReply { files: files.iter().map(describe).collect() }))
    }
}

fn parse_part(part: pb::ChangeRequest) -> Result<AttributeChange> {
    if part.condition.is_some() {
        return Err(Error::bad_argument("a change with a condition must be sent alone"));
    }
    let at = attributes::parse_address(part.at.as_ref())?;
    Ok(AttributeChange { at, changes: attributes::parse_changes(part.changes) })
}

/// Changes whose command was proposed. Unless it succeeds, the audit log gets their lines when this is dropped, also if
/// the caller has disconnected.
struct UnauditedChanges<'a> {
    service: &'a Service,
    parts: &'a [AttributeChange],
    trails: &'a [u64],
    error: Error,
}

impl Drop for UnauditedChanges<'_> {
    fn drop(&mut self) {
        for (at, part) in self.parts.iter().enumerate() {
            self.service.record_attribute_change(part, trace_of_part(self.trails, at), Err(&self.error));
        }
    }
}
