//! A master's part in access control: it updates its [`Gate`] (its credentials and access policy) from the
//! replicated state, signs its own certificates, and finds the users of tokens (docs/run/security.md).
//!
//! May use: `audit`.

mod invitation_files;
mod known_cas;
mod start;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::access::certificate::{self, PrivateKey};
use gfs_proto::access::expiry::has_expired;
use gfs_proto::access::{Caller, Credential, Fingerprint, Gate, Mode, Role, User, UserKind};
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{LogIndex, ServerId, Uuid};
use gfs_proto::net::Net;
use gfs_proto::time::Moment;
use gfs_proto::{Environment, Error, Result, pb};
use gfs_raft::Node;
use gfs_state::View;
use gfs_state::admin::access;
use gfs_state::lookup::{read, share_links};
use gfs_state::schema::access::AccessSettings;
use parking_lot::Mutex;

pub(crate) use known_cas::{LISTED_USERS_MAX, Programs, QUESTION_PERIOD_MAX};
pub(crate) use start::{enroll_restored_master, open_gate};

/// How often this master checks the validity dates of its certificates.
const DATES_PERIOD: Duration = Duration::from_secs(2);
/// The cache of users is emptied when it has this many.
const USERS_MAX: usize = 4096;

pub(crate) struct Access {
    node: Node,
    environment: Environment,
    /// Like the network of `environment`, for calls that carry the cluster's keys.
    net_for_keys: Arc<dyn Net>,
    pub(crate) gate: Arc<Gate>,
    /// The data directory.
    pub(crate) dir: PathBuf,
    /// The audit log. Set when the master starts; simulations have none.
    pub(crate) audit: std::sync::OnceLock<crate::audit::AuditLog>,
    cache: Mutex<Cache>,
    /// Locked while `follow_state` runs. Holds the time of the last check of the certificates' dates.
    following: tokio::sync::Mutex<Option<Moment>>,
    /// The last report of each chunkserver; only the leader gets them.
    pub(crate) reports: Mutex<BTreeMap<ServerId, (pb::AccessReport, Moment)>>,
    /// The current epoch of chunk access tokens (raising it revokes older ones), and when this master
    /// first saw it.
    pass_epoch: Mutex<(u64, Moment)>,
    pub(crate) programs: Mutex<Programs>,
}

/// Settings and users cached from the replicated state. Cleared when an applied log entry has changed the settings.
#[derive(Default)]
struct Cache {
    applied: Option<LogIndex>,
    settings: Option<Arc<AccessSettings>>,
    /// Users by token hash and, if the token's holder acts for another user, by that user's name.
    users: BoundedCache<(Fingerprint, Option<Arc<str>>), Arc<User>, USERS_MAX>,
}

pub(crate) fn policy_of(view: &dyn View, settings: &AccessSettings) -> Result<pb::AccessPolicy> {
    let monitors = access::monitors(view)?;
    Ok(pb::AccessPolicy {
        serial: settings.serial.raw(),
        mode: settings.mode().to_wire(),
        authorities: settings
            .authorities
            .iter()
            .map(|authority| authority.fingerprint().to_bytes())
            .collect(),
        revoked: access::revoked_keys(view)?.iter().map(Fingerprint::to_bytes).collect(),
        open_metrics: settings.open_metrics,
        plain_data: settings.plain_data,
        is_temporary: settings.is_temporary(),
        monitors: monitors.permanent(),
        expiring_monitors: monitors.expiring(),
    })
}

impl Access {
    pub(crate) fn new(
        node: Node,
        environment: Environment,
        net_for_keys: Arc<dyn Net>,
        gate: Arc<Gate>,
        dir: PathBuf,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            environment,
            net_for_keys,
            gate,
            dir,
            audit: std::sync::OnceLock::new(),
            cache: Mutex::default(),
            following: tokio::sync::Mutex::default(),
            reports: Mutex::default(),
            pass_epoch: Mutex::default(),
            programs: Mutex::default(),
        })
    }

    pub(crate) fn environment_for_keys(&self) -> Environment {
        Environment { net: self.net_for_keys.clone(), ..self.environment.clone() }
    }

    fn current_cache(&self) -> Result<parking_lot::MutexGuard<'_, Cache>> {
        let applied = self.node.applied_index();
        let mut cache = self.cache.lock();
        if cache.applied.is_none_or(|cached| cached < applied) {
            let view = self.node.view();
            let settings = access::settings(&view)?;
            view.check()?;
            if settings.as_ref() != cache.settings.as_deref() {
                *cache = Cache { settings: settings.map(Arc::new), ..Cache::default() };
            }
            cache.applied = Some(view.applied());
        }
        Ok(cache)
    }

    /// The settings in this master's state; `None` in an unsecured cluster.
    pub(crate) fn settings(&self) -> Result<Option<Arc<AccessSettings>>> {
        Ok(self.current_cache()?.settings.clone())
    }

    /// Updates the gate's policy from the replicated state, and signs new certificates if the gate needs them.
    pub(crate) async fn follow_state(&self) -> Result<()> {
        let mut checked_at = self.following.lock().await;
        let Some(settings) = self.settings()? else { return Ok(()) };
        let serial = self.gate.policy().serial;
        // Guard policy_goes_back: never replace the gate's policy by an older one. Just after a join or a start,
        // this master's replicated state can lag behind the policy.
        if settings.serial.raw() < serial {
            return Ok(());
        }
        let moment = self.environment.clock.moment();
        if settings.serial.raw() == serial && checked_at.is_some_and(|at| moment.since(at) < DATES_PERIOD) {
            return Ok(());
        }
        *checked_at = Some(moment);
        let policy = {
            let view = self.node.view();
            let policy = policy_of(&view, &settings)?;
            view.check().map(|()| policy)?
        };
        let now = self.environment.clock.wall();
        let authorities: Vec<_> = Fingerprint::from_wire(&policy.authorities);
        let saved = if self.gate.certified_by() != authorities || self.gate.needs_new_certificates(now) {
            let key = self.gate.key().map_or_else(PrivateKey::generate, Ok)?;
            let uuid = Uuid::from_bytes([0; 16]);
            let chain =
                certificate::sign_chain(&settings.authorities, Role::Master, uuid, &key.public_key()?, now)?;
            tracing::info!("signed a new certificate for this master");
            self.gate.set_certificates(&key, chain, policy).await
        } else {
            self.gate.set_policy(policy).await
        };
        // A failed save is not fatal: the next start rebuilds the credentials from the replicated state.
        saved
            .inspect_err(|error| tracing::warn!(%error, "could not save the credentials of this master"))
            .or(Ok(()))
    }

    /// How long ago this master first saw `epoch`, the counter that is raised to revoke all older chunk access tokens.
    pub(crate) fn age_of_chunk_token_epoch(&self, epoch: u64) -> Duration {
        let now = self.environment.clock.moment();
        let mut seen = self.pass_epoch.lock();
        if seen.0 != epoch {
            *seen = (epoch, now);
        }
        now.since(seen.1)
    }

    /// Identifies the caller who has presented this credential.
    pub(crate) async fn authenticate(&self, credential: &Credential) -> Result<Caller> {
        let Credential::Secret { hash, acting_for } = credential else {
            return self.gate.identify(credential);
        };
        if let Some(caller) = self.look_up_secret(*hash, acting_for.as_ref())?
            && self.check_is_valid(&caller, acting_for.is_some()).is_ok()
        {
            return Ok(caller);
        }
        // The secret may have been issued or renewed after this master's last applied entry: catch up, then look again.
        // The error does not name the leader, because the caller is not authenticated.
        if Box::pin(self.node.read_index()).await.is_err() {
            return Err(Error::unavailable("this master can't check the token: it has no leader"));
        }
        let caller = self.look_up_secret(*hash, acting_for.as_ref())?.ok_or_else(|| {
            let what = match acting_for {
                Some(name) => {
                    format!("the gateway's token is not valid any more, or there is no user {name:?}")
                }
                None => "this token or invitation is not valid any more: ask the administrator for a new one"
                    .to_owned(),
            };
            Error::NotLoggedIn { what }
        })?;
        self.check_is_valid(&caller, acting_for.is_some())?;
        Ok(caller)
    }

    /// Uses this machine's clock. The state's clock never goes back, so one wrong date would end tokens for good.
    fn check_is_valid(&self, caller: &Caller, is_gateway_acting: bool) -> Result<()> {
        let Caller::User(user) = caller else { return Ok(()) };
        if user.is_disabled {
            let name = &user.name;
            // A gateway passes the text on, also to the readers of a public bucket.
            let what = if is_gateway_acting {
                "the gateway, or the user for whom it acts, is disabled: see `gfs user list`".to_owned()
            } else {
                format!("the user {name} is disabled: an administrator can run `gfs user enable {name}`")
            };
            return Err(Error::NotLoggedIn { what });
        }
        if !has_expired(user.expires, self.environment.clock.wall()) {
            return Ok(());
        }
        let (holder, name) =
            if is_gateway_acting { ("the gateway", "NAME") } else { (&*user.name, &*user.name) };
        let mut what = format!(
            "the token of {holder} has expired: ask an administrator to run `gfs user renew {name} --expires 90d`"
        );
        if user.kind == UserKind::Admin {
            what.push_str(", or run `gfs login --data DIRECTORY` on the machine of a master");
        }
        Err(Error::NotLoggedIn { what })
    }

    fn look_up_secret(&self, hash: Fingerprint, acting_for: Option<&Arc<str>>) -> Result<Option<Caller>> {
        let key = (hash, acting_for.cloned());
        let mut cache = self.current_cache()?;
        if let Some(user) = cache.users.get(&key) {
            return Ok(Some(Caller::User(user.clone())));
        }
        let view = self.node.view();
        let Some(holder) = access::user_with_token(&view, hash)? else {
            let now = read::clock(&view)?.max(self.environment.clock.wall());
            let invitation =
                access::invitation(&view, hash)?.filter(|invitation| invitation.expires_at > now);
            let link = share_links::find(&view, hash)?.filter(|link| link.expires_at > now);
            view.check()?;
            if link.is_some() {
                return Ok(Some(Caller::Link(hash)));
            }
            return Ok(invitation.map(|found| {
                Caller::Invited(if found.for_masters { Role::Master } else { Role::Chunkserver })
            }));
        };
        let user = match acting_for {
            Some(name) => {
                let Some(row) = access::user(&view, name)? else { return Ok(None) };
                // The gateway's token is the one in use. The user's S3 keys have their own dates.
                let is_disabled = holder.is_disabled || row.user.is_disabled;
                User { expires: holder.expires, is_disabled, ..act_for(&holder, row.user)? }
            }
            None => holder,
        };
        Ok(Some(Caller::User(cache.users.get_or_insert_with(key, || Arc::new(user)).clone())))
    }

    pub(crate) fn report(&self) -> Result<pb::AccessReport> {
        let mut report = self.gate.report();
        let Some(newest) = self.settings()?.and_then(|settings| settings.coming_authority()) else {
            return Ok(report);
        };
        let outdated = self.programs.lock().tokens_without(newest, self.environment.clock.moment());
        let view = self.node.view();
        for (token, is_uninformed) in outdated {
            let name = access::user_with_token(&view, token)?.map(|user| user.name);
            report.uninformed_users.extend(name.clone().filter(|_| is_uninformed));
            report.outdated_users.extend(name);
        }
        Ok(report)
    }

    pub(crate) fn contact(&self, settings: Option<&AccessSettings>) -> pb::ClusterContact {
        let authorities = settings.iter().flat_map(|settings| &settings.authorities);
        pb::ClusterContact {
            masters: self.node.membership().into_iter().map(|member| member.address).collect(),
            authorities: authorities.map(|authority| authority.certificate.clone().into()).collect(),
        }
    }

    /// Warns at the start of a master if anybody may use its cluster.
    pub(crate) fn warn_if_open(&self) {
        if self.gate.mode() != Mode::Closed {
            tracing::warn!(
                "this cluster is unsecured: whoever reaches its ports can read and delete everything; `gfs access --help` shows \
                 how to secure it"
            );
        }
    }
}

/// The identity with which a gateway (`holder`) acts for the user `wanted`.
fn act_for(holder: &User, wanted: User) -> Result<User> {
    let denied = |why: &str| {
        Err(Error::Denied { what: format!("{} can't act for {}: {why}", holder.name, wanted.name) })
    };
    match (holder.kind, wanted.kind) {
        (UserKind::User | UserKind::Host | UserKind::Monitor | UserKind::Backup, _) => {
            denied("acting for another user needs the token of a gateway")
        }
        // Guard gateway_for_confined: a gateway does some work with its own rights, after a look at the modes.
        _ if wanted.confinement.is_some() => denied("that user is confined to a directory"),
        (_, UserKind::User) => Ok(wanted),
        // Guard gateway_as_admin: acting for an administrator gives all rights to files, none to the cluster.
        (_, UserKind::Admin | UserKind::Gateway) => Ok(User { kind: UserKind::Gateway, ..wanted }),
        (_, UserKind::Host | UserKind::Monitor) => {
            denied("that user is a host or a monitoring system, and a gateway can only act for plain users")
        }
        (_, UserKind::Backup) => denied("that user may only make backups"),
    }
}
