//! Connections that act for the users of access keys. Each user has its own, so sessions and caches never mix.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gfs_client::fs::{Door, Gfs};
use parking_lot::Mutex;
use s3s::{S3Error, S3Result, s3_error};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::access_keys::KeyUser;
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

    /// The gateway that serves the keys of this user. Its connection stays open while a clone of it exists.
    pub(crate) async fn gateway_for(&self, user: Option<&KeyUser>) -> S3Result<Arc<Gateway>> {
        let Some(user) = user else { return Ok(self.own.clone()) };
        if let Some(gateway) = self.take_turn_to_check(user) {
            let is_current = match gateway.store.fs.identity().await {
                Ok(identity) => identity.user.as_ref() == gateway.store.user(),
                Err(_) => false,
            };
            if !is_current {
                self.connections.lock().remove(user);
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

    /// If it is time to ask the masters again whether the user has changed, returns the user's gateway and
    /// restarts the timer, so that only one request asks.
    fn take_turn_to_check(&self, user: &KeyUser) -> Option<Arc<Gateway>> {
        let mut connections = self.connections.lock();
        let connection = connections.get_mut(user).filter(|known| known.checked.elapsed() >= KNOWN_FOR)?;
        connection.checked = Instant::now();
        connection.gateway.get().cloned()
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
        let user = fs.identity().await.map_err(refusal)?.user;
        // Guard key_of_a_user: the masters must see this connection as the key's user. Otherwise a gateway without
        // a token would serve the key as an anonymous client, and a later user of the same name would get it.
        let Some(user) = user.filter(|user| wanted.is(user)) else {
            tokio::join!(fs.close(), long_timeout_fs.close());
            return Err(no_such_user(wanted));
        };
        let own = &self.own.store;
        Door::share_latencies(&own.fs, &[&fs, &long_timeout_fs]);
        let to_close = [fs.clone(), long_timeout_fs.clone()];
        let acting = Some(Arc::new(Acting { user, own: own.fs.clone(), to_close, _place: place }));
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

fn no_such_user(user: &KeyUser) -> S3Error {
    let name = &user.name;
    s3_error!(AccessDenied, "the key's user {name} was removed, or this gateway lacks the token of a gateway")
}
