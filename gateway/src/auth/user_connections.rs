//! Connections that act for the users of access keys. Each user has its own, so sessions and caches never mix.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gfs_client::fs::{Door, Gfs, User};
use parking_lot::Mutex;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::access_keys::{FullKey, KeyUser};
use crate::auth::request_context::Gateway;
use crate::config::{Config, LONG_TIMEOUT, TIMEOUT, connect};
use crate::error::{failed_with, to_s3_error};
use crate::storage::object_store::{Acting, ObjectStore};

/// Maximum number of users that are connected at a time. Each needs sockets to the masters and chunkservers.
const USERS_MAX: usize = 256;
/// The connection of a user is closed after this time without a request.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(120);
/// How long a user's ids and groups are cached before the masters are asked again.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// The same for a user whose token has expired, if a key expires with it.
const EXPIRED_FOR: Duration = Duration::from_secs(1);

/// Requests that come at the same time share one attempt to connect.
type Connecting = Arc<OnceCell<Arc<Gateway>>>;

struct Connection {
    gateway: Connecting,
    used: Instant,
    /// When the masters were last asked about the user.
    checked: Instant,
}

impl Connection {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.gateway) > 1
            || self.gateway.get().is_some_and(|held| Arc::strong_count(held) > 1)
    }
}

pub(crate) struct UserConnections {
    config: Config,
    /// Serves the keys without user.
    own: Arc<Gateway>,
    /// Locked briefly, never across `.await`.
    connections: Mutex<BTreeMap<KeyUser, Connection>>,
    places: Arc<Semaphore>,
}

impl UserConnections {
    pub(crate) fn new(config: Config, own: Arc<Gateway>) -> Self {
        Self { config, own, connections: Mutex::default(), places: Arc::new(Semaphore::new(USERS_MAX)) }
    }

    /// The gateway that serves a key; `None` stands for an unsigned request. Refuses a key whose user has lost access.
    pub(crate) async fn gateway_for_key(&self, key: Option<&FullKey>) -> S3Result<Arc<Gateway>> {
        let Some((key, user)) = key.and_then(|key| Some((key, key.key.user.as_ref()?))) else {
            return Ok(self.own.clone());
        };
        let has_expired = |gateway: &Gateway| {
            key.has_expired_with(gateway.store.acting.as_ref().and_then(|acting| acting.user_expires))
        };
        let mut found = self.gateway_of_user(user, KNOWN_FOR).await;
        // The user may have been renewed.
        if found.as_ref().is_ok_and(|gateway| has_expired(gateway)) {
            found = self.gateway_of_user(user, EXPIRED_FOR).await;
        }
        match found {
            Ok(gateway) if has_expired(&gateway) => Err(s3_error!(
                InvalidAccessKeyId,
                "this access key has expired with its user account: ask an administrator to run `gfs user renew`"
            )),
            Err(error) if *error.code() == S3ErrorCode::AccessDenied => {
                Err(Box::pin(self.explain_refusal(user)).await)
            }
            found => found,
        }
    }

    /// The gateway that has the rights of this user. Its connection stays open while a clone of it exists.
    pub(crate) async fn gateway_for(&self, user: Option<&KeyUser>) -> S3Result<Arc<Gateway>> {
        match user {
            Some(user) => self.gateway_of_user(user, KNOWN_FOR).await,
            None => Ok(self.own.clone()),
        }
    }

    /// Asks the masters again if what is known about the user is older than `age_max`.
    async fn gateway_of_user(&self, user: &KeyUser, age_max: Duration) -> S3Result<Arc<Gateway>> {
        // Guard stale_user: no request passes while another one waits for the answer.
        if let Some(gateway) = self.gateway_older_than(user, age_max) {
            let asked = Instant::now();
            let is_current = match gateway.store.fs.identity().await {
                Ok(identity) => gateway.store.acting.as_ref().is_some_and(|acting| {
                    identity.user.as_ref() == Some(&acting.user)
                        && identity.user_expires == acting.user_expires
                }),
                Err(error) if error.is_timeout() => return Err(to_s3_error(error)),
                Err(_) => false,
            };
            let mut connections = self.connections.lock();
            let is_same =
                |known: &&mut Connection| known.gateway.get().is_some_and(|held| Arc::ptr_eq(held, &gateway));
            match connections.get_mut(user).filter(is_same) {
                Some(known) if is_current => known.checked = known.checked.max(asked),
                Some(_) => drop(connections.remove(user)),
                None => {}
            }
        }
        let connecting = {
            let now = Instant::now();
            let mut connections = self.connections.lock();
            let new = || Connection { gateway: Arc::default(), used: now, checked: now };
            let connection = connections.entry(user.clone()).or_insert_with(new);
            connection.used = now;
            connection.gateway.clone()
        };
        connecting.get_or_try_init(|| Box::pin(self.connect_user(user))).await.cloned()
    }

    fn gateway_older_than(&self, user: &KeyUser, age_max: Duration) -> Option<Arc<Gateway>> {
        let connections = self.connections.lock();
        connections.get(user).filter(|known| known.checked.elapsed() >= age_max)?.gateway.get().cloned()
    }

    /// Says why the masters don't let the gateway act for the user of a key.
    async fn explain_refusal(&self, wanted: &KeyUser) -> S3Error {
        let Ok(users) = self.own.store.fs.user_access("/").await else { return no_such_user(wanted) };
        let found = users.iter().map(|access| &access.user).find(|user| user.name == wanted.name);
        match why_refused(wanted, found) {
            Some(why) => {
                s3_error!(AccessDenied, "the key's user {} {why}: ask an administrator", wanted.name)
            }
            None => no_such_user(wanted),
        }
    }

    async fn connect_user(&self, wanted: &KeyUser) -> S3Result<Arc<Gateway>> {
        let place = self.take_place()?;
        let connect = |timeout| connect(&self.config, timeout).acting_for(&wanted.name).into_future();
        let refusal = |error: gfs_client::fs::Error| match failed_with!(error, NotLoggedIn | Denied) {
            true => no_such_user(wanted),
            false => to_s3_error(error),
        };
        let (fs, long_timeout_fs) =
            tokio::try_join!(connect(TIMEOUT), connect(LONG_TIMEOUT)).map_err(refusal)?;
        let identity = fs.identity().await.map_err(refusal)?;
        let user_expires = identity.user_expires;
        // Guard key_of_a_user: the masters must see this connection as the key's user. Otherwise a gateway without
        // a token would serve the key as an anonymous client, and a later user of the same name would get it.
        let Some(user) = identity.user.filter(|user| why_refused(wanted, Some(user)).is_none()) else {
            tokio::join!(fs.close(), long_timeout_fs.close());
            return Err(no_such_user(wanted));
        };
        let own = &self.own.store;
        Door::share_latencies(&own.fs, &[&fs, &long_timeout_fs]);
        let to_close = [fs.clone(), long_timeout_fs.clone()];
        let acting =
            Some(Arc::new(Acting { user, user_expires, own: own.fs.clone(), to_close, _place: place }));
        let store = ObjectStore { fs, long_timeout_fs, acting, ..own.share() };
        Ok(Arc::new(Gateway { store, ..self.own.share() }))
    }

    /// Takes one of the `USERS_MAX` connection slots. If none is free, closes the connection that was idle longest.
    fn take_place(&self) -> S3Result<OwnedSemaphorePermit> {
        let mut connections = self.connections.lock();
        if self.places.available_permits() == 0 {
            let idle = connections.iter().filter(|(_, one)| one.gateway.initialized() && !one.is_in_use());
            if let Some(oldest) = idle.min_by_key(|(_, one)| one.used).map(|(user, _)| user.clone()) {
                connections.remove(&oldest);
            }
        }
        let busy = |_| s3_error!(SlowDown, "the gateway is serving {USERS_MAX} other users: try again");
        self.places.clone().try_acquire_owned().map_err(busy)
    }

    pub(crate) fn close_idle(&self, idle_for: Duration) {
        self.connections.lock().retain(|_, one| one.is_in_use() || one.used.elapsed() < idle_for);
    }

    /// Ends all sessions, and waits for that.
    pub(crate) async fn close_all(&self) {
        let connections = std::mem::take(&mut *self.connections.lock());
        let stores = connections.values().filter_map(|one| one.gateway.get()).chain([&self.own]);
        let handles = stores.flat_map(|gateway| [&gateway.store.fs, &gateway.store.long_timeout_fs]);
        let closing: Vec<_> = handles.map(Gfs::close).collect();
        futures::future::join_all(closing).await;
    }
}

/// Why no gateway acts for `wanted`; `None` if they do. `found` is the user who has that name.
pub(crate) fn why_refused(wanted: &KeyUser, found: Option<&User>) -> Option<&'static str> {
    match found.filter(|user| wanted.is(user)) {
        None => Some("was removed, or has a different uid now"),
        Some(user) if user.is_disabled => Some("is disabled"),
        Some(user) if user.directory.is_some() => Some("is confined to a directory, and so can have no keys"),
        Some(_) => None,
    }
}

fn no_such_user(user: &KeyUser) -> S3Error {
    let name = &user.name;
    s3_error!(
        AccessDenied,
        "the gateway can't act for the key's user {name}: either that user was removed or disabled, or this gateway lacks the token of a gateway"
    )
}
