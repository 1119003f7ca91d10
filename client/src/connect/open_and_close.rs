//! Begins and ends a connection to a cluster.

use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Weak};

use futures::future::join_all;
use gfs_transport::Environment;
use gfs_transport::leader::MasterChannel;
use gfs_transport::link::Links;
use gfs_types::access::LinkSecret;
use gfs_types::id::ClusterId;
use gfs_types::size::ChunkBytes;
use gfs_types::volume::{Group, Volume};
use gfs_types::{Error, Result};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::chunk::renewals;
use crate::connect::tell;
use crate::file::hold_open;
use crate::state::core::{Core, HeldFiles};
use crate::state::latencies::Latencies;
use crate::state::local_host::LocalHost;
use crate::state::location_cache::Cache;
use crate::state::master_group::MasterGroup;
use crate::state::session::Sessions;
use crate::state::session::scope::{Fence, SessionScope};
use crate::state::spare_drafts::SpareDrafts;
use crate::state::volume_list::VolumeList;
use crate::state::write_budget::WriteBudget;
use crate::values::client_options::Options;

/// Asks the masters for the cluster's id, and starts the tasks that renew the session and the holds on files.
#[gfs_transport::boxed]
pub(crate) async fn connect(
    environment: &Environment,
    masters: &[String],
    options: Options,
) -> Result<Arc<Core>> {
    let options = options.validate()?;
    match connect_to_root_group(environment, masters, options.clone()).await {
        Err(Error::IsVolume { root_masters, .. }) if !root_masters.is_empty() => {
            connect_to_root_group(environment, &root_masters, options).await
        }
        connected => connected,
    }
}

async fn connect_to_root_group(
    environment: &Environment,
    masters: &[String],
    options: Options,
) -> Result<Arc<Core>> {
    let (core, stop) = start_for_root_group(environment, masters, options).await?;
    tokio::spawn(stop.run_until_cancelled_owned(tell::keep_telling(
        Arc::downgrade(&core),
        core.masters.span_store.clone(),
    )));
    if core.masters.channel.has_volumes() {
        core.refresh_volumes().await?;
    }
    Ok(core)
}

/// Connects as the holder of a share link, which may only ask the root group about its file.
#[gfs_transport::boxed]
pub(crate) async fn connect_with_link(
    masters: &[String],
    options: Options,
    link: &LinkSecret,
) -> Result<Arc<Core>> {
    let environment = Environment::real();
    let net = gfs_transport::tls::token_net(environment.net.clone(), vec![link.to_token()], None)?;
    Ok(start_for_root_group(&Environment { net, ..environment }, masters, options.validate()?).await?.0)
}

async fn start_for_root_group(
    environment: &Environment,
    masters: &[String],
    options: Options,
) -> Result<(Arc<Core>, CancellationToken)> {
    let masters = MasterChannel::new(environment, masters)?;
    let sessions = Arc::new(Sessions::new(environment, &masters, options.patience, SessionScope::default()));
    let (cluster, chunk_bytes) = sessions.discover_cluster().await?;
    let links = Links::new(environment);
    links.set_identity(cluster, None);
    links.set_notebook(masters.notebook());
    let volumes = Arc::new(VolumeList::new(&masters));
    let local_host = Arc::new(LocalHost::new(&environment.workers, tell::host_name()));
    let shared = Shared {
        links,
        options,
        write_budget: Arc::default(),
        latencies: Arc::default(),
        local_host,
        chunk_bytes,
        volumes,
        runtime: Handle::current(),
    };
    Ok(start(sessions, shared, Group::ROOT, cluster, Weak::new()))
}

/// A client for a lock: with the same connections and settings, but with sessions and caches of its own.
pub(crate) fn with_own_session(root: &Core, fence: Fence) -> Arc<Core> {
    let scope = SessionScope { volume: None, fence: Some(fence) };
    let sessions = Arc::new(Sessions::new(&root.environment, &root.masters.channel, root.timeout(), scope));
    start(sessions, Shared::of(root), Group::ROOT, root.masters.cluster, Weak::new()).0
}

/// The part of a client that talks to the masters of a volume. Sends no message.
pub(super) fn start_for_volume(root: &Arc<Core>, volume: &Volume, masters: &MasterChannel) -> Arc<Core> {
    let scope = SessionScope { volume: Some(volume.clone()), fence: root.masters.sessions.fence().cloned() };
    let sessions = Arc::new(Sessions::new(&root.environment, masters, root.timeout(), scope));
    start(sessions, Shared::of(root), volume.group, volume.cluster, Arc::downgrade(root)).0
}

/// What all `Core`s of a connection have in common.
struct Shared {
    links: Links,
    options: Options,
    write_budget: Arc<WriteBudget>,
    latencies: Arc<Latencies>,
    local_host: Arc<LocalHost>,
    chunk_bytes: ChunkBytes,
    volumes: Arc<VolumeList>,
    runtime: Handle,
}

impl Shared {
    fn of(core: &Core) -> Self {
        Self {
            links: core.links.clone(),
            options: core.options.clone(),
            write_budget: core.write_budget.clone(),
            latencies: core.latencies.clone(),
            local_host: core.local_host.clone(),
            chunk_bytes: core.chunk_bytes,
            volumes: core.volumes.clone(),
            runtime: core.runtime.clone(),
        }
    }
}

/// The token is cancelled when the client's last clone is dropped.
fn start(
    sessions: Arc<Sessions>,
    shared: Shared,
    group: Group,
    cluster: ClusterId,
    root: Weak<Core>,
) -> (Arc<Core>, CancellationToken) {
    let Shared { links, options, write_budget, latencies, local_host, chunk_bytes, volumes, runtime } =
        shared;
    let environment = sessions.environment().clone();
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
    runtime.spawn(background);
    let (cache, due) = Cache::with_renewals();
    let core = Core {
        group,
        volumes,
        volume_cores: Default::default(),
        root,
        runtime,
        environment: environment.clone(),
        masters: MasterGroup::new(cluster, sessions, &options),
        links,
        door: Default::default(),
        cache,
        options,
        write_budget,
        latencies,
        local_host,
        limited_uid: Default::default(),
        chunk_bytes,
        seed: environment.random.bits64(),
        producer: environment.random.bits64(),
        records: AtomicU64::new(1),
        leader_can_inherit: false.into(),
        new_files_in_a_row: AtomicU32::new(0),
        holds: HeldFiles::default(),
        delegations: Default::default(),
        spare_drafts: SpareDrafts::default(),
        _stop: stop.clone().drop_guard(),
    };
    let core = Arc::new(core);
    core.runtime.spawn(hold_open::renew_holds(Arc::downgrade(&core), core.masters.sessions.subscribe()));
    core.runtime.spawn(renewals::renew_entries(Arc::downgrade(&core), due));
    (core, stop)
}

impl Core {
    /// Tells the masters the last spans. Closes the sessions of all groups. The next call opens a new one.
    pub(crate) async fn close(self: &Arc<Self>) {
        let cores = self.used_cores();
        tokio::join!(join_all(cores.iter().map(|core| core.close_session())), self.tell(None));
    }

    /// Closes the session, unless a file is held or locked, or a call is in progress.
    async fn close_session(&self) {
        if self.holds.ids().is_empty() && !self.masters.sessions.has_locks() {
            self.delegations.lock().mark_all_lost();
            self.masters.sessions.close().await;
        }
    }
}
