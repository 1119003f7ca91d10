//! Backups of the fake masters.

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use gfs_types::pb;
use gfs_types::pb::masters_server::Masters;
use tonic::{Request, Response, Status};

use super::Verdict;
use super::master::FakeMaster;

type Answer<T> = Result<Response<T>, Status>;

#[gfs_transport::boxed]
impl Masters for FakeMaster {
    async fn next_leader(&self, _: Request<pb::NextLeaderRequest>) -> Answer<pb::NextLeaderReply> {
        Err(Status::unimplemented("not used in these tests"))
    }
    async fn promote(&self, _: Request<pb::PromoteMasterRequest>) -> Answer<pb::MastersReply> {
        Err(Status::unimplemented("not used in these tests"))
    }
    async fn remove(&self, _: Request<pb::RemoveMasterRequest>) -> Answer<pb::MastersReply> {
        Err(Status::unimplemented("not used in these tests"))
    }
    async fn transfer_leader(
        &self,
        _: Request<pb::TransferLeaderRequest>,
    ) -> Answer<pb::TransferLeaderReply> {
        Err(Status::unimplemented("not used in these tests"))
    }

    type BackupStream = BoxStream<'static, Result<pb::BackupPart, Status>>;

    /// Sends a sign of life and two parts. A test can refuse each of the parts.
    async fn backup(&self, _: Request<pb::BackupRequest>) -> Answer<<Self as Masters>::BackupStream> {
        self.call("backup", |_| Ok(())).await?;
        let part = |data: &'static str, last| {
            if let Verdict::Refuse(error) = self.fake.verdict(&format!("part {data}")) {
                return Err(error.into());
            }
            Ok(pb::BackupPart { data: data.into(), last })
        };
        let parts = [Ok(pb::BackupPart::default()), part("first", false), part("second", true)];
        Ok(Response::new(stream::iter(parts).boxed()))
    }
}
