//! Explains the chunks of a file, and asks the processes of servers through any master.

use std::time::Duration;

use futures::FutureExt;
use gfs_transport::leader::{Master, MasterChannel};
use gfs_transport::net;
use gfs_types::coding::Code;
use gfs_types::id::{EntryId, shorten_server_id};
use gfs_types::limits::RELAY_TIMEOUT;
use gfs_types::time::to_millis;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result, Retry, pb};

use crate::state::master_group::{MasterGroup, unimplemented_to_not_upgraded};

/// How many masters are tried as the relay of one question.
const RELAYS_MAX: usize = 3;

/// The process of a master, shadow or chunkserver.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ServerProcess {
    /// `m` or `s`, and the whole id. `m?` for the masters of a volume of which none answers.
    pub id: String,
    /// Where it listens.
    pub address: String,
    /// The masters that pass questions on to it, the best first.
    relays: Vec<String>,
    volume: Option<Volume>,
}

impl ServerProcess {
    /// The name that people see, such as `m-4379` or `s4`.
    pub fn name(&self) -> String {
        shorten_server_id(&self.id)
    }
    /// Whether it is a master or a shadow.
    pub fn is_master(&self) -> bool {
        self.id.starts_with('m')
    }
    /// The path of the volume whose master it is. `None` in the root group, and for chunkservers.
    pub fn volume(&self) -> Option<&str> {
        self.volume.as_ref().map(|volume| volume.path.as_str())
    }

    pub(super) fn silent_master(address: String) -> Self {
        Self { id: "m?".to_owned(), address, relays: Vec::new(), volume: None }
    }
    pub(super) fn in_volume(self, volume: &Volume) -> Self {
        Self { volume: Some(volume.clone()), ..self }
    }
}

/// The masters of one group and the chunkservers, from the master that knows best.
pub(super) async fn list_processes(masters: &MasterChannel) -> Result<Vec<ServerProcess>> {
    let ask = |master: Master| async move {
        let mut diagnosis = master.diagnosis();
        let listed = diagnosis.list_processes(pb::ListProcessesRequest {}).map(unimplemented_to_not_upgraded);
        Ok(listed.await?.into_inner())
    };
    let mut lists = Vec::new();
    let mut failure = Error::unavailable("no master answers");
    for (address, answer) in masters.ask_each(ask).await {
        match answer {
            Ok(list) => lists.push((address, list)),
            // A refusal says more than the silence of another master.
            Err(error) if error.retry() == Retry::Never => failure = error,
            Err(_) => {}
        }
    }
    // Without a leader, the longest list is the best guess.
    lists.sort_by_key(|(_, list)| std::cmp::Reverse((list.is_leader, list.processes.len())));
    let (_, best) = lists.first().ok_or(failure)?;
    let with_relays = |pb::ListedProcess { id, address }: pb::ListedProcess| {
        let mut relays: Vec<String> = lists.iter().map(|(relay, _)| relay.clone()).collect();
        // A master that is cut off from the others still speaks for itself.
        relays.sort_by_key(|relay| *relay != address);
        relays.truncate(RELAYS_MAX);
        ServerProcess { id, address, relays, volume: None }
    };
    Ok(best.processes.iter().cloned().map(with_relays).collect())
}

impl MasterGroup {
    requests! { ask_upgraded_leader:
        explain(file: EntryId, first: u32) -> pb::Explanation =
            diagnosis.explain(pb::ExplainRequest { file: file.raw(), first });
    }

    #[gfs_transport::boxed]
    pub(crate) async fn estimate_coding(&self, entry: EntryId, code: Code) -> Result<pb::CodingEstimate> {
        let (mut sum, mut after) = (pb::CodingEstimate::default(), Some(pb::SurveyCursor::default()));
        while after.is_some() {
            let request = pb::EstimateCodingRequest { entry: entry.raw(), code: code.raw(), after };
            let page = self.ask_upgraded_leader(rpc!(servers.estimate_coding(request))).await?;
            (sum, after) = (sum.plus(page.estimate.unwrap_or_default()), page.next);
        }
        Ok(sum)
    }

    pub(crate) async fn log_filter(&self, process: &ServerProcess) -> Result<pb::ProcessReport> {
        self.ask_process(process, pb::ProcessQuestion::default()).await
    }

    pub(crate) async fn describe_process(&self, process: &ServerProcess) -> Result<pb::ProcessReport> {
        self.ask_process(process, pb::ProcessQuestion { details: true, ..Default::default() }).await
    }

    pub(crate) async fn change_log_filter(
        &self,
        process: &ServerProcess,
        filter: &str,
        duration: Duration,
    ) -> Result<pb::ProcessReport> {
        let duration_ms = to_millis(duration);
        let log = Some(pb::LogChange { filter: filter.to_owned(), duration_ms });
        self.ask_process(process, pb::ProcessQuestion { log, ..Default::default() }).await
    }

    #[gfs_transport::boxed]
    async fn ask_process(
        &self,
        process: &ServerProcess,
        question: pb::ProcessQuestion,
    ) -> Result<pb::ProcessReport> {
        let cluster = process.volume.as_ref().map_or(self.cluster, |volume| volume.cluster);
        let question =
            pb::ProcessQuestion { cluster: cluster.to_string(), id: process.id.clone(), ..question };
        let mut failure = Error::unavailable("no master answers");
        for relay in &process.relays {
            // The usual connection would give up before the relay does.
            let timeout = 2 * RELAY_TIMEOUT;
            let channel = net::channel(self.sessions.environment().net.clone(), relay, timeout)?;
            // A volume answers only calls that name it.
            let master = if process.volume.is_some() {
                Master::of_cluster(channel, cluster)
            } else {
                Master::new(channel)
            };
            let mut diagnosis = master.diagnosis();
            match tokio::time::timeout(timeout, diagnosis.relay(question.clone())).await {
                Ok(Ok(reply)) => {
                    let pb::RelayReply { report, failure } = reply.into_inner();
                    return report
                        .ok_or_else(|| Error::unavailable(failure.trim_start_matches("unavailable: ")));
                }
                Ok(Err(status)) => failure = status.into(),
                Err(_) => {}
            }
        }
        Err(failure)
    }
}
