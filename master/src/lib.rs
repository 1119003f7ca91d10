//! The master: replicated namespace, leases, background work (GFS §2.4).
//!
//! Three kinds of state: *replicated* in [`state`], changed only by the log, through [`raft`]; *soft* in
//! `cluster`, rebuilt from heartbeats and reports; *local* in the data directory, managed by `raft`. [`gfs_plan`]
//! decides what to do, `leader` does it while this master leads, `service` answers requests.
//!
//! The state, the planners and Raft are crates of their own, in the folders beside `src`.

mod access;
mod audit;
mod cluster;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod leader;
mod overview;
mod reopen;
mod service;
mod startup;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::access::InvitationSource;
use gfs_proto::id::ClusterId;
use gfs_proto::net::Listener;
use gfs_proto::volume::Group;
use gfs_proto::{Environment, Error, Result, fault};
use tokio_util::sync::CancellationToken;

pub use gfs_raft::{self as raft, AccessConfig, AuditConfig, SESSION_DEFAULT, VolumeStart, identity};
pub use gfs_state as state;
pub use startup::config::{MasterConfig, Start, TRASH_DEFAULT};

use access::Access;
use audit::AuditLog;
use leader::Leader;
use raft::{BootstrapConfig, CONNECTIONS_MAX, Node, NodeConfig, RestoredVolume, StartMode};
use service::Service;

/// File descriptors reserved for everything but connections.
const DESCRIPTORS_KEPT: usize = 896;

type StartedNode = (Node, Arc<Access>, Environment);

/// Runs one master or shadow on `listener` until `stop`. After a disk error that may pass, it opens its stores again.
#[gfs_proto::boxed]
pub async fn run(
    config: MasterConfig,
    environment: Environment,
    mut listener: Box<dyn Listener>,
    stop: CancellationToken,
) -> Result<()> {
    let (config, start_mode) = tokio::select! {
        prepared = check_and_make_node_config(config, &environment, &mut *listener) => prepared?,
        () = stop.cancelled() => return Ok(()),
    };
    let dir = config.dir.clone();
    let run = |listener| {
        let (config, start_mode, environment, stop) =
            (config.clone(), &start_mode, environment.clone(), stop.clone());
        Box::pin(async move {
            let mut has_started = false;
            let result =
                run_once(config, start_mode, environment, listener, stop, |_| has_started = true).await;
            reopen::Ended { result, has_started }
        })
    };
    reopen::run_and_reopen(&dir, listener, &environment, &stop, run).await
}

/// Creates a cluster and the data directory of its first master, without serving. `listener` must listen on that
/// master's address. Fails if the directory belongs to a master, or the address to a cluster.
#[gfs_proto::boxed]
pub async fn create(
    config: MasterConfig,
    environment: Environment,
    mut listener: Box<dyn Listener>,
) -> Result<ClusterId> {
    if identity::has_started(&config.data) {
        let dir = config.data.display();
        return Err(Error::bad_argument(format!(
            "data directory {dir}: it belongs to a master already, so a cluster exists: start that master instead of creating the cluster again"
        )));
    }
    let (config, start_mode) = check_and_make_node_config(config, &environment, &mut *listener).await?;
    let (node, _, _) =
        start_node(config, &start_mode, &environment).await.map_err(|failure| failure.error)?;
    node.shutdown().await;
    Ok(node.cluster())
}

/// Tells the root group that the master of a restored volume is at `address`, after it has fetched a certificate for its
/// directory if there is an invitation. Without `root_masters`, those of the invitation and the backup are asked.
#[gfs_proto::boxed]
pub async fn announce_restored_volume(
    dir: &Path,
    address: &str,
    volume: &RestoredVolume,
    root_masters: &[String],
    invitation: &InvitationSource,
    environment: &Environment,
) -> Result<()> {
    let invited_by = invitation.load()?.map(|invitation| invitation.masters).unwrap_or_default();
    let known = [root_masters, &invited_by, &volume.root_masters];
    let root_masters = known.into_iter().find(|masters| !masters.is_empty()).unwrap_or_default();
    let gate = access::enroll_restored_master(dir, root_masters, invitation, environment).await?;
    let net = gate.net_for_the_log(environment.net.clone());
    raft::announce_address(volume, root_masters, address, &Environment { net, ..environment.clone() }).await
}

/// The settings of a node. If the node is to create a cluster, checks that none exists at its address.
async fn check_and_make_node_config(
    config: MasterConfig,
    environment: &Environment,
    listener: &mut dyn Listener,
) -> Result<(NodeConfig, StartMode)> {
    config.check()?;
    let address = match &config.advertise {
        Some(address) => address.clone(),
        None => listener.local_address().map_err(Error::unavailable)?.to_string(),
    };
    if let (Some(volume), Some(member)) = (&config.volume, identity::member_of(&config.data))
        && Group::ROOT.owns(member.id.raw())
    {
        let why = format!(
            "it belongs to a master of the root group (the cluster's main masters): give the master of the volume {} a directory of its own",
            volume.path
        );
        return Err(identity::directory_error(&config.data, why));
    }
    // A volume needs no such check: the root group refuses a path that it lists already.
    if config.start == Start::Bootstrap
        && config.volume.is_none()
        && !identity::read_started_flag(&config.data)?
    {
        startup::existing_cluster::check_no_cluster_at_address(
            listener,
            &address,
            &config.known_masters,
            environment,
        )
        .await?;
    }
    let connections_max = connections_max();
    let release = config.release.clone();
    // The cache grows only as needed. Thirty million files need 8 GiB; with a far smaller cache, lookups take 50 % longer.
    let block_cache_bytes = gfs_proto::memory::part_of_limit(8, 4 << 20..=8 << 30);
    let defaults = NodeConfig::new(&config.data, address);
    let headroom_bytes = defaults.headroom_bytes.unwrap_or_default();
    let audit =
        Some(AuditConfig { directory: config.data.join("audit"), reads: config.audit_reads, headroom_bytes });
    let node_config = NodeConfig {
        connections_max,
        scale: startup::scale::scale_thresholds()?,
        release,
        block_cache_bytes,
        audit,
        access: config.access.clone(),
        ..defaults
    };
    Ok((node_config, start_mode_of(&config)))
}

/// Like [`run`], for tests and simulations: the caller can choose all settings, `started` receives the
/// running node, and any disk error ends the call.
pub async fn run_node(
    config: NodeConfig,
    start_mode: &StartMode,
    environment: Environment,
    listener: Box<dyn Listener>,
    stop: CancellationToken,
    started: impl FnOnce(&Node),
) -> Result<()> {
    run_once(config, start_mode, environment, listener, stop, started).await.map_err(|failure| failure.error)
}

async fn run_once(
    config: NodeConfig,
    start_mode: &StartMode,
    environment: Environment,
    listener: Box<dyn Listener>,
    stop: CancellationToken,
    started: impl FnOnce(&Node),
) -> Result<(), raft::NodeFailure> {
    let connections_max = config.connections_max;
    let invitations = Invitations { config: config.access.clone(), plain: environment.clone() };
    let (node, access, environment) = tokio::select! {
        node = start_node(config, start_mode, &environment) => node?,
        () = stop.cancelled() => return Ok(()),
    };
    started(&node);
    tracing::info!(id = %node.id().name(), cluster = %node.cluster(), "master started");
    access.warn_if_open();
    let ended =
        serve_boxed(&node, &access, &environment, listener, connections_max, invitations, &stop).await;
    let ended = ended.map_err(|error| match node.failure_kind() {
        Some(kind) => raft::NodeFailure { error, kind },
        None => error.into(),
    });
    node.shutdown().await;
    if let Some(audit) = access.audit.get() {
        audit.flush().await;
    }
    ended
}

/// Maximum number of connections. It leaves file descriptors for the databases and for calls to other servers: a
/// master stops if a database can't open a file, and its clients would then bring down the next leader, too.
fn connections_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    // If few descriptors are allowed, use an eighth of them for connections.
    limit.saturating_sub(DESCRIPTORS_KEPT).max(limit / 8).min(CONNECTIONS_MAX)
}

/// Starts the node. The future is boxed, as in [`serve_boxed`], so that its code is not compiled again in every
/// program that runs a master. The returned environment presents the master's certificate on its connections, and
/// its clock has the masters' common time.
fn start_node<'a>(
    config: NodeConfig,
    start_mode: &'a StartMode,
    environment: &'a Environment,
) -> BoxFuture<'a, Result<StartedNode, raft::NodeFailure>> {
    Box::pin(async move {
        let dir = config.dir.clone();
        let audit = config.audit.clone();
        let gate = access::open_gate(&config, start_mode, environment).await?;
        let net = gate.net_for_the_log(environment.net.clone());
        let node = Node::start_or_explain(
            config,
            start_mode,
            &Environment { net: net.clone(), ..environment.clone() },
        )
        .await?;
        let environment = Environment {
            net: gate.net(environment.net.clone()),
            clock: node.clock(),
            ..environment.clone()
        };
        let access = Access::new(node.clone(), environment.clone(), net, gate, dir);
        if let Some(audit) = audit {
            access.audit.get_or_init(|| AuditLog::new(audit, environment.clock.clone()));
        }
        access.follow_state().await?;
        Ok((node, access, environment))
    })
}

/// What a master needs to write invitations, and to use its own.
struct Invitations {
    config: AccessConfig,
    /// Its network shows no certificate.
    plain: Environment,
}

/// Serves requests and runs background work until `stop`, or until the node fails.
fn serve_boxed<'a>(
    node: &'a Node,
    access: &'a Arc<Access>,
    environment: &'a Environment,
    listener: Box<dyn Listener>,
    connections_max: usize,
    invitations: Invitations,
    stop: &'a CancellationToken,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let inviting = async {
            match &invitations.config.invite_file {
                Some(path) => access.keep_invitations(path).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            served = serve_until(node, access, environment, listener, connections_max, stop) => served,
            () = inviting => Ok(()),
            () = access.keep_accepted(&invitations.config.invitation, &invitations.plain) => Ok(()),
        }
    })
}

async fn serve_until(
    node: &Node,
    access: &Arc<Access>,
    environment: &Environment,
    listener: Box<dyn Listener>,
    connections_max: usize,
    stop: &CancellationToken,
) -> Result<()> {
    let leader = Leader::new(node.clone(), environment);
    let service = Service::new(node.clone(), leader.clone(), access.clone(), environment.clone());
    let ending = CancellationToken::new();
    let work = async { tokio::join!(leader.run(ending.clone()), service.run(ending.clone())) };
    let serving = async {
        let served = tokio::select! {
            served = service.serve(listener, connections_max, ending.clone()) => served,
            () = node.until_removed() => {
                tracing::info!("this master was removed from the group: it stops, and its directory can be deleted, unless it is newer than a restored backup");
                Ok(())
            }
            error = node.until_failed() => Err(error),
        };
        ending.cancel();
        served
    };
    // Guard served_until_handed_over: until another master leads, only this leader can serve clients. So hand over the
    // leadership first, and stop serving afterwards.
    let handing_over = async {
        tokio::select! {
            () = stop.cancelled() => {
                node.hand_over_before_stop().await;
                ending.cancel();
            }
            () = ending.cancelled() => {}
        }
    };
    tokio::join!(serving, work, handing_over).0
}

fn start_mode_of(config: &MasterConfig) -> StartMode {
    match (&config.start, config.volume.clone()) {
        (Start::Bootstrap, Some(volume)) => StartMode::Volume(volume),
        (Start::Join(_), Some(volume)) => StartMode::JoinVolume { volume, shadow: config.shadow },
        (Start::Bootstrap, None) => StartMode::Bootstrap(BootstrapConfig {
            chunk_bytes: config.chunk_bytes,
            replication: config.replication,
            trash: config.trash,
            session: Duration::from_secs(fault::tunable_value("session_s", SESSION_DEFAULT.as_secs())),
        }),
        (Start::Join(masters), None) => StartMode::Join { masters: masters.clone(), shadow: config.shadow },
    }
}
