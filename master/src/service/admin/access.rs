//! The service `Access`: users, invitations and certificates.

use gfs_proto::access::certificate::{self, PublicKey};
use gfs_proto::access::table::Method;
use gfs_proto::access::{
    Call, CallNotes, Caller, Fingerprint, Mode, Monitors, Role, ServerIdentity, Subject, User, UserKind,
    current_call, parse_https_names, proof_path,
};
use gfs_proto::id::{EntryId, ServerId, Uuid};
use gfs_proto::net::Origin;
use gfs_proto::time::UnixMs;
use gfs_proto::volume::VolumeState;
use gfs_proto::{Error, Result, pb};
use gfs_state::Command;
use gfs_state::admin::access::{self, INVITATION_LIFETIME};
use gfs_state::lookup::{path_permissions, read};
use gfs_state::schema::access::{AccessChange, AccessRefusal, KeyProof};
use gfs_state::schema::command::{CONFINEMENT_LEVEL, EXPIRY_LEVEL, SHARING_LEVEL};
use std::sync::Arc;
use tonic::{Request, Response};

use crate::access::policy_of;
use crate::service::audit::note_change;
use crate::service::context::Context;
use crate::service::messages::convert::{check_size, parse_path};
use crate::service::volumes::updates::VolumeUpdater;
use crate::service::{Answer, to_millis};

const NAME_BYTES_MAX: usize = 64;
/// Maximum number of groups of a user. It is limited because each of the user's sessions stores the list.
const GROUPS_MAX: usize = 256;
const PAGE_USERS: usize = 1000;

/// The service `Access`.
pub(crate) struct AccessService {
    pub(super) context: Arc<Context>,
    pub(super) volumes: Arc<VolumeUpdater>,
}

#[gfs_proto::boxed]
impl pb::access_server::Access for AccessService {
    async fn identify(&self, request: Request<pb::IdentifyRequest>) -> Answer<pb::IdentifyReply> {
        let policy = self.context.access.gate.policy();
        let settings = self.context.access.settings()?;
        // Clients trust the CAs in this answer, so it must not come from an outdated state.
        if settings.as_ref().map_or(0, |settings| settings.serial.raw()) < policy.serial {
            return Err(Error::unavailable("this master is catching up with the leader").into());
        }
        let (mut user, mut user_expires_ms) = (None, None);
        let mut monitors = Monitors::default();
        if let Caller::User(caller) = current_call().caller {
            if let (Some(origin), Some(settings)) = (request.extensions().get::<Origin>(), &settings) {
                self.note_saved_cas(origin, request.get_ref(), settings).await?;
            }
            if matches!(caller.kind, UserKind::Gateway | UserKind::Admin) {
                monitors = policy.monitors.clone();
            }
            let own = access::user(&self.context.view(), &caller.name).map_err(Error::from)?;
            // 0 stands for no date.
            user_expires_ms = own.map(|row| row.user.expires.map_or(0, |date| date.raw().max(1)));
            user = Some(User::clone(&caller).into());
        }
        let contact = Some(self.context.access.contact(settings.as_deref()));
        Ok(Response::new(pb::IdentifyReply {
            mode: policy.mode.to_wire(),
            user,
            contact,
            plain_data: policy.plain_data,
            open_metrics: policy.open_metrics,
            monitors: monitors.permanent(),
            expiring_monitors: monitors.expiring(),
            user_expires_ms,
        }))
    }

    async fn prepare(&self, request: Request<pb::PrepareAccessRequest>) -> Answer<pb::RevReply> {
        let was_open = self.context.access.gate.mode() == Mode::Open;
        let address = request.extensions().get::<Origin>().and_then(|origin| origin.address);
        let rev = self.prepare_access(request.into_inner()).await?;
        // An unsecured cluster audits no calls, so record this call explicitly: it becomes the first line of the audit
        // log.
        if was_open {
            let subject =
                Subject { is_change: true, what: "prepare the cluster".into(), path: None, target: None };
            let notes = CallNotes { subject: subject.into(), index: rev.into(), ..CallNotes::default() };
            let call = Call { address, ..Call::default() };
            self.context.record_in_audit_log(&call, Method::AccessPrepare, Some(&notes), None);
        }
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn status(&self, _: Request<pb::AccessStatusRequest>) -> Answer<pb::AccessStatusReply> {
        Ok(Response::new(self.access_status().await?))
    }

    async fn change(&self, request: Request<pb::ChangeAccessRequest>) -> Answer<pb::RevReply> {
        let settings = self.context.require_keys(Method::AccessChange).await?;
        let change = self.check_access_change(request.into_inner(), &settings).await?;
        Ok(Response::new(pb::RevReply { rev: self.change_access(change).await? }))
    }

    async fn put_user(&self, request: Request<pb::PutUserRequest>) -> Answer<pb::PutUserReply> {
        self.context.require_keys(Method::AccessPutUser).await?;
        let pb::PutUserRequest {
            user,
            token_hash,
            replace,
            confined_user,
            knows_confinements,
            expiring_user,
            knows_expiry,
        } = request.into_inner();
        let user = parse_user(expiring_user.or(confined_user).or(user))?;
        if replace && !knows_confinements {
            self.check_has_no_newer_limits(&user.name)?;
        }
        if replace && !knows_expiry {
            self.check_never_expires(&user.name)?;
        }
        self.check_volumes_can_read(&user)?;
        let name = user.name.clone();
        let change = AccessChange::PutUser { user, token: parse_hash(&token_hash)?, replace };
        let mut rev = self.change_access(change).await?;
        // `gfs login --data` must work whatever has happened to its user.
        if matches!(current_call().caller, Caller::Server(_)) && self.is_disabled(&name)? {
            rev = self.change_access(AccessChange::SetDisabled { name, is_disabled: false }).await?;
        }
        // The token is meant to work everywhere at once. But a silent volume must not keep anybody from logging in.
        if let Err(error) = self.volumes.update_all_volumes().await {
            tracing::debug!(%error, "a volume will learn of a user later");
        }
        // Read the CAs after the change, which counts as a confirmation of them.
        let contact = Some(self.context.access.contact(self.context.access.settings()?.as_deref()));
        Ok(Response::new(pb::PutUserReply { contact, rev }))
    }

    async fn renew_user(&self, request: Request<pb::RenewUserRequest>) -> Answer<pb::RevReply> {
        self.context.require_keys(Method::AccessRenewUser).await?;
        let pb::RenewUserRequest { name, expires_ms } = request.into_inner();
        check_name(&name)?;
        // Only a token's first date needs the check. A silent volume must not prevent a renewal.
        if expires_ms.is_some() && !self.has_expiry(&name)? {
            self.check_volumes_have_version(EXPIRY_LEVEL)?;
        }
        let change = AccessChange::RenewUser { name, expires: expires_ms.map(UnixMs::from_raw) };
        Ok(Response::new(pb::RevReply { rev: self.change_access(change).await? }))
    }

    async fn update_user(&self, request: Request<pb::UpdateUserRequest>) -> Answer<pb::RevReply> {
        self.context.require_keys(Method::AccessUpdateUser).await?;
        let user = parse_user(request.into_inner().user)?;
        self.check_volumes_can_read(&user)?;
        Ok(Response::new(pb::RevReply { rev: self.change_access(AccessChange::UpdateUser { user }).await? }))
    }

    async fn disable_user(&self, request: Request<pb::DisableUserRequest>) -> Answer<pb::RevReply> {
        self.context.require_keys(Method::AccessDisableUser).await?;
        let pb::DisableUserRequest { name, is_disabled } = request.into_inner();
        check_name(&name)?;
        if is_disabled {
            if matches!(current_call().caller, Caller::User(caller) if caller.name == name) {
                let what = "you can't disable your own user: do it with the token of another administrator";
                return Err(Error::bad_argument(what).into());
            }
            self.check_volumes_have_version(SHARING_LEVEL)?;
        }
        let change = AccessChange::SetDisabled { name, is_disabled };
        Ok(Response::new(pb::RevReply { rev: self.change_access(change).await? }))
    }

    async fn remove_user(&self, request: Request<pb::RemoveUserRequest>) -> Answer<pb::RevReply> {
        self.context.require_keys(Method::AccessRemoveUser).await?;
        let name = request.into_inner().name;
        check_name(&name)?;
        Ok(Response::new(pb::RevReply { rev: self.change_access(AccessChange::RemoveUser { name }).await? }))
    }

    async fn list_users(&self, request: Request<pb::ListUsersRequest>) -> Answer<pb::ListUsersReply> {
        self.context.require_keys(Method::AccessListUsers).await?;
        let after = request.into_inner().after;
        let (users, _) =
            self.context.read_state(None, |view| access::users(view, &after, PAGE_USERS)).await?;
        let more = users.len() == PAGE_USERS;
        Ok(Response::new(pb::ListUsersReply { users: users.into_iter().map(Into::into).collect(), more }))
    }

    async fn invite(&self, request: Request<pb::InviteRequest>) -> Answer<pb::InviteReply> {
        let settings = self.context.require_keys(Method::AccessInvite).await?;
        let pb::InviteRequest { master, secret_hash } = request.into_inner();
        self.change_access(AccessChange::Invite { secret: parse_hash(&secret_hash)?, for_masters: master })
            .await?;
        let contact = Some(self.context.access.contact(Some(&settings)));
        Ok(Response::new(pb::InviteReply { contact, expires_in_ms: to_millis(INVITATION_LIFETIME) }))
    }

    async fn enroll(&self, request: Request<pb::CertifyRequest>) -> Answer<pb::CertifyReply> {
        let request = request.into_inner();
        let call = current_call();
        let role = if request.master { Role::Master } else { Role::Chunkserver };
        let proof = match call.caller {
            Caller::Invited(invited) if invited == role => KeyProof::Invitation {},
            Caller::Invited(invited) => {
                let what = format!(
                    "this invitation is for a {}, not for this kind of server: `gfs invite {}` makes the right one",
                    invited.name(),
                    role.name()
                );
                return Err(Error::NotLoggedIn { what }.into());
            }
            // A secured cluster refuses callers without credentials here, because the errors of later checks would
            // reveal the cluster and its leader.
            _ if role == Role::Master
                || !call.is_encrypted
                || self.context.access.settings()?.is_none_or(|found| found.is_closed) =>
            {
                return Err(Error::from(&AccessRefusal::NotInvited {}).into());
            }
            Caller::Stranger | Caller::User(_) | Caller::Server(_) | Caller::Link(_) => KeyProof::Nothing {},
        };
        Ok(Response::new(self.certify(&request, role, proof).await?))
    }

    async fn renew(&self, request: Request<pb::CertifyRequest>) -> Answer<pb::CertifyReply> {
        let request = request.into_inner();
        let (uuid, key) = parse_applicant(&request)?;
        let own = ServerIdentity { role: Role::Chunkserver, uuid, key: key.fingerprint() };
        if current_call().caller != Caller::Server(own) {
            // Until the cluster is secured, a server may call without TLS, and so without its certificate. Return a
            // temporary error: the server retries, and its next connection uses TLS.
            return Err(Error::unavailable("a certificate can only be renewed over a TLS connection that uses the server's current certificate").into());
        }
        Ok(Response::new(self.certify(&request, Role::Chunkserver, KeyProof::Certificate {}).await?))
    }

    async fn certify_https(
        &self,
        request: Request<pb::CertifyHttpsRequest>,
    ) -> Answer<pb::CertifyHttpsReply> {
        let settings = self.context.require_keys(Method::AccessCertifyHttps).await?;
        let key = PublicKey::parse(&request.get_ref().public_key)?;
        let names = parse_https_names(&request.get_ref().names).map_err(Error::bad_argument)?;
        note_change(format_args!("sign a certificate for HTTPS at {}", names.join(", ")));
        // Sign with the oldest CA: S3 clients may not trust a newly added one yet.
        let authority = settings.authorities.first().ok_or_else(|| Error::from(&AccessRefusal::NoKeys {}))?;
        let own = authority.sign_for_https(&key, &names, self.context.wall())?;
        Ok(Response::new(pb::CertifyHttpsReply { chain: vec![own, authority.certificate.clone().into()] }))
    }

    async fn revoke(&self, request: Request<pb::RevokeServerRequest>) -> Answer<pb::RevReply> {
        self.context.require_keys(Method::AccessRevoke).await?;
        let uuid = self.uuid_of_server(ServerId::from_raw(request.get_ref().server))?;
        Ok(Response::new(pb::RevReply { rev: self.change_access(AccessChange::Revoke { uuid }).await? }))
    }

    async fn report(&self, _: Request<pb::AccessReportRequest>) -> Answer<pb::AccessReport> {
        Ok(Response::new(self.context.access.report()?))
    }

    async fn find_proof(&self, request: Request<pb::PrepareAccessRequest>) -> Answer<pb::FindProofReply> {
        Ok(Response::new(pb::FindProofReply {
            found: proof_path(&self.context.access.dir, &request.get_ref().proof).exists(),
        }))
    }
}

impl AccessService {
    pub(crate) fn new(context: Arc<Context>, volumes: Arc<VolumeUpdater>) -> Self {
        Self { context, volumes }
    }

    /// An older program that replaces such a user would give it a token without these limits.
    fn check_has_no_newer_limits(&self, name: &str) -> Result<()> {
        if access::user(&self.context.view(), name)?.is_some_and(|old| old.user.has_newer_limits()) {
            return Err(Error::bad_argument(format!(
                "{name} is confined to a directory or to making backups, and this program is too old to support such users: use gfs 0.7.0 or later"
            )));
        }
        Ok(())
    }

    fn is_disabled(&self, name: &str) -> Result<bool> {
        Ok(access::user(&self.context.view(), name)?.is_some_and(|row| row.user.is_disabled))
    }

    fn check_volumes_can_read(&self, user: &User) -> Result<()> {
        if user.expires.is_some() {
            self.check_volumes_have_version(EXPIRY_LEVEL)
        } else if user.has_newer_limits() {
            self.check_volumes_have_version(CONFINEMENT_LEVEL)
        } else {
            Ok(())
        }
    }

    fn has_expiry(&self, name: &str) -> Result<bool> {
        Ok(access::user(&self.context.view(), name)?.is_some_and(|row| row.user.expires.is_some()))
    }

    /// An older program would replace a token that expires by one that doesn't.
    fn check_never_expires(&self, name: &str) -> Result<()> {
        if self.has_expiry(name)? {
            return Err(Error::bad_argument(format!(
                "the token of {name} expires, and this program is too old to support tokens with an expiry time: use gfs 0.12.0 or later"
            )));
        }
        Ok(())
    }

    /// Volumes copy all users. One that can't read a user takes no more updates, and soon stops serving.
    fn check_volumes_have_version(&self, needed: u32) -> Result<()> {
        let answers = self.volumes.volume_answers()?.into_iter();
        for answer in answers.filter(|answer| answer.volume.state != VolumeState::Leaving) {
            let path = answer.volume.path;
            match answer.overview.map_or(0, |overview| overview.version) {
                version if version >= needed => {}
                0 => {
                    let why =
                        "the cluster version of this volume is unknown: see `gfs volume list`".to_owned();
                    return Err(Error::VolumeUnavailable { volume: path.to_string(), why });
                }
                version => {
                    let what = format!(
                        "the requested kind of token needs cluster version {needed}, but the volume {path} has version {version}: upgrade the volume's masters. If the volume is new, wait until `gfs volume list` shows the higher version"
                    );
                    return Err(Error::NotUpgraded { what });
                }
            }
        }
        Ok(())
    }

    /// Commits a change of access, and waits until it is in effect on this master.
    pub(crate) async fn change_access(&self, change: AccessChange) -> Result<u64> {
        let text = change.to_string();
        let is_routine = matches!(change, AccessChange::RaisePassEpoch { by: 1 });
        let rev = self.context.commit(Command::ChangeAccess { change }).await?.rev;
        if !is_routine {
            tracing::info!(change = text, by = %current_call().caller, "access changed");
        }
        self.context.node.until_applied(gfs_proto::id::LogIndex::from_raw(rev)).await?;
        self.context.put_access_into_effect().await?;
        Ok(rev)
    }

    pub(super) fn uuid_of_server(&self, server: ServerId) -> Result<Uuid> {
        let row = read::server(&self.context.view(), server)?;
        row.map(|row| row.uuid).ok_or_else(|| Error::NotFound { what: format!("chunkserver {server}") })
    }

    async fn certify(
        &self,
        request: &pb::CertifyRequest,
        role: Role,
        proof: KeyProof,
    ) -> Result<pb::CertifyReply> {
        self.context.check_cluster(&request.cluster)?;
        let (uuid, key) = parse_applicant(request)?;
        let settings = self.context.require_keys(Method::AccessEnroll).await?;
        let known = access::server_keys(&self.context.view(), uuid)?.filter(|_| role == Role::Chunkserver);
        // A server that has missed a CA rotation keeps its key. An impostor gains nothing: it lacks the private key.
        let is_known = |key: &PublicKey| known.iter().flatten().any(|known| *known == key.fingerprint());
        let key = PublicKey::parse(&request.present_key).ok().filter(is_known).unwrap_or(key);
        note_change(format_args!("sign the key {:?} of the {} {uuid}", key.fingerprint(), role.name()));
        if role == Role::Chunkserver {
            let (known, key) = (known.as_deref(), key.fingerprint());
            access::check_key(&self.context.view(), known, key, &proof, settings.is_closed)?;
            if !known.unwrap_or_default().contains(&key) {
                self.change_access(AccessChange::NoteKey { uuid, key, proof }).await?;
            }
        }
        let view = self.context.view();
        let settings = access::settings(&view)?.ok_or_else(|| Error::from(&AccessRefusal::NoKeys {}))?;
        // Read revoked keys and CAs from the same view. Otherwise a key that was revoked before a
        // new CA was added could get a certificate from that CA.
        if access::revoked_keys(&view)?.contains(&key.fingerprint()) {
            return Err(Error::from(&AccessRefusal::Revoked {}));
        }
        let policy = Some(policy_of(&view, &settings)?);
        view.check()?;
        let chain = certificate::sign_chain(&settings.authorities, role, uuid, &key, self.context.wall())?;
        Ok(pb::CertifyReply { chain, policy })
    }
}

fn parse_applicant(request: &pb::CertifyRequest) -> Result<(Uuid, PublicKey)> {
    let uuid = Uuid::from_slice(&request.uuid)
        .ok_or_else(|| Error::bad_argument("the server's uuid must be 16 bytes"))?;
    Ok((uuid, PublicKey::parse(&request.public_key)?))
}

pub(crate) fn parse_hash(bytes: &[u8]) -> Result<Fingerprint> {
    Fingerprint::from_slice(bytes).ok_or_else(|| Error::bad_argument("the hash of a secret must be 32 bytes"))
}

fn check_name(name: &str) -> Result<()> {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "._-@$".contains(letter);
    if name.is_empty()
        || name.len() > NAME_BYTES_MAX
        || name.starts_with('-')
        || !name.chars().all(is_allowed)
    {
        return Err(Error::bad_argument(format!(
            "a user name must have at most {NAME_BYTES_MAX} characters, must not start with -, and may contain only letters, digits and the signs . _ - @ $"
        )));
    }
    Ok(())
}

fn parse_user(record: Option<pb::UserRecord>) -> Result<User> {
    let record = record.filter(|record| pb::UserKind::try_from(record.kind).is_ok());
    let record = record.ok_or_else(|| Error::bad_argument("the masters don't support this kind of user"))?;
    let user = User { is_disabled: false, ..User::from(record) };
    check_name(&user.name)?;
    check_size("the list of groups", user.groups.len(), GROUPS_MAX)?;
    if user.root && user.kind != UserKind::Host {
        return Err(Error::bad_argument("--root needs --host: only the token of a host can act as root"));
    }
    if let Some(to) = &user.confinement {
        if !matches!(user.kind, UserKind::User | UserKind::Host) {
            return Err(Error::bad_argument("only a plain user or a host can be confined to a directory"));
        }
        let path = parse_path(&to.path)?;
        if path.names().next().is_none_or(|first| path_permissions::is_reserved(EntryId::ROOT, first)) {
            let what = "a token can't be confined to / or to /.gfs: name another directory";
            return Err(Error::bad_argument(what));
        }
    }
    Ok(user)
}
