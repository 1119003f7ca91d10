//! Begins and ends a connection to a cluster.

use std::sync::Arc;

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
use crate::state::core::{Core, RecordIds, VolumeCores};
use crate::state::local_host::LocalHost;
use crate::state::location_cache::Cache;
use crate::state::master_group::MasterGroup;
use crate::state::replica_choice::ReplicaChoice;
use crate::state::reporter::host_name;
use crate::state::session::Sessions;
use crate::state::session::scope::{Fence, SessionScope};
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
    let replica_choice = ReplicaChoice::new(LocalHost::new(&environment.workers, host_name()));
    let (write_budget, runtime) = (Arc::default(), Handle::current());
    let shared = Shared { links, options, write_budget, replica_choice, chunk_bytes, volumes, runtime };
    Ok(start(sessions, shared, Group::ROOT, cluster, VolumeCores::default()))
}

/// A client for a lock: with the same connections and settings, but with sessions and caches of its own.
pub(crate) fn with_own_session(root: &Core, fence: Fence) -> Arc<Core> {
    let scope = SessionScope { volume: None, fence: Some(fence) };
    let sessions = Arc::new(Sessions::new(&root.environment, &root.masters.channel, root.timeout(), scope));
    start(sessions, Shared::of(root), Group::ROOT, root.masters.cluster, VolumeCores::default()).0
}

/// The part of a client that talks to the masters of a volume. Sends no message.
pub(super) fn start_for_volume(root: &Arc<Core>, volume: &Volume, masters: &MasterChannel) -> Arc<Core> {
    let scope = SessionScope { volume: Some(volume.clone()), fence: root.masters.sessions.fence().cloned() };
    let sessions = Arc::new(Sessions::new(&root.environment, masters, root.timeout(), scope));
    start(sessions, Shared::of(root), volume.group, volume.cluster, VolumeCores::below(root)).0
}

/// What all `Core`s of a connection have in common.
struct Shared {
    links: Links,
    options: Options,
    write_budget: Arc<WriteBudget>,
    replica_choice: ReplicaChoice,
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
            replica_choice: core.replica_choice.clone(),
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
    volume_cores: VolumeCores,
) -> (Arc<Core>, CancellationToken) {
    let Shared { links, options, write_budget, replica_choice, chunk_bytes, volumes, runtime } = shared;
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
    let core = Arc::new(Core {
        group,
        masters: MasterGroup::new(cluster, sessions, &options),
        options,
        chunk_bytes,
        runtime,
        volumes,
        volume_cores,
        links,
        cache,
        replica_choice: replica_choice.with_seed(environment.random.bits64()),
        write_budget,
        record_ids: RecordIds::new(environment.random.bits64()),
        environment,
        small_files: Default::default(),
        holds: Default::default(),
        delegations: Default::default(),
        reporter: Default::default(),
        limited_uid: Default::default(),
        _stop: stop.clone().drop_guard(),
    });
    core.runtime.spawn(hold_open::renew_holds(Arc::downgrade(&core), core.masters.sessions.subscribe()));
    core.runtime.spawn(renewals::renew_entries(Arc::downgrade(&core), due));
    (core, stop)
}

impl Core {
    /// Tells the masters the last spans. Closes the sessions of all groups. The next call opens a new one.
    pub(crate) async fn close(self: &Arc<Self>) {
        let volumes = self.volume_cores.all();
        let closed = std::iter::once(self).chain(&volumes).map(|core| core.close_session());
        tokio::join!(join_all(closed), self.tell(None));
    }

    /// Closes the session, unless a file is held or locked, or a call is in progress.
    async fn close_session(&self) {
        if self.holds.ids().is_empty() && !self.masters.sessions.has_locks() {
            self.delegations.mark_all_lost();
            self.masters.sessions.close().await;
        }
    }
}
