//! Looks up entries by their addresses, one or many in a call.

use gfs_proto::access::table::Method;
use gfs_proto::access::{current_call, with_own_notes};
use gfs_proto::id::ChunkIndex;
use gfs_proto::size::{GROUP_MAX, MESSAGE_BYTES_MAX};
use gfs_proto::{Result, Retry, pb, trace};
use gfs_raft::ReadView;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::lookup::{confinement, path_walk, read};
use gfs_state::metadata::extended_attributes::EXTENDED_BYTES_MAX;
use gfs_state::namespace::append_lock;
use gfs_state::{Address, Overlay};
use prost::Message;

use super::FileService;
use crate::service::audit::note_lookup;
use crate::service::chunk_tokens::LOCATE_MAX;
use crate::service::messages::refusal::Refusal;
use crate::service::messages::{attributes, convert};

/// Larger answers are left out of a group, so that all of them fit into one message.
const GROUPED_BYTES_MAX: usize = 16 * 1024;
const _: () = assert!(GROUP_MAX * GROUPED_BYTES_MAX < MESSAGE_BYTES_MAX);

/// Whether the call has already made sure that this master's state is the newest.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StateAge {
    Unchecked,
    Checked,
}

impl FileService {
    pub(super) async fn look_up(
        &self,
        request: pb::LookRequest,
        state: StateAge,
    ) -> Result<pb::FileReply, Refusal> {
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup(if request.chunks > 0 { "open" } else { "look up" }, || at.clone());
        if request.exact {
            self.record_latest_writes(&at).await?;
        }
        let count = request.chunks.min(LOCATE_MAX) as usize;
        let names = attributes::check_extended_names(&request.extended)?;
        let look = |view: &ReadView| {
            // A writer waits for the lock of its file, which lies outside of a confined token's directory.
            if confinement::of(view).is_some() && append_lock::is_own_lock(view, &at) {
                let (view_of_all, at) =
                    (Overlay::new(view).acting_for(None), Address { follow: false, ..at.clone() });
                let entry = path_walk::look_up(&view_of_all, &at)?;
                return Ok((attributes::describe_entry(view, &entry)?, Vec::new()));
            }
            let entry = path_walk::look_up(view, &at)?;
            let chunks = if count > 0
                && entry.is_file()
                && permissions::check_data(view, &entry, DataUse::Read).is_ok()
            {
                read::file_chunks(view, entry.id, ChunkIndex::default(), count)?
            } else {
                Vec::new()
            };
            Ok((attributes::describe_with_extended(view, &entry, names, EXTENDED_BYTES_MAX)?, chunks))
        };
        let ((mut file, chunks), rev) = match state {
            StateAge::Unchecked => self.context.read_state(request.freshness, look).await?,
            StateAge::Checked => self.context.read_present_state(look)?,
        };
        if at.path.is_root() {
            // The client asked by id, not by path, so don't return a name.
            file.name = String::new();
        }
        let chunks = chunks.iter().map(|(index, chunk)| self.chunks.locate_chunk(*index, chunk)).collect();
        let chunks = self.chunks.with_read_chunk_tokens(chunks)?;
        Ok(pb::FileReply { file: Some(file), rev, chunks, claim: None })
    }

    pub(super) async fn look_up_all(&self, request: pb::LookAllRequest) -> Result<pb::LookAllReply> {
        convert::check_group_size(request.lookups.len())?;
        trace::with_timing(|timing| timing.set_group(&request.trails));
        let _permit = self.context.acquire_call_permit()?;
        self.context.wait_until_fresh(pb::Freshness::default()).await?;
        let mut results = Vec::new();
        for (at, lookup) in request.lookups.into_iter().enumerate() {
            let trail = convert::trace_of_part(&request.trails, at);
            let (found, notes) = with_own_notes(trail, self.look_up(lookup, StateAge::Checked)).await;
            if let Some(notes) = notes {
                let error = found.as_ref().err().map(Refusal::error);
                self.context.record_in_audit_log(&current_call(), Method::FilesLook, Some(&notes), error);
            }
            let result = match found {
                Ok(found) => pb::LookResult { found: Some(found), ..Default::default() },
                Err(refusal) if refusal.error().retry() == Retry::Never => pb::LookResult {
                    found: None,
                    error: refusal.error().to_wire().into(),
                    rev: refusal.rev(),
                },
                Err(_) => pb::LookResult::default(),
            };
            let fits = result.encoded_len() <= GROUPED_BYTES_MAX;
            results.push(if fits { result } else { pb::LookResult::default() });
        }
        Ok(pb::LookAllReply { results })
    }
}
