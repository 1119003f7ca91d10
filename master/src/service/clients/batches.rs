//! Proposes and audits the commands that have many independent parts: `PublishAll` and `ChangeAll`.

use gfs_proto::trace::TraceId;
use gfs_proto::{Error, Result, pb};
use gfs_state::{Applied, Command, Entry, Framed};
use tonic::Status;

use super::FileService;
use crate::service::CommittedCommand;
use crate::service::context::Context;
use crate::service::messages::convert::{self, trace_of_part};

/// Writes the audit line of one part. The result has the index of the log entry.
type AuditPart<Part> = fn(&Context, &Part, Option<TraceId>, Result<u64, &Error>);

pub(super) struct CommittedBatch {
    rev: u64,
    /// The entry of each part; `None` if the part was left out.
    pub(super) entries: Vec<Option<Framed<Entry>>>,
}

impl CommittedBatch {
    pub(super) fn replies(&self, describe: impl Fn(&Entry) -> pb::Attributes) -> Vec<pb::FileReply> {
        let files = self.entries.iter().map(|entry| entry.as_ref().map(|entry| describe(&entry.0)));
        files.map(|file| pb::FileReply { file, rev: self.rev, ..Default::default() }).collect()
    }
}

impl FileService {
    /// Proposes a command that consists of `parts`. A part that is left out gets no audit line: the client sends it
    /// again alone.
    pub(super) async fn propose_batch<Part>(
        &self,
        request: Option<pb::RequestId>,
        command: Command,
        parts: &[Part],
        trails: &[u64],
        audit: AuditPart<Part>,
    ) -> Result<CommittedBatch, Status> {
        let error =
            Error::unavailable("the caller disconnected or cancelled the call before it was answered");
        let mut unaudited = UnauditedParts { context: &self.context, parts, trails, audit, error };
        let committed = self.context.propose_mutation(request, command).await;
        let CommittedCommand { rev, applied } =
            committed.inspect_err(|refusal| unaudited.error = refusal.error().clone())?;
        let Applied::Published { files: entries } = applied else {
            return Err(convert::unexpected_answer_error(&applied).into());
        };
        unaudited.parts = &[];
        for (at, (part, entry)) in parts.iter().zip(&entries).enumerate() {
            if entry.is_some() {
                audit(&self.context, part, trace_of_part(trails, at), Ok(rev));
            }
        }
        Ok(CommittedBatch { rev, entries })
    }
}

/// Parts whose command was proposed. Unless it succeeds, the audit log gets their lines when this is dropped, also if
/// the caller has disconnected.
struct UnauditedParts<'a, Part> {
    context: &'a Context,
    parts: &'a [Part],
    trails: &'a [u64],
    audit: AuditPart<Part>,
    error: Error,
}

impl<Part> Drop for UnauditedParts<'_, Part> {
    fn drop(&mut self) {
        for (at, part) in self.parts.iter().enumerate() {
            (self.audit)(self.context, part, trace_of_part(self.trails, at), Err(&self.error));
        }
    }
}
