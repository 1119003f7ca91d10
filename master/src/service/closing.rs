//! Closes a running cluster to callers without credentials, and renews its certificate authority. Before either
//! change, reports which servers and clients it would lock out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::access::certificate::{Authority, LIFETIME};
use gfs_proto::access::table::Method;
use gfs_proto::access::{Fingerprint, Mode, current_call, proof_path};
use gfs_proto::id::ServerId;
use gfs_proto::leader::Master;
use gfs_proto::pb::change_access_request::Change;
use gfs_proto::{Error, Result, net, pb};

use super::{Service, to_millis};
use crate::access::{new_pass_root, prepare_with_new_keys};
use crate::raft::Member;
use crate::state::access::{self, AccessChange, AccessSettings, PASS_EPOCHS};
use crate::state::command::ACCESS_LEVEL;

/// How long the other masters may take to answer: well below the time that a client waits for the leader.
const ASK_TIMEOUT: Duration = Duration::from_millis(1200);
/// How often the pass epoch, a counter in the state, rises. A pass is valid for two to three of these epochs.
const PASS_EPOCH: Duration = Duration::from_secs(120);
/// Maximum number of strangers (callers without credentials) that a status lists.
const STRANGERS_MAX: usize = 1000;
const PROOF_BYTES_MIN: usize = 16;

impl Service {
    /// Calls each other master and shadow at the same time.
    async fn ask_other_masters<T, F>(&self, call: impl Fn(Master) -> F) -> Vec<(Member, Option<T>)>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let others = self.node.membership().into_iter().filter(|member| member.id != self.node.id());
        let asked = others.map(|member| {
            let channel = net::channel(self.environment.net.clone(), &member.address, ASK_TIMEOUT);
            let answer =
                channel.ok().map(|channel| tokio::time::timeout(ASK_TIMEOUT, call(Master::new(channel))));
            async move {
                let Some(answer) = answer else { return (member, None) };
                (member, answer.await.ok().and_then(|answer| Some(answer.ok()?.into_inner())))
            }
        });
        futures::future::join_all(asked).await
    }

    pub(super) async fn prepare_access(&self, request: pb::PrepareAccessRequest) -> Result<u64> {
        self.require_leader_at_level(ACCESS_LEVEL).await?;
        let ask = |master: Master| {
            let request = request.clone();
            async move { master.access().find_proof(request).await }
        };
        // Guard prepare_by_stranger: the caller must prove that it can write to a master's data directory, because
        // preparing a cluster decides which servers get certificates.
        let is_proved = request.proof.len() >= PROOF_BYTES_MIN
            && (proof_path(&self.access.dir, &request.proof).exists()
                || self
                    .ask_other_masters(ask)
                    .await
                    .iter()
                    .any(|(_, reply)| reply.is_some_and(|reply| reply.found)));
        if !is_proved {
            let what = "this is not the directory of a running master of this cluster: give that with --data";
            return Err(Error::Denied { what: what.to_owned() });
        }
        let servers = request.servers.iter().map(|server| self.uuid_of_server(ServerId::from_raw(*server)));
        self.change_access(prepare_with_new_keys(false, servers.collect::<Result<_>>()?)?).await
    }

    pub(super) async fn access_status(&self) -> Result<pb::AccessStatusReply> {
        self.leader.require_leadership()?;
        self.catch_up_with_leader().await?;
        let settings = self.access.settings()?;
        Method::AccessStatus
            .check(&current_call().caller, settings.as_ref().map_or(Mode::Open, |found| found.mode()))?;
        self.collect_access_status(settings.as_deref()).await
    }

    async fn collect_access_status(
        &self,
        settings: Option<&AccessSettings>,
    ) -> Result<pb::AccessStatusReply> {
        let newest = settings.and_then(|settings| settings.authorities.last()).map(Authority::fingerprint);
        let mut status = StatusBuilder { newest, ..StatusBuilder::default() };
        let ask = |master: Master| async move { master.access().report(pb::AccessReportRequest {}).await };
        let mut masters = self.ask_other_masters(ask).await;
        let own = self.node.membership().into_iter().find(|member| member.id == self.node.id());
        masters.extend(own.map(|member| (member, Some(self.access.report()))));
        masters.sort_by_key(|(member, _)| member.id);
        for (member, report) in masters {
            status.add_server(
                member.id.to_string(),
                member.address,
                report.ok_or("it does not answer: start it, or remove it"),
                0,
            );
        }
        let now = self.environment.clock.moment();
        let is_renewing = settings.is_some_and(|settings| settings.authorities.len() > 1);
        for server in self.server_statuses()? {
            let id = ServerId::from_raw(server.id);
            let keys = access::server_keys(&self.node.view(), self.uuid_of_server(id)?)?;
            let last = self.access.reports.lock().get(&id).cloned();
            let age_ms = last.as_ref().map_or(0, |(_, at)| to_millis(now.since(*at)));
            let report = match last {
                None if server.alive => Err("it runs an older release: upgrade it"),
                _ if keys.is_none() && settings.is_some() => {
                    Err("it has no key, or a revoked one: start it with an invitation, or forget it")
                }
                Some((report, _)) => Ok(report),
                // The server is down, but has got a certificate before: assume that it still has it.
                None if keys.is_some_and(|keys| !keys.is_empty()) && !is_renewing => Ok(pb::AccessReport {
                    certified_by: newest.iter().map(Fingerprint::to_bytes).collect(),
                    ..Default::default()
                }),
                None => Err("it does not answer: start it, or forget it"),
            };
            status.add_server(id.to_string(), server.address, report, age_ms);
        }
        let mut strangers: Vec<_> = status.strangers.into_values().collect();
        strangers.sort_by_key(|stranger| stranger.age_ms);
        strangers.truncate(STRANGERS_MAX);
        Ok(pb::AccessStatusReply {
            mode: settings.map_or(Mode::Open, AccessSettings::mode).to_wire(),
            open_metrics: settings.is_some_and(|settings| settings.open_metrics),
            plain_data: settings.is_some_and(|settings| settings.plain_data),
            contact: Some(self.access.contact(settings)),
            servers: status.servers,
            strangers,
            outdated_users: status.outdated_users.into_iter().collect(),
        })
    }

    /// Converts an operator's request to a change. Refuses to lock out servers or clients, unless `anyway` is set.
    pub(super) async fn check_access_change(&self, request: pb::ChangeAccessRequest) -> Result<AccessChange> {
        let settings = self.access.settings()?;
        let check = async |locked_out: &(dyn Fn(pb::AccessStatusReply) -> Vec<String> + Sync)| {
            if request.anyway {
                return Ok(());
            }
            let status = self.collect_access_status(settings.as_deref()).await?;
            let servers = status.servers.iter().filter(|server| !server.problem.is_empty());
            let mut names: Vec<String> =
                servers.map(|server| format!("{} at {}", server.name, server.address)).collect();
            names.extend(locked_out(status));
            let Some(first) = names.first() else { return Ok(()) };
            let more = if names.len() > 1 { format!(" and {} more", names.len() - 1) } else { String::new() };
            Err(Error::bad_argument(format!(
                "this would lock out {first}{more}: `gfs access status` lists them, and --anyway does it all the same"
            )))
        };
        Ok(match request.change {
            Some(Change::Close(pb::CloseAccess { open_metrics })) => {
                let clients = |status: pb::AccessStatusReply| {
                    let strangers = status.strangers.into_iter();
                    let locked_out =
                        strangers.filter(|stranger| !(open_metrics && stranger.last_call == "/metrics"));
                    locked_out.map(|stranger| format!("a client at {}", stranger.address)).collect()
                };
                if !settings.as_ref().is_some_and(|settings| settings.is_closed) {
                    check(&clients).await?;
                }
                AccessChange::SetClosed { is_closed: true, open_metrics }
            }
            Some(Change::Open(_)) => AccessChange::SetClosed { is_closed: false, open_metrics: false },
            Some(Change::PlainData(is_plain)) => AccessChange::SetPlainData { is_plain },
            Some(Change::RenewPasses(_)) => AccessChange::RaisePassEpoch { by: PASS_EPOCHS },
            Some(Change::RenewAuthority(_)) => {
                AccessChange::AddAuthority { authority: Authority::generate()? }
            }
            Some(Change::FinishRenewal(_)) => {
                if settings.as_ref().is_some_and(|settings| settings.authorities.len() > 1) {
                    check(&|status| {
                        status.outdated_users.iter().map(|name| format!("the user {name}")).collect()
                    })
                    .await?;
                }
                AccessChange::DropOldAuthority { pass_root: new_pass_root()? }
            }
            None => return Err(Error::bad_argument("the masters don't know this change of access")),
        })
    }

    /// Puts the state's access settings into effect on this master. On the leader, also raises the pass epoch when
    /// due, and drops the old certificate authority a month after a new one was added.
    pub(crate) async fn tick_access(&self) -> Result<()> {
        self.access.follow_state().await?;
        let Some(settings) = self.access.settings()? else { return Ok(()) };
        if self.access.age_of_pass_epoch(settings.pass_epoch) < PASS_EPOCH
            || self.leader.require_leadership().is_err()
        {
            return Ok(());
        }
        self.change_access(AccessChange::RaisePassEpoch { by: 1 }).await?;
        if settings.authorities.len() > 1
            && self.environment.clock.wall().since(settings.newest_authority_at) > LIFETIME
        {
            let status = self.collect_access_status(Some(&settings)).await?;
            if status.servers.iter().all(|server| server.problem.is_empty()) {
                self.change_access(AccessChange::DropOldAuthority { pass_root: new_pass_root()? }).await?;
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct StatusBuilder {
    /// The authority from which every server needs a certificate.
    newest: Option<Fingerprint>,
    servers: Vec<pb::ServerAccess>,
    strangers: BTreeMap<String, pb::Stranger>,
    outdated_users: BTreeSet<String>,
}

impl StatusBuilder {
    /// Adds a server with its access report, which is `age_ms` old, or with the reason why there is no report.
    fn add_server(
        &mut self,
        name: String,
        address: String,
        report: Result<pb::AccessReport, &str>,
        age_ms: u64,
    ) {
        let problem = match &report {
            Err(problem) => problem,
            Ok(report)
                if self.newest.is_none_or(|newest| report.certified_by.contains(&newest.to_bytes())) =>
            {
                ""
            }
            Ok(_) => "it has not fetched its certificate yet: see its log",
        };
        let problem = problem.to_owned();
        let report = report.unwrap_or_default();
        self.servers.push(pb::ServerAccess {
            name,
            address,
            problem,
            readable_by_others: report.readable_by_others,
        });
        self.outdated_users.extend(report.outdated_users);
        for mut stranger in report.strangers {
            stranger.age_ms = stranger.age_ms.saturating_add(age_ms);
            if let Some(known) = self.strangers.remove(&stranger.address) {
                let calls = known.calls.saturating_add(stranger.calls);
                // Of two reports about one address, prefer one whose last call is not `/metrics`: a machine that also
                // uses files must not look as if it only read metrics.
                let rank = |seen: &pb::Stranger| (seen.last_call == "/metrics", seen.age_ms);
                stranger = pb::Stranger { calls, ..std::cmp::min_by_key(known, stranger, rank) };
            }
            self.strangers.insert(stranger.address.clone(), stranger);
        }
    }
}
