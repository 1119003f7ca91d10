//! The service `Trails`: keeps what clients tell, and collects spans for `gfs slow`.

mod told;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::access::{Caller, current_call};
use gfs_proto::id::{ClientId, ServerId};
use gfs_proto::trace::{SpanStore, TRACES_ASKED_MAX, keep_worst};
use gfs_proto::{Result, pb};
use gfs_state::lookup::holders::open_holders;
use gfs_state::{Entry, View};
use parking_lot::Mutex;
use tonic::{Request, Response};

use told::{ReportingInterface, Told};

use super::Answer;
use super::context::Context;
use super::messages::convert::check_size;

/// Maximum number of holders that are named for one file.
const HOLDERS_MAX: usize = 3;
/// Maximum number of spans in an answer.
const NOTES_MAX: usize = 2000;

/// The service `Trails`.
pub(crate) struct TraceService {
    context: Arc<Context>,
    span_store: Arc<SpanStore>,
    told: Mutex<Told>,
}

#[gfs_proto::boxed]
impl pb::trails_server::Trails for TraceService {
    async fn tell(&self, request: Request<pb::TellRequest>) -> Answer<pb::TellReply> {
        self.context.require_leadership()?;
        let token = if let Caller::User(user) = current_call().caller { user.id } else { 0 };
        self.told.lock().add(token, request.into_inner())?;
        Ok(Response::new(pb::TellReply {}))
    }

    async fn calls(&self, request: Request<pb::CallsRequest>) -> Answer<pb::CallsReply> {
        let request = request.into_inner();
        check_size("the list of traces", request.trails.len(), TRACES_ASKED_MAX)?;
        let mut reply =
            pb::CallsReply { name: self.context.node.id().name().to_string(), ..Default::default() };
        if request.relay {
            self.add_notes_of_chunkservers(&request, &mut reply).await?;
        }
        reply.notes.extend(self.span_store.find(&request, &reply.name));
        reply.notes.extend(self.told.lock().notes(&request.trails, Duration::from_millis(request.age_ms)));
        reply.left_out += keep_worst(&mut reply.notes, NOTES_MAX) as u64;
        Ok(Response::new(reply))
    }
}

impl TraceService {
    pub(super) fn new(context: Arc<Context>, span_store: Arc<SpanStore>) -> Self {
        Self { context, span_store, told: Mutex::default() }
    }

    /// The gateways and mounts that have reported to this master lately, by kind and name.
    pub(super) fn reporting_interfaces(&self) -> Vec<ReportingInterface> {
        self.told.lock().doors()
    }

    async fn add_notes_of_chunkservers(
        &self,
        request: &pb::CallsRequest,
        reply: &mut pb::CallsReply,
    ) -> Result<()> {
        self.context.require_leadership()?;
        let ask = |status: pb::ServerStatus| async move {
            let server = ServerId::from_raw(status.id);
            let asked = if status.alive {
                self.context.parts.servers.calls(server, request.clone()).await.ok()
            } else {
                None
            };
            (server, asked)
        };
        for (server, answer) in join_all(self.context.server_statuses()?.into_iter().map(ask)).await {
            match answer {
                Some(Some(theirs)) => {
                    reply.notes.extend(theirs.notes);
                    reply.left_out = reply.left_out.saturating_add(theirs.left_out);
                }
                Some(None) => reply.older.push(server.to_string()),
                None => reply.silent.push(server.to_string()),
            }
        }
        Ok(())
    }

    pub(super) fn holder_names(&self, view: &dyn View, file: &Entry) -> Vec<String> {
        let sessions = open_holders(view, file, HOLDERS_MAX).unwrap_or_default();
        sessions.into_iter().map(|session| self.name_of_session(session)).collect()
    }

    pub(super) fn name_of_session(&self, session: ClientId) -> String {
        let mut reports = self.reporting_interfaces().into_iter().map(|interface| interface.report);
        let found = reports.find(|report| report.session == session.raw());
        let name = found.map(|report| format!("{} {}", report.kind, report.name));
        name.unwrap_or_else(|| format!("the session {session}"))
    }
}
