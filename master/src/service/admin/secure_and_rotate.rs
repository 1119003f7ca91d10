//! Secures a running cluster against callers without credentials, and rotates its CA. Before either
//! change, reports which servers and clients it would lock out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::access::certificate::{CertificateAuthority, LIFETIME};
use gfs_proto::access::table::Method;
use gfs_proto::access::{Credential, Fingerprint, Mode, current_call, proof_path};
use gfs_proto::id::{ServerId, shorten_server_id};
use gfs_proto::leader::{Master, REQUEST_TIMEOUT};
use gfs_proto::net::Origin;
use gfs_proto::pb::change_access_request::Change;
use gfs_proto::{Error, Result, net, pb};
use gfs_raft::Member;
use gfs_raft::new_keys::{new_chunk_token_root, prepare_with_new_keys, prepare_with_temporary_ca};
use gfs_state::admin::access::{self, ca_rotation};
use gfs_state::schema::access::{AccessChange, AccessSettings, PASS_EPOCHS};
use gfs_state::schema::command::{ACCESS_LEVEL, KEY_CHANGES_LEVEL};

use super::access::AccessService;
use crate::access::{LISTED_USERS_MAX, QUESTION_PERIOD_MAX};
use crate::service::to_millis;

/// How long the other masters may take to answer: well below the time that a client waits for the leader.
const ASK_TIMEOUT: Duration = Duration::from_millis(1200);
const _: () = assert!(ASK_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// How often the chunk access token epoch, a counter in the state, rises. A chunk access token is valid for two to
/// three of these epochs.
const CHUNK_TOKEN_EPOCH: Duration = Duration::from_secs(120);
/// Maximum number of strangers (callers without credentials) that a status lists.
const STRANGERS_MAX: usize = 1000;
const PROOF_BYTES_MIN: usize = 16;
/// For this time after the cluster has got a CA, changes wait for running servers to fetch a certificate.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(15);
/// Likewise for running programs to ask for it. Those of older releases ask once a minute.
const PROGRAMS_TIMEOUT: Duration = Duration::from_secs(75);
const _: () = assert!(PROGRAMS_TIMEOUT.as_millis() > QUESTION_PERIOD_MAX.as_millis());
/// A program that has just connected again is known only after its next question, which comes within this time.
const RECONNECTED_TIMEOUT: Duration = Duration::from_secs(7);
const NOT_FETCHED: &str = "it has not fetched its certificate yet: see its log";
const SILENT_MASTER: &str = "it does not answer: start it, or remove it with `gfs master remove`";
const OUTDATED_MASTER: &str =
    "it has missed a CA rotation: save the output of `gfs invite master` in its --invited file";

impl AccessService {
    /// Calls each other master and shadow at the same time, also those of the volumes.
    async fn ask_other_masters<T, F>(&self, call: impl Fn(Master) -> F) -> Result<Vec<(Member, Result<T>)>>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let others =
            self.context.node.membership().into_iter().filter(|member| member.id != self.context.node.id());
        let asked = others.chain(self.volumes.masters_of_volumes()?).map(|member| {
            let channel = net::channel(self.context.environment.net.clone(), &member.address, ASK_TIMEOUT);
            let answer = channel.map(|channel| tokio::time::timeout(ASK_TIMEOUT, call(Master::new(channel))));
            async move {
                let answer = async {
                    let answer = answer?.await.map_err(Error::unavailable)?;
                    Ok::<_, Error>(answer?.into_inner())
                };
                (member, answer.await)
            }
        });
        Ok(futures::future::join_all(asked).await)
    }

    async fn reports_of_other_masters(&self) -> Result<Vec<(Member, Result<pb::AccessReport>)>> {
        let ask = |master: Master| async move { master.access().report(pb::AccessReportRequest {}).await };
        self.ask_other_masters(ask).await
    }

    pub(super) async fn prepare_access(&self, request: pb::PrepareAccessRequest) -> Result<u64> {
        self.context.require_leader_at_version(ACCESS_LEVEL).await?;
        let ask = |master: Master| {
            let request = request.clone();
            async move { master.access().find_proof(request).await }
        };
        let asked_at = self.context.moment();
        let others = self.ask_other_masters(ask).await?;
        let was_slow = self.context.moment().since(asked_at) >= ASK_TIMEOUT / 2;
        // Guard prepare_by_stranger: the caller must prove that it can write to a master's data directory, because
        // preparing a cluster decides which servers get certificates.
        let is_proved = request.proof.len() >= PROOF_BYTES_MIN
            && (proof_path(&self.context.access.dir, &request.proof).exists()
                || others.iter().any(|(_, reply)| reply.as_ref().is_ok_and(|reply| reply.found)));
        if !is_proved {
            let what = "the given data directory is not the directory of a running master of this cluster: pass a running master's directory with --data";
            return Err(Error::Denied { what: what.to_owned() });
        }
        let servers = request.servers.iter().map(|server| self.uuid_of_server(ServerId::from_raw(*server)));
        let servers = servers.collect::<Result<_>>()?;
        if others.is_empty() || self.context.access.settings()?.is_some() {
            return self.change_access(prepare_with_new_keys(false, servers)?).await;
        }
        self.context.require_leader_at_version(KEY_CHANGES_LEVEL).await?;
        if let Some((Member { id, address, .. }, _)) = others.iter().find(|(_, reply)| reply.is_err()) {
            let what = format!(
                "master {} at {address} does not answer: start it, or remove it with `gfs master remove`",
                id.name()
            );
            // Let the caller try again only if that master may just be busy.
            return Err(if was_slow { Error::unavailable(what) } else { Error::bad_argument(what) });
        }
        self.change_access(prepare_with_temporary_ca(servers)?).await
    }

    /// Takes the next step of the rotation that replaces the temporary CA, if all masters are ready for it.
    async fn replace_temporary_ca(&self, settings: &AccessSettings) -> Result<()> {
        let Some(newest) = settings.authorities.last().map(CertificateAuthority::fingerprint) else {
            return Ok(());
        };
        let is_ready = |report: &pb::AccessReport| report.certified_by.contains(&newest.to_bytes());
        let reports = self.reports_of_other_masters().await?;
        if !reports.iter().all(|(_, report)| report.as_ref().is_ok_and(is_ready)) {
            return Ok(());
        }
        let change = match settings.coming_authority() {
            Some(_) => AccessChange::DropOldAuthority { pass_root: new_chunk_token_root()? },
            // Guard keys_in_plain: end the plain connections a tick before the lasting key enters the log.
            None if self.context.access.gate.note_masters_certified() => {
                AccessChange::AddAuthority { authority: CertificateAuthority::generate()? }
            }
            None => return Ok(()),
        };
        self.change_access(change).await.map(drop)
    }

    /// Notes which CAs a program has saved with its token. During a rotation, the new one confirms its user.
    pub(super) async fn note_saved_cas(
        &self,
        origin: &Origin,
        request: &pb::IdentifyRequest,
        settings: &AccessSettings,
    ) -> Result<()> {
        // Use the token of the connection: a gateway's caller is the user that it acts for.
        if let (Credential::Secret { hash: token, .. }, Some(authority)) =
            (&origin.credential, settings.coming_authority())
            && request.saved_authorities.contains(&authority.to_bytes())
            && self.lacks_confirmation(*token, authority)?
        {
            match self.context.require_leadership().map(drop) {
                Ok(()) => {
                    self.change_access(AccessChange::ConfirmAuthority { token: *token, authority }).await?;
                }
                Err(error @ Error::NotLeader { leader: Some(_) }) => return Err(error),
                // Without a leader, clients may still read. They confirm with their next question.
                Err(_) => {}
            }
        }
        let told = settings.authorities.last().map(CertificateAuthority::fingerprint);
        self.context.access.programs.lock().record(origin, request, told, self.context.moment());
        Ok(())
    }

    fn lacks_confirmation(&self, token: Fingerprint, authority: Fingerprint) -> Result<bool> {
        let view = self.context.view();
        let Some(user) = access::user_with_token(&view, token)? else { return Ok(false) };
        Ok(ca_rotation::lacks_confirmation(&view, &user.name, authority)?)
    }

    pub(super) async fn access_status(&self) -> Result<pb::AccessStatusReply> {
        self.context.require_leadership()?;
        self.context.catch_up_with_leader().await?;
        let settings = self.context.access.settings()?;
        Method::AccessStatus
            .check(&current_call().caller, settings.as_ref().map_or(Mode::Open, |found| found.mode()))?;
        Ok(self.collect_access_status(settings.as_deref()).await?.reply)
    }

    async fn collect_access_status(&self, settings: Option<&AccessSettings>) -> Result<Status> {
        let newest =
            settings.and_then(|settings| settings.authorities.last()).map(CertificateAuthority::fingerprint);
        let mut status = StatusBuilder { newest, ..StatusBuilder::default() };
        let mut masters = self.reports_of_other_masters().await?;
        let own =
            self.context.node.membership().into_iter().find(|member| member.id == self.context.node.id());
        masters.extend(own.map(|member| (member, self.context.access.report())));
        masters.sort_by_key(|(member, _)| member.id);
        for (member, report) in masters {
            let report = report.map_err(|error| match matches!(error, Error::NotLoggedIn { .. }) {
                true => OUTDATED_MASTER,
                false => SILENT_MASTER,
            });
            status.add_server(member.id.to_string(), member.address, report, 0);
        }
        if let Some(authority) = settings.and_then(AccessSettings::coming_authority) {
            let view = self.context.view();
            status.outdated_users.extend(ca_rotation::unconfirmed_users(&view, authority, LISTED_USERS_MAX)?);
            view.check()?;
        }
        let now = self.context.moment();
        let is_renewing = settings.is_some_and(|settings| settings.authorities.len() > 1);
        for server in self.context.server_statuses()? {
            let id = ServerId::from_raw(server.id);
            let keys = access::server_keys(&self.context.view(), self.uuid_of_server(id)?)?;
            let last = self.context.access.reports.lock().get(&id).cloned();
            let age_ms = last.as_ref().map_or(0, |(_, at)| to_millis(now.since(*at)));
            let report = match last {
                None if server.alive => Err("it runs an older release: upgrade it"),
                _ if keys.is_none() && settings.is_some() => Err(
                    "it has no key, or a revoked one: start it with an invitation from `gfs invite chunkserver`, or remove it with `gfs server forget`",
                ),
                Some((report, _)) if !server.alive && !status.is_certified(&report) => Err(
                    "it does not answer: start it, or remove it with `gfs server forget`. If it has missed a CA rotation, it needs a new invitation to start",
                ),
                Some((report, _)) => Ok(report),
                // The server is down, but has got a certificate before: assume that it still has it.
                None if keys.is_some_and(|keys| !keys.is_empty()) && !is_renewing => Ok(pb::AccessReport {
                    certified_by: newest.iter().map(Fingerprint::to_bytes).collect(),
                    ..Default::default()
                }),
                None => Err("it does not answer: start it, or remove it with `gfs server forget`"),
            };
            status.add_server(id.to_string(), server.address, report, age_ms);
        }
        let mut strangers: Vec<_> = status.strangers.into_values().collect();
        strangers.sort_by_key(|stranger| stranger.age_ms);
        strangers.truncate(STRANGERS_MAX);
        let reply = pb::AccessStatusReply {
            mode: settings.map_or(Mode::Open, AccessSettings::mode).to_wire(),
            open_metrics: settings.is_some_and(|settings| settings.open_metrics),
            plain_data: settings.is_some_and(|settings| settings.plain_data),
            contact: Some(self.context.access.contact(settings)),
            servers: status.servers,
            strangers,
            outdated_users: status.outdated_users.into_iter().collect(),
            share_links_are_off: gfs_state::lookup::share_links::are_turned_off(&self.context.view()),
        };
        Ok(Status { reply, uninformed_user: status.uninformed_users.pop_first() })
    }

    /// Refuses a change that would lock out servers, or the `clients` that a status names, unless the request allows
    /// it. The error is temporary while those that run are about to get the newest CA, so the caller waits.
    async fn check_lock_out(
        &self,
        request: &pb::ChangeAccessRequest,
        settings: &AccessSettings,
        clients: impl FnOnce(&pb::AccessStatusReply) -> Vec<String> + Send,
    ) -> Result<()> {
        if request.anyway {
            return Ok(());
        }
        let Status { reply: status, uninformed_user } = self.collect_access_status(Some(settings)).await?;
        let age = self.context.wall().since(settings.newest_authority_at);
        let name =
            |server: &pb::ServerAccess| format!("{} at {}", shorten_server_id(&server.name), server.address);
        let refuse = |names: Vec<String>, flag: &str| {
            let Some(first) = names.first() else { return Ok(()) };
            let more = if names.len() > 1 { format!(" and {} more", names.len() - 1) } else { String::new() };
            Err(Error::bad_argument(format!(
                "this would lock out {first}{more}: `gfs access status` lists who is affected; add {flag} to proceed anyway"
            )))
        };
        let late = status.servers.iter().find(|server| server.problem == NOT_FETCHED);
        if let Some(server) = late.filter(|_| age < SERVERS_TIMEOUT) {
            let what = format!("{} has not fetched its certificate yet: try again", name(server));
            return Err(Error::unavailable(what));
        }
        // When the temporary CA is dropped, the masters end their connections and make new ones.
        let is_changing_over = age < SERVERS_TIMEOUT && settings.coming_authority().is_none();
        let absent =
            status.servers.iter().find(|server| [SILENT_MASTER, OUTDATED_MASTER].contains(&&*server.problem));
        if let Some(server) = absent.filter(|_| is_changing_over) {
            let what = format!("{} does not use the new CA yet: try again", name(server));
            return Err(Error::unavailable(what));
        }
        let unconfirmed_user = status.outdated_users.first().filter(|_| age < RECONNECTED_TIMEOUT);
        if let Some(user) = uninformed_user.as_ref().filter(|_| age < PROGRAMS_TIMEOUT).or(unconfirmed_user) {
            return Err(Error::unavailable(format!(
                "programs that use the token of {user} have not fetched the new CA certificate yet: try again in a minute"
            )));
        }
        let locked_out = status.servers.iter().filter(|server| !server.problem.is_empty());
        refuse(locked_out.map(name).collect(), "--anyway")?;
        if request.lock_out_clients { Ok(()) } else { refuse(clients(&status), "--lock-out-clients") }
    }

    /// Converts an operator's request to a change.
    pub(super) async fn check_access_change(
        &self,
        request: pb::ChangeAccessRequest,
        settings: &AccessSettings,
    ) -> Result<AccessChange> {
        Ok(match request.change {
            Some(Change::Close(pb::CloseAccess { open_metrics })) => {
                let clients = |status: &pb::AccessStatusReply| {
                    let strangers = status.strangers.iter();
                    let locked_out =
                        strangers.filter(|stranger| !(open_metrics && stranger.last_call == "/metrics"));
                    locked_out.map(|stranger| format!("a client at {}", stranger.address)).collect()
                };
                if !settings.is_closed {
                    self.check_lock_out(&request, settings, clients).await?;
                }
                AccessChange::SetClosed { is_closed: true, open_metrics }
            }
            Some(Change::Open(_)) => AccessChange::SetClosed { is_closed: false, open_metrics: false },
            Some(Change::PlainData(is_plain)) => AccessChange::SetPlainData { is_plain },
            Some(Change::ShareLinks(is_on)) => AccessChange::SetShareLinks { is_on },
            Some(Change::RenewPasses(_)) => AccessChange::RaisePassEpoch { by: PASS_EPOCHS },
            Some(Change::RenewAuthority(_)) => {
                AccessChange::AddAuthority { authority: CertificateAuthority::generate()? }
            }
            Some(Change::FinishRenewal(_)) => {
                let users = |status: &pb::AccessStatusReply| {
                    status.outdated_users.iter().map(|name| format!("the user {name}")).collect()
                };
                if settings.coming_authority().is_some() {
                    self.check_lock_out(&request, settings, users).await?;
                }
                AccessChange::DropOldAuthority { pass_root: new_chunk_token_root()? }
            }
            Some(Change::EndInvitations(_)) => AccessChange::EndInvitations {},
            None => return Err(Error::bad_argument("the masters don't support this change of access rules")),
        })
    }

    /// Puts the state's access settings into effect on this master. On the root group's leader, also raises the chunk
    /// access token epoch when due, and drops the old CA a month after a new one was added.
    pub(crate) async fn tick_access(&self) -> Result<()> {
        self.context.access.follow_state().await?;
        let Some(settings) = self.context.access.settings()? else { return Ok(()) };
        if !self.context.group()?.is_root() {
            return Ok(());
        }
        if settings.is_temporary() && self.context.require_leadership().is_ok() {
            return self.replace_temporary_ca(&settings).await;
        }
        if self.context.access.age_of_chunk_token_epoch(settings.pass_epoch) < CHUNK_TOKEN_EPOCH
            || self.context.require_leadership().is_err()
        {
            return Ok(());
        }
        self.change_access(AccessChange::RaisePassEpoch { by: 1 }).await?;
        if settings.authorities.len() > 1
            && self.context.wall().since(settings.newest_authority_at) > LIFETIME
        {
            let status = self.collect_access_status(Some(&settings)).await?.reply;
            if status.servers.iter().all(|server| server.problem.is_empty()) {
                self.change_access(AccessChange::DropOldAuthority { pass_root: new_chunk_token_root()? })
                    .await?;
            }
        }
        Ok(())
    }
}

struct Status {
    reply: pb::AccessStatusReply,
    /// A user with a running program that has yet to ask for the new CA.
    uninformed_user: Option<String>,
}

#[derive(Default)]
struct StatusBuilder {
    /// The CA from which every server needs a certificate.
    newest: Option<Fingerprint>,
    servers: Vec<pb::ServerAccess>,
    strangers: BTreeMap<String, pb::Stranger>,
    outdated_users: BTreeSet<String>,
    uninformed_users: BTreeSet<String>,
}

impl StatusBuilder {
    fn is_certified(&self, report: &pb::AccessReport) -> bool {
        self.newest.is_none_or(|newest| report.certified_by.contains(&newest.to_bytes()))
    }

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
            Ok(report) if self.is_certified(report) => "",
            Ok(_) => NOT_FETCHED,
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
        self.uninformed_users.extend(report.uninformed_users);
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
