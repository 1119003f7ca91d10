//! `Files.ChangeAll` changes the attributes of many entries with one commit (docs/develop/decisions/0040).

use gfs_proto::{Error, Result, pb, trace};
use gfs_state::schema::command::CHANGE_ALL_LEVEL;
use gfs_state::{AttributeChange, Command, Framed};
use tonic::Response;

use super::FileService;
use super::files::describe_changed_entry;
use crate::service::Answer;
use crate::service::context::Context;
use crate::service::messages::attributes;
use crate::service::messages::convert::check_group_size;

impl FileService {
    pub(super) async fn change_entries(&self, request: pb::ChangeAllRequest) -> Answer<pb::ChangeAllReply> {
        check_group_size(request.parts.len())?;
        let trails = &request.trails;
        trace::with_timing(|timing| timing.set_group(trails));
        self.context.require_leader_at_version(CHANGE_ALL_LEVEL).await?;
        let parts = request.parts.into_iter().map(parse_part).collect::<Result<Vec<_>>>()?;
        let command = Command::ChangeAll { parts: parts.iter().cloned().map(Framed).collect() };
        let batch = self
            .propose_batch(request.request, command, &parts, trails, Context::record_attribute_change)
            .await?;
        let view = self.context.caller_view();
        let files = batch.replies(|entry| describe_changed_entry(&view, entry));
        Ok(Response::new(pb::ChangeAllReply { files }))
    }
}

fn parse_part(part: pb::ChangeRequest) -> Result<AttributeChange> {
    if part.condition.is_some() {
        return Err(Error::bad_argument("a conditional change can't be part of a batch: send it alone"));
    }
    let at = attributes::parse_address(part.at.as_ref())?;
    Ok(AttributeChange { at, changes: attributes::parse_changes(part.changes)? })
}
