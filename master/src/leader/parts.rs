//! Assembles the leader. Each part depends only on parts that are created before it.

use std::sync::Arc;

use gfs_proto::id::ClusterId;
use gfs_proto::time::Clock;
use tokio_util::task::TaskTracker;

use super::files::draft_handles::DraftHandles;
use super::files::lengths::Lengths;
use super::files::snapshot::Snapshots;
use super::files::truncate::Truncations;
use super::files::unlink::Unlinks;
use super::grants::start::Grants;
use super::leases::client_leases::Leases;
use super::leases::copy_on_write::Copies;
use super::leases::primaries::Primaries;
use super::leases::writers::Writers;
use super::repair::fsck_accept::OperatorDecisions;
use super::shared::chunkserver_calls::Chunkservers;
use super::shared::context::Context;
use super::shared::interfaces::{Log, Orders, SoftState};

/// The parts that handlers and background work call.
pub(crate) struct LeaderParts {
    pub(super) context: Arc<Context>,
    pub(crate) servers: Arc<Chunkservers>,
    pub(crate) grants: Arc<Grants>,
    pub(crate) writers: Arc<Writers>,
    pub(crate) primaries: Arc<Primaries>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) lengths: Arc<Lengths>,
    pub(crate) leases: Leases,
    pub(crate) truncations: Arc<Truncations>,
    pub(crate) snapshots: Snapshots,
    pub(crate) unlinks: Unlinks,
    pub(crate) drafts: DraftHandles,
    pub(crate) decisions: OperatorDecisions,
    /// Held from the check of a drain or a maintenance to its command, so that no other one comes in between.
    pub(crate) server_plans: tokio::sync::Mutex<()>,
}

impl LeaderParts {
    pub(super) fn new(
        log: Arc<dyn Log>,
        orders: Arc<dyn Orders>,
        soft: Arc<SoftState>,
        clock: Arc<dyn Clock>,
        cluster: ClusterId,
    ) -> Arc<Self> {
        let servers = Arc::new(Chunkservers::new(orders, soft.clone(), cluster));
        let context =
            Arc::new(Context { log, soft, clock, servers: servers.clone(), tasks: TaskTracker::new() });
        let context = || context.clone();
        let grants = Arc::new(Grants::new(context()));
        let writers = Arc::new(Writers::new(context().clock.clone(), grants.clone()));
        let primaries = Arc::new(Primaries::new(context(), grants.clone()));
        let copies = Arc::new(Copies::new(context(), grants.clone()));
        let lengths = Arc::new(Lengths::new(context(), grants.clone(), primaries.clone(), writers.clone()));
        let truncations =
            Truncations::new(context(), grants.clone(), copies.clone(), lengths.clone(), writers.clone());
        Arc::new(Self {
            leases: Leases::new(
                context(),
                grants.clone(),
                primaries.clone(),
                copies.clone(),
                writers.clone(),
            ),
            truncations: Arc::new(truncations),
            snapshots: Snapshots::new(context(), grants.clone(), writers.clone()),
            unlinks: Unlinks::new(context(), grants.clone(), writers.clone()),
            decisions: OperatorDecisions::new(context(), grants.clone(), lengths.clone()),
            server_plans: tokio::sync::Mutex::default(),
            drafts: DraftHandles::new(context()),
            context: context(),
            servers,
            grants,
            writers,
            primaries,
            copies,
            lengths,
        })
    }

    /// Waits until every grant, copy and truncation has ended.
    pub(super) async fn wait_for_tasks(&self) {
        self.context.tasks.close();
        self.context.tasks.wait().await;
    }
}
