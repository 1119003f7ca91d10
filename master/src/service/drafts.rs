//! The service `Drafts` creates or fills small files with one commit (docs/protocol.md, Small files).

use gfs_proto::id::{EntryId, ServerId};
use gfs_proto::{Error, Result, pb};
use tonic::{Request, Response};

use super::{Answer, Service, attributes};
use crate::state::command::ATTRIBUTES_LEVEL;
use crate::state::{Command, draft};

/// Maximum number of drafts in one answer.
const DRAFTS_MAX: u32 = 64;

#[tonic::async_trait]
impl pb::drafts_server::Drafts for Service {
    async fn begin(&self, request: Request<pb::BeginRequest>) -> Answer<pb::BeginReply> {
        let request = request.into_inner();
        self.require_leader_at_level(ATTRIBUTES_LEVEL).await?;
        self.check_servers_support_drafts()?;
        let at = attributes::parse_address(request.at.as_ref())?;
        // An outdated state is good enough to choose the number of replicas: the number is checked again when
        // the file is published.
        let goal =
            draft::replication_at(&self.caller_view(), &at, request.replication).map_err(Error::from)?;
        let handles = self.parts.drafts.allocate_handles(request.count.clamp(1, DRAFTS_MAX)).await?;
        let drafts = handles.into_iter().map(|handle| {
            let (members, _) = self.place_new_chunk(goal)?;
            let servers = members.into_iter().map(|server| self.soft.describe_server(server)).collect();
            Ok(pb::Draft { handle: handle.raw(), servers, ..Default::default() })
        });
        Ok(Response::new(pb::BeginReply { drafts: self.with_draft_passes(drafts.collect::<Result<_>>()?)? }))
    }

    async fn publish(&self, request: Request<pb::PublishRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.require_leader_at_level(ATTRIBUTES_LEVEL).await?;
        let at = attributes::parse_address(request.target.as_ref())?;
        let handle = self.verified_handle_or_dummy(request.handle, &request.servers, &request.receipt)?;
        let members: Vec<ServerId> = request.servers.into_iter().map(ServerId::from_raw).collect();
        let length = request.length;
        let changes = attributes::parse_changes(request.changes);
        if request.entry != 0 {
            let entry = EntryId::from_raw(request.entry);
            let command = Command::Add { at, entry, length, handle, members: members.clone(), changes };
            let added = self.propose_mutation(request.request, command).await?;
            self.parts.drafts.record_published(handle, &members);
            return self.file_reply(added);
        }
        let command = Command::Publish {
            at: at.clone(),
            replace: request.replace,
            condition: attributes::parse_condition(request.condition),
            length,
            handle,
            members: members.clone(),
            changes,
        };
        let published = if request.replace {
            self.end_leases_and_propose_unlink(request.request, &at, command).await?
        } else {
            self.propose_mutation(request.request, command).await?
        };
        self.parts.drafts.record_published(handle, &members);
        self.file_reply(published)
    }

    async fn publish_into(&self, request: Request<pb::PublishIntoRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.leader.require_leadership()?;
        let handle = self.verified_handle_or_dummy(request.handle, &request.servers, &request.receipt)?;
        let members: Vec<ServerId> = request.servers.into_iter().map(ServerId::from_raw).collect();
        let command = Command::PublishInto {
            file: EntryId::from_raw(request.file),
            length: request.length,
            handle,
            members: members.clone(),
        };
        self.leader.raise_and_check_level(command.required_level()).await?;
        let published = self.propose_mutation(request.request, command).await?;
        self.parts.drafts.record_published(handle, &members);
        self.file_reply(published)
    }
}

impl Service {
    /// Checks that all live chunkservers are new enough to store drafts.
    fn check_servers_support_drafts(&self) -> Result<()> {
        let older = self.soft.with(|cluster, _, now| {
            let mut alive = cluster.servers().values().filter(|server| server.is_alive(now));
            alive.find(|server| server.release.is_empty()).map(|server| server.address.clone())
        });
        let Some(address) = older else { return Ok(()) };
        Err(Error::NotUpgraded {
            what: format!("the chunkserver {address} runs an older release: upgrade it first"),
        })
    }
}
