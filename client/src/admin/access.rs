//! Users, invitations, and securing a cluster: the values, and the requests to the masters.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gfs_types::access::expiry::{to_system_time, to_unix_ms};
use gfs_types::access::{Invitation, Monitors, Token};
use gfs_types::id::ServerId;
use gfs_types::pb::change_access_request::Change;
use gfs_types::time::UnixMs;
use gfs_types::{Error, Result, pb};

use crate::state::core::Core;
use crate::state::master_group::MasterGroup;
use crate::tree::route::Effect;
use crate::values::address::{At, parse_path};

/// Whom a cluster lets in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum AccessMode {
    /// Everybody. The cluster has no keys.
    #[default]
    Open,
    /// Everybody, but the cluster has keys and users, and can be secured.
    Prepared,
    /// Only servers with certificates and clients with tokens.
    Closed,
}

impl AccessMode {
    /// `open`, `prepared` or `closed`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Prepared => "prepared",
            Self::Closed => "closed",
        }
    }

    /// Converts the masters' value. An unknown mode, added by a later release, counts as secured.
    fn from_wire(mode: i32) -> Self {
        match pb::AccessMode::try_from(mode) {
            Ok(pb::AccessMode::Open) => Self::Open,
            Ok(pb::AccessMode::Prepared) => Self::Prepared,
            Ok(pb::AccessMode::Closed) | Err(_) => Self::Closed,
        }
    }
}

/// What the holder of a token may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum UserKind {
    /// An ordinary user: may do what the owners and modes of the files allow.
    #[default]
    User,
    /// An administrator: may do everything.
    Admin,
    /// A machine whose mount serves many users: may do what any of these users may do.
    Host,
    /// An S3 gateway: may read the secrets of S3 access keys, and act for the users of these keys.
    Gateway,
    /// A monitoring program: may read the state of the cluster and metrics, but no files.
    Monitor,
    /// A program that makes backups: may do that, and read the state of the cluster, but no files.
    Backup,
}

impl UserKind {
    /// `user`, `admin`, `host`, `gateway`, `monitor` or `backup`.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Admin => "admin",
            Self::Host => "host",
            Self::Gateway => "gateway",
            Self::Monitor => "monitor",
            Self::Backup => "backup",
        }
    }
}

/// A person, program or machine with a token.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct User {
    /// The name, which is unique in the cluster.
    pub name: String,
    /// What the user may do.
    pub kind: UserKind,
    /// The user id that the user's new files get as their owner.
    pub uid: u32,
    /// The group id that the user's new files get.
    pub gid: u32,
    /// The user's supplementary groups.
    pub groups: Vec<u32>,
    /// For the kind `Host`: whether it may also act for root and the other user ids below 1000.
    pub root: bool,
    /// For the kinds `User` and `Host`: the path of the only directory that the token reaches. It must exist when the token is
    /// made, and the token reaches nothing while that directory has another path.
    pub directory: Option<String>,
    /// When the token expires, by the clocks of the masters; `None` for never. A date needs cluster version 18.
    pub expires: Option<SystemTime>,
    /// Whether the token and the user's S3 keys are refused. A new token doesn't change that. Needs cluster version 22.
    pub is_disabled: bool,
}

impl User {
    /// A user with these ids and no supplementary groups.
    pub fn new(name: impl Into<String>, kind: UserKind, uid: u32, gid: u32) -> Self {
        Self { name: name.into(), kind, uid, gid, ..Self::default() }
    }

    pub(crate) fn from_wire(record: pb::UserRecord) -> Self {
        let kind = match record.kind() {
            pb::UserKind::User => UserKind::User,
            pb::UserKind::Admin => UserKind::Admin,
            pb::UserKind::Host => UserKind::Host,
            pb::UserKind::Gateway => UserKind::Gateway,
            pb::UserKind::Monitor => UserKind::Monitor,
            pb::UserKind::Backup => UserKind::Backup,
        };
        let pb::UserRecord { name, uid, gid, groups, root, confinement, expires_ms, is_disabled, .. } =
            record;
        let expires = expires_ms.map(to_system_time);
        Self {
            name,
            kind,
            uid,
            gid,
            groups,
            root,
            directory: confinement.map(|to| to.path),
            expires,
            is_disabled,
        }
    }

    fn to_wire(&self, confinement: Option<pb::Confinement>) -> pb::UserRecord {
        let Self { name, kind, uid, gid, groups, root, directory: _, expires, is_disabled } = self.clone();
        let expires_ms = expires.map(|date| to_unix_ms(date).raw());
        let kind = match kind {
            UserKind::User => pb::UserKind::User,
            UserKind::Admin => pb::UserKind::Admin,
            UserKind::Host => pb::UserKind::Host,
            UserKind::Gateway => pb::UserKind::Gateway,
            UserKind::Monitor => pb::UserKind::Monitor,
            UserKind::Backup => pb::UserKind::Backup,
        };
        pb::UserRecord {
            name,
            kind: kind.into(),
            uid,
            gid,
            groups,
            root,
            id: 0,
            confinement,
            expires_ms,
            is_disabled,
        }
    }
}

/// The user as whom the cluster sees a client, and the cluster's access settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Identity {
    /// Whom the cluster lets in.
    pub mode: AccessMode,
    /// `None` for a client without a token.
    pub user: Option<User>,
    /// When the user's own token expires. If a gateway acts for the user, `user` has the date of the gateway's token.
    /// Masters before 0.16.0 don't tell it; it is in the past then.
    pub user_expires: Option<SystemTime>,
    /// Changes whenever the user's sessions end: with a new token, with other rights, and when the user is disabled.
    pub token_id: u64,
    /// The cluster's CA certificates in DER, the newest last. An unsecured cluster has none.
    pub authorities: Vec<Vec<u8>>,
    /// Whether `/metrics` needs no token.
    pub open_metrics: bool,
    /// The hashes of the tokens of all users of the kind `Monitor`.
    monitors: Monitors,
}

impl Identity {
    /// Whether a token belongs to a user of the kind `Monitor`, and never expires. Always false unless this client is a
    /// gateway or administrator.
    pub fn is_monitor(&self, token: &Token) -> bool {
        self.monitors.is_valid(token.hash(), UnixMs::from_raw(u64::MAX))
    }

    /// Like [`Identity::is_monitor`], but also accepts a token that expires after `now`.
    pub fn is_monitor_at(&self, token: &Token, now: SystemTime) -> bool {
        self.monitors.is_valid(token.hash(), to_unix_ms(now))
    }
}

/// Whom a cluster lets in, and who would be locked out by securing it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct AccessStatus {
    /// Whom the cluster lets in.
    pub mode: AccessMode,
    /// Whether `/metrics` needs no token.
    pub open_metrics: bool,
    /// Whether clients exchange data with chunkservers without TLS.
    pub plain_data: bool,
    /// Whether the CA is being rotated: the old and the new one are both trusted.
    pub is_renewing: bool,
    /// The masters, shadows and chunkservers.
    pub servers: Vec<ServerAccess>,
    /// Machines from which clients came without a token, the latest first.
    pub strangers: Vec<Stranger>,
    /// While the CA is rotated: users who have not saved the new one with their token, or who
    /// run a program that has not.
    pub outdated_users: Vec<String>,
    /// Whether users can make share links.
    pub share_links: bool,
}

/// A server in the [`AccessStatus`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ServerAccess {
    /// For example `m1` or `s7`.
    pub name: String,
    /// Its `host:port`.
    pub address: String,
    /// Why the server would be locked out if the cluster were secured, or stopped trusting its old CA.
    pub problem: Option<String>,
    /// Whether other users of the server's machine can read its data directory.
    pub readable_by_others: bool,
}

/// A machine from which clients came without a token.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Stranger {
    /// Its address.
    pub address: String,
    /// The name of its last call.
    pub last_call: String,
    /// How many calls it has made.
    pub calls: u64,
    /// The time since its last call.
    pub age: Duration,
}

/// A change of how a cluster is protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AccessChange {
    /// Refuses everybody without credentials.
    Close {
        /// Whether `/metrics` still needs no token.
        open_metrics: bool,
        /// Secure the cluster even if that locks out servers or clients that the [`AccessStatus`] names.
        anyway: bool,
    },
    /// Like `Close`: locks out the clients that the [`AccessStatus`] names, but no server.
    CloseDespiteClients {
        /// Whether `/metrics` still needs no token.
        open_metrics: bool,
    },
    /// Serves everybody again. Certificates and tokens stay.
    Open,
    /// Whether clients exchange data with chunkservers without TLS.
    PlainData(bool),
    /// Revokes all chunk access tokens (the permits to read or write chunks). Clients that still have access fetch new
    /// ones.
    RenewPasses,
    /// Adds a new CA beside the current one.
    RenewAuthority,
    /// Stops trusting the old CA, and ends all invitations. Waits until running programs know the new one.
    FinishRenewal {
        /// Finish even if that locks out servers or users that the [`AccessStatus`] names.
        anyway: bool,
    },
    /// Like `FinishRenewal`: locks out the users that the [`AccessStatus`] names, but no server.
    FinishRenewalDespiteClients,
    /// Ends all invitations, and revokes the keys of chunkservers that are no members.
    EndInvitations,
    /// Allows share links, or ends all of them and refuses new ones. Needs cluster version 22.
    ShareLinks(bool),
}

/// Puts a user into a field that masters read only if they know all its limits.
fn request_with(user: pb::UserRecord) -> pb::PutUserRequest {
    let request = pb::PutUserRequest { knows_confinements: true, knows_expiry: true, ..Default::default() };
    if user.expires_ms.is_some() {
        pb::PutUserRequest { expiring_user: Some(user), ..request }
    } else if user.confinement.is_some() {
        pb::PutUserRequest { confined_user: Some(user), ..request }
    } else {
        pb::PutUserRequest { user: Some(user), ..request }
    }
}

impl MasterGroup {
    requests! { change_setting:
        disable_user(name: &str) -> () =
            access.disable_user(pb::DisableUserRequest { name: name.to_owned(), is_disabled: true });
        enable_user(name: &str) -> () =
            access.disable_user(pb::DisableUserRequest { name: name.to_owned(), is_disabled: false });
        renew_user(name: &str, expires: Option<SystemTime>) -> () = access.renew_user(pb::RenewUserRequest {
            name: name.to_owned(),
            expires_ms: expires.map(|date| to_unix_ms(date).raw()),
        });
        remove_user(name: &str) -> () = access.remove_user(pb::RemoveUserRequest { name: name.to_owned() });
        revoke_server(server: ServerId) -> () =
            access.revoke(pb::RevokeServerRequest { server: server.raw() });
    }

    #[gfs_transport::boxed]
    pub(crate) async fn identify(&self, request: pb::IdentifyRequest) -> Result<pb::IdentifyReply> {
        match self.ask_upgraded_leader(rpc!(access.identify(request))).await {
            // Masters that are too old for this call have no access control: report an unsecured cluster.
            Err(Error::NotUpgraded { .. }) => Ok(pb::IdentifyReply::default()),
            answer => answer,
        }
    }

    pub(crate) async fn identity(&self) -> Result<Identity> {
        let reply = self.identify(pb::IdentifyRequest::default()).await?;
        Ok(Identity {
            mode: AccessMode::from_wire(reply.mode),
            // Older masters don't say, and then the date must count as past.
            user_expires: match reply.user_expires_ms {
                Some(date) => (date > 0).then(|| to_system_time(date)),
                None => reply.user.as_ref().map(|_| SystemTime::UNIX_EPOCH),
            },
            token_id: reply.user.as_ref().map_or(0, |user| user.id),
            user: reply.user.map(User::from_wire),
            authorities: reply.contact.unwrap_or_default().authorities.into_iter().map(Vec::from).collect(),
            open_metrics: reply.open_metrics,
            monitors: Monitors::from_wire(&reply.monitors, &reply.expiring_monitors),
        })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn certify_https(&self, public_key: &[u8], names: &[String]) -> Result<Vec<Vec<u8>>> {
        let request =
            pb::CertifyHttpsRequest { public_key: public_key.to_vec().into(), names: names.to_vec() };
        let reply = self.ask_upgraded_leader(rpc!(access.certify_https(request))).await?;
        Ok(reply.chain.into_iter().map(Vec::from).collect())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn access_status(&self) -> Result<AccessStatus> {
        let reply = self.ask_upgraded_leader(rpc!(access.status(pb::AccessStatusRequest {}))).await?;
        let servers = reply.servers.into_iter().map(|server| ServerAccess {
            name: server.name,
            address: server.address,
            problem: Some(server.problem).filter(|problem| !problem.is_empty()),
            readable_by_others: server.readable_by_others,
        });
        let strangers = reply.strangers.into_iter().map(|stranger| Stranger {
            address: stranger.address,
            last_call: stranger.last_call,
            calls: stranger.calls,
            age: Duration::from_millis(stranger.age_ms),
        });
        Ok(AccessStatus {
            mode: AccessMode::from_wire(reply.mode),
            open_metrics: reply.open_metrics,
            plain_data: reply.plain_data,
            is_renewing: reply.contact.is_some_and(|contact| contact.authorities.len() > 1),
            servers: servers.collect(),
            strangers: strangers.collect(),
            outdated_users: reply.outdated_users,
            share_links: !reply.share_links_are_off,
        })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn prepare_access(&self, proof: &[u8], servers: &[ServerId]) -> Result<()> {
        let servers = servers.iter().map(|server| server.raw()).collect();
        let request = pb::PrepareAccessRequest { proof: proof.to_vec().into(), servers };
        self.change_setting(rpc!(access.prepare(request))).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn change_access(&self, change: AccessChange) -> Result<()> {
        if matches!(change, AccessChange::ShareLinks(_)) {
            // Older masters would call the change a mistake. They don't know this call either.
            let probe = &pb::ListLinksRequest { path: "/.gfs".to_owned(), ..Default::default() };
            self.ask_upgraded_leader(rpc!(sharing.list_links(probe))).await?;
        }
        let lock_out_clients = matches!(
            change,
            AccessChange::CloseDespiteClients { .. } | AccessChange::FinishRenewalDespiteClients
        );
        let (change, anyway) = match change {
            AccessChange::Close { open_metrics, anyway } => {
                (Change::Close(pb::CloseAccess { open_metrics }), anyway)
            }
            AccessChange::CloseDespiteClients { open_metrics } => {
                (Change::Close(pb::CloseAccess { open_metrics }), false)
            }
            AccessChange::FinishRenewalDespiteClients => (Change::FinishRenewal(true), false),
            AccessChange::EndInvitations => (Change::EndInvitations(true), false),
            AccessChange::ShareLinks(is_on) => (Change::ShareLinks(is_on), false),
            AccessChange::Open => (Change::Open(true), false),
            AccessChange::PlainData(is_plain) => (Change::PlainData(is_plain), false),
            AccessChange::RenewPasses => (Change::RenewPasses(true), false),
            AccessChange::RenewAuthority => (Change::RenewAuthority(true), false),
            AccessChange::FinishRenewal { anyway } => (Change::FinishRenewal(true), anyway),
        };
        let request = pb::ChangeAccessRequest { change: Some(change), anyway, lock_out_clients };
        self.change_setting(rpc!(access.change(request))).await
    }

    async fn disable_if_wanted(&self, user: &User) -> Result<()> {
        if user.is_disabled { self.disable_user(&user.name).await } else { Ok(()) }
    }

    /// Stores a user. The token is made here, so the masters see only its hash, and a retry is harmless.
    #[gfs_transport::boxed]
    async fn put_user(&self, request: pb::PutUserRequest) -> Result<Token> {
        let token = Token::generate()?;
        let token_hash = token.hash().to_bytes();
        let request = pb::PutUserRequest { token_hash, ..request };
        let reply = self.ask_upgraded_leader(rpc!(access.put_user(request))).await?;
        self.observe_rev(reply.rev);
        Ok(token.with_contact(&reply.contact.unwrap_or_default()))
    }

    #[gfs_transport::boxed]
    pub(crate) async fn list_users(&self) -> Result<Vec<User>> {
        let mut users: Vec<User> = Vec::new();
        loop {
            let after = users.last().map(|user| user.name.clone()).unwrap_or_default();
            let request = pb::ListUsersRequest { after };
            let page = self.ask_upgraded_leader(rpc!(access.list_users(request))).await?;
            let is_last = !page.more || page.users.is_empty();
            users.extend(page.users.into_iter().map(User::from_wire));
            if is_last {
                return Ok(users);
            }
        }
    }

    pub(crate) async fn invite_master(&self) -> Result<(Invitation, Duration)> {
        self.invite(pb::InviteRequest { master: true, ..Default::default() }).await
    }

    pub(crate) async fn invite_chunkserver(&self) -> Result<(Invitation, Duration)> {
        self.invite(pb::InviteRequest::default()).await
    }

    #[gfs_transport::boxed]
    async fn invite(&self, request: pb::InviteRequest) -> Result<(Invitation, Duration)> {
        let invitation = Invitation::generate()?;
        let secret_hash = invitation.hash().to_bytes();
        let request = pb::InviteRequest { secret_hash, ..request };
        let reply = self.ask_upgraded_leader(rpc!(access.invite(request))).await?;
        let invitation = invitation.with_contact(&reply.contact.unwrap_or_default());
        Ok((invitation, Duration::from_millis(reply.expires_in_ms)))
    }
}

impl Core {
    pub(crate) async fn store_user(self: &Arc<Self>, user: &User, replace: bool) -> Result<Token> {
        let request = request_with(Box::pin(self.record_of(user)).await?);
        let token = self.masters.put_user(pb::PutUserRequest { replace, ..request }).await?;
        self.masters.disable_if_wanted(user).await.map(|()| token)
    }

    /// Disables first and enables last, so that the user never has more rights than before or after.
    #[gfs_transport::boxed]
    pub(crate) async fn update_user(self: &Arc<Self>, user: &User) -> Result<()> {
        let record = self.record_of(user).await?;
        self.masters.disable_if_wanted(user).await?;
        let request = pb::UpdateUserRequest { user: Some(record) };
        self.masters.change_setting(rpc!(access.update_user(request))).await?;
        if user.is_disabled { Ok(()) } else { self.masters.enable_user(&user.name).await }
    }

    async fn record_of(self: &Arc<Self>, user: &User) -> Result<pb::UserRecord> {
        let Some(path) = &user.directory else { return Ok(user.to_wire(None)) };
        let path = parse_path(path)?;
        let (mut way, mut directory) = (String::new(), 0);
        // The masters follow no link on the way to a token's directory.
        for name in path.names() {
            way = format!("{way}/{name}");
            let look = |core: Arc<Self>, at: At| async move {
                core.masters.look_up(&at.itself(), 0, Duration::ZERO).await
            };
            let found = self.route(&At::from(way.clone()), Effect::Reads, look).await?.attributes;
            if !found.is_directory() {
                return Err(Error::NotADirectory { path: way });
            }
            directory = found.id.raw();
        }
        let confinement = pb::Confinement { path: path.to_string(), directory };
        Ok(user.to_wire(Some(confinement)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_masters_get_no_user_whose_token_expires() {
        let user = User { expires: Some(to_system_time(9)), ..User::default() };
        for confinement in [None, Some(pb::Confinement::default())] {
            let request = request_with(user.to_wire(confinement));
            assert_eq!((request.user, request.confined_user), (None, None));
            assert_eq!(User::from_wire(request.expiring_user.unwrap()).expires, user.expires);
        }
    }
}
