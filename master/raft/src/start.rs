//! Starts a node: opens its directory, asks for an id if it is new, opens the stores, repairs differences
//! between log and state, and starts openraft. A cluster's first master then creates the cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_proto::id::{ClusterId, MasterId, Uuid};
use gfs_proto::retry::Backoff;
use gfs_proto::tasks::TaskRunner;
use gfs_proto::time::to_millis;
use gfs_proto::volume::Group;
use gfs_proto::work::Workers;
use gfs_proto::{Environment, Error, Result, Retry};
use gfs_state::lookup::read;
use gfs_state::schema::command::{LEVEL, check_cluster_version_is_known};
use gfs_state::schema::volumes::NewVolume;
use gfs_state::{Command, Proposal, Rejected};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::storage::RaftLogStorage;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::{Semaphore, watch};

use super::catch_up::CatchUp;
use super::disk_watch::DiskWatch;
use super::failover::Succession;
use super::membership::{Members, list_members};
use super::node::{self, NodeInner, propose};
use super::reports::clock::{GroupClock, voter_source};
use super::reports::cluster_version::{BEFORE_FILES, OwnReleaseAndVersionLimit, VersionReports};
use super::reports::disk_space;
use super::reports::disk_space::{FreeSpace, OwnDisk};
use super::reports::safe_ids::IdSkipState;
use super::storage::failure::{NodeFailure, StoreError};
use super::storage::log::{FirstEntryDelay, LogStore, is_lost_log};
use super::storage::state_machine::{Notifiers, StateMachine};
use super::storage::store::{self, StateStore};
use super::storage::types::{LogId, MasterNode, Raft};
use super::transport::confirmation::SUCCESSOR_WAIT;
use super::transport::network::{ClientFactory, Network};
use super::transport::shared_rounds::RequestCoalescer;
use super::{BootstrapConfig, Leadership, NodeConfig, StartMode, id_skip, new_volume, tasks};
use crate::identity::{DataDir, MemberIdentity};

const LOG_TARGET: &str = "gfs_master::raft::start";

/// Timeout for the first command of a new cluster.
pub(super) const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a new member retries to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a new member logs a warning that says why it can't join yet.
const JOIN_REMINDER: Duration = Duration::from_secs(5);

/// Id of a group's first master. The id of every other master is computed from the log entry that registers it.
fn first_master_of(group: Group) -> MasterId {
    MasterId::from_raw(group.ids().start + 1)
}

fn is_first(id: MasterId) -> bool {
    id == first_master_of(Group::of_id(id.raw()))
}

/// openraft's settings. A comment gives the reason where a value differs from the default.
fn raft_config(config: &NodeConfig, cluster: ClusterId) -> Result<Config> {
    let timers = config.timers;
    let settings = Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: to_millis(timers.heartbeat),
        election_timeout_min: to_millis(timers.election_min),
        election_timeout_max: to_millis(timers.election_max),
        // A leader without a quorum falls silent for this long at a time, which is the least that openraft allows. Otherwise, in a
        // partial network partition, the voters that still hear it would refuse to elect a new leader.
        quorum_loss_probe_interval: Some(to_millis(2 * timers.election_max)),
        // With pre-votes, a node that was cut off does not depose the leader when it reconnects.
        enable_pre_vote: Some(true),
        // A restarted leader must be elected again before it leads.
        enable_leader_restore: Some(false),
        // Treat a member that lost log entries as faulty: it must not go on as if its log were complete.
        allow_log_reversion: None,
        // In milliseconds. This is only an upper limit: a transfer without progress is aborted much earlier.
        install_snapshot_timeout: 600_000,
        max_payload_entries: 2048,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.checkpoint_every),
        max_in_snapshot_log_to_keep: config.log_keep,
        // Each purge leaves a tombstone in the log's database, so few large purges are cheaper.
        purge_batch_size: (config.log_keep / 40).clamp(1, 50_000),
        backoff: Some("100ms 200ms 400ms ...1s".into()),
        ..Config::default()
    };
    settings.validate().map_err(Error::bad_argument)
}

struct Stores {
    data_dir: DataDir,
    member: MemberIdentity,
    log: LogStore,
    state: Arc<StateStore>,
}

/// The text that identifies the owner of a log.
pub(super) fn log_owner(member: MemberIdentity, uuid: Uuid) -> String {
    // This text is stored, so it has the whole id.
    format!("{} {} {uuid}", member.cluster, member.id)
}

fn open_stores(
    mut data_dir: DataDir,
    member: MemberIdentity,
    cache_bytes: usize,
    workers: &Workers,
) -> Result<Stores, NodeFailure> {
    // Delete unfinished directories first: they may occupy the last free space, and RocksDB needs some to open.
    let failed = |error: io::Error| StoreError::of(&error).into_node_failure(data_dir.dir());
    store::delete_leftover_directories(&data_dir.state_dir()).map_err(failed)?;
    let owner = log_owner(member, data_dir.uuid());
    // Guard emptied_log: a member without its log has forgotten its votes and the entries it acknowledged.
    let log = if data_dir.has_started() {
        LogStore::reopen(&data_dir.log_dir(), &owner, workers)
    } else {
        LogStore::open(&data_dir.log_dir(), &owner, workers)
    };
    let log =
        log.map_err(
            |error| if is_lost_log(&error) { data_dir.lost_log_error().into() } else { failed(error) },
        )?;
    let state = StateStore::open(&data_dir.state_dir(), cache_bytes, workers).map_err(failed)?;
    log.check_tables().and_then(|()| state.check_tables()).map_err(failed)?;
    let level = read::cluster_level(&state.view());
    state.poison.check().map_err(failed)?;
    check_cluster_version_is_known(level.map_err(Error::from)?).map_err(Error::bad_argument)?;
    let (applied, _) = state.last_applied();
    // After a power cut, the state may be ahead of the log: this node can apply committed entries before it
    // has synced them to its own log. openraft then purges the log up to the last applied entry, so a
    // checkpoint must cover that entry.
    let covered = state.checkpoint().and_then(|checkpoint| checkpoint.meta().last_log_id);
    if applied > log.shared().last_log_id() && covered < applied {
        tracing::warn!(target: LOG_TARGET, ?applied, "the state is ahead of the log: building a checkpoint before Raft starts");
        state.build_checkpoint().map_err(failed)?;
    }
    if !is_first(member.id) {
        data_dir.mark_started()?;
    }
    Ok(Stores { data_dir, member, log, state: Arc::new(state) })
}

/// See [`super::Node::start`].
pub(super) async fn start(
    config: NodeConfig,
    start_mode: &StartMode,
    environment: &Environment,
) -> Result<NodeInner, NodeFailure> {
    let dir = config.dir.clone();
    let random = environment.random.clone();
    let address = config.address.clone();
    let open =
        move || DataDir::open(&dir, &*random).inspect(|_| crate::identity::save_address(&dir, &address));
    let mut data_dir = environment.workers.run(open).await??;
    let start_mode =
        &if let (StartMode::JoinVolume { volume, shadow }, false) = (start_mode, data_dir.has_started()) {
            StartMode::Join { masters: new_volume::find_masters(volume, environment).await?, shadow: *shadow }
        } else {
            start_mode.clone()
        };
    // A volume's cluster id comes from the directory, so that an interrupted start asks for the same volume again.
    let own_cluster = ClusterId::from_bytes(data_dir.uuid().bytes());
    let new_volume = if let (StartMode::Volume(volume), false) = (start_mode, data_dir.has_started()) {
        Some(new_volume::ask_for_new_volume(volume, own_cluster, &config.address, environment).await?)
    } else {
        None
    };
    let member = match (data_dir.member(), &new_volume, start_mode) {
        (_, Some(new), _) => MemberIdentity { cluster: own_cluster, id: first_master_of(new.group) },
        (Some(member), None, _) => member,
        (None, None, StartMode::Join { masters, shadow }) => {
            ask_to_join(&data_dir, masters, &config.address, *shadow, environment).await?
        }
        (None, None, _) => {
            let cluster = ClusterId::from_bytes(environment.random.bits128());
            MemberIdentity { cluster, id: first_master_of(Group::ROOT) }
        }
    };
    data_dir.become_member(member)?;
    let cache_bytes = config.block_cache_bytes;
    let workers = environment.workers.clone();
    let stores =
        environment.workers.run(move || open_stores(data_dir, member, cache_bytes, &workers)).await??;
    let mut inner = start_raft(&config, start_mode, stores, environment).await?;
    if is_first(member.id) && !inner.data_dir.has_started() {
        let bootstrap = match (start_mode, &new_volume) {
            (_, Some(new)) => BootstrapConfig {
                chunk_bytes: new.chunk_bytes,
                replication: new.replication,
                trash: Duration::from_millis(new.trash_ms),
                session: Duration::from_millis(new.session_ms),
            },
            (StartMode::Bootstrap(bootstrap), None) if Group::ROOT.owns(member.id.raw()) => *bootstrap,
            (_, None) if Group::ROOT.owns(member.id.raw()) => {
                return Err(Error::bad_argument(
                    "the bootstrap of this cluster was interrupted: start with --bootstrap again",
                )
                .into());
            }
            (_, None) => {
                return Err(Error::bad_argument(
                    "the creation of this volume was interrupted: run `gfs master create --volume` again",
                )
                .into());
            }
        };
        tokio::select! {
            biased;
            // The node has failed, for example because of a disk error: a retry is pointless, and this names the cause.
            error = inner.until_failed() => return Err(error),
            made = make_cluster(&inner, &config, &bootstrap, new_volume, environment) => made?,
        }
        inner.data_dir.mark_started()?;
    }
    Ok(inner)
}

/// Drops the tail of the log if the state shows that a later leader had replaced these entries. The old tail
/// reappears if a power cut comes before its truncation is synced.
///
/// Dropping is safe. Applied entries are committed. So if the log has an entry of an older term at the position of
/// an applied entry, neither this older entry nor any after it was committed. The state contains all entries
/// before that position, and opening the stores has made sure that a checkpoint covers them. This node has not
/// acknowledged any entry of the later term: the sync before the acknowledgement would have made the truncation
/// durable.
pub(super) async fn drop_superseded_tail(log: &mut LogStore, applied: Option<LogId>) -> io::Result<()> {
    let found = log.get_log_state().await?;
    let (Some(applied), Some(last)) = (applied, found.last_log_id) else { return Ok(()) };
    if last < applied && last.index >= applied.index {
        tracing::info!(target: LOG_TARGET, %applied, %last, "removing log entries that were never committed");
        log.truncate_after(found.last_purged_log_id).await?;
    }
    Ok(())
}

/// Returns a function that tells whether `SkipIds` may be proposed: the cluster version allows this command,
/// or every master has reported that it allows such a version.
fn make_skip_ids_check(
    raft: Raft,
    network: Arc<Network>,
    levels: Arc<VersionReports>,
    state: Weak<StateStore>,
) -> impl Fn() -> bool + Send + Sync {
    move || {
        let level =
            state.upgrade().and_then(|state| read::cluster_level(&state.view()).ok()).unwrap_or_default();
        let members = list_members(&raft.metrics().borrow_watched().clone());
        let others = members.iter().map(|member| member.id).filter(|member| member.raw() != network.source);
        level.max(levels.common_level(others, network.own.report().level)) >= BEFORE_FILES
    }
}

async fn start_raft(
    config: &NodeConfig,
    start_mode: &StartMode,
    stores: Stores,
    environment: &Environment,
) -> Result<NodeInner, NodeFailure> {
    let Stores { data_dir, member, mut log, state } = stores;
    let MemberIdentity { cluster, id } = member;
    drop_superseded_tail(&mut log, state.last_applied().0).await.map_err(Error::unavailable)?;
    // At any cluster version: a new leader may not have applied the entry that has raised it.
    log.delay_first_entries(FirstEntryDelay { own_id: id.raw(), length: SUCCESSOR_WAIT });
    let notifiers = Notifiers::new(state.last_applied().0);
    // At the first start of a cluster's first master, there is no older state that could have been restored.
    let restart = IdSkipState::new(is_first(id) && !data_dir.has_started());
    let own = OwnReleaseAndVersionLimit::open(&config.release, data_dir.dir())?;
    let network = Arc::new(Network::new(environment.clone(), cluster, id.raw(), restart, own));
    let log_shared = Arc::downgrade(log.shared());
    let log_while_open = Arc::downgrade(&log.shared().while_open);
    let log_poison = log.shared().poison.clone();
    let activities = [log.shared().activity.clone(), state.activity.clone()];
    let settings = Arc::new(raft_config(config, cluster)?);
    let machine = StateMachine::new(state.clone(), notifiers.clone(), environment.workers.clone());
    let raft: Raft = openraft::Raft::new(id.raw(), settings, ClientFactory(network.clone()), log, machine)
        .await
        .map_err(|error| {
            let poisoned = log_poison.check().and(state.poison.check()).err();
            StoreError::of(&poisoned.unwrap_or_else(|| io::Error::other(error)))
                .into_node_failure(data_dir.dir())
        })?;
    let stop = network.stop.clone();
    let (sender, leadership) = watch::channel(Leadership::default());
    let clock = Arc::new(GroupClock::new(environment.clock.clone(), id, voter_source(raft.clone())));
    let room = Arc::new(FreeSpace::new(id, environment.clock.clone(), voter_source(raft.clone())));
    let disk = OwnDisk::new(room.clone(), &data_dir, config.headroom_bytes, &environment.workers);

    let catch_up = CatchUp::new(raft.clone(), Arc::downgrade(&state), config.replay_entries_max);
    let (uuid, address, mode) = (data_dir.uuid(), config.address.clone(), start_mode.clone());
    let members =
        Members::new(raft.clone(), clock.clone(), network.clone(), catch_up.clone(), uuid, address, mode);
    let (members, weak_state) = (Arc::new(members), Arc::downgrade(&state));
    tokio::spawn(tasks::publish_leadership(raft.clone(), network.clone(), weak_state, sender, stop.clone()));
    let levels = Arc::new(VersionReports::default());
    let knows = make_skip_ids_check(raft.clone(), network.clone(), levels.clone(), Arc::downgrade(&state));
    tokio::spawn(id_skip::skip_ids_when_leading(
        raft.clone(),
        network.clone(),
        clock.clone(),
        knows,
        stop.clone(),
    ));
    let runner = TaskRunner::new(environment.clock.clone());
    let task = |name, purpose| runner.task(name, purpose, &stop);
    let checking = task("members", "corrects the list of masters");
    tokio::spawn(tasks::check_membership_regularly(members.clone(), checking));
    tokio::spawn(tasks::drop_compared_states(Arc::downgrade(&state), task("compared", "frees old states")));
    let (log, max, job) = (log_shared.clone(), config.log_bytes_max, task("shorten", "shortens the log"));
    tokio::spawn(tasks::limit_log_size(raft.clone(), log, network.clone(), room.clone(), catch_up, max, job));
    tokio::spawn(disk_space::watch_own_disk(Arc::new(disk), task("room", "measures the free disk space")));
    let watch = DiskWatch {
        members: members.clone(),
        leadership: leadership.clone(),
        stores: activities,
        directories: [data_dir.log_dir(), data_dir.state_dir()],
    };
    tokio::spawn(stop.clone().run_until_cancelled_owned(watch.run()));
    let clients = ClientFactory(network.clone());
    let succession = Succession::new(raft.clone(), clients, log_shared.clone(), config.timers);
    tokio::spawn(stop.clone().run_until_cancelled_owned(succession.clone().watch_leader()));
    Ok(NodeInner {
        raft,
        cluster,
        id,
        scale: config.scale,
        store: state,
        log: log_shared,
        log_while_open,
        log_poison,
        notifiers,
        network,
        clock,
        room,
        tasks: runner,
        levels,
        members,
        succession,
        leadership,
        stop,
        read_for_crowd: RequestCoalescer::with_pause(super::reads::CROWD_PAUSE),
        read_here: RequestCoalescer::new(),
        read_there: RequestCoalescer::new(),
        admission: Semaphore::new(node::PROPOSALS_MAX),
        data_dir,
    })
}

/// Creates the cluster, or completes a creation that a crash interrupted. Does nothing if the cluster exists.
async fn make_cluster(
    inner: &NodeInner,
    config: &NodeConfig,
    bootstrap: &BootstrapConfig,
    volume: Option<NewVolume>,
    environment: &Environment,
) -> Result<()> {
    let node = MasterNode { address: config.address.clone(), shadow: false };
    let members = BTreeMap::from([(inner.id.raw(), node)]);
    match inner.raft.initialize(members).await {
        // `NotAllowed` means that an earlier start has initialised openraft already.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(error) => return Err(Error::internal(error)),
    }
    let command = Command::Bootstrap {
        cluster: inner.cluster,
        chunk_bytes: bootstrap.chunk_bytes,
        replication: bootstrap.replication,
        trash_ms: to_millis(bootstrap.trash),
        session_ms: to_millis(bootstrap.session),
        master: inner.id,
        uuid: inner.data_dir.uuid(),
        address: config.address.clone(),
    };
    propose_at_first_start(inner, command, environment).await?;
    if let Some(new) = volume {
        let command = Command::BecomeVolume { new };
        propose_at_first_start(inner, Command::RaiseLevel { level: command.required_level() }, environment)
            .await?;
        return propose_at_first_start(inner, command, environment).await;
    }
    // Secure the cluster before it serves its first call.
    if config.access.closed {
        let change = crate::new_keys::prepare_with_new_keys(true, Vec::new())?;
        propose_at_first_start(inner, Command::RaiseLevel { level: LEVEL }, environment).await?;
        propose_at_first_start(inner, Command::ChangeAccess { change }, environment).await?;
    }
    Ok(())
}

async fn propose_at_first_start(
    inner: &NodeInner,
    command: Command,
    environment: &Environment,
) -> Result<()> {
    let mut backoff = Backoff::new(environment, BOOTSTRAP_TIMEOUT);
    loop {
        let proposal = Proposal::internal(environment.clock.wall(), command.clone());
        match propose(&inner.raft, &proposal).await {
            Ok((_, Ok(_) | Err(Rejected::AlreadyBootstrapped { .. }))) => return Ok(()),
            Ok((_, Err(rejected))) => return Err(rejected.into()),
            // No leader is elected yet.
            Err(error) if error.retry() != Retry::Never => backoff.pause(&error).await?,
            Err(error) => return Err(error),
        }
    }
}

/// Asks the masters in turn until the leader gives this node an id. Repeated requests are harmless: the
/// leader recognises this node by its directory's uuid.
async fn ask_to_join(
    data_dir: &DataDir,
    masters: &[String],
    address: &str,
    shadow: bool,
    environment: &Environment,
) -> Result<MemberIdentity> {
    let no_cluster = ClusterId::from_bytes([0; 16]);
    let network = Network::new(
        environment.clone(),
        no_cluster,
        0,
        IdSkipState::new(false),
        OwnReleaseAndVersionLimit::default(),
    );
    let mut backoff = Backoff::new(environment, JOIN_TIMEOUT);
    let mut hint: Option<String> = None;
    let mut turn = 0;
    let mut warned_at = environment.clock.moment();
    loop {
        let Some(master) = hint.take().or_else(|| masters.get(turn % masters.len().max(1)).cloned()) else {
            return Err(Error::bad_argument("--join needs the address of a master"));
        };
        turn += 1;
        let error = match network.join(&master, data_dir.uuid(), address, shadow).await {
            Ok(Some(member)) => return Ok(member),
            Ok(None) => Error::internal(format!(
                "can't join the cluster: {master} says that this new master was removed from the group of masters"
            )),
            Err(error) => error,
        };
        if error.retry() == Retry::Never {
            return Err(error);
        }
        let now = environment.clock.moment();
        if now.since(warned_at) < JOIN_REMINDER {
            tracing::debug!(target: LOG_TARGET, %master, %error, "can't join yet");
        } else {
            tracing::warn!(target: LOG_TARGET, %master, %error, "can't join yet: does a master run at this address, and is --join right?");
            warned_at = now;
        }
        if let Error::NotLeader { leader: Some(leader) } = &error {
            hint = Some(leader.clone());
        }
        backoff.pause(&error).await?;
    }
}
