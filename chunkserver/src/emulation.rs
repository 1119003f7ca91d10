//! A chunkserver whose replicas are emulated, for `gfs-bench fleet`. Its credentials, registration, heartbeats, reports and
//! fence are the real ones.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join4};
use gfs_proto::id::{ChunkHandle, Epoch, ServerId};
use gfs_proto::net::Listener;
use gfs_proto::{Environment, Result, pb};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::data::DataPlane;
use crate::masters::credentials::{CredentialKeeper, close_until_enrolled};
use crate::masters::heartbeat::{ServerInfo, run_root_connections};
use crate::masters::registration::RegistrationStatus;
use crate::state::change_journal::Change;
use crate::state::groups::Groups;
pub use crate::state::inventory::{Inventory, ReplicaPage};
use crate::state::server::Chunkserver;
use crate::state::upkeep::prune_lists_and_lost_chunks;
use crate::store::Store;
use crate::{ChunkserverConfig, Gate, MasterChannel, ReplicaHandler, accept_connections};

/// How often reported changes are forgotten.
const TIDY_PERIOD: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct EmulatedServer(Arc<Chunkserver>);

impl EmulatedServer {
    /// The store only keeps the identity.
    pub fn new(
        store: Store,
        inventory: Arc<dyn Inventory>,
        config: &ChunkserverConfig,
        environment: &Environment,
    ) -> Result<Self> {
        let server = Chunkserver::new(store, environment, Gate::open(&config.data, environment)?);
        server.shared.emulated.get_or_init(|| inventory);
        Ok(Self(server))
    }

    /// Runs until `stop`, and then falls silent as if it was killed. `orders` answers the leader.
    pub fn run(
        &self,
        config: ChunkserverConfig,
        environment: Environment,
        listener: Box<dyn Listener>,
        orders: Routes,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<()>> {
        let server = self.0.clone();
        Box::pin(async move {
            close_until_enrolled(&server.gate, &config.invitation).await?;
            let groups = Groups::new(server.clone());
            let registration =
                Arc::new(RegistrationStatus::new(stop.clone(), config.masters.len(), server.now()));
            let info = ServerInfo {
                groups: groups.clone(),
                address: listener.local_address().map_err(gfs_proto::Error::unavailable)?.to_string(),
                rack: config.rack,
                release: config.release,
                boot: environment.random.bits128(),
                registration: registration.clone(),
                masters: MasterChannel::new(&server.environment, &config.masters)?,
                cluster: Arc::default(),
                crash_reporter: None,
            };
            let replicas = Arc::new(ReplicaHandler(groups.clone()));
            let buffer_bytes = 0;
            let data = DataPlane::new(&environment, replicas, server.links.clone(), buffer_bytes);
            let keeper = CredentialKeeper {
                server: server.clone(),
                environment,
                masters: config.masters.clone(),
                invitation: config.invitation,
                registration: registration.clone(),
            };
            let tidy = server.shared.tasks.task("cleanup", "drops expired reports", &stop).every(
                TIDY_PERIOD,
                || async {
                    prune_lists_and_lost_chunks(&server);
                    Ok(())
                },
            );
            join4(
                stop.run_until_cancelled(Box::pin(keeper.keep_credentials())),
                run_root_connections(info, config.masters, stop.clone()),
                accept_connections(listener, orders, &groups, &data, &stop),
                tidy,
            )
            .await;
            registration.outcome()
        })
    }

    /// `None` before its first registration.
    pub fn id(&self) -> Option<ServerId> {
        self.0.identity().ok().map(|(_, id)| id)
    }

    /// It changes with each lapse.
    pub fn epoch(&self) -> Epoch {
        self.0.epoch()
    }

    /// Whether a leader has validated its replicas.
    pub fn is_serving(&self) -> bool {
        self.0.is_validated()
    }

    /// Checks that an order is meant for this server, and comes from the newest leader.
    pub fn check_order(&self, head: Option<pb::OrderHead>) -> Result<()> {
        self.0.check_order_and_note_term(head).map(drop)
    }

    /// Call this after a replica was made, changed or removed.
    pub fn note_change(&self, handle: ChunkHandle) {
        let is_there = self.0.inventory().describe(handle).is_some();
        self.0.record_change(handle, if is_there { Change::Changed } else { Change::Removed });
    }

    /// Call this when the server has become a primary.
    pub fn note_activation(&self, has_writer: bool) {
        self.0.leader.note_activation(has_writer);
    }
}
