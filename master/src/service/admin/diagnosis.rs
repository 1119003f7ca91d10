//! The service `Diagnosis`. Any master relays questions to other servers, from its own state, so that they are answered
//! while the cluster has no leader.

use std::sync::Arc;

use gfs_proto::access::Role;
use gfs_proto::id::ServerId;
use gfs_proto::limits::RELAY_TIMEOUT;
use gfs_proto::pb::process_client::ProcessClient;
use gfs_proto::process::{Described, answer_question, parse_log_change};
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::trace::{Callee, OutgoingCall};
use gfs_proto::{Error, Result, net, pb};
use gfs_state::lookup::read;
use tonic::{Code, Request, Response};

use crate::service::Answer;
use crate::service::audit::note_change;
use crate::service::context::Context;

/// The service `Diagnosis`.
pub(crate) struct DiagnosisService {
    pub(super) context: Arc<Context>,
    /// Answers the questions about this master.
    process: Arc<dyn Described>,
}

#[gfs_proto::boxed]
impl pb::diagnosis_server::Diagnosis for DiagnosisService {
    async fn explain(&self, request: Request<pb::ExplainRequest>) -> Answer<pb::Explanation> {
        Ok(Response::new(self.explain_page(request.into_inner()).await?))
    }

    async fn list_processes(&self, _: Request<pb::ListProcessesRequest>) -> Answer<pb::ListProcessesReply> {
        let processes = self.known_processes()?.into_iter().map(|(_, process)| process).collect();
        let is_leader = self.context.require_leadership().is_ok();
        Ok(Response::new(pb::ListProcessesReply { processes, is_leader }))
    }

    async fn relay(&self, request: Request<pb::ProcessQuestion>) -> Answer<pb::RelayReply> {
        let question = request.into_inner();
        let _permit = self.context.acquire_call_permit()?;
        self.context.check_cluster(&question.cluster)?;
        let known = self.known_processes()?.into_iter().find(|(_, process)| process.id == question.id);
        let (role, process) = known.ok_or_else(|| Error::NotFound { what: "the server".to_owned() })?;
        if let Some(change) = &question.log {
            match parse_log_change(change)? {
                (Some(filter), time) => {
                    note_change(format_args!("log {} on {} for {time:?}", filter.as_str(), process.id))
                }
                (None, _) => note_change(format_args!("reset the log of {}", process.id)),
            }
        }
        let answer = if process.id == self.context.node.id().to_string() {
            answer_question(self.process.clone(), question).await.map_err(|error| error.to_string())
        } else {
            // Spans name a master by its address, and a chunkserver by its id.
            let server =
                process.id.strip_prefix('s').and_then(|number| number.parse().ok()).map(ServerId::from_raw);
            let callee =
                server.map_or_else(|| Callee::Master(process.address.as_str().into()), Callee::Chunkserver);
            let timed = OutgoingCall::begin(None, "Process/Ask", &callee);
            let answer = self.ask_process(role, &process.address, question).await;
            // A report does not say where its time went. Without one, the time counts as the server's silence.
            timed.into_iter().filter(|_| answer.is_ok()).for_each(OutgoingCall::refused);
            answer
        };
        Ok(Response::new(match answer {
            Ok(report) => pb::RelayReply { report: Some(report), failure: String::new() },
            Err(failure) => pb::RelayReply { report: None, failure },
        }))
    }
}

impl DiagnosisService {
    pub(crate) fn new(context: Arc<Context>, process: Arc<dyn Described>) -> Self {
        Self { context, process }
    }

    fn known_processes(&self) -> Result<Vec<(Role, pb::ListedProcess)>> {
        let masters = self.context.node.membership().into_iter();
        let masters = masters.map(|member| {
            (Role::Master, pb::ListedProcess { id: member.id.to_string(), address: member.address })
        });
        let rows = read::servers(&self.context.view())?.into_iter().filter(|row| !row.is_forgotten());
        let chunkservers = rows.map(|row| {
            (Role::Chunkserver, pb::ListedProcess { id: row.server.to_string(), address: row.address })
        });
        Ok(masters.chain(chunkservers).collect())
    }

    /// Fails with the reason why there is no report.
    async fn ask_process(
        &self,
        role: Role,
        address: &str,
        question: pb::ProcessQuestion,
    ) -> Result<pb::ProcessReport, String> {
        let channel = net::channel_to(role, self.context.environment.net.clone(), address, 2 * RELAY_TIMEOUT);
        let mut client = ProcessClient::new(channel.map_err(|error| error.to_string())?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        match tokio::time::timeout(RELAY_TIMEOUT, client.ask(question)).await {
            Ok(Ok(report)) => Ok(report.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err("it runs an older release: upgrade it".to_owned())
            }
            Ok(Err(status)) => Err(Error::from(status).to_string()),
            Err(_) => Err(format!("it did not answer within {RELAY_TIMEOUT:?}")),
        }
    }
}
