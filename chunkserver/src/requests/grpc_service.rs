//! The gRPC service for the leader and other chunkservers. Its handlers only pass requests on to `Chunkserver`.

use std::sync::Arc;

use gfs_proto::pb;
use gfs_proto::pb::chunkserver_server::Chunkserver as Service;
use gfs_proto::trail::{self, Place, keep_worst};
use tonic::{Request, Response, Status};

use crate::state::server::Chunkserver;

#[derive(Clone, Debug)]
pub(crate) struct ControlService(pub(crate) Arc<Chunkserver>);

/// Maximum number of notes in an answer. The leader joins the answers of all chunkservers.
const NOTES_MAX: usize = 256;

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Service for ControlService {
    async fn store_version(&self, request: Request<pb::StoreVersionRequest>) -> Reply<pb::StoreVersionReply> {
        Ok(Response::new(self.0.store_version(request.into_inner())?))
    }

    async fn reconcile(&self, request: Request<pb::ReconcileRequest>) -> Reply<pb::ReconcileReply> {
        Ok(Response::new(self.0.reconcile(request.into_inner()).await?))
    }

    async fn activate(&self, request: Request<pb::ActivateRequest>) -> Reply<pb::ActivateReply> {
        self.0.activate(&request.into_inner())?;
        Ok(Response::new(pb::ActivateReply {}))
    }

    async fn exclude(&self, request: Request<pb::ExcludeRequest>) -> Reply<pb::ExcludeReply> {
        Ok(Response::new(self.0.exclude(&request.into_inner())?))
    }

    async fn delete_replica(
        &self,
        request: Request<pb::DeleteReplicaRequest>,
    ) -> Reply<pb::DeleteReplicaReply> {
        let server = self.0.clone();
        let delete = move || server.delete_replicas(&request.into_inner());
        Ok(Response::new(self.0.environment.workers.run(delete).await??))
    }

    async fn copy_replica(&self, request: Request<pb::CopyReplicaRequest>) -> Reply<pb::CopyReplicaReply> {
        let server = self.0.clone();
        let copy = move || server.copy_replica(&request.into_inner());
        let _waiting = trail::waiting(Place::Disk);
        let length = self.0.environment.workers.run(copy).await??;
        Ok(Response::new(pb::CopyReplicaReply { length }))
    }

    async fn inspect_replica(
        &self,
        request: Request<pb::InspectReplicaRequest>,
    ) -> Reply<pb::InspectReplicaReply> {
        Ok(Response::new(self.0.inspect_replica(&request.into_inner())?))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Reply<pb::ProbeReply> {
        self.0.check_order_and_note_term(request.into_inner().head)?;
        let epoch = self.0.fence.lock().epoch().raw();
        Ok(Response::new(pb::ProbeReply { epoch }))
    }

    async fn calls(&self, request: Request<pb::CallsRequest>) -> Reply<pb::CallsReply> {
        let name = self.0.identity()?.1.to_string();
        let mut notes = self.0.notebook.find(request.get_ref(), &name);
        let left_out = keep_worst(&mut notes, NOTES_MAX) as u64;
        Ok(Response::new(pb::CallsReply { notes, name, left_out, ..Default::default() }))
    }

    async fn collect(&self, request: Request<pb::CollectRequest>) -> Reply<pb::CollectReply> {
        Ok(Response::new(self.0.describe_content(&request.into_inner())?))
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> Reply<pb::AdoptReply> {
        self.0.adopt(request.into_inner()).await?;
        Ok(Response::new(pb::AdoptReply {}))
    }
}
