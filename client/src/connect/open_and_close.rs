//! Begins and ends a connection to a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use gfs_proto::id::ClusterId;
use gfs_proto::leader::MasterChannel;
use gfs_proto::link::Links;
use gfs_proto::size::ChunkBytes;
use gfs_proto::{Environment, Result};
use tokio_util::sync::CancellationToken;

use crate::connect::tell;
use crate::file::hold_open;
use crate::state::core::{Core, HeldFiles, UnsupportedCallMemo};
use crate::state::location_cache::Cache;
use crate::state::session::Sessions;
use crate::state::spare_drafts::SpareDrafts;
use crate::values::client_options::Options;

/// Asks the masters for the cluster's id, and starts the tasks that renew the session and the holds on files.
#[gfs_proto::boxed]
pub(crate) async fn connect(
    environment: &Environment,
    masters: &[String],
    options: Options,
) -> Result<Arc<Core>> {
    let options = options.validate()?;
    let masters = MasterChannel::new(environment, masters)?;
    let sessions = Arc::new(Sessions::new(environment, &masters, options.patience));
    let (cluster, chunk_bytes) = sessions.discover_cluster().await?;
    let links = Links::new(environment);
    links.set_identity(cluster, None);
    links.set_notebook(masters.notebook());
    let (core, stop) = start(sessions, links, options, cluster, chunk_bytes);
    tokio::spawn(
        stop.run_until_cancelled_owned(tell::keep_telling(Arc::downgrade(&core), masters.notebook())),
    );
    Ok(core)
}

/// A client with the same connections and settings, but with a session and caches of its own.
pub(crate) fn with_own_session(core: &Core) -> Arc<Core> {
    let sessions = Arc::new(Sessions::new(&core.environment, &core.masters, core.patience()));
    start(sessions, core.links.clone(), core.options.clone(), core.cluster, core.chunk_bytes).0
}

/// The token is cancelled when the client's last clone is dropped.
fn start(
    sessions: Arc<Sessions>,
    links: Links,
    options: Options,
    cluster: ClusterId,
    chunk_bytes: ChunkBytes,
) -> (Arc<Core>, CancellationToken) {
    let (environment, masters) = (sessions.environment().clone(), sessions.masters().clone());
    let stop = CancellationToken::new();
    let background = {
        let sessions = sessions.clone();
        let stop = stop.clone();
        async move {
            sessions.keep_alive(stop).await;
            // The client's last clone was dropped, so no call needs the session.
            sessions.close().await;
        }
    };
    tokio::spawn(background);
    let core = Core {
        environment: environment.clone(),
        notebook: masters.notebook(),
        masters,
        links,
        door: Default::default(),
        sessions,
        cache: Cache::new(),
        options,
        chunk_bytes,
        seed: environment.random.bits64(),
        cluster,
        producer: environment.random.bits64(),
        records: AtomicU64::new(1),
        new_files_in_a_row: AtomicU32::new(0),
        holds: HeldFiles::default(),
        claims: Default::default(),
        lock_watch: Arc::default(),
        files_support: UnsupportedCallMemo::default(),
        claims_support: UnsupportedCallMemo::default(),
        drafts_support: UnsupportedCallMemo::default(),
        spare_drafts: SpareDrafts::default(),
        groups_support: Arc::default(),
        draft_groups: Default::default(),
        publish_groups: Default::default(),
        look_groups: Default::default(),
        _stop: stop.clone().drop_guard(),
    };
    let core = Arc::new(core);
    tokio::spawn(hold_open::renew_holds(Arc::downgrade(&core), core.sessions.subscribe()));
    (core, stop)
}

impl Core {
    /// Tells the masters the last notes. Closes the session, unless a file is held or locked, or a call is in progress. The next call opens a new one.
    pub(crate) async fn close(&self) {
        let close_session = async {
            if self.holds.ids().is_empty() && !self.sessions.has_locks() {
                self.claims.lock().mark_all_lost();
                self.sessions.close().await;
            }
        };
        tokio::join!(close_session, self.tell(None));
    }
}
